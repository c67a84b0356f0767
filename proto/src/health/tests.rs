use super::*;
use crate::rpc::admin::{
    ClosedPort, CopyProgress, FailedReplica, FailoverReplica, PartitionName, UnreportedBroker,
};

fn partitions(topic: &str, count: i32) -> Vec<PartitionName> {
    let name = |partition| PartitionName {
        topic: topic.into(),
        partition,
    };
    (0..count).map(name).collect()
}

fn report(mut health: HealthResponse) -> HealthResponse {
    health.add_findings(replication_findings(&health));
    health
}

#[test]
fn every_problem_has_a_finding_and_causes_come_first() {
    assert!(report(HealthResponse::default()).healthy);
    let failed = |stalled| FailedReplica {
        stalled: Some(stalled),
        ..FailedReplica::default()
    };
    let failover = |offline_reason| FailoverReplica {
        offline_reason,
        ..FailoverReplica::default()
    };
    let health = report(HealthResponse {
        dead_brokers: vec![2, 3],
        unreported_brokers: vec![UnreportedBroker::default()],
        closed_ports: vec![ClosedPort::default()],
        metadata_voters_missing: 2,
        leaderless: partitions("t", 1),
        under_replicated: partitions("t", 7),
        failed: vec![failed(false), failed(false), failed(true)],
        failovers: vec![failover(None), failover(Some("it is behind".into()))],
        blocked_copies: vec![CopyProgress::default()],
        ..HealthResponse::default()
    });
    assert!(!health.healthy);
    let titles = health.findings.iter().map(|f| (f.title.as_str(), f.count));
    let expected = [
        ("Brokers 2, 3 are down", 2),
        ("No report from 1 broker", 1),
        ("Security settings have closed 1 port", 1),
        ("1 partition offline", 1),
        ("1 replica unable to fail over", 1),
        ("1 partition stalled", 1),
        ("2 replicas failed", 2),
        ("1 replica on a single copy", 1),
        ("7 partitions under-replicated", 7),
        ("1 broker unable to catch up", 1),
        ("The metadata quorum lacks 2 voters", 2),
    ];
    assert_eq!(Vec::from_iter(titles), expected);
    assert_eq!(
        health.findings[8].details,
        ["t/0, t/1, t/2, t/3, t/4 and 2 more are under-replicated"]
    );
}

#[test]
fn recovery_is_suggested_only_if_nothing_else_can_help() {
    let command = |topic, change: fn(&mut HealthResponse)| {
        let mut health = HealthResponse {
            leaderless: partitions(topic, 1),
            ..HealthResponse::default()
        };
        change(&mut health);
        report(health).findings.pop().unwrap().command
    };
    let list = "logctl partition list --offline";
    assert_eq!(command("t", |h| h.dead_brokers = vec![2]), list);
    assert_eq!(command("t", |h| h.metadata_leaderless = true), list);
    let restoring = command("t", |h| h.restoring_topics = vec!["t".into()]);
    assert_eq!(restoring, "logctl backup status");
    let recover = "logctl partition recover --dry-run";
    assert_eq!(command("t", |_| {}), format!("{recover} t/0"));
    assert_eq!(command("-t", |_| {}), format!("{recover} -- -t/0"));
}

#[test]
fn a_long_list_of_warnings_is_cut_short_and_leaves_the_cluster_healthy() {
    let details = vec!["exposed".to_owned(); DETAILS_MAX + 1];
    let mut health = HealthResponse::default();
    health.add_findings(FindingKind::RackExposure.finding("Racks", details, ""));
    assert!(health.healthy);
    assert_eq!(health.findings[0].details.len(), DETAILS_MAX);
    assert_eq!(
        health.findings[0].abridged_details()[SHOWN_MAX..],
        ["996 more: `logctl cluster health -o json`"]
    );
}
