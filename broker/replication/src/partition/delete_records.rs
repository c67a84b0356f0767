//! Advances the log start offset at a client's request.
//!
//! The call returns when a majority has the new start offset, so no leader will ever serve records
//! below it. The next round of retention deletes the segments.

use super::LeaderWait;
use super::Partition;
use crate::raft::ProposeError;
use tracing::debug;

/// Kafka's offset for "up to the high watermark".
const HIGH_WATERMARK: i64 = -1;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeleteRecordsError {
    #[error("this broker does not lead the partition (leader: {leader:?})")]
    NotLeader { leader: Option<i32> },
    #[error("offset {offset} is not within 0..={high_watermark}, which is what is committed")]
    OffsetOutOfRange { offset: i64, high_watermark: i64 },
    #[error("the topic's cleanup.policy is `compact` alone")]
    CompactOnly,
    #[error("the records may or may not be deleted")]
    Unknown,
    #[error("the partition has stopped: {0}")]
    Stopped(String),
}

impl Partition {
    /// Moves the log's start up to an offset, never back; -1 stands for the high watermark. Returns
    /// the log's start.
    ///
    /// # Errors
    /// If this replica does not lead, the offset is not committed, the topic keeps its records for
    /// good, or the outcome is unknown.
    pub async fn delete_records(
        &self,
        offset: i64,
        wait: &LeaderWait,
    ) -> Result<i64, DeleteRecordsError> {
        let not_leader = || DeleteRecordsError::NotLeader {
            leader: self.leadership().leader,
        };
        if !self.lease.confirm(wait).await {
            return Err(not_leader());
        }
        let config = self.replica.config();
        if config.is_compacted() && !config.deletes() {
            return Err(DeleteRecordsError::CompactOnly);
        }
        let now = self.replica.offsets();
        let high_watermark = now.high_watermark;
        let start = match offset {
            HIGH_WATERMARK => high_watermark,
            given => given,
        };
        if !(0..=high_watermark).contains(&start) {
            return Err(DeleteRecordsError::OffsetOutOfRange {
                offset,
                high_watermark,
            });
        }
        if start > now.log_start {
            let moved = self.replica.move_log_start(start).await;
            moved.map_err(|error| match error {
                ProposeError::NotLeader { .. } => not_leader(),
                ProposeError::LeaseExpired
                | ProposeError::Unknown
                | ProposeError::ChangeRefused(_) => DeleteRecordsError::Unknown,
                ProposeError::Stopped(why) => DeleteRecordsError::Stopped(why),
            })?;
            // At debug level only: some applications delete what they have read every few seconds.
            debug!(
                topic = self.replica.topic,
                partition = self.replica.index,
                log_start = start,
                "records deleted"
            );
        }
        Ok(self.replica.offsets().log_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::topic::{TopicConfig, TopicDefaults};
    use crate::partition::tests::valid;
    use crate::partition::{ReadError, ReadFrom, ReadRequest};
    use crate::test_support::open;
    use logd_proto::record_batch::BatchBuilder;
    use std::collections::BTreeMap;

    async fn with_records(count: usize) -> (tempfile::TempDir, std::sync::Arc<Partition>) {
        let (dir, partition) = open().await;
        for _ in 0..count {
            let mut batch = BatchBuilder::new();
            batch.push(5, None, Some(b"value"), &[]).unwrap();
            let batch = valid(batch.build().unwrap());
            partition
                .writer()
                .append(batch)
                .await
                .unwrap()
                .await
                .unwrap();
        }
        (dir, partition)
    }

    fn at(offset: i64) -> ReadRequest {
        ReadRequest {
            offset,
            max_bytes: 1 << 20,
            at_least_one: true,
            current_leader_epoch: -1,
            from: ReadFrom::Leader,
            committed_only: false,
        }
    }

    #[tokio::test]
    async fn the_log_start_moves_forward_and_never_back() {
        let (_dir, partition) = with_records(5).await;
        assert_eq!(
            partition.delete_records(3, &Default::default()).await,
            Ok(3)
        );
        let below = partition
            .reader()
            .read(at(2), &Default::default())
            .await
            .unwrap_err();
        assert!(
            matches!(below, ReadError::OffsetOutOfRange { .. }),
            "{below}"
        );
        assert!(
            partition
                .reader()
                .read(at(3), &Default::default())
                .await
                .is_ok()
        );
        assert_eq!(
            partition.delete_records(1, &Default::default()).await,
            Ok(3),
            "gone already"
        );
        assert_eq!(
            partition.delete_records(-1, &Default::default()).await,
            Ok(5)
        );
        assert_eq!(
            partition
                .reader()
                .read(at(5), &Default::default())
                .await
                .unwrap()
                .bytes,
            0
        );
    }

    #[tokio::test]
    async fn what_is_not_committed_cannot_be_deleted() {
        let (_dir, partition) = with_records(2).await;
        for offset in [-2, 3, i64::MAX] {
            let refused = partition.delete_records(offset, &Default::default()).await;
            let high_watermark = 2;
            assert_eq!(
                refused,
                Err(DeleteRecordsError::OffsetOutOfRange {
                    offset,
                    high_watermark
                })
            );
        }
    }

    #[tokio::test]
    async fn a_topic_that_is_only_compacted_keeps_its_records() {
        let (_dir, partition) = with_records(2).await;
        for (policy, deleted) in [
            ("compact", Err(DeleteRecordsError::CompactOnly)),
            ("", Ok(1)),
            ("compact,delete", Ok(1)),
        ] {
            let settings = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
            let settings = TopicConfig::parse(&settings).unwrap();
            partition.reconfigure(&settings, &TopicDefaults::default());
            assert_eq!(
                partition.delete_records(1, &Default::default()).await,
                deleted,
                "{policy:?}"
            );
        }
    }
}
