//! Tests each mistake on its own, in a cluster that is otherwise healthy.

use super::super::facts::KafkaMetadata;
use super::*;
use logd_proto::health::{add_findings_for_0_1_5, replication_findings};
use std::collections::BTreeMap;

fn broker(node_id: i32) -> api::Broker {
    api::Broker {
        node_id,
        alive: true,
        version: "0.1.0".into(),
        vitals: Some(api::Vitals::default()),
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
        health: api::HealthResponse {
            has_findings: true,
            ..api::HealthResponse::default()
        },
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
fn findings_after(change: impl FnOnce(&mut Facts)) -> Vec<(String, CheckState, String)> {
    let mut facts = healthy_facts();
    change(&mut facts);
    if let Ok(ClusterFacts { health, .. }) = &mut facts.cluster {
        match health.has_findings {
            true => health.add_findings(replication_findings(health)),
            false => add_findings_for_0_1_5(health),
        }
    }
    let all = run_all(&facts);
    assert_eq!(all.iter().filter(|row| row.check != "report").count(), 11);
    for finding in &all {
        let is_problem = matches!(finding.state, CheckState::Bad | CheckState::Warn);
        assert_eq!(finding.advice.is_some(), is_problem);
    }
    let all = all
        .into_iter()
        .filter(|finding| finding.state != CheckState::Ok);
    all.map(|f| (f.check, f.state, f.detail)).collect()
}

fn in_cluster(change: impl FnOnce(&mut ClusterFacts)) -> Vec<(String, CheckState, String)> {
    findings_after(|facts| change(facts.cluster.as_mut().unwrap()))
}

fn bad(check: &str, detail: &str) -> Vec<(String, CheckState, String)> {
    vec![(check.to_owned(), CheckState::Bad, detail.to_owned())]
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
fn findings_about_partitions_share_a_row() {
    let name = |partition| api::PartitionName {
        topic: "t".into(),
        partition,
    };
    let findings = in_cluster(|cluster| {
        cluster.health.leaderless = vec![name(3)];
        cluster.health.under_replicated = vec![name(0), name(1)];
    });
    let detail = "t/3 is offline; t/0, t/1 are under-replicated";
    assert_eq!(findings, bad("partitions", detail));
}

#[test]
fn every_kind_of_finding_is_shown() {
    const ONLY_WARNED_OF: [&str; 5] = ["seeds", "placement", "remote", "mirrors", "report"];
    for kind in FindingKind::ALL {
        let mut facts = healthy_facts();
        let finding = kind.finding("Title", vec!["the detail".into()], "the remedy");
        facts.cluster.as_mut().unwrap().health.add_findings(finding);
        let mut rows = run_all(&facts);
        rows.retain(|row| row.state != CheckState::Ok);
        assert_eq!((rows.len(), rows[0].detail.as_str()), (1, "the detail"));
        let expected = match kind {
            FindingKind::TasksUnreported => CheckState::Unknown,
            _ if ONLY_WARNED_OF.contains(&rows[0].check.as_str()) => CheckState::Warn,
            _ => CheckState::Bad,
        };
        assert_eq!(rows[0].state, expected, "{kind:?}");
    }
}

#[test]
fn what_a_broker_of_0_1_5_does_not_report_is_unknown() {
    let rows = in_cluster(|cluster| {
        cluster.health.has_findings = false;
        cluster.health.dead_brokers = vec![2];
    });
    let states = rows
        .iter()
        .map(|(check, state, _)| (check.as_str(), *state));
    let expected = [
        ("brokers", CheckState::Bad),
        ("open files", CheckState::Unknown),
        ("disks", CheckState::Unknown),
        ("versions", CheckState::Unknown),
        ("storage", CheckState::Unknown),
        ("report", CheckState::Warn),
    ];
    assert_eq!(Vec::from_iter(states), expected);
}
