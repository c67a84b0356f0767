//! Runs the transfers and member changes of all partitions. Each is a task of its own, so none waits for another.

use super::schedule::{Action, ActionId, ActionSchedule, Cause, Outcome};
use crate::leaders::group_id::key_of;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::queue::RequestedTransfer;
use crate::leaders::transfer::TransferError;
use crate::metadata::command::{Command, Move};
use crate::reassignment::voters::Step;
use logd_replication::partition::Partition;
use logd_replication::raft::ProposeError;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

/// An action that has not ended by then counts as failed.
const ACTION_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct ActionExecutor {
    leadership: Arc<LeadershipManager>,
    schedule: ActionSchedule<Arc<Partition>>,
    /// They wait for another action of their partition.
    requests: Vec<RequestedTransfer>,
    actions: JoinSet<(ActionId, Outcome)>,
    /// At most one proposal of completed reassignments.
    completion: JoinSet<()>,
}

impl ActionExecutor {
    pub fn new(leadership: Arc<LeadershipManager>) -> Self {
        Self {
            leadership,
            schedule: ActionSchedule::default(),
            requests: Vec::new(),
            actions: JoinSet::new(),
            completion: JoinSet::new(),
        }
    }

    pub fn schedule(&self) -> &ActionSchedule<Arc<Partition>> {
        &self.schedule
    }

    pub fn request_transfers(&mut self, requests: Vec<RequestedTransfer>) {
        self.requests.extend(requests);
        self.start();
    }

    /// Replaces the actions that wait for their turn.
    pub fn set_due(&mut self, due: Vec<Action<Arc<Partition>>>) {
        self.schedule.set_due(due, Instant::now());
        self.schedule.retain_failures(|(topic, index)| {
            let partition = self.leadership.registry.get(&topic, index);
            partition.is_some_and(|partition| partition.election_state().leads)
        });
        self.start();
    }

    /// Starts the next action whenever one ends, until it is dropped.
    pub async fn run(&mut self) {
        while let Some((id, outcome)) = self.actions.join_next().await.and_then(output) {
            self.schedule.finish(id, outcome, Instant::now());
            self.leadership.queue.push(id.0.0, id.0.1);
            self.start();
        }
        std::future::pending().await
    }

    fn start(&mut self) {
        self.requests.retain(|request| !request.result.is_closed());
        let may_start =
            |r: &mut RequestedTransfer| self.schedule.start_requested(key_of(&r.replica));
        for RequestedTransfer {
            replica,
            to,
            result,
        } in self.requests.extract_if(.., may_start)
        {
            let action = Action {
                id: (key_of(&replica), Cause::Requested),
                step: Step::TransferLeadership(vec![to]),
                replica,
            };
            let leadership = self.leadership.clone();
            self.actions.spawn(async move {
                let outcome = execute(&leadership, &action).await;
                _ = result.send(outcome.map_err(|error| error.to_string()));
                // Its caller decides about a retry.
                (action.id, Outcome::Done)
            });
        }
        for action in self.schedule.start() {
            let leadership = self.leadership.clone();
            self.actions.spawn(async move {
                let outcome = match execute(&leadership, &action).await {
                    Ok(()) => Outcome::Done,
                    Err(TransferError::NotReady(peer)) => Outcome::PeerNotReady(peer),
                    Err(_) => Outcome::Failed,
                };
                (action.id, outcome)
            });
        }
    }

    /// A later round repeats what is not recorded.
    pub fn record_completed(&mut self, moves: Vec<Move>) {
        self.completion.try_join_next().and_then(output);
        if moves.is_empty() || !self.completion.is_empty() {
            return;
        }
        let (partitions, metadata) = (moves.len(), self.leadership.metadata.clone());
        self.completion.spawn(async move {
            match metadata.propose(Command::CompleteMoves { moves }).await {
                Ok(()) => info!(partitions, "reassignments completed"),
                Err(error) => {
                    debug!(%error, "cannot record completed reassignments; retrying later")
                }
            }
        });
    }
}

async fn execute(
    leadership: &LeadershipManager,
    action: &Action<Arc<Partition>>,
) -> Result<(), TransferError> {
    let Action {
        id: ((_, partition), cause),
        step,
        replica,
    } = action;
    let done = async {
        match step {
            Step::AddLearner(disk) => Ok(replica.raft().add_learner(*disk).await?),
            Step::SetVoters(voters) => Ok(replica.set_voters(voters.clone()).await?),
            Step::RemoveLearner(disk) => Ok(replica.raft().remove_learner(*disk).await?),
            Step::TransferLeadership(candidates) => {
                let is_allowed = |disk| candidates.contains(&disk);
                let transfer =
                    leadership.transfer_partition(replica, cause.transfer_reason(), is_allowed);
                transfer.await
            }
        }
    };
    let outcome = timeout(ACTION_TIMEOUT, done).await;
    let (outcome, topic) = (
        outcome.unwrap_or(Err(ProposeError::Unknown.into())),
        replica.topic(),
    );
    match (&outcome, cause) {
        (Err(error), _) => debug!(topic, partition, ?cause, ?step, %error, "action postponed"),
        (Ok(()), Cause::Drain | Cause::Members) => {
            info!(topic, partition, ?step, "members changed")
        }
        (Ok(()), Cause::PreferredLeader) => {
            info!(topic, partition, "led by its preferred leader again")
        }
        (Ok(()), _) => {}
    }
    outcome
}

/// Passes a task's panic on to the supervisor. `None` if the runtime is shutting down.
fn output<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => None,
    }
}
