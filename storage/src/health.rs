//! What keeps a disk from freeing space or admitting writes.

use std::time::Duration;

/// See [`crate::Disk::health`]. The default is a disk on which nothing waits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskHealth {
    /// Why the last checkpoint failed.
    pub checkpoint_error: Option<String>,
    /// How long the current checkpoint has been running.
    pub checkpoint_running_for: Duration,
    /// Why a file of a dropped segment or a deleted log is still there.
    pub removal_error: Option<String>,
    /// How long a snapshot transfer has kept the files of a dropped segment.
    pub removal_deferred_for: Duration,
    /// How long writers have waited for a [saturated](crate::Disk::is_saturated) disk.
    pub saturated_for: Duration,
    /// Whether the WAL's budget is exhausted. Otherwise a saturated disk lacks memory for its tails.
    pub is_wal_full: bool,
}
