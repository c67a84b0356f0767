//! A copy of a serving leader's term and voters, which can be used without the group's locks.

use super::group::RaftGroup;
use super::state_machine::StateMachine;
use super::types::DiskId;
use super::voter_cache::InlineVoters;
use openraft::async_runtime::watch::WatchReceiver;

/// Its owner must drop it whenever the group reports a role change.
pub(crate) struct LeaderView {
    term: u64,
    voters: InlineVoters,
    metrics_version: u64,
}

impl LeaderView {
    /// `None` unless the replica serves, during a leadership transfer, and for a joint or large configuration.
    pub fn of<A: StateMachine>(group: &RaftGroup<A>) -> Option<Self> {
        let term = group
            .role
            .serving_term()
            .filter(|_| group.role.transferee().is_none())?;
        // Read before the voters, so that a change in between outdates the view.
        let metrics_version = group.server_metrics.version();
        let voters = InlineVoters::of(&group.server_metrics.borrow_watched().membership_config)?;
        Some(Self {
            term,
            voters,
            metrics_version,
        })
    }

    /// Whether the voters may have changed.
    pub fn is_outdated<A: StateMachine>(&self, group: &RaftGroup<A>) -> bool {
        self.metrics_version != group.server_metrics.version()
    }

    /// The term, if the leader `reaches` a majority.
    pub fn active_term(&self, reaches: impl Fn(DiskId) -> bool) -> Option<u64> {
        self.voters.has_majority(reaches).then_some(self.term)
    }
}
