//! `logctl group`: resetting offsets, checking lag and deleting groups, on one broker and on three.

use std::io::{BufRead, BufReader};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::{CommandOutput, DEADLINE};
use crate::console;
use crate::everyday::signal;

/// Ten records in one partition, of which `readers` has read four.
fn read_in_part() -> Broker {
    let broker = Broker::start();
    broker.run(&["topic", "create", "orders"]).code(0);
    let lines: String = (0..10).map(|n| format!("{n}\n")).collect();
    broker.run_with(&["produce", "orders"], &lines).code(0);
    let read = ["consume", "orders", "-g", "readers", "-n", "4", "-q"];
    broker.run(&read).code(0).out("0\n1\n2\n3\n");
    broker
}

fn committed(broker: &Broker, group: &str) -> Value {
    let shown = broker.run(&["group", "describe", group, "-o", "json"]);
    shown.code(0).json()[0]["partitions"][0]["committed_offset"].clone()
}

#[test]
fn a_unix_time_is_not_taken_for_an_offset() {
    let broker = read_in_part();
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time");
    let seconds = now.as_secs() - 3600;
    for number in [seconds, seconds * 1000] {
        let advice = format!("write @{number}");
        for (line, code) in [
            ("group seek readers --execute --to", 2),
            ("consume orders -e --until", 2),
            ("consume orders -e --offset", 3),
            ("topic trim orders -y --before", 3),
        ] {
            let line = format!("{line} {number}");
            let refused = broker.run(&Vec::from_iter(line.split(' ')));
            refused.code(code).says(&advice);
        }
        for path in [
            "/groups/reset?id=readers&to=",
            "/topics/orders/records?from=",
        ] {
            let page = console::get(&broker, &format!("{path}{number}"));
            assert!(
                page.status == 400 && page.body.contains(&advice),
                "{page:?}"
            );
        }
    }
    assert_eq!(committed(&broker, "readers"), 4);
    let seek = |to: &str| broker.run(&["group", "seek", "readers", "--execute", "--to", to]);
    seek(&format!("@{seconds}000000"))
        .code(2)
        .says("seconds or milliseconds");
    seek("17.12.26").code(2).says("four digits");
    seek("1969-12-31T23:59:59.999Z").code(0);
    assert_eq!(committed(&broker, "readers"), 0);
}

#[test]
fn offsets_are_reset_only_with_execute() {
    let broker = read_in_part();
    let seek = |more: &[&str]| broker.run(&[&["group", "seek", "readers"], more].concat());
    let headers = "TOPIC   PARTITION  COMMITTED  NEW  SKIPPED  REPEATED  NOTE\n";
    for (to, row) in [
        ("start", "    0        0         4  -"),
        ("end", "   10        6         0  -"),
        ("+3", "    7        3         0  -"),
        ("-3", "    1        0         3  -"),
        ("6", "    6        2         0  -"),
        (
            "-9",
            "    0        0         4  the log begins at 0, -5 is not there",
        ),
        (
            "99",
            "   10        6         0  the log ends at 10, 99 is not there yet",
        ),
    ] {
        let shown = seek(&["--to", to]);
        shown
            .code(0)
            .err("nothing was changed; pass --execute to commit these offsets\n");
        let row = format!("{headers}orders          0          4{}\n", row);
        shown.out(&row);
    }
    assert_eq!(committed(&broker, "readers"), 4);

    let moved = seek(&["--to", "-1", "--execute", "-o", "json"]);
    moved
        .code(0)
        .err("moved group \"readers\" in 1 partition\n");
    let row = json!({
        "topic": "orders", "partition": 0, "committed_offset": 4, "new_offset": 3, "skipped": 0, "repeated": 1,
        "status": "moved", "note": null
    });
    assert_eq!(
        moved.json(),
        json!({"group": "readers", "partitions": [row]})
    );
    let read = ["consume", "orders", "-g", "readers", "-n", "2", "-q"];
    broker.run(&read).code(0).out("3\n4\n");

    let old = seek(&["--to", "2001-02-03 04:05", "--execute"]);
    old.code(0)
        .says("to the first records from 2001-02-03 04:05:00");
    assert_eq!(committed(&broker, "readers"), 0);
    let new = seek(&["--to", "now"]);
    assert!(new.code(0).out.contains("all records are older"), "{new:?}");
    seek(&[]).code(2).says("--to <WHERE>");
    seek(&["--to", "soon"]).code(2).says("2026-12-17");
    seek(&["--to", "end", "--to-group", "x"]).code(2);
}

#[test]
fn offsets_are_taken_from_groups_and_files() {
    let broker = read_in_part();
    let copied = ["group", "seek", "copies", "--to-group", "readers"];
    let shown = broker.run(&copied);
    shown.code(0).says("group \"copies\" does not exist yet");
    broker.run(&["group", "describe", "copies"]).code(3);
    broker.run(&[&copied[..], &["--execute"]].concat()).code(0);
    assert_eq!(committed(&broker, "copies"), 4);

    let saved = broker.run(&["group", "seek", "readers", "--export"]);
    saved.code(0).err("").out("orders,0,4\n");
    let described = broker.run(&["group", "describe", "readers", "-o", "json"]);
    let exported = broker.run(&["group", "seek", "readers", "--export", "-o", "json"]);
    let ahead = broker.run(&["group", "seek", "readers", "--to", "+1", "--export"]);
    ahead.code(0).out("orders,0,5\n");
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("offsets");
    let path = file.to_str().expect("UTF-8");
    for text in [&saved.out, &described.out, &exported.out] {
        let moved = ["group", "seek", "readers", "--to", "end", "--execute"];
        broker.run(&moved).code(0);
        std::fs::write(&file, text).expect("a file");
        let back = ["group", "seek", "readers", "--to-file", path, "--execute"];
        broker.run(&back).code(0);
        assert_eq!(committed(&broker, "readers"), 4, "from {text}");
    }
    let stdin = ["group", "seek", "third", "--to-file", "-", "--execute"];
    let several = "third,orders,0,7\nreaders,orders,0,1\n";
    broker.run_with(&stdin, several).code(0);
    assert_eq!(committed(&broker, "third"), 7);
    broker.run_with(&stdin, "orders;0;6\n").code(0);
    assert_eq!(committed(&broker, "third"), 6);
    broker
        .run_with(&stdin, "orders,0,x\n")
        .code(2)
        .says("line 1: ");
    let misspelt = "orders,0,5\nordres,0,1\n";
    let strict = [&stdin[..], &["--strict"]].concat();
    for line in [&stdin[..], &strict] {
        broker.run_with(line, misspelt).code(3).says("ordres/0");
    }
    assert_eq!(committed(&broker, "third"), 6);
    broker
        .run_with(&[&stdin[..], &["--skip-unknown"]].concat(), misspelt)
        .code(0)
        .says("did you mean \"orders\"?");
    assert_eq!(committed(&broker, "third"), 5);
    let utf16 = format!("\u{feff}{misspelt}");
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, utf16).expect("a file");
    let export = broker.run(&[
        "group",
        "seek",
        "third",
        "--to-file",
        path,
        "--export",
        "--skip-unknown",
    ]);
    export.code(0).out("orders,0,5\n").says("warning: ordres/0");
    let absent = ["group", "seek", "third", "--to-file", "/nowhere/at-all"];
    broker.run(&absent).code(3).says("cannot read");
    let unknown_group = broker.run(&["group", "seek", "third", "--to-group", "reader"]);
    unknown_group.code(3).says("did you mean \"readers\"?");
}

#[test]
fn a_group_with_members_is_left_alone() {
    let broker = read_in_part();
    let child = broker.spawn(&["consume", "orders", "-g", "readers", "--offset", "end"]);
    let begun = Instant::now();
    while !broker
        .run(&["group", "list", "--state", "stable"])
        .out
        .contains("readers")
    {
        assert!(begun.elapsed() < DEADLINE, "nobody joins");
    }
    let who = "group \"readers\" is in use, 1 member: logctl at 127.0.0.1";
    let seek = ["group", "seek", "readers", "--to", "start"];
    broker.run(&seek).code(0).says(who);
    for refused in [
        &["group", "seek", "readers", "--to", "start", "--execute"][..],
        &["group", "delete", "readers", "-y"],
    ] {
        let refused = broker.run(refused);
        refused.code(1).out("").err(&format!(
            "error: {who}\n  hint: stop the consumers first; a crashed member is removed after its session timeout\n"
        ));
    }
    let offsets = [
        "group",
        "delete-offsets",
        "readers",
        "--topic",
        "orders",
        "-y",
    ];
    let kept = broker.run(&offsets);
    assert!(kept.code(1).out.contains("failed"), "{kept:?}");
    kept.says("GROUP_SUBSCRIBED_TO_TOPIC")
        .says("stop them first");
    signal(&child, "-INT");
    CommandOutput::wait(child, &["consume"]).code(130);
    broker.run(&[&seek[..], &["--execute"]].concat()).code(0);
}

#[test]
fn scripts_learn_how_far_a_group_is_behind() {
    let broker = read_in_part();
    let shown = broker.run(&["group", "lag", "readers"]);
    let table = "GROUP    STATE  MEMBERS  LAG  UNCOMMITTED  MAX-LAG      LAG-SECONDS\n\
                 readers  Empty        0    6            0  orders/0: 6  ";
    assert!(shown.code(0).err("").out.starts_with(table), "{shown:?}");
    broker
        .run(&["group", "lag", "readers", "--fail-above", "6"])
        .code(0)
        .err("");
    let above = [
        "group",
        "lag",
        "nobody",
        "readers",
        "--fail-above",
        "5",
        "-o",
        "json",
    ];
    let above = broker.run(&above);
    above
        .code(6)
        .says("group \"readers\" is 6 records behind, and the limit is 5");
    above.says("group \"nobody\" does not exist");
    let seconds = above.json()[0]["lag_seconds"].as_u64().expect("a lag");
    let furthest = json!({"topic": "orders", "partition": 0, "lag": 6});
    let expected = json!([{
        "group": "readers", "state": "Empty", "members": 0, "lag": 6, "uncommitted_lag": 0, "furthest": furthest,
        "unknown_partitions": 0, "lag_seconds": seconds, "deleted_unread": 0
    }]);
    assert_eq!(above.json(), expected);
    broker
        .run(&["group", "lag", "nobody", "--fail-above", "5"])
        .code(3);
}

#[test]
fn groups_and_offsets_are_deleted_after_a_yes() {
    let broker = read_in_part();
    for group in ["other", "evil\u{1b}[2J"] {
        let copy = ["group", "seek", group, "--to-group", "readers", "--execute"];
        let copied = broker.run(&copy);
        assert!(!copied.code(0).err.contains('\u{1b}'), "{copied:?}");
    }
    broker
        .run(&["group", "delete", "other"])
        .code(2)
        .says("--yes");
    let missing = broker.run(&["group", "delete", "other", "reader", "-y"]);
    missing.code(3).out("").says("did you mean \"readers\"?");
    let evil = broker.run(&["group", "delete", "evil\u{1b}[2J", "other", "-y"]);
    evil.code(0)
        .err("")
        .out("GROUP          STATUS\nevil\\u{1b}[2J  deleted\nother          deleted\n");

    let offsets = ["group", "delete-offsets", "readers"];
    broker.run(&offsets).code(2).says("--topic or --partition");
    let wrong = broker.run(&[&offsets[..], &["--partition", "orders/1", "-y"]].concat());
    wrong
        .code(3)
        .says("has no committed offsets for partition \"orders/1\"");
    let gone = broker.run(&[&offsets[..], &["--topic", "orders", "-y", "-o", "json"]].concat());
    let row =
        json!({"topic": "orders", "partition": 0, "committed_offset": 4, "status": "deleted"});
    assert_eq!(gone.code(0).json(), json!([row]));
    let nothing = broker.run(&["group", "seek", "readers", "--to", "start"]);
    nothing
        .code(3)
        .says("has no committed offsets")
        .says("--topic");
    let named = [
        "group", "seek", "readers", "--to", "end", "--topic", "orders",
    ];
    let named = broker.run(&named);
    assert!(
        named
            .code(0)
            .out
            .contains("orders          0          -   10"),
        "{named:?}"
    );

    let deleted = broker.run(&["group", "rm", "readers", "-y", "-o", "json"]);
    let expected = json!([{"group": "readers", "status": "deleted", "error": null}]);
    assert_eq!(deleted.code(0).json(), expected);
    broker.run(&["group", "list"]).code(0).says("no groups");
}

#[test]
fn a_watched_group_is_shown_again_when_it_changes() {
    let broker = read_in_part();
    let mut child = broker.spawn(&["group", "describe", "readers", "--watch", "-q"]);
    let mut lines = BufReader::new(child.stdout.take().expect("its stdout")).lines();
    let mut until = |part: &str| {
        let mut lines = lines.by_ref().map(|line| line.expect("a line"));
        assert!(lines.any(|line| line.contains(part)), "{part} in vain");
    };
    until("orders          0          4   10    6");
    let seek = ["group", "seek", "readers", "--to", "end", "--execute"];
    broker.run(&seek).code(0);
    until("orders          0         10   10    0");
    signal(&child, "-INT");
    CommandOutput::wait(child, &["group", "describe"])
        .code(130)
        .err("");
}

#[test]
fn groups_move_on_when_their_coordinator_is_gone() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    let topic = ["topic", "create", "orders", "gone", "-p", "2", "-r", "3"];
    cluster.run(&topic).code(0);
    let seek = |more: &[&str]| cluster.run(&[&["group", "seek", "readers"], more].concat());
    let begin = [
        "--to",
        "start",
        "--topic",
        "orders",
        "--topic",
        "gone",
        "--execute",
    ];
    seek(&begin)
        .code(0)
        .says("moved group \"readers\" in 4 partitions");
    cluster
        .run(&["group", "lag", "readers", "--fail-above", "0"])
        .code(0);

    let shown = cluster.run(&["group", "describe", "readers", "-o", "json"]);
    let coordinator = shown.code(0).json()[0]["coordinator"].clone();
    let port = coordinator
        .as_str()
        .and_then(|at| at.rsplit(':').next()?.parse::<u16>().ok());
    let node = port.expect("a port") - cluster.base_port + 1;
    cluster.run(&["topic", "delete", "gone", "-y"]).code(0);
    cluster.dev(&["kill", &node.to_string()]).code(0);

    let moved = seek(&["--to", "0", "--topic", "orders", "--execute"]);
    moved
        .code(0)
        .says("moved group \"readers\" in 2 partitions");
    let stale = "orders,0,0\ngone,0,0\n";
    let file = cluster.folder.path().join("offsets");
    std::fs::write(&file, stale).expect("a file");
    let left = seek(&[
        "--to-file",
        file.to_str().expect("UTF-8"),
        "--execute",
        "--skip-unknown",
    ]);
    assert!(
        left.code(0).out.contains("left out: does not exist"),
        "{left:?}"
    );
    let offsets = [
        "group",
        "delete-offsets",
        "readers",
        "--partition",
        "orders/1",
        "-y",
    ];
    cluster.run(&offsets).code(0);
    cluster.run(&["group", "delete", "readers", "-y"]).code(0);
    cluster.run(&["group", "delete", "readers", "-y"]).code(3);
}

#[test]
fn kafka_tool_spellings_work() {
    let broker = Broker::start();
    let create = [
        "topic",
        "create",
        "orders",
        "-p",
        "1",
        "--replication-factor",
        "1",
        "-b",
        &broker.addr,
    ];
    broker.run(&create).code(0);
    broker
        .run_with(
            &["produce", "orders", "--bootstrap-server", &broker.addr],
            "a\nb\n",
        )
        .code(0);
    broker
        .run(&["consume", "orders", "--from-beginning", "-e", "-g", "g"])
        .code(0)
        .out("a\nb\n");
    for (flag, offset) in [("--to-earliest", 0), ("--to-latest", 2)] {
        broker
            .run(&["group", "reset-offsets", "g", flag, "--execute"])
            .code(0);
        assert_eq!(committed(&broker, "g"), offset);
    }
}
