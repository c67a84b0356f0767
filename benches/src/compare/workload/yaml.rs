//! Workload files: the OpenMessaging Benchmark's format with a few more fields.
//!
//! Every field takes effect or is an error.

use super::{
    Backlog, BulkLoad, Clients, KeyDistributor, Operations, Payload, ProducerPerformance, Queue,
    RATE_MAX, Rate, RelativeRate, RequestShape, SECONDS_MAX, Stream, Sweep, Traffic, Workload,
    in_range,
};
use crate::compare::events::EVENT_BYTES_MIN;
use crate::compare::payload::STAMP_BYTES;
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

/// Each librdkafka client runs several threads.
const CLIENTS_MAX: u64 = 1_000;
/// Within the default batch size limits of librdkafka and of the brokers.
const BATCH_BYTES_MAX: usize = 990_000;
/// An upper bound for a record's framing inside a batch.
const RECORD_OVERHEAD: usize = 12;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WorkloadFile {
    name: Option<String>,
    topics: Option<u32>,
    partitions_per_topic: u32,
    key_distributor: Option<KeyDistributor>,
    message_size: usize,
    use_randomized_payloads: Option<bool>,
    random_bytes_ratio: Option<f64>,
    randomized_payload_pool_size: Option<usize>,
    payload_file: Option<String>,
    subscriptions_per_topic: Option<u32>,
    producers_per_topic: Option<u32>,
    consumer_per_subscription: Option<u32>,
    producer_rate: Option<u32>,
    #[serde(rename = "consumerBacklogSizeGB")]
    consumer_backlog_size_gb: Option<f64>,
    backlog_drain_ratio: Option<f64>,
    test_duration_minutes: Option<f64>,
    warmup_duration_minutes: Option<f64>,

    // Extensions.
    brokers: Option<u32>,
    duration_seconds: Option<f64>,
    warmup_seconds: Option<f64>,
    producer_config: Option<BTreeMap<String, String>>,
    sweep: Option<Sweep>,
    saturate: Option<RequestShape>,
    stream: Option<Stream>,
    repeat: Option<Operations>,
    bulk_load: Option<BulkLoad>,
    queue: Option<Queue>,
    memory_after_batches: Option<u32>,
    topic_config: Option<BTreeMap<String, String>>,
    rate_of: Option<RelativeRate>,
    #[serde(rename = "coldBacklogGB")]
    cold_backlog_gb: Option<f64>,
    json_events: Option<bool>,
    producer_performance: Option<ProducerPerformance>,
    secured: Option<bool>,
}

pub fn parse(bytes: &[u8], path: &Path) -> Result<Workload> {
    ensure!(!bytes.trim_ascii().is_empty(), "the file is empty");
    // Unlike `from_slice`, the reader decodes UTF-16.
    let file: WorkloadFile = serde_saphyr::from_reader(bytes)?;
    let topics = in_range("topics", file.topics.unwrap_or(1), 1..=10_000)?;
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    Ok(Workload {
        name: file.name.clone().unwrap_or_else(|| stem.into()),
        brokers: in_range("brokers", file.brokers.unwrap_or(3), 1..=9)?,
        topics,
        partitions_per_topic: in_range(
            "partitionsPerTopic",
            file.partitions_per_topic,
            1..=100_000,
        )?,
        message_size: in_range(
            "messageSize",
            file.message_size,
            STAMP_BYTES..=BATCH_BYTES_MAX,
        )?,
        payload: file.payload(path)?,
        warmup_seconds: file.warmup()?,
        duration_seconds: file.duration()?,
        traffic: file.traffic(topics)?,
        bulk_load: file.bulk_load()?,
        queue: file.queue()?,
        memory_after_batches: file.memory_after_batches()?,
        topic_config: file.topic_config.clone().unwrap_or_default(),
        rate_of: file.rate_of()?,
        cold_backlog_bytes: file.cold_backlog_bytes()?,
        secured: file.secured.unwrap_or(false),
    })
}

impl WorkloadFile {
    fn warmup(&self) -> Result<f64> {
        let seconds = match (self.warmup_duration_minutes, self.warmup_seconds) {
            (minutes, None) => minutes.unwrap_or(1.0) * 60.0,
            (None, Some(seconds)) => seconds,
            _ => bail!("set only one of warmupDurationMinutes and warmupSeconds"),
        };
        in_range("the warm-up in seconds", seconds, 0.0..=SECONDS_MAX)
    }

    fn duration(&self) -> Result<f64> {
        let seconds = match (self.test_duration_minutes, self.duration_seconds) {
            // The time covers the whole search for the maximum rate, which takes about ten steps.
            (Some(minutes), None) if self.producer_rate == Some(0) => minutes * 60.0 / 10.0,
            (Some(minutes), None) => minutes * 60.0,
            (None, Some(seconds)) => seconds,
            _ => bail!("set exactly one of testDurationMinutes and durationSeconds"),
        };
        in_range("the duration in seconds", seconds, 0.1..=SECONDS_MAX)
    }

    fn payload(&self, workload_path: &Path) -> Result<Payload> {
        if self.use_randomized_payloads == Some(true) {
            reject(
                "with useRandomizedPayloads",
                &[
                    ("payloadFile", self.payload_file.is_some()),
                    ("jsonEvents", self.json_events == Some(true)),
                ],
            )?;
            let pool_size = self.randomized_payload_pool_size.unwrap_or(1);
            return Ok(Payload::Random {
                ratio: in_range(
                    "randomBytesRatio",
                    self.random_bytes_ratio.unwrap_or(0.0),
                    0.0..=1.0,
                )?,
                pool_size: in_range(
                    "randomizedPayloadPoolSize",
                    pool_size,
                    1..=(1 << 30) / self.message_size,
                )?,
            });
        }
        // OpenMessaging's workload generator writes unused fields with their default values.
        reject(
            "without useRandomizedPayloads",
            &[
                (
                    "randomBytesRatio",
                    self.random_bytes_ratio.is_some_and(|ratio| ratio != 0.0),
                ),
                (
                    "randomizedPayloadPoolSize",
                    self.randomized_payload_pool_size
                        .is_some_and(|size| size != 0),
                ),
            ],
        )?;
        if self.json_events == Some(true) {
            reject(
                "with jsonEvents",
                &[("payloadFile", self.payload_file.is_some())],
            )?;
            let sizes = EVENT_BYTES_MIN..=BATCH_BYTES_MAX;
            in_range("messageSize with jsonEvents", self.message_size, sizes)?;
            return Ok(Payload::Events);
        }
        let Some(name) = &self.payload_file else {
            return Ok(Payload::INCOMPRESSIBLE);
        };
        // OpenMessaging's own files name payloads relative to the root of their repository.
        let workload_path = std::path::absolute(workload_path)?;
        let path = std::iter::once(Path::new(""))
            .chain(workload_path.ancestors().skip(1))
            .map(|directory| directory.join(name))
            .find(|path| path.is_file())
            .with_context(|| format!("payloadFile {name} is not in the working directory, nor beside or above the workload"))?;
        let (actual, expected) = (path.metadata()?.len(), self.message_size as u64);
        ensure!(
            actual == expected,
            "payloadFile {name} has {actual} bytes, but messageSize is {expected}"
        );
        Ok(Payload::File(path))
    }

    fn traffic(&self, topics: u32) -> Result<Traffic> {
        let backlog = self.backlog()?;
        if self.producer_rate.unwrap_or(0) == 0 || self.subscriptions_per_topic == Some(0) {
            reject(
                "without subscriptions and a producerRate above 0",
                &[("consumerBacklogSizeGB", backlog.is_some())],
            )?;
        }
        let kinds = [
            self.producer_rate.is_some(),
            self.sweep.is_some(),
            self.saturate.is_some(),
            self.stream.is_some(),
            self.repeat.is_some(),
            self.producer_performance.is_some(),
        ];
        ensure!(
            kinds.into_iter().filter(|&is_set| is_set).count() == 1,
            "set exactly one of producerRate, sweep, saturate, stream, repeat and producerPerformance"
        );
        let rate = match (self.producer_rate, self.sweep) {
            (None, None) => return self.without_librdkafka(),
            (None, Some(sweep)) => {
                in_range("startRate", sweep.start_rate, 100..=RATE_MAX)?;
                if let Some(limit) = sweep.p99_limit_ms {
                    in_range("p99LimitMs", limit, 0.001..=60_000.0)?;
                }
                Rate::Sweep(sweep)
            }
            (Some(0), _) => Rate::Sweep(Sweep {
                start_rate: 10_000,
                p99_limit_ms: None,
            }),
            (Some(rate), _) => Rate::Fixed {
                rate: in_range("producerRate", rate, 0..=RATE_MAX)?,
                backlog,
            },
        };
        Ok(Traffic::Paced {
            clients: self.clients(topics)?,
            rate,
        })
    }

    fn without_librdkafka(&self) -> Result<Traffic> {
        let clients = 1..=CLIENTS_MAX as u32;
        let (field, traffic) = if let Some(stream) = self.stream {
            in_range("stream.producers", stream.producers, clients.clone())?;
            in_range("stream.readers", stream.readers, 0..=*clients.end())?;
            in_range("stream.lingerMs", stream.linger_ms, 0..=10_000)?;
            in_range("stream.rate", stream.rate.unwrap_or(1), 1..=RATE_MAX)?;
            in_range("stream.lagMax", stream.lag_max.unwrap_or(1), 1..=u32::MAX)?;
            let lag_max = ("stream.lagMax", stream.lag_max.is_some());
            if self.is_paced_stream() {
                reject("at a fixed rate", &[lag_max])?;
            }
            if stream.readers == 0 {
                let sessions = ("stream.fetchSessions", !stream.fetch_sessions);
                reject("without readers", &[lag_max, sessions])?;
                ensure!(
                    self.topic_config.is_none() && self.cold_backlog_gb.is_none(),
                    "stream.readers must be at least 1 with topicConfig or coldBacklogGB"
                );
            }
            ("stream", Traffic::Stream(stream))
        } else if let Some(settings) = self.producer_performance {
            in_range("producerPerformance.rate", settings.rate, 10..=RATE_MAX)?;
            ensure!(
                self.json_events == Some(true) && self.topics.unwrap_or(1) == 1,
                "producerPerformance needs jsonEvents and one topic"
            );
            (
                "producerPerformance",
                Traffic::ProducerPerformance(settings),
            )
        } else if let Some(operations) = self.repeat {
            in_range("repeat.clients", operations.clients, clients)?;
            ("repeat", Traffic::Operations(operations))
        } else {
            let shape = self.saturate.context("saturate is missing")?;
            check_shape(shape, self.message_size)?;
            ("saturate", Traffic::Saturating(shape))
        };
        reject(
            &format!("with {field}"),
            &[
                ("keyDistributor", self.key_distributor.is_some()),
                ("producersPerTopic", self.producers_per_topic.is_some()),
                (
                    "subscriptionsPerTopic",
                    self.subscriptions_per_topic.is_some(),
                ),
                (
                    "consumerPerSubscription",
                    self.consumer_per_subscription.is_some(),
                ),
                ("producerConfig", self.producer_config.is_some()),
            ],
        )?;
        Ok(traffic)
    }

    fn bulk_load(&self) -> Result<Option<BulkLoad>> {
        if let Some(bulk) = self.bulk_load {
            ensure!(
                self.producer_rate > Some(0) && self.backlog()?.is_none(),
                "bulkLoad needs a producerRate above 0, and no backlog"
            );
            in_range("bulkLoad.partitions", bulk.partitions, 1..=100_000)?;
            let sizes = STAMP_BYTES..=BATCH_BYTES_MAX;
            in_range("bulkLoad.messageSize", bulk.message_size, sizes)?;
            check_shape(bulk.saturate, bulk.message_size)?;
        }
        Ok(self.bulk_load)
    }

    fn is_paced_stream(&self) -> bool {
        self.stream
            .is_some_and(|stream| stream.rate.is_some() || self.rate_of.is_some())
    }

    fn rate_of(&self) -> Result<Option<RelativeRate>> {
        if let Some(rate) = &self.rate_of {
            in_range("rateOf.share", rate.share, 0.001..=1.0)?;
            ensure!(
                self.stream.is_some_and(|stream| stream.rate.is_none()),
                "rateOf needs a stream without a rate"
            );
        }
        Ok(self.rate_of.clone())
    }

    fn cold_backlog_bytes(&self) -> Result<Option<u64>> {
        let Some(gb) = self.cold_backlog_gb else {
            return Ok(None);
        };
        ensure!(
            self.is_paced_stream(),
            "coldBacklogGB needs a stream with a rate or rateOf"
        );
        let bytes = in_range("coldBacklogGB", gb, 0.001..=1e6)? * 1e9;
        Ok(Some(bytes as u64))
    }

    fn queue(&self) -> Result<Option<Queue>> {
        if let Some(queue) = self.queue {
            in_range("queue.consumers", queue.consumers, 1..=CLIENTS_MAX as u32)?;
            ensure!(
                self.saturate.is_some() || self.producer_rate > Some(0),
                "queue needs saturate, or a producerRate above 0"
            );
            reject(
                "with queue",
                &[
                    (
                        "subscriptionsPerTopic",
                        self.subscriptions_per_topic.is_some(),
                    ),
                    (
                        "consumerPerSubscription",
                        self.consumer_per_subscription.is_some(),
                    ),
                    ("consumerBacklogSizeGB", self.backlog()?.is_some()),
                    ("bulkLoad", self.bulk_load.is_some()),
                ],
            )?;
        }
        Ok(self.queue)
    }

    fn memory_after_batches(&self) -> Result<Option<u32>> {
        if let Some(batches) = self.memory_after_batches {
            in_range("memoryAfterBatches", batches, 1..=1_000_000)?;
            ensure!(
                self.saturate.is_some() && self.queue.is_none(),
                "memoryAfterBatches needs saturate, and no queue"
            );
        }
        Ok(self.memory_after_batches)
    }

    fn backlog(&self) -> Result<Option<Backlog>> {
        let gib = in_range(
            "consumerBacklogSizeGB",
            self.consumer_backlog_size_gb.unwrap_or(0.0),
            0.0..=1e6,
        )?;
        let ratio = in_range(
            "backlogDrainRatio",
            self.backlog_drain_ratio.unwrap_or(1.0),
            0.0..=1.0,
        )?;
        if gib == 0.0 {
            reject(
                "without consumerBacklogSizeGB",
                &[("backlogDrainRatio", ratio != 1.0)],
            )?;
            return Ok(None);
        }
        let records = gib * f64::from(1 << 30) / self.message_size as f64;
        Ok(Some(Backlog {
            records: records.ceil() as u64,
            drained_at: ((1.0 - ratio) * records).max(1_000.0) as u64,
        }))
    }

    fn clients(&self, topics: u32) -> Result<Clients> {
        let count = |name, value: Option<u32>, min| {
            in_range(name, value.unwrap_or(1), min..=CLIENTS_MAX as u32)
        };
        let producers = count("producersPerTopic", self.producers_per_topic, 1)?;
        let groups = self.queue.map_or(self.subscriptions_per_topic, |_| Some(0));
        let groups = count("subscriptionsPerTopic", groups, 0)?;
        let members = count(
            "consumerPerSubscription",
            self.consumer_per_subscription,
            groups.min(1),
        )?;
        let total = u64::from(topics) * u64::from(producers + groups * members);
        in_range(
            "the number of producers and consumers over all topics",
            total,
            1..=CLIENTS_MAX,
        )?;

        let producer_config = self.producer_config.clone().unwrap_or_default();
        for key in [
            "bootstrap.servers",
            "metadata.broker.list",
            "transactional.id",
            "delivery.report.only.error",
        ] {
            ensure!(
                !producer_config.contains_key(key),
                "producerConfig cannot set {key}"
            );
        }
        rdkafka::ClientConfig::from_iter(producer_config.clone())
            .create_native_config()
            .context("producerConfig")?;
        Ok(Clients {
            keys: self.key_distributor.unwrap_or(KeyDistributor::NoKey),
            producers_per_topic: producers,
            groups_per_topic: groups,
            consumers_per_group: members,
            producer_config,
        })
    }
}

fn check_shape(shape: RequestShape, message_size: usize) -> Result<()> {
    let batch = usize::from(shape.records_per_batch.get()) * (message_size + RECORD_OVERHEAD);
    let request = usize::from(shape.partitions_per_request.get()) * batch;
    in_range(
        "the bytes in a batch of recordsPerBatch",
        batch,
        1..=BATCH_BYTES_MAX,
    )?;
    in_range(
        "the bytes in a request of partitionsPerRequest",
        request,
        1..=100_000_000,
    )?;
    Ok(())
}

/// Fails for the first of `fields` that is set.
fn reject(circumstance: &str, fields: &[(&str, bool)]) -> Result<()> {
    match fields.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => bail!("{name} has no effect {circumstance}; remove it"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMON: &str = "partitionsPerTopic: 4\nmessageSize: 1024\ntestDurationMinutes: 5\n";

    fn with(fields: &str) -> Result<Workload> {
        parse(format!("{COMMON}{fields}").as_bytes(), Path::new("w.yaml"))
    }

    #[test]
    fn built_in_workloads_are_valid() {
        assert_eq!(super::super::load("all").unwrap().len(), 45);
    }

    #[test]
    fn streams_and_operations_are_validated() {
        let stream = "stream: {producers: 1, readers: 2}";
        let Traffic::Stream(parsed) = with(stream).unwrap().traffic else {
            panic!("not a stream")
        };
        assert_eq!((parsed.rate, parsed.fetch_sessions), (None, true));
        for (fields, expected) in [
            (
                "stream: {producers: 0, readers: 1}",
                "stream.producers must",
            ),
            (
                "stream: {producers: 1, readers: 0, lagMax: 9}",
                "no effect without readers",
            ),
            (
                "stream: {producers: 1, readers: 1, compression: lzo}",
                "zstd",
            ),
            ("producerPerformance: {rate: 100}", "needs jsonEvents"),
            (
                "stream: {producers: 1, readers: 1, rate: 0}",
                "stream.rate must",
            ),
            (
                "repeat: {operation: commit, clients: 0}",
                "repeat.clients must",
            ),
            ("repeat: {operation: fetch, clients: 1}", "endOffsets"),
            (&format!("{stream}\nproducerRate: 1"), "exactly one of"),
            (
                &format!("{stream}\nproducersPerTopic: 1"),
                "no effect with stream",
            ),
            (&format!("{stream}\nqueue: {{consumers: 1}}"), "queue needs"),
        ] {
            let error = format!("{:#}", with(fields).unwrap_err());
            assert!(error.contains(expected), "{fields}: {error}");
        }
    }

    #[test]
    fn only_a_fixed_or_derived_rate_can_be_replaced() {
        let load = |name| super::super::load(name).unwrap().remove(0);
        let mut derived = load("sustained-latency");
        assert!(derived.set_rate(7) && derived.rate_of.is_none());
        assert!(matches!(derived.traffic, Traffic::Stream(stream) if stream.rate == Some(7)));
        assert!(load("single-record").set_rate(7));
        assert!(!load("sustained-rate").set_rate(7) && !load("load-sweep").set_rate(7));
    }

    #[test]
    fn kept_topics_are_warmed_at_their_real_size() {
        let warmed = |name| super::super::load(name).unwrap()[0].for_cluster_warmup(1.0);
        assert_eq!(warmed("wide-consumers-10000").partitions(), 10_000);
        assert_eq!(warmed("partitions-10000").partitions(), 100);
    }

    #[test]
    fn openmessaging_units_and_defaults_apply() {
        let workload =
            with("producerRate: 50\nconsumerBacklogSizeGB: 2\nbacklogDrainRatio: 0.75").unwrap();
        assert_eq!(
            (workload.warmup_seconds, workload.duration_seconds),
            (60.0, 300.0)
        );
        let Traffic::Paced { rate, .. } = workload.traffic else {
            panic!("not paced")
        };
        let backlog = Some(Backlog {
            records: 2 << 20,
            drained_at: 1 << 19,
        });
        assert_eq!(rate, Rate::Fixed { rate: 50, backlog });
        assert!(with("producerRate: 0").unwrap().sweep().is_some());
    }

    #[test]
    fn windows_encodings_are_accepted() {
        let text = format!("\u{feff}{COMMON}producerRate: 1\n").replace('\n', "\r\n");
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            assert_eq!(
                parse(bytes, Path::new("w.yaml")).unwrap(),
                with("producerRate: 1").unwrap()
            );
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (field, expected) in [
            ("topic: 1", "unknown field `topic`"),
            ("memoryAfterBatches: 1", "needs saturate"),
            ("topics: 0", "topics must be from 1"),
            ("topics: many", "line 5"),
            ("topics: 600", "producers and consumers"),
            ("messageSize: 100", "duplicate"),
            ("keyDistributor: ZIPF", "KEY_ROUND_ROBIN"),
            ("durationSeconds: 1", "exactly one of testDurationMinutes"),
            ("warmupSeconds: -1", "warm-up in seconds must be"),
            ("sweep: {startRate: 100}", "exactly one of producerRate"),
            ("randomBytesRatio: 0.5", "randomBytesRatio has no effect"),
            ("backlogDrainRatio: 0.5", "backlogDrainRatio has no effect"),
            ("consumerBacklogSizeGB: 1", "producerRate above 0"),
            ("payloadFile: missing.data", "missing.data is not in"),
            ("payloadFile: Cargo.toml", "but messageSize is 1024"),
            ("producerConfig: {lingr.ms: 5}", "lingr.ms"),
            (
                "bulkLoad: {partitions: 1, messageSize: 99, saturate: \
                 {connectionsPerBroker: 1, requestsInFlight: 1, partitionsPerRequest: 1}}",
                "bulkLoad needs a producerRate",
            ),
            ("queue: {consumers: 4}", "queue needs saturate"),
            ("---\nname: second", "multiple"),
        ] {
            let error = with(&format!("producerRate: 0\n{field}")).unwrap_err();
            assert!(
                format!("{error:#}").contains(expected),
                "{field}: {error:#}"
            );
        }
    }
}
