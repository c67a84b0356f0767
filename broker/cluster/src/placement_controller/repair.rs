//! Starts the repairs that `reassignment::repair` plans, and reports the defects that remain.

use super::problems::{PlacementProblem, PlacementProblemKind};
use crate::controller::Controller;
use crate::metadata::command::{Command, PlacementRepair};
use crate::metadata::state::ClusterState;
use crate::metadata_client::MetadataClient;
use crate::reassignment::planner::ReassignmentPlanner;
use crate::reassignment::repair::{
    MisplacedPartition, PlacementDefect, RepairMode, misplaced_partitions, plan_repairs,
};
use logd_base::config::live::DynamicConfig;
use logd_base::text::plural;
use logd_replication::partition::PartitionRegistry;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Brokers that are started together get this long to join, so that the first does not receive everything. A shorter
/// `balance.interval_ms` replaces it. It is also the pause after a round that could start nothing.
const REPAIR_DELAY: Duration = Duration::from_secs(15);

/// Runs on every broker, and acts while that broker is the controller.
pub struct PlacementRepairer {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) planner: Arc<ReassignmentPlanner>,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) settings: DynamicConfig,
    /// Why the last round started nothing.
    pub(crate) last_failure: Mutex<Option<String>>,
}

impl PlacementRepairer {
    pub(crate) async fn run(self: Arc<Self>) {
        let mut due_since = None;
        loop {
            tokio::time::sleep(self.registry.scan_interval(CHECK_INTERVAL)).await;
            let state = self.metadata.view();
            if !self.is_repair_due(&state) {
                due_since = None;
                *self.last_failure.lock() = None;
                continue;
            }
            let interval =
                Duration::from_millis(self.settings.snapshot().config.balance.interval_ms);
            let waited = due_since.get_or_insert_with(Instant::now).elapsed();
            if waited < REPAIR_DELAY.min(interval) || state.reassignments().next().is_some() {
                continue;
            }
            let failure = self.start_round().await.err();
            if failure.is_some() {
                due_since = None;
            }
            *self.last_failure.lock() = failure.map(|error| error.to_string());
        }
    }

    fn misplaced<'a>(&self, state: &'a ClusterState) -> Vec<MisplacedPartition<'a>> {
        misplaced_partitions(state, &self.settings.snapshot().config.topics)
    }

    fn is_repair_due(&self, state: &ClusterState) -> bool {
        self.metadata.is_controller()
            && self
                .misplaced(state)
                .iter()
                .any(|partition| partition.repair == RepairMode::Automatic)
            && self.pause_reason(state).is_none()
    }

    fn pause_reason(&self, state: &ClusterState) -> Option<String> {
        if !self.settings.snapshot().config.balance.repair_placement {
            return Some("balance.repair_placement is false".into());
        }
        self.controller.health_problem(state)
    }

    async fn start_round(&self) -> anyhow::Result<()> {
        let settings = self.settings.snapshot();
        let planning = self.planner.plan(move |input| {
            let config = &settings.config;
            (
                input.state.clone(),
                plan_repairs(input, &config.topics, config.balance.max_moves),
            )
        });
        let (state, plan) = planning.await?;
        if let ([], [blocked, ..]) = (&plan.moves[..], &plan.blocked[..]) {
            anyhow::bail!("{blocked}");
        }
        let repairs = plan.moves.into_iter().filter_map(|change| {
            Some(PlacementRepair {
                replicas: change.current_target(&state)?.clone(),
                replication: state.topics.get(&change.topic.0)?.replication,
                change,
            })
        });
        let repairs: Vec<_> = repairs.collect();
        // Measuring and planning can take seconds.
        if !repairs.is_empty() && self.is_repair_due(&self.metadata.view()) {
            info!(
                partitions = repairs.len(),
                "repairing the placement of replicas"
            );
            let command = Command::RepairTargets { repairs };
            self.metadata.propose_planned_moves(command).await?;
        }
        Ok(())
    }

    /// The defects of each topic, and what becomes of them.
    pub fn problems(&self) -> Vec<PlacementProblem> {
        let (state, mut groups) = (self.metadata.view(), BTreeMap::new());
        for partition in self.misplaced(&state) {
            let key = (partition.defect, partition.repair, &partition.topic.name);
            groups.entry(key).or_insert((partition, 0)).1 += 1;
        }
        if groups.is_empty() {
            return Vec::new();
        }
        let status = self.status(&state);
        groups
            .into_values()
            .map(|(first, count)| describe(first, count, &status))
            .collect()
    }

    fn status(&self, state: &ClusterState) -> String {
        let reason = self
            .pause_reason(state)
            .or_else(|| self.last_failure.lock().clone());
        match (reason, state.reassignments().count()) {
            (Some(reason), _) => format!("the automatic repair is paused: {reason}"),
            (None, 0) if self.metadata.is_controller() => {
                "the automatic repair is about to start".into()
            }
            (None, 0) => "the controller has not reported on the automatic repair".into(),
            (None, count) => format!(
                "the automatic repair waits for {}",
                plural(count, "reassignment")
            ),
        }
    }
}

fn describe(first: MisplacedPartition<'_>, count: usize, status: &str) -> PlacementProblem {
    let (name, partitions) = (&first.topic.name, plural(count, "partition"));
    let (kind, defect, command) = match first.defect {
        PlacementDefect::TooFewReplicas { required } => (
            PlacementProblemKind::InternalTopic,
            format!("{name} has {partitions} with fewer than {required} replicas"),
            format!("topic alter {name} -r {required}"),
        ),
        PlacementDefect::RackExposure => (
            PlacementProblemKind::RackExposure,
            format!(
                "the loss of one rack would take {partitions} offline, such as {name}/{}",
                first.index
            ),
            "cluster rebalance run".to_owned(),
        ),
    };
    let remedy = match first.repair {
        RepairMode::Automatic => status.to_owned(),
        RepairMode::Manual => format!("unless that is intended, run `logctl {command}`"),
        RepairMode::InProgress => "new replicas are being copied".to_owned(),
    };
    PlacementProblem {
        kind,
        topic: Some(name.clone()),
        node: None,
        partitions: count,
        is_manual: first.repair == RepairMode::Manual,
        detail: format!("{defect}; {remedy}"),
    }
}
