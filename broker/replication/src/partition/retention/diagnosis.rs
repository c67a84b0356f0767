//! Why records stay although a round of retention has succeeded.

use crate::partition::blockage::{Blockage, BlockageCause};
use crate::partition::manifest::RangeSummary;
use crate::partition::replica::LocalReplica;
use logd_storage::SegmentInfo;
use logd_storage::retention::{RetentionPolicy, expired};

pub(super) fn diagnose(replica: &LocalReplica, now_ms: i64) -> Option<Blockage> {
    let (progress, config) = (&replica.progress, replica.config());
    let mut segments = replica.log.segments();
    segments.retain(|segment| segment.bytes > 0);
    let start = progress.local_start();
    if let Some(oldest) = segments.first().filter(|s| s.next_offset <= start) {
        let detail = format!(
            "segments below offset {start} are still in the Raft log ({})",
            replica.raft.describe_snapshot_progress()
        );
        return Some(Blockage::wait(
            BlockageCause::Replication,
            oldest.base_offset,
            detail,
        ));
    }
    // A follower's segments may end elsewhere than those that decide.
    if !replica.leadership().serving {
        return None;
    }
    let (total, remote) = (
        config.retention_policy().unwrap_or_default(),
        config.remote(),
    );
    let local = if remote.is_tiered {
        remote.local_retention()
    } else {
        total
    };
    let needs_bucket = remote.is_tiered || progress.has_remote_tier();
    // For a local retention of its own, a segment with a future timestamp ages from its upload.
    let blocks = |found: &Blockage| {
        found.cause != BlockageCause::FutureTimestamp || local.max_age_ms == total.max_age_ms
    };
    of_segments(&segments, local, needs_bucket, now_ms)
        .filter(blocks)
        .or_else(|| {
            let oldest = progress.manifest()?.oldest?;
            let decides = progress.has_remote_tier() && !replica.is_mirroring();
            of_oldest_object(oldest, total.max_age_ms.filter(|_| decides)?, now_ms)
        })
}

fn of_segments(
    segments: &[SegmentInfo],
    policy: RetentionPolicy,
    needs_bucket: bool,
    now_ms: i64,
) -> Option<Blockage> {
    let oldest = segments.first()?;
    if needs_bucket && let Some(end) = expired(segments, policy, now_ms) {
        let detail = format!("expired segments below offset {end} wait for tiered storage");
        return Some(Blockage::wait(
            BlockageCause::RemoteStorage,
            oldest.base_offset,
            detail,
        ));
    }
    let max_age_ms = policy.max_age_ms?;
    if oldest.sealed && oldest.max_timestamp < 0 {
        let detail = "the age of the oldest segment is unknown";
        return Some(Blockage::wait(
            BlockageCause::Error,
            oldest.base_offset,
            detail,
        ));
    }
    of_timestamp(oldest.max_timestamp, oldest.next_offset, max_age_ms, now_ms)
}

/// Tolerates a timestamp that extends the retention by up to a tenth.
fn of_timestamp(timestamp: i64, end: i64, max_age_ms: i64, now_ms: i64) -> Option<Blockage> {
    Blockage::future_timestamp(timestamp, end, now_ms)
        .filter(|_| timestamp.saturating_sub(now_ms) > max_age_ms / 10)
}

fn of_oldest_object(oldest: RangeSummary, max_age_ms: i64, now_ms: i64) -> Option<Blockage> {
    if now_ms.saturating_sub(oldest.max_timestamp) > max_age_ms {
        let detail = format!(
            "expired records below offset {} are still in the bucket",
            oldest.end
        );
        return Some(Blockage::wait(
            BlockageCause::RemoteStorage,
            oldest.start,
            detail,
        ));
    }
    of_timestamp(oldest.max_timestamp, oldest.end, max_age_ms, now_ms)
}

#[cfg(test)]
mod tests {
    use super::BlockageCause::{FutureTimestamp, RemoteStorage, Replication};
    use super::*;
    use crate::partition::transactions_tests::{PLAIN, records};
    use crate::test_support::open;
    use logd_storage::EntryId;
    use std::time::Duration;

    #[test]
    fn the_oldest_records_of_each_tier_decide() {
        const NOW: i64 = 10_000;
        let cause = |found: Option<Blockage>| found.map(|blockage| blockage.cause);
        for (max_timestamp, expected) in [
            (0, Some(RemoteStorage)),
            (NOW, None),
            (NOW + 3_600_000, None),
            (NOW + 3_600_001, Some(FutureTimestamp)),
            (i64::MAX, Some(FutureTimestamp)),
        ] {
            let segments = [SegmentInfo {
                base_offset: 0,
                last: EntryId { term: 1, index: 1 },
                next_offset: 1,
                bytes: 1,
                max_timestamp,
                first_timestamp: 0,
                sealed: true,
                clean: false,
            }];
            let policy = RetentionPolicy {
                max_age_ms: Some(5),
                max_bytes: None,
            };
            assert_eq!(cause(of_segments(&segments, policy, true, NOW)), expected);
            assert_eq!(
                of_segments(&segments, RetentionPolicy::default(), true, NOW),
                None
            );
            let object = RangeSummary {
                max_timestamp,
                ..RangeSummary::default()
            };
            assert_eq!(cause(of_oldest_object(object, 5, NOW)), expected);
        }
    }

    #[test]
    fn a_long_retention_tolerates_a_wrong_time_zone() {
        const HOUR: i64 = 3_600_000;
        assert!(of_timestamp(14 * HOUR, 1, 168 * HOUR, 0).is_none());
        assert!(of_timestamp(14 * HOUR, 1, 24 * HOUR, 0).is_some());
    }

    #[tokio::test]
    async fn an_active_segment_below_the_log_start_waits_until_retention_deletes_it() {
        let (_dir, partition) = open().await;
        records(&partition, PLAIN, -1, &[1]).await;
        partition.replica.move_log_start(1).await.unwrap();
        assert_eq!(diagnose(&partition.replica, 0).unwrap().cause, Replication);
        let deleted = async {
            while partition.size_bytes() > 0 {
                partition.retain(0).await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), deleted)
            .await
            .unwrap();
        assert_eq!(diagnose(&partition.replica, 0), None);
        assert_eq!(records(&partition, PLAIN, -1, &[2]).await, 1);
    }
}
