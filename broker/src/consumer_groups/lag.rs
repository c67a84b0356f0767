//! Consumer lag of the groups that this broker coordinates, for the metrics.
//!
//! Lag is the partition's high watermark minus the committed offset, as in Kafka's tools. A
//! background task computes it from a bounded number of offsets; `metrics` limits the series.

use super::coordinator::Coordinator;
use super::event::Name;
use crate::metrics::{self, GroupLag, HiddenLags};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The last values stay while groups are loading, but for no more than this many rounds.
const STALE_ROUNDS_MAX: u32 = 3;

/// Committed offsets that are read at a time: some megabytes.
pub(super) const LOOKED_AT_MAX: usize = 50_000;

/// High watermarks by topic and partition; `None` if unknown. Deleted partitions have no entry.
pub type HighWatermarks = HashMap<(Name, i32), Option<i64>>;

/// Finds high watermarks anywhere in the cluster.
pub trait HighWatermarkSource: Send {
    /// Returns within a deadline, also if brokers are down.
    fn fetch(
        &mut self,
        partitions: BTreeSet<(Name, i32)>,
    ) -> impl Future<Output = HighWatermarks> + Send;
}

/// What a group has committed for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub group: Name,
    pub topic: Name,
    pub partition: i32,
    pub offset: i64,
}

/// Committed offsets, and how many more there are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Looked {
    pub committed: Vec<Committed>,
    pub more: usize,
}

fn lags(looked: Looked, watermarks: &HighWatermarks) -> (Vec<GroupLag>, HiddenLags) {
    let mut hidden = HiddenLags {
        over_limit: looked.more,
        elsewhere: 0,
    };
    let mut lags = Vec::with_capacity(looked.committed.len());
    for c in looked.committed {
        // A negative offset means that nothing is committed.
        let watermark = watermarks.get(&(c.topic.clone(), c.partition));
        let Some(watermark) = watermark.filter(|_| c.offset >= 0) else {
            continue;
        };
        let Some(end) = watermark else {
            hidden.elsewhere += 1;
            continue;
        };
        lags.push(GroupLag {
            group: c.group.to_string(),
            topic: c.topic.to_string(),
            partition: c.partition,
            // A group may commit an offset beyond the high watermark.
            records: u64::try_from(end.saturating_sub(c.offset)).unwrap_or(0),
        });
    }
    (lags, hidden)
}

/// Refreshes the lag metrics until the future is dropped.
pub async fn keep(
    coordinator: Arc<Coordinator>,
    mut source: impl HighWatermarkSource,
    shown_max: impl Fn() -> usize + Send,
) {
    let mut stale_rounds = 0;
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let read = coordinator.committed(LOOKED_AT_MAX);
        let offsets = match tokio::time::timeout(REFRESH_INTERVAL, read).await {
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
        let (lags, hidden) = lags(offsets, &watermarks);
        metrics::set_group_lags(lags, hidden, shown_max());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_high_watermark_minus_the_committed_offset() {
        let committed = |partition, offset| Committed {
            group: "g".into(),
            topic: "t".into(),
            partition,
            offset,
        };
        let looked = Looked {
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
        let watermarks = (0..4).map(|p| (("t".into(), p), (p != 1).then_some(100)));
        let (lags, hidden) = lags(looked, &watermarks.collect());
        let records: Vec<_> = lags.iter().map(|l| (l.partition, l.records)).collect();
        assert_eq!(records, [(0, 60), (2, 0)]);
        let expected = HiddenLags {
            over_limit: 3,
            elsewhere: 1,
        };
        assert_eq!(hidden, expected);
    }
}
