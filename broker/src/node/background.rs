//! The broker's background tasks, which run until it stops. `join` starts the replica reconciler and leader failover.

use super::coordinators::Coordinators;
use super::dynamic_config::ConfigUpdater;
use super::high_watermarks::HighWatermarkCollector;
use super::member::Member;
use super::now_ms;
use super::record_timestamps::TimestampCollector;
use super::storage_monitor;
use crate::cluster::{ClaimQueue, Cluster, FeatureLevel};
use crate::consumer_groups::{self, Committed, Coordinator};
use crate::partition::{Clock, keep_compacted, keep_retention, keep_scrubbed};
use crate::transactions::TransactionCoordinator;
use logd_share::ShareGroups;
use logd_storage::Disk;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::task::JoinSet;
use tracing::{info, warn};

/// The controller's tasks start on every broker, and wait until it is elected.
pub(super) fn spawn_cluster_tasks(
    member: &Member,
    claims: &Arc<ClaimQueue>,
    tasks: &mut JoinSet<()>,
) {
    let cluster = &member.cluster;
    cluster.spawn_metadata_tasks(tasks);
    cluster.spawn_partition_tasks(claims.clone(), tasks);
    cluster.spawn_disk_monitors(member.disk.clone(), member.syncs.clone(), tasks);
}

pub(super) fn spawn_group_tasks(
    member: &Member,
    Coordinators { groups, share, .. }: &Coordinators,
    tasks: &mut JoinSet<()>,
) {
    let counted = share.clone();
    tasks.spawn(
        groups
            .clone()
            .keep_counted(move || share_member_counts(counted.clone())),
    );
    let shown = member.settings.clone();
    let (cluster, share_groups) = (member.cluster.clone(), share.clone());
    tasks.spawn(consumer_groups::keep_lags(
        groups.clone(),
        move |limit| {
            Box::pin(share_positions(
                cluster.clone(),
                share_groups.clone(),
                limit,
            ))
        },
        HighWatermarkCollector::new(member.cluster.clone(), member.registry.clone()),
        TimestampCollector::new(member.cluster.clone(), member.registry.clone()),
        move || shown.snapshot().config.limits.group_lag_series,
    ));
    tasks.spawn(forget_deleted_topics(
        member.cluster.clone(),
        groups.clone(),
        share.clone(),
    ));
}

async fn share_member_counts(share: Arc<ShareGroups>) -> Option<Vec<usize>> {
    let groups = share.coordinator().list().await.ok()?;
    Some(groups.iter().map(|group| group.members).collect())
}

async fn share_positions(
    cluster: Arc<Cluster>,
    share: Arc<ShareGroups>,
    limit: usize,
) -> Vec<Committed> {
    let positions = share.coordinator().positions(limit).await;
    let view = cluster.view();
    let named = positions.into_iter().filter_map(|position| {
        Some(Committed {
            topic: view
                .topic_by_id(&position.partition.0)?
                .name
                .as_str()
                .into(),
            partition: position.partition.1,
            group: position.group,
            offset: position.offset,
        })
    });
    named.collect()
}

pub(super) fn spawn_transaction_tasks(
    transactions: &Arc<TransactionCoordinator>,
    tasks: &mut JoinSet<()>,
) {
    tasks.spawn(transactions.clone().abort_orphans());
    tasks.spawn(transactions.clone().report_counts());
}

/// Retention, compaction, their monitor, scrubbing and the WAL bypass.
pub(super) fn spawn_storage_tasks(
    member: &Member,
    config: &ConfigUpdater,
    tasks: &mut JoinSet<()>,
) {
    let registry = &member.registry;
    let clock: Clock = Arc::new(now_ms);
    let every = config.retention_every();
    tasks.spawn(keep_retention(registry.clone(), every, clock.clone()));
    tasks.spawn(keep_compacted(registry.clone(), config.compaction(), clock));
    tasks.spawn(storage_monitor::run(
        member.cluster.clone(),
        registry.clone(),
        member.disk.clone(),
    ));
    let scrub = config.scrub_bytes_per_second();
    tasks.spawn(keep_scrubbed(registry.clone(), scrub));
    if member.config.storage.write_once {
        tasks.spawn(write_once(member.cluster.clone(), member.disk.clone()));
    }
}

/// Lets large writes go straight to their segments, as soon as no broker can be started with a build that does not read
/// such a disk.
async fn write_once(cluster: Arc<Cluster>, disk: Disk) {
    let mut view = cluster.watch();
    let allowed = view.wait_for(|state| state.features >= FeatureLevel::FORMAT_2);
    if allowed.await.is_err() {
        return;
    }
    match tokio::task::spawn_blocking(move || disk.write_once()).await {
        Ok(Ok(())) => info!("large writes go straight to their segments while the disk is busy"),
        Ok(Err(error)) => warn!(%error, "the WAL bypass is disabled until the next start"),
        Err(error) => warn!(%error, "the WAL bypass is disabled until the next start"),
    }
}

/// Deletes the offsets of deleted topics. Some may stay after a crash. They are not served, because
/// no topic has that id any more, and go when they expire.
async fn forget_deleted_topics(
    cluster: Arc<Cluster>,
    groups: Arc<Coordinator>,
    share: Arc<ShareGroups>,
) {
    let mut view = cluster.watch();
    let mut before = view.borrow_and_update().clone();
    while view.changed().await.is_ok() {
        let now = view.borrow_and_update().clone();
        let known = before.topics.keys();
        let gone: BTreeSet<_> = known
            .filter(|id| !now.topics.contains_key(id))
            .copied()
            .collect();
        if !gone.is_empty() {
            groups
                .topics_deleted(gone.iter().map(|id| id.to_bytes()).collect())
                .await;
            share.coordinator().topics_deleted(&gone).await;
        }
        before = now;
    }
}
