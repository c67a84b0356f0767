//! Retention, compaction, their monitor, scrubbing, producer expiration and the WAL bypass.

use super::dynamic_config::set;
use super::member::Member;
use super::{producer_expiration, storage_monitor};
use crate::config::start::StorageConfig;
use crate::partition::{CompactionSettings, run_compaction, run_retention, run_scrubber};
use crate::raft::random_id;
use crate::tasks::TaskSupervisor;
use logd_base::blocking::run_blocking;
use logd_storage::Disk;
use tokio::sync::watch;
use tracing::{info, warn};

pub fn spawn_storage_tasks(member: &Member, tasks: &mut TaskSupervisor) {
    let Member {
        registry,
        clock,
        cluster,
        disk,
        ..
    } = member;
    let every = follow("retention-config", member, tasks, |storage| {
        storage.retention_check_interval
    });
    let state = (registry.clone(), clock.clone());
    tasks.spawn("retention", &state, move |(registry, clock)| {
        run_retention(registry, every.clone(), clock)
    });
    // Clients choose the keys, so they must not know the seeds.
    let seeds = u128::from_be_bytes(random_id());
    let compaction = follow("compaction-config", member, tasks, move |storage| {
        CompactionSettings {
            interval: storage.compaction_check_interval,
            map_bytes: storage.compaction_map_bytes,
            bytes_per_second: storage.compaction_bytes_per_second,
            hash_seeds: [seeds as u64, (seeds >> 64) as u64],
        }
    });
    tasks.spawn("compaction", &state, move |(registry, clock)| {
        run_compaction(registry, compaction.clone(), clock)
    });
    let state = (cluster.clone(), registry.clone(), disk.clone());
    tasks.spawn("storage-monitor", &state, |(cluster, registry, disk)| {
        storage_monitor::run(cluster, registry, disk)
    });
    let scrub_rate = follow("scrub-config", member, tasks, |storage| {
        storage.scrub_bytes_per_second
    });
    tasks.spawn("scrub", registry, move |registry| {
        run_scrubber(registry, scrub_rate.clone())
    });
    producer_expiration::start(member, tasks);
    if member.config.storage.write_once {
        tasks.spawn_once("wal-bypass", write_once(disk.clone()));
    }
}

/// A part of the dynamic configuration, which notifies only of its own changes.
fn follow<T: PartialEq + Send + Sync + 'static>(
    name: &'static str,
    member: &Member,
    tasks: &mut TaskSupervisor,
    part: impl Fn(&StorageConfig) -> T + Send + 'static,
) -> watch::Receiver<T> {
    let mut settings = member.settings.watch();
    let (sender, receiver) = watch::channel(part(&settings.borrow_and_update().config.storage));
    tasks.spawn_critical(name, async move {
        while settings.changed().await.is_ok() {
            set(&sender, part(&settings.borrow().config.storage));
        }
    });
    receiver
}

/// Lets large writes go straight to their segments.
async fn write_once(disk: Disk) {
    match run_blocking(move || disk.enable_wal_bypass()).await {
        Ok(Ok(())) => info!("large writes go straight to their segments while the disk is busy"),
        Ok(Err(error)) => warn!(%error, "the WAL bypass is disabled until the next start"),
        Err(error) => warn!(%error, "the WAL bypass is disabled until the next start"),
    }
}
