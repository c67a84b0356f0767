//! Empties and unregisters leaving brokers, and reports what that waits for.

use super::problems::{PlacementProblem, PlacementProblemKind};
use crate::leaders::manager::LeadershipManager;
use crate::leaders::table::LeaderTable;
use crate::metadata::command::{Command, LifecycleState};
use crate::metadata::placement::PlacementObstacle;
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use crate::reassignment::plan::{BlockedPartitions, ReassignmentPlan};
use crate::reassignment::planner::ReassignmentPlanner;
use crate::reassignment::rebalance::evacuate;
use logd_replication::partition::PartitionRegistry;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs on every broker, and acts while that broker is the controller.
pub struct Decommissioner {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) planner: Arc<ReassignmentPlanner>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) registry: Arc<PartitionRegistry>,
    /// What the last plan for each leaving broker could not move.
    pub(crate) blocked: Mutex<BTreeMap<i32, Vec<BlockedPartitions>>>,
}

fn leaving_brokers(state: &ClusterState) -> Vec<i32> {
    let nodes = state.lifecycles.keys().copied();
    nodes
        .filter(|node| state.lifecycle(*node) == LifecycleState::Leaving)
        .collect()
}

impl Decommissioner {
    pub(crate) async fn run(self: Arc<Self>) {
        let view = self.metadata.watch();
        while view.has_changed().is_ok() {
            let mut blocked = BTreeMap::new();
            for node in leaving_brokers(&self.metadata.view()) {
                if !self.metadata.is_controller() {
                    break;
                }
                match self.step(node).await {
                    Ok(partitions) => drop(blocked.insert(node, partitions)),
                    Err(error) => debug!(node, %error, "decommissioning will be retried"),
                }
            }
            // Each attempt at a blocked plan measures all partitions.
            let pause = match blocked.values().all(Vec::is_empty) {
                true => CHECK_INTERVAL,
                false => self.registry.scan_interval(CHECK_INTERVAL),
            };
            *self.blocked.lock() = blocked;
            tokio::time::sleep(pause).await;
        }
    }

    /// A broker is unregistered only when all its replicas are elsewhere, and it no longer votes on metadata.
    async fn step(&self, node: i32) -> anyhow::Result<Vec<BlockedPartitions>> {
        let state = self.metadata.view();
        if state
            .topics
            .values()
            .any(|topic| topic.partitions.iter().any(|target| target.contains(&node)))
        {
            return self.start_moves(node).await;
        }
        if let Some(broker) = state.brokers.get(&node)
            && state.partitions_on(node) == 0
            && !self.is_member_anywhere(&state, broker.replica)
        {
            self.metadata
                .propose(Command::RemoveBroker { node })
                .await?;
            info!(node, "a broker was decommissioned");
        }
        Ok(Vec::new())
    }

    async fn start_moves(&self, node: i32) -> anyhow::Result<Vec<BlockedPartitions>> {
        let planning = self
            .planner
            .plan(move |input| (input.state.clone(), evacuate(input, node)));
        let (then, ReassignmentPlan { mut moves, blocked }) = planning.await?;
        let now = self.metadata.view();
        moves.retain(|planned| planned.current_target(&then) == planned.current_target(&now));
        if !moves.is_empty()
            && now.lifecycle(node) == LifecycleState::Leaving
            && self.metadata.is_controller()
        {
            info!(
                node,
                partitions = moves.len(),
                "moving partitions off a broker"
            );
            let command = Command::SetTargets { moves };
            self.metadata.propose_planned_moves(command).await?;
        }
        Ok(blocked)
    }

    /// Whether a disk votes on the metadata, or is a member of any partition according to the leaders' claims.
    fn is_member_anywhere(&self, state: &ClusterState, disk: u64) -> bool {
        let partitions = state.topics.values().flat_map(|topic| {
            let indexes = 0..topic.partitions.len() as i32;
            indexes.map(|index| self.leaders.get(&topic.id, index))
        });
        let mut claims = partitions.flatten();
        self.metadata.group.members().voters.contains(&disk)
            || claims.any(|c| c.voters.contains(&disk) || c.learners.contains(&disk))
    }

    /// What each decommissioning waits for. Only the controller knows all of it, and other brokers say so.
    pub fn problems(&self) -> Vec<PlacementProblem> {
        let (state, mut problems) = (self.metadata.view(), Vec::new());
        for node in leaving_brokers(&state) {
            let problem = |partitions, detail| PlacementProblem {
                kind: PlacementProblemKind::Decommission,
                topic: None,
                node: Some(node),
                partitions,
                is_manual: false,
                detail,
            };
            let mut blocked = self.blocked.lock().get(&node).cloned().unwrap_or_default();
            blocked.retain(|some| some.obstacle != PlacementObstacle::Leaderless);
            for some in self.leaderless_on(&state, node).into_iter().chain(blocked) {
                problems.push(problem(
                    some.count,
                    format!("broker {node} is waiting to move {some}"),
                ));
            }
            if !self.metadata.is_controller() {
                problems.push(problem(
                    0,
                    format!("the controller has not reported the progress of broker {node}"),
                ));
            }
        }
        problems
    }

    /// Unlike a plan, this includes the partitions that lost their leader after their move began.
    fn leaderless_on(&self, state: &ClusterState, node: i32) -> Option<BlockedPartitions> {
        let mut plan = ReassignmentPlan::default();
        for topic in state.topics.values() {
            for index in 0..topic.partitions.len() as i32 {
                if topic.replicas(index).contains(&node)
                    && self.leadership.live_claim(&topic.id, index).is_none()
                {
                    plan.block(topic, index, PlacementObstacle::Leaderless);
                }
            }
        }
        plan.blocked.pop()
    }
}
