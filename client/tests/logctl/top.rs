//! `logctl top` and the load columns of `logctl node list`, with real brokers.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::{CommandOutput, DEADLINE};
use crate::records_read::terminal;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a command against the broker with this `dev` number only.
fn run_on_broker(cluster: &Cluster, number: u16, line: &[&str]) -> CommandOutput {
    let rpc = format!("127.0.0.1:{}", cluster.base_port + 543 + 10 * number);
    cluster.run(&[line, &["--rpc", &rpc]].concat())
}

/// The broker's view of all brokers, once `condition` holds for their rows.
fn top_until(cluster: &Cluster, number: u16, condition: impl Fn(&[Value]) -> bool) -> Value {
    let begun = Instant::now();
    loop {
        let ended = run_on_broker(cluster, number, &["top", "--once", "-o", "json"]);
        if ended.code == Some(0) && condition(ended.json()["brokers"].as_array().expect("rows")) {
            return ended.json();
        }
        assert!(begun.elapsed() < DEADLINE, "timed out: {ended:#?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn count(rows: &[Value], holds: impl Fn(&Value) -> bool) -> usize {
    rows.iter().filter(|row| holds(row)).count()
}

fn all_current(rows: &[Value]) -> bool {
    count(rows, |row| row["load"]["stale"] == false) == 3
}

#[test]
fn any_broker_shows_the_load_of_all_through_failures() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    let topic = ["topic", "create", "orders", "-p", "1", "-r", "3"];
    cluster.run(&topic).code(0);
    let record = cluster.folder.path().join("record");
    std::fs::write(&record, "x".repeat(100_000)).expect("a file");
    let record = record.to_str().expect("UTF-8");
    let produce = ["produce", "orders", "--file", record];
    top_until(&cluster, 1, |rows| {
        cluster.run(&produce).code(0);
        count(rows, |r| {
            r["load"]["bytes_in_per_second"].as_u64() > Some(0)
        }) > 0
    });
    for number in 1..=3 {
        top_until(&cluster, number, |rows| {
            count(rows, |r| r["load"]["disk_used_bytes"].as_u64() > Some(0)) == 3
        });
    }

    cluster.dev(&["kill", "3"]).code(0);
    cluster.dev(&["start", "3"]).code(0);
    top_until(&cluster, 3, all_current);
    top_until(&cluster, 1, all_current);

    // Without a metadata quorum, the survivor keeps the last load of the others and shows its age.
    cluster.dev(&["kill", "2"]).code(0);
    cluster.dev(&["kill", "3"]).code(0);
    let is_stale = |row: &Value| row["alive"] == false && row["load"]["stale"] == true;
    top_until(&cluster, 1, |rows| {
        count(rows, is_stale) == 2 && count(rows, |row| row["load"]["stale"] == false) == 1
    });
    let nodes = run_on_broker(&cluster, 1, &["node", "list", "-o", "json"]);
    let nodes = nodes.code(0).json();
    let is_old = |node: &Value| node["load"]["age_ms"].as_u64() >= Some(15_000);
    assert_eq!(count(nodes.as_array().expect("nodes"), is_old), 2);
    let table = run_on_broker(&cluster, 1, &["node", "list"]);
    assert_eq!(table.code(0).out.matches("  stale").count(), 2, "{table:?}");

    cluster.dev(&["start", "2"]).code(0);
    cluster.dev(&["start", "3"]).code(0);
    top_until(&cluster, 1, all_current);
}

#[test]
fn in_a_pipe_top_prints_plain_tables_until_the_reader_leaves() {
    let broker = Broker::start();
    let mut top = broker.spawn(&["top", "--timeout", "3m"]);
    let lines = BufReader::new(top.stdout.take().expect("its stdout")).lines();
    let lines: Vec<String> = lines.take(5).map(|line| line.expect("a line")).collect();
    assert_eq!(lines.len(), 5, "{lines:?}");
    assert!(lines[0].starts_with("NODE") && lines[3].starts_with("NODE"));
    assert!(lines[4].starts_with("   1  yes"), "{lines:?}");
    CommandOutput::wait(top, &["top"]).code(0).err("");
}

#[test]
fn top_shows_topics_and_the_groups_with_most_lag_first() {
    let broker = Broker::start();
    broker
        .run(&["topic", "create", "orders", "-p", "2"])
        .code(0);
    for group in ["slow", "fast"] {
        let seek = format!("group seek {group} --topic orders --to end --execute");
        broker.run(&Vec::from_iter(seek.split(' '))).code(0);
        broker.run_with(&["produce", "orders"], "a\nb\nc\n").code(0);
    }
    let tables = "
TOPIC   PARTITIONS  RECORDS/S
orders           2          0

GROUP  STATE  MEMBERS  LAG
slow   Empty        0    6
fast   Empty        0    3
";
    CommandOutput::poll_for(tables, || broker.run(&["top", "--once"])).code(0);
}

#[test]
#[ignore = "needs script(1); run by `.ci/run shells`"]
fn q_and_ctrl_backslash_quit_top_and_restore_the_terminal() {
    assert!(restores_the_terminal(b"q"));
    assert!(restores_the_terminal(b"\x1c"));
}

fn restores_the_terminal(key: &[u8]) -> bool {
    let broker = Broker::start();
    let mut command = terminal(&broker, "top && stty -a");
    let mut top = command
        .env("TERM", "xterm")
        .stdin(Stdio::piped())
        .spawn()
        .expect("script runs");
    let mut keyboard = top.stdin.take().expect("its stdin");
    let screen = BufReader::new(top.stdout.take().expect("its stdout"));
    let mut lines = screen.lines().map_while(Result::ok).take(300);
    assert!(lines.any(|line| line.contains("NODE")));
    keyboard.write_all(key).expect("a key");
    let restored = lines.any(|line| line.contains(" icanon ") && line.contains(" echo "));
    top.kill().ok();
    top.wait().expect("it ends");
    restored
}
