//! Producer ordering, idempotence and transaction membership. Pure: no locks, no I/O, and the time is an argument.
//!
//! [`ProducerStates`] and [`TransactionStates`] are replicated. The [`ProducerSequencer`] owns all that only the leader knows.

mod codec;
mod entry;
mod expiration;
#[cfg(test)]
mod expiration_tests;
mod forgotten;
mod gaps;
mod in_flight;
mod limits;
mod marker;
#[cfg(test)]
mod model_tests;
mod non_idempotent;
mod sequencer;
#[cfg(test)]
mod sequencer_tests;
mod state;
mod transaction_tracker;
mod transactions;

pub use codec::ProducerFormat;
pub use forgotten::ForgottenProducers;
pub use gaps::RetryBehavior;
pub use marker::{MarkerDecision, MarkerRequest};
pub(super) use non_idempotent::BatchOrigin;
pub(super) use sequencer::{
    BatchSource, CommittedState, MarkerCheck, ProducerSequencer, SequenceCheck, SequenceRequest,
    VerificationState, VerifiedTransaction, WaitTicket,
};
pub use state::{ActiveProducer, BatchSequence, ProducerStates};
pub use transaction_tracker::TransactionTracker;
pub use transactions::{ProducerTransaction, TransactionStates};

/// An invariant that involves every producer is checked up to this number, so that a batch takes constant time.
#[cfg(debug_assertions)]
const FULLY_CHECKED_PRODUCERS_MAX: usize = 8;
