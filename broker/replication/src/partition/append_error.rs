//! Why a batch was not appended, or is not known to be.

/// Why a batch does not belong to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    #[error("the producer's transactional id has another producer id, or is not known any more")]
    ProducerIdMismatch,
    #[error("another producer with the same transactional id has taken over")]
    Fenced,
    #[error("the partition does not belong to the producer's transaction, or that is over")]
    NotAdded,
    #[error("the producer's previous transaction is still completing; try again")]
    ConcurrentTransaction,
    #[error("the transaction's coordinator does not answer; try again")]
    CoordinatorUnavailable,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("this broker does not lead the partition (leader: {leader:?}, epoch {epoch})")]
    NotLeader { leader: Option<i32>, epoch: i32 },
    #[error("producer {producer_id} sent sequence {found}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: i64,
        found: i32,
        expected: i32,
    },
    #[error("producer {producer_id} sent epoch {found}, the current one is {current}")]
    InvalidProducerEpoch {
        producer_id: i64,
        found: i16,
        current: i16,
    },
    /// Both are -1 for a non-idempotent producer.
    #[error("{}a batch{} that comes before this one is missing; send both again",
        if *.producer_id < 0 { String::new() } else { format!("producer {producer_id}: ") },
        if *.missing < 0 { String::new() } else { format!(" (sequence {missing})") })]
    RetryInOrder { producer_id: i64, missing: i32 },
    #[error("{0}")]
    Unverified(#[from] VerificationError),
    #[error("producer {producer_id} has a transaction open, and the batch belongs to none")]
    OutsideTransaction { producer_id: i64 },
    #[error("transaction coordinator epoch {found} is fenced, the current one is {current}")]
    OutdatedCoordinator { found: i32, current: i32 },
    #[error("min.insync.replicas is {required}, but the ISR has {in_sync} replica(s)")]
    TooFewReplicas { required: i64, in_sync: usize },
    #[error(
        "the batch is written, but min.insync.replicas is {required} and the ISR has {in_sync} replica(s)"
    )]
    TooFewReplicasAfterAppend { required: i64, in_sync: usize },
    #[error(
        "the partition has one voting replica, and the topic no longer accepts a single copy; start the other broker, or let the restore finish"
    )]
    SingleCopyForbidden,
    #[error("the topic is a read-only mirror: write to its source, or run `logctl mirror promote`")]
    ReadOnlyMirror,
    #[error("the mirror topic is about to be promoted; try again")]
    AwaitsPromotion,
    #[error("the mirror has ended, or has another end offset")]
    MirrorMoved,
    #[error("the disk is full: free space or shorten retention")]
    DiskFull,
    #[error(
        "the batch was not written, because the broker or its disk does not keep up; try again"
    )]
    Overloaded,
    #[error(
        "the partition has too many active producers; try again, and reuse producers instead of creating one for each record"
    )]
    TooManyProducers,
    #[error("the batch may or may not be committed")]
    Unknown,
    #[error("the partition has stopped: {0}")]
    Stopped(String),
}

impl AppendError {
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            AppendError::NotLeader { .. }
            | AppendError::RetryInOrder { .. }
            | AppendError::TooFewReplicas { .. }
            | AppendError::SingleCopyForbidden
            | AppendError::AwaitsPromotion
            | AppendError::MirrorMoved
            | AppendError::DiskFull
            | AppendError::Overloaded
            | AppendError::TooManyProducers
            | AppendError::Unknown
            | AppendError::Unverified(
                VerificationError::ConcurrentTransaction
                | VerificationError::CoordinatorUnavailable,
            )
            | AppendError::Stopped(_) => true,
            AppendError::OutOfOrderSequence { .. }
            | AppendError::InvalidProducerEpoch { .. }
            | AppendError::Unverified(_)
            | AppendError::ReadOnlyMirror
            | AppendError::OutsideTransaction { .. }
            | AppendError::OutdatedCoordinator { .. }
            | AppendError::TooFewReplicasAfterAppend { .. } => false,
        }
    }
}
