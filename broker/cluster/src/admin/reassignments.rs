//! Starts and cancels partition reassignments, on any broker.
//!
//! A reassignment is accepted when its command is applied. The partition's leader then carries it out
//! (`reassignment::moves`).

use crate::leaders::manager::LeadershipManager;
use crate::leaders::table::LeaderTable;
use crate::liveness::BrokerLiveness;
use crate::metadata::command::{Answer, Command, Move, MoveRefusal, TopicId};
use crate::metadata_client::MetadataClient;
use crate::reassignment::rebalance;
use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_replication::partition::Registry;
use logd_replication::raft::off_the_loop;
use std::io;
use std::sync::Arc;

/// Moves in one command.
const MOVES_AT_ONCE: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("{0}")]
    Refused(#[from] MoveRefusal),
    #[error(
        "the replication factor would change from {now} to {wanted}, which this request does not allow"
    )]
    OtherWidth { now: usize, wanted: usize },
    #[error(
        "only a leader can add replicas, and the partition has none; try again when it has one"
    )]
    Leaderless,
    #[error("{0}")]
    Unavailable(String),
}

/// Reassignments, and whether each was accepted.
pub type MoveResults = Vec<(Move, Result<(), MoveError>)>;

/// Changes the replica assignments of partitions.
pub struct ReassignmentAdmin {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) settings: DynamicConfig,
    /// Held while any plan is computed, so that requests cannot occupy more than one core.
    pub(crate) planning: Arc<tokio::sync::Mutex<()>>,
}

impl ReassignmentAdmin {
    /// Asks for moves, or for their cancellation. Returns for each whether it was accepted.
    /// `other_width`: whether a partition may get more or fewer replicas than it has.
    pub fn move_partitions(
        &self,
        moves: Vec<Move>,
        other_width: bool,
    ) -> BoxFuture<'_, Vec<Result<(), MoveError>>> {
        Box::pin(async move {
            let checked: Vec<Result<(), MoveError>> = moves
                .iter()
                .map(|m| self.check_move(m, other_width))
                .collect();
            let good: Vec<Move> = moves
                .into_iter()
                .zip(&checked)
                .filter_map(|(m, c)| c.is_ok().then_some(m))
                .collect();
            if good.is_empty() {
                return checked;
            }
            let count = good.len();
            let unavailable = |why: String| vec![Err(MoveError::Unavailable(why)); count];
            let answers = match self
                .metadata
                .propose(Command::SetTargets { moves: good })
                .await
            {
                Ok(Answer::Moves { refused }) => refused
                    .into_iter()
                    .map(|r| r.map_or(Ok(()), |why| Err(why.into())))
                    .collect(),
                Ok(other) => unavailable(format!("unexpected answer {other:?}")),
                Err(error) => unavailable(error.to_string()),
            };
            let mut answers = answers.into_iter();
            let answer = |checked: Result<(), MoveError>| match checked {
                Ok(()) => answers
                    .next()
                    .unwrap_or(Err(MoveError::Unavailable("no answer".into()))),
                refused => refused,
            };
            checked.into_iter().map(answer).collect()
        })
    }

    fn check_move(&self, wanted: &Move, other_width: bool) -> Result<(), MoveError> {
        let view = self.metadata.view();
        let (topic, index) = (view.topics.get(&wanted.topic.0), wanted.partition);
        let now = topic.and_then(|t| t.moves.get(&index).or(t.target(index)));
        let now = now.ok_or(MoveRefusal::UnknownPartition)?;
        let Some(target) = &wanted.target else {
            return Ok(());
        };
        if !other_width && target.len() != now.len() {
            let (now, wanted) = (now.len(), target.len());
            return Err(MoveError::OtherWidth { now, wanted });
        }
        // A group that does not exist yet cannot be moved: nobody would know who founds it.
        let led = self.leaders.get(&wanted.topic.0, index).is_some();
        let led_here = self.registry.get(&wanted.topic.0, index);
        if led || led_here.is_some_and(|p| p.leadership().serving) {
            Ok(())
        } else {
            Err(MoveError::Leaderless)
        }
    }

    /// The moves that give every partition its replicas and spread them evenly.
    ///
    /// # Errors
    /// If the planner's thread ends early, as at a shutdown.
    pub fn plan_rebalance(&self) -> BoxFuture<'_, io::Result<Vec<Move>>> {
        Box::pin(async move {
            // A large cluster's plan takes seconds, so it gets a thread, one plan at a time.
            let planning = self.planning.clone().lock_owned().await;
            let (state, replication) = (
                self.metadata.view(),
                self.settings
                    .snapshot()
                    .config
                    .topics
                    .default_replication_factor,
            );
            let nodes = state.brokers.keys().copied();
            let fit: Vec<i32> = nodes
                .filter(|node| self.liveness.is_healthy(*node))
                .collect();
            let plan = off_the_loop(move || {
                let _planning = planning;
                rebalance::plan(&state, &|node| fit.contains(&node), replication)
            });
            plan.await
        })
    }

    /// Asks for every move of a plan, in pieces; the moves themselves are made a few at a time.
    ///
    /// # Errors
    /// As [`Self::plan_rebalance`].
    pub async fn run_rebalance(&self) -> io::Result<MoveResults> {
        Ok(self.submit(self.plan_rebalance().await?).await)
    }

    /// Cancels every move that is under way.
    pub async fn cancel_moves(&self) -> MoveResults {
        let view = self.metadata.view();
        let back = view.moving().map(|(topic, partition)| Move {
            topic: TopicId(topic.id),
            partition,
            target: None,
        });
        self.submit(back.collect()).await
    }

    pub(crate) async fn submit(&self, moves: Vec<Move>) -> MoveResults {
        let mut answers = Vec::with_capacity(moves.len());
        for piece in moves.chunks(MOVES_AT_ONCE) {
            let results = self.move_partitions(piece.to_vec(), true).await;
            answers.extend(piece.iter().cloned().zip(results));
        }
        answers
    }
}
