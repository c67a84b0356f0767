//! Share groups (KIP-932): a topic as a work queue, whose records are acknowledged one by one.
//!
//! A group's members and the delivery state of all its partitions belong to one shard of the coordinator runtime. The
//! leader of a data partition keeps the record locks in memory, and saves a snapshot there before it confirms an
//! acknowledgement. `docs/internals/share-groups.md` explains the design; `logd-kafka` translates Kafka's messages.

mod budget;
mod context;
mod coordinator;
mod dead_letters;
mod failed_records;
mod fetch;
mod fetched;
mod manager;
mod partition;
mod sessions;
mod shard;

// No I/O.
mod batches;
mod delivery;
mod discards;
mod error;
mod format;
mod group;
mod restore;

#[cfg(test)]
mod delivery_tests;
#[cfg(test)]
mod shard_tests;

/// A group, member or topic name.
pub type Name = std::sync::Arc<str>;

/// A topic's id and a partition's index.
pub type PartitionId = (logd_proto::Uuid, i32);

pub use context::{BrokerContext, ShareHost};
pub use coordinator::ShareCoordinator;
pub use dead_letters::{DeadLetterOutcome, DeadLetterSink, DeadLetterWriter};
pub use delivery::{AcknowledgeType, Acknowledgement, AcquiredRange, FailedRange};
pub use error::ShareError;
pub use fetch::{FetchLimits, fetch};
pub use format::{Assignment, FailureCause, Heartbeat, MemberDescription, MemberValue, Snapshot};
pub use manager::ShareGroups;
pub use partition::{AcquiredRecords, PartitionConsumer};
pub use restore::RestoredPartitions;
pub use sessions::{DuePartitions, FINAL_EPOCH, INITIAL_EPOCH, Session};
pub use shard::{GroupPosition, ListedGroup};
