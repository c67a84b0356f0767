//! Consumer lag of the groups that this broker coordinates, for the metrics.
//!
//! Lag is the partition's high watermark minus the committed offset, as in Kafka's tools. A
//! background task computes it from a bounded number of offsets; `metrics` limits the series.
//! Lag in seconds is the age of the first record at or after the committed offset. It costs a read,
//! so it is computed only for the series that are exported.

use crate::coordinator::GroupCoordinator;
use crate::event::{GroupError, Name};
use futures_util::future::BoxFuture;
use logd_base::metrics::{self, GroupLag, HiddenLags};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The last values stay while groups are loading, but for no more than this many rounds.
const STALE_ROUNDS_MAX: u32 = 3;

/// Limits the committed offsets that one refresh reads, to a few megabytes.
pub(super) const OFFSETS_READ_MAX: usize = 50_000;

/// A partition's high watermark and log start offset. The later of two observations compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watermarks {
    pub high: i64,
    pub low: i64,
}

/// Watermarks by topic and partition; `None` if unknown. Deleted partitions have no entry.
pub type HighWatermarks = HashMap<(Name, i32), Option<Watermarks>>;

/// Finds high watermarks anywhere in the cluster.
pub trait HighWatermarkSource: Send {
    /// Returns within a deadline, also if brokers are down.
    fn fetch(
        &mut self,
        partitions: BTreeSet<(Name, i32)>,
    ) -> impl Future<Output = HighWatermarks> + Send;
}

/// By topic, partition and offset, the timestamp of the first record at or after that offset;
/// `None` if no record follows. Failed lookups have no entry.
pub type RecordTimestamps = HashMap<(Name, i32, i64), Option<i64>>;

/// Finds record timestamps anywhere in the cluster.
pub trait TimestampSource: Send {
    /// Returns within a deadline, also if brokers are down. Earlier positions have priority.
    fn fetch(
        &mut self,
        positions: Vec<(Name, i32, i64)>,
    ) -> impl Future<Output = RecordTimestamps> + Send;
}

/// What a group has committed for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffset {
    pub group: Name,
    pub topic: Name,
    pub partition: i32,
    pub offset: i64,
}

/// Committed offsets up to a limit, and the number of those beyond it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetSample {
    pub committed: Vec<GroupOffset>,
    pub more: usize,
}

impl GroupOffset {
    /// How many offsets left the log before the group committed them.
    fn deleted(&self, watermarks: &HighWatermarks) -> u64 {
        match watermarks.get(&(self.topic.clone(), self.partition)) {
            Some(Some(log)) if (0..log.low).contains(&self.offset) => log.low.abs_diff(self.offset),
            _ => 0,
        }
    }

    fn position(&self) -> (Name, i32, i64) {
        (self.topic.clone(), self.partition, self.offset)
    }
}

/// The `shown_max` largest lags in records, in descending order. Those with deleted records come first.
fn lags(
    sample: OffsetSample,
    watermarks: &HighWatermarks,
    shown_max: usize,
) -> (Vec<(GroupOffset, u64)>, HiddenLags) {
    let mut hidden = HiddenLags {
        over_limit: sample.more,
        elsewhere: 0,
    };
    let mut lags = Vec::with_capacity(sample.committed.len());
    for c in sample.committed {
        // A negative offset means that nothing is committed.
        let watermark = watermarks.get(&(c.topic.clone(), c.partition));
        let Some(watermark) = watermark.filter(|_| c.offset >= 0) else {
            continue;
        };
        let Some(end) = watermark else {
            hidden.elsewhere += 1;
            continue;
        };
        // A group may commit an offset beyond the high watermark.
        let records = u64::try_from(end.high.saturating_sub(c.offset)).unwrap_or(0);
        lags.push((c, records));
    }
    lags.sort_by_cached_key(|(c, records)| {
        (
            Reverse((c.deleted(watermarks), *records)),
            c.group.clone(),
            c.position(),
        )
    });
    hidden.over_limit += lags.len().saturating_sub(shown_max);
    lags.truncate(shown_max);
    (lags, hidden)
}

/// The distinct positions that have lag.
fn lagging_positions(lags: &[(GroupOffset, u64)]) -> Vec<(Name, i32, i64)> {
    let mut seen = HashSet::new();
    lags.iter()
        .filter(|(_, records)| *records > 0)
        .map(|(committed, _)| committed.position())
        .filter(|position| seen.insert(position.clone()))
        .collect()
}

/// `now` is the time since the Unix epoch.
fn with_ages(
    lags: Vec<(GroupOffset, u64)>,
    watermarks: &HighWatermarks,
    timestamps: &RecordTimestamps,
    now: Duration,
) -> Vec<GroupLag> {
    let lags = lags.into_iter().map(|(c, records)| {
        let age = match (records, timestamps.get(&c.position())) {
            (0, _) | (_, Some(None)) => Some(Duration::ZERO),
            // A negative timestamp means that the record has none.
            (_, Some(Some(ms))) => u64::try_from(*ms)
                .ok()
                .map(|ms| now.saturating_sub(Duration::from_millis(ms))),
            (_, None) => None,
        };
        GroupLag {
            group: c.group.to_string(),
            topic: c.topic.to_string(),
            partition: c.partition,
            records,
            deleted: c.deleted(watermarks),
            age,
        }
    });
    lags.collect()
}

/// Refreshes the lag metrics until the future is dropped. `share_positions` returns the positions
/// of share groups, up to the given limit.
pub async fn refresh_metrics(
    coordinator: Arc<GroupCoordinator>,
    share_positions: impl Fn(usize) -> BoxFuture<'static, Vec<GroupOffset>> + Send + Sync,
    mut source: impl HighWatermarkSource,
    mut timestamp_source: impl TimestampSource,
    shown_max: impl Fn() -> usize + Send,
) {
    let mut stale_rounds = 0;
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let read = || async {
            let mut offsets = coordinator.committed(OFFSETS_READ_MAX).await?;
            offsets
                .committed
                .extend(share_positions(OFFSETS_READ_MAX).await);
            Ok::<_, GroupError>(offsets)
        };
        let mut offsets = match tokio::time::timeout(REFRESH_INTERVAL, read()).await {
            Ok(Ok(offsets)) => offsets,
            error => {
                tracing::debug!(?error, "cannot read committed offsets for consumer lag");
                if stale_rounds < STALE_ROUNDS_MAX {
                    stale_rounds += 1;
                    continue;
                }
                Default::default()
            }
        };
        stale_rounds = 0;
        let committed = offsets.committed.iter();
        let partitions = committed.map(|c| (c.topic.clone(), c.partition)).collect();
        let watermarks = source.fetch(partitions).await;
        // Kafka Streams deletes records right after it commits them. Only a commit read after the log start proves a loss.
        if offsets.committed.iter().any(|c| c.deleted(&watermarks) > 0) {
            match tokio::time::timeout(REFRESH_INTERVAL, read()).await {
                Ok(Ok(current)) => offsets = current,
                _ => continue,
            }
        }
        let limit = shown_max();
        let (lags, hidden) = lags(offsets, &watermarks, limit);
        let timestamps = timestamp_source.fetch(lagging_positions(&lags)).await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let lags = with_ages(lags, &watermarks, &timestamps, now.unwrap_or_default());
        metrics::set_group_lags(lags, hidden, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_high_watermark_minus_the_committed_offset() {
        let committed = |partition, offset| GroupOffset {
            group: "g".into(),
            topic: "t".into(),
            partition,
            offset,
        };
        let sample = OffsetSample {
            committed: vec![
                committed(0, 40),
                committed(1, 100),
                committed(2, 120),
                committed(3, -1),
                committed(4, 7),
            ],
            more: 3,
        };
        // Partition 1 is offline, and partition 4 does not exist.
        let log = Watermarks { high: 100, low: 0 };
        let watermarks = (0..4).map(|p| (("t".into(), p), (p != 1).then_some(log)));
        let (lags, hidden) = lags(sample, &watermarks.collect(), 10);
        let records: Vec<_> = lags.iter().map(|(c, lag)| (c.partition, *lag)).collect();
        assert_eq!(records, [(0, 60), (2, 0)]);
        let expected = HiddenLags {
            over_limit: 3,
            elsewhere: 1,
        };
        assert_eq!(hidden, expected);
    }

    #[test]
    fn an_unknown_age_is_not_zero() {
        let lag = |offset, records| {
            let committed = GroupOffset {
                group: "g".into(),
                topic: "t".into(),
                partition: 0,
                offset,
            };
            (committed, records)
        };
        let lags: Vec<_> = [1, 1, 2, 3, 4, 5].map(|offset| lag(offset, 9)).into();
        let lags = [lags, vec![lag(6, 0)]].concat();
        let offsets: Vec<i64> = lagging_positions(&lags).iter().map(|at| at.2).collect();
        assert_eq!(offsets, [1, 2, 3, 4, 5]);
        // In the past, in the future, only a marker, and no timestamp. The lookup of offset 5 failed.
        let found = [
            (1, Some(4_000)),
            (2, Some(99_000)),
            (3, None),
            (4, Some(-1)),
        ];
        let found = found.map(|(offset, ms)| (("t".into(), 0, offset), ms));
        let lags = with_ages(
            lags,
            &HighWatermarks::new(),
            &found.into(),
            Duration::from_secs(10),
        );
        let seconds: Vec<_> = lags.iter().map(|l| l.age.map(|a| a.as_secs())).collect();
        let expected = [Some(6), Some(6), Some(0), Some(0), None, None, Some(0)];
        assert_eq!(seconds, expected);
    }

    #[test]
    fn deleted_records_are_counted_and_exported_before_larger_lags() {
        let committed =
            [(0, 10), (0, 90), (0, -1), (1, 0)].map(|(partition, offset)| GroupOffset {
                group: "g".into(),
                topic: "t".into(),
                partition,
                offset,
            });
        let watermarks = HighWatermarks::from(
            [(0, 90, 100), (1, 0, 5000)]
                .map(|(p, low, high)| (("t".into(), p), Some(Watermarks { high, low }))),
        );
        assert_eq!(
            committed.each_ref().map(|c| c.deleted(&watermarks)),
            [80, 0, 0, 0]
        );
        let sample = OffsetSample {
            committed: committed.to_vec(),
            more: 0,
        };
        assert_eq!(lags(sample, &watermarks, 1).0, [(committed[0].clone(), 90)]);
    }
}
