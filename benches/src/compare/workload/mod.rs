//! Validated workloads, and the built-in set.

mod yaml;

use anyhow::{Context, Result, ensure};
use logd_client::Compression;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

pub const SECONDS_MAX: f64 = 86_400.0;
pub const RATE_MAX: u32 = 100_000_000;

macro_rules! embed {
    ($($name:literal),*) => {
        &[$(($name, include_str!(concat!("../../../workloads/", $name, ".yaml")))),*]
    };
}

const SMALL_BATCHES: &[(&str, &str)] = embed![
    "sync-producers",
    "partitions-100",
    "partitions-1000",
    "replicated-100",
    "replicated-1000"
];
const QUEUES: &[(&str, &str)] = embed![
    "queue-4-on-1",
    "queue-4-on-12",
    "queue-100-on-1",
    "queue-100-on-12",
    "queue-latency"
];
const HEADLINE: &[(&str, &str)] = embed!["default-batches-60s", "default-sweep"];
const SUSTAINED: &[(&str, &str)] =
    embed!["sustained-rate", "sustained-latency", "sustained-backlog"];
const COMPRESSED: &[(&str, &str)] = embed![
    "compressed-1",
    "compressed-20",
    "compressed-rate",
    "compressed-java",
    "compressed-secured"
];
const CODECS: &[(&str, &str)] = embed!["codec-lz4", "codec-snappy", "codec-zstd", "codec-gzip"];
const APPLICATIONS: &[(&str, &str)] = embed![
    "keyed-stream",
    "steady-stream",
    "fan-out",
    "transactions",
    "commits",
    "wide-consumers",
    "wide-consumers-no-sessions",
    "metadata",
    "end-offsets"
];
const OTHERS: &[(&str, &str)] = embed![
    "load-sweep",
    "single-record",
    "medium-batches",
    "replica-memory",
    "large-batches",
    "default-batches",
    "beside-bulk",
    "beside-cold-consumer",
    "partitions-10000",
    "wide-consumers-1000",
    "wide-consumers-10000",
    "sustained-one-producer"
];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    pub name: String,
    pub brokers: u32,
    pub topics: u32,
    pub partitions_per_topic: u32,
    pub message_size: usize,
    pub payload: Payload,
    pub warmup_seconds: f64,
    pub duration_seconds: f64,
    pub traffic: Traffic,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bulk_load: Option<BulkLoad>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Queue>,
    /// Measures the memory of new replicas after this many batches each, instead of a rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_after_batches: Option<u32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topic_config: BTreeMap<String, String>,
    /// Decides the stream's rate, once the other workload has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_of: Option<RelativeRate>,
    /// The size of another topic, which a consumer reads from the disk beside the stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_backlog_bytes: Option<u64>,
    /// Whether the cluster requires TLS and SCRAM, and enforces ACLs.
    #[serde(default)]
    pub secured: bool,
}

/// A share of the rate that the first system has reached in another workload. Every system is offered it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelativeRate {
    pub workload: String,
    pub share: f64,
}

/// A share group. It consumes a fixed rate as it arrives, and saturating traffic afterwards, as a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    pub consumers: u32,
}

/// Saturating traffic on a topic of its own, beside a workload with a fixed rate.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BulkLoad {
    pub partitions: u32,
    pub message_size: usize,
    pub saturate: RequestShape,
    /// The topic is written beforehand, and the bulk traffic is a consumer that reads it from the disk.
    #[serde(default)]
    pub cold_read: bool,
}

impl BulkLoad {
    pub fn beside(&self, workload: &Workload) -> Workload {
        Workload {
            topics: 1,
            partitions_per_topic: self.partitions,
            message_size: self.message_size,
            payload: Payload::INCOMPRESSIBLE,
            traffic: Traffic::Saturating(self.saturate),
            bulk_load: None,
            topic_config: BTreeMap::new(),
            ..workload.clone()
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Payload {
    File(PathBuf),
    /// Compressible JSON events.
    Events,
    /// `pool_size` values, each random for the first `ratio` of its length and zero after that.
    Random {
        ratio: f64,
        pool_size: usize,
    },
}

impl Payload {
    const INCOMPRESSIBLE: Self = Self::Random {
        ratio: 1.0,
        pool_size: 64,
    };
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Traffic {
    /// Closed loop: Produce requests of one shape, as fast as the brokers respond.
    Saturating(RequestShape),
    /// Open loop: librdkafka clients on a schedule.
    Paced { clients: Clients, rate: Rate },
    /// Records from idempotent producers, to consumers that each read all of them.
    Stream(Stream),
    /// Closed loop: clients that each repeat one operation.
    Operations(Operations),
    /// Kafka's own load generator.
    ProducerPerformance(ProducerPerformance),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProducerPerformance {
    /// The records to send for each second of the duration.
    pub rate: u32,
    /// Whether they are sent at that rate, or as fast as possible.
    #[serde(default = "enabled")]
    pub throttle: bool,
    #[serde(default)]
    pub compression: Codec,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    pub fn name(self) -> &'static str {
        Compression::from(self).name()
    }
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Stream {
    pub producers: u32,
    pub readers: u32,
    /// Records per second over all producers. `None` is a closed loop.
    pub rate: Option<u32>,
    #[serde(default = "enabled")]
    pub fetch_sessions: bool,
    /// In a closed loop, the producers wait while the readers lag by more records, on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_max: Option<u32>,
    /// Without keys, each producer fills one batch after another.
    #[serde(default = "enabled")]
    pub keyed: bool,
    #[serde(default)]
    pub compression: Codec,
    #[serde(default = "java_linger_ms")]
    pub linger_ms: u32,
}

fn java_linger_ms() -> u32 {
    5
}

fn enabled() -> bool {
    true
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operations {
    pub operation: Operation,
    pub clients: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    Transaction,
    Commit,
    Metadata,
    EndOffsets,
}

impl Operation {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Transaction => "transaction",
            Self::Commit => "commit",
            Self::Metadata => "request",
            Self::EndOffsets => "listing",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequestShape {
    pub connections_per_broker: NonZeroU16,
    pub requests_in_flight: NonZeroU16,
    pub partitions_per_request: NonZeroU16,
    #[serde(default = "one")]
    pub records_per_batch: NonZeroU16,
}

fn one() -> NonZeroU16 {
    NonZeroU16::MIN
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Clients {
    pub keys: KeyDistributor,
    pub producers_per_topic: u32,
    pub groups_per_topic: u32,
    pub consumers_per_group: u32,
    pub producer_config: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum KeyDistributor {
    NoKey,
    KeyRoundRobin,
    RandomNano,
}

/// Records per second over all producers.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rate {
    Fixed { rate: u32, backlog: Option<Backlog> },
    Sweep(Sweep),
}

/// Consumers pause until they lag by `records`, summed over the groups, and have caught up at a lag of `drained_at`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backlog {
    pub records: u64,
    pub drained_at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Sweep {
    pub start_rate: u32,
    pub p99_limit_ms: Option<f64>,
}

impl Workload {
    pub fn partitions(&self) -> u32 {
        self.topics * self.partitions_per_topic
    }

    pub fn replication_factor(&self) -> u32 {
        self.brokers.min(3)
    }

    pub fn measures_write_rate(&self) -> bool {
        matches!(self.traffic, Traffic::Saturating(_))
            && self.queue.is_none()
            && self.memory_after_batches.is_none()
    }

    /// Whether the topics last from the cluster's warm-up to the last round, instead of for one trial.
    pub fn keeps_topics(&self) -> bool {
        matches!(
            self.traffic,
            Traffic::Stream(_) | Traffic::Operations(_) | Traffic::ProducerPerformance(_)
        ) && self.topic_config.is_empty()
            && self.cold_backlog_bytes.is_none()
    }

    /// Replaces a fixed rate, or one that another workload decides. Returns false if the workload has neither.
    pub fn set_rate(&mut self, new: u32) -> bool {
        match &mut self.traffic {
            Traffic::Stream(stream) if stream.rate.is_some() || self.rate_of.is_some() => {
                (stream.rate, self.rate_of) = (Some(new), None);
            }
            Traffic::Paced {
                rate: Rate::Fixed { rate, .. },
                ..
            }
            | Traffic::ProducerPerformance(ProducerPerformance { rate, .. }) => *rate = new,
            _ => return false,
        }
        true
    }

    pub fn has_retention(&self) -> bool {
        let mut names = self.topic_config.keys();
        names.any(|name| name.starts_with("retention."))
    }

    /// What the workload's rate counts.
    pub fn unit(&self) -> &'static str {
        match self.traffic {
            Traffic::Operations(operations) => operations.operation.noun(),
            _ => "record",
        }
    }

    pub fn sweep(&self) -> Option<Sweep> {
        match self.traffic {
            Traffic::Paced {
                rate: Rate::Sweep(sweep),
                ..
            } => Some(sweep),
            _ => None,
        }
    }

    /// A variant that exercises the same broker code for `seconds` and is quick to set up.
    pub fn for_cluster_warmup(&self, seconds: f64) -> Workload {
        let mut traffic = self.traffic.clone();
        if let Traffic::Paced {
            rate: schedule,
            clients,
        } = &mut traffic
        {
            // A short queue keeps a cold cluster from falling minutes behind.
            clients
                .producer_config
                .insert("queue.buffering.max.messages".into(), "500".into());
            let rate = match *schedule {
                Rate::Fixed { rate, .. } => rate,
                Rate::Sweep(sweep) => sweep.start_rate * 4,
            };
            *schedule = Rate::Fixed {
                rate,
                backlog: None,
            };
        }
        let (topics, partitions_per_topic) = match self.keeps_topics() {
            true => (self.topics, self.partitions_per_topic),
            false => (1, self.partitions().min(100)),
        };
        Workload {
            topics,
            partitions_per_topic,
            warmup_seconds: 0.0,
            duration_seconds: seconds,
            traffic,
            memory_after_batches: None,
            cold_backlog_bytes: None,
            ..self.clone()
        }
    }
}

/// Loads a built-in workload, a built-in set, or a file.
pub fn load(argument: &str) -> Result<Vec<Workload>> {
    let all = SMALL_BATCHES
        .iter()
        .chain(HEADLINE)
        .chain(OTHERS)
        .chain(QUEUES)
        .chain(APPLICATIONS)
        .chain(SUSTAINED)
        .chain(COMPRESSED)
        .chain(CODECS);
    let built_in: Vec<_> = match argument {
        "all" => all.collect(),
        "small-batches" => SMALL_BATCHES.iter().collect(),
        "headline" => HEADLINE.iter().collect(),
        "applications" => APPLICATIONS.iter().collect(),
        "sustained" => SUSTAINED.iter().collect(),
        "compressed" => COMPRESSED.iter().collect(),
        "codecs" => CODECS.iter().collect(),
        "queues" => QUEUES.iter().collect(),
        _ => all.filter(|(name, _)| *name == argument).collect(),
    };
    if !built_in.is_empty() {
        return built_in
            .iter()
            .map(|(name, text)| yaml::parse(text.as_bytes(), Path::new(name)))
            .collect();
    }
    let bytes = std::fs::read(argument).with_context(|| {
        format!("{argument} is neither a built-in workload (see --help) nor a readable file")
    })?;
    let workload = yaml::parse(&bytes, Path::new(argument))
        .with_context(|| format!("invalid workload {argument}"))?;
    Ok(vec![workload])
}

pub fn in_range<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T> {
    let (min, max) = (range.start(), range.end());
    ensure!(
        range.contains(&value),
        "{name} must be from {min} to {max}, not {value}"
    );
    Ok(value)
}
