//! logd-client against the `rdkafka` crate, with equivalent settings: throughput, and the CPU time of this process.
//!
//! Each client is driven by one application thread. Connecting is not measured: a producer first delivers one record,
//! and a consumer first polls at the end of the log. Both consumers read the topic that rdkafka wrote, so that they get
//! the same batches.

use crate::Brokers;
use crate::broker::{Target, cpu_of, turns};
use crate::compare::topics::{self, Topics};
use crate::compare::usage::settle;
use crate::compare::wait::TIMEOUT;
use crate::report::{Rounds, head, ratio, row};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use logd_client::{Acks, Delivery, Record, StartAt};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};
use rustix::time::{ClockId, clock_gettime};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const CLIENTS: [&str; 2] = ["logd-client", "rdkafka"];
const RDKAFKA: usize = 1;

const LINGER: Duration = Duration::from_millis(5);
const BUFFER_BYTES: usize = 32 << 20;
const FETCH_BYTES: i32 = 16 << 20;
const PARTITION_FETCH_BYTES: i32 = 1 << 20;
/// Short, so that a fetch of finished partitions does not hold up the others.
const FETCH_WAIT: Duration = Duration::from_millis(10);
/// How long a consumer polls at the end of the log before the clock starts.
const CONNECT_TIME: Duration = Duration::from_millis(300);
const KEYS: usize = 10_000;
/// Delivery reports are collected after this many records.
const CHUNK: usize = 1024;

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Bytes of a record's value
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    sizes: Vec<usize>,
    /// Partition counts; with more than one partition, records have keys
    #[arg(long, value_delimiter = ',', default_value = "1,300")]
    partitions: Vec<u32>,
    /// Records of one run, at most
    #[arg(long, default_value_t = 2_000_000)]
    records: usize,
    /// MB of one run, at most
    #[arg(long, default_value_t = 500)]
    megabytes: usize,
    /// `batch.size` of both producers; the default is librdkafka's
    #[arg(long, default_value_t = 1_000_000)]
    batch_bytes: usize,
    /// Rounds after one that warms up; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

struct Workload {
    value: Bytes,
    /// Empty for one partition.
    keys: Vec<Bytes>,
    partitions: u32,
    /// Measured records. One more precedes them.
    records: usize,
    batch_bytes: usize,
}

impl Workload {
    fn new(options: &Options, size: usize, partitions: u32) -> Self {
        let keys = if partitions > 1 { KEYS } else { 0 };
        let fitting = options.megabytes * 1_000_000 / size.max(1);
        Self {
            value: (0..size).map(|_| rand::random::<u8>()).collect(),
            keys: (0..keys).map(|n| format!("key-{n:04}").into()).collect(),
            partitions,
            records: options.records.min(fitting),
            batch_bytes: options.batch_bytes,
        }
    }

    fn key(&self, record: usize) -> Option<&Bytes> {
        self.keys.get(record % KEYS)
    }
}

/// Seconds of wall-clock time and of CPU time.
#[derive(Clone, Copy)]
struct Cost {
    elapsed: f64,
    cpu: f64,
    broker_cpu: f64,
}

impl Cost {
    /// Returns a function that stops the clock.
    fn start(target: &Target) -> Result<impl FnOnce() -> Result<Cost>> {
        let cpu = || {
            let time = clock_gettime(ClockId::ProcessCPUTime);
            time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
        };
        let broker_cpu = || {
            target
                .pids
                .iter()
                .copied()
                .map(cpu_of)
                .sum::<Result<Duration>>()
        };
        let (broker_before, started, cpu_before) = (broker_cpu()?, Instant::now(), cpu());
        Ok(move || {
            Ok(Cost {
                elapsed: started.elapsed().as_secs_f64(),
                cpu: cpu() - cpu_before,
                broker_cpu: broker_cpu()?.saturating_sub(broker_before).as_secs_f64(),
            })
        })
    }
}

/// The rounds on one broker, in the order of [`CLIENTS`].
#[derive(Clone, Default)]
struct Costs {
    produce: [Vec<Cost>; 2],
    consume: [Vec<Cost>; 2],
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    head(&[
        "workload",
        "broker",
        "client",
        "1,000 records/s",
        "MB/s",
        "ratio",
        "client CPU µs/record",
        "ratio",
        "broker CPU µs/record",
    ]);
    let targets = &options.brokers.targets;
    let replicas = options.brokers.replicas.try_into()?;
    for &size in &options.sizes {
        for &partitions in &options.partitions {
            let workload = Workload::new(options, size, partitions);
            let mut costs = vec![Costs::default(); targets.len()];
            for round in 0..=options.rounds {
                for n in turns(round, targets.len()) {
                    one(&workload, &targets[n], replicas, round, &mut costs[n])
                        .await
                        .with_context(|| targets[n].name.clone())?;
                }
            }
            for (target, costs) in targets.iter().zip(&costs) {
                print("produce", &workload, target, &costs.produce);
                print("consume", &workload, target, &costs.consume);
            }
        }
    }
    Ok(())
}

fn print(action: &str, workload: &Workload, target: &Target, costs: &[Vec<Cost>; 2]) {
    let (records, size) = (workload.records as f64, workload.value.len());
    let measured = |client: usize| costs[client].iter().skip(1);
    let rate = |client, scale: f64| -> Rounds {
        let each = measured(client).map(|cost| records / cost.elapsed * scale);
        each.collect()
    };
    let cpu = |client| -> Rounds { measured(client).map(|c| c.cpu * 1e6 / records).collect() };
    for (client, name) in CLIENTS.into_iter().enumerate() {
        let broker_cpu: Rounds = measured(client)
            .map(|c| c.broker_cpu * 1e6 / records)
            .collect();
        row(&[
            format!("{action} {size} B, partitions: {}", workload.partitions),
            target.name.clone(),
            name.into(),
            rate(client, 1e-3).shown(0),
            rate(client, size as f64 / 1e6).shown(0),
            ratio(rate(client, 1.0).median(), rate(RDKAFKA, 1.0).median()),
            cpu(client).shown(2),
            ratio(cpu(client).median(), cpu(RDKAFKA).median()),
            broker_cpu.shown(2),
        ]);
    }
}

/// One round on one broker. Only one topic exists at a time.
async fn one(
    workload: &Workload,
    target: &Target,
    replicas: u32,
    round: usize,
    costs: &mut Costs,
) -> Result<()> {
    for producer in turns(round, CLIENTS.len()) {
        let topics = Topics::new(&target.address, 1, workload.partitions);
        topics.create(replicas).await?;
        let topic = topics.names[0].as_str();
        let trial = async {
            settle(&target.pids).await?;
            costs.produce[producer].push(match producer {
                RDKAFKA => block_in_place(|| produce_rdkafka(workload, target, topic))?,
                _ => produce_logd(workload, target, topic).await?,
            });
            let stored: i64 = topics.end_offsets().await?.iter().sum();
            let sent = workload.records as i64 + 1;
            ensure!(stored == sent, "{stored} of {sent} records are stored");
            if producer == RDKAFKA {
                for consumer in turns(round, CLIENTS.len()) {
                    settle(&target.pids).await?;
                    costs.consume[consumer].push(match consumer {
                        RDKAFKA => block_in_place(|| consume_rdkafka(workload, target, topic))?,
                        _ => consume_logd(workload, target, topic).await?,
                    });
                }
            }
            Ok(())
        };
        let outcome = Box::pin(trial).await;
        outcome.and(topics.delete().await)?;
    }
    Ok(())
}

async fn produce_logd(workload: &Workload, target: &Target, topic: &str) -> Result<Cost> {
    let producer = topics::client(&target.address)
        .producer()
        .acks(Acks::All)
        .idempotence(true)
        .linger(LINGER)
        .batch_bytes(workload.batch_bytes)
        .max_buffered_bytes(BUFFER_BYTES)
        .build();
    let record = |n| match workload.key(n) {
        Some(key) => Record::value(workload.value.clone()).key(key.clone()),
        None => Record::value(workload.value.clone()),
    };
    producer.send(topic, record(0)).await?.await?;

    let stop = Cost::start(target)?;
    // The producer's buffer fills long before this channel.
    let (chunks, mut pending) = tokio::sync::mpsc::channel::<Vec<Delivery>>(BUFFER_BYTES / CHUNK);
    let checker = tokio::spawn(async move {
        while let Some(chunk) = pending.recv().await {
            for delivery in chunk {
                delivery.await?;
            }
        }
        anyhow::Ok(())
    });
    for first in (0..workload.records).step_by(CHUNK) {
        let mut chunk = Vec::with_capacity(CHUNK);
        for n in first..workload.records.min(first + CHUNK) {
            chunk.push(producer.send(topic, record(n)).await?);
        }
        if chunks.send(chunk).await.is_err() {
            break;
        }
    }
    drop(chunks);
    checker.await?.context("logd-client did not deliver")?;
    stop()
}

#[derive(Default)]
struct Deliveries {
    reported: AtomicUsize,
    error: OnceLock<KafkaError>,
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        self.reported.fetch_add(1, Ordering::Relaxed);
        if let Err((error, _)) = result {
            self.error.get_or_init(|| error.clone());
        }
    }
}

/// Uses `BaseProducer`, which allocates nothing for a delivery report, unlike `FutureProducer`.
fn produce_rdkafka(workload: &Workload, target: &Target, topic: &str) -> Result<Cost> {
    let producer: BaseProducer<Deliveries> = ClientConfig::new()
        .set("bootstrap.servers", &target.address)
        .set("acks", "all")
        .set("enable.idempotence", "true")
        .set("linger.ms", LINGER.as_millis().to_string())
        .set("batch.size", workload.batch_bytes.to_string())
        .set("batch.num.messages", "1000000")
        .set(
            "queue.buffering.max.kbytes",
            (BUFFER_BYTES >> 10).to_string(),
        )
        .set("queue.buffering.max.messages", "10000000")
        .set("partitioner", "murmur2_random")
        .set("socket.nagle.disable", "true")
        .set("message.timeout.ms", TIMEOUT.as_millis().to_string())
        .create_with_context(Deliveries::default())?;
    let reported = || producer.context().reported.load(Ordering::Relaxed);
    // Handles one batch's reports, if there are any.
    let poll = || {
        let before = reported();
        producer.poll(Duration::ZERO);
        reported() > before
    };
    // `poll` with a timeout spins in its last millisecond, and `flush` waits in steps of 100 ms.
    let wait = || {
        if !poll() {
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    let deliver = |count: usize| {
        let goal = reported() + count;
        for n in 0..count {
            let mut record = BaseRecord::<[u8], [u8]>::to(topic).payload(&workload.value);
            record.key = workload.key(n).map(|key| &key[..]);
            while let Err((error, returned)) = producer.send(record) {
                if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
                    bail!("rdkafka did not send: {error}");
                }
                record = returned;
                wait();
            }
            while n.is_multiple_of(CHUNK) && poll() {}
        }
        while reported() < goal {
            wait();
        }
        match producer.context().error.get() {
            Some(error) => bail!("rdkafka did not deliver: {error}"),
            None => Ok(()),
        }
    };
    // Otherwise librdkafka may look the topic up only after a second.
    producer.client().fetch_metadata(Some(topic), TIMEOUT)?;
    deliver(1)?;
    let stop = Cost::start(target)?;
    deliver(workload.records)?;
    stop()
}

/// Checks that each partition's records arrive once, in order and with their full length.
struct Progress {
    next_offsets: Vec<i64>,
    size: usize,
    remaining: usize,
}

impl Progress {
    fn new(workload: &Workload) -> Self {
        Self {
            next_offsets: vec![0; workload.partitions as usize],
            size: workload.value.len(),
            remaining: workload.records + 1,
        }
    }

    fn check(&mut self, partition: i32, offset: i64, value: Option<&[u8]>) -> Result<()> {
        let next = &mut self.next_offsets[partition as usize];
        ensure!(
            offset == *next && value.map_or(0, <[u8]>::len) == self.size,
            "partition {partition}: unexpected record at offset {offset}, where {next} was due"
        );
        *next += 1;
        self.remaining = self.remaining.saturating_sub(1);
        Ok(())
    }
}

/// logd-client always verifies checksums.
async fn consume_logd(workload: &Workload, target: &Target, topic: &str) -> Result<Cost> {
    let mut consumer = topics::client(&target.address)
        .consumer()
        .max_wait(FETCH_WAIT)
        .max_bytes(FETCH_BYTES)
        .max_partition_bytes(PARTITION_FETCH_BYTES)
        .max_buffered_bytes(usize::MAX)
        .build();
    consumer.assign_topic(topic, StartAt::End).await?;
    let idle = tokio::time::timeout(CONNECT_TIME, consumer.next_batch()).await;
    idle.ok().transpose()?;

    let (mut progress, stop) = (Progress::new(workload), Cost::start(target)?);
    consumer.assign_topic(topic, StartAt::Offset(0)).await?;
    while progress.remaining > 0 {
        let batch = tokio::time::timeout(TIMEOUT, consumer.next_batch()).await;
        for record in batch.context("logd-client receives no records")?? {
            progress.check(record.partition, record.offset, record.value.as_deref())?;
        }
    }
    stop()
}

/// Uses `BaseConsumer`, whose messages borrow from the fetch response.
fn consume_rdkafka(workload: &Workload, target: &Target, topic: &str) -> Result<Cost> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &target.address)
        .set("group.id", topic)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("isolation.level", "read_uncommitted")
        .set("check.crcs", "true")
        .set("fetch.wait.max.ms", FETCH_WAIT.as_millis().to_string())
        .set("fetch.max.bytes", FETCH_BYTES.to_string())
        .set(
            "max.partition.fetch.bytes",
            PARTITION_FETCH_BYTES.to_string(),
        )
        // By default, a full queue stops fetching for a second.
        .set("fetch.queue.backoff.ms", "10")
        .set("socket.nagle.disable", "true")
        .create()?;
    consumer.fetch_metadata(Some(topic), TIMEOUT)?;
    let assign = |offset| {
        let mut assignment = TopicPartitionList::new();
        for partition in 0..workload.partitions as i32 {
            assignment.add_partition_offset(topic, partition, offset)?;
        }
        consumer.assign(&assignment)
    };
    assign(Offset::End)?;
    consumer.poll(CONNECT_TIME).transpose()?;

    let (mut progress, stop) = (Progress::new(workload), Cost::start(target)?);
    assign(Offset::Offset(0))?;
    while progress.remaining > 0 {
        let message = consumer.poll(TIMEOUT);
        let message = message.context("rdkafka receives no records")??;
        progress.check(message.partition(), message.offset(), message.payload())?;
    }
    stop()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_skipped_and_truncated_records_are_errors() {
        let mut progress = Progress {
            next_offsets: vec![0; 2],
            size: 2,
            remaining: 3,
        };
        progress.check(1, 0, Some(b"ab")).unwrap();
        assert!(progress.check(1, 0, Some(b"ab")).is_err());
        assert!(progress.check(0, 1, Some(b"ab")).is_err());
        assert!(progress.check(0, 0, Some(b"a")).is_err());
        assert_eq!(progress.remaining, 2);
    }
}
