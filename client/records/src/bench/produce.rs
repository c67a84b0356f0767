//! `logctl bench produce`.
//!
//! The sender follows a schedule. One collector task per partition times the acknowledgements,
//! which arrive in order within a partition.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use hdrhistogram::Histogram;
use indicatif::ProgressBar;
use logctl_common::args::{self, Codec};
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::lookup;
use logctl_common::output::count;
use logctl_common::signals::Signals;
use logd_client_core::error::DeliveryError;
use logd_client_core::{Admin, Client, Delivery, ErrorCode, NewTopic, Producer, Record, TopicInfo};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::DiskReport;
use super::payload;
use super::report::{BenchReport, Latency, histogram, rate};

/// The library's default batch size, so that batches here are like those of other programs.
const BATCH_BYTES: usize = 128 << 10;

/// The maximum number of records per partition that wait for their collector.
const DELIVERIES_MAX: usize = 64 << 10;

/// The largest record the library takes by default.
const SIZE_MAX: u64 = (1 << 20) - 40;

/// Updating the bar for every record would cost more than the record.
const PROGRESS_RECORDS: u64 = 256;

#[derive(Debug, Args)]
pub struct Options {
    /// Topic to produce to
    topic: String,
    /// Number of records to produce
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// Time to produce for; with --records, the first limit reached ends the run [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    duration: Option<Duration>,
    /// Value size in bytes; values are random letters that compress to about half
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=SIZE_MAX))]
    size: u64,
    /// Records per second, or max
    #[arg(long, value_name = "R|max", default_value = "max", value_parser = pace)]
    rate: Pace,
    /// Milliseconds that a partly filled batch waits for more records (linger.ms)
    #[arg(long, value_name = "MS", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u64).range(..=60_000))]
    linger_ms: u64,
    /// Create the topic with this many partitions if it does not exist
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Compression codec (compression.type)
    #[arg(short = 'z', long, value_enum, value_name = "CODEC", default_value_t)]
    compression: Codec,
    /// First benchmark the disk that holds this directory, for ten seconds. Run on the broker's machine, but not in
    /// a broker's data directory
    #[arg(long, value_name = "DIR")]
    disk: Option<PathBuf>,
    /// At a terminal, do not ask before writing to an existing topic
    #[arg(short, long)]
    yes: bool,
}

/// When records are due.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pace {
    Max,
    PerSecond(f64),
}

fn pace(text: &str) -> Result<Pace, String> {
    if text == "max" {
        return Ok(Pace::Max);
    }
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate >= 0.001 => Ok(Pace::PerSecond(rate)),
        _ => Err("expected records per second, or max".to_owned()),
    }
}

impl Pace {
    /// When the `n`-th record, counted from 0, is meant to be sent; now, if there is no schedule.
    fn due(self, begin: Instant, n: u64) -> Option<Instant> {
        match self {
            Pace::Max => None,
            Pace::PerSecond(rate) => {
                let after = Duration::try_from_secs_f64(n as f64 / rate).ok()?;
                begin.checked_add(after)
            }
        }
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let disk = match options.disk.clone() {
        Some(dir) => Some(DiskReport::measure(dir).await?),
        None => None,
    };
    let client = context.connect_for_produce().await?;
    let topic = prepare(&client.admin(), &options).await?;
    super::warn_of_debug_builds(context.out, &client).await?;
    let loopback = super::is_loopback(&client).await?;
    let producer = producer(context, &client, &options);
    warm_up(&producer, &topic, &options).await?;
    let bar = super::progress(context.out, options.records);
    let given_up = watch::Sender::new(false);
    let (collectors, delivery_senders) = collectors(&topic, &bar, &given_up)?;
    let begin = Instant::now();
    let mut sender = LoadGenerator {
        producer: &producer,
        topic: &topic,
        options: &options,
        delivery_senders,
        sent: 0,
    };
    let mut signals = Signals::listen();
    let ended = tokio::select! {
        sent = sender.send_all(begin) => sent.map(|()| Exit::Done),
        exit = signals.next() => Ok(exit),
    };
    drop(sender);
    let close_timeout = flush_timeout(context.delivery_retry_policy().give_up_after, &ended);
    tokio::select! {
        closed = tokio::time::timeout(close_timeout, producer.close()) => {
            given_up.send_replace(closed.is_err());
        }
        exit = signals.next() => return Ok(exit),
    }
    let measured = gather(collectors, begin).await?;
    bar.finish_and_clear();
    let report = BenchReport {
        disk,
        ..report(&options, &topic, &measured, loopback)
    };
    context.out.show(&report)?;
    let exit = ended?;
    match &measured.reason {
        Some(reason) => Err(Failure::new(
            Exit::Failed,
            format!(
                "could not store {}: {reason}",
                count(measured.failed, "record")
            ),
        )),
        None => Ok(exit),
    }
}

/// How long to wait for outstanding records. After an interrupt or a failure it is slightly
/// shorter, so that the report still appears within the time limit.
fn flush_timeout(limit: Duration, ended: &Result<Exit, Failure>) -> Duration {
    match ended {
        Ok(Exit::Done) => limit,
        _ => limit.mul_f64(0.9),
    }
}

/// The topic, created if that was asked for. A user at a terminal must confirm an existing one.
async fn prepare(admin: &Admin, options: &Options) -> Result<TopicInfo, Failure> {
    let mut existed = true;
    if let Some(partitions) = options.partitions {
        let topic = NewTopic::new(&options.topic).partitions(partitions);
        match admin.create_topic(&topic).await {
            Err(error) if error.kafka_code() == Some(ErrorCode::TopicAlreadyExists) => {}
            result => {
                result?;
                existed = false;
            }
        }
    }
    let found = lookup::topic(admin, &options.topic).await;
    let topic = found.map_err(|failure| match failure.exit() {
        Exit::NotFound => failure.hint("pass --partitions N to create the topic"),
        _ => failure,
    })?;
    if existed && !options.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
        let warning = format!(
            "Topic {:?} exists, and its consumers would get random records.\n",
            topic.name
        );
        if !confirm::prompt(&warning, "Write to it?")? {
            return Err(Failure::new(Exit::Failed, "nothing was written")
                .hint("name a new topic, with --partitions N"));
        }
    }
    Ok(topic)
}

fn producer(context: &Context, client: &Client, options: &Options) -> Producer {
    client
        .producer()
        .batch_bytes(BATCH_BYTES)
        .linger(Duration::from_millis(options.linger_ms))
        .compression(options.compression.into())
        .retry(context.delivery_retry_policy())
        .build()
}

/// One record per partition, which connects to its leader; not counted.
async fn warm_up(producer: &Producer, topic: &TopicInfo, options: &Options) -> Result<(), Failure> {
    for partition_info in &topic.partitions {
        let record =
            Record::value(payload::generate(0, options.size)).partition(partition_info.index);
        let delivery = producer.send(&topic.name, record).await?;
        let stored = delivery.await;
        stored.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    }
    Ok(())
}

struct LoadGenerator<'a> {
    producer: &'a Producer,
    topic: &'a TopicInfo,
    options: &'a Options,
    delivery_senders: Vec<mpsc::Sender<(Instant, Delivery)>>,
    sent: u64,
}

impl LoadGenerator<'_> {
    async fn send_all(&mut self, begin: Instant) -> Result<(), Failure> {
        let payloads = payload::pool(self.options.size);
        let duration = match (self.options.duration, self.options.records) {
            (Some(duration), _) => duration,
            (None, None) => Duration::from_secs(10),
            (None, Some(_)) => Duration::MAX,
        };
        let records = self.options.records.unwrap_or(u64::MAX);
        for payload in payloads.iter().cycle() {
            let intended = self.options.rate.due(begin, self.sent);
            if let Some(due) = intended {
                // The schedule is fixed, so a record that is late is sent immediately.
                tokio::time::sleep_until(due).await;
            }
            let intended = intended.unwrap_or_else(Instant::now);
            if self.sent >= records || intended.duration_since(begin) >= duration {
                return Ok(());
            }
            self.send_one(payload.clone(), intended).await?;
        }
        Ok(())
    }

    async fn send_one(&mut self, payload: Bytes, intended: Instant) -> Result<(), Failure> {
        // Like the sticky partitioner: one batch's worth to a partition, then on to the next.
        let per_batch = (BATCH_BYTES / payload.len().max(1)).max(1) as u64;
        let index = (self.sent / per_batch) as usize % self.delivery_senders.len().max(1);
        let (Some(partition_info), Some(delivery_sender)) = (
            self.topic.partitions.get(index),
            self.delivery_senders.get(index),
        ) else {
            return Err(Failure::not_found("the topic has no partitions"));
        };
        let record = Record::value(payload).partition(partition_info.index);
        let delivery = self.producer.send(&self.topic.name, record).await?;
        self.sent += 1;
        // Cannot fail: the collector lives as long as this sender.
        delivery_sender.send((intended, delivery)).await.ok();
        Ok(())
    }
}

type DeliverySenders = Vec<mpsc::Sender<(Instant, Delivery)>>;

fn collectors(
    topic: &TopicInfo,
    bar: &ProgressBar,
    given_up: &watch::Sender<bool>,
) -> Result<(Vec<JoinHandle<Measurements>>, DeliverySenders), Failure> {
    let mut collectors = Vec::new();
    let mut delivery_senders = Vec::new();
    for _ in &topic.partitions {
        let (delivery_sender, deliveries) = mpsc::channel(DELIVERIES_MAX);
        let measured = Measurements::new()?;
        let collecting = measured.collect(deliveries, bar.clone(), given_up.subscribe());
        collectors.push(tokio::spawn(collecting));
        delivery_senders.push(delivery_sender);
    }
    Ok((collectors, delivery_senders))
}

/// The counts and latencies of acknowledged records.
#[derive(Debug)]
struct Measurements {
    latencies: Histogram<u64>,
    stored: u64,
    failed: u64,
    reason: Option<String>,
    last: Option<Instant>,
    seconds: f64,
}

impl Measurements {
    fn new() -> Result<Measurements, Failure> {
        Ok(Measurements {
            latencies: histogram()?,
            stored: 0,
            failed: 0,
            reason: None,
            last: None,
            seconds: 0.0,
        })
    }

    async fn collect(
        mut self,
        mut deliveries: mpsc::Receiver<(Instant, Delivery)>,
        bar: ProgressBar,
        mut given_up: watch::Receiver<bool>,
    ) -> Measurements {
        while let Some((intended, delivery)) = deliveries.recv().await {
            let stored = tokio::select! {
                biased;
                stored = delivery => stored,
                Ok(_) = given_up.wait_for(|given_up| *given_up) => Err(DeliveryError::Closed),
            };
            let now = Instant::now();
            match stored {
                Ok(_) => {
                    self.stored += 1;
                    self.last = Some(now);
                    let us = now.duration_since(intended).as_micros();
                    let us = u64::try_from(us).unwrap_or(u64::MAX);
                    self.latencies.saturating_record(us.max(1));
                    if self.stored.is_multiple_of(PROGRESS_RECORDS) {
                        bar.inc(PROGRESS_RECORDS);
                    }
                }
                Err(error) => {
                    self.failed += 1;
                    self.reason.get_or_insert_with(|| error.to_string());
                }
            }
        }
        self
    }
}

/// Merges the results of all partitions. The measured time ends with the last acknowledgement.
async fn gather(
    collectors: Vec<JoinHandle<Measurements>>,
    begin: Instant,
) -> Result<Measurements, Failure> {
    let mut all = Measurements::new()?;
    for collector in collectors {
        let partial = collector.await;
        let partial =
            partial.map_err(|error| Failure::new(Exit::Failed, format!("collector: {error}")))?;
        // Same bounds, so adding cannot fail.
        all.latencies.add(&partial.latencies).ok();
        all.stored += partial.stored;
        all.failed += partial.failed;
        all.reason = all.reason.or(partial.reason);
        all.last = all.last.max(partial.last);
    }
    let seconds = all
        .last
        .map(|last| last.duration_since(begin).as_secs_f64());
    all.seconds = seconds.unwrap_or(0.0);
    Ok(all)
}

fn report(
    options: &Options,
    topic: &TopicInfo,
    measured: &Measurements,
    loopback: bool,
) -> BenchReport {
    let bytes = measured.stored * options.size;
    let (target_rate, from) = match options.rate {
        Pace::Max => (None, "send"),
        Pace::PerSecond(rate) => (Some(rate), "intended_send"),
    };
    BenchReport {
        bench: "produce",
        topic: topic.name.clone(),
        partitions: topic.partitions.len(),
        acks: Some("all"),
        codec: Some(options.compression.name()),
        record_bytes: Some(options.size),
        linger_ms: Some(options.linger_ms),
        target_rate,
        records: measured.stored,
        failed: measured.failed,
        bytes,
        seconds: measured.seconds,
        records_per_second: rate(measured.stored, measured.seconds),
        bytes_per_second: rate(bytes, measured.seconds),
        latency: Latency::from_histogram(&measured.latencies, from, target_rate.is_some()),
        loopback,
        disk: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn the_schedule_does_not_depend_on_acknowledgements() {
        let begin = Instant::now();
        let pace = pace("100").unwrap();
        let due = |n| {
            pace.due(begin, n)
                .unwrap()
                .duration_since(begin)
                .as_millis()
        };
        assert_eq!([due(0), due(1), due(100)], [0, 10, 1000]);
        assert_eq!(Pace::Max.due(begin, 5), None);
    }

    #[test]
    fn a_rate_is_a_positive_number_or_max() {
        assert_eq!(pace("max"), Ok(Pace::Max));
        assert_eq!(pace("0.5"), Ok(Pace::PerSecond(0.5)));
        for wrong in ["0", "-1", "fast", "inf", "NaN", ""] {
            assert!(pace(wrong).is_err(), "{wrong:?}");
        }
    }
}
