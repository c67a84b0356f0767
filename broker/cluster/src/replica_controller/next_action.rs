//! What a group that this broker leads needs next. Pure.

use super::schedule::Cause;
use crate::leaders::group_id::PartitionKey;
use crate::leaders::policy::transfer::{drain_candidates, preferred_transferee};
use crate::metadata::command::{LifecycleState, Move, TopicId};
use crate::metadata::state::ClusterState;
use crate::reassignment::moves::{GroupFacts, MemberChange, disks_of, next_member_change};
use logd_replication::peers::PeerHealth;
use logd_replication::raft::{DiskId, Members};
use std::collections::BTreeSet;

/// A leader and its broker at one moment.
pub(super) struct LeaderFacts<'a> {
    pub state: &'a ClusterState,
    pub node: i32,
    pub disk: DiskId,
    pub is_stopping: bool,
    pub is_degraded: bool,
    /// The peers that may get leaderships back now.
    pub preferred: &'a BTreeSet<DiskId>,
    pub is_alive: &'a dyn Fn(DiskId) -> bool,
    pub health: &'a dyn Fn(DiskId) -> PeerHealth,
    pub may_promote: &'a dyn Fn(DiskId) -> bool,

    pub key: PartitionKey,
    pub members: &'a Members,
    /// A leader with a slow disk may never get as far as serving.
    pub is_serving: bool,
    pub is_corrupt: bool,
    pub lacks_space: &'a dyn Fn(DiskId) -> bool,
}

/// There can be several, because the most urgent one may keep failing.
#[derive(Default)]
pub(super) struct NextActions {
    /// Each has the voters that may take over.
    pub transfers: Vec<(Cause, Vec<DiskId>)>,
    pub change: Option<MemberChange>,
    /// A reassignment that the metadata lists, although it has ended.
    pub completed: Option<Move>,
}

pub(super) fn next_actions(facts: &LeaderFacts<'_>) -> NextActions {
    let mut next = NextActions::default();
    let is_active = |disk| {
        let node = facts.state.node_of(disk);
        node.is_none_or(|node| facts.state.lifecycle(node) == LifecycleState::Active)
    };
    let reasons_to_leave = [
        (Cause::Shutdown, facts.is_stopping),
        (Cause::CorruptReplica, facts.is_corrupt),
        (Cause::DegradedDisk, facts.is_degraded),
    ];
    for (cause, _) in reasons_to_leave.into_iter().filter(|(_, holds)| *holds) {
        let candidates = facts.members.voters.iter().copied().filter(|&disk| {
            disk != facts.disk
                && cause.transfer_reason().accepts((facts.health)(disk))
                && (cause != Cause::DegradedDisk || is_active(disk))
        });
        next.transfers.push((cause, candidates.collect()));
    }
    // A member change would only delay the shutdown's transfer, and the next leader continues it.
    if facts.is_serving && !facts.is_stopping {
        add_placement(facts, &mut next);
    }
    next.transfers.retain(|(_, to)| !to.is_empty());
    next
}

/// Adds what brings the members and the leader to the brokers that the metadata names.
fn add_placement(facts: &LeaderFacts<'_>, next: &mut NextActions) -> Option<()> {
    let (state, members, is_alive) = (facts.state, facts.members, facts.is_alive);
    let (topic, index) = (state.topics.get(&facts.key.0)?, facts.key.1);
    let brokers = topic.target(index)?;
    let assigned = disks_of(state, brokers)?;
    next.change = next_member_change(&GroupFacts {
        state,
        topic,
        index,
        leader: facts.disk,
        members,
        assigned: &assigned,
        is_alive,
        lacks_space: facts.lacks_space,
        may_promote: facts.may_promote,
    });
    // A drain does not wait for a copy. A broker that is being decommissioned is the source of its copies.
    let is_draining = state.lifecycle(facts.node) == LifecycleState::Draining;
    if next.change.is_none() || is_draining && !members.changing {
        let candidates = drain_candidates(state, facts.node, &assigned, members, is_alive);
        next.transfers.push((Cause::Drain, candidates));
    }
    let preferred = preferred_transferee(state, brokers, members, |d| facts.preferred.contains(&d));
    next.transfers
        .push((Cause::PreferredLeader, Vec::from_iter(preferred)));
    next.completed = (next.change.is_none() && topic.moves.contains_key(&index)).then(|| Move {
        topic: TopicId(topic.id),
        partition: index,
        target: Some(brokers.clone()),
    });
    Some(())
}
