//! `logctl doctor`, the discovery of brokers by operator commands, and faults: unreachable, hung
//! and dead brokers, and very many topics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpSocket;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::{CommandOutput, DEADLINE};
use crate::fake_broker;
use crate::objects::until;

/// Runs a command that is given only the Kafka addresses.
fn run(brokers: &str, line: &[&str]) -> CommandOutput {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_logctl"));
    command
        .env_remove("LOGCTL_RPC")
        .env("LOGCTL_BROKERS", brokers);
    command.args(line).stdin(std::process::Stdio::null());
    command.stdout(std::process::Stdio::piped());
    let child = command.stderr(std::process::Stdio::piped()).spawn();
    CommandOutput::wait(child.expect("logctl runs"), line)
}

/// Runs `doctor`, checks the invariants of its report, and returns its checks.
fn diagnosed(brokers: &str, line: &[&str]) -> Value {
    let ended = run(brokers, &[&["doctor", "-o", "json"], line].concat());
    let diagnosis = ended.json();
    let healthy = diagnosis["healthy"] == true;
    ended.code(if healthy { 0 } else { 6 });
    let checks = diagnosis["checks"].as_array().expect("checks");
    assert_eq!(checks.len(), 11);
    assert_eq!(healthy, checks.iter().all(|check| check["state"] != "bad"));
    diagnosis["checks"].clone()
}

fn finding<'a>(checks: &'a Value, name: &str) -> (&'a str, &'a str) {
    let checks = checks.as_array().expect("checks");
    let found = checks.iter().find(|check| check["check"] == name);
    let found = found.expect("every check is there");
    let text = |key: &str| found[key].as_str().expect("text");
    (text("state"), text("detail"))
}

/// An address that refuses connections: the socket is bound, which reserves the port, but does not
/// listen.
fn refusing_address() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = socket.local_addr().expect("an address").to_string();
    (socket, address)
}

#[test]
fn one_broker_is_found_and_examined_by_its_kafka_address() {
    let broker = Broker::start();
    let info = run(&broker.addr, &["cluster", "info", "-o", "json"]);
    assert_eq!(info.code(0).err("").json()["brokers_alive"], 1);
    let bound = broker.node.as_ref().expect("it runs").bound().clone();
    let settings = run(
        &broker.addr,
        &["cluster", "config", "describe", "--node", "1"],
    );
    let address = format!("logd.operators.address {:>30}", "");
    let line = settings
        .out
        .lines()
        .find(|line| line.starts_with(address.trim_end()));
    assert!(line.expect("a setting").contains(&bound.rpc.to_string()));

    // The checks of disks and file limits depend on this machine, so their results are not
    // asserted.
    let checks = diagnosed(&broker.addr, &[]);
    for name in [
        "brokers",
        "ports",
        "tls",
        "addresses",
        "clocks",
        "versions",
        "partitions",
        "metadata",
        "storage",
    ] {
        assert_eq!(finding(&checks, name).0, "ok", "{name}: {checks:#}");
    }
    for name in ["open files", "disks"] {
        assert_ne!(finding(&checks, name).0, "unknown", "{name}: {checks:#}");
    }
    let table = run(&broker.addr, &["doctor"]);
    assert!(
        table
            .out
            .starts_with("CHECK       STATE  DETAIL\nbrokers     ok     1 broker\n"),
        "{table:#?}"
    );

    let named = ["--brokers", &bound.admin.to_string()];
    let checks = diagnosed(&broker.addr, &named);
    let expected_text = format!("{} is a web server", bound.admin);
    assert_eq!(finding(&checks, "ports"), ("bad", expected_text.as_str()));
    let checks = diagnosed(&broker.addr, &["--brokers", &bound.rpc.to_string()]);
    let expected_text = format!("{} is the inter-broker port", bound.rpc);
    assert_eq!(finding(&checks, "ports"), ("bad", expected_text.as_str()));

    let mut client = TcpStream::connect(&broker.addr).expect("a connection");
    client.write_all(&[0x16, 3, 1, 0, 200]).expect("a hello");
    client.read_to_end(&mut Vec::new()).ok();
    let expected_text = "a client at 127.0.0.1 speaks TLS to broker 1";
    assert_eq!(
        finding(&diagnosed(&broker.addr, &[]), "tls"),
        ("bad", expected_text)
    );
}

#[test]
fn a_future_timestamp_is_reported_until_its_record_is_deleted() {
    let broker = Broker::with(&[
        ("storage.retention_check_interval_ms", "100"),
        ("storage.compaction_check_interval_ms", "100"),
    ]);
    let mut create = vec!["topic", "create", "events", "-p", "1"];
    for setting in [
        "message.timestamp.after.max.ms=9223372036854775807",
        "cleanup.policy=compact,delete",
        "min.compaction.lag.ms=1",
    ] {
        create.extend(["-c", setting]);
    }
    broker.run(&create).code(0);
    // So far apart that each begins a segment.
    for timestamp in [8_000_000_000_000_i64, 9_000_000_000_000] {
        let line = format!(r#"{{"key":"k","value":"v","timestamp_ms":{timestamp}}}"#);
        broker
            .run_with(&["produce", "events", "--input-format", "json"], &line)
            .code(0);
    }
    for task in ["retention", "compaction"] {
        let expected = format!(
            "{task} of events/0 blocked on broker 1 (future_timestamp): a record before offset 1 "
        );
        until(&expected, || {
            let checks = diagnosed(&broker.addr, &[]);
            matches!(finding(&checks, "storage"), ("bad", detail) if detail.contains(&expected))
        });
    }
    let series = r#"logd_storage_tasks_blocked{task="retention",cause="future_timestamp"}"#;
    let is_exported = |value| logd::metrics::render().contains(&format!("{series} {value}"));
    until("the metric rises", || is_exported(1));

    broker
        .run(&["topic", "trim", "events", "--before", "end", "-y"])
        .code(0);
    until("the metric falls", || is_exported(0));
    until("nothing is blocked", || {
        finding(&diagnosed(&broker.addr, &[]), "storage").0 == "ok"
    });
}

#[test]
fn three_brokers_lose_one_and_one_hangs() {
    let mut cluster = Cluster::new();
    // An empty variable counts as unset, so the gRPC addresses must be discovered.
    cluster.settings.push(("LOGCTL_RPC", ""));
    cluster.up(&["-n", "3"]).code(0);
    let healthy = ["cluster", "health", "--wait", "healthy"];
    cluster.run(&healthy).code(0);
    cluster
        .run(&["topic", "create", "orders", "-r", "3"])
        .code(0);
    cluster.run(&healthy).code(0);
    let first = cluster.nodes()[0]["broker_id"].clone();

    cluster.dev(&["kill", "1", "--signal", "STOP"]).code(0);
    cluster.run(&["node", "list"]).code(0);
    cluster.run(&["topic", "list"]).code(0);
    cluster.dev(&["kill", "1"]).code(0);
    let begun = Instant::now();
    let checks = loop {
        let ended = cluster.run(&["doctor", "-o", "json"]);
        let checks = ended.code(6).json()["checks"].clone();
        if finding(&checks, "brokers")
            .1
            .contains(&format!("dead: {first}"))
        {
            break checks;
        }
        assert!(begun.elapsed() < DEADLINE, "nobody misses it: {checks:#}");
    };
    assert_eq!(
        finding(&checks, "addresses").0,
        "ok",
        "it is dead, not misplaced: {checks:#}"
    );
    let listed = cluster.run(&["node", "list", "-o", "json"]);
    assert_eq!(listed.code(0).json().as_array().map(Vec::len), Some(3));
    let table = cluster.run(&["doctor"]);
    assert!(
        table
            .code(6)
            .out
            .contains("\nadvice for brokers: start the brokers that are down"),
        "{table:#?}"
    );
}

#[test]
fn a_broker_that_sends_clients_to_a_wrong_address() {
    let (_socket, address) = refusing_address();
    let mut cluster = Cluster::new();
    let advertised: &'static str = address.clone().leak();
    cluster.settings.push(("LOGD_KAFKA__ADVERTISE", advertised));
    cluster.up(&["-n", "1"]).code(0);
    let checks = diagnosed(&format!("127.0.0.1:{}", cluster.base_port), &[]);
    let (state, detail) = finding(&checks, "addresses");
    assert_eq!(state, "bad");
    assert!(
        detail.contains(&format!("sends clients to {address}")),
        "{detail}"
    );
}

#[test]
fn a_broker_whose_address_leads_to_another_one() {
    let first = Broker::start();
    let seed = first
        .node
        .as_ref()
        .expect("it runs")
        .bound()
        .rpc
        .to_string();
    let alias = first.addr.replace("127.0.0.1", "localhost");
    let _second = Broker::with(&[("node.seeds", &seed), ("kafka.advertise", &alias)]);
    let expected_text = format!("broker 2 sends clients to {alias}: another broker answers there");
    until("the doctor objects", || {
        finding(&diagnosed(&first.addr, &[]), "addresses") == ("bad", &expected_text)
    });
}

#[test]
fn an_unreachable_broker_is_reported_at_once_with_a_hint() {
    let (_socket, address) = refusing_address();
    let expected_text = format!("error: cannot reach {address} (connection refused)\n");
    for line in [
        &["cluster", "info"][..],
        &["node", "list"],
        &["topic", "list"],
    ] {
        run(&address, line)
            .code(5)
            .out("")
            .says(&expected_text)
            .says("--brokers");
    }
    let checks = diagnosed(&address, &[]);
    assert_eq!(finding(&checks, "brokers").0, "bad");
    assert_eq!(finding(&checks, "metadata").0, "unknown");
}

#[test]
fn a_hung_broker_costs_no_more_than_the_timeout() {
    let hangs = fake_broker::silent();
    let briefly = ["--timeout", "500ms"];
    for line in [
        &["cluster", "info"][..],
        &["topic", "list"],
        &["group", "list"],
    ] {
        let ended = run(&hangs, &[line, &briefly].concat());
        ended.code(5).out("").says("no answer");
    }
    let checks = diagnosed(&hangs, &briefly);
    assert!(
        finding(&checks, "brokers").1.contains("no broker at"),
        "{checks:#}"
    );

    // Half of the brokers hang, and the first is one of them.
    let broker = Broker::start();
    let half = format!("{hangs},{}", broker.addr);
    for line in [&["cluster", "info"][..], &["topic", "list"]] {
        run(&half, line).code(0);
    }
}

#[test]
fn a_port_with_tls_is_recognised() {
    let tls = fake_broker::tls();
    let checks = diagnosed(&tls, &["--timeout", "2s"]);
    let expected_text = format!("{tls} expects TLS");
    assert_eq!(finding(&checks, "tls"), ("bad", expected_text.as_str()));
}

#[test]
fn at_scale_many_topics_are_listed_and_a_reader_may_go() {
    // `.ci/run scale` names the release program. The shorter list also overflows a pipe.
    let (logctl, topics) = match std::env::var_os("TEST_RELEASE_LOGCTL") {
        Some(program) => (program, 100_000),
        None => (env!("CARGO_BIN_EXE_logctl").into(), 10_000),
    };
    let broker = fake_broker::with_topics(topics);
    let list = |flags: &[&str]| {
        std::process::Command::new(&logctl)
            .args(["--brokers", &broker, "topic", "list"])
            .args(flags)
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped())
            .spawn()
            .expect("logctl runs")
    };
    let listed = CommandOutput::wait(list(&[]), &["topic", "list"]);
    assert_eq!(listed.code(0).out.lines().count(), topics + 1);
    let listed = CommandOutput::wait(list(&["-o", "json"]), &["topic", "list"]);
    assert_eq!(listed.code(0).json().as_array().map(Vec::len), Some(topics));
    let mut child = list(&[]);
    let mut out = child.stdout.take().expect("its stdout");
    out.read_exact(&mut [0; 5]).expect("a header");
    drop(out);
    CommandOutput::wait(child, &["topic", "list"])
        .code(0)
        .err("");
}

#[test]
fn a_benchmark_that_is_ended_does_not_wait_for_a_broker_that_stores_nothing() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "1"]).code(0);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_logctl"));
    let address = format!("127.0.0.1:{}", cluster.base_port);
    let line = [
        "bench",
        "produce",
        "load",
        "--partitions",
        "3",
        "--duration",
        "10m",
        "--timeout",
        "3s",
    ];
    command.args(line).args(["--brokers", &address]);
    command
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped());
    let child = command.spawn().expect("logctl runs");
    let begun = Instant::now();
    let offsets = ["topic", "describe", "load", "-o", "json"];
    let is_storing =
        |described: &Value| described[0]["partitions"][0]["end_offset"].as_i64() > Some(1);
    while !is_storing(&serde_json::from_str(&cluster.run(&offsets).out).unwrap_or_default()) {
        assert!(begun.elapsed() < DEADLINE, "it stores nothing");
        std::thread::sleep(Duration::from_millis(50));
    }
    cluster.dev(&["kill", "1", "--signal", "STOP"]).code(0);
    crate::everyday::signal(&child, "-TERM");
    let ended = CommandOutput::wait(child, &line);
    ended.code(1).says("could not store ");
    assert!(
        ended.out.contains("acks all"),
        "the report comes all the same: {ended:#?}"
    );
    cluster.dev(&["kill", "1", "--signal", "CONT"]).code(0);
}

#[test]
fn a_registry_must_be_reachable_at_its_advertised_address() {
    let (_socket, closed) = refusing_address();
    for (advertise, state) in [("", "ok"), (closed.as_str(), "bad")] {
        let broker = Broker::with(&[
            ("schema_registry.listen", "127.0.0.1:0"),
            ("schema_registry.advertise", advertise),
        ]);
        let ended = run(&broker.addr, &["doctor", "-o", "json"]);
        let diagnosis = ended.json();
        // The machine's own disk may be nearly full.
        let has_full_disk = finding(&diagnosis["checks"], "disks").0 == "bad";
        ended.code(if state == "bad" || has_full_disk {
            6
        } else {
            0
        });
        let (found, detail) = finding(&diagnosis["checks"], "services");
        assert_eq!(found, state);
        assert!(detail.contains(advertise), "{detail}");
    }
}
