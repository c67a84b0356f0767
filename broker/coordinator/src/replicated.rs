//! [`StateLog`] over a real partition.

use crate::log::{AppendError, AppendResults, BATCH_BYTES_MAX, LogChunk, ReadError, StateLog};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::record_batch::BatchHeader;
use logd_replication::partition::{
    self, Partition, PartitionRegistry, ReplayCursors, ValidBatch, WriteClass,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size of one read during a load.
const READ_BYTES_MAX: usize = 1 << 20;

/// A batch of user data can wait long for a saturated disk. After this, the later ones of an append are refused, so that
/// their waits do not add up beyond its deadline.
const PROPOSAL_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long a load waits for earlier appends to commit.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often that wait checks whether the leader still has a quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct ReplicatedLog {
    partition: Arc<Partition>,
    registry: Arc<PartitionRegistry>,
}

impl ReplicatedLog {
    /// This broker's replica of a partition, if it has one.
    pub fn find(
        registry: &Arc<PartitionRegistry>,
        topic: Uuid,
        index: i32,
    ) -> Option<Arc<dyn StateLog>> {
        Some(Arc::new(Self {
            partition: registry.get(&topic, index)?,
            registry: registry.clone(),
        }))
    }

    async fn quorum_lost(&self) {
        while self.has_quorum() {
            tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
        }
    }
}

impl StateLog for ReplicatedLog {
    fn is_registered(&self) -> bool {
        let (topic, index) = (self.partition.topic_id(), self.partition.index());
        let held = self.registry.get(&topic, index);
        held.is_some_and(|held| Arc::ptr_eq(&held, &self.partition))
    }

    fn leader_epoch(&self) -> Option<i32> {
        let leadership = self.partition.leadership();
        // A closed replica keeps its last role.
        let is_open = || self.is_registered() && self.partition.raft().failure().is_none();
        (leadership.serving && is_open()).then_some(leadership.epoch)
    }

    fn leadership_changes(&self) -> watch::Receiver<()> {
        self.partition.raft().role_changes()
    }

    fn has_quorum(&self) -> bool {
        self.partition.lease().is_active()
    }

    fn holds_lease(&self, epoch: i32) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.leader_epoch() == Some(epoch) && self.partition.lease().confirm_epoch(epoch).await
        })
    }

    fn generation(&self) -> u64 {
        self.partition.generation().into()
    }

    fn cursors(&self) -> &ReplayCursors {
        self.partition.cursors()
    }

    fn settled_end(&self) -> BoxFuture<'_, Result<i64, ReadError>> {
        Box::pin(async move {
            // An adopted topic may have been a mirror, whose end must precede the first local write.
            let mirror = self.partition.mirror();
            if !mirror.is_writable() {
                let finished = Box::pin(mirror.finish()).await;
                finished.map_err(|error| ReadError::Storage(error.to_string()))?;
            }
            let is_settled = tokio::select! {
                biased;
                is_settled = self.partition.wait_until_committed(SETTLE_TIMEOUT) => is_settled,
                () = self.quorum_lost() => return Err(ReadError::NotLeader),
            };
            if !is_settled {
                let why = "earlier appends are not committed yet";
                return Err(ReadError::Storage(why.into()));
            }
            Ok(self.partition.offsets().high_watermark)
        })
    }

    /// Subscribes only while it waits: commits notify nobody while the standby is busy or leads.
    fn committed_beyond(&self, offset: i64) -> BoxFuture<'_, i64> {
        Box::pin(async move {
            let mut progress = self.partition.watch_high_watermark();
            // The partition owns the sender, so the wait cannot fail.
            let end = progress.wait_for(|end| *end > offset).await;
            end.map_or(offset, |end| *end)
        })
    }

    /// A lower `max.message.bytes` is ignored: it must not stop a consumer group.
    fn batch_bytes_max(&self) -> usize {
        let configured = self.partition.config().max_message_bytes();
        configured.max(BATCH_BYTES_MAX)
    }

    fn append_all(
        &self,
        epoch: i32,
        batches: Vec<(Bytes, WriteClass)>,
    ) -> BoxFuture<'_, AppendResults> {
        Box::pin(async move {
            let (writer, mut commits) = (self.partition.writer(), Vec::new());
            let begun = Instant::now();
            for (bytes, class) in batches {
                let is_late = !commits.is_empty() && begun.elapsed() > PROPOSAL_WAIT_MAX;
                let proposed = match BatchHeader::parse(&bytes) {
                    Ok(_) if is_late && class == WriteClass::UserData => {
                        Err(AppendError::Overloaded)
                    }
                    Ok(header) => {
                        let batch = ValidBatch { bytes, header };
                        writer
                            .propose_in_epoch(epoch, batch, class)
                            .await
                            .map_err(append_error)
                    }
                    Err(_) => Err(AppendError::Refused),
                };
                let is_last =
                    matches!(proposed, Err(AppendError::NotLeader | AppendError::Unknown));
                commits.push(async move { proposed?.await.map_err(append_error) });
                if is_last {
                    break;
                }
            }
            join_all(commits).await
        })
    }

    fn read(&self, from: i64) -> BoxFuture<'_, Result<LogChunk, ReadError>> {
        Box::pin(async move {
            let offsets = self.partition.offsets();
            let (from, end) = (from.max(offsets.log_start), offsets.high_watermark);
            let read = self
                .partition
                .reader()
                .read_local(from..end, READ_BYTES_MAX)
                .await;
            let read = read.map_err(|error| ReadError::Storage(error.to_string()))?;
            let batches: Result<Vec<_>, _> = read.collect();
            let batches = batches.map_err(|error| ReadError::Storage(error.to_string()))?;
            let is_compacted = || {
                let is_gap = self.partition.reader().is_gap(from..end);
                is_gap.map_err(|error| ReadError::Storage(error.to_string()))
            };
            let next_offset = match batches.last() {
                Some((header, _)) => header.next_offset(),
                None if from >= end || is_compacted()? => end,
                None => from,
            };
            Ok(LogChunk {
                batches,
                next_offset,
            })
        })
    }
}

fn append_error(error: partition::AppendError) -> AppendError {
    use partition::AppendError as Error;
    match error {
        Error::NotLeader { .. } => AppendError::NotLeader,
        Error::DiskFull | Error::TooFewReplicas { .. } | Error::SingleCopyForbidden => {
            AppendError::Refused
        }
        Error::Overloaded => AppendError::Overloaded,
        Error::Unknown | Error::Stopped(_) | Error::TooFewReplicasAfterAppend { .. } => {
            AppendError::Unknown
        }
        // These concern producers' batches, and do not occur here.
        Error::Unverified(_)
        | Error::ReadOnlyMirror
        | Error::AwaitsPromotion
        | Error::MirrorMoved
        | Error::TooManyProducers
        | Error::OutsideTransaction { .. }
        | Error::OutdatedCoordinator { .. }
        | Error::OutOfOrderSequence { .. }
        | Error::RetryInOrder { .. }
        | Error::InvalidProducerEpoch { .. } => AppendError::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_log::real_log;
    use logd_base::config::topic::{TopicConfig, TopicDefaults};
    use logd_replication::test_support::open;

    #[tokio::test]
    async fn a_replica_leads_only_while_it_is_registered_and_open() {
        let (_dir, partition) = open().await;
        let (log, registry) = real_log(&partition);
        let epoch = partition.leadership().epoch;
        assert_eq!(log.leader_epoch(), Some(epoch));

        registry.remove(&partition.topic_id(), 0);
        assert_eq!(log.leader_epoch(), None);
        registry.insert(partition.clone());
        assert_eq!(log.leader_epoch(), Some(epoch));

        partition.raft().close().await;
        assert!(partition.leadership().serving, "the role is stale");
        assert_eq!(log.leader_epoch(), None);
        assert!(!log.holds_lease(epoch).await);
    }

    #[tokio::test]
    async fn max_message_bytes_raises_the_batch_limit_and_never_lowers_it() {
        let (_dir, partition) = open().await;
        let (log, _) = real_log(&partition);
        for (configured, allowed) in [("5000000", 5_000_000), ("1000", BATCH_BYTES_MAX)] {
            let wanted = [("max.message.bytes".to_owned(), configured.to_owned())].into();
            let wanted = TopicConfig::parse(&wanted).expect("it is valid");
            partition.reconfigure(&wanted, &TopicDefaults::default());
            assert_eq!(log.batch_bytes_max(), allowed);
        }
    }
}
