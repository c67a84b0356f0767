//! The owner of one follower's [`FollowerState`]. The tasks that send to the follower report what happens, and never see the state.

use super::follower_state::{FollowerEvent, FollowerState};
use super::reject_reason::RejectReason;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;

/// Shared by the tasks that send to one follower. It ends with them.
#[derive(Default)]
pub(in crate::raft) struct FollowerFlow {
    state: Mutex<FollowerState>,
    /// The part of a snapshot's files that was sent. The matched index does not show it.
    pub file_bytes_sent: AtomicU64,
}

/// How entries that may be a backlog are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::raft) enum FollowerPacing {
    AtOnce,
    /// With credit, except for a small last part.
    CreditForBacklog,
    CreditForAll,
}

impl FollowerFlow {
    /// Whether even small and live appends wait for credit.
    pub fn needs_credit(&self) -> bool {
        self.state.lock().needs_credit()
    }

    pub fn is_out_of_space(&self) -> bool {
        *self.state.lock() == FollowerState::OutOfSpace
    }

    /// `is_full` is what [`super::FullDisks`] says.
    pub fn on_backlog(&self, is_in_sync: bool, is_full: bool) -> FollowerPacing {
        match self.apply(FollowerEvent::Backlog {
            is_in_sync,
            is_full,
        }) {
            FollowerState::Replicating => FollowerPacing::AtOnce,
            FollowerState::CatchingUp => FollowerPacing::CreditForBacklog,
            FollowerState::Recovering | FollowerState::OutOfSpace => FollowerPacing::CreditForAll,
        }
    }

    pub fn on_rejected(&self, reason: RejectReason) {
        self.apply(FollowerEvent::Rejected(reason));
    }

    /// The follower has not rejected a request for credit, or its build needs none.
    pub fn on_credit_request_accepted(&self) {
        self.apply(FollowerEvent::NotBlocked);
    }

    pub fn on_backlog_sent(&self) {
        self.apply(FollowerEvent::BacklogSent);
    }

    fn apply(&self, event: FollowerEvent) -> FollowerState {
        let mut state = self.state.lock();
        *state = state.after(event);
        *state
    }
}
