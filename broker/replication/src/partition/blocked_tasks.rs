//! The storage tasks of a broker that cannot proceed: the one source of their metric, log lines and admin API.

use super::blockage::{Blockage, BlockageCause, NORMAL_WAIT, StorageTask};
use super::registry::PartitionRegistry;
use crate::raft::ProposeError;
use logd_storage::{Disk, DiskHealth};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter backpressure is normal under load.
const SATURATION_MAX: Duration = Duration::from_secs(10);
const CHECKPOINT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedTask {
    pub task: StorageTask,
    /// Topic and index; `None` for the whole disk or the metadata log.
    pub partition: Option<(String, i32)>,
    pub blockage: Blockage,
}

/// Sorted by task and cause. Does no I/O. `metadata_error` is from the compaction of the metadata log.
pub fn list_blocked_tasks(
    registry: &PartitionRegistry,
    disk: &Disk,
    metadata_error: Option<ProposeError>,
) -> Vec<BlockedTask> {
    let (mut blocked, now) = (of_disk(disk.health()), Instant::now());
    blocked.extend(metadata_error.map(|error| BlockedTask {
        task: StorageTask::Compaction,
        partition: None,
        blockage: Blockage::new(BlockageCause::Error, format!("the metadata log: {error}")),
    }));
    for partition in registry.all() {
        for (task, blockage) in partition.replica.blockages.reported(now) {
            let partition = Some((partition.topic().to_owned(), partition.index()));
            blocked.push(BlockedTask {
                task,
                partition,
                blockage,
            });
        }
    }
    blocked.sort_by_key(|blocked| (blocked.task, blocked.blockage.cause));
    blocked
}

fn of_disk(health: DiskHealth) -> Vec<BlockedTask> {
    let mut blocked = Vec::new();
    let mut add = |task, cause, detail: String| {
        blocked.push(BlockedTask {
            task,
            partition: None,
            blockage: Blockage::new(cause, detail),
        });
    };
    if health.saturated_for >= SATURATION_MAX {
        let (cause, awaited) = match health.is_wal_full {
            true => (BlockageCause::WalFull, "a checkpoint to free the WAL"),
            false => (BlockageCause::SlowDisk, "records to reach their segments"),
        };
        let seconds = health.saturated_for.as_secs();
        add(
            StorageTask::Writes,
            cause,
            format!("producers have waited {seconds} s for {awaited}"),
        );
    }
    if let Some(error) = health.checkpoint_error {
        add(StorageTask::Checkpoint, BlockageCause::Error, error);
    } else if health.checkpoint_running_for >= CHECKPOINT_MAX {
        let seconds = health.checkpoint_running_for.as_secs();
        let detail = format!("the checkpoint has not finished after {seconds} s");
        add(StorageTask::Checkpoint, BlockageCause::SlowDisk, detail);
    }
    if health.removal_deferred_for >= NORMAL_WAIT {
        let detail = "deleted segments stay until a snapshot transfer to another replica ends";
        add(
            StorageTask::Retention,
            BlockageCause::Replication,
            detail.to_owned(),
        );
    }
    if let Some(error) = health.removal_error {
        add(StorageTask::Retention, BlockageCause::Error, error);
    }
    blocked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_reported_for_errors_and_long_waits() {
        let names = |health: &DiskHealth| -> Vec<_> {
            let blocked = of_disk(health.clone()).into_iter();
            blocked
                .map(|b| (b.task.name(), b.blockage.cause.name()))
                .collect()
        };
        let mut health = DiskHealth::default();
        health.saturated_for = SATURATION_MAX / 2;
        health.checkpoint_running_for = CHECKPOINT_MAX / 2;
        assert_eq!(names(&health), []);
        health.saturated_for = SATURATION_MAX;
        health.checkpoint_running_for = CHECKPOINT_MAX;
        assert_eq!(
            names(&health),
            [("writes", "slow_disk"), ("checkpoint", "slow_disk")]
        );
        health.is_wal_full = true;
        health.checkpoint_error = Some("no space".into());
        health.removal_error = Some("permission denied".into());
        assert_eq!(
            names(&health),
            [
                ("writes", "wal_full"),
                ("checkpoint", "error"),
                ("retention", "error")
            ]
        );
    }
}
