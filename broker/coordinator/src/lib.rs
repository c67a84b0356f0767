//! The coordinator runtime: services whose state lives in the partitions of a compacted topic.
//!
//! A service implements [`Shard`], the state of one partition, and registers once with the
//! [`Runtime`]. The runtime loads a shard when this broker is elected, appends its writes in the
//! epoch of that election, checks the leader lease before any response, and routes requests from
//! other brokers. `docs/internals/coordinators.md` describes the contract.
//!
//! Invariant: one task owns a shard, and has at most one append in flight. When the leadership or its quorum
//! ends, or the outcome of an append is unknown, the shard is deactivated, and serves again only after a replay.
//! Not here: the services (such as `logd-groups` and `logd-transactions`).

mod error;
mod host;
mod load;
mod log;
mod replicated;
mod routing;
mod runtime;
mod service;
mod shard;
mod spec;
mod timers;
mod topic_index;
mod worker;
mod write_queue;

#[cfg(test)]
mod contract_tests;
#[cfg(test)]
mod standby_tests;
#[cfg(any(test, feature = "test-support"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod test_log;
#[cfg(test)]
mod tests;

pub use error::{CoordinatorError, Isolated, RegistrationError};
pub use host::{ClusterHost, Host, PartitionLeader, TopicInfo};
pub use log::{AppendError, Lease, LogChunk, ReadError, StateLog};
pub use logd_replication::partition::WriteClass;
pub use replicated::ReplicatedLog;
pub use routing::{PeerCodec, ProtobufCodec, Route, RoutedRequest};
pub use runtime::Runtime;
pub use service::{PendingResponse, Responder, Service};
pub use shard::{
    Content, Encoded, LogPosition, LogRecord, Millis, Producer, Shard, ShardFactory, Write,
    WriteError,
};
pub use spec::{ClientAccess, RefusalPolicy, ServiceSpec, StandbyPolicy};
pub use timers::Timers;
pub use topic_index::TopicIndex;
