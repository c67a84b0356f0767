//! Starts and cancels partition reassignments, on any broker.
//!
//! A reassignment is accepted when its command is applied. The partition's leader then carries it out
//! (`replica_controller`).

use crate::leaders::manager::LeadershipManager;
use crate::leaders::table::LeaderTable;
use crate::metadata::command::{Command, Move, MoveRefusal, TopicId};
use crate::metadata::placement::PlacementObstacle;
use crate::metadata_client::MetadataClient;
use crate::reassignment::planner::ReassignmentPlanner;
use crate::reassignment::rebalance::plan_rebalance;
use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_replication::partition::PartitionRegistry;
use std::io;
use std::sync::Arc;

/// The most moves in one command.
const MOVES_PER_COMMAND_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("{0}")]
    Refused(#[from] MoveRefusal),
    #[error(
        "the replication factor would change from {from} to {to}, which this request does not allow"
    )]
    FactorChange { from: usize, to: usize },
    #[error(
        "only a leader can add replicas, and the partition has none; try again when it has one"
    )]
    Leaderless,
    #[error(transparent)]
    Blocked(PlacementObstacle),
    #[error("{0}")]
    Unavailable(String),
}

/// Reassignments, and whether each was accepted.
pub type MoveResults = Vec<(Move, Result<(), MoveError>)>;

/// Who chose the replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveOrigin {
    Operator,
    Planner,
}

/// Changes the replica assignments of partitions.
pub struct ReassignmentAdmin {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) planner: Arc<ReassignmentPlanner>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) settings: DynamicConfig,
}

impl ReassignmentAdmin {
    /// Starts or cancels reassignments, and returns for each whether it was accepted. `may_change_factor` allows a
    /// partition to get more or fewer replicas than it has.
    pub fn move_partitions(
        &self,
        moves: Vec<Move>,
        may_change_factor: bool,
    ) -> BoxFuture<'_, Vec<Result<(), MoveError>>> {
        self.propose_moves(moves, may_change_factor, MoveOrigin::Operator)
    }

    fn propose_moves(
        &self,
        moves: Vec<Move>,
        may_change_factor: bool,
        origin: MoveOrigin,
    ) -> BoxFuture<'_, Vec<Result<(), MoveError>>> {
        Box::pin(async move {
            let checked: Vec<Result<(), MoveError>> = moves
                .iter()
                .map(|m| self.check_move(m, may_change_factor))
                .collect();
            let valid: Vec<Move> = moves
                .into_iter()
                .zip(&checked)
                .filter_map(|(m, c)| c.is_ok().then_some(m))
                .collect();
            if valid.is_empty() {
                return checked;
            }
            let count = valid.len();
            let command = match origin {
                MoveOrigin::Operator => Command::SetManualTargets { moves: valid },
                _ => Command::SetTargets { moves: valid },
            };
            let outcomes = match self.metadata.propose_moves(command).await {
                Ok(results) => results.into_iter().map(|result| Ok(result?)).collect(),
                Err(error) => vec![Err(MoveError::Unavailable(error.to_string())); count],
            };
            let mut outcomes = outcomes.into_iter();
            let outcome = |checked: Result<(), MoveError>| match checked {
                Ok(()) => outcomes
                    .next()
                    .unwrap_or(Err(MoveError::Unavailable("no answer".into()))),
                refused => refused,
            };
            checked.into_iter().map(outcome).collect()
        })
    }

    fn check_move(&self, change: &Move, may_change_factor: bool) -> Result<(), MoveError> {
        let view = self.metadata.view();
        let (topic, index) = (view.topics.get(&change.topic.0), change.partition);
        let now = topic.and_then(|t| t.moves.get(&index).or(t.target(index)));
        let now = now.ok_or(MoveRefusal::UnknownPartition)?;
        let Some(target) = &change.target else {
            return Ok(());
        };
        if !may_change_factor && target.len() != now.len() {
            let (from, to) = (now.len(), target.len());
            return Err(MoveError::FactorChange { from, to });
        }
        // A Raft group that does not exist yet cannot be reassigned, because it would be unclear which disk bootstraps it.
        let led = self.leaders.get(&change.topic.0, index).is_some();
        let led_here = self.registry.get(&change.topic.0, index);
        if led || led_here.is_some_and(|p| p.leadership().serving) {
            Ok(())
        } else {
            Err(MoveError::Leaderless)
        }
    }

    /// The moves that give every partition its replicas and spread them evenly, and whether each is possible.
    ///
    /// # Errors
    /// If the planner's thread ends early, as at a shutdown.
    pub fn plan_rebalance(&self) -> BoxFuture<'_, io::Result<MoveResults>> {
        Box::pin(async move {
            let replication = self
                .settings
                .snapshot()
                .config
                .topics
                .default_replication_factor;
            let plan = self
                .planner
                .plan(move |input| plan_rebalance(input, replication))
                .await?;
            let possible = plan.moves.into_iter().map(|planned| (planned, Ok(())));
            let refused = plan
                .refused
                .into_iter()
                .map(|(change, why)| (change, Err(MoveError::Blocked(why))));
            Ok(possible.chain(refused).collect())
        })
    }

    /// Proposes all moves of a plan, in chunks. The leaders then copy a few partitions at a time.
    ///
    /// # Errors
    /// As [`Self::plan_rebalance`].
    pub async fn run_rebalance(&self) -> io::Result<MoveResults> {
        let (possible, refused): (MoveResults, MoveResults) = self
            .plan_rebalance()
            .await?
            .into_iter()
            .partition(|(_, result)| result.is_ok());
        let moves = possible.into_iter().map(|(planned, _)| planned).collect();
        let mut results = self.submit(moves).await;
        results.extend(refused);
        Ok(results)
    }

    /// Cancels every reassignment in progress. No automatic repair starts one of them again.
    pub async fn cancel_moves(&self) -> MoveResults {
        let view = self.metadata.view();
        let back = view.reassignments().map(|(topic, partition)| Move {
            topic: TopicId(topic.id),
            partition,
            target: None,
        });
        self.submit_as(back.collect(), MoveOrigin::Operator).await
    }

    pub(crate) async fn submit(&self, moves: Vec<Move>) -> MoveResults {
        self.submit_as(moves, MoveOrigin::Planner).await
    }

    async fn submit_as(&self, moves: Vec<Move>, origin: MoveOrigin) -> MoveResults {
        let mut outcomes = Vec::with_capacity(moves.len());
        for chunk in moves.chunks(MOVES_PER_COMMAND_MAX) {
            let results = self.propose_moves(chunk.to_vec(), true, origin).await;
            outcomes.extend(chunk.iter().cloned().zip(results));
        }
        outcomes
    }
}
