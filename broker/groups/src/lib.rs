//! The group coordinator: membership by the classic or the consumer protocol, and committed offsets.
//!
//! What a client is told is in the log first, and so survives the loss of this broker. Each group
//! is owned by the task of its partition of `__consumer_offsets` (see `logd-coordinator`). `api`
//! translates Kafka's messages and error codes.

mod background;
mod coordinator;
mod lag;
mod settings;
mod shard;

// Pure state machines.
mod catalog;
mod classic;
mod codec;
mod commit;
pub mod consumer;
mod event;
mod group;
mod limits;
mod membership;
mod offsets;
mod outbox;
pub mod re2;
mod record;
mod transactions;

/// The internal topic that stores groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub use catalog::{Catalog, Requester, StaticCatalog, TopicCatalog};
pub use coordinator::{GroupCoordinator, PendingReply};
pub use event::*;
pub use lag::{
    GroupOffset, HighWatermarkSource, HighWatermarks, RecordTimestamps, TimestampSource,
    Watermarks, refresh_metrics as refresh_lag_metrics,
};
pub use limits::GroupLimits;
pub use record::{CommittedOffset, GroupRecord, MemberRecord, Record, TopicId};
pub use settings::GroupCoordinatorSettings;
pub use shard::{GroupSummary, TransactionalCommit};

#[cfg(test)]
mod coordinator_tests;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
