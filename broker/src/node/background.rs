//! The broker's background tasks, which run until it stops. `join` starts the replica reconciler and leader failover.

use super::coordinators::Coordinators;
use super::member::Member;
use crate::cluster::{Cluster, deleted_topics};
use crate::consumer_groups::{self, GroupCoordinator, GroupOffset};
use crate::lag::HighWatermarkCollector;
use crate::lag::TimestampCollector;
use crate::tasks::TaskSupervisor;
use crate::transactions::TransactionCoordinator;
use logd_share::ShareGroups;
use std::sync::Arc;

/// The controller's tasks start on every broker, and wait until it is elected.
pub(super) fn spawn_cluster_tasks(member: &Member, tasks: &mut TaskSupervisor) {
    let cluster = &member.cluster;
    cluster.spawn_metadata_tasks(tasks);
    cluster.spawn_partition_tasks(tasks);
    cluster.spawn_disk_monitors(member.disk.clone(), member.syncs.clone(), tasks);
}

pub(super) fn spawn_group_tasks(
    member: &Member,
    Coordinators { groups, share, .. }: &Coordinators,
    tasks: &mut TaskSupervisor,
) {
    let coordinators = (groups.clone(), share.clone());
    tasks.spawn("group-counts", &coordinators, |(groups, share)| {
        groups.run_group_metrics(move || share_member_counts(share.clone()))
    });
    let (cluster, registry, settings) = (
        member.cluster.clone(),
        member.registry.clone(),
        member.settings.clone(),
    );
    tasks.spawn("consumer-lag", &coordinators, move |(groups, share)| {
        let watermarks = HighWatermarkCollector::new(cluster.clone(), registry.clone());
        let timestamps = TimestampCollector::new(cluster.clone(), registry.clone());
        let (cluster, settings) = (cluster.clone(), settings.clone());
        consumer_groups::refresh_lag_metrics(
            groups,
            move |limit| Box::pin(share_positions(cluster.clone(), share.clone(), limit)),
            watermarks,
            timestamps,
            move || settings.snapshot().config.limits.group_lag_series,
        )
    });
    let cluster = member.cluster.clone();
    tasks.spawn("offset-cleanup", &coordinators, move |(groups, share)| {
        forget_deleted_topics(cluster.clone(), groups, share)
    });
}

async fn share_member_counts(share: Arc<ShareGroups>) -> Option<Vec<usize>> {
    let groups = share.coordinator().list().await.ok()?;
    Some(groups.iter().map(|group| group.members).collect())
}

async fn share_positions(
    cluster: Arc<Cluster>,
    share: Arc<ShareGroups>,
    limit: usize,
) -> Vec<GroupOffset> {
    let positions = share.coordinator().positions(limit).await;
    let view = cluster.view();
    let named = positions.into_iter().filter_map(|position| {
        Some(GroupOffset {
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
    tasks: &mut TaskSupervisor,
) {
    tasks.spawn(
        "orphaned-transactions",
        transactions,
        TransactionCoordinator::abort_orphans,
    );
    tasks.spawn(
        "transaction-counts",
        transactions,
        TransactionCoordinator::report_counts,
    );
}

/// Deletes the offsets of deleted topics. Some may stay after a crash. They are not served, because
/// no topic has that id any more, and go when they expire.
async fn forget_deleted_topics(
    cluster: Arc<Cluster>,
    groups: Arc<GroupCoordinator>,
    share: Arc<ShareGroups>,
) {
    let mut view = cluster.watch();
    let mut before = view.borrow_and_update().clone();
    while view.changed().await.is_ok() {
        let now = view.borrow_and_update().clone();
        let gone = deleted_topics(&before, &now);
        if !gone.is_empty() {
            groups
                .topics_deleted(gone.iter().map(|id| id.to_bytes()).collect())
                .await;
            share.coordinator().topics_deleted(&gone).await;
        }
        before = now;
    }
}
