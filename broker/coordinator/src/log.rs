//! What the runtime needs of the partition that stores a shard.
//!
//! `contract_tests` holds both implementations, `replicated` and `test_log`, to this contract.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_base::watch;
use logd_proto::record_batch::BatchHeader;
use logd_replication::partition::{ReplayCursors, WriteClass};
use std::sync::Arc;

/// Kafka's default of `max.message.bytes`.
pub(super) const BATCH_BYTES_MAX: usize = 1_048_588;

/// Why an append did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The batch will never appear: the disk is full, or too few replicas are in sync.
    #[error("the partition did not accept the append")]
    Refused,
    /// The batch will never appear, but a retry may succeed at once: the disk is saturated, or the leader's lease has lapsed.
    #[error("the partition is overloaded")]
    Overloaded,
    /// If the batch was proposed before the epoch ended, the next leader may still commit it.
    #[error("this broker does not lead the partition in that epoch")]
    NotLeader,
    /// The batch may be committed, now or later.
    #[error("the outcome of an append is unknown")]
    Unknown,
}

/// One for each batch, in order.
pub type AppendResults = Vec<Result<i64, AppendError>>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this broker does not lead the partition")]
    NotLeader,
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

/// One replica on this broker.
pub trait StateLog: Send + Sync + 'static {
    /// False once the replica has been removed from this broker or replaced by another.
    fn is_registered(&self) -> bool;

    /// The epoch in which this replica leads and has applied all earlier commits. An isolated
    /// leader still has one: see [`StateLog::holds_lease`].
    fn leader_epoch(&self) -> Option<i32>;

    /// Notifies when [`StateLog::leader_epoch`] may have changed.
    fn leadership_changes(&self) -> watch::Receiver<()>;

    /// Whether this replica leads, and can commit as far as it knows. Asks no peer.
    fn has_quorum(&self) -> bool;

    /// Whether this replica leads in `epoch` and no other leader can have been elected.
    fn holds_lease(&self, epoch: i32) -> BoxFuture<'_, bool>;

    /// How often the partition was recovered by force. A recovery replaces the replica.
    fn generation(&self) -> u64;

    /// The readers' positions, which compaction respects and a snapshot clears.
    fn cursors(&self) -> &ReplayCursors;

    /// The leader's high watermark, once every earlier append is committed, including those whose
    /// callers gave up.
    fn settled_end(&self) -> BoxFuture<'_, Result<i64, ReadError>>;

    /// This replica's high watermark, once it is above `offset`.
    fn committed_beyond(&self, offset: i64) -> BoxFuture<'_, i64>;

    /// The size of the largest batch that may be appended.
    fn batch_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX
    }

    /// Appends batches in this order, in `epoch` and never in another, without waiting for each one's commit. Returns their
    /// base offsets once all are committed or have failed. A refused batch does not stop the later ones; after any other
    /// error, the results may end early.
    fn append_all(
        &self,
        epoch: i32,
        batches: Vec<(Bytes, WriteClass)>,
    ) -> BoxFuture<'_, AppendResults>;

    #[cfg(test)]
    fn append(
        &self,
        epoch: i32,
        batch: Bytes,
        class: WriteClass,
    ) -> BoxFuture<'_, Result<i64, AppendError>> {
        Box::pin(async move { self.append_all(epoch, vec![(batch, class)]).await[0] })
    }

    /// Committed batches, beginning with the first that ends after `from`. Needs no leadership.
    fn read(&self, from: i64) -> BoxFuture<'_, Result<LogChunk, ReadError>>;
}

/// The leadership under which a shard was loaded.
#[derive(Clone)]
pub struct Lease {
    pub(super) log: Arc<dyn StateLog>,
    pub(super) epoch: i32,
}

impl Lease {
    /// Whether no other coordinator can have been elected since the shard was loaded.
    pub async fn is_held(&self) -> bool {
        self.log.holds_lease(self.epoch).await
    }

    /// Whether this broker already knows that the leadership is over.
    pub(super) fn has_ended(&self) -> bool {
        self.log.leader_epoch() != Some(self.epoch)
    }
}
