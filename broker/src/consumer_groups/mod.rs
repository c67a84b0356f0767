//! Consumer groups by the classic protocol: membership, assignments, offsets.
//!
//! Promise: stock clients, eager or cooperative, static or dynamic, form groups here, and what
//! they were told survives the loss of this broker, because it was in the log before they were
//! told.
//! Invariant: each group has one owner, the task of its partition of `__consumer_offsets`, on the
//! broker that leads that partition; decisions are pure (`state`), the doing is in `coordinators`.
//!
//! Not here: Kafka's messages and error codes (the API room), and the task and the log that all this happens in
//! (`coordinators`).

// What is done about the decisions.
mod coordinator;
mod groups;
mod lag;

// The pure part: the words, then the rules.
mod commit;
mod event;
mod join;
mod leave;
mod member;
mod offsets;
mod rebalance;
mod record;
mod staging;
mod state;
mod sync;

mod codec;

/// The topic in which groups live.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub use coordinator::{Answer, Coordinator, Settings};
pub use event::*;
pub use groups::{Listed, Staged};
pub use lag::{HighWatermarkSource, HighWatermarks, keep as keep_lags};
pub use record::{CommittedOffset, GroupRecord, MemberRecord, Record, TopicId};
pub use state::{Group, Limits, Remembered};

#[cfg(test)]
mod random_tests;
#[cfg(test)]
pub(crate) mod shell_tests;
#[cfg(test)]
mod tests;
