//! Configurations in all the ways in which people write them, beside what Apache Kafka answers to each.
//!
//! Promise: what Kafka takes is taken, and shown as Kafka shows it; what it refuses is refused with its code. Each
//! difference stands in a list here, with the reason.

use crate::common::Broker;
use crate::common::requests::*;
use logd_proto::ErrorCode;
use logd_proto::message;
use logd_proto::messages::*;
use serde_json::Value;

const ANSWERS: &str = include_str!("data/kafka-4.3.1-configurations.tsv");

const BROKER: i8 = 4;

/// What Kafka takes and we do not.
fn cannot_be_kept(name: &str, value: &str) -> bool {
    match name {
        // Java's own ways to write a number, and what is none.
        "min.cleanable.dirty.ratio" | "log.cleaner.min.cleanable.ratio" => {
            matches!(value, "0.5d" | "0.5f" | "0x1p-1" | "NaN")
        }
        _ => false,
    }
}

/// What Kafka refuses and we take.
fn is_harmless(name: &str, value: &str) -> bool {
    match name {
        "cleanup.policy" | "log.cleanup.policy" => matches!(value, "delete," | ",delete" | ","),
        // Kafka 3 takes them.
        "message.format.version" => value == "3.0",
        "message.timestamp.difference.max.ms" => value == "1",
        "segment.bytes" | "log.segment.bytes" => matches!(value, "16384" | "1048575"),
        // Everything expires at once, as it may for a topic.
        "log.retention.ms" => matches!(value, "0" | "-0"),
        // Compared with the brokers' retention, though nothing goes by it.
        "log.local.retention.ms" => {
            let ms = value.parse::<i64>();
            ms.is_ok_and(|ms| ms == -1 || ms > 604_800_000)
        }
        _ => false,
    }
}

/// One answer, and all that got it.
struct Row {
    name: &'static str,
    code: i16,
    /// The value, and how it is shown then.
    values: Vec<(Option<String>, Option<String>)>,
}

fn rows(of: &str) -> impl Iterator<Item = Row> {
    let lines = ANSWERS.lines().filter(|line| !line.starts_with('#'));
    let fields = lines.map(|line| line.split('\t').collect::<Vec<_>>());
    fields.filter(move |row| row[0] == of).map(|row| {
        let values: Vec<Value> = serde_json::from_str(row[3]).expect("a list of values");
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let pair = |value: &Value| match value {
            Value::Array(both) => (text(&both[0]), text(&both[1])),
            one => (text(one), text(one)),
        };
        Row {
            name: row[1],
            code: row[2].parse().expect("a code"),
            values: values.iter().map(pair).collect(),
        }
    })
}

/// A code that is wrong, in words; nothing where it is right or the difference is known.
fn difference(row: &Row, value: Option<&str>, code: i16, why: &str) -> Option<String> {
    let (name, said) = (row.name, value.unwrap_or("null"));
    let is_known = match (row.code, code) {
        (0, 0) => false,
        (0, _) => cannot_be_kept(name, said),
        (_, 0) => is_harmless(name, said),
        (kafkas, ours) => kafkas == ours,
    };
    let is_right = row.code == code && !(code == 0 && is_harmless(name, said));
    (!is_right && !is_known)
        .then(|| format!("{name}={said:?}: {code} instead of {}: {why}", row.code))
}

#[tokio::test]
async fn a_topics_configuration_is_taken_refused_and_shown_as_by_kafka() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    let mut wrong = Vec::new();
    for row in rows("topic") {
        let topic = |(value, n): (&(Option<String>, _), usize)| {
            let config = message!(create_topics_request::CreatableTopicConfig {
                name: row.name.into(),
                value: value.0.as_deref().map(Into::into)
            });
            message!(create_topics_request::CreatableTopic {
                name: format!("t{n}").into(),
                num_partitions: 1,
                replication_factor: 1,
                configs: vec![config]
            })
        };
        let request = message!(CreateTopicsRequest {
            topics: row.values.iter().zip(0..).map(topic).collect(),
            timeout_ms: 30_000,
            validate_only: true
        });
        let answer = ask(&mut socket, &request, 5).await;
        assert_eq!(answer.topics.len(), row.values.len());
        for (created, (value, shown)) in answer.topics.iter().zip(&row.values) {
            let why = created.error_message.as_deref().unwrap_or_default();
            wrong.extend(difference(&row, value.as_deref(), created.error_code, why));
            let configs = created.configs.iter().flatten();
            let ours = configs.filter(|c| c.name.as_str() == row.name);
            for config in ours.filter(|_| row.code == 0) {
                if config.value.as_deref() != shown.as_deref() {
                    wrong.push(format!(
                        "{}={value:?} is shown as {:?}",
                        row.name, config.value
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn the_same_for_all_brokers_is_taken_and_refused_as_by_kafka() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    let mut wrong = Vec::new();
    for row in rows("brokers") {
        for (value, _) in &row.values {
            let change = [(row.name, SET, value.as_deref())];
            let (code, why) = alter_or_try(&mut socket, (BROKER, ""), &change, true).await;
            wrong.extend(difference(&row, value.as_deref(), code, &why));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn values_that_do_not_fit_together_and_unknown_names_are_refused() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "t", 1, &[("max.compaction.lag.ms", "5")]).await;
    for (name, value, reason) in [
        ("min.compaction.lag.ms", "10", "above max.compaction.lag.ms"),
        ("message.format", "3.0", "Unknown topic config name"),
    ] {
        let (code, why) =
            alter_or_try(&mut socket, (2, "t"), &[(name, SET, Some(value))], false).await;
        assert_eq!(code, ErrorCode::InvalidConfig.code(), "{name}");
        assert!(why.contains(reason), "{why}");
    }
}
