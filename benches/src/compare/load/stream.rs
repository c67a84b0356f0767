//! Producers and consumers at once. The producers use logd's client, set up like Java's: idempotent, with 16 KiB
//! batches, 5 ms of linger, and several partitions in a request.

use super::LoadContext;
use super::readers::Readers;
use crate::compare::results::LoadStats;
use crate::compare::workload::Stream;
use anyhow::{Context, Result};
use logd_client::{Delivery, Producer, Record};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const BATCH_BYTES: usize = 16 << 10;
/// Fills the batches of 100 partitions, and is delivered soon after the end of a short window.
const BUFFER_BYTES: usize = 4 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A producer that has fallen behind its rate gives up this long after the end.
const OVERRUN_MAX: Duration = Duration::from_secs(30);
/// A producer compares the readers' lag with its limit once in this many records.
const LAG_CHECK_RECORDS: usize = 64;

pub struct StreamLoad {
    context: Arc<LoadContext>,
    stream: Stream,
    producers: Vec<StreamProducer>,
    readers: Readers,
}

impl StreamLoad {
    /// Each producer sends a record to each topic on each broker, so that no measurement includes connecting.
    pub async fn connect(context: &Arc<LoadContext>, stream: Stream) -> Result<Self> {
        let readers = Readers::connect(context, stream.readers, stream.fetch_sessions).await?;
        let topics = &context.topics;
        let partitions = topics
            .partitions()
            .into_iter()
            .zip(topics.describe().await?);
        let targets: BTreeMap<_, _> = partitions
            .map(|((topic, partition), info)| ((topic, info.leader), partition))
            .collect();
        let (mut producers, mut deliveries) = (Vec::new(), Vec::new());
        for id in 0..stream.producers as usize {
            let builder = topics.endpoint.client().build().producer();
            let builder = builder.batch_bytes(BATCH_BYTES);
            let mut producer = StreamProducer {
                context: context.clone(),
                client: builder.max_buffered_bytes(BUFFER_BYTES).build(),
                id,
                sequence: 0,
            };
            for ((topic, _), &partition) in &targets {
                let record = producer.next_record(Instant::now()).partition(partition);
                deliveries.push(producer.client.send(topic, record).await?);
            }
            context.deliveries.lock().acknowledge(id, 0..targets.len());
            producers.push(producer);
        }
        for delivery in deliveries {
            delivery.await.context("a record was not delivered")?;
        }
        readers.receive(context.take_counts().acknowledged).await?;
        Ok(Self {
            context: context.clone(),
            stream,
            producers,
            readers,
        })
    }

    /// Sends for `duration`. The rate includes the wait until every reader has every record.
    pub async fn run(&mut self, duration: Duration) -> Result<LoadStats> {
        let (started, stream) = (Instant::now(), self.stream);
        let started_at = jiff::Timestamp::now();
        self.readers.start_timeline(started);
        let lag = Arc::new(Lag {
            sent: AtomicU64::new(0),
            received: Box::new(self.readers.counter()),
        });
        let producers = self.producers.drain(..);
        let mut tasks: JoinSet<_> = producers
            .map(|producer| producer.run(stream, started, duration, lag.clone()))
            .collect();
        while !tasks.is_empty() {
            self.readers.check()?;
            if let Ok(Some(done)) = tokio::time::timeout(CHECK_INTERVAL, tasks.join_next()).await {
                self.producers.push(done??);
            }
        }
        tokio::time::sleep_until((started + duration).into()).await;
        let acknowledged = self.context.take_counts().acknowledged;
        let (last_arrival, latency) = self.readers.receive(acknowledged).await?;
        let elapsed = duration.max(last_arrival.unwrap_or(started) - started);
        let records_per_second = acknowledged as f64 / elapsed.as_secs_f64();
        let due = |rate| (duration.as_nanos() * u128::from(rate)).div_ceil(1_000_000_000) as u64;
        Ok(LoadStats {
            unsent: stream
                .rate
                .map_or(0, |rate| due(rate).saturating_sub(acknowledged)),
            started_at: Some(started_at.to_string()),
            seconds: self.readers.take_timeline(),
            offered_rate: stream.rate,
            records_per_second,
            consumed_per_second: Some(records_per_second),
            acknowledged,
            // In a closed loop, latency only shows the size of the producers' buffers.
            end_to_end_latency: stream.rate.and(latency),
            ..LoadStats::default()
        })
    }

    /// Closes the clients and completes the verification. Returns the number of records.
    pub async fn finish(self) -> Result<u64> {
        drop(self.producers);
        self.readers.finish(&self.context).await
    }
}

/// How far the readers are behind the producers in one run.
struct Lag {
    sent: AtomicU64,
    received: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl Lag {
    /// Waits while the lag exceeds `limit`, at most until `end`.
    async fn wait_until_within(&self, limit: u32, end: Instant) {
        let lag = || {
            self.sent
                .load(Ordering::Relaxed)
                .saturating_sub((self.received)())
        };
        while lag() > limit.into() && Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

struct StreamProducer {
    context: Arc<LoadContext>,
    client: Producer,
    id: usize,
    sequence: usize,
}

impl StreamProducer {
    /// At a fixed rate, record `n` of all producers is due at `n / rate`, and is sent even if it is late.
    async fn run(
        mut self,
        stream: Stream,
        started: Instant,
        duration: Duration,
        lag: Arc<Lag>,
    ) -> Result<Self> {
        let end = started + duration;
        let (context, first) = (self.context.clone(), self.sequence);
        let (sent, mut outstanding) = mpsc::unbounded_channel::<Delivery>();
        let send = async {
            let sent = sent;
            for n in (self.id as u64..).step_by(stream.producers as usize) {
                let due = match stream.rate {
                    Some(rate) => started + Duration::from_secs(n) / rate,
                    None => Instant::now(),
                };
                if due >= end {
                    break;
                }
                if stream.rate.is_some() {
                    tokio::time::sleep_until(due.into()).await;
                    if Instant::now() > end + OVERRUN_MAX {
                        break;
                    }
                } else if let Some(limit) = stream.lag_max {
                    if self.sequence.is_multiple_of(LAG_CHECK_RECORDS) {
                        lag.wait_until_within(limit, end).await;
                    }
                    lag.sent.fetch_add(1, Ordering::Relaxed);
                }
                let names = &context.topics.names;
                let topic = &names[self.sequence % names.len()];
                let record = self.next_record(due);
                sent.send(self.client.send(topic, record).await?)?;
            }
            anyhow::Ok(())
        };
        let confirm = async {
            while let Some(delivery) = outstanding.recv().await {
                delivery.await.context("a record was not delivered")?;
            }
            Ok(())
        };
        tokio::try_join!(send, confirm)?;
        let sequences = first..self.sequence;
        context.deliveries.lock().acknowledge(self.id, sequences);
        Ok(self)
    }

    fn next_record(&mut self, due: Instant) -> Record {
        self.sequence += 1;
        self.context.keyed_record(self.id, self.sequence - 1, due)
    }
}
