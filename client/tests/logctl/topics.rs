//! `logctl topic alter`, `add-partitions`, `trim` and `offsets`, and what `describe` and `list` show
//! beside partitions.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use logd_client::error::{AdminError, MetadataError};
use logd_client::{Client, RetryPolicy};
use logd_proto::api::served::Request;
use logd_proto::message;
use logd_proto::messages::ListOffsetsResponse;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::CommandOutput;
use crate::stub::{Stub, StubAction, metadata};

/// A setting as `describe` shows it.
fn setting(described: &CommandOutput, name: &str) -> Value {
    let topics = described.code(0).json();
    let all = topics[0]["settings"].as_array().cloned().expect("settings");
    let one = all.into_iter().find(|setting| setting["name"] == name);
    one.unwrap_or_default()
}

#[test]
fn settings_are_changed_shown_and_reset() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders", "bills"]).code(0);
    let alter = ["topic", "alter", "orders", "-c", "retention.ms=86400000"];
    let tried = broker.run(&[&alter[..], &["--dry-run"]].concat());
    tried.code(0).err("").out(
        "TOPIC   SETTING       OLD                 NEW               STATUS\n\
         orders  retention.ms  604800000 (7 days)  86400000 (1 day)  would be changed\n",
    );
    let describe = ["topic", "describe", "orders", "-o", "json"];
    let retention = |value: &str, source: &str| json!({"name": "retention.ms", "value": value, "source": source, "default": "604800000"});
    let now = setting(&broker.run(&describe), "retention.ms");
    assert_eq!(now, retention("604800000", "default"));

    let both = [&alter[..], &["-c", "max.message.bytes=5000000"]].concat();
    assert!(broker.run(&both).code(0).out.contains("changed\n"));
    let now = setting(&broker.run(&describe), "retention.ms");
    assert_eq!(now, retention("86400000", "topic"));
    let shown = broker.run(&["topic", "describe", "orders"]);
    let rows = "\nTOPIC   SETTING            VALUE               SOURCE\n\
                orders  max.message.bytes  5000000 (4.77 MiB)  topic\n\
                orders  retention.ms       86400000 (1 day)    topic\n";
    assert!(shown.code(0).out.ends_with(rows), "{shown:#?}");

    // Only what is named changes.
    let back = broker.run(&[
        "topic",
        "alter",
        "orders",
        "bills",
        "-d",
        "retention.ms",
        "-o",
        "json",
    ]);
    let changed = |topic: &str, old: &str| json!({"topic": topic, "name": "retention.ms", "old": old, "new": "604800000", "status": "changed", "error": null});
    let expected = json!([changed("orders", "86400000"), changed("bills", "604800000")]);
    assert_eq!(back.code(0).json(), expected);
    let kept = setting(&broker.run(&describe), "max.message.bytes");
    assert_eq!(kept["value"], "5000000");
    let all = broker.run(&[&describe[..], &["--configs"]].concat());
    assert_eq!(setting(&all, "cleanup.policy")["value"], "delete");
}

#[test]
fn a_change_that_cannot_be_made_says_why() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    let alter = |more: &[&str]| broker.run(&[&["topic", "alter"], more].concat());
    let unknown = alter(&["orders", "-d", "retention.mss", "-q"]);
    unknown.code(3).err(
        "error: topics have no setting \"retention.mss\"\n  hint: did you mean retention.ms?\n",
    );
    let span = alter(&["orders", "-c", "retention.ms=7d", "-o", "json"]);
    assert_eq!(span.code(0).json()[0]["new"], "604800000");
    let no_span = alter(&["orders", "-c", "retention.ms=soon"]);
    no_span
        .code(1)
        .says("INVALID_CONFIG (40): Invalid value \"soon\"");
    let tiered = alter(&["orders", "-c", "remote.storage.enable=true", "--dry-run"]);
    tiered.code(1).says("remote.url");
    let partly = alter(&["oders", "orders", "-c", "segment.ms=5000", "-o", "json"]);
    partly.code(1).says("did you mean \"orders\"?");
    assert_eq!(partly.json()[0]["status"], "failed");
    assert_eq!(
        partly.json()[0]["error"]["name"],
        "UNKNOWN_TOPIC_OR_PARTITION"
    );
    assert_eq!(partly.json()[1]["status"], "changed");
    alter(&["orders"]).code(2).says("--config");
    let twice = alter(&["orders", "-c", "segment.ms=5", "-d", "segment.ms"]);
    twice.code(2).says("\"segment.ms\" is named twice");
    let strange = alter(&["\u{1b}[2J", "-c", "segment.ms=5"]);
    assert!(!strange.err.contains('\u{1b}'), "{strange:?}");
    assert_eq!(strange.code, Some(1), "{strange:?}");
}

#[test]
fn topics_get_more_partitions_and_never_fewer() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    let add = |more: &[&str]| broker.run(&[&["topic", "add-partitions"], more].concat());
    let tried = add(&["orders", "--to", "3", "--dry-run"]);
    tried.code(0).says("most keys belong to other partitions");
    tried.out("TOPIC   BEFORE  PARTITIONS  STATUS\norders       1           3  would be added\n");
    let added = add(&["orders", "--to", "3"]);
    added.code(0).says("from now on");
    added.out("TOPIC   BEFORE  PARTITIONS  STATUS\norders       1           3  added\n");
    let same = add(&["orders", "--to", "3", "-o", "json"]);
    let unchanged =
        json!({"topic": "orders", "partitions_before": 3, "partitions": 3, "status": "unchanged"});
    assert_eq!(same.code(0).err("").json(), unchanged);
    assert_eq!(
        add(&["orders", "--add", "2", "-o", "json"]).json()["partitions"],
        5
    );
    let fewer = add(&["orders", "--to", "2"]);
    fewer.code(1).out("").err(
        "error: topic \"orders\" has 5 partitions, which cannot be reduced to 2\n  \
         hint: the partition count cannot be reduced; create a new topic with fewer partitions\n",
    );
    add(&["orders", "--to", "2000000000"])
        .code(1)
        .says("at most");
    add(&["oders", "--add", "1"])
        .code(3)
        .says("did you mean \"orders\"?");
    add(&["orders"]).code(2);
    add(&["orders", "--add", "1", "--to", "9"]).code(2);
}

#[test]
fn a_compacted_topic_with_records_gets_partitions_only_after_confirmation() {
    let broker = Broker::start();
    let run = |line: &str, input| broker.run_with(&Vec::from_iter(line.split(' ')), input);
    run("topic create prices -p 1 -c cleanup.policy=compact", "").code(0);
    run("topic add-partitions prices --to 2", "").code(0);
    run("produce prices -K,", "tea,3\n").code(0);
    let file = "topics = [{ name = 'prices', partitions = 4 }]";
    for (line, input) in [
        ("topic add-partitions prices --to 3", ""),
        ("apply -", file),
    ] {
        run(line, input).code(2).says("keys of a compacted topic");
    }
    let added = run("topic add-partitions prices --to 3 --yes -o json", "");
    assert_eq!(added.code(0).json()["partitions_before"], 2);
    let applied = run("apply - --yes", file);
    assert!(
        applied.code(0).out.contains("3 -> 4, which remaps"),
        "{applied:?}"
    );
}

#[test]
fn internal_topics_are_not_created_and_are_deleted_only_on_request() {
    let broker = Broker::start();
    let run = |line: &str, input| broker.run_with(&Vec::from_iter(line.split(' ')), input);
    run("topic create orders", "").code(0);
    run("group seek g --topic orders --to end --execute", "").code(0);
    for name in [
        "__transaction_state",
        "__share_group_state",
        "__tree",
        "__consumer_offsets",
    ] {
        run(&format!("topic create {name}"), "")
            .code(1)
            .says("is internal");
        let file = format!("topics = [{{ name = '{name}' }}]");
        broker
            .run_with(&["apply", "-"], &file)
            .code(1)
            .says("is internal");
    }
    run("topic create __consumer_offsets --if-not-exists", "").code(0);
    let delete = "topic delete orders __consumer_offsets --yes";
    run(delete, "").code(1).says("nothing was deleted");
    run("apply - --prune --yes", "topics = [{ name = 'orders' }]").code(0);
    run("group seek g --export", "").code(0).out("orders,0,0\n");
    run(&format!("{delete} --allow-internal"), "").code(0);
}

#[test]
fn records_are_counted_and_trimmed() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    broker
        .run_with(&["produce", "orders"], "1\n2\n3\n4\n5\n")
        .code(0);
    let offsets = broker.run(&["topic", "offsets", "orders", "--at", "-1h"]);
    offsets.code(0).says("AT-TIME is the first offset from ");
    offsets.out(
        "TOPIC   PARTITION  START  END  RECORDS  AT-TIME\norders          0      0    5        5        0\n",
    );
    let offsets = ["topic", "offsets", "orders", "-o", "json"];
    let later = broker.run(&[&offsets[..], &["--at", "2100-01-01"]].concat());
    let row = |start: i64| json!([{"topic": "orders", "partition": 0, "start_offset": start, "end_offset": 5, "records": 5 - start, "offset_at": null}]);
    assert_eq!(later.code(0).json(), row(0));
    broker
        .run(&["topic", "offsets", "orders", "-p", "7"])
        .code(3);

    let trim = |more: &[&str]| broker.run(&[&["topic", "trim", "orders"], more].concat());
    trim(&["--before", "2"])
        .code(2)
        .says("pass --yes to confirm");
    let tried = trim(&["--before", "2", "--dry-run"]);
    tried.code(0).err("").out(
        "TOPIC   PARTITION  RECORDS  START  END  STATUS\n\
         orders          0        2      2    5  would be deleted\n",
    );
    assert_eq!(broker.run(&offsets).json(), row(0));
    let trimmed = trim(&["--before", "2", "-y", "-o", "json"]);
    let expected = json!([{
        "topic": "orders", "partition": 0, "records": 2, "start_offset": 2, "end_offset": 5, "status": "trimmed", "error": null
    }]);
    assert_eq!(trimmed.code(0).err("").json(), expected);
    assert_eq!(broker.run(&offsets).json(), row(2));
    let old = trim(&["--before", "-1h", "-y"]);
    old.code(0).says("there is nothing to delete");
    trim(&["--before", "9", "-y"])
        .code(3)
        .says("offset 9 is beyond the end offset, 5");
    trim(&["--before", "soon", "-y"]).code(2).says("2026-12-17");
    trim(&["--before", "2100-01-01", "-y"]).code(0);
    assert_eq!(broker.run(&offsets).json(), row(5));

    broker
        .run(&["topic", "add-partitions", "orders", "--to", "2"])
        .code(0);
    trim(&["--before", "1", "-y"])
        .code(2)
        .says("select the partition with -p N");
    let compact = ["-c", "cleanup.policy=compact"];
    broker
        .run(&[&["topic", "create", "prices"], &compact[..]].concat())
        .code(0);
    let kept = broker.run(&["topic", "trim", "prices", "--before", "end", "-y"]);
    kept.code(1).says("keeps the latest record of each key");
    broker
        .run(&["consume", "orders", "-g", "readers", "-e"])
        .code(0);
    let internal = broker.run(&[
        "topic",
        "trim",
        "__consumer_offsets",
        "--before",
        "end",
        "-y",
    ]);
    internal.code(1).says("brokers need its records");
    let internal = broker.run(&[
        "topic",
        "add-partitions",
        "__consumer_offsets",
        "--add",
        "1",
    ]);
    internal.code(1).says("is internal");
    let offsets = ["topic", "alter", "__consumer_offsets"];
    let internal = broker.run(&[&offsets[..], &["-d", "cleanup.policy"]].concat());
    internal.code(1).says("could lose records");
    for setting in ["cleanup.policy=compact,delete", "retention.ms=1s"] {
        let internal = broker.run(&[&offsets[..], &["-c", setting]].concat());
        internal.code(1).says("could lose records");
    }
    let internal = broker.run(&[&offsets[..], &["-c", "segment.bytes=1048576"]].concat());
    internal.code(0);
}

#[test]
fn a_topic_that_is_gone_meanwhile_is_an_error_at_once() {
    let broker = Broker::start();
    let hour = Duration::from_secs(3600);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        // A retry would last an hour, so the test would hang.
        let client = Client::builder([broker.addr.as_str()]).retry(RetryPolicy::until(hour));
        let admin = client.connect().await.expect("it is there").admin();
        let is_gone = |error: AdminError| {
            let unknown = matches!(
                error,
                AdminError::Metadata(MetadataError::UnknownTopic { .. })
            );
            assert!(unknown, "{error}");
        };
        is_gone(admin.describe_topic_configs("gone").await.unwrap_err());
        let changes = BTreeMap::from([("segment.ms".to_owned(), None)]);
        is_gone(
            admin
                .alter_topic_configs("gone", &changes, false)
                .await
                .unwrap_err(),
        );
        is_gone(admin.create_partitions("gone", 3, false).await.unwrap_err());
        let before = BTreeMap::from([(0, 1)]);
        is_gone(admin.delete_records("gone", &before).await.unwrap_err());
    });
}

#[test]
fn a_broker_that_does_not_answer_ends_in_time_or_with_an_interrupt() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let listener = socket.listen(8).expect("it listens");
        let addr = listener.local_addr().expect("an address").to_string();
        let start = |line: &[&str]| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
            let piped = std::process::Stdio::piped;
            command.args(["--brokers", &addr]).args(line);
            command
                .stdout(piped())
                .stderr(piped())
                .spawn()
                .expect("logctl runs")
        };
        for line in [&["topic", "list"][..], &["topic", "offsets", "orders"]] {
            let child = start(&[line, &["--timeout", "200ms"]].concat());
            let ended = CommandOutput::wait(child, line);
            ended
                .code(5)
                .out("")
                .says("hint: increase --timeout to wait longer\n");
        }
        let _held = (listener.accept().await, listener.accept().await);
        let line = [
            "topic",
            "alter",
            "orders",
            "-d",
            "retention.ms",
            "--timeout",
            "50s",
        ];
        let child = start(&line);
        let _silent = listener.accept().await.expect("a connection");
        crate::everyday::signal(&child, "-INT");
        let ended = CommandOutput::wait(child, &line);
        ended
            .code(130)
            .says("interrupted; the change may still have been applied");
    });
}

#[test]
fn a_leader_that_hangs_leaves_time_to_ask_the_next_one() {
    let is_replaced = Arc::new(AtomicBool::new(false));
    let replaced_flag = Arc::clone(&is_replaced);
    let former = Stub::start(move |_, _| {
        replaced_flag.store(true, Ordering::SeqCst);
        StubAction::Hang
    });
    let broker = Stub::start(move |request, own| match request {
        Request::Metadata(_) => {
            let is_replaced = is_replaced.load(Ordering::SeqCst);
            let leader = if is_replaced { 1 } else { 2 };
            StubAction::Respond(metadata(&[own, &former.address], Some("t"), &[leader]).into())
        }
        Request::ListOffsets(_) => {
            let partitions = vec![message!(ListOffsetsPartitionResponse { offset: 7 })];
            let topic = message!(ListOffsetsTopicResponse {
                name: "t".into(),
                partitions,
            });
            let topics = vec![topic];
            StubAction::Respond(message!(ListOffsetsResponse { topics }).into())
        }
        _ => StubAction::Default,
    });
    let line = ["topic", "offsets", "t", "--brokers"];
    let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
    command.args(line).arg(&broker.address);
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let ended = CommandOutput::wait(output.spawn().expect("logctl runs"), &line);
    assert!(ended.code(0).out.contains(" 7 "), "{ended:?}");
}

#[test]
fn three_brokers_share_the_work() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    let healthy = ["cluster", "health", "--wait", "healthy", "--timeout", "60s"];
    cluster.run(&healthy).code(0);
    let two = cluster.run(&["topic", "create", "pairs", "-r", "2"]);
    two.code(0).says("3 tolerates one failure");
    let three = cluster.run(&["topic", "create", "orders", "-r", "3", "-p", "3"]);
    three.code(0).err("");

    cluster
        .run(&["topic", "add-partitions", "orders", "--to", "6"])
        .code(0);
    // It stores a record in each partition before it measures.
    let load = [
        "bench",
        "produce",
        "orders",
        "--records",
        "50",
        "--size",
        "1000",
    ];
    cluster.run(&load).code(0);
    for partition in ["0", "5"] {
        let offsets = cluster.run(&["topic", "offsets", "orders", "-p", partition, "-o", "json"]);
        assert!(
            offsets.code(0).json()[0]["records"].as_i64() > Some(0),
            "{offsets:?}"
        );
    }
    let altered = ["topic", "alter", "orders", "-c", "segment.bytes=1048576"];
    cluster.run(&altered).code(0).err("");
    let described = cluster.run(&["topic", "describe", "orders", "-o", "json"]);
    assert_eq!(setting(&described, "segment.bytes")["value"], "1048576");
    let topic = &described.json()[0];
    let bytes = |name: &str| topic[name].as_u64().expect("a size");
    assert!(bytes("disk_bytes") >= bytes("size_bytes"), "{topic:#}");
    assert_eq!(topic["partitions"].as_array().expect("partitions").len(), 6);

    let trimmed = cluster.run(&[
        "topic", "trim", "orders", "--before", "end", "-y", "-o", "json",
    ]);
    let rows = trimmed.code(0).json();
    for row in rows.as_array().expect("rows") {
        assert_eq!(row["start_offset"], row["end_offset"], "{row:#}");
    }
    let sizes = cluster.run(&["topic", "list", "--sizes"]);
    let headers = "TOPIC   PARTITIONS  REPLICAS";
    assert!(sizes.code(0).err("").out.starts_with(headers), "{sizes:?}");
    assert!(sizes.out.contains("DISK-USE"), "{sizes:?}");

    let fewer = cluster.run(&["partition", "move", "orders/0", "--to", "1,2"]);
    fewer.code(0).says("offline when either replica fails");
    cluster.dev(&["kill", "3"]).code(0);
    // Until the others have noticed, a leader may be missing; the rest is shown all the same.
    let alone = cluster.run(&["topic", "describe", "pairs"]);
    assert!(alone.out.contains("\nTOPIC  SETTING"), "{alone:?}");
}

#[test]
fn a_topic_takes_the_settings_of_kafka_3_later_too() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(&Vec::from_iter(line.split(' ')));
    run("topic create orders -p 1").code(0);
    for setting in [
        "message.format.version=2.8-IV1",
        "message.downconversion.enable=false",
        "message.timestamp.difference.max.ms=60000",
    ] {
        run(&format!("topic alter orders -c {setting}")).code(0);
        let (name, value) = setting.split_once('=').unwrap();
        assert!(
            run(&format!("topic alter orders -d {name}"))
                .code(0)
                .out
                .contains(value)
        );
    }
}
