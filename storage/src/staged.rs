//! An operation between its submission and its group commit.

use crate::DoneCallback;
use crate::segment::SegmentFile;
use crate::wal::group::Operation;
use std::sync::Arc;

/// `L` is the handle of its log, or `()` while the log itself holds the operation.
pub(crate) struct StagedOperation<L> {
    pub log: L,
    pub operation: Operation,
    /// The segment an entry goes to afterwards.
    pub segment: Option<Arc<SegmentFile>>,
    /// Segments whose files are removed when the operation is durable.
    pub dropped: Vec<Arc<SegmentFile>>,
    pub done: Option<DoneCallback>,
    /// Set within an append, and within an extent, of which only the last entry carries the partial block.
    pub shares_group_with_next: bool,
}

impl<L> StagedOperation<L> {
    pub fn with_log<M>(self, log: M) -> StagedOperation<M> {
        StagedOperation {
            log,
            operation: self.operation,
            segment: self.segment,
            dropped: self.dropped,
            done: self.done,
            shares_group_with_next: self.shares_group_with_next,
        }
    }
}
