//! Retention: the leader proposes where the log starts; every replica then drops what lies below.
//!
//! A pure function in `logd_storage` decides which segments exceed the limits on age and size. The
//! new start offset goes through the Raft log, so that all replicas and their consumers agree on
//! it.

mod diagnosis;

use super::blockage::{Blockage, BlockageCause, StorageTask};
use super::replica::LocalReplica;
use super::state::Clock;
use super::{Partition, PartitionRegistry};
use crate::raft::ProposeError;
use logd_base::blocking::run_blocking;
use logd_storage::SegmentInfo;
use logd_storage::retention::expired;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

/// One partition must not hold up the others for longer.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Applies every topic's retention periodically, until it is dropped. A shorter interval takes
/// effect immediately.
pub async fn run_periodically(
    registry: Arc<PartitionRegistry>,
    mut interval: watch::Receiver<Duration>,
    clock: Clock,
) {
    loop {
        let started = Instant::now();
        loop {
            let due = started + *interval.borrow_and_update();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(due) => break,
                Ok(()) = interval.changed() => {}
            }
        }
        for partition in registry.all() {
            let blockage = retain_and_diagnose(&registry, &partition, clock()).await;
            let blockages = &partition.replica.blockages;
            blockages.observe(StorageTask::Retention, blockage, Instant::now());
        }
    }
}

async fn retain_and_diagnose(
    registry: &PartitionRegistry,
    partition: &Arc<Partition>,
    now_ms: i64,
) -> Option<Blockage> {
    let error = match timeout(RETAIN_TIMEOUT, partition.retain(now_ms)).await {
        // The replica was deleted during this round.
        _ if !registry.holds(partition) => return None,
        // The next leader continues.
        Ok(Ok(()) | Err(ProposeError::NotLeader { .. })) => {
            return diagnosis::diagnose(&partition.replica, now_ms);
        }
        // Usual during a leader change.
        Ok(Err(error @ (ProposeError::Unknown | ProposeError::LeaseExpired))) => {
            let start = partition.offsets().log_start;
            return Some(Blockage::wait(
                BlockageCause::Replication,
                start,
                error.to_string(),
            ));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the replica did not respond within {RETAIN_TIMEOUT:?}"),
    };
    warn!(topic = partition.topic(), partition = partition.index(), %error, "retention put off");
    Some(Blockage::new(BlockageCause::Error, error))
}

impl Partition {
    /// Applies the topic's retention once. The leader proposes the log start offset, and every
    /// replica deletes its own files below it.
    ///
    /// # Errors
    /// If the group has stopped, or the command's outcome is unknown: the next round tries again.
    pub async fn retain(&self, now_ms: i64) -> Result<(), ProposeError> {
        let (log, at) = (self.replica.log.clone(), Instant::now().into_std());
        // Followers track the ages of segments too, because the next leader needs them.
        if let Err(error) = run_blocking(move || log.update_segment_ages(now_ms, at)).await {
            warn!(topic = self.replica.topic, partition = self.replica.index, %error, "records without a time do not expire yet");
        }
        // A mirror follows its source's log start: its own segments differ, and its settings may be stale.
        let expires = self.replica.leadership().serving && !self.replica.is_mirroring();
        // Each step can free space even if the one before it has failed.
        let expired = match expires {
            true => expire(&self.replica, now_ms).await,
            false => Ok(()),
        };
        roll_if_passed(&self.replica);
        let purged = self.replica.raft.compact().await;
        purged.and(drop_below_log_start(&self.replica)).and(expired)
    }
}

/// Seals an idle partition's active segment once retention has passed it, so that it can be dropped.
fn roll_if_passed(replica: &LocalReplica) {
    let is_passed =
        |s: &SegmentInfo| s.bytes > 0 && s.next_offset <= replica.progress.local_start();
    if replica.log.segments().last().is_some_and(is_passed) {
        replica.log.roll();
    }
}

/// Deletes the files below the local start offset that have left the Raft log. This needs no
/// coordination with other replicas.
fn drop_below_log_start(replica: &LocalReplica) -> Result<(), ProposeError> {
    let done = |result: std::io::Result<()>| {
        if let Err(error) = result {
            warn!(%error, "old segments could not be dropped");
        }
    };
    let dropped = replica.log.drop_below_floor(Box::new(done));
    dropped
        .map(drop)
        .map_err(|error| ProposeError::Stopped(error.to_string()))
}

async fn expire(replica: &LocalReplica, now_ms: i64) -> Result<(), ProposeError> {
    let Some(mut policy) = replica.config().retention_policy() else {
        return Ok(());
    };
    let segments = replica.log.segments();
    // Earlier records in the bucket may be younger, so the archiver decides by age. The size limit still holds
    // during an outage of the bucket.
    if replica.progress.has_remote_tier() {
        policy.max_age_ms = None;
    }
    if let Some(start) = expired(&segments, policy, now_ms) {
        let start = start.min(replica.offsets().high_watermark);
        if start > replica.offsets().log_start {
            replica.move_log_start(start).await?;
            info!(
                topic = replica.topic,
                partition = replica.index,
                log_start = start,
                "old segments dropped"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{disk_at, open_on};

    #[tokio::test]
    async fn a_replica_that_is_deleted_during_a_round_is_no_failure() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, registry) = (disk_at(dir.path()), PartitionRegistry::default());
        let partition = open_on(disk.clone(), Arc::new(|| 0)).await;
        registry.insert(partition.clone());
        partition.raft().close().await;
        disk.delete_log(partition.key()).unwrap();
        assert_ne!(retain_and_diagnose(&registry, &partition, 0).await, None);
        registry.remove(&partition.topic_id(), partition.index());
        assert_eq!(retain_and_diagnose(&registry, &partition, 0).await, None);
    }
}
