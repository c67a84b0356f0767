//! The memory that busy replicas keep, without the caches that they share.

use super::cluster::Cluster;
use super::load::{LoadContext, SaturatingLoad};
use super::results::LoadStats;
use super::workload::{RequestShape, Workload};
use crate::broker::anonymous_mb_of;
use anyhow::{Result, bail, ensure};
use std::sync::Arc;
use std::time::Duration;

const BURST: Duration = Duration::from_millis(250);

/// Adds the workload's topics to a warm cluster once more, and writes on average `batches` to each partition.
pub async fn per_replica(
    cluster: &Cluster,
    workload: &Workload,
    shape: RequestShape,
    batches: u32,
) -> Result<LoadStats> {
    ensure!(
        cluster.directory().is_some(),
        "memoryAfterBatches needs local brokers"
    );
    let before = idle_megabytes(cluster, workload).await?;
    let topics = cluster.create_topics(workload).await?;
    let context = Arc::new(LoadContext::new(workload, topics)?);
    let mut load = SaturatingLoad::connect(&context, shape).await?;
    let per_partition = u64::from(batches) * u64::from(shape.records_per_batch.get());
    let mut total = LoadStats::default();
    while total.acknowledged / u64::from(workload.partitions()) < per_partition {
        let burst = load.run(BURST).await?;
        if let Some(error) = burst.first_error {
            bail!("a batch was rejected: {error}");
        }
        total.acknowledged += burst.acknowledged;
        total.records_per_second = burst.records_per_second;
    }
    drop(load);
    let growth = idle_megabytes(cluster, workload).await? - before;
    let replicas = workload.partitions() * workload.replication_factor();
    total.anonymous_kb_per_replica = Some(growth * 1e3 / f64::from(replicas));
    context.read_back().await?;
    Ok(total)
}

async fn idle_megabytes(cluster: &Cluster, workload: &Workload) -> Result<f64> {
    tokio::time::sleep(Duration::from_secs_f64(workload.duration_seconds)).await;
    cluster.pids().into_iter().map(anonymous_mb_of).sum()
}
