//! The transaction coordinator: a producer's records and offset commits take effect together or not
//! at all.
//!
//! Promise: a transaction's outcome is decided once, in `__transaction_state`, and each of its
//! partitions gets the marker however often brokers fail. A fenced producer writes nothing.
//! Invariant: a transactional id belongs to one shard of the coordinator runtime. State transitions
//! are pure (`metadata`).
//!
//! Not here: transactions within a partition (`partition`), transactional offsets
//! (`logd-groups`), Kafka's messages (`api`).

mod codec;
mod coordinator;
mod host;
#[cfg(debug_assertions)]
mod invariants;
mod markers;
mod metadata;
mod orphans;
mod shard;
mod verification;

#[cfg(test)]
mod lone_producer_tests;
#[cfg(test)]
mod metadata_tests;
#[cfg(test)]
mod random_tests;

/// The internal topic that stores transactional ids.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

pub use coordinator::TransactionCoordinator;
pub use host::TransactionHost;
pub use metadata::{
    AddPartitions, EndTransaction, InitProducer, Name, Partitions, TransactionMetadata,
    TransactionState, TxnError,
};
pub use shard::Settings;
pub use verification::VerifyPartition;
