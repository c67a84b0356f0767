//! `produce --input-format json` restores what `consume -o json` dumped.

use bytes::Bytes;
use logd_client::{Client, ConsumedRecord, Record};
use serde_json::Value;

use crate::broker::Broker;
use crate::command_output::CommandOutput;

const RESTORE: [&str; 4] = ["produce", "copy", "--input-format", "json"];

fn dump(broker: &Broker, topic: &str) -> String {
    let line = ["consume", topic, "--offset", "start", "-e", "-o", "json"];
    broker.run(&line).code(0).out.clone()
}

/// Without the topic, and in a fixed order.
fn records(dump: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str::<Value>(line).expect("JSON");
    let mut records: Vec<Value> = dump.lines().map(parse).collect();
    records.iter_mut().for_each(|r| r["topic"] = Value::Null);
    records.sort_by_key(|r| (r["partition"].as_i64(), r["offset"].as_i64()));
    records
}

#[test]
fn a_restored_topic_equals_the_original() {
    let broker = Broker::start();
    for topic in ["original", "copy"] {
        let create = ["topic", "create", topic, "-p", "3", "-c", "retention.ms=-1"];
        broker.run(&create).code(0);
    }
    let binary = Bytes::from_iter(0..=255);
    let contents = [
        (None, Some(Bytes::from("line\r\nbreak \u{feff}é"))),
        (Some(Bytes::new()), Some(Bytes::new())),
        (Some(Bytes::from("deleted")), None),
        (None, None),
        (Some(binary.clone()), Some(binary.clone())),
        // Its line is several times the size limit of a record.
        (None, Some(Bytes::from(vec![1; 500_000]))),
    ];
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let producer = Client::builder([&broker.addr]).build().producer().build();
        for ((key, value), n) in contents.into_iter().zip(0..) {
            let values = [None, Some(Bytes::new()), Some(binary.clone())];
            let record = Record::from(ConsumedRecord {
                topic: "".into(),
                partition: 0,
                offset: 0,
                timestamp: 1_700_000_000_123 - i64::from(n),
                key,
                value,
                headers: values.map(|value| ("h".to_owned(), value)).into(),
            });
            let delivery = producer.send("original", record.partition(n % 3)).await;
            delivery.expect("queued").await.expect("acknowledged");
        }
    });
    let original = dump(&broker, "original");
    let windows = format!("\u{feff}{}\r\n", original.replace('\n', "\r\n"));
    let restore = [&RESTORE[..], &["--keep-partitions"]].concat();
    let restored = broker.run_with(&restore, &windows);
    restored.code(0).says("stored 6 records");
    assert!(records(&dump(&broker, "copy")) == records(&original));
}

#[test]
fn bad_lines_are_named_and_the_others_are_stored() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "copy", "-p", "1"]).code(0);
    let lines = "{\"value\":\"a\",\"partition\":7}\n\n{\"key\":\"k\"}\ntext\n{\"value\":\"b\"}\n";
    let restored = broker.run_with(&RESTORE, lines);
    restored.code(1).says("stored 2 records");
    restored.says("line 3: missing field `value`");
    restored.says("line 4: expected one JSON object");
    let kept = broker.run_with(&[&RESTORE[..], &["--keep-partitions"]].concat(), lines);
    kept.code(1).says("line 1: topic copy has no partition 7");
    kept.says("line 5: --keep-partitions requires the field");
    for start in ["\n[", "[{\"value\":\"a\"},", "{\"records\": ["] {
        let document = format!("{start}\n{{\"value\":\"b\"}}\n]\n");
        broker.run_with(&RESTORE, &document).code(1).says("jq -c");
    }
    assert_eq!(records(&dump(&broker, "copy")).len(), 2);

    for flags in ["-kx", "-K,", "--csv", "-Z", "--exact", "--whole=-"] {
        let refused = broker.run(&[&RESTORE[..], &[flags]].concat());
        refused.code(2).says("cannot be used with");
    }
    let both = [&RESTORE[..], &["--keep-partitions", "-p0"]].concat();
    broker.run(&both).code(2);
    broker
        .run(&["produce", "copy", "--keep-partitions"])
        .code(2);
}

#[test]
fn a_file_is_restored_only_into_a_topic_that_has_all_its_partitions() {
    let (broker, file) = (
        Broker::start(),
        tempfile::NamedTempFile::new().expect("a file"),
    );
    let lines = [0, 2, 1].map(|n| format!("{{\"value\":\"{n}\",\"partition\":{n}}}\n"));
    std::fs::write(&file, lines.concat()).expect("it is written");
    let path = file.path().to_str().expect("UTF-8");
    let restore = || broker.run(&[&RESTORE[..], &["--keep-partitions", "-f", path]].concat());
    broker.run(&["topic", "create", "cop"]).code(0);
    restore().code(3).says("`logctl topic create copy -p N`");
    broker.run(&["topic", "create", "copy", "-p", "2"]).code(0);
    restore()
        .code(1)
        .says("`logctl topic add-partitions copy --to 3`");
    broker
        .run(&["topic", "add-partitions", "copy", "--to", "3"])
        .code(0);
    restore().code(0);
    let restored = records(&dump(&broker, "copy"));
    let values: Vec<_> = restored.iter().map(|r| r["value"].clone()).collect();
    assert_eq!(values, ["0", "1", "2"]);
}

/// Restores from a file, which `logctl` can read twice.
fn from_file(broker: &Broker, lines: &str, options: &[&str]) -> CommandOutput {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, lines).expect("it is written");
    let path = file.path().to_str().expect("UTF-8");
    broker.run(&[&RESTORE[..], &["-f", path], options].concat())
}

const NEW_AND_OLD: &str = "{\"value\":\"new\"}\n{\"value\":\"old\",\"timestamp\":\"2020-01-01T00:00:00Z\"}\n{\"value\":\"last\"}\n";

#[test]
fn records_that_would_expire_at_once_are_refused() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "copy", "-p", "1"]).code(0);
    let refused = from_file(&broker, NEW_AND_OLD, &[]);
    refused
        .code(1)
        .says("stored 0 records")
        .says("stopped at line 2");
    refused
        .says("retention.ms=604800000")
        .says("--accept-expired");
    let piped = broker.run_with(&RESTORE, NEW_AND_OLD);
    piped.code(1).says("stored 1 record in");
    for options in [&["--accept-expired"][..], &["--ignore-field", "timestamp"]] {
        from_file(&broker, NEW_AND_OLD, options)
            .code(0)
            .says("stored 3 records");
    }
    let keyed = NEW_AND_OLD.replace('{', "{\"key\":\"k\",");
    for (setting, code) in [
        ("cleanup.policy=compact", 0),
        ("cleanup.policy=compact,delete", 1),
        ("retention.ms=-1", 0),
    ] {
        broker
            .run(&["topic", "alter", "copy", "-c", setting])
            .code(0);
        from_file(&broker, &keyed, &[]).code(code);
    }
}

#[test]
fn the_topic_and_the_timestamp_of_a_line_are_not_dropped_unasked() {
    let broker = Broker::start();
    let setting = "message.timestamp.type=LogAppendTime";
    broker
        .run(&["topic", "create", "copy", "-c", setting])
        .code(0);
    let two_topics = "{\"topic\":\"a\",\"value\":\"1\"}\n{\"topic\":\"b\",\"value\":\"2\"}\n";
    for (lines, field) in [(two_topics, "topic"), (NEW_AND_OLD, "timestamp")] {
        let refused = from_file(&broker, lines, &[]);
        refused.code(1).says("stored 0 records");
        refused.says(&format!("--ignore-field {field}"));
        from_file(&broker, lines, &["--ignore-field", field]).code(0);
    }
    assert_eq!(records(&dump(&broker, "copy")).len(), 5);
}

#[test]
fn a_dump_is_not_paired_with_the_schemas_of_another_cluster() {
    let cluster = |subject: &str, field: &str| {
        let broker = Broker::with(&[("schema_registry.listen", "127.0.0.1:0")]);
        let schema = format!(
            r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"long"}}]}}"#
        );
        let register = ["schema", "register", subject, "-", "--timeout", "2m"];
        broker.run_with(&register, &schema).code(0);
        broker
            .run(&["topic", "create", "copy", "refunds", "-p", "1"])
            .code(0);
        broker
    };
    let source = cluster("refunds-value", "cents");
    let produce = ["produce", "refunds", "--schema-registry", "cluster"];
    source.run_with(&produce, r#"{"cents":1999}"#).code(0);
    let lines = dump(&source, "refunds");
    let mut record: Value = serde_json::from_str(&lines).expect("JSON");
    let hash = record
        .as_object_mut()
        .and_then(|it| it.remove("value_schema_hash"));
    assert!(hash.is_some(), "{lines}");
    let without_hash = record.to_string();
    for lines in [&lines, &without_hash] {
        source.run_with(&RESTORE, lines).code(0);
    }
    cluster("other-value", "cents")
        .run_with(&RESTORE, &lines)
        .code(0);
    let without_registry = Broker::start();
    without_registry.run(&["topic", "create", "copy"]).code(0);
    without_registry.run_with(&RESTORE, &lines).code(0);

    let other = cluster("logins-value", "user_id");
    let unknown_id = r#"{"value":"\u0000\u0000\u0000\u0000\u0009x","value_schema_hash":"0"}"#;
    for (lines, reason) in [
        (lines.as_str(), "another schema in this registry"),
        (
            without_hash.as_str(),
            "belongs to the subject \"logins-value\"",
        ),
        (unknown_id, "this registry lacks"),
    ] {
        let refused = other.run_with(&RESTORE, lines);
        refused.code(1).says("stored 0 records").says(reason);
        from_file(&other, lines, &["--accept-other-schemas"]).code(0);
    }
}
