//! Open-loop load: runs the producers and consumers through one measurement at a time.

use super::LoadContext;
use super::consumers::Consumers;
use super::producers::{Producers, SendCounts};
use super::worker::Worker;
use crate::compare::results::LoadStats;
use crate::compare::wait;
use crate::compare::workload::{Backlog, Clients};
use anyhow::Result;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct PacedLoad {
    context: Arc<LoadContext>,
    producers: Arc<Mutex<Producers>>,
    consumers: Consumers,
}

impl PacedLoad {
    pub async fn connect(context: &Arc<LoadContext>, clients: &Clients) -> Result<Self> {
        let producers = Arc::new(Mutex::new(Producers::new(context, clients)?));
        Ok(Self {
            context: context.clone(),
            producers,
            consumers: Consumers::join(context, clients).await?,
        })
    }

    /// Offers `rate` while any backlog is built and drained, and then for `duration`.
    ///
    /// Rates count the records that arrived in that time. Latencies also cover the records that were still outstanding,
    /// which this method waits for, so the next measurement starts with empty queues.
    pub async fn run(
        &self,
        rate: u32,
        duration: Duration,
        backlog: Option<Backlog>,
    ) -> Result<LoadStats> {
        let phases = async {
            let drained = match backlog {
                Some(backlog) => Some(self.build_and_drain(backlog).await?),
                None => None,
            };
            self.consumers.watch_for(duration).await?;
            Ok(drained)
        };
        let (stats, drained) = self.run_during(rate, phases).await?;
        Ok(LoadStats {
            backlog_drain_seconds: drained.map(|took| took.as_secs_f64()),
            ..stats
        })
    }

    /// Like [`Self::run`], for as long as `work` takes.
    pub async fn run_during<T>(
        &self,
        rate: u32,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(LoadStats, T)> {
        let started = Instant::now();
        let measurement = self.measure(started, rate, work);
        self.context.timeline.during(started, measurement).await
    }

    async fn measure<T>(
        &self,
        started: Instant,
        rate: u32,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(LoadStats, T)> {
        let producers = self.producers.clone();
        let pacer = Worker::spawn("pacer", move |stop| producers.lock().send_until(rate, stop))?;
        let output = work.await?;
        let seconds = started.elapsed().as_secs_f64();
        let records_per_second = self.acknowledged() as f64 / seconds;
        let received_per_group = self
            .consumers
            .received()?
            .checked_div(self.consumers.groups() as u64);

        let SendCounts { sent, unsent } = pacer.stop().await?;
        wait::until_zero("records are not acknowledged", || {
            let counts = &self.context.deliveries.lock().counts;
            Ok(sent - counts.acknowledged - counts.failed)
        })
        .await?;
        self.consumers.catch_up().await?;
        let counts = self.context.take_counts();
        let stats = LoadStats {
            offered_rate: Some(rate),
            records_per_second,
            consumed_per_second: received_per_group.map(|records| records as f64 / seconds),
            acknowledged: counts.acknowledged,
            failed: counts.failed,
            first_error: counts.first_error,
            unsent,
            ack_latency: counts.latency.summary(),
            end_to_end_latency: self.consumers.take_latency(),
            ..LoadStats::default()
        };
        Ok((stats, output))
    }

    /// Closes the clients and completes the verification. Returns the number of records.
    pub async fn finish(self) -> Result<u64> {
        drop(self.producers);
        match self.consumers.groups() {
            0 => self.context.read_back().await,
            _ => self.consumers.finish().await,
        }
    }

    /// Returns how long the consumers took to drain the backlog.
    async fn build_and_drain(&self, backlog: Backlog) -> Result<Duration> {
        self.consumers.set_paused(true);
        wait::until_zero("records are missing from the backlog", || {
            Ok(backlog.records.saturating_sub(self.lag()?))
        })
        .await?;
        let started = Instant::now();
        self.consumers.set_paused(false);
        wait::until_zero("records of the backlog remain", || {
            Ok(self.lag()?.saturating_sub(backlog.drained_at))
        })
        .await?;
        Ok(started.elapsed())
    }

    fn acknowledged(&self) -> u64 {
        self.context.deliveries.lock().counts.acknowledged
    }

    fn lag(&self) -> Result<u64> {
        let expected = self.acknowledged() * self.consumers.groups() as u64;
        Ok(expected.saturating_sub(self.consumers.received()?))
    }
}
