//! `logctl consume` and `logctl tail`: start and end positions, and output formats.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::CommandOutput;

fn with_numbers(partitions: &str) -> Broker {
    let broker = Broker::start();
    broker
        .run(&["topic", "create", "numbers", "-p", partitions])
        .code(0);
    broker
        .run_with(&["produce", "numbers", "-p", "0"], "0\n1\n2\n3\n4\n")
        .code(0);
    broker
}

#[test]
fn reading_ends_at_the_until_position() {
    let broker = with_numbers("2");
    let read = |line: &[&str]| broker.run(&[&["consume", "numbers", "-q"], line].concat());
    read(&["--until", "end"]).code(0).out("0\n1\n2\n3\n4\n");
    read(&["-p", "0", "--until", "2"]).code(0).out("0\n1\n");
    read(&["--until", "-2"]).code(0).out("0\n1\n2\n");
    read(&["--until", "3", "-e"]).code(0).out("0\n1\n2\n");
    read(&["--until", "-1h"]).code(0).out("");
    read(&["--until", "now"]).code(0).out("0\n1\n2\n3\n4\n");
    let by_time = broker.run(&["consume", "numbers", "--until", "2026-12-17 10:00"]);
    by_time.code(0).says("until 2026-12-17 10:00:00");
    read(&["--until", "soon"]).code(2).says("2026-12-17");
    read(&["--until", "end", "-g", "readers"]).code(2);

    // The command waits for an end offset that the log has not reached yet.
    let mut child = broker.spawn(&["consume", "numbers", "-p", "0", "--until", "6"]);
    let mut out = BufReader::new(child.stdout.take().expect("its stdout"));
    let mut line = String::new();
    while line != "0\n1\n2\n3\n4\n" {
        assert_ne!(out.read_line(&mut line).expect("a line"), 0, "{line:?}");
    }
    broker
        .run_with(&["produce", "numbers", "-p", "0"], "5\n6\n")
        .code(0);
    out.read_line(&mut line).expect("a line");
    CommandOutput::wait(child, &["consume"])
        .code(0)
        .err("read 6 records\n");
    assert!(line.ends_with("4\n5\n"), "{line:?}");
}

#[test]
fn tail_begins_with_the_last_records_and_goes_on() {
    let broker = with_numbers("3");
    broker
        .run_with(&["produce", "numbers", "-p", "2"], "5\n6\n")
        .code(0);
    let last = broker.run(&["tail", "numbers", "-n", "3", "-e"]);
    last.code(0).out("4\n5\n6\n").err("read 3 records\n");
    let all = broker.run(&["tail", "numbers", "-e", "-o", "json"]);
    assert_eq!(all.code(0).out.lines().count(), 7);
    broker
        .run(&["tail", "numbers", "-n0", "-e"])
        .code(0)
        .out("");

    let mut child = broker.spawn(&["tail", "numbers", "-n1"]);
    let mut out = child.stdout.take().expect("its stdout");
    let mut seen = [0; 2];
    out.read_exact(&mut seen).expect("the last record");
    assert_eq!(&seen, b"6\n");
    broker.run_with(&["produce", "numbers"], "7\n").code(0);
    out.read_exact(&mut seen).expect("what comes then");
    assert_eq!(&seen, b"7\n");
    // Nothing more comes: the closed pipe alone ends it.
    drop(out);
    CommandOutput::wait(child, &["tail"]).code(0).err("");

    broker
        .run(&["tail", "number"])
        .code(3)
        .says("did you mean \"numbers\"?");
    broker
        .run(&["tail", "-f", "numbers"])
        .code(2)
        .says("`logctl tail numbers` follows by itself");
}

#[test]
fn times_and_formats_are_readable() {
    let broker = with_numbers("2");
    let first = broker
        .run(&["consume", "numbers", "-n1", "-o", "json"])
        .code(0)
        .json();
    let time = first["timestamp"].as_str().expect("text");
    assert!(
        time.starts_with("20") && time.ends_with('Z') && time.len() == 24,
        "{time}"
    );
    assert!(first["timestamp_ms"].is_i64());
    let shown = broker.run(&["consume", "numbers", "-n1", "-f", "%d|%T\\n"]);
    let (date, number) = shown.code(0).out.trim().split_once('|').expect("both");
    assert_eq!(number, first["timestamp_ms"].to_string());
    assert!(date.starts_with("20") && date.contains(':'), "{date}");

    broker
        .run(&["consume", "numbers", "-f", "json"])
        .code(2)
        .says("-o json");
    let outside = broker.run(&["consume", "numbers", "-e", "--offset", "3"]);
    outside
        .code(3)
        .says("numbers/1: offset 3 is outside")
        .says("hint: -p 0 ");
}

#[test]
fn a_spreadsheet_gets_text_and_no_formulas() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "cells"]).code(0);
    broker
        .run_with(&["produce", "cells", "-K:"], "k:=1+1\n-5:a,\"b\"\n")
        .code(0);
    let table = broker.run(&["consume", "cells", "-e", "-o", "csv", "-q"]);
    let rows: Vec<&str> = table.code(0).err("").out.lines().collect();
    assert_eq!(
        rows[0],
        "topic,partition,offset,timestamp,key,value,headers"
    );
    assert!(
        rows[1].starts_with("cells,0,0,20") && rows[1].ends_with("Z,k,'=1+1,"),
        "{rows:?}"
    );
    assert!(rows[2].ends_with("Z,'-5,\"a,\"\"b\"\"\","), "{rows:?}");
    let tail = broker.run(&["tail", "cells", "-e", "-n1", "-o", "csv", "-q"]);
    assert_eq!(
        tail.code(0).out.lines().collect::<Vec<_>>(),
        [rows[0], rows[2]]
    );
    broker
        .run(&["topic", "list", "-o", "csv"])
        .code(2)
        .says("-o json");
}

/// A command on a terminal, which `script` of util-linux provides.
pub fn terminal(broker: &Broker, line: &str) -> Command {
    let logctl = env!("CARGO_BIN_EXE_logctl");
    let mut command = Command::new("script");
    // The shell survives Ctrl-\, as an interactive one does.
    command.args([
        "-qec",
        &format!("trap : QUIT; {logctl} {line}"),
        "/dev/null",
    ]);
    command
        .env("LOGCTL_BROKERS", &broker.addr)
        .env("SHELL", "/bin/sh");
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// The output of a command on a terminal.
fn on_terminal(broker: &Broker, line: &str) -> String {
    let output = terminal(broker, line).output().expect("`script` runs");
    assert!(output.status.success(), "{output:?}");
    // A terminal ends lines with CRLF.
    String::from_utf8_lossy(&output.stdout).replace("\r\n", "\n")
}

#[test]
#[ignore = "needs script(1); run by `.ci/run shells`"]
fn what_users_stored_does_not_control_the_terminal() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "texts"]).code(0);
    let given = "k\u{7}:\u{1b}[2Jä\t\u{9b}1m\n";
    broker
        .run_with(&["produce", "texts", "-K:", "-H", "h=\u{1b}c"], given)
        .code(0);
    let format = "-f '%k|%v|%h\\n'";
    let shown = on_terminal(&broker, &format!("consume texts -e -q {format}"));
    assert_eq!(shown, "k\\u{7}|\\u{1b}[2Jä\t\\u{9b}1m|h=\\u{1b}c\n");
    for output in ["json", "csv"] {
        let shown = on_terminal(&broker, &format!("tail texts -e -q -o {output}"));
        let is_safe = |c: char| !c.is_control() || c == '\n' || c == '\t';
        assert!(
            shown.contains("[2Jä") && shown.chars().all(is_safe),
            "{shown:?}"
        );
    }
    let bytes = "k\u{7}|\u{1b}[2Jä\t\u{9b}1m|h=\u{1b}c\n";
    let raw = on_terminal(&broker, &format!("consume texts -e -q --raw {format}"));
    assert_eq!(raw, bytes);
    let piped = broker.run(&["consume", "texts", "-e", "-f", "%k|%v|%h\\n"]);
    piped.code(0).out(bytes);
}

#[test]
#[ignore = "needs script(1); run by `.ci/run shells`"]
fn waiting_and_retries_are_reported() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "quiet"]).code(0);
    let mut child = terminal(&broker, "consume quiet -n1")
        .spawn()
        .expect("`script` runs");
    let mut out = BufReader::new(child.stdout.take().expect("its stdout"));
    let mut line = String::new();
    out.read_line(&mut line).expect("a line");
    assert_eq!(line, "no records yet; waiting for some, Ctrl-C ends\r\n");
    broker.run_with(&["produce", "quiet"], "x\n").code(0);
    out.read_to_string(&mut line).expect("the rest");
    assert!(line.ends_with("x\r\nread 1 record\r\n"), "{line:?}");
    child.wait().expect("it ends");

    let mut child = broker.spawn(&["consume", "quiet", "--timeout", "5s"]);
    let mut line = String::new();
    let mut out = BufReader::new(child.stdout.take().expect("its stdout"));
    out.read_line(&mut line).expect("a record");
    broker.run(&["topic", "delete", "quiet", "-y"]).code(0);
    let ended = CommandOutput::wait(child, &["consume"]);
    ended
        .code(3)
        .says("topic \"quiet\" does not exist; trying again")
        .says("read 1 record\n");
    assert_eq!(line, "x\n");
}

#[test]
fn reading_to_the_end_skips_and_reports_leaderless_partitions() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    cluster
        .run(&["topic", "create", "spread", "-p", "3", "-r", "1"])
        .code(0);
    for partition in ["0", "1", "2"] {
        let one = ["produce", "spread", "-p", partition, "--tombstone", "-k"];
        cluster.run(&[&one[..], &["key"]].concat()).code(0);
    }
    cluster.dev(&["kill", "2"]).code(0);
    for command in [&["consume"][..], &["tail", "-n", "10"]] {
        let to_end = ["spread", "-e", "--timeout", "3s", "-f", "%p\\n"];
        let read = cluster.run(&[command, &to_end].concat());
        read.code(1)
            .says("1 partition without a leader not read: spread/");
        assert_eq!(read.out.lines().count(), 2, "{read:?}");
    }
}
