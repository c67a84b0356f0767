//! Tests each mistake on its own, in a cluster that is otherwise healthy.

use super::super::facts::KafkaMetadata;
use super::*;

const GIB: u64 = 1 << 30;

fn broker(node_id: i32) -> api::Broker {
    api::Broker {
        node_id,
        alive: true,
        version: "0.1.0".into(),
        vitals: Some(api::Vitals {
            clock_ms: 1,
            disk_free_bytes: 50 * GIB,
            disk_total_bytes: 100 * GIB,
            open_files: Some(100),
            open_files_max: Some(100_000),
            ..api::Vitals::default()
        }),
        clock_ahead_ms: Some(0),
        ..api::Broker::default()
    }
}

fn kafka() -> KafkaMetadata {
    KafkaMetadata {
        cluster: "c".into(),
        brokers: BTreeMap::from([(1, "a:9092".into()), (2, "b:9092".into())]),
        misdirected: None,
    }
}

fn healthy_facts() -> Facts {
    let kafka = Endpoint::Kafka(kafka());
    let cluster = ClusterFacts {
        brokers: vec![broker(1), broker(2)],
        clock_ahead_ms: Some(20),
        blocked: Some(api::ListBlockedTasksResponse::default()),
        ..ClusterFacts::default()
    };
    Facts {
        bootstrap: vec![("a:9092".into(), kafka.clone())],
        advertised: vec![
            (1, "a:9092".into(), kafka.clone()),
            (2, "b:9092".into(), kafka),
        ],
        cluster: Ok(cluster),
        access_denied: false,
    }
}

/// Applies a change to healthy facts, and returns the findings that are not ok.
fn findings_after(change: impl FnOnce(&mut Facts)) -> Vec<(&'static str, CheckState, String)> {
    let mut facts = healthy_facts();
    change(&mut facts);
    let all = run_all(&facts);
    assert_eq!(all.len(), 11);
    for finding in &all {
        assert_eq!(finding.advice.is_some(), finding.state == CheckState::Bad);
    }
    let all = all
        .into_iter()
        .filter(|finding| finding.state != CheckState::Ok);
    all.map(|f| (f.check, f.state, f.detail)).collect()
}

fn in_cluster(change: impl FnOnce(&mut ClusterFacts)) -> Vec<(&'static str, CheckState, String)> {
    findings_after(|facts| change(facts.cluster.as_mut().unwrap()))
}

fn bad(check: &'static str, detail: &str) -> Vec<(&'static str, CheckState, String)> {
    vec![(check, CheckState::Bad, detail.to_owned())]
}

fn vitals_of(cluster: &mut ClusterFacts) -> &mut api::Vitals {
    cluster.brokers[1].vitals.as_mut().unwrap()
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(findings_after(|_| {}), []);
}

#[test]
fn an_address_without_a_broker_and_a_dead_broker() {
    let refused = || Endpoint::Unreachable("connection refused".into());
    let one = findings_after(|facts| facts.bootstrap.push(("x:1".into(), refused())));
    assert_eq!(
        one,
        bad("brokers", "cannot connect to x:1 (connection refused)")
    );
    let dead = in_cluster(|cluster| cluster.health.dead_brokers = vec![2]);
    assert_eq!(dead, bad("brokers", "dead: 2"));
    let none = findings_after(|facts| {
        facts.bootstrap = vec![("x:1".into(), refused())];
        facts.advertised.clear();
        facts.cluster = Err("no broker answers".into());
    });
    assert_eq!(
        none[0],
        bad("brokers", "cannot connect to x:1 (connection refused)")[0]
    );
    assert!(
        none[1..]
            .iter()
            .all(|(_, state, _)| *state == CheckState::Unknown)
    );
    assert_eq!(none.len(), 11);
}

#[test]
fn a_wrong_port() {
    let web = findings_after(|facts| facts.bootstrap.push(("a:9644".into(), Endpoint::Http)));
    assert_eq!(web, bad("ports", "a:9644 is a web server"));
    let rpc = findings_after(|facts| facts.bootstrap.push(("a:9645".into(), Endpoint::AdminApi)));
    assert_eq!(rpc, bad("ports", "a:9645 is the inter-broker port"));
}

#[test]
fn tls_on_one_side() {
    let server = findings_after(|facts| facts.bootstrap.push(("a:9093".into(), Endpoint::Tls)));
    assert_eq!(server, bad("tls", "a:9093 expects TLS"));
    let client = in_cluster(|cluster| vitals_of(cluster).tls_client = "10.0.0.7".into());
    let detail = "a client at 10.0.0.7 speaks TLS to broker 2";
    assert_eq!(client, bad("tls", detail));
}

#[test]
fn an_advertised_address_that_leads_nowhere_or_elsewhere() {
    let gone = Endpoint::Unreachable("connection refused".into());
    let nowhere = findings_after(|facts| facts.advertised[1].2 = gone.clone());
    let detail = "broker 2 sends clients to b:9092: connection refused";
    assert_eq!(nowhere, bad("addresses", detail));
    let elsewhere =
        findings_after(|facts| facts.advertised[1].2 = Endpoint::Kafka(KafkaMetadata::default()));
    let detail = "broker 2 sends clients to b:9092: another cluster answers there";
    assert_eq!(elsewhere, bad("addresses", detail));
    let dead = findings_after(|facts| {
        facts.advertised[1].2 = gone;
        facts.cluster.as_mut().unwrap().health.dead_brokers = vec![2];
    });
    assert_eq!(dead, bad("brokers", "dead: 2"), "it is no wrong address");
    let operators =
        findings_after(|facts| facts.cluster = Err("cannot reach the admin API: a:1".into()));
    assert_eq!(
        operators[1],
        bad("addresses", "cannot reach the admin API: a:1")[0]
    );
}

#[test]
fn an_advertised_address_that_leads_to_another_broker() {
    let shared = findings_after(|facts| facts.advertised[1].1 = "a:9092".into());
    let detail = |broker| {
        format!("broker {broker} sends clients to a:9092: another broker advertises it too")
    };
    assert_eq!(shared, bad("addresses", &[1, 2].map(detail).join("; ")));
    let replaced = findings_after(|facts| {
        facts.advertised[1].1 = "a:9092".into();
        facts.cluster.as_mut().unwrap().health.dead_brokers = vec![2];
    });
    assert_eq!(replaced, bad("brokers", "dead: 2"));
    let other = KafkaMetadata {
        misdirected: Some(2),
        ..kafka()
    };
    let alias = findings_after(|facts| facts.advertised[1].2 = Endpoint::Kafka(other));
    let detail = "broker 2 sends clients to b:9092: another broker answers there";
    assert_eq!(alias, bad("addresses", detail));
}

#[test]
fn clocks_that_differ() {
    let one = in_cluster(|cluster| cluster.brokers[1].clock_ahead_ms = Some(-90_000));
    assert_eq!(one, bad("clocks", "broker 2 is 89 s behind this machine"));
    let both = in_cluster(|cluster| cluster.clock_ahead_ms = Some(7_000));
    let detail = "broker 1 is 7 s ahead of this machine; broker 2 is 7 s ahead of this machine";
    assert_eq!(both, bad("clocks", detail));
}

#[test]
fn too_few_open_files() {
    let low = in_cluster(|cluster| vitals_of(cluster).open_files_max = Some(1024));
    assert_eq!(
        low,
        bad(
            "open files",
            "broker 2 has 100 open files, with a limit of 1024"
        )
    );
    let used = in_cluster(|cluster| vitals_of(cluster).open_files = Some(95_000));
    assert_eq!(used[0].0, "open files");
    let unlimited = in_cluster(|cluster| vitals_of(cluster).open_files_max = None);
    assert_eq!(unlimited, []);
}

#[test]
fn a_disk_nearly_full() {
    let low = in_cluster(|cluster| vitals_of(cluster).disk_free_bytes = 5 * GIB);
    assert_eq!(low, bad("disks", "broker 2 has 5 % left"));
    let slow = in_cluster(|cluster| cluster.health.slow_disks = vec![1]);
    assert_eq!(slow, bad("disks", "disk slow or full on broker 1"));
}

#[test]
fn a_slow_disk_gets_no_advice_about_space() {
    let mut cluster = ClusterFacts::default();
    cluster.health.slow_disks = vec![1];
    cluster.disk_alarms.slow = vec![1];
    let finding = disks("disks", &cluster);
    assert_eq!(finding.detail, "disk slow on broker 1");
    assert!(finding.advice.unwrap().starts_with("check the device"));
}

#[test]
fn brokers_of_different_versions() {
    let two = in_cluster(|cluster| cluster.brokers[1].version = "0.2.0".into());
    assert_eq!(two, bad("versions", "0.1.0 on 1; 0.2.0 on 2"));
    let away = in_cluster(|cluster| cluster.brokers[1].version.clear());
    assert_eq!(away, [], "one that does not answer has no version");
}

#[test]
fn offline_and_under_replicated_partitions() {
    let name = |partition| api::PartitionName {
        topic: "t".into(),
        partition,
    };
    let findings = in_cluster(|cluster| {
        cluster.health.leaderless = vec![name(3)];
        cluster.health.under_replicated = vec![name(0), name(1)];
    });
    let detail =
        "1 partition without a leader, such as t/3; 2 partitions under-replicated, such as t/0";
    assert_eq!(findings, bad("partitions", detail));
}

#[test]
fn metadata_without_a_majority() {
    let findings = in_cluster(|cluster| cluster.health.metadata_leaderless = true);
    assert_eq!(findings, bad("metadata", "no majority of the voters is up"));
    let few = in_cluster(|cluster| cluster.health.metadata_voters_missing = 2);
    assert_eq!(few, bad("metadata", "2 voters missing"));
}

#[test]
fn what_no_broker_reports_is_unknown() {
    let older = in_cluster(|cluster| {
        cluster.clock_ahead_ms = None;
        for broker in &mut cluster.brokers {
            (broker.vitals, broker.clock_ahead_ms) = (None, None);
        }
    });
    let names: Vec<_> = older
        .iter()
        .map(|(name, state, _)| (*name, *state))
        .collect();
    let unknown = ["clocks", "open files", "disks"].map(|name| (name, CheckState::Unknown));
    assert_eq!(names, unknown);
}

#[test]
fn storage_is_unknown_while_a_broker_does_not_report() {
    let partial = api::ListBlockedTasksResponse {
        tasks: Vec::new(),
        unreported_brokers: vec![2],
    };
    for blocked in [None, Some(partial)] {
        let found = in_cluster(|cluster| cluster.blocked = blocked);
        assert!(matches!(found[..], [("storage", CheckState::Unknown, _)]));
    }
}
