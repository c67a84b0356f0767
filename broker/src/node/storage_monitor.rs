//! Reports blocked storage tasks in a metric and in the log.

use crate::cluster::Cluster;
use crate::metrics;
use crate::partition::{
    BlockageCause, BlockedTask, PartitionRegistry, StorageTask, list_blocked_tasks,
};
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Logs one line for each task and cause, with one of its partitions as an example.
pub(super) async fn run(cluster: Arc<Cluster>, registry: Arc<PartitionRegistry>, disk: Disk) {
    // A healthy broker exports the metric too.
    metrics::set_storage_blocked(StorageTask::Writes.name(), BlockageCause::WalFull.name(), 0);
    let labels = |blocked: &BlockedTask| (blocked.task.name(), blocked.blockage.cause.name());
    let mut warned = BTreeMap::<_, Instant>::new();
    loop {
        tokio::time::sleep(registry.scan_interval(CHECK_INTERVAL)).await;
        let mut previous = std::mem::take(&mut warned);
        let blocked = list_blocked_tasks(&registry, &disk, cluster.metadata.compaction_error());
        for alike in blocked.chunk_by(|a, b| labels(a) == labels(b)) {
            let (example, count) = (&alike[0], alike.len());
            let (task, cause) = labels(example);
            metrics::set_storage_blocked(task, cause, count);
            let recent = previous
                .remove(&(task, cause))
                .filter(|at| at.elapsed() < WARNING_INTERVAL);
            if recent.is_none() {
                let (topic, partition) = example.partition.clone().unzip();
                let detail = &example.blockage.detail;
                warn!(
                    task,
                    cause, count, topic, partition, detail, "a storage task is blocked"
                );
            }
            warned.insert((task, cause), recent.unwrap_or_else(Instant::now));
        }
        for (task, cause) in previous.into_keys() {
            metrics::set_storage_blocked(task, cause, 0);
            info!(task, cause, "a storage task is no longer blocked");
        }
    }
}
