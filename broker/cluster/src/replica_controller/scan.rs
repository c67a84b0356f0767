//! One pass over the replicas that this broker leads, which lists the actions that are due.

use super::schedule::{ActionId, ActionSchedule, Cause};
use crate::failover::host::TwoReplicaFailover;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::policy::transfer::{TransferReason, drain_candidates, preferred_transferee};
use crate::metadata::command::{LifecycleState, Move, TopicId};
use crate::metadata::state::ClusterState;
use crate::reassignment::copies::{CopyMonitor, CopyTotals, count_copies};
use crate::reassignment::moves::{GroupFacts, MemberChange, disks_of, next_member_change};
use crate::reassignment::slots::CopySlots;
use crate::reassignment::voters::Step;
use logd_replication::partition::Partition;
use logd_replication::peers::{PeerState, PeerStates};
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

pub(super) type DueAction = (ActionId, (Arc<Partition>, Step));

#[derive(Default)]
pub(super) struct ScanResult {
    pub due: Vec<DueAction>,
    /// The reassignments that the metadata lists, although they have ended.
    pub completed: Vec<Move>,
    /// A learner may soon have caught up, or a copy waits for its backoff.
    pub expects_more: bool,
}

struct Scan<'a> {
    leadership: &'a LeadershipManager,
    failover: &'a TwoReplicaFailover,
    state: &'a ClusterState,
    schedule: &'a ActionSchedule,
    /// The peers that may get leaderships back.
    preferred: &'a BTreeSet<DiskId>,
    peers: PeerStates,
    now: Instant,
    slots: CopySlots<DueAction>,
    totals: Option<BTreeMap<i32, CopyTotals>>,
    result: ScanResult,
}

pub(super) async fn scan(
    leadership: &LeadershipManager,
    failover: &TwoReplicaFailover,
    copies: &CopyMonitor,
    state: &ClusterState,
    schedule: &ActionSchedule,
    preferred: &BTreeSet<DiskId>,
) -> ScanResult {
    let now = Instant::now();
    let is_degraded = *leadership.disk_is_degraded.borrow();
    let mut scan = Scan {
        leadership,
        failover,
        state,
        schedule,
        preferred,
        peers: leadership.detector.states(),
        now,
        slots: CopySlots::default(),
        totals: copies.is_due(now).then(BTreeMap::new),
        result: ScanResult::default(),
    };
    for partition in leadership.registry.all() {
        consume_budget().await;
        // A leader with a slow disk may never get as far as serving.
        if is_degraded && partition.election_state().leads {
            scan.visit_degraded(&partition);
        }
        if partition.leadership().serving {
            scan.visit_serving(&partition);
        }
    }
    if let Some(totals) = scan.totals {
        copies.record(totals, Instant::now());
    }
    scan.result.due.extend(scan.slots.admitted());
    scan.result
}

fn action(partition: &Arc<Partition>, cause: Cause, step: Step) -> DueAction {
    let key = (partition.topic_id(), partition.index());
    ((key, cause), (partition.clone(), step))
}

impl Scan<'_> {
    fn add_transfer(&mut self, partition: &Arc<Partition>, cause: Cause, to: Vec<DiskId>) {
        if !to.is_empty() {
            let transfer = action(partition, cause, Step::TransferLeadership(to));
            self.result.due.push(transfer);
        }
    }

    fn visit_degraded(&mut self, partition: &Arc<Partition>) {
        let (leadership, state) = (self.leadership, self.state);
        let voters = partition.raft().members().voters.into_iter();
        let healthy = voters.filter(|disk| {
            let is_active = |node| state.lifecycle(node) == LifecycleState::Active;
            *disk != leadership.metadata.disk()
                && state.node_of(*disk).is_none_or(is_active)
                && TransferReason::Degraded.accepts(leadership.detector.health(*disk))
        });
        self.add_transfer(partition, Cause::DegradedDisk, healthy.collect());
    }

    fn visit_serving(&mut self, partition: &Arc<Partition>) -> Option<()> {
        let (state, metadata) = (self.state, &self.leadership.metadata);
        let (me, node) = (metadata.disk(), metadata.node_id());
        let (topic, index) = (state.topics.get(&partition.topic_id())?, partition.index());
        let brokers = topic.target(index)?;
        let (assigned, members) = (disks_of(state, brokers)?, partition.raft().members());
        let peers = &self.peers;
        let is_alive = |disk| disk == me || peers.get(&disk).is_some_and(PeerState::is_alive);
        if let Some(totals) = &mut self.totals {
            let assigned = brokers.iter().zip(&assigned);
            count_copies(totals, partition, &members, assigned, is_alive);
        }
        let change = next_member_change(&GroupFacts {
            state,
            topic,
            index,
            leader: me,
            members: &members,
            assigned: &assigned,
            is_alive: &is_alive,
            lacks_space: &|disk| partition.raft().progress.lacks_space(disk),
            may_promote: &|disk| self.failover.may_promote(disk),
        });
        // A drain does not wait for a copy. A broker that is being decommissioned is the source of its copies.
        if change.is_none()
            || state.lifecycle(node) == LifecycleState::Draining && !members.changing
        {
            let candidates = drain_candidates(state, node, &assigned, &members, is_alive);
            self.add_transfer(partition, Cause::Drain, candidates);
        }
        let is_eligible = |disk| self.preferred.contains(&disk);
        let preferred = preferred_transferee(state, brokers, || members, is_eligible);
        self.add_transfer(partition, Cause::PreferredLeader, Vec::from_iter(preferred));
        // The members show a running change before it is committed.
        let is_changing = self.schedule.running((topic.id, index)) == Some(Cause::Members);
        match change {
            Some(change) => self.add_member_change(partition, change, is_changing),
            None if topic.moves.contains_key(&index) && !is_changing => {
                self.result.completed.push(Move {
                    topic: TopicId(topic.id),
                    partition: index,
                    target: Some(brokers.clone()),
                });
            }
            None => {}
        }
        Some(())
    }

    fn add_member_change(
        &mut self,
        partition: &Arc<Partition>,
        change: MemberChange,
        is_changing: bool,
    ) {
        let progress = &partition.raft().progress;
        progress.set_learner_purpose(change.purpose);
        let begins_copy =
            matches!(change.step, Some(Step::AddLearner(_))) && !change.has_live_learner;
        self.result.expects_more |= change.has_live_learner;
        if change.holds_slot || begins_copy && is_changing {
            self.slots.occupy(change.kind);
        }
        let Some(step) = change.step else { return };
        let due = action(partition, Cause::Members, step);
        let id = due.0;
        if !begins_copy {
            self.result.due.push(due);
        } else if self.schedule.may_start(id, self.now) {
            self.slots.request(change.kind, id.0, due);
        } else {
            // A copy that cannot begin leaves its slot to the next one.
            self.result.expects_more = true;
        }
    }
}
