//! What a coordinator needs of the partitions that its state is kept in, and no more.
//!
//! Promise asked of an implementation: an append that succeeds is committed and applied; one that
//! fails with anything but [`AppendError::Unknown`] will never appear; appends keep their order.
//!
//! Not here: an implementation. `replicated` is over the real partitions; tests have one over a list.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_proto::record_batch::BatchHeader;
use tokio::sync::watch;

/// Kafka's default of `max.message.bytes`.
pub(super) const BATCH_BYTES_MAX: usize = 1_048_588;

/// Why a batch was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// Another broker leads, or nobody.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Not now: no room, overload.
    #[error("the partition did not accept the append")]
    Unavailable,
    /// Larger than the partition accepts.
    #[error("the batch is larger than the partition accepts")]
    TooLarge,
    /// It may be there or may yet appear.
    #[error("the append's outcome is unknown")]
    Unknown,
}

/// Why the partition could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Another broker leads, or nobody.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The disk, or what is on it.
    #[error("the partition cannot be read: {0}")]
    Storage(String),
}

/// The result of one read.
#[derive(Debug)]
pub struct LogChunk {
    /// Whole batches, in order.
    pub batches: Vec<(BatchHeader, Bytes)>,
    /// The offset to read next.
    pub next_offset: i64,
}

/// One partition, on this broker.
pub trait StateLog: Send + Sync + 'static {
    /// The epoch in which this broker leads the partition and has applied everything committed
    /// before it; `None` while it does not.
    fn leading(&self) -> Option<i32>;

    /// Wakes whenever [`StateLog::leading`] may have changed.
    fn leading_changes(&self) -> watch::Receiver<()>;

    /// Waits until everything that was appended is committed, even if its callers gave up. False if
    /// that takes too long, or cannot happen now.
    fn settled(&self) -> BoxFuture<'static, bool>;

    /// The first offset.
    fn start(&self) -> i64;

    /// The size of the largest batch that it takes.
    fn batch_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX
    }

    /// Appends one record batch.
    fn append(&self, batch: Bytes) -> BoxFuture<'static, Result<(), AppendError>>;

    /// The first offset that is not committed.
    fn high_watermark(&self) -> i64;

    /// Committed batches, beginning with the one that holds `from`.
    fn read(&self, from: i64) -> BoxFuture<'static, Result<LogChunk, ReadError>>;
}

/// The topic, as this broker sees it.
pub trait StateTopic: Send + Sync + 'static {
    /// How many partitions it has; 0 before it exists.
    fn partitions(&self) -> i32;

    /// A partition, if this broker has a replica of it.
    fn partition(&self, index: i32) -> Option<Arc<dyn StateLog>>;
}
