//! Raft groups, and the only module that uses openraft. A [`RaftGroup`] is one replicated log with
//! a state machine.
//!
//! An entry that is passed to [`StateMachine::apply`] is durable on a majority and is never
//! reverted. Each entry is applied exactly once per process, in index order, on one task. Entries
//! are proposed in the order of the calls to [`RaftGroup::propose`].
//!
//! This module does not interpret entries. `partition` and `cluster` implement the state machines,
//! and `logd_storage` stores the logs.

mod catch_up;
mod codec;
mod commit_delay;
mod countdown;
mod eligibility;
mod entry_chunks;
mod flow_control;
mod forced_recovery;
mod group;
mod handle;
mod lane;
mod leader_view;
mod leadership;
mod log_store;
mod members;
#[cfg(feature = "mutants")]
mod mutants;
mod network;
mod pipeline;
mod progress;
mod proposal;
mod proposal_queue;
mod replay;
mod role;
mod router;
mod runtime;
mod single_copy;
mod snapshot_files;
mod snapshot_install;
mod state_machine;
mod sync_state;
mod throttle;
mod transport;
mod types;
mod vote;
mod voter_cache;
mod wire;

#[cfg(test)]
mod group_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod snapshot_files_tests;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod suite_tests;
#[cfg(test)]
pub(crate) mod test_entries;

pub use catch_up::{DiskLoad, ReceiverLimits};
pub use codec::CodecError;
pub use countdown::Countdown;
pub(crate) use entry_chunks::INLINE_BYTES_MAX;
pub use flow_control::{DiskSpace, SpaceProbe};
pub use forced_recovery::{
    ForceError, force_single_voter, force_single_voter_with, replace_log, stored_voter_sets,
};
pub use group::{GroupLinks, GroupSpec, OpenError, RaftGroup};
pub use lane::Lane;
pub(crate) use leader_view::LeaderView;
pub use leadership::{ElectionState, reelect_after};
#[cfg(feature = "mutants")]
pub use mutants::TieredMutant;
pub use progress::{LearnerPurpose, Members, ReplicationProgress};
pub use proposal::{PendingProposal, ProposalStatus, ProposeError};
pub use replay::{replay_contents, replay_local};
pub use role::{OnRole, Role};
pub use router::GroupRouter;
pub(crate) use runtime::ReadThreads;
pub use runtime::{blocking_threads_max, random_id, seed_randomness};
pub use single_copy::Fence;
pub use state_machine::{CommittedEntry, StateMachine};
pub use sync_state::{CAUGHT_UP_WITHIN, SyncState};
pub use throttle::Throttle;
pub use transport::{CreditFuture, NoTransport, Transport};
pub use types::{
    ApplyResult, CallError, ControlKind, DiskId, ElectionTimers, EntryKind, Proposal, Stamp,
    unstamped,
};
