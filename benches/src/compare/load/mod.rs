//! Load generators, and the state that their producers and consumers share.

mod cold_backlog;
mod consumers;
mod histogram;
mod operations;
mod paced;
mod producer_performance;
mod producers;
mod queue;
mod readers;
mod saturating;
mod stored;
mod stream;
mod timeline;
mod transport;
mod worker;

pub use cold_backlog::ColdBacklog;
pub use operations::OperationLoad;
pub use paced::PacedLoad;
pub use producer_performance::JavaLoad;
pub use queue::QueueConsumers;
pub use saturating::SaturatingLoad;
pub use stream::StreamLoad;
pub use worker::Worker;

use super::payload::{PayloadPool, Stamp};
use super::results::Batches;
use super::topics::Topics;
use super::verifier::{RecordSet, Verifier};
use super::wait::TIMEOUT;
use super::workload::Workload;
use anyhow::{Context, Result, ensure};
use histogram::LatencyHistogram;
use logd_client::{ConsumerBuilder, Record, StartAt};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

pub struct LoadContext {
    topics: Arc<Topics>,
    /// Where this trial's records begin in each partition.
    start_offsets: Vec<i64>,
    payloads: PayloadPool,
    /// The origin of intended send times.
    epoch: Instant,
    deliveries: Mutex<Deliveries>,
    timeline: timeline::Recorder,
}

/// The outcomes of sent records.
#[derive(Default)]
struct Deliveries {
    acknowledged: RecordSet,
    /// Reset at the end of each measurement.
    counts: DeliveryCounts,
}

#[derive(Default)]
struct DeliveryCounts {
    acknowledged: u64,
    failed: u64,
    first_error: Option<String>,
    latency: LatencyHistogram,
}

impl Deliveries {
    fn acknowledge(&mut self, producer: usize, sequences: Range<usize>) {
        self.counts.acknowledged += sequences.len() as u64;
        for sequence in sequences {
            self.acknowledged.insert(producer, sequence);
        }
    }

    fn fail(&mut self, records: usize, error: impl ToString) {
        self.counts.failed += records as u64;
        self.counts
            .first_error
            .get_or_insert_with(|| error.to_string());
    }
}

impl LoadContext {
    pub fn new(workload: &Workload, topics: Arc<Topics>) -> Result<Self> {
        Ok(Self {
            start_offsets: vec![0; topics.partition_count()],
            topics,
            payloads: PayloadPool::new(&workload.payload, workload.message_size)?,
            epoch: Instant::now(),
            deliveries: Mutex::default(),
            timeline: timeline::Recorder::default(),
        })
    }

    /// For topics that hold the records of earlier trials.
    pub async fn at_end(workload: &Workload, topics: Arc<Topics>) -> Result<Self> {
        Ok(Self {
            start_offsets: topics.end_offsets().await?,
            ..Self::new(workload, topics)?
        })
    }

    /// Gives each partition of new topics a record, because a first append costs more than later ones.
    pub async fn seed(&self) -> Result<()> {
        self.write_to_each_partition(0).await?;
        ensure!(
            self.topics.end_offsets().await?.iter().all(|&end| end == 1),
            "verification failed: an end offset is not 1 after the first record"
        );
        Ok(())
    }

    async fn write_to_each_partition(&self, producer: usize) -> Result<()> {
        let client = self.topics.client.producer().build();
        let mut deliveries = Vec::new();
        for (sequence, (topic, partition)) in self.topics.partitions().iter().enumerate() {
            let record = self.keyed_record(producer, sequence, Instant::now());
            deliveries.push(client.send(topic, record.partition(*partition)).await?);
        }
        for delivery in deliveries {
            delivery.await.context("a record was not delivered")?;
        }
        Ok(())
    }

    /// A record with a random key.
    fn keyed_record(&self, producer: usize, sequence: usize, due: Instant) -> Record {
        let key = rand::random::<[u8; 4]>();
        Record::value(self.value(producer, sequence, due, Some(&key))).key(key.to_vec())
    }

    fn value(&self, producer: usize, sequence: usize, due: Instant, key: Option<&[u8]>) -> Vec<u8> {
        let stamp = Stamp {
            producer,
            sequence,
            intended: due - self.epoch,
        };
        let mut value = Vec::new();
        self.payloads.encode(stamp, key, &mut value);
        value
    }

    /// Counts the batches that are stored from `offsets` on.
    pub async fn batches_since(&self, offsets: &[i64]) -> Result<Batches> {
        stored::scan(&self.topics, offsets, &mut |_| Ok(())).await
    }

    /// Reads and verifies this trial's records in all partitions. Returns their number.
    pub async fn read_back(&self) -> Result<u64> {
        self.read_back_with(self.topics.client.consumer()).await
    }

    async fn read_back_with(&self, consumer: ConsumerBuilder) -> Result<u64> {
        self.read_back_paced(consumer, |_| None).await
    }

    /// `resume_at` maps the number of records read to the time before which no more are read.
    async fn read_back_paced(
        &self,
        consumer: ConsumerBuilder,
        mut resume_at: impl FnMut(u64) -> Option<Instant>,
    ) -> Result<u64> {
        let end_offsets = self.topics.end_offsets().await?;
        let mut verifier = Verifier::starting_at(&self.start_offsets);
        let mut consumer = consumer.build();
        for ((topic, partition), &start) in self.topics.partitions().iter().zip(&self.start_offsets)
        {
            consumer.assign(topic, *partition, StartAt::Offset(start));
        }
        while let lag @ 1.. = verifier.lag(&end_offsets) {
            if let Some(time) = resume_at(verifier.records()) {
                tokio::time::sleep_until(time.into()).await;
            }
            let records = tokio::time::timeout(TIMEOUT, consumer.next_batch())
                .await
                .with_context(|| format!("verification failed: {lag} records cannot be fetched"))?
                .context("verification failed")?;
            for record in records {
                let partition = self.topics.index_of(&record.topic, record.partition);
                let stamp = self
                    .payloads
                    .decode(record.key.as_deref(), &record.value.unwrap_or_default());
                verifier.observe(partition, record.offset, stamp)?;
                if record.offset + 1 == end_offsets[partition] {
                    consumer.unassign(&record.topic, record.partition);
                }
            }
        }
        verifier.check_complete(&self.deliveries.lock().acknowledged)?;
        Ok(verifier.records())
    }

    fn take_counts(&self) -> DeliveryCounts {
        std::mem::take(&mut self.deliveries.lock().counts)
    }
}
