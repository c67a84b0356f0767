//! `logctl topic`, `produce`, `consume`, `group` and `bench` on one broker.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::net::TcpSocket;

use crate::broker::Broker;
use crate::command_output::{CommandOutput, DEADLINE};

#[test]
fn topics_are_created_described_and_deleted() {
    let broker = Broker::start();
    let none = broker.run(&["topic", "list"]);
    none.code(0).out("TOPIC  PARTITIONS  REPLICAS\n");
    none.err("no topics; `logctl topic create NAME` makes one\n");

    let config = ["-c", "retention.ms=86400000"];
    let dry = ["topic", "create", "orders", "-p", "2", "--dry-run"];
    broker.run(&[&dry[..], &config].concat()).code(0).err("").out(
        "TOPIC   PARTITIONS  REPLICAS  STATUS\norders           2         1  would be created\n",
    );
    let made = broker.run(&["topic", "create", "orders", "-p", "2"]);
    made.code(0).err("");
    made.out("TOPIC   PARTITIONS  REPLICAS  STATUS\norders           2         1  created\n");

    let again = broker.run(&["topic", "create", "orders", "bills", "-o", "json"]);
    again.code(1).err(
        "error: topic \"orders\": TOPIC_ALREADY_EXISTS (36): Topic 'orders' already exists.\n  \
         hint: pass --if-not-exists to accept an existing topic\n",
    );
    assert_eq!(again.json()[0]["error"]["name"], "TOPIC_ALREADY_EXISTS");
    assert_eq!(again.json()[0]["error"]["code"], 36);
    assert_eq!(again.json()[1]["status"], "created");
    let content = broker.run(&["topic", "create", "orders", "--if-not-exists", "-o", "json"]);
    let exists = json!([{"topic": "orders", "status": "exists", "partitions": 2, "replicas": 1, "error": null}]);
    assert_eq!(content.code(0).json(), exists);
    let wrong = broker.run(&["topic", "create", "z", "-c", "retention.mss=1"]);
    assert!(
        wrong.code(1).err.contains("INVALID_CONFIG (40)"),
        "{wrong:?}"
    );

    let list = broker.run(&["topic", "ls"]);
    list.code(0).err("").out(
        "TOPIC   PARTITIONS  REPLICAS\nbills            1         1\norders           2         1\n",
    );
    let listed = broker.run(&["topic", "list", "-o", "json"]);
    let bills = json!({"topic": "bills", "partitions": 1, "replicas": 1, "internal": false});
    assert_eq!(listed.code(0).json()[0], bills);

    let shown = broker.run(&["topic", "describe", "orders"]);
    shown.code(0).err("").out(
        "TOPIC   PARTITION  LEADER  EPOCH  REPLICAS  IN-SYNC  START  END\n\
         orders          0       1      1  1         1            0    0\n\
         orders          1       1      1  1         1            0    0\n\
         \n\
         TOPIC   PARTITION  SIZE  DISK-USE\n\
         orders          0   0 B       0 B\n\
         orders          1   0 B       0 B\n\
         orders        all   0 B       0 B\n\
         \n\
         TOPIC   SETTING       VALUE               SOURCE\n\
         orders  retention.ms  604800000 (7 days)  default\n",
    );
    let shown = broker.run(&["topic", "describe", "orders", "nothing", "-o", "json"]);
    assert_eq!(shown.code(1).json()[0]["partitions"][1]["end_offset"], 0);
    let missing = broker.run(&["topic", "describe", "oders"]);
    missing.code(3).out("");
    missing.err("error: topic \"oders\" does not exist\n  hint: did you mean \"orders\"?\n");

    let unasked = broker.run(&["topic", "delete", "orders"]);
    unasked.code(2).out("");
    assert!(unasked.err.contains("--yes"), "{unasked:?}");
    broker
        .run(&["topic", "delete", "oders", "bills", "--yes"])
        .code(3);
    broker.run(&["topic", "describe", "bills"]).code(0);
    let gone = broker.run(&["topic", "delete", "bills", "--yes"]);
    gone.code(0).err("").out("TOPIC  STATUS\nbills  deleted\n");
    let gone = broker.run(&["topic", "rm", "orders", "-y", "-o", "json"]);
    let deleted = json!([{"topic": "orders", "status": "deleted", "error": null}]);
    assert_eq!(gone.code(0).json(), deleted);
}

#[test]
fn lines_become_records_and_records_become_lines() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let produce = [
            "produce",
            "orders",
            "-K",
            ":",
            "-z",
            codec,
            "-H",
            "via=test",
            "--no-require-key",
        ];
        let stored = broker.run_with(&produce, &format!("{codec}:1\nno key\n"));
        stored.code(0).out("").err("stored 2 records in orders\n");
    }
    let stored = broker.run_with(
        &["produce", "orders", "-k", "k", "-o", "json", "-q"],
        "last",
    );
    let last = json!({"partition": 0, "stored": 1, "first_offset": 10, "last_offset": 10});
    assert_eq!(stored.code(0).err("").json()["partitions"], json!([last]));

    let format = ["-f", "%t/%p@%o %k=%v %h\\n"];
    let few = [&["consume", "orders", "-n", "2"], &format[..]].concat();
    let read = broker.run(&few);
    read.code(0).err("read 2 records\n");
    read.out("orders/0@0 none=1 via=test\norders/0@1 =no key via=test\n");
    let read = broker.run(&["consume", "orders", "-e", "--offset", "-2"]);
    read.code(0).out("no key\nlast\n");
    let read = broker.run(&[
        "consume", "orders", "-e", "--offset", "10", "-p", "0", "-o", "json",
    ]);
    assert_eq!(read.code(0).json()["key"], "k");
    assert_eq!(read.json()["headers"], json!([]));
    let all = broker.run(&["consume", "orders", "-e", "--offset", "@0", "-o", "json"]);
    assert_eq!(all.code(0).out.lines().count(), 11, "an object per line");
    let none = broker.run(&["consume", "orders", "-e", "--offset", "end"]);
    none.code(0).out("").err("read 0 records\n");

    let outside = broker.run(&["consume", "orders", "-e", "--offset", "99"]);
    assert!(outside.code(3).err.contains("ends at 11"), "{outside:?}");
    broker.run(&["consume", "orders", "-p", "7"]).code(3);
    broker.run(&["produce", "orders", "-p", "7"]).code(3);
    let missing = broker.run_with(&["produce", "oders"], "x\n");
    missing.code(3).out("");
    missing.err("error: topic \"oders\" does not exist\n  hint: did you mean \"orders\"?\n");
    let long = "x".repeat((1 << 20) + 1);
    let partly = broker.run_with(&["produce", "orders"], &format!("short\n{long}\n"));
    partly.code(1).out("");
    assert!(
        partly.err.contains("stored 1 record in orders"),
        "{}",
        partly.err
    );
    assert!(
        partly.err.contains("line 2: record of 1048577 bytes"),
        "{}",
        partly.err
    );
}

#[test]
fn a_group_goes_on_exactly_behind_what_was_printed() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    broker
        .run_with(&["produce", "orders"], "1\n2\n3\n4\n5\n")
        .code(0);
    let first = broker.run(&["consume", "orders", "-g", "readers", "-n", "2"]);
    first.code(0).out("1\n2\n").err("read 2 records\n");

    let addr = &broker.addr;
    let listed = broker.run(&["group", "list"]);
    listed.code(0).err("").out(&format!(
        "GROUP    STATE  TYPE      {:1$}  GROUP-TYPE\nreaders  Empty  consumer  {addr}  classic\n",
        "COORDINATOR",
        addr.len()
    ));
    let listed = broker.run(&["group", "ls", "-o", "json"]);
    let readers = json!([{
        "group": "readers", "state": "Empty", "protocol_type": "consumer", "coordinator": addr, "group_type": "classic"
    }]);
    assert_eq!(listed.code(0).json(), readers);
    let shown = broker.run(&["group", "describe", "readers", "-o", "json"]);
    let seconds = shown.json()[0]["lag_seconds"].as_u64().expect("a lag");
    let lags = json!([{
        "topic": "orders", "partition": 0, "committed_offset": 2, "end_offset": 5, "lag": 3, "member": null,
        "lag_seconds": seconds, "deleted_unread": 0
    }]);
    assert_eq!(shown.code(0).json()[0]["partitions"], lags);
    assert_eq!(shown.json()[0]["lag"], 3);

    let rest = broker.run(&["consume", "orders", "-g", "readers", "-e"]);
    rest.code(0).out("3\n4\n5\n").err("read 3 records\n");
    let shown = broker.run(&["group", "describe", "readers"]);
    assert!(
        shown
            .code(0)
            .out
            .contains("orders          0          5    5    0            0\n"),
        "{shown:?}"
    );
    let missing = broker.run(&["group", "describe", "reader"]);
    missing.code(3).out("");
    missing.err("error: group \"reader\" does not exist\n  hint: did you mean \"readers\"?\n");
    broker
        .run(&["consume", "orders", "-g", "readers", "--offset", "3"])
        .code(2);
    broker
        .run(&["consume", "orders", "-g", "readers", "-p", "0"])
        .code(2);
}

/// Sends a signal by name, as a shell does.
pub fn signal(child: &Child, name: &str) {
    // The shell's builtin: minimal systems have no kill program.
    let kill = format!("kill {name} {}", child.id());
    let sent = Command::new("sh").args(["-c", &kill]).status();
    assert!(sent.expect("kill runs").success());
}

#[test]
fn an_interrupted_member_leaves_its_group_and_has_committed() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    broker.run_with(&["produce", "orders"], "1\n").code(0);
    let mut child = broker.spawn(&["consume", "orders", "-g", "readers"]);
    let mut line = String::new();
    let mut out = BufReader::new(child.stdout.take().expect("its stdout"));
    out.read_line(&mut line).expect("a record");
    assert_eq!(line, "1\n");
    let shown = broker.run(&["group", "describe", "readers"]);
    assert!(shown.code(0).out.contains("Stable"), "{shown:?}");
    assert!(
        shown.out.contains("orders:0"),
        "it shows what the member has: {shown:?}"
    );

    signal(&child, "-INT");
    CommandOutput::wait(child, &["consume"])
        .code(130)
        .err("read 1 record\n");
    let shown = broker.run(&["group", "describe", "readers", "-o", "json"]);
    assert_eq!(shown.json()[0]["state"], "Empty", "{shown:?}");
    assert_eq!(shown.json()[0]["partitions"][0]["lag"], 0);
}

#[test]
fn a_reader_that_goes_away_ends_the_command_quietly() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    broker.run_with(&["produce", "orders"], "1\n2\n").code(0);
    // No record comes after these, so only the closed pipe can end it.
    let mut child = broker.spawn(&["consume", "orders"]);
    let mut out = child.stdout.take().expect("its stdout");
    out.read_exact(&mut [0; 4]).expect("two lines");
    drop(out);
    let begun = Instant::now();
    while child.try_wait().expect("its state").is_none() {
        assert!(begun.elapsed() < DEADLINE, "it goes on without a reader");
        std::thread::sleep(Duration::from_millis(10));
    }
    CommandOutput::wait(child, &["consume"]).code(0).err("");
}

#[test]
fn a_benchmark_says_under_which_conditions_it_measured() {
    let broker = Broker::start();
    let absent = broker.run(&["bench", "produce", "load"]);
    assert!(
        absent.code(3).err.contains("pass --partitions N"),
        "{absent:?}"
    );
    let size = ["--size", "100", "--records", "500"];
    let make = [
        &["bench", "produce", "load", "--partitions", "2"],
        &size[..],
    ]
    .concat();
    let measured = broker.run(&make);
    for program in ["logctl", "broker 1"] {
        let warning = format!("{program} is a debug build, not for measuring speed");
        let has_warned = measured.code(0).err.contains(&warning);
        assert_eq!(has_warned, cfg!(debug_assertions), "{measured:?}");
    }
    for text in [
        "acks all",
        "record 100 B",
        "not comparable",
        "loopback",
        "P99.9 MS",
    ] {
        assert!(measured.out.contains(text), "{text} in {}", measured.out);
    }
    let paced = [
        "bench", "produce", "load", "--rate", "1000", "-z", "lz4", "-o", "json",
    ];
    let measured = broker.run(&[&paced[..], &size].concat()).code(0).json();
    assert_eq!(measured["records"], 500);
    assert_eq!(measured["codec"], "lz4");
    assert_eq!(measured["latency"]["from"], "intended_send");
    assert!(measured["latency"]["p50_us"].as_u64() <= measured["latency"]["max_us"].as_u64());

    // Two runs, and the record with which each warms up each partition.
    let read = broker.run(&["bench", "consume", "load", "-o", "json"]);
    assert_eq!(read.code(0).json()["records"], 1004);
    let read = broker.run(&["bench", "consume", "load", "--records", "10"]);
    assert!(read.code(0).out.contains("saturation"), "{read:?}");
}

#[test]
fn usage_errors_and_unreachable_brokers_have_different_exit_codes() {
    let broker = Broker::start();
    let misspelt = broker.run(&["topic", "create", "orders", "--partition", "3"]);
    assert!(
        misspelt.code(2).err.contains("'--partitions'"),
        "{misspelt:?}"
    );
    let format = broker.run(&["consume", "orders", "-f", "%q"]);
    assert!(format.code(2).err.contains("%t topic"), "{format:?}");

    // The socket is bound, which reserves the port, but does not listen.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let addr = socket.local_addr().expect("an address").to_string();
    let unreachable = ["--brokers", &addr, "topic", "list"];
    broker.run(&unreachable).code(5).out("").err(&format!(
        "error: cannot reach {addr} (connection refused)\n  \
         hint: check that the broker is running and that --brokers or LOGCTL_BROKERS has its address\n",
    ));
    let admin = broker
        .node
        .as_ref()
        .expect("it runs")
        .bound()
        .admin
        .to_string();
    let web = broker.run(&["--brokers", &admin, "topic", "list"]);
    assert!(web.code(5).err.contains("HTTP server"), "{web:?}");
    // One reachable address is enough.
    let either = format!("{addr},{}", broker.addr);
    broker
        .run(&["--brokers", &either, "topic", "list", "-q"])
        .code(0)
        .err("");
}
