//! Producers and consumers at once. The producers use logd's client, set up like Java's: idempotent, with 16 KiB
//! batches, by default 5 ms of linger, and several partitions in a request.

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
/// Upper bounds for a batch's header with the client's reserve, and for the framing of a record without a key.
const BATCH_OVERHEAD: usize = 128;
const RECORD_OVERHEAD: usize = 12;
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
            let builder = builder
                .batch_bytes(BATCH_BYTES)
                .linger(Duration::from_millis(stream.linger_ms.into()))
                .compression(stream.compression.into());
            let mut producer = StreamProducer {
                context: context.clone(),
                client: builder.max_buffered_bytes(BUFFER_BYTES).build(),
                id,
                sequence: 0,
                rotation: (!stream.keyed).then(|| {
                    Rotation::new(
                        id,
                        stream.producers as usize,
                        context.payloads.values()[0].len(),
                    )
                }),
            };
            for ((topic, _), &partition) in &targets {
                let record = producer.next_record(Instant::now()).1.partition(partition);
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
        let (started, context) = (Instant::now(), self.context.clone());
        let measurement = async { Ok((self.measure(started, duration).await?, ())) };
        Ok(context.timeline.during(started, measurement).await?.0)
    }

    async fn measure(&mut self, started: Instant, duration: Duration) -> Result<LoadStats> {
        let (started_at, stream) = (jiff::Timestamp::now(), self.stream);
        self.readers.take_batches();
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
        let last_acknowledgement = Instant::now();
        tokio::time::sleep_until((started + duration).into()).await;
        let acknowledged = self.context.take_counts().acknowledged;
        let (last_arrival, latency) = self.readers.receive(acknowledged).await?;
        let elapsed = duration.max(last_arrival.unwrap_or(last_acknowledgement) - started);
        let records_per_second = acknowledged as f64 / elapsed.as_secs_f64();
        let due = |rate| (duration.as_nanos() * u128::from(rate)).div_ceil(1_000_000_000) as u64;
        Ok(LoadStats {
            unsent: stream
                .rate
                .map_or(0, |rate| due(rate).saturating_sub(acknowledged)),
            started_at: Some(started_at.to_string()),
            batches: self.readers.take_batches(),
            offered_rate: stream.rate,
            records_per_second,
            consumed_per_second: (stream.readers > 0).then_some(records_per_second),
            acknowledged,
            // In a closed loop, latency only shows the size of the producers' buffers.
            end_to_end_latency: stream.rate.and(latency),
            ..LoadStats::default()
        })
    }

    /// Closes the clients and completes the verification. Returns the number of records.
    pub async fn finish(self) -> Result<u64> {
        drop(self.producers);
        match self.stream.readers {
            0 => self.context.read_back().await,
            _ => self.readers.finish(&self.context).await,
        }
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
    /// `None` for records with keys.
    rotation: Option<Rotation>,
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
                let (topic, record) = self.next_record(due);
                let topic = &context.topics.names[topic];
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

    /// Returns the index of the record's topic too.
    fn next_record(&mut self, due: Instant) -> (usize, Record) {
        let (context, sequence) = (&self.context, self.sequence);
        self.sequence += 1;
        let topics = context.topics.names.len();
        let Some(rotation) = self.rotation else {
            return (
                sequence % topics,
                context.keyed_record(self.id, sequence, due),
            );
        };
        let index = rotation.turn(sequence) % context.topics.partition_count();
        let record = Record::value(context.value(self.id, sequence, due, None));
        (index % topics, record.partition((index / topics) as i32))
    }
}

/// Fills one partition's batch and then moves on, as Java's producer does with records that have no key.
///
/// The producers begin at different points of a batch. At a fixed rate they would otherwise all send at the same
/// moment and share one flush, which independent producers do not.
#[derive(Clone, Copy)]
struct Rotation {
    records_per_batch: usize,
    start: usize,
}

impl Rotation {
    fn new(producer: usize, producers: usize, value_bytes: usize) -> Self {
        let records = ((BATCH_BYTES - BATCH_OVERHEAD) / (value_bytes + RECORD_OVERHEAD)).max(1);
        Self {
            records_per_batch: records,
            start: producer * records + producer * records / producers,
        }
    }

    /// Rises by one with each batch.
    fn turn(self, sequence: usize) -> usize {
        (self.start + sequence) / self.records_per_batch
    }
}

#[cfg(test)]
mod tests {
    use super::Rotation;

    #[test]
    fn producers_fill_their_batches_at_different_times() {
        let switches = |producer| {
            let rotation = Rotation::new(producer, 4, 300);
            let is_switch = |&n: &usize| rotation.turn(n) != rotation.turn(n - 1);
            Vec::from_iter((1..=104).filter(is_switch))
        };
        let expected = [[52, 104], [39, 91], [26, 78], [13, 65]];
        assert_eq!([0, 1, 2, 3].map(switches), expected);
        assert_eq!(Rotation::new(0, 1, 100_000).turn(3), 3);
    }
}
