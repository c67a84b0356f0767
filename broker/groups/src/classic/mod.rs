//! Membership by the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

mod commit;
mod join;
mod leave;
mod member;
mod metadata;
mod rebalance;
mod state;
mod sync;

pub(super) use state::ClassicGroup;
