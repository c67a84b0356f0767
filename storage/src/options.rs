//! The settings of a disk.

use crate::segment::open_files::OPEN_SEGMENTS_MAX;
use crate::types::BLOCK_BYTES;
use std::time::Duration;

/// A larger group gains nothing: 1 MiB at a time already wrote 906 MB/s, and waiters wait for the
/// whole group.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Who does the background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Pump {
    /// The disk's own threads.
    #[default]
    Threads,
    /// The caller, by [`crate::Disk::pump`]: for simulations.
    Manual,
}

#[derive(Debug, Clone)]
pub struct DiskOptions {
    /// Size of one file of the write-ahead log; an entry that does not fit into it gets a longer one.
    pub wal_file_bytes: u64,
    /// Space for the write-ahead log; a checkpoint is due at a quarter of it.
    pub wal_budget_bytes: u64,
    pub checkpoint_every: Duration,
    /// Memory for entries that are not in their segment yet; beyond it the disk says that it is saturated.
    /// Recently copied entries are cached in the unused part.
    pub tail_budget_bytes: usize,
    /// Free space below which [`crate::SpaceStatus::accepting`] is false.
    pub reserve_bytes: u64,
    /// The minimum size of a write to one segment that bypasses the WAL, once
    /// [`crate::Disk::enable_wal_bypass`] was called.
    pub bypass_bytes_min: u64,
    /// Segments open at once; each may take two descriptors and two maps.
    pub open_segments_max: usize,
    pub pump: Pump,
}

impl DiskOptions {
    /// The most that a WAL group carries, unless its first operation or extent is larger.
    pub(crate) fn group_bytes_max(&self) -> usize {
        let blocks = self.wal_file_bytes as usize / BLOCK_BYTES;
        GROUP_BYTES_MAX.min((blocks - 1) * BLOCK_BYTES)
    }
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            wal_file_bytes: 64 << 20,
            wal_budget_bytes: 1 << 30,
            checkpoint_every: Duration::from_secs(10),
            tail_budget_bytes: 32 << 20,
            reserve_bytes: 256 << 20,
            bypass_bytes_min: 64 << 10,
            open_segments_max: OPEN_SEGMENTS_MAX,
            pump: Pump::Threads,
        }
    }
}

/// Further settings, for [`crate::Disk::open_tuned`]. The default turns them off.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct DiskTuning {
    /// Memory beyond the tail budget for each recently written log, so that its entries can be copied in long runs.
    pub tail_bytes_per_log: usize,
    /// Sync many segments with one `syncfs(2)` where that is reliable. It also waits for other programs' writes to the
    /// file system, and their errors fail the disk.
    pub syncfs: bool,
}
