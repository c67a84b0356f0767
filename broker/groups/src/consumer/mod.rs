//! Membership by the consumer protocol (KIP-848). `docs/internals/consumer-groups.md` has the design.

mod classic_members;
mod commit;
mod heartbeat;
mod job;
mod journal;
mod messages;
mod migration;
mod reconcile;
mod replay;
mod state;
mod target;
mod topic_regex;

pub(super) use job::AssignmentJob;
pub use job::AssignmentResult;
pub(super) use journal::Journal;
pub use logd_proto::assignor::Assignor;
pub use messages::{
    ConsumerDescription, ConsumerHeartbeat, HeartbeatResponse, JOIN_EPOCH, LEAVE_EPOCH,
    MemberState, PROTOCOL_TYPE, STATIC_LEAVE_EPOCH,
};
pub(super) use replay::Replay;
pub(super) use state::{ConsumerGroup, Context};
pub(super) use topic_regex::compile_regex;
