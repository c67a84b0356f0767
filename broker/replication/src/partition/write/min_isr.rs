//! Replica counts beyond the majority that commits every batch.
//!
//! With `acks=all` and `min.insync.replicas` above a majority, a batch is rejected while the ISR is too small, and acknowledged
//! once that many replicas have fsynced it. A change of the setting applies even to producers that already wait.
//! As in Kafka, the setting is capped at the assigned replication factor, including replicas that are down.

use super::LogWriter;
use crate::partition::append_error::AppendError;
use crate::raft::Members;
use logd_base::backoff::Backoff;
use logd_storage::Log;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A follower usually has the batch moments after the majority, or not for a while: the poll interval grows.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

impl LogWriter {
    /// Sets the assigned replication factor, which caps `min.insync.replicas`. Returns whether it changed.
    pub fn set_replication_factor(&self, replicas: usize) -> bool {
        self.replication_factor.swap(replicas, Ordering::AcqRel) != replicas
    }

    /// The effective `min.insync.replicas`, if that is more than the majority that commits every batch.
    pub(super) fn min_isr(&self) -> Option<i64> {
        let configured = usize::try_from(self.replica.config.read().min_insync_replicas()).ok();
        let configured = configured.filter(|replicas| *replicas > 1)?;
        let voters = self.replica.raft.voter_count();
        // During a reassignment, or while this broker's metadata lags, there can be more voters than assigned replicas.
        let cap = self.replication_factor.load(Ordering::Acquire).max(voters);
        let required = configured.min(cap);
        (required > voters / 2 + 1).then_some(required as i64)
    }

    fn isr_size(&self, members: &Members) -> usize {
        members
            .isr()
            .filter(|voter| self.lease.reaches(*voter))
            .count()
    }

    /// While set, a leader that is the only voter after a failover rejects every write.
    pub fn forbid_single_copy(&self, forbidden: bool) {
        self.single_copy_forbidden
            .store(forbidden, Ordering::Release);
    }

    /// Whether the partition has enough replicas for another write.
    pub(crate) fn check_replicas(&self, acks_all: bool) -> Result<(), AppendError> {
        if self.single_copy_forbidden.load(Ordering::Acquire) && self.replica.raft.is_only_voter() {
            return Err(AppendError::SingleCopyForbidden);
        }
        let Some(required) = acks_all.then(|| self.min_isr()).flatten() else {
            return Ok(());
        };
        let in_sync = self.isr_size(&self.replica.raft.members());
        match in_sync as i64 >= required {
            true => Ok(()),
            false => Err(AppendError::TooFewReplicas { required, in_sync }),
        }
    }

    /// Waits until as many replicas as the topic wants have synced a committed batch.
    ///
    /// # Errors
    /// If fewer replicas than that keep up, or this one does not lead any more.
    pub async fn wait_for_min_isr(&self, base_offset: i64) -> Result<(), AppendError> {
        match self.min_isr() {
            // Boxed, to keep the future of every batch in flight small.
            Some(_) => Box::pin(self.wait_for_replicas(base_offset)).await,
            None => Ok(()),
        }
    }

    async fn wait_for_replicas(&self, base_offset: i64) -> Result<(), AppendError> {
        // A batch that is not in the log any more was deleted: no replica needs it.
        let Some(index) = index_to_replicate(&self.replica.log, base_offset) else {
            return Ok(());
        };
        let mut backoff = Backoff::new(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
        loop {
            let Some(required) = self.min_isr() else {
                return Ok(());
            };
            let members = self.replica.raft.members();
            let has_it = |voter: &&u64| members.matched.get(*voter) >= Some(&index);
            if members.voters.iter().filter(has_it).count() as i64 >= required {
                return Ok(());
            }
            if !self.replica.raft.is_serving() {
                return Err(self.not_leader());
            }
            let in_sync = self.isr_size(&members);
            if (in_sync as i64) < required {
                return Err(AppendError::TooFewReplicasAfterAppend { required, in_sync });
            }
            tokio::time::sleep(backoff.advance()).await;
        }
    }
}

/// The Raft index that a replica needs in order to have the batch, or `None` if the batch was
/// deleted. If its index entry is not in memory, the whole log is required.
fn index_to_replicate(log: &Log, base_offset: i64) -> Option<u64> {
    if log.can_plan_without_io(base_offset, 0)
        && let Some(index_entry) = log.entry_at_offset(base_offset)
    {
        return Some(index_entry.index);
    }
    let bounds = log.bounds();
    (base_offset >= bounds.start_offset).then_some(bounds.last?.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::{idempotent_batch, produce};

    #[tokio::test]
    async fn an_unindexed_batch_counts_as_deleted_only_below_the_log_start() {
        let (_dir, partition) = crate::test_support::open().await;
        for sequence in 0..2 {
            produce(&partition, idempotent_batch(9, sequence))
                .await
                .unwrap();
        }
        let log = &partition.replica.log;
        let last = log.bounds().last.unwrap().index;
        for (offset, expected) in [(-1, None), (0, Some(last - 1)), (2, Some(last))] {
            assert_eq!(index_to_replicate(log, offset), expected);
        }
    }
}
