//! How a leader sends records to one follower. Pure.
//!
//! Probing for the end of the follower's log is no state: every stream of appends begins with it.

use super::reject_reason::RejectReason;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FollowerState {
    /// Records are sent at once.
    #[default]
    Replicating,
    /// The follower is out of sync. Its backlog needs credit, except for a small last part.
    CatchingUp,
    /// The follower has rejected records. All need credit until its backlog is sent, even if it is in sync.
    Recovering,
    /// As `Recovering`, but the follower lacks disk space. The status reports it.
    OutOfSpace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowerEvent {
    /// Entries are about to be sent that may be a backlog. `is_full` is what [`super::FullDisks`] says.
    Backlog { is_in_sync: bool, is_full: bool },
    /// The follower has rejected an append, a chunk or a request for credit.
    Rejected(RejectReason),
    /// The follower has accepted a request for credit.
    NotBlocked,
    /// The last entry of the backlog was sent with credit.
    BacklogSent,
}

impl FollowerState {
    pub fn after(self, event: FollowerEvent) -> Self {
        use FollowerEvent::{Backlog, BacklogSent, NotBlocked, Rejected};
        let next = match (self, event) {
            (_, Rejected(RejectReason::DiskFull | RejectReason::LowSpace)) => Self::OutOfSpace,
            (_, Rejected(RejectReason::Overloaded)) | (Self::OutOfSpace, NotBlocked) => {
                Self::Recovering
            }
            (Self::Recovering, BacklogSent) => Self::CatchingUp,
            (Self::Replicating | Self::CatchingUp, Backlog { is_full: true, .. }) => {
                Self::Recovering
            }
            (
                Self::Replicating | Self::CatchingUp,
                Backlog {
                    is_in_sync: true, ..
                },
            ) => Self::Replicating,
            (Self::Replicating, Backlog { .. }) => Self::CatchingUp,
            (_, Backlog { .. } | NotBlocked | BacklogSent) => self,
        };
        debug_assert!(
            !self.needs_credit() || next.needs_credit() || event == BacklogSent,
            "{event:?} lets a leader flood a follower that has rejected records"
        );
        debug_assert!(
            next != Self::OutOfSpace || self == next || matches!(event, Rejected(_)),
            "only a follower can report that it lacks space"
        );
        next
    }

    /// Whether even small and live appends wait for credit.
    pub fn needs_credit(self) -> bool {
        matches!(self, Self::Recovering | Self::OutOfSpace)
    }
}

#[cfg(test)]
mod tests {
    use super::FollowerEvent::{Backlog, BacklogSent, NotBlocked, Rejected};
    use super::FollowerState::{CatchingUp, OutOfSpace, Recovering, Replicating};
    use super::RejectReason::{DiskFull, LowSpace, Overloaded};

    #[test]
    fn every_event_in_every_state() {
        let backlog = |is_in_sync, is_full| Backlog {
            is_in_sync,
            is_full,
        };
        let states = [Replicating, CatchingUp, Recovering, OutOfSpace];
        #[rustfmt::skip]
        let transitions = [
            (backlog(true, false),  [Replicating, Replicating, Recovering, OutOfSpace]),
            (backlog(false, false), [CatchingUp,  CatchingUp,  Recovering, OutOfSpace]),
            (backlog(true, true),   [Recovering,  Recovering,  Recovering, OutOfSpace]),
            (backlog(false, true),  [Recovering,  Recovering,  Recovering, OutOfSpace]),
            (Rejected(DiskFull),    [OutOfSpace; 4]),
            (Rejected(LowSpace),    [OutOfSpace; 4]),
            (Rejected(Overloaded),  [Recovering; 4]),
            (NotBlocked,            [Replicating, CatchingUp,  Recovering, Recovering]),
            (BacklogSent,           [Replicating, CatchingUp,  CatchingUp, OutOfSpace]),
        ];
        for (event, expected) in transitions {
            assert_eq!(
                states.map(|state| state.after(event)),
                expected,
                "{event:?}"
            );
        }
    }
}
