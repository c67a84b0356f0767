//! What this broker knows about one link, in memory. The only durable progress is each log's end offset.

use crate::error::MirrorError;
use crate::source::{PartitionName, SourceLeader};
use logd_base::backoff::Backoff;
use logd_cluster::MirrorLoss;
use logd_proto::Uuid;
use logd_proto::completeness::mirror::ObstacleKind;
use logd_proto::rpc::mirror::{Finding, GroupStatus, PartitionStatus};
use logd_replication::partition::Partition;
use logd_replication::raft::Throttle;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(3);

/// An idle source answers a fetch only after its maximum wait, which is no lag.
const FRESH_MS: i64 = 1_500;

pub struct Link {
    pub name: String,
    pub source_cluster: String,
    pub throttle: Throttle,
    /// Those that this broker leads and that are not promoted. Only the supervisor replaces the map.
    pub partitions: Mutex<Arc<BTreeMap<PartitionName, Arc<MirrorPartition>>>>,
    /// Empty unless this broker is the controller.
    pub topic_report: Mutex<TopicReport>,
    pub offset_report: Mutex<OffsetReport>,
    /// By topic: the losses that are not in the metadata yet.
    pub unsaved_losses: Mutex<BTreeMap<Uuid, Vec<MirrorLoss>>>,
    pub key_comparison_error: Mutex<Option<String>>,
    /// On the controller: the kind of each obstacle in the whole cluster.
    pub obstacles: Mutex<Vec<ObstacleKind>>,
    /// These three are since the last sample of the metrics.
    pub copied_bytes: AtomicU64,
    pub missed_records: AtomicU64,
    pub refused_records: AtomicU64,
}

#[derive(Debug, Clone, Default)]
pub struct TopicReport {
    /// False until a round has ended.
    pub is_known: bool,
    /// One of the source's brokers did not respond.
    pub is_unconfirmed: bool,
    pub findings: Vec<Finding>,
    pub errors: Vec<String>,
    pub stranded_records: BTreeMap<String, i64>,
}

#[derive(Debug, Clone, Default)]
pub struct OffsetReport {
    pub groups: Vec<GroupStatus>,
    pub findings: Vec<Finding>,
    pub error: Option<String>,
    pub copied_at: Option<Instant>,
}

impl Link {
    pub fn new(name: &str, source_cluster: &str) -> Self {
        Self {
            name: name.to_owned(),
            source_cluster: source_cluster.to_owned(),
            throttle: Throttle::new(0),
            partitions: Mutex::default(),
            topic_report: Mutex::default(),
            offset_report: Mutex::default(),
            copied_bytes: AtomicU64::default(),
            missed_records: AtomicU64::default(),
            refused_records: AtomicU64::default(),
            unsaved_losses: Mutex::default(),
            key_comparison_error: Mutex::default(),
            obstacles: Mutex::default(),
        }
    }

    pub fn partitions(&self) -> Arc<BTreeMap<PartitionName, Arc<MirrorPartition>>> {
        self.partitions.lock().clone()
    }
}

/// A mirror partition during one leader epoch of this broker.
pub struct MirrorPartition {
    pub local: Arc<Partition>,
    pub term: u64,
    pub leader_since_ms: i64,
    pub source_id: Uuid,
    pub created_ms: i64,
    /// Higher leader epochs are this cluster's.
    pub source_epoch_max: i32,
    pub progress: Mutex<FetchProgress>,
}

impl MirrorPartition {
    /// The fields that only the fetcher knows.
    pub fn status(&self, now_ms: i64) -> PartitionStatus {
        let (end, progress) = (self.local.mirror().end_offset(), self.progress.lock());
        let observed = progress.observed;
        let is_current =
            observed.is_some_and(|at| at.source_end <= end && now_ms - at.ms < FRESH_MS);
        let complete_ms = progress.complete_ms.unwrap_or(self.leader_since_ms);
        PartitionStatus {
            source_end_offset: observed.map(|at| at.source_end.max(end)),
            lag_ms: if is_current {
                0
            } else {
                (now_ms - complete_ms).max(0)
            },
            quiet_ms: observed.map_or(0, |at| at.ms - progress.moved_ms),
            error: progress
                .error
                .as_ref()
                .map(MirrorError::to_string)
                .unwrap_or_default(),
            ..PartitionStatus::default()
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Observation {
    source_end: i64,
    ms: i64,
}

#[derive(Debug, Default)]
pub struct FetchProgress {
    /// False while the topic is paused or has failed.
    pub is_enabled: bool,
    /// Set by the router, and cleared by any failure.
    pub route: Option<SourceLeader>,
    pub error: Option<MirrorError>,
    /// The source's records from here on must be copied. If the metadata lacks it, the first contact sets it.
    pub first_offset: Option<i64>,
    /// The mirror has everything that the source had at this time.
    pub complete_ms: Option<i64>,
    /// `None` until a fetch fails.
    backoff: Option<Backoff>,
    retry_at: Option<Instant>,
    observed: Option<Observation>,
    /// An observation that the mirror has not reached yet.
    target: Option<Observation>,
    moved_ms: i64,
}

impl FetchProgress {
    pub fn has_diverged(&self) -> bool {
        matches!(self.error, Some(MirrorError::Diverged(_)))
    }

    pub fn may_fetch(&self, now: Instant) -> bool {
        self.is_enabled && !self.has_diverged() && self.retry_at <= Some(now)
    }

    pub fn on_failure(&mut self, error: MirrorError) {
        self.route = None;
        let backoff = self
            .backoff
            .get_or_insert(Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
        self.retry_at = Some(Instant::now() + backoff.advance());
        if !self.has_diverged() {
            self.error = Some(error);
        }
    }

    /// Records the source's high watermark; `None` if it is unchanged.
    pub fn observe(&mut self, source_end: Option<i64>, ms: i64) {
        let previous = self.observed.map(|at| at.source_end);
        let Some(source_end) = source_end.or(previous) else {
            return;
        };
        if previous != Some(source_end) {
            self.moved_ms = ms;
        }
        self.observed = Some(Observation { source_end, ms });
        self.target = self.target.or(self.observed);
    }

    /// The offsets that are lost if the mirror ends at `end`, and the source starts at `source_start`.
    pub fn missed_offsets(&mut self, end: i64, source_start: i64) -> Range<i64> {
        let first = *self
            .first_offset
            .get_or_insert(if end == 0 { source_start } else { 0 });
        end.max(first)..source_start
    }

    /// Whether a mirror that ends here has everything that was observed.
    pub fn is_caught_up(&self, end: i64) -> bool {
        self.observed.is_some_and(|at| at.source_end <= end)
    }

    /// The mirror is committed up to `end`.
    pub fn on_success(&mut self, end: i64) {
        for reached in [self.target, self.observed]
            .into_iter()
            .flatten()
            .filter(|at| at.source_end <= end)
        {
            (self.complete_ms, self.target) = (self.complete_ms.max(Some(reached.ms)), None);
        }
        if !self.has_diverged() {
            (self.error, self.backoff) = (None, None);
        }
    }

    /// The source got everything that the mirror lacks after the mirror's last batch.
    pub fn on_last_timestamp(&mut self, timestamp: i64, now_ms: i64) {
        if (0..=now_ms).contains(&timestamp) {
            self.complete_ms = self.complete_ms.max(Some(timestamp));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_source_deleted_before_the_link_is_not_missed() {
        let starting_at = |first_offset| FetchProgress {
            first_offset,
            ..FetchProgress::default()
        };
        assert_eq!(starting_at(Some(10)).missed_offsets(0, 60), 10..60);
        assert_eq!(starting_at(None).missed_offsets(5, 60), 5..60);
        assert!(starting_at(None).missed_offsets(0, 60).is_empty());
        let mut seen_empty = starting_at(None);
        assert!(seen_empty.missed_offsets(0, 0).is_empty());
        assert_eq!(seen_empty.missed_offsets(0, 60), 0..60);
    }

    #[test]
    fn a_mirror_that_is_always_behind_still_advances_in_time() {
        let mut progress = FetchProgress::default();
        for second in 1..=10 {
            progress.observe(Some(second * 100), second * 1_000);
            progress.on_success(second * 100 - 50);
        }
        assert_eq!(progress.complete_ms, Some(9_000));
    }

    #[test]
    fn a_divergence_outlasts_later_results() {
        let mut progress = FetchProgress {
            is_enabled: true,
            ..FetchProgress::default()
        };
        progress.on_failure(MirrorError::Diverged("truncated".into()));
        progress.on_failure(MirrorError::missing());
        progress.on_success(0);
        assert!(!progress.may_fetch(Instant::now() + 2 * BACKOFF_MAX));
    }
}
