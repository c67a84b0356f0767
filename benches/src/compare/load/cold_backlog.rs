//! A topic that is written, evicted from the page cache, and then read once beside other traffic.
//!
//! At full speed the read would end within seconds, and a second pass would be cached. So it is read in equal parts
//! that are spread over the measurement, each at full speed.

use super::{LoadContext, SaturatingLoad};
use crate::compare::cluster::Cluster;
use crate::compare::workload::{BulkLoad, RequestShape, Workload};
use anyhow::{Result, ensure};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTS: u64 = 10;

/// Short, so that the topic ends up little larger than requested.
const WRITE_STEP: Duration = Duration::from_millis(100);

const WRITER: BulkLoad = BulkLoad {
    partitions: 12,
    message_size: 1024,
    saturate: RequestShape {
        connections_per_broker: NonZeroU16::new(4).unwrap(),
        requests_in_flight: NonZeroU16::new(2).unwrap(),
        partitions_per_request: NonZeroU16::MIN,
        records_per_batch: NonZeroU16::new(250).unwrap(),
    },
    cold_read: true,
};

pub struct ColdBacklog {
    context: Arc<LoadContext>,
    records: u64,
}

impl ColdBacklog {
    pub async fn write(cluster: &Cluster, beside: &Workload, bytes: u64) -> Result<Self> {
        let workload = WRITER.beside(beside);
        let topics = cluster.create_topics(&workload).await?;
        let context = Arc::new(LoadContext::new(&workload, topics)?);
        let mut load = SaturatingLoad::connect(&context, WRITER.saturate).await?;
        let mut records = 0;
        while records * (WRITER.message_size as u64) < bytes {
            let step = load.run(WRITE_STEP).await?;
            let error = step.first_error.unwrap_or_default();
            ensure!(step.failed == 0, "cannot write the backlog: {error}");
            records += step.acknowledged;
        }
        cluster.evict_page_cache().await?;
        Ok(Self { context, records })
    }

    /// Reads and verifies the topic. Returns the bytes per second, without the pauses between the parts.
    pub async fn read(&self, duration: Duration) -> Result<f64> {
        let (started, mut paused) = (Instant::now(), Duration::ZERO);
        let resume_at = |read: u64| {
            let part = (read * PARTS / self.records) as u32;
            let due = started + duration * part / PARTS as u32;
            let pause = due.checked_duration_since(Instant::now())?;
            paused += pause;
            Some(due)
        };
        let consumer = self.context.topics.endpoint.client().build().consumer();
        let records = self.context.read_back_paced(consumer, resume_at).await?;
        let reading = started.elapsed().saturating_sub(paused);
        Ok((records * WRITER.message_size as u64) as f64 / reading.as_secs_f64())
    }
}
