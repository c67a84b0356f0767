//! What lets a batch into its transaction: the word of the transaction's coordinator.
//!
//! Not here: which batches need it (`admission`), and how a coordinator is asked.

use futures_util::future::BoxFuture;
use std::sync::Arc;

/// Why a batch does not belong to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotPart {
    #[error("the producer's transactional id has another producer id, or is not known any more")]
    OtherProducer,
    #[error("another producer with the same transactional id has taken over")]
    Fenced,
    #[error("the partition does not belong to the producer's transaction, or that is over")]
    NotAdded,
    #[error("the producer's previous transaction is still completing; try again")]
    StillEnds,
    #[error("the transaction's coordinator does not answer; try again")]
    Away,
}

/// Asks the coordinator whether the partition belongs to the producer's open transaction; the answer is its round.
pub type Ask = Arc<dyn Fn() -> BoxFuture<'static, Result<u64, NotPart>> + Send + Sync>;

/// What lets a batch into its transaction.
#[derive(Clone)]
pub struct InTransaction {
    pub ask: Ask,
    /// The producer has a new epoch in each transaction, so its first batch begins at 0.
    pub new_epochs: bool,
}

/// A coordinator's answer, and the term of the leader that asked.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answered {
    pub term: u64,
    pub round: u64,
}

impl InTransaction {
    pub(super) async fn answer(&self, term: u64) -> Result<Answered, NotPart> {
        let round = (self.ask)().await?;
        Ok(Answered { term, round })
    }
}
