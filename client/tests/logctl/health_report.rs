//! `cluster health`, `doctor`, the console and the gauge give the same account of a cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::console::request_at;
use crate::objects::until;

/// The findings that depend on the machine which runs the test.
const OF_THE_MACHINE: [&str; 2] = ["disk_low", "open_files_low"];

type Kinds = BTreeSet<String>;

fn without_the_machines<'a>(kinds: impl Iterator<Item = &'a str>) -> Kinds {
    let kinds = kinds.filter(|kind| !OF_THE_MACHINE.contains(kind));
    kinds.map(str::to_owned).collect()
}

fn admin_port(cluster: &Cluster, node: u16) -> SocketAddr {
    ([127, 0, 0, 1], cluster.base_port + 552 + 10 * (node - 1)).into()
}

fn in_the_console(cluster: &Cluster) -> Kinds {
    let page = request_at(admin_port(cluster, 1), "GET", "/console/", "");
    without_the_machines(page.values("id=\"finding-").iter().map(String::as_str))
}

fn in_the_gauge(cluster: &Cluster, live: u16) -> Kinds {
    let pages = (1..=live).map(|node| request_at(admin_port(cluster, node), "GET", "/metrics", ""));
    let text: String = pages.map(|page| page.body).collect();
    let raised = text.lines().filter(|line| !line.ends_with(" 0"));
    let kinds = raised.filter_map(|line| line.strip_prefix("logd_health_findings{kind=\""));
    without_the_machines(kinds.filter_map(|rest| rest.split('"').next()))
}

/// Waits until all four show exactly these kinds. The first `live` brokers run.
fn expect(cluster: &Cluster, live: u16, kinds: &[&str], is_healthy: bool) {
    let expected = without_the_machines(kinds.iter().copied());
    until(&format!("all programs show {kinds:?}"), || {
        let health = cluster.run(&["cluster", "health", "-o", "json"]);
        let findings = health.json()["findings"].take();
        let findings = findings.as_array().expect("a list");
        let listed = findings
            .iter()
            .filter_map(|finding| finding["kind"].as_str());
        let shown = [
            without_the_machines(listed),
            in_the_console(cluster),
            in_the_gauge(cluster, live),
        ];
        eprintln!("{shown:?}");
        if shown.iter().any(|kinds| *kinds != expected) {
            return false;
        }
        health.code(if is_healthy { 0 } else { 6 });
        let doctor = cluster.run(&["doctor"]).out;
        let is_in_doctor = |finding: &Value| {
            let is_expected = kinds.iter().any(|kind| finding["kind"] == *kind);
            !is_expected || doctor.contains(finding["details"][0].as_str().expect("a detail"))
        };
        findings.iter().all(is_in_doctor)
    });
}

#[test]
fn every_program_shows_the_same_findings() {
    let mut cluster = Cluster::new();
    let interval = ("LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS", "100");
    cluster.settings.push(interval);
    cluster.up(&["-n", "3"]).code(0);
    let run = |line: &str| cluster.run(&Vec::from_iter(line.split(' ')));
    run("cluster health --wait healthy").code(0);
    run("topic create single -p 3 -r 1").code(0);
    run("topic create events -p 1 -r 3 -c message.timestamp.after.max.ms=9223372036854775807")
        .code(0);

    // Records from the future keep retention from deleting their segments.
    let records = cluster.folder.path().join("records");
    for timestamp in [8_000_000_000_000_i64, 9_000_000_000_000] {
        let record = format!(r#"{{"value":"v","timestamp_ms":{timestamp}}}"#);
        std::fs::write(&records, record).expect("a file");
        let path = records.display();
        run(&format!("produce events --input-format json --file {path}")).code(0);
    }
    expect(&cluster, 3, &["task_blocked"], true);

    cluster.dev(&["kill", "3"]).code(0);
    let mut kinds = vec!["task_blocked", "broker_down", "partition_offline"];
    kinds.push("under_replicated");
    expect(&cluster, 2, &kinds, false);

    cluster.dev(&["start", "3"]).code(0);
    run("cluster health --wait healthy").code(0);
    run("topic delete events --yes").code(0);
    expect(&cluster, 3, &[], true);
}

#[test]
fn the_last_broker_reports_that_the_controller_is_gone() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    let run = |line: &str| cluster.run(&Vec::from_iter(line.split(' ')));
    run("cluster health --wait healthy").code(0);
    let controller = run("cluster info -o json").json()["controller"].take();
    let mut nodes = cluster.nodes();
    let is_follower = |node: &Value| node["broker_id"] != controller;
    let survivor = nodes.iter().position(is_follower).expect("a follower");
    let survivor = nodes.remove(survivor)["node"].as_u64().expect("a number");
    // The other follower dies first, so that no new controller is elected.
    nodes.sort_by_key(|node| !is_follower(node));
    for node in nodes {
        cluster.dev(&["kill", &node["node"].to_string()]).code(0);
    }
    let series = r#"logd_health_findings{kind="no_controller",severity="critical"} 1"#;
    until("the gauge counts the lost controller", || {
        let metrics = request_at(admin_port(&cluster, survivor as u16), "GET", "/metrics", "");
        metrics.body.contains(series)
    });
}
