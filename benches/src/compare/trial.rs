//! One workload on one cluster: create topics, warm up, measure, verify, delete the topics.
//!
//! A workload that keeps its topics uses those of the previous trial, and leaves it to the runner to delete them.

use super::cluster::Cluster;
use super::cluster::kafka::KafkaTools;
use super::disk::{self, DiskChecks};
use super::load::{
    ColdBacklog, JavaLoad, LoadContext, OperationLoad, PacedLoad, QueueConsumers, SaturatingLoad,
    StreamLoad,
};
use super::results::{LoadStats, Measurement, Trial};
use super::shortage::{cpu_shortage, has_noisy_neighbour};
use super::topics::Topics;
use super::workload::{BulkLoad, Rate, Traffic, Workload};
use super::{memory, usage};
use anyhow::{Context, Result, bail};
use logd_client::PartitionInfo;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const QUEUE_WARMUP_BURST: Duration = Duration::from_millis(100);

pub async fn run(
    cluster: &Cluster,
    workload: &Workload,
    checks: DiskChecks,
    tools: Option<&KafkaTools>,
    progress: &dyn Fn(&str),
) -> Result<Trial> {
    let (topics, context) = Box::pin(prepare_topics(cluster, workload)).await?;
    let context = Arc::new(context);
    let warmup = Duration::from_secs_f64(workload.warmup_seconds);
    let duration = Duration::from_secs_f64(workload.duration_seconds);
    let mut meter = Meter {
        pids: cluster.pids(),
        leaders: topics.describe().await?,
        topics,
        progress,
        unit: workload.unit(),
        measurements: Vec::new(),
        settle_limit: checks.settle_limit,
        caveats: Vec::new(),
    };
    let backlog = match workload.cold_backlog_bytes {
        Some(bytes) => Some(Box::pin(ColdBacklog::write(cluster, workload, bytes)).await?),
        None => None,
    };
    if checks.settle_first {
        meter.settle_disk(cluster).await?;
    }
    progress("running");
    let queue = match workload.queue {
        Some(queue) => Some(QueueConsumers::join(&context, queue).await?),
        None => None,
    };
    let verified_records = match (&workload.traffic, queue) {
        (Traffic::Saturating(shape), Some(queue)) => {
            let mut load = SaturatingLoad::connect(&context, *shape).await?;
            // Short bursts, or the warm-up's backlog would take longer than the measurement.
            let started = Instant::now();
            while started.elapsed() < warmup {
                load.run(QUEUE_WARMUP_BURST).await?;
                queue.drain().await?;
            }
            queue.pause();
            let backlog = load.run(duration).await?;
            let drain = async {
                Ok(LoadStats {
                    records_per_second: queue.drain().await?,
                    ..backlog
                })
            };
            meter.measure(drain).await?;
            queue.finish().await?
        }
        (
            Traffic::Paced {
                clients,
                rate: Rate::Fixed { rate, .. },
            },
            Some(queue),
        ) => {
            let load = PacedLoad::connect(&context, clients).await?;
            let run = async |duration| {
                let stats = load.run(*rate, duration, None).await?;
                queue.drain().await?;
                Ok(LoadStats {
                    end_to_end_latency: queue.take_latency(),
                    ..stats
                })
            };
            run(warmup).await?;
            meter.measure(run(duration)).await?;
            queue.finish().await?
        }
        (Traffic::Saturating(shape), _) => {
            let mut load = SaturatingLoad::connect(&context, *shape).await?;
            load.run(warmup).await?;
            match workload.memory_after_batches {
                Some(batches) => {
                    let growth = memory::per_replica(cluster, workload, *shape, batches);
                    meter.measure(Box::pin(growth)).await?;
                }
                None => meter.measure(load.run(duration)).await?,
            }
            context.read_back().await?
        }
        (Traffic::Paced { clients, rate }, _) => {
            let load = PacedLoad::connect(&context, clients).await?;
            match *rate {
                Rate::Fixed { rate, backlog } => {
                    load.run(rate, warmup, None).await?;
                    meter.measure(load.run(rate, duration, backlog)).await?;
                    if let Some(bulk) = workload.bulk_load {
                        let beside = meter.measure_beside(cluster, workload, bulk, &load, rate);
                        Box::pin(beside).await?;
                    }
                }
                Rate::Sweep(sweep) => {
                    load.run(sweep.start_rate, warmup, None).await?;
                    while let Some(rate) = sweep.next_rate(&meter.measurements) {
                        meter.measure(load.run(rate, duration, None)).await?;
                    }
                }
            }
            load.finish().await?
        }
        (Traffic::Stream(stream), _) => {
            let mut load = StreamLoad::connect(&context, *stream).await?;
            load.run(warmup).await?;
            let offsets = match stream.readers {
                0 => Some(meter.topics.end_offsets().await?),
                _ => None,
            };
            let read_backlog = async {
                match &backlog {
                    Some(backlog) => backlog.read(duration).await.map(Some),
                    None => Ok(None),
                }
            };
            let both = async {
                let (stats, bulk_bytes_per_second) =
                    tokio::try_join!(load.run(duration), read_backlog)?;
                Ok(LoadStats {
                    bulk_bytes_per_second,
                    ..stats
                })
            };
            meter.measure(Box::pin(both)).await?;
            if let Some(offsets) = offsets {
                meter.measurements[0].load.batches = Some(context.batches_since(&offsets).await?);
            }
            if meter.measurements[0].load.unsent > 0 {
                meter.caveats.push("fell behind".into());
            }
            if workload.has_retention() {
                meter.measurements[0].load.deleted_records =
                    Some(meter.topics.deleted_records().await?);
            }
            load.finish().await?
        }
        (Traffic::ProducerPerformance(settings), _) => {
            let tools = tools.context("Kafka's tools are missing")?;
            let mut load = JavaLoad::new(&context, tools, *settings)?;
            load.run(warmup).await?;
            let offsets = meter.topics.end_offsets().await?;
            meter.measure(load.run(duration)).await?;
            meter.measurements[0].load.batches = Some(context.batches_since(&offsets).await?);
            load.finish().await?
        }
        (Traffic::Operations(operations), _) => {
            let mut load = OperationLoad::connect(&context, *operations).await?;
            load.run(warmup).await?;
            meter.measure(load.run(duration)).await?;
            load.finish().await?
        }
    };
    match workload.keeps_topics() {
        // The next trial must not pay for writing this one's dirty pages.
        true => cluster.sync().await?,
        false => cluster.delete_topics().await?,
    }
    if let (true, Some(directory)) = (checks.baseline, cluster.directory()) {
        meter.settle_disk(cluster).await?;
        let rate = disk::append_rate(directory, duration).await?;
        progress(&format!("the disk appends {:.0} MB/s", rate / 1e6));
        meter.measurements[0].disk_bytes_per_second = Some(rate);
    }
    if has_noisy_neighbour(&meter.measurements) {
        meter.caveats.push("CPU stolen by the hypervisor".into());
    }
    Ok(Trial {
        system: cluster.name.clone(),
        workload: workload.name.clone(),
        cpu_shortage: cpu_shortage(workload, &meter.measurements),
        measurements: meter.measurements,
        verified_records,
        caveats: meter.caveats,
    })
}

async fn prepare_topics(
    cluster: &Cluster,
    workload: &Workload,
) -> Result<(Arc<Topics>, LoadContext)> {
    if !workload.keeps_topics() {
        let topics = cluster.create_topics(workload).await?;
        return Ok((topics.clone(), LoadContext::new(workload, topics)?));
    }
    let topics = match cluster.kept_topics() {
        Some(topics) => {
            topics.wait_ready().await?;
            topics
        }
        None => {
            let topics = cluster.create_topics(workload).await?;
            LoadContext::new(workload, topics.clone())?.seed().await?;
            cluster.sync().await?;
            usage::settle(&cluster.pids()).await?;
            topics
        }
    };
    Ok((topics.clone(), LoadContext::at_end(workload, topics).await?))
}

/// Combines the clients' figures with the brokers'.
struct Meter<'a> {
    pids: Vec<u32>,
    topics: Arc<Topics>,
    leaders: Vec<PartitionInfo>,
    progress: &'a dyn Fn(&str),
    unit: &'static str,
    measurements: Vec<Measurement>,
    settle_limit: Duration,
    caveats: Vec<String>,
}

impl Meter<'_> {
    /// Keeps the stalls that follow a deletion or an eviction out of the next measurement.
    async fn settle_disk(&mut self, cluster: &Cluster) -> Result<()> {
        if let Some(directory) = cluster.directory()
            && !self.settle_limit.is_zero()
            && !disk::settle(directory, self.settle_limit).await?
        {
            self.caveats.push("disk not settled".into());
        }
        Ok(())
    }

    /// Measures `light` while `bulk` saturates the brokers, and makes that the trial's first measurement.
    async fn measure_beside(
        &mut self,
        cluster: &Cluster,
        workload: &Workload,
        bulk: BulkLoad,
        light: &PacedLoad,
        rate: u32,
    ) -> Result<()> {
        let workload = bulk.beside(workload);
        let topics = cluster.create_topics(&workload).await?;
        let context = Arc::new(LoadContext::new(&workload, topics)?);
        let mut load = SaturatingLoad::connect(&context, bulk.saturate).await?;
        load.run(Duration::from_secs_f64(workload.warmup_seconds))
            .await?;
        let duration = Duration::from_secs_f64(workload.duration_seconds);
        if bulk.cold_read {
            load.run(duration).await?;
            cluster.evict_page_cache().await?;
            self.settle_disk(cluster).await?;
        }
        let heavy = async {
            if !bulk.cold_read {
                return load.run(duration).await;
            }
            let started = Instant::now();
            let records = context.read_back().await?;
            Ok(LoadStats {
                records_per_second: records as f64 / started.elapsed().as_secs_f64(),
                ..LoadStats::default()
            })
        };
        let both = async {
            let (light, heavy) = light.run_during(rate, heavy).await?;
            Ok(LoadStats {
                bulk_bytes_per_second: Some(heavy.records_per_second * bulk.message_size as f64),
                failed: light.failed + heavy.failed,
                first_error: light.first_error.or(heavy.first_error),
                ..light
            })
        };
        self.measure(Box::pin(both)).await?;
        self.measurements.rotate_right(1);
        if !bulk.cold_read {
            context.read_back().await?;
        }
        Ok(())
    }

    async fn measure(&mut self, load: impl Future<Output = Result<LoadStats>>) -> Result<()> {
        let (load, usage) = usage::during(&self.pids, load).await?;
        if let (0, Some(error)) = (load.acknowledged, &load.first_error) {
            bail!("no record was acknowledged: {error}");
        }
        let before = std::mem::replace(&mut self.leaders, self.topics.describe().await?);
        let leader_changes = before
            .iter()
            .zip(&self.leaders)
            .filter(|(old, new)| (old.leader, old.leader_epoch) != (new.leader, new.leader_epoch))
            .count();
        let mut leader_counts = BTreeMap::new();
        for leader in self.leaders.iter().filter_map(|partition| partition.leader) {
            *leader_counts.entry(leader).or_default() += 1;
        }
        let measurement = Measurement {
            load,
            usage,
            leader_changes,
            leader_counts: leader_counts.into_values().collect(),
            ..Measurement::default()
        };
        (self.progress)(&summary(&measurement, self.unit));
        self.measurements.push(measurement);
        Ok(())
    }
}

fn summary(
    Measurement {
        load,
        usage,
        leader_changes,
        ..
    }: &Measurement,
    unit: &str,
) -> String {
    let mut text = format!("{:.0} {unit}s/s", load.records_per_second);
    if let (Some(rate), Some(latency)) = (load.offered_rate, load.latency()) {
        text += &format!(
            " of {rate}, p50 {:.1} ms, p99 {:.1} ms",
            latency.p50_ms, latency.p99_ms
        );
    }
    if !usage.brokers.is_empty() {
        let cpu: f64 = usage.brokers.iter().map(|b| b.cpu_seconds).sum();
        text += &format!(", brokers use {:.2} cores", cpu / usage.elapsed_seconds);
    }
    if let Some(error) = &load.first_error {
        text += &format!(", {} failed ({error})", load.failed);
    }
    if *leader_changes > 0 {
        text += &format!(", {leader_changes} leader changes");
    }
    text
}
