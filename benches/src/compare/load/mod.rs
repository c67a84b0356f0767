//! Load generators, and the state that their producers and consumers share.

mod consumers;
mod histogram;
mod paced;
mod producers;
mod queue;
mod saturating;
mod transport;
mod worker;

pub use paced::PacedLoad;
pub use queue::QueueConsumers;
pub use saturating::SaturatingLoad;
pub use worker::Worker;

use super::payload::PayloadPool;
use super::topics::Topics;
use super::verifier::{RecordSet, Verifier};
use super::wait::TIMEOUT;
use super::workload::Workload;
use anyhow::{Context, Result};
use histogram::LatencyHistogram;
use logd_client::StartAt;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

pub struct LoadContext {
    topics: Arc<Topics>,
    payloads: PayloadPool,
    /// The origin of intended send times.
    epoch: Instant,
    deliveries: Mutex<Deliveries>,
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
            topics,
            payloads: PayloadPool::new(&workload.payload, workload.message_size)?,
            epoch: Instant::now(),
            deliveries: Mutex::default(),
        })
    }

    /// Reads and verifies all partitions from their start. Returns the number of records.
    pub async fn read_back(&self) -> Result<u64> {
        let end_offsets = self.topics.end_offsets().await?;
        let mut verifier = Verifier::new(end_offsets.len());
        let mut consumer = self.topics.client.consumer().build();
        for (topic, partition) in self.topics.partitions() {
            consumer.assign(&topic, partition, StartAt::Offset(0));
        }
        while let lag @ 1.. = verifier.lag(&end_offsets) {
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
