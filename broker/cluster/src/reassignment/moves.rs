//! Brings the members of the groups that this broker leads to where the metadata wants them.
//!
//! Promise: one step at a time per group, a new disk learns before it votes, and a leader that is to go
//! hands over to one that stays. A broker that came back with a new disk under its old number is healed
//! by the same steps: the wanted disk of a replica is the one that its broker has now.
//! Invariant: the steps are decided from the group's own members and the metadata alone, so whoever leads
//! next goes on where this broker stopped.
//! Not here: which brokers are wanted (`targets`), and files (`reconcile`).

use super::copies::{CopyBlocker, CopyMonitor, CopyTotals};
use super::slots::{CopyKind, CopySlots};
use super::voters::{
    Step, interim_targets, is_majority, partition_step, restore_targets, restore_voter_count,
};
use crate::failover::host::TwoReplicaFailover;
use crate::leaders::claims::ClaimQueue;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::policy::transfer::{TransferReason, drain_candidates};
use crate::metadata::changes::TopicScope;
use crate::metadata::command::{Command, Duty, Move, TopicId};
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use futures_util::future::join_all;
use logd_replication::partition::{Partition, PartitionRegistry};
use logd_replication::peers::{FailureDetector, PeerState};
use logd_replication::raft::{DiskId, LearnerPurpose, Members, ProposeError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;
use tracing::{debug, info};

/// Steps taken side by side: each is an entry in its group's log.
const STEPS_AT_ONCE: usize = 64;

/// A step is committed by then, or asked for again.
const STEP_DEADLINE: Duration = Duration::from_secs(8);

/// How often it looks: soon while something is under way, else only whether there is anything to
/// do.
const LOOK_SOON: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// One group that this broker leads, and the next thing to do.
struct Due {
    partition: Arc<Partition>,
    step: Step,
}

/// Changes the members of the groups that this broker leads.
pub struct ReassignmentTask {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) failover: Arc<TwoReplicaFailover>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) detector: FailureDetector,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) claims: Arc<ClaimQueue>,
    pub(crate) copies: Arc<CopyMonitor>,
}

/// The disks that a partition's target brokers have now; `None` if one of them is not registered.
fn wanted_disks(state: &ClusterState, target: &[i32]) -> Option<Vec<DiskId>> {
    let disk = |node: &i32| state.brokers.get(node).map(|b| b.replica);
    target.iter().map(disk).collect()
}

/// Whether a change of the metadata may ask for other members or another leader in some group. A new topic does not: its
/// groups begin with the assigned replicas.
fn needs_round(before: &ClusterState, after: &ClusterState) -> bool {
    let scope = TopicScope::changed(before, after);
    scope == TopicScope::All
        || scope
            .topics(after)
            .into_iter()
            .any(|topic| match before.topics.get(&topic.id) {
                Some(old) => old.partitions != topic.partitions || old.moves != topic.moves,
                None => !topic.moves.is_empty(),
            })
}

fn is_there(now: &Members, wanted: &[DiskId]) -> bool {
    let all_vote = wanted.iter().all(|r| now.voters.contains(r));
    all_vote && now.voters.len() == wanted.len() && now.learners.is_empty() && !now.changing
}

/// Adds what a partition's `assigned` brokers and their disks still lack.
fn count_copies<'a>(
    totals: &mut BTreeMap<i32, CopyTotals>,
    partition: &Partition,
    members: &Members,
    assigned: impl Iterator<Item = (&'a i32, &'a DiskId)>,
    is_alive: impl Fn(DiskId) -> bool,
) {
    let progress = &partition.raft().progress;
    for (&node, &disk) in assigned.filter(|(_, disk)| !members.is_in_sync(**disk)) {
        let blocker = match is_alive(disk) {
            true => progress.lacks_space(disk).then_some(CopyBlocker::DiskSpace),
            false => Some(CopyBlocker::Unreachable),
        };
        let total = totals.entry(node).or_default();
        total.partitions += 1;
        total.remaining_bytes += progress.remaining_bytes(members, disk);
        total.blocker = total.blocker.max(blocker);
    }
}

impl ReassignmentTask {
    /// Runs until the metadata group is gone.
    pub async fn run(self) {
        let mut view = self.metadata.watch();
        loop {
            let state = view.borrow_and_update().clone();
            let busy = self.round(&state).await;
            let pause = if busy {
                LOOK_SOON
            } else {
                self.registry.scan_interval(CHECK_INTERVAL)
            };
            let changed = async {
                while !needs_round(&state, &view.borrow_and_update().clone()) {
                    view.changed().await.ok()?;
                }
                Some(())
            };
            if let Ok(None) = tokio::time::timeout(pause, changed).await {
                return;
            }
        }
    }

    /// One step for every group that needs one; true if anything is under way.
    async fn round(&self, state: &ClusterState) -> bool {
        let peer_states = self.detector.states();
        let me = self.metadata.disk();
        let alive = |r: DiskId| r == me || peer_states.get(&r).is_some_and(PeerState::is_alive);
        let mut steps = Vec::new();
        let (mut slots, mut over) = (CopySlots::default(), Vec::new());
        let mut has_learners = false;
        let mut totals = self.copies.is_due(Instant::now()).then(BTreeMap::new);
        for partition in self.registry.all() {
            consume_budget().await;
            let leadership = partition.leadership();
            let key = (partition.topic_id(), partition.index());
            let topic = state.topics.get(&key.0).filter(|_| leadership.serving);
            let Some((topic, target)) = topic.and_then(|t| Some((t, t.target(key.1)?))) else {
                continue;
            };
            let Some(wanted) = wanted_disks(state, target) else {
                continue;
            };
            let now = partition.raft().members();
            if let Some(totals) = &mut totals {
                count_copies(totals, &partition, &now, target.iter().zip(&wanted), alive);
            }
            let node = self.metadata.node_id();
            let candidates = drain_candidates(state, node, &wanted, &now, alive);
            let drain = (!candidates.is_empty()).then_some(Step::TransferLeadership(candidates));
            if is_there(&now, &wanted) {
                if topic.moves.contains_key(&key.1) {
                    over.push(Move {
                        topic: TopicId(key.0),
                        partition: key.1,
                        target: Some(target.clone()),
                    });
                }
                steps.extend(drain.map(|step| Due { partition, step }));
                continue;
            }
            // The replica that a failover left behind only catches up, and takes no turn from reassignments.
            let failed_over = state.failovers.is_open(&key.0, key.1);
            let has_lost_voter = !now.voters.iter().all(|voter| alive(*voter));
            let (kind, purpose) = match has_lost_voter || now.voters.len() == 1 && wanted.len() > 1
            {
                _ if failed_over => (CopyKind::Repair, LearnerPurpose::Rejoin),
                true => (CopyKind::Repair, LearnerPurpose::Repair),
                false => (CopyKind::Move, LearnerPurpose::Move),
            };
            partition.raft().progress.set_learner_purpose(purpose);
            has_learners |= now.learners.iter().any(|disk| alive(*disk));
            let is_copying = now.learners.iter().any(|disk| {
                alive(*disk)
                    && !now.is_caught_up(*disk)
                    && !partition.raft().progress.lacks_space(*disk)
            });
            if is_copying && !failed_over {
                slots.occupy(kind);
            }
            let is_ready = |disk| alive(disk) && (!failed_over || self.failover.may_promote(disk));
            let wanted = match state.remote.restores.contains_key(&TopicId(key.0)) && !failed_over {
                true => restore_targets(&now, wanted, alive),
                false if failed_over || topic.moves.contains_key(&key.1) => wanted,
                false => interim_targets(&now, wanted, alive),
            };
            // A drain does not wait for a copy.
            let drain = drain.filter(|_| state.duty(node) == Duty::Draining && !now.changing);
            // A target that a later reassignment has replaced would take its share of the throttle until the end.
            let obsolete = now
                .learners
                .iter()
                .find(|disk| !wanted.contains(disk) && alive(**disk));
            let obsolete = obsolete.filter(|_| {
                !failed_over && !now.changing && is_majority(&now.voters, |disk| alive(*disk))
            });
            let first = drain.or(obsolete.copied().map(Step::RemoveLearner));
            let step = first.or_else(|| partition_step(&now, &wanted, me, is_ready));
            let original = topic.moves.get(&key.1).filter(|_| !failed_over);
            match step.or_else(|| restore_voter_count(&now, &wanted, original?.len(), me, alive)) {
                Some(step @ Step::AddLearner(_))
                    if !now.learners.iter().any(|disk| alive(*disk)) =>
                {
                    slots.request(kind, key, Due { partition, step });
                }
                Some(step) => steps.push(Due { partition, step }),
                None => {}
            }
        }
        if let Some(totals) = totals {
            self.copies.record(totals, Instant::now());
        }
        steps.extend(slots.admitted());
        steps.truncate(STEPS_AT_ONCE);
        let busy = has_learners || !steps.is_empty() || !over.is_empty();
        self.take(steps).await;
        self.say_over(over).await;
        busy
    }

    async fn take(&self, steps: Vec<Due>) {
        let taken = steps.into_iter().map(|due| async move {
            let done = take(&self.leadership, &due).await;
            (due, done)
        });
        for (due, done) in join_all(taken).await {
            let (topic, index) = (due.partition.topic_id(), due.partition.index());
            let name = due.partition.topic();
            match done {
                Ok(()) => {
                    info!(topic = name, partition = index, step = ?due.step, "members changed")
                }
                Err(error) => {
                    debug!(topic = name, partition = index, step = ?due.step, %error, "replica membership change postponed");
                }
            }
            self.claims.push(topic, index);
        }
    }

    async fn say_over(&self, over: Vec<Move>) {
        if over.is_empty() {
            return;
        }
        let partitions = over.len();
        match self.metadata.propose(Command::MovesOver { over }).await {
            Ok(()) => info!(partitions, "reassignments completed"),
            Err(error) => debug!(%error, "cannot record completed reassignments; retrying later"),
        }
    }
}

async fn take(leadership: &LeadershipManager, due: &Due) -> Result<(), ProposeError> {
    let partition = &due.partition;
    let step = async {
        match due.step.clone() {
            Step::AddLearner(disk) => partition.raft().add_learner(disk).await,
            Step::SetVoters(voters) => partition.set_voters(voters).await,
            Step::RemoveLearner(disk) => partition.raft().remove_learner(disk).await,
            Step::TransferLeadership(candidates) => {
                let is_allowed = |disk| candidates.contains(&disk);
                let transfer = leadership.transfer_partition(
                    partition,
                    TransferReason::Reassignment,
                    is_allowed,
                );
                Ok(transfer.await?)
            }
        }
    };
    tokio::time::timeout(STEP_DEADLINE, step)
        .await
        .unwrap_or(Err(ProposeError::Unknown))
}
