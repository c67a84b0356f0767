//! Membership changes: adding learners, changing the voters, and removing learners.
//!
//! Only one change may be in progress, because openraft refuses a second one. A new replica joins
//! as a learner, which receives entries and does not vote. `cluster` decides who the members should
//! be.

use super::group::RaftGroup;
use super::progress::Members;
use super::proposal::{ProposeError, to_propose_error};
use super::state_machine::StateMachine;
use super::types::{DiskId, Membership, Payload, TypeConfig};
use futures_util::future::BoxFuture;
use logd_proto::collect::CollectBTree;
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::BasicNode;
use openraft::raft::Precondition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl<A: StateMachine> RaftGroup<A> {
    /// The members, and how far the followers are if this replica leads.
    pub fn members(&self) -> Members {
        self.progress.members()
    }

    /// Returns whether this replica has applied the entry at `index` within `timeout`.
    pub fn wait_applied(&self, index: u64, timeout: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let wait = self.raft.wait(Some(timeout));
            wait.applied_index_at_least(Some(index), "").await.is_ok()
        })
    }

    /// Adds a learner: a replica that is written to, but does not vote.
    ///
    /// # Errors
    /// If this replica does not lead, or another change is under way.
    pub async fn add_learner(&self, replica: DiskId) -> Result<(), ProposeError> {
        let node = BTreeMap::from([(replica, BasicNode::default())]);
        self.change(ChangeMembers::AddNodes(node)).await
    }

    /// Makes these the voters. Former voters that are not among them leave the group.
    ///
    /// Every change goes through joint consensus, which openraft's `change_membership` skips where it can. The leader of two
    /// voters would then commit alone, while the other still counts itself as a voter and may be chosen in a failover.
    ///
    /// # Errors
    /// As [`RaftGroup::add_learner`]; also if one of them is not a member yet.
    pub async fn set_voters(&self, voters: BTreeSet<DiskId>) -> Result<(), ProposeError> {
        self.check_majority().await?;
        let stored = self
            .raft
            .with_raft_state(|state| state.membership_state.effective().clone());
        let stored = stored.await.map_err(|e| change_refused(e.into()))?;
        let mut membership = stored.membership().clone();
        let mut last_membership_log_id = *stored.log_id();
        loop {
            membership = next_membership(&membership, &voters)?;
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id,
            };
            let append =
                self.raft
                    .append_membership(membership.clone(), Payload::Blank, [unchanged]);
            last_membership_log_id = Some(append.await.map_err(change_refused)?.log_id);
            if membership.get_joint_config().len() == 1 {
                return Ok(());
            }
        }
    }

    /// Removes a learner: it is not written to any more.
    ///
    /// # Errors
    /// As [`RaftGroup::add_learner`].
    pub async fn remove_learner(&self, replica: DiskId) -> Result<(), ProposeError> {
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([replica])))
            .await
    }

    fn change(
        &self,
        change: ChangeMembers<DiskId, BasicNode>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            self.check_majority().await?;
            let changed = self.raft.change_membership(change, false).await;
            changed.map(drop).map_err(change_refused)
        })
    }
}

/// The joint membership that leads to `voters`, or the final one if `current` has that set already.
fn next_membership(
    current: &Membership,
    voters: &BTreeSet<DiskId>,
) -> Result<Membership, ProposeError> {
    let before = current.get_joint_config();
    let old = before.last().filter(|_| !before.contains(voters));
    let after: Vec<_> = old.into_iter().chain([voters]).cloned().collect();
    let votes = |sets: &[BTreeSet<DiskId>], id: &DiskId| sets.iter().any(|set| set.contains(id));
    let nodes: BTreeMap<_, _> = current
        .nodes()
        .filter(|(id, _)| votes(&after, id) || !votes(before, id))
        .map(|(id, node)| (*id, node.clone()))
        .collect_btree();
    Membership::new(after, nodes).map_err(|error| ProposeError::ChangeRefused(error.to_string()))
}

fn change_refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    use ClientWriteError::{ChangeMembershipError, PreconditionFailed};
    match error {
        RaftError::APIError(error @ (ChangeMembershipError(_) | PreconditionFailed(_))) => {
            ProposeError::ChangeRefused(error.to_string())
        }
        RaftError::APIError(other) => to_propose_error(other),
        RaftError::Fatal(error) => ProposeError::Stopped(error.to_string()),
    }
}
