//! `logctl produce` with files and pipes in various encodings and formats.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;

use logd_proto::api::served::Request;
use logd_proto::messages::DescribeConfigsResponse;
use logd_proto::messages::describe_configs_response::DescribeConfigsResult;
use logd_proto::{ErrorCode, message};
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::CommandOutput;
use crate::everyday::signal;
use crate::stub::{Stub, StubAction};

/// A folder for files that a test stores.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().expect("a folder"))
    }

    fn add(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, bytes).expect("it is written");
        text(&path)
    }
}

fn text(path: &Path) -> String {
    path.to_str().expect("UTF-8").to_owned()
}

/// All records of a topic, in JSON.
fn stored(broker: &Broker, topic: &str) -> Vec<Value> {
    let read = broker.run(&["consume", topic, "-e", "-o", "json"]);
    let lines = read.code(0).out.lines();
    lines
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

fn values(broker: &Broker, topic: &str) -> Vec<Value> {
    let records = stored(broker, topic).into_iter();
    records.map(|mut record| record["value"].take()).collect()
}

/// A topic for this test alone, with one file stored in it.
fn from_file(broker: &Broker, topic: &str, file: &str, options: &[&str]) -> CommandOutput {
    broker.run(&["topic", "create", topic]).code(0);
    broker.run(&[&["produce", topic, "-f", file], options].concat())
}

#[test]
fn an_empty_value_or_a_tombstone_deletes_a_key() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "users"]).code(0);
    let given = "ann,1\nbob,\n";
    broker
        .run_with(&["produce", "users", "-ZK,"], given)
        .code(0);
    let gone = broker.run(&[
        "produce",
        "users",
        "-k",
        "ann",
        "--tombstone",
        "-H",
        "why=left",
    ]);
    gone.code(0).err("stored 1 record in users\n");
    broker
        .run_with(&["produce", "users", "-K,"], "cy,\n")
        .code(0);
    assert_eq!(
        values(&broker, "users"),
        [json!("1"), json!(null), json!(null), json!("")]
    );
    let ann = &stored(&broker, "users")[2];
    assert_eq!(ann["key"], "ann");
    assert_eq!(ann["headers"][0]["value"], "left");
    broker
        .run(&["produce", "users", "--tombstone"])
        .code(2)
        .says("--key");
}

#[test]
fn whole_files_are_records_and_come_back_byte_for_byte() {
    let (broker, files) = (Broker::start(), Files::new());
    broker.run(&["topic", "create", "files"]).code(0);
    let pretty = "{\r\n  \"a\": 1\r\n}\r\n";
    let json_file = files.add("a.json", pretty);
    let marked = files.add("b.json", format!("\u{feff}{pretty}"));
    let data: Vec<u8> = (0..=255).collect();
    let data_file = files.add("c.bin", &data);
    let empty = files.add("d", "");
    let line = [
        "produce", "files", "--whole", &json_file, &marked, &data_file, &empty,
    ];
    broker
        .run(&line)
        .code(0)
        .says("byte order mark")
        .says("stored 4 records in files");
    let read = stored(&broker, "files");
    assert_eq!([&read[0]["value"], &read[1]["value"]], [pretty, pretty]);
    assert_eq!(read[2]["value_encoding"], "base64");
    assert_eq!(read[3]["value"], "");

    let folder = text(files.0.path());
    for option in ["--whole", "-f"] {
        let refused = broker.run(&["produce", "files", option, &folder]);
        refused.code(2).says("is a directory").says("--whole");
    }
    let missing = text(&PathBuf::from(&folder).join("missing"));
    let refused = broker.run(&["produce", "files", "--whole", &json_file, &missing]);
    refused.code(3).says("missing");
    assert_eq!(stored(&broker, "files").len(), 4, "none of them was stored");
    let piped = broker.run_with(&["produce", "files", "--whole", "-"], "a\nb\n");
    piped.code(0);
    assert_eq!(values(&broker, "files")[4], "a\nb\n");
}

#[test]
fn the_topic_says_how_large_records_may_be() {
    let (broker, files) = (Broker::start(), Files::new());
    let large = [
        "topic",
        "create",
        "large",
        "-c",
        "max.message.bytes=5000000",
    ];
    broker.run(&large).code(0);
    let line = "x".repeat(3_000_000);
    let file = files.add("large", format!("{line}\n"));
    broker.run(&["produce", "large", "-f", &file]).code(0);
    broker.run(&["produce", "large", "--whole", &file]).code(0);
    assert_eq!(
        values(&broker, "large"),
        [json!(line), json!(format!("{line}\n"))]
    );

    broker.run(&["topic", "create", "usual"]).code(0);
    let refused = broker.run(&["produce", "usual", "--whole", &file]);
    refused
        .code(1)
        .says("record of 3000001 bytes")
        .says("max.message.bytes");
    let packed = [
        "produce",
        "usual",
        "-f",
        &file,
        "-z",
        "zstd",
        "--max-record-size",
        "4MiB",
    ];
    broker.run(&packed).code(0);
    let short = ["produce", "usual", "--max-record-size", "3"];
    let partly = broker.run_with(&short, "abc\nabcd\nab\n");
    partly
        .code(1)
        .says("stored 2 records")
        .says("line 2: record of 4 bytes, --max-record-size is 3");

    // Many lines that fit one by one, and not together.
    let small = ["topic", "create", "small", "-c", "max.message.bytes=1000"];
    broker.run(&small).code(0);
    let many = format!("{}\n", "y".repeat(300)).repeat(50);
    broker.run_with(&["produce", "small"], &many).code(0);
    assert_eq!(values(&broker, "small").len(), 50);
}

fn utf16(text: &str) -> Vec<u8> {
    let units = std::iter::once(0xFEFF).chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

#[test]
fn files_from_windows_and_spreadsheets_are_stored_as_people_mean_them() {
    let (broker, files) = (Broker::start(), Files::new());
    let table = "id;name\r\n1;Jürgen\r\n2;\r\n";
    let expected = [json!("id;name"), json!("1;Jürgen"), json!("2;")];
    let marked = files.add("marked.csv", format!("\u{feff}{table}"));
    let produced = from_file(&broker, "marked", &marked, &[]);
    produced
        .code(0)
        .says("byte order mark")
        .says("CRLF")
        .says("stored 3 records");
    assert_eq!(values(&broker, "marked"), expected);

    let wide = files.add("wide.txt", utf16(table));
    from_file(&broker, "wide", &wide, &[])
        .code(0)
        .says("UTF-16LE");
    assert_eq!(values(&broker, "wide"), expected);
    let cut = &utf16(table)[..21];
    let damaged = from_file(&broker, "cut", &files.add("cut.txt", cut), &[]);
    damaged.code(1).says("--exact");

    let old = files.add("old.csv", b"1;J\xFCrgen\r\n");
    from_file(&broker, "old", &old, &[])
        .code(0)
        .says("--encoding windows-1252");
    from_file(&broker, "named", &old, &["--encoding", "windows-1252"]).code(0);
    assert_eq!(values(&broker, "named"), ["1;Jürgen"]);

    // The same through a pipe, and with stdin redirected from a file.
    broker.run(&["topic", "create", "piped"]).code(0);
    broker
        .run_with(&["produce", "piped"], table)
        .code(0)
        .says("CRLF");
    let mut command = broker.command(&["produce", "piped", "-q"]);
    command.stdin(fs::File::open(&marked).expect("it is there"));
    CommandOutput::wait(command.spawn().expect("logctl runs"), &["produce"])
        .code(0)
        .err("");
    assert_eq!(
        values(&broker, "piped"),
        [&expected[..], &expected[..]].concat()
    );
}

#[test]
fn bytes_stay_as_they_are_where_nothing_says_otherwise() {
    let (broker, files) = (Broker::start(), Files::new());
    let mixed = files.add("mixed", "a\r\nb\nc\r\n");
    from_file(&broker, "mixed", &mixed, &[])
        .code(0)
        .says("CRLF");
    assert_eq!(values(&broker, "mixed"), ["a", "b", "c"]);
    let marked = files.add("marked", "\u{feff}a\r\n");
    let exact = from_file(&broker, "exact", &marked, &["--exact"]);
    exact.code(0).err("stored 1 record in exact\n");
    assert_eq!(values(&broker, "exact"), ["\u{feff}a\r"]);
    from_file(&broker, "none", &files.add("none", ""), &[])
        .code(0)
        .err("stored 0 records in none\n");
    from_file(&broker, "open", &files.add("open", "a\n\nb"), &[]).code(0);
    assert_eq!(values(&broker, "open"), ["a", "", "b"]);

    let leader = broker.run_with(&["produce", "open", "--acks", "1"], "c\n");
    leader.code(0).err("stored 1 record in open\n");
    broker
        .run(&["produce", "open", "--acks", "0"])
        .code(2)
        .says("acks=0 is not supported");
    broker
        .run(&["produce", "open", "-o", "csv"])
        .code(2)
        .says("-o csv is for records");
}

#[test]
fn a_row_of_a_spreadsheet_is_one_record_though_its_cells_have_lines() {
    let (broker, files) = (Broker::start(), Files::new());
    let table = "id,address\r\n1,\"Main St 1\nBerlin\"\r\n2,\"5\"\" pipe\"\r\n";
    let file = files.add("table.csv", table);
    let cut = from_file(&broker, "lines", &file, &[]);
    cut.code(0)
        .says("line 2 leaves a quotation mark open; --csv");
    from_file(&broker, "rows", &file, &["--csv"])
        .code(0)
        .says("stored 3 records");
    let rows = ["id,address", "1,\"Main St 1\nBerlin\"", "2,\"5\"\" pipe\""];
    assert_eq!(values(&broker, "rows"), rows);
    let open = broker.run_with(&["produce", "rows", "--csv"], "a\n1,\"b\nc\n");
    open.code(1)
        .says("stored 1 record in rows")
        .says("line 2: its quotation mark is never closed");
}

#[test]
fn an_interrupted_producer_does_not_wait_long_for_a_broker_that_says_nothing() {
    let (produce_sender, produce_requests) = mpsc::channel();
    let broker = Stub::start(move |request, _| match request {
        Request::Produce(_) => {
            produce_sender.send(()).expect("the test waits for it");
            StubAction::Hang
        }
        Request::DescribeConfigs(_) => {
            StubAction::Respond(DescribeConfigsResponse::default().into())
        }
        _ => StubAction::Default,
    });
    let line = ["produce", "t", "--brokers", &broker.address];
    let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
    command.args(line).stdin(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().expect("it runs");
    let mut stdin = child.stdin.take().expect("its stdin");
    stdin.write_all(b"1\n").expect("it reads");
    produce_requests.recv().expect("the record comes");
    signal(&child, "-TERM");
    let ended = CommandOutput::wait(child, &line);
    ended.code(5).says("line 1: the producer was closed before");
}

#[test]
fn a_producer_warns_of_unreadable_settings_unless_it_only_lacks_the_permission() {
    for (code, warns) in [
        (ErrorCode::TopicAuthorizationFailed, false),
        (ErrorCode::UnknownServerError, true),
    ] {
        let broker = Stub::start(move |request, _| match request {
            Request::DescribeConfigs(_) => {
                let results = vec![message!(DescribeConfigsResult {
                    error_code: code.code()
                })];
                StubAction::Respond(message!(DescribeConfigsResponse { results }).into())
            }
            _ => StubAction::Default,
        });
        let line = ["produce", "t", "--brokers", &broker.address];
        let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
        command.args(line).stdin(Stdio::null());
        let child = command.stderr(Stdio::piped()).spawn().expect("it runs");
        let ended = CommandOutput::wait(child, &line);
        let has_warning = ended
            .code(0)
            .err
            .contains("cannot read the topic's size limit");
        assert_eq!(has_warning, warns, "{ended:?}");
    }
}

#[test]
fn three_brokers_take_and_give_records_like_one() {
    let (cluster, files) = (Cluster::new(), Files::new());
    cluster.up(&["-n", "3"]).code(0);
    cluster
        .run(&["topic", "create", "orders", "-p", "3", "-r", "3"])
        .code(0);
    let lines = files.add("lines", "a,1\r\nb,2\r\nc,3\r\n");
    let produce = [
        "produce", "orders", "-K,", "-f", &lines, "--acks", "all", "-o", "json",
    ];
    assert_eq!(cluster.run(&produce).code(0).json()["stored"], 3);
    cluster
        .run(&["produce", "orders", "-k", "b", "--tombstone"])
        .code(0);
    let tail = cluster.run(&["tail", "orders", "-e", "-n", "1", "-o", "json"]);
    assert_eq!(tail.code(0).json()["value"], json!(null));
    let read = cluster.run(&["consume", "orders", "--until", "end", "-f", "%k=%v\\n"]);
    let mut seen: Vec<&str> = read.code(0).out.lines().collect();
    seen.sort_unstable();
    assert_eq!(seen, ["a=1", "b=", "b=2", "c=3"]);
}

#[test]
fn csv_keys_are_unquoted_and_doubtful_rows_are_reported() {
    let broker = Broker::start();
    broker
        .run(&["topic", "create", "lax", "strict", "-p", "1"])
        .code(0);
    let rows = "name,city\n\"Lee, Ann\",Berlin\n\"Bob\",Rome\n1;Ann;12,50\nalone\n";
    let lax = broker.run_with(
        &["produce", "lax", "--csv", "-K,", "--no-require-key"],
        rows,
    );
    lax.code(0).says("--skip-header").says("stored 5 records");
    let by_default = broker.run_with(&["produce", "lax", "--csv", "-K,"], rows);
    by_default
        .code(1)
        .says("stored 3 records")
        .says("line 4: its key has an unquoted")
        .says("line 5: it has no key delimiter");
    let lines = broker.run_with(&["produce", "lax", "-K,"], "ann,1\n\nbob;2\n");
    lines
        .code(1)
        .says("stored 1 record")
        .says("line 2 is blank");
    lines
        .says("1 record not stored")
        .says("line 3: it has no key");
    let strict = [
        "produce",
        "strict",
        "--csv",
        "-K,",
        "--skip-header",
        "--require-key",
    ];
    broker.run_with(&strict, rows).code(1).says("line 4");
    let read = broker.run(&["consume", "strict", "-e", "-f", "%k|%v\\n"]);
    read.code(0).out("Lee, Ann|Berlin\nBob|Rome\n");
}

#[test]
fn csv_dialects_neither_lose_nor_gain_rows() {
    let (broker, files) = (Broker::start(), Files::new());
    let rows = [
        "sku;\"part\nname\"",
        "a;5\" pipe",
        "b;3\" nut",
        "c;\"x\ry\"",
    ];
    let options = ["--csv", "-K;", "--skip-header"];
    let dialects = [
        rows.join("\r"),
        rows.join("\r") + "\r\n",
        format!("\u{feff}sep=;\r\n{}\r\n", rows.join("\r\n")),
        format!("\"SEP=;\"\r{}\r", rows.join("\r")),
        format!("\n;\n{}\n", rows.join("\n")),
    ];
    for (n, text) in dialects.iter().enumerate() {
        let topic = &format!("parts-{n}");
        from_file(&broker, topic, &files.add(topic, text), &options).code(0);
        broker
            .run_with(&[&["produce", topic], &options[..]].concat(), text)
            .code(0);
        let expected = ["5\" pipe", "3\" nut", "\"x\ry\""].repeat(2);
        assert_eq!(values(&broker, topic), expected, "{text:?}");
    }
    let gap = broker.run_with(&["produce", "parts-0", "--csv"], "1,a\n,\n");
    gap.says("warning: line 2 is an empty row");
    let plain = broker.run_with(&["produce", "parts-0", "--skip-header"], "sku\ra\r");
    plain.says("warning: line 1 has carriage returns");
    broker.run(&["topic", "create", "unnamed"]).code(0);
    let unnamed = broker.run_with(&["produce", "unnamed", "--skip-header"], "\nfirst\n");
    unnamed.code(0);
    assert_eq!(values(&broker, "unnamed"), ["first"]);

    broker
        .run(&["topic", "create", "keyed", "-c", "cleanup.policy=compact"])
        .code(0);
    let keyed = [&["produce", "keyed"], &options[..]].concat();
    let blank = broker.run_with(&keyed, "\"\";\"\"\na;Ann\n\nb;Bob\n\n");
    blank.code(0).says("line 3 is blank");
    assert_eq!(values(&broker, "keyed"), ["Ann", "Bob"]);
}

#[test]
fn a_quotation_mark_inside_a_field_does_not_join_rows() {
    let (broker, files) = (Broker::start(), Files::new());
    let rows = [
        "1,5\" pipe",
        "2,3\" nut",
        "3,(\"x\")",
        "4,\"a\nb\"",
        "5;\"c\nd\"",
    ];
    from_file(
        &broker,
        "parts",
        &files.add("parts", rows.join("\n")),
        &["--csv"],
    )
    .code(0)
    .says("line 1 has an unpaired quotation mark")
    .says("line 4 has a quoted line break");
    assert_eq!(values(&broker, "parts"), rows);
}

#[test]
fn nothing_is_stored_of_a_file_whose_rows_are_ambiguous() {
    let (broker, files) = (Broker::start(), Files::new());
    let carets = "0^plain\n1^\"a\nb\nc\"\n";
    for (topic, text, cause) in [
        ("carets", carets, "another separator"),
        (
            "stray",
            "0,plain\n1,5 \" pipe\n2,3 \" nut\n",
            "quote the field",
        ),
        (
            "unnamed",
            ",\nname,city\nAnn,Rome\n",
            "the first row is empty",
        ),
    ] {
        from_file(
            &broker,
            topic,
            &files.add(topic, text),
            &["--csv", "--skip-header"],
        )
        .code(1)
        .says("stopped at line 2")
        .says(cause);
        assert!(stored(&broker, topic).is_empty(), "{topic}");
    }
    let late = files.add("late", carets);
    from_file(&broker, "late", &late, &["--csv"]).code(1);
    assert!(stored(&broker, "late").is_empty());
    from_file(&broker, "named", &late, &["--csv", "-K^"]).code(0);
    assert_eq!(values(&broker, "named"), ["plain", "\"a\nb\nc\""]);
}
