//! Changes the members and the leaders of the Raft groups that this broker leads.
//!
//! One task serves a degraded disk, drains, reassignments, repairs and preferred leaders. [`scan`] lists the actions
//! that are due, and [`schedule`] chooses among them. Each action runs as a task of its own, so none waits for another.

mod scan;
mod schedule;

use crate::failover::host::TwoReplicaFailover;
use crate::leaders::claims::ClaimQueue;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::policy::transfer::TransferReason;
use crate::leaders::preferred::PreferredLeaderChecks;
use crate::metadata::changes::TopicScope;
use crate::metadata::command::{Command, Move};
use crate::metadata::machine::View;
use crate::metadata::state::ClusterState;
use crate::reassignment::copies::CopyMonitor;
use crate::reassignment::voters::Step;
use logd_replication::partition::Partition;
use logd_replication::raft::ProposeError;
use schedule::{ActionId, ActionSchedule, Cause};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info};

/// An action that has not ended by then counts as failed.
const ACTION_TIMEOUT: Duration = Duration::from_secs(8);

/// The pause between two scans while something is under way, and otherwise.
const BUSY_SCAN_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// The pause while the disk is degraded, and no peer can take over.
const DEGRADED_SCAN_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct ReplicaController {
    pub leadership: Arc<LeadershipManager>,
    pub failover: Arc<TwoReplicaFailover>,
    pub claims: Arc<ClaimQueue>,
    pub copies: Arc<CopyMonitor>,
}

impl ReplicaController {
    /// Runs until the metadata group stops.
    pub async fn run(self: Arc<Self>) {
        let (leadership, registry) = (&self.leadership, &self.leadership.registry);
        let mut view = leadership.metadata.watch();
        let mut is_degraded = leadership.disk_is_degraded.subscribe();
        let mut preferred = PreferredLeaderChecks::new(leadership, Instant::now());
        let mut schedule = ActionSchedule::default();
        let (mut actions, mut completion) = (JoinSet::new(), JoinSet::new());
        loop {
            let mut state = view.borrow_and_update().clone();
            let idle_interval = match *is_degraded.borrow_and_update() {
                true => DEGRADED_SCAN_INTERVAL,
                false => registry.scan_interval(IDLE_SCAN_INTERVAL),
            };
            let eligible = preferred.eligible(leadership, Instant::now());
            let (failover, copies) = (&self.failover, &self.copies);
            let found =
                scan::scan(leadership, failover, copies, &state, &schedule, &eligible).await;
            let is_busy = found.expects_more
                || !(found.due.is_empty() && found.completed.is_empty() && schedule.is_idle());
            let now = Instant::now();
            schedule.retain(|(topic, index)| {
                let partition = registry.get(&topic, index);
                partition.is_some_and(|partition| partition.election_state().leads)
            });
            for (id, (partition, step)) in schedule.start(found.due, now) {
                if id.1 == Cause::PreferredLeader {
                    preferred.record_transfer(now);
                }
                actions.spawn(self.clone().execute(id, partition, step));
            }
            if !found.completed.is_empty() && completion.is_empty() {
                completion.spawn(self.clone().record_completed(found.completed));
            }
            let pause = if is_busy {
                BUSY_SCAN_INTERVAL
            } else {
                idle_interval
            };
            let next_scan = preferred.next().min(now + pause);
            loop {
                tokio::select! {
                    biased;
                    Some(ended) = actions.join_next() => {
                        let Some((id, has_succeeded)) = output(ended) else { return };
                        schedule.finish(id, has_succeeded, Instant::now());
                    }
                    Some(ended) = completion.join_next() => { output(ended); }
                    is_open = relevant_change(&mut view, &mut state) => match is_open {
                        true => break,
                        false => return,
                    },
                    _ = is_degraded.changed() => break,
                    () = sleep_until(next_scan) => break,
                }
            }
        }
    }

    /// Returns the action's ID, and whether it has succeeded.
    async fn execute(
        self: Arc<Self>,
        id: ActionId,
        replica: Arc<Partition>,
        step: Step,
    ) -> (ActionId, bool) {
        let ((topic_id, partition), cause) = id;
        let outcome = timeout(ACTION_TIMEOUT, self.take_step(&replica, cause, &step)).await;
        let outcome = outcome.unwrap_or(Err(ProposeError::Unknown));
        let topic = replica.topic();
        match (&outcome, cause) {
            (Err(error), _) => debug!(topic, partition, ?cause, ?step, %error, "action postponed"),
            (Ok(()), Cause::DegradedDisk) => {}
            (Ok(()), Cause::Drain | Cause::Members) => {
                info!(topic, partition, ?step, "members changed");
            }
            (Ok(()), Cause::PreferredLeader) => {
                info!(topic, partition, "led by its preferred leader again");
            }
        }
        self.claims.push(topic_id, partition);
        (id, outcome.is_ok())
    }

    async fn take_step(
        &self,
        partition: &Partition,
        cause: Cause,
        step: &Step,
    ) -> Result<(), ProposeError> {
        match step {
            Step::AddLearner(disk) => partition.raft().add_learner(*disk).await,
            Step::SetVoters(voters) => partition.set_voters(voters.clone()).await,
            Step::RemoveLearner(disk) => partition.raft().remove_learner(*disk).await,
            Step::TransferLeadership(candidates) => {
                let reason = match cause {
                    Cause::DegradedDisk => TransferReason::Degraded,
                    Cause::Drain | Cause::Members => TransferReason::Reassignment,
                    Cause::PreferredLeader => TransferReason::PreferredLeader,
                };
                let is_allowed = |disk| candidates.contains(&disk);
                let leadership = &self.leadership;
                let transfer = leadership.transfer_partition(partition, reason, is_allowed);
                Ok(transfer.await?)
            }
        }
    }

    async fn record_completed(self: Arc<Self>, moves: Vec<Move>) {
        let (partitions, metadata) = (moves.len(), &self.leadership.metadata);
        match metadata.propose(Command::CompleteMoves { moves }).await {
            Ok(()) => info!(partitions, "reassignments completed"),
            Err(error) => debug!(%error, "cannot record completed reassignments; retrying later"),
        }
    }
}

/// Passes a task's panic on to the supervisor. `None` if the runtime is shutting down.
fn output<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => None,
    }
}

/// Waits until the metadata may ask for other members or another leader than `seen` did, and advances `seen`. Returns
/// false if the metadata group has stopped.
async fn relevant_change(view: &mut View, seen: &mut Arc<ClusterState>) -> bool {
    while view.changed().await.is_ok() {
        let before = std::mem::replace(seen, view.borrow_and_update().clone());
        if needs_scan(&before, seen) {
            return true;
        }
    }
    false
}

/// A new topic needs no scan, because its groups begin with the assigned replicas.
fn needs_scan(before: &ClusterState, after: &ClusterState) -> bool {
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
