//! The findings about work that the cluster cannot finish by itself: storage tasks, repairs and decommissionings. Pure.

use crate::cluster::PlacementProblemKind;
use logd_base::text::plural;
use logd_proto::health::FindingKind::{
    DecommissionBlocked, InternalTopicReplicas, RackExposure, TaskBlocked, TasksUnreported,
};
use logd_proto::rpc::admin::{
    BlockedTask, Finding, HealthResponse, ListBlockedTasksResponse, PlacementProblem,
};

pub(super) fn findings(
    health: &HealthResponse,
    blocked: ListBlockedTasksResponse,
) -> impl Iterator<Item = Finding> + use<> {
    let findings = [
        blocked_tasks(blocked.tasks),
        unreported_tasks(&blocked.unreported_brokers),
        placement(&health.placement, PlacementProblemKind::RackExposure),
        placement(&health.placement, PlacementProblemKind::InternalTopic),
        placement(&health.placement, PlacementProblemKind::Decommission),
    ];
    findings.into_iter().flatten()
}

fn blocked_tasks(mut tasks: Vec<BlockedTask>) -> Option<Finding> {
    const REMEDY: &str = "disks keep filling while these tasks are blocked; docs/full-disk.md#blocked-tasks has a remedy for each cause";
    // Only the first few are shown, so whole disks come first.
    tasks.sort_by_key(|blocked| blocked.partition.is_some());
    let details = tasks.iter().map(|blocked| {
        let subject = match &blocked.partition {
            Some(partition) => format!("{} of {partition}", blocked.task),
            None => blocked.task.clone(),
        };
        let (node, cause, detail) = (blocked.node_id, &blocked.cause, &blocked.detail);
        format!("{subject} blocked on broker {node} ({cause}): {detail}")
    });
    let title = format!("{} blocked", plural(tasks.len(), "storage task"));
    TaskBlocked.finding(title, details.collect(), REMEDY)
}

fn unreported_tasks(brokers: &[i32]) -> Option<Finding> {
    const REMEDY: &str = "check the broker's load and its inter-broker port";
    let details = brokers.iter();
    let details = details.map(|node| format!("broker {node} has not listed its blocked tasks"));
    TasksUnreported.finding("Blocked tasks may be missing", details.collect(), REMEDY)
}

/// Each problem's text says what its repair waits for.
fn placement(all: &[PlacementProblem], kind: PlacementProblemKind) -> Option<Finding> {
    const REPAIR: &str = "the controller repairs what it can, and a rebalance also moves partitions that were placed by hand";
    let (finding, title, remedy, command) = match kind {
        PlacementProblemKind::RackExposure => (
            RackExposure,
            "The loss of a rack would take partitions offline",
            REPAIR,
            "cluster rebalance plan",
        ),
        PlacementProblemKind::InternalTopic => (
            InternalTopicReplicas,
            "Internal topics have too few replicas",
            REPAIR,
            "cluster rebalance plan",
        ),
        PlacementProblemKind::Decommission => (
            DecommissionBlocked,
            "A decommissioning cannot proceed",
            "it continues by itself once the obstacle is removed",
            "node list",
        ),
    };
    let problems = all.iter().filter(|problem| problem.kind == kind.name());
    let details = problems.map(|problem| problem.detail.clone());
    let finding = finding.finding(title, details.collect(), remedy)?;
    Some(finding.with_command(command))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::rpc::admin::PartitionName;

    #[test]
    fn blocked_work_is_named_and_leaves_the_cluster_healthy() {
        let task = |task: &str, partition| BlockedTask {
            node_id: 1,
            task: task.into(),
            cause: "error".into(),
            partition,
            detail: "why".into(),
        };
        let partition = PartitionName {
            topic: "t".into(),
            partition: 0,
        };
        let blocked = ListBlockedTasksResponse {
            tasks: vec![task("retention", Some(partition)), task("checkpoint", None)],
            unreported_brokers: vec![2],
        };
        let problems =
            ["racks", "racks", "internal", "decommission"].map(|kind| PlacementProblem {
                kind: kind.into(),
                ..PlacementProblem::default()
            });
        let mut health = HealthResponse {
            placement: problems.into(),
            ..HealthResponse::default()
        };
        health.add_findings(findings(&health, blocked));
        assert!(health.healthy);
        let counts = health.findings.iter().map(|f| (f.kind.as_str(), f.count));
        let expected = [
            ("task_blocked", 2),
            ("tasks_unreported", 1),
            ("rack_exposure", 2),
            ("internal_topic_replicas", 1),
            ("decommission_blocked", 1),
        ];
        assert_eq!(Vec::from_iter(counts), expected);
        assert_eq!(
            health.findings[0].details,
            [
                "checkpoint blocked on broker 1 (error): why",
                "retention of t/0 blocked on broker 1 (error): why",
            ]
        );
    }
}
