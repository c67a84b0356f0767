//! What a service implements: the state of one partition, and a factory for it.

use crate::log::Lease;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_proto::record_batch::Marker;
use logd_replication::partition::WriteClass;

/// Milliseconds since the Unix epoch, or a duration.
pub type Millis = i64;

/// A record's key and value. A record without a value is a tombstone.
pub type Encoded = (Bytes, Option<Bytes>);

/// A producer id and its epoch.
pub type Producer = (i64, i16);

/// Where a record is in the log. Compaction preserves it, so it can serve as a version or a
/// fencing token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub offset: i64,
    pub leader_epoch: i32,
}

/// A replayed record. Key and value are copies, so keeping them pins no mapped segment.
#[derive(Clone, Debug, Default)]
pub struct LogRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
    pub position: LogPosition,
    /// The producer whose transaction the record belongs to.
    pub transaction: Option<Producer>,
}

/// Why a write failed. A failed write never appears in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// A full disk, or too few in-sync replicas.
    #[error("the partition did not accept the append")]
    Unavailable,
    /// A saturated disk or a lapsed lease. A retry may succeed at once.
    #[error("the partition is overloaded")]
    Overloaded,
    #[error("it is larger than max.message.bytes of its topic allows")]
    TooLarge,
}

/// What a write appends atomically.
#[derive(Debug)]
pub enum Content {
    /// At least one record. They may share a batch with other writes.
    Plain(Vec<Encoded>),
    /// Records that take effect when the producer's transaction commits.
    Transactional(Producer, Vec<Encoded>),
    /// The marker that ends such a transaction.
    Marker(Producer, Marker),
}

#[derive(Debug)]
pub struct Write<T> {
    /// Passed back to [`Shard::on_written`].
    pub token: T,
    pub content: Content,
    pub class: WriteClass,
}

/// The state of one partition during one leadership. A shard decides and does no I/O.
pub trait Shard: Send + 'static {
    type Message: Send + 'static;
    type Token: Send + 'static;

    /// Applies a record during the load. Records arrive in log order.
    ///
    /// # Errors
    /// If the record cannot be decoded. The service's corruption policy decides what follows.
    fn replay(&mut self, record: LogRecord) -> Result<(), String>;

    /// Applies a transaction marker during the load.
    fn replay_marker(&mut self, _producer_id: i64, _commits: bool) {}

    /// The replay has reached the high watermark, and the shard is about to serve. `generation`
    /// changes whenever the partition may have lost committed records.
    ///
    /// # Errors
    /// If the state is inconsistent. The log then counts as corrupt.
    fn on_loaded(&mut self, _generation: u64) -> Result<(), String> {
        Ok(())
    }

    /// Handles a request or notification. A response that depends on a write must wait for
    /// [`Shard::on_written`].
    fn handle(&mut self, message: Self::Message);

    /// The writes added since the last call, in order.
    fn take_writes(&mut self) -> Vec<Write<Self::Token>>;

    /// Reports each write, in order, with the position of its first record once it is committed.
    fn on_written(&mut self, token: Self::Token, outcome: Result<LogPosition, WriteError>);

    /// The time until [`Shard::on_deadline`] is due.
    fn until_deadline(&self) -> Millis {
        Millis::MAX
    }

    /// Handles the deadlines that have passed.
    fn on_deadline(&mut self) {}
}

/// Creates the shards of one replica, one for each load, and connects them to the outside.
pub trait ShardFactory: Send + 'static {
    type Shard: Shard;

    /// An empty shard, about to be loaded.
    fn create(&self) -> Self::Shard;

    /// `shard` has replayed the log up to the high watermark, and now serves in leader epoch `epoch`.
    fn activate(&mut self, _shard: &mut Self::Shard, _epoch: i32) {}

    /// `shard` no longer serves. A warm standby rolls back every write that was not reported as
    /// committed and drops its requests; the replay then continues behind its last committed write.
    fn deactivate(&mut self, _shard: &mut Self::Shard) {}

    /// Receives a message that arrived while no shard was active. Dropping it fails the request.
    fn on_rejected(&mut self, _message: MessageOf<Self>) {}

    /// The background work that `shard` has requested since the last call. Each task's result goes
    /// to [`Shard::handle`]. Tasks are cancelled when the shard is dropped.
    fn take_tasks(
        &self,
        _shard: &mut Self::Shard,
        _lease: &Lease,
    ) -> Vec<BoxFuture<'static, MessageOf<Self>>> {
        Vec::new()
    }
}

pub(super) type MessageOf<F> = <<F as ShardFactory>::Shard as Shard>::Message;
