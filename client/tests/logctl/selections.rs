//! On generated topics that are transactional, compacted and out of time order, every selection by count, offset, time,
//! key or text equals a filter over a full read, in `logctl` and in the console.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use logd_client::{Client, Record};
use serde_json::Value;

use crate::broker::Broker;
use crate::command_output::DEADLINE;
use crate::console;

const PARTITIONS: i64 = 3;
const KEYS: u64 = 90;
const STATUSES: [&str; 3] = ["paid", "open", "lost"];
/// As a producer wrote them, and as they are shown.
const NAMES: [(&str, &str); 3] = [
    ("M\\u00fcller", "Müller"),
    ("Müller", "Müller"),
    ("a\\/b", "a/b"),
];

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % limit
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }
}

#[derive(Clone, Debug, PartialEq)]
struct Stored {
    partition: i64,
    offset: i64,
    timestamp: i64,
    key: String,
    value: Value,
}

/// Partitions and offsets.
type Positions = Vec<(i64, i64)>;

struct Topic<'a> {
    broker: &'a Broker,
    name: String,
    random: Random,
    clock: i64,
}

impl Topic<'_> {
    fn run(&self, command: &str, options: &str) -> String {
        let line = format!("{command} {} --timeout 3m {options}", self.name);
        let ended = self.broker.run(&Vec::from_iter(line.split_whitespace()));
        ended.code(0).out.clone()
    }

    fn record(&mut self) -> Record {
        let random = &mut self.random;
        self.clock += random.below(3) as i64 * 1000;
        let skew = match random.below(8) {
            0 => (random.below(1200) as i64 - 600) * 1000,
            _ => 0,
        };
        let (status, name) = (random.pick(&STATUSES), random.pick(&NAMES).0);
        let padding = "x".repeat(random.below(600) as usize);
        let value = format!(r#"{{"status":"{status}","name":"{name}","padding":"{padding}"}}"#);
        let key = format!("key-{:02}", random.below(KEYS));
        let record = match random.below(10) {
            0 => Record::tombstone(key),
            _ => Record::value(value).key(key),
        };
        record.timestamp(self.clock + skew)
    }

    /// Each round has two overlapping transactions, which commit or abort, among records without one.
    async fn write(&mut self, rounds: usize) {
        let client = Client::builder([&self.broker.addr]).build();
        let plain = client.producer().build();
        let build = |id| {
            client
                .producer()
                .transactional(id)
                .timeout(DEADLINE)
                .build()
        };
        let mut producers = [
            build("a").await.expect("a producer"),
            build("b").await.expect("a producer"),
        ];
        for _ in 0..rounds {
            let mut open = Vec::new();
            for producer in &mut producers {
                open.push(producer.begin().await.expect("a transaction"));
            }
            for _ in 0..4 {
                let (writer, mut deliveries) =
                    (open.get(self.random.below(3) as usize), Vec::new());
                for _ in 0..self.random.below(16) {
                    let record = self.record();
                    deliveries.push(match writer {
                        Some(transaction) => transaction.send(&self.name, record).await,
                        None => plain.send(&self.name, record).await,
                    });
                }
                for delivery in deliveries {
                    delivery
                        .expect("it is buffered")
                        .await
                        .expect("it is stored");
                }
            }
            for transaction in open {
                match self.random.below(3) {
                    0 => transaction.abort().await.expect("it is aborted"),
                    _ => transaction.commit().await.expect("it is committed"),
                }
            }
        }
    }

    /// Writes until compaction has removed each partition's first record, then turns it off and writes some more.
    fn generate(&mut self) {
        let settings =
            "-c cleanup.policy=compact -c segment.bytes=16384 -c min.cleanable.dirty.ratio=0.01";
        self.run("topic create", &format!("-p {PARTITIONS} {settings}"));
        for partition in 0..PARTITIONS {
            for _ in 0..2 {
                let line = [
                    "produce",
                    &self.name,
                    "-k",
                    "first",
                    "-p",
                    &partition.to_string(),
                ];
                self.broker.run_with(&line, "{}\n").code(0);
            }
        }
        let (broker, begun) = (self.broker, Instant::now());
        broker.runtime.block_on(self.write(16));
        while self
            .read("consume", "--uncommitted")
            .iter()
            .any(|record| record.offset == 0)
        {
            assert!(begun.elapsed() < 3 * DEADLINE, "no compaction");
            std::thread::sleep(Duration::from_millis(200));
        }
        self.run("topic alter", "-c cleanup.policy=delete");
        broker.runtime.block_on(self.write(4));
    }

    fn read(&self, command: &str, options: &str) -> Vec<Stored> {
        let parse = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
        let lines = self.run(command, &format!("-e -o json {options}"));
        let records = lines.lines().map(parse).map(|line| Stored {
            partition: line["partition"].as_i64().expect("a partition"),
            offset: line["offset"].as_i64().expect("an offset"),
            timestamp: line["timestamp_ms"].as_i64().expect("a timestamp"),
            key: line["key"].as_str().expect("a key").to_owned(),
            value: line["value"].as_str().map_or(Value::Null, parse),
        });
        let mut records = Vec::from_iter(records);
        // Stable, so a partition's records stay in the order in which they were printed.
        records.sort_by_key(|record| record.partition);
        records
    }

    /// The records on all pages, in the order of [`read`](Self::read).
    fn browse(&self, query: &str) -> Positions {
        let (mut next, mut found) = (Some(format!("?{query}")), Positions::new());
        while let Some(query) = next {
            let page = console::get(
                self.broker,
                &format!("/topics/{}/records{query}", self.name),
            );
            assert_eq!(page.status, 200, "{page:?}");
            for id in page.values("<tr id=\"r-") {
                let (partition, offset) = id.split_once('-').expect("a position");
                found.push((
                    partition.parse().expect("a number"),
                    offset.parse().expect("a number"),
                ));
            }
            next = page.values("id=\"next\" href=\"").pop();
        }
        if query.contains("order=newest") {
            found.reverse();
        }
        found.sort_by_key(|(partition, _)| *partition);
        found
    }

    /// Describes the selections that differ from a filter over `full`.
    fn wrong_selections(&mut self, full: &[Stored], committed_only: bool) -> Vec<String> {
        let random = &mut self.random;
        let count = 1 + random.below(8).pow(2) as usize * 3;
        let (from, until) = (random.pick(full).timestamp, random.pick(full).timestamp);
        let (from, until) = (from.min(until), from.max(until));
        let (one, status, name) = (
            random.pick(full),
            *random.pick(&STATUSES),
            random.pick(&NAMES).1,
        );
        // It may be a marker, or in a gap.
        let (partition, offset) = (one.partition, random.below(one.offset as u64 + 1) as i64);

        let select = |keep: &dyn Fn(&Stored) -> bool| positions(full.iter().filter(|it| keep(it)));
        let is_last = |it: &Stored| {
            let later =
                |other: &&Stored| other.partition == it.partition && other.offset > it.offset;
            full.iter().filter(later).count() < count
        };
        let (last, earlier) = (select(&is_last), select(&|it| !is_last(it)));
        let (newer, older) = (
            select(&|it| it.timestamp >= from),
            select(&|it| it.timestamp < until),
        );
        let between = select(&|it| (from..until).contains(&it.timestamp));
        let after = select(&|it| it.partition == partition && it.offset >= offset);
        let before = select(&|it| it.partition == partition && it.offset < offset);
        let up_to = select(&|it| it.partition == partition && it.offset <= offset);
        let first = after.iter().take(count).copied().collect();
        let with_key = select(&|it| it.key == one.key);
        let with_status = select(&|it| it.value["status"] == status);
        let with_name = select(&|it| it.value["name"] == name && it.timestamp >= from);
        let (status, name) = (
            console::encoded(&format!("\"status\": \"{status}\"")),
            console::encoded(name),
        );

        let mut wrong = Vec::new();
        let mut compare = |what: String, found: Positions, expected: &Positions| {
            if found != *expected {
                wrong.push(format!(
                    "{what}:\n  found {found:?}\n  expected {expected:?}"
                ));
            }
        };
        let (flag, isolation) = match committed_only {
            true => ("--committed", "committed"),
            false => ("--uncommitted", ""),
        };
        for (options, expected) in [
            (format!("--offset -{count}"), &last),
            (format!("--until -{count}"), &earlier),
            (format!("--offset @{from}"), &newer),
            (format!("--until @{until}"), &older),
            (format!("--offset @{from} --until @{until}"), &between),
            (format!("-p {partition} --offset {offset}"), &after),
            (
                format!("-p {partition} --offset {offset} -n {count}"),
                &first,
            ),
            (format!("-p {partition} --until {offset}"), &before),
        ] {
            let options = format!("{options} {flag}");
            let found = positions(&self.read("consume", &options));
            compare(format!("consume {options}"), found, expected);
        }
        let tail = format!("-n {count} {}", if committed_only { "" } else { flag });
        let found = positions(&self.read("tail", &tail));
        let expected = newest(full.iter().filter(|it| is_last(it)), count);
        compare(format!("tail {tail}"), found, &expected);
        for (query, expected) in [
            (format!("from=-{count}"), &last),
            (format!("from=-{count}&order=newest"), &earlier),
            (format!("from=@{from}"), &newer),
            (format!("from=@{until}&order=newest"), &older),
            (format!("partition={partition}&from={offset}"), &after),
            (
                format!("partition={partition}&from={offset}&order=newest"),
                &up_to,
            ),
            (format!("q={}&order=newest", one.key), &with_key),
            (format!("q={status}&order=oldest"), &with_status),
            (format!("q={name}&from=@{from}"), &with_name),
        ] {
            let query = format!("{query}&isolation={isolation}");
            compare(format!("console {query}"), self.browse(&query), expected);
        }
        wrong
    }
}

fn positions<'a>(records: impl IntoIterator<Item = &'a Stored>) -> Positions {
    Vec::from_iter(records.into_iter().map(|it| (it.partition, it.offset)))
}

/// Merges partitions by time, without changing the order within one, and keeps the last `count` records.
fn newest<'a>(records: impl Iterator<Item = &'a Stored>, count: usize) -> Positions {
    let mut reached = BTreeMap::new();
    let mut merged = Vec::from_iter(records.map(|it| {
        let time = reached.entry(it.partition).or_insert(it.timestamp);
        *time = it.timestamp.max(*time);
        (*time, (it.partition, it.offset))
    }));
    merged.sort_unstable();
    let mut newest = Vec::from_iter(merged.iter().rev().take(count).map(|(_, at)| *at));
    newest.sort_unstable();
    newest
}

#[test]
fn every_selection_equals_a_filter_over_a_full_read() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let broker = Broker::with(&[
        ("storage.compaction_check_interval_ms", "200"),
        ("storage.checkpoint_interval_ms", "500"),
    ]);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time");
    let mut seeds = Random(seed);
    for index in 0..2 {
        let mut topic = Topic {
            broker: &broker,
            name: format!("generated-{index}"),
            random: Random(seeds.below(u64::MAX)),
            clock: (now.as_secs() as i64 - 86_400) * 1000,
        };
        topic.generate();
        // Reading committed records comes first, because it waits for the last markers.
        for committed_only in [true, false].repeat(2) {
            let flag = if committed_only {
                "--committed"
            } else {
                "--uncommitted"
            };
            loop {
                let full = topic.read("consume", flag);
                let wrong = topic.wrong_selections(&full, committed_only);
                // A compaction may still have been running.
                if topic.read("consume", flag) == full {
                    assert!(
                        wrong.is_empty(),
                        "seed {seed}, {}:\n{}",
                        topic.name,
                        wrong.join("\n")
                    );
                    break;
                }
            }
        }
    }
}
