//! `produce --input-format json` restores what `consume -o json` dumped.

use bytes::Bytes;
use logd_client::{Client, ConsumedRecord, Record};
use serde_json::Value;

use crate::broker::Broker;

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
