//! One pass over some of the replicas: it makes the leaders' claims, and collects the actions that are due.

use super::next_action::{LeaderFacts, next_actions};
use super::rechecks::{Recheck, Rechecks};
use super::schedule::{Action, ActionSchedule, Cause};
use crate::failover::host::TwoReplicaFailover;
use crate::leaders::group_id::key_of;
use crate::leaders::manager::LeadershipManager;
use crate::metadata::command::Move;
use crate::metadata::state::ClusterState;
use crate::reassignment::copies::{CopyTotals, count_copies};
use crate::reassignment::moves::MemberChange;
use crate::reassignment::slots::CopySlots;
use crate::reassignment::voters::Step;
use logd_replication::partition::Partition;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

type Schedule = ActionSchedule<Arc<Partition>>;
type DueAction = Action<Arc<Partition>>;

pub(super) struct Round<'a> {
    leadership: &'a LeadershipManager,
    failover: &'a TwoReplicaFailover,
    state: Arc<ClusterState>,
    live_peers: Vec<DiskId>,
    preferred: BTreeSet<DiskId>,
    due: Vec<DueAction>,
    slots: CopySlots<DueAction>,
    /// Only a periodic scan has them.
    pub copy_totals: Option<BTreeMap<i32, CopyTotals>>,
    pub completed: Vec<Move>,
    pub returns_leaders: bool,
}

impl<'a> Round<'a> {
    pub fn new(
        leadership: &'a LeadershipManager,
        failover: &'a TwoReplicaFailover,
        preferred: BTreeSet<DiskId>,
        is_periodic: bool,
    ) -> Self {
        Self {
            leadership,
            failover,
            state: leadership.metadata.view(),
            live_peers: leadership.detector.live_peers(),
            preferred,
            due: Vec::new(),
            slots: CopySlots::default(),
            copy_totals: is_periodic.then(BTreeMap::new),
            completed: Vec::new(),
            returns_leaders: false,
        }
    }

    pub fn visit(
        &mut self,
        replica: &Arc<Partition>,
        schedule: &Schedule,
        rechecks: &mut Rechecks,
    ) {
        let (leadership, key) = (self.leadership, key_of(replica));
        let (me, raft) = (leadership.metadata.disk(), replica.raft());
        let claimed = leadership.claim(replica);
        let is_serving = claimed.is_some();
        let leads = || raft.role().leader == Some(me) && replica.election_state().leads;
        let Some(members) = claimed.or_else(|| leads().then(|| raft.members())) else {
            return;
        };
        let is_live_peer = |disk| self.live_peers.contains(&disk);
        let is_alive = |disk| disk == me || is_live_peer(disk);
        if let Some(recheck) = Recheck::of_isr(&members, is_live_peer).filter(|_| is_serving) {
            rechecks.add(recheck, [key]);
        }
        if let Some(totals) = self.copy_totals.as_mut().filter(|_| is_serving) {
            count_copies(totals, &self.state, replica, &members, is_alive);
        }
        let next = next_actions(&LeaderFacts {
            state: &self.state,
            node: leadership.metadata.node_id(),
            disk: me,
            is_stopping: leadership.is_giving_up_all(),
            is_degraded: leadership.disk_is_degraded.load(Ordering::Relaxed),
            preferred: &self.preferred,
            is_alive: &is_alive,
            health: &|disk| leadership.detector.health(disk),
            may_promote: &|disk| self.failover.may_promote(disk),
            key,
            members: &members,
            is_serving,
            is_corrupt: replica.is_damaged(),
            lacks_space: &|disk| raft.progress.lacks_space(disk),
        });
        let is_changing = |change: &MemberChange| change.has_live_learner || change.step.is_some();
        if !next.transfers.is_empty()
            || next.change.as_ref().is_some_and(is_changing)
            || next.completed.is_some()
            || schedule.running(key).is_some()
        {
            rechecks.add(Recheck::Action, [key]);
        }
        for (cause, candidates) in next.transfers {
            self.returns_leaders |= cause == Cause::PreferredLeader;
            self.due
                .push(action(replica, cause, Step::TransferLeadership(candidates)));
        }
        // The members show a running change before it is committed.
        let has_running_change = schedule.running(key) == Some(Cause::Members);
        self.completed
            .extend(next.completed.filter(|_| !has_running_change));
        if let Some(change) = next.change {
            self.add_member_change(replica, change, schedule);
        }
    }

    fn add_member_change(
        &mut self,
        replica: &Arc<Partition>,
        change: MemberChange,
        schedule: &Schedule,
    ) {
        let key = key_of(replica);
        replica.raft().progress.set_learner_purpose(change.purpose);
        let begins_copy =
            matches!(change.step, Some(Step::AddLearner(_))) && !change.has_live_learner;
        if change.holds_slot || begins_copy && schedule.running(key) == Some(Cause::Members) {
            self.slots.occupy(change.kind);
        }
        let Some(step) = change.step else { return };
        let due = action(replica, Cause::Members, step);
        if !begins_copy {
            self.due.push(due);
        } else if schedule.may_start(due.id, Instant::now()) {
            // A copy that cannot begin leaves its slot to the next one.
            self.slots.request(change.kind, key, due);
        }
    }

    pub fn into_actions(mut self) -> Vec<DueAction> {
        self.due.extend(self.slots.admitted());
        self.due
    }
}

fn action(replica: &Arc<Partition>, cause: Cause, step: Step) -> DueAction {
    let (id, replica) = ((key_of(replica), cause), replica.clone());
    Action { id, step, replica }
}
