//! A key's records reach the partition that other clients chose for it, from `logctl` and from the console.

use std::collections::BTreeMap;

use crate::broker::Broker;
use crate::console;

/// Keys with their partitions among six, as librdkafka's `murmur2_random`, `consistent_random` and `fnv1a_random` chose.
const PLACED: [(&str, [i32; 3]); 4] = [
    ("user-0", [1, 2, 1]),
    ("user-2", [2, 4, 3]),
    ("user-3", [5, 0, 2]),
    ("user-5", [4, 3, 2]),
];

fn run(broker: &Broker, line: &str, stdin: &str) -> crate::command_output::CommandOutput {
    let words = Vec::from_iter(line.split(' ').chain(["--timeout", "3m"]));
    broker.run_with(&words, stdin)
}

fn create(broker: &Broker, topic: &str, partitioner: &str) {
    let create = format!("topic create {topic} -p 6 -c cleanup.policy=compact");
    run(broker, &create, "").code(0);
    let lines = PLACED.map(|(key, _)| format!("{key},address\n")).concat();
    let produce = format!("produce {topic} -K, --partitioner {partitioner}");
    run(broker, &produce, &lines).code(0);
}

/// The keys that compaction would keep, with their partitions.
fn live_keys(broker: &Broker, topic: &str) -> Vec<(String, i32)> {
    let read = run(broker, &format!("consume {topic} -e -f %k,%p,%v\\n"), "");
    let mut latest = BTreeMap::new();
    for line in read.code(0).out.lines() {
        let fields = Vec::from_iter(line.split(','));
        let place = (fields[0].to_owned(), fields[1].parse().expect("a number"));
        latest.insert(place, !fields[2].is_empty());
    }
    latest.retain(|_, has_value| *has_value);
    latest.into_keys().collect()
}

#[test]
fn each_partitioner_places_keys_as_its_client_does() {
    let broker = Broker::start();
    for (index, name) in ["murmur2", "librdkafka", "fnv1a"].into_iter().enumerate() {
        create(&broker, name, name);
        let expected = PLACED.map(|(key, places)| (key.to_owned(), places[index]));
        assert_eq!(live_keys(&broker, name), expected, "{name}");
    }
    let unknown = run(&broker, "produce murmur2 --partitioner md5", "");
    unknown.code(2).says("crc32 (librdkafka)");
}

#[test]
fn a_tombstone_that_would_miss_its_key_is_refused() {
    let (broker, [(first, _), (second, _), (third, _), (fourth, _)]) = (Broker::start(), PLACED);
    create(&broker, "users", "crc32");
    let delete = format!("produce users --tombstone -k {first}");
    run(&broker, &delete, "")
        .code(1)
        .says("hint: pass --partitioner crc32");
    run(&broker, &format!("{delete} --partitioner crc32"), "").code(0);

    let (form, fields) = (
        "/topics/users/produce",
        format!("key={second}&tombstone=true"),
    );
    let refused = console::submit(&broker, form, &fields);
    assert!(
        refused.status == 409 && refused.body.contains("Select the partitioner crc32"),
        "{refused:?}"
    );
    let stored = console::submit(&broker, form, &format!("{fields}&partitioner=crc32"));
    assert_eq!(stored.status, 303, "{stored:?}");
    let left = Vec::from_iter(live_keys(&broker, "users").into_iter().map(|(key, _)| key));
    assert_eq!(left, [third, fourth]);

    let before = live_keys(&broker, "users");
    for (line, value) in [("produce users -ZK,", ""), ("produce users -K,", "new")] {
        let refused = run(&broker, line, &format!("{third},{value}\n"));
        refused.code(1).says("hint: pass --partitioner crc32");
    }
    assert_eq!(live_keys(&broker, "users"), before);

    // Without compaction, only input that can have tombstones is checked, and before its first record.
    run(&broker, "topic alter users -c cleanup.policy=delete", "").code(0);
    let input = format!("{third},new\n{fourth},\n");
    run(&broker, "produce users -ZK,", &input)
        .code(1)
        .says("stored 0 records");
    run(&broker, "produce users -K,", &input).code(0);
}

#[test]
fn a_restore_does_not_move_the_keys_of_a_compacted_topic_unasked() {
    let broker = Broker::start();
    create(&broker, "users", "crc32");
    run(
        &broker,
        "topic create copy -p 6 -c cleanup.policy=compact",
        "",
    )
    .code(0);
    let dump = run(&broker, "consume users -e -o json", "")
        .code(0)
        .out
        .clone();
    let restore = "produce copy --input-format json";
    run(&broker, restore, &dump)
        .code(1)
        .says("hint: pass --keep-partitions");
    run(&broker, &format!("{restore} --partitioner crc32"), &dump).code(0);
    assert_eq!(live_keys(&broker, "copy"), live_keys(&broker, "users"));
}

#[test]
fn a_key_is_found_wherever_it_was_put() {
    let (broker, [(key, [usual, ..]), (moved, [_, _, elsewhere]), ..]) = (Broker::start(), PLACED);
    create(&broker, "users", "murmur2");
    run(
        &broker,
        &format!("produce users -k {moved} -p {elsewhere}"),
        "x\n",
    )
    .code(0);
    let refused = run(
        &broker,
        &format!("produce users --tombstone -k {moved}"),
        "",
    );
    refused.code(1).says(&format!("-p {elsewhere}"));
    let deleted = run(&broker, &format!("produce users --tombstone -k {key}"), "");
    deleted.code(0).err("stored 1 record in users\n");
    assert!(!live_keys(&broker, "users").contains(&(key.to_owned(), usual)));
}
