//! The inputs and the result of an append.

use crate::partition::append_error::VerificationError;
use crate::partition::producer::{BatchOrigin, BatchSequence, BatchSource, RetryBehavior};
use crate::raft::Proposal;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_proto::record_batch::BatchHeader;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::time::Instant;

/// A batch that passed validation, with its header read once.
#[derive(Debug, Clone)]
pub struct ValidBatch {
    pub bytes: Bytes,
    pub header: BatchHeader,
}

impl ValidBatch {
    pub(crate) fn proposal(&self) -> Proposal {
        // Validation has checked that the last delta is the count less one, and not negative.
        let records = self.header.last_offset_delta as u32 + 1;
        Proposal::data(self.bytes.clone(), records, self.header.max_timestamp)
    }

    pub(crate) fn source(&self, connection: Option<SocketAddr>) -> BatchSource {
        match (BatchSequence::of(&self.header), connection) {
            (Some(sequence), _) => BatchSource::Idempotent(sequence),
            (None, Some(connection)) => BatchSource::NonIdempotent(BatchOrigin {
                connection,
                crc: self.header.crc,
                arrived: Instant::now(),
            }),
            (None, None) => BatchSource::Internal,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct ProducerConnection {
    pub connection: SocketAddr,
    /// `acks=all`: `min.insync.replicas` applies.
    pub acks_all: bool,
    pub retry_behavior: RetryBehavior,
}

/// Asks the transaction coordinator whether the partition belongs to the producer's open transaction.
#[derive(Clone)]
pub struct PartitionVerifier {
    /// Resolves to the transaction's number.
    pub verify: Arc<dyn Fn() -> BoxFuture<'static, Result<u64, VerificationError>> + Send + Sync>,
    /// The producer has a new epoch in each transaction (KIP-890).
    pub bumps_epoch: bool,
}

/// The admission rules that apply to a coordinator's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteClass {
    /// Must succeed on a full disk (offsets, transaction state, deletions): uses the disk reserve
    /// and needs only a majority.
    Essential,
    /// Treated like a produce request with `acks=all`: refused on a full disk or below
    /// `min.insync.replicas`.
    UserData,
}

/// The position of a committed batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: i64,
    pub log_start: i64,
    /// For a duplicate, the timestamp of the original. The offset is the original's too.
    pub duplicate_of: Option<i64>,
}
