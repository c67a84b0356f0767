//! Lets one of two voters remove the other, on the controller's authority.
//!
//! The controller acts as a Raft leader that has no replica. The survivor votes for it
//! ([`RaftGroup::fence`]), and later appends one membership entry in its name
//! ([`RaftGroup::continue_alone`]). The group stays open, and the removed voter returns as any
//! learner does. `logd_cluster::failover` decides when this is safe.

use super::group::RaftGroup;
use super::proposal::ProposeError;
use super::state_machine::{StateMachine, StateMachineAdapter, entry_id};
use super::types::{
    CONTROLLER, DiskId, LeaderId, Membership, Payload, RaftEntry, RaftVote, TypeConfig, log_id,
};
use super::vote::vote_ignoring_lease;
use logd_proto::collect::CollectBTree;
use openraft::Raft;
use openraft::entry::RaftEntry as _;
use openraft::impls::BasicNode;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a fenced replica. It cannot change until [`RaftGroup::unfence`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The term of the durable vote for the controller.
    pub term: u64,
    /// This replica served as the leader of the term before.
    pub was_leader: bool,
    /// Term and index of the last entry, which is durable.
    pub last: (u64, u64),
    /// The term of the last membership entry.
    pub membership_term: u64,
    /// The voters of the last membership entry; two sets during joint consensus.
    pub voter_sets: Vec<BTreeSet<DiskId>>,
    /// Voters and learners.
    pub members: BTreeSet<DiskId>,
}

fn stopped(error: impl ToString) -> ProposeError {
    ProposeError::Stopped(error.to_string())
}

fn controller_vote(term: u64, committed: bool) -> RaftVote {
    let leader_id = LeaderId::new(term, CONTROLLER);
    RaftVote {
        leader_id,
        committed,
    }
}

impl<A: StateMachine> RaftGroup<A> {
    /// Stops acknowledging entries and voting, until [`RaftGroup::unfence`]. This is Paxos's promise.
    ///
    /// The flag refuses new messages. The vote, in a new term, refuses the appends that had already passed the flag,
    /// ends this replica's own leadership, and survives a restart.
    ///
    /// # Errors
    /// If the group's core has ended.
    pub async fn fence(&self) -> Result<Fence, ProposeError> {
        self.role.set_fenced(true);
        let before = self.role();
        let term = loop {
            let term = next_term(&self.raft).await?;
            let any_log = Some(log_id(u64::MAX, u64::MAX));
            let request = VoteRequest::new(controller_vote(term, false), any_log);
            let response = vote_ignoring_lease(&self.raft, request).await;
            // Refused only if a message that had passed the flag changed the vote meanwhile.
            if response.map_err(stopped)?.vote_granted {
                break term;
            }
        };
        // Asked of the core, because its metrics may lag behind the last append.
        let stored = self
            .raft
            .with_raft_state(|state| state.membership_state.effective().clone());
        let stored = stored.await.map_err(stopped)?;
        let membership = stored.membership();
        Ok(Fence {
            term,
            was_leader: before.serving && before.term + 1 == term,
            last: self.last_entry(),
            membership_term: stored.log_id().as_ref().map_or(0, |id| entry_id(id).term),
            voter_sets: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(disk, _)| *disk).collect(),
        })
    }

    pub fn unfence(&self) {
        self.role.set_fenced(false);
    }

    /// Makes this fenced replica the only voter and all other members learners, and starts its election.
    ///
    /// # Errors
    /// If the group's core has ended, or refuses the entry.
    pub async fn continue_alone(&self, fence: &Fence) -> Result<(), ProposeError> {
        let node = |disk: &DiskId| (*disk, BasicNode::default());
        let nodes: BTreeMap<_, _> = fence.members.iter().map(node).collect_btree();
        let alone = Membership::new(vec![BTreeSet::from([self.replica])], nodes);
        let alone = alone.map_err(|error| ProposeError::ChangeRefused(error.to_string()))?;
        let term = next_term(&self.raft).await?;
        let (last_term, last_index) = fence.last;
        let entry = RaftEntry::new(log_id(term, last_index + 1), Payload::Membership(alone));
        let request = AppendEntriesRequest {
            vote: controller_vote(term, true),
            prev_log_id: Some(log_id(last_term, last_index)),
            leader_commit: None,
            entries: vec![entry],
        };
        let result = self.raft.append_entries(request).await.map_err(stopped)?;
        result.map_err(|refusal| ProposeError::ChangeRefused(refusal.to_string()))?;
        self.raft.trigger().elect(false).await.map_err(stopped)
    }

    /// The term of the durable vote, or 0 if a replica was elected in it. A value of at least a fence's term shows
    /// that the disk is no older than that fence, and has followed no leader since.
    pub fn promised_term(&self) -> u64 {
        self.role.promised_term()
    }

    /// From now on this replica follows no leader of an earlier term, and votes only once it has an entry of
    /// `term` or a later one.
    pub fn require_term(&self, term: u64) {
        self.role.raise_min_term(term);
    }

    /// Whether the entry with this term and index is durable here, or lies below the snapshot.
    pub fn holds(&self, (term, index): (u64, u64)) -> bool {
        let log = self.machine.log();
        let is_durable = self
            .machine
            .last_durable()
            .is_some_and(|id| id.index >= index);
        let is_purged = || log.bounds().purged.is_some_and(|id| id.index >= index);
        // A damaged log may have lost entries that it still lists.
        let found = || match log.fenced() {
            None => log.term_at(index),
            Some(_) => log.index_entry(index).map(|index_entry| index_entry.term),
        };
        is_durable && (found() == Some(term) || is_purged())
    }
}

async fn next_term(raft: &Raft<TypeConfig, StateMachineAdapter>) -> Result<u64, ProposeError> {
    let term = raft.with_raft_state(|state| state.vote_ref().leader_id.term + 1);
    term.await.map_err(stopped)
}
