//! Log compaction, which keeps the last record of each key. This file schedules it: which log is
//! next, and how fast it runs.
//!
//! One log is compacted at a time, the dirtiest first, on a blocking thread and within a rate
//! limit. Each replica compacts its own sealed segments below the high watermark. It never compacts
//! the segment with the newest records, or one that a coordinator has yet to replay.
//!
//! The Raft snapshot first moves past those segments, so that they leave the Raft log: a replica
//! that lacks them receives files, never a compacted entry. That is why a leader waits for a while
//! if a live follower still lacks some of the entries.
//!
//! If a log's compaction fails, it is reported and retried later, and the other logs continue.
//! `run` compacts one log, and `filter` decides which records of a batch are kept.

#[cfg(test)]
mod deletion_tests;
mod diagnosis;
mod filter;
mod garbage;
mod keys;
mod plan;
mod run;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod transactions_tests;

pub use garbage::{GarbageError, GarbageSurvey, IsGarbage};

use super::blockage::{Blockage, BlockageCause, StorageTask};
use super::lease::LeaderLease;
use super::read::{AbortedRanges, LogReader};
use super::replica::LocalReplica;
use super::state::Clock;
use super::{Partition, PartitionRegistry};
use crate::metrics;
use futures_util::future::BoxFuture;
use keys::KeyHasher;
use logd_base::blocking::run_blocking_future;
use logd_proto::Uuid;
use logd_storage::{ReadError, RewriteError};
use plan::DirtyRange;
use run::{CompactionRun, CompactionStats, RunError};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

/// A log that could not be compacted is tried again after this long: its damage may be repaired by then.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// A live follower that still lacks these entries after this long is sent files.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Memory for one aborted transaction, or for one producer, while a log is compacted.
const ABORTED_BYTES: usize = 64;

/// How long the snapshot may take to move past what is to be compacted, and how often that is
/// checked.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The settings of compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The interval between checks for logs that are due.
    pub interval: Duration,
    /// Memory for the keys of one log.
    pub map_bytes: usize,
    /// The limit on reads and writes together, or 0 for none.
    pub bytes_per_second: u64,
    /// These must stay secret, or a client could choose keys that collide.
    pub hash_seeds: [u64; 2],
}

/// Runs compaction rounds until it is dropped. If the settings change during a run, the run ends
/// and keeps its progress, and the next one uses the new settings.
pub fn run_periodically(
    registry: Arc<PartitionRegistry>,
    mut settings: watch::Receiver<Settings>,
    clock: Clock,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut retry_at: HashMap<PartitionKey, Instant> = HashMap::new();
        let mut waiting: HashMap<PartitionKey, Instant> = HashMap::new();
        loop {
            wait_for_round(&mut settings).await;
            let now = Instant::now();
            retry_at.retain(|_, until| *until > now);
            for (partition, range) in due_partitions(&registry, &mut waiting, clock()) {
                let key = key_of(&partition);
                if retry_at.contains_key(&key) || !registry.holds(&partition) {
                    continue;
                }
                match compact(&registry, &partition, range, &settings, clock()).await {
                    Ok(_) => observe(&partition, None),
                    Err(RunError::Stopped) => {}
                    // Deleted meanwhile.
                    Err(_) if !registry.holds(&partition) => {}
                    Err(error) => {
                        metrics::compaction_failed();
                        warn!(topic = partition.topic(), partition = partition.index(), %error, "compaction put off");
                        let blockage = Blockage::new(BlockageCause::Error, error.to_string());
                        observe(&partition, Some(blockage));
                        retry_at.insert(key, now + RETRY_DELAY);
                    }
                }
            }
        }
    })
}

fn observe(partition: &Partition, blockage: Option<Blockage>) {
    let blockages = &partition.replica.blockages;
    blockages.observe(StorageTask::Compaction, blockage, Instant::now());
}

async fn wait_for_round(settings: &mut watch::Receiver<Settings>) {
    let started = Instant::now();
    loop {
        let due = started + settings.borrow_and_update().interval;
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(due) => return,
            Ok(()) = settings.changed() => {}
        }
    }
}

type PartitionKey = (Uuid, i32);

fn key_of(partition: &Partition) -> PartitionKey {
    (partition.topic_id(), partition.index())
}

/// Which members must have an entry before it leaves the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitFor {
    /// All live members, because they can still be sent the entries.
    Live,
    Nobody,
}

/// The partitions that are due for compaction with their dirty ranges, the dirtiest first.
/// `waiting` records since when each log has waited for a follower.
fn due_partitions(
    registry: &PartitionRegistry,
    waiting: &mut HashMap<PartitionKey, Instant>,
    now_ms: i64,
) -> Vec<(Arc<Partition>, DirtyRange)> {
    let all = registry.all();
    let keys: HashSet<PartitionKey> = all.iter().map(|p| key_of(p)).collect();
    waiting.retain(|key, _| keys.contains(key));
    let mut plan = |cleaner: &LogCleaner, key| {
        let own = cleaner.dirty_range(WaitFor::Nobody, now_ms)?;
        if !own.due {
            waiting.remove(&key);
            return Some(own);
        }
        let replicated = cleaner.dirty_range(WaitFor::Live, now_ms);
        if replicated.is_some_and(|range| range.due) {
            waiting.remove(&key);
            return replicated;
        }
        let since = waiting.entry(key).or_insert_with(Instant::now);
        let late = since.elapsed() > FOLLOWER_WAIT_MAX;
        if late { Some(own) } else { replicated }
    };
    let dirty = all.into_iter().filter_map(|partition| {
        let cleaner = partition.cleaner();
        let range = plan(&cleaner, key_of(&partition));
        let diagnose = |rules| diagnosis::diagnose(&cleaner.replica, &rules, range, now_ms);
        observe(&partition, cleaner.rules().and_then(diagnose));
        Some((partition, range?))
    });
    let mut dirty: Vec<_> = dirty.collect();
    let ratios = dirty.iter().map(|(_, range)| range.ratio);
    metrics::set_dirty_ratio(ratios.fold(0.0, f64::max));
    dirty.retain(|(_, range)| range.due);
    dirty.sort_by(|(_, a), (_, b)| b.ratio.total_cmp(&a.ratio));
    dirty
}

async fn compact(
    registry: &Arc<PartitionRegistry>,
    partition: &Arc<Partition>,
    range: DirtyRange,
    settings: &watch::Receiver<Settings>,
    now_ms: i64,
) -> Result<CompactionStats, RunError> {
    metrics::compaction_begun();
    let _busy = metrics::BusyGuard::new(metrics::Worker::Compaction);
    partition.cleaner().move_snapshot(range.to).await?;
    let (registry, partition, settings) = (registry.clone(), partition.clone(), settings.clone());
    let work = async move {
        let initial_settings = *settings.borrow();
        let should_continue = || {
            // A replay may have begun since the run was planned.
            let is_replayed = partition.cursors().compaction_limit() >= range.to;
            is_replayed && *settings.borrow() == initial_settings && registry.holds(&partition)
        };
        partition
            .cleaner()
            .compact(range, initial_settings, now_ms, &should_continue)
            .await
    };
    let outcome = run_blocking_future(work).await;
    // A panic has been logged already.
    outcome.unwrap_or(Err(RunError::Stopped))
}

/// Rewrites the sealed segments of one replica.
#[derive(Clone)]
pub struct LogCleaner {
    pub(super) replica: Arc<LocalReplica>,
    pub(super) lease: LeaderLease,
    pub(super) reader: Arc<LogReader>,
}

impl LogCleaner {
    fn rules(&self) -> Option<plan::CleanerRules> {
        let rules = self.replica.config().compaction_rules()?;
        Some(plan::CleanerRules {
            dirty_ratio_min: rules.dirty_ratio_min,
            lag_min_ms: rules.lag_min_ms,
            lag_max_ms: rules.lag_max_ms,
        })
    }

    /// The range that can be compacted, if the topic is compacted.
    fn dirty_range(&self, wait_for: WaitFor, now_ms: i64) -> Option<DirtyRange> {
        let rules = self.rules()?;
        // Records in the bucket would outlive their tombstones.
        if self.replica.progress.has_remote_tier() {
            return None;
        }
        let bounds = self.replica.log.bounds();
        let limits = plan::CleanerLimits {
            // An open transaction may still be aborted.
            offset: (self.replica.offsets().last_stable)
                .min(self.replica.progress.cursors.compaction_limit()),
            index: self
                .replicated_index_for(wait_for)
                .max(bounds.purged.map_or(0, |p| p.index)),
        };
        plan::dirty_range(&self.replica.log.segments(), &limits, &rules, now_ms)
    }

    /// The last entry that is applied here and that every live member has. A dead one may have to
    /// copy files.
    fn replicated_index_for(&self, wait_for: WaitFor) -> u64 {
        let members = self.replica.raft.members();
        if wait_for == WaitFor::Nobody {
            return members.applied;
        }
        let alive = |disk: &&u64| **disk != self.replica.id && self.lease.reaches(**disk);
        let others = members.voters.iter().chain(&members.learners).filter(alive);
        let matched = others.filter_map(|disk| members.matched.get(disk));
        matched.copied().fold(members.applied, u64::min)
    }

    /// The last entry that can leave the Raft log without forcing a snapshot on a live member.
    pub fn replicated_index(&self) -> u64 {
        self.replicated_index_for(WaitFor::Live)
    }

    /// Moves the snapshot up to an offset that is the end of a segment, and waits until it is there.
    async fn move_snapshot(&self, upto: i64) -> Result<(), RunError> {
        self.replica.progress.clean_up_to(upto);
        let has_moved = || {
            let base = self.replica.log.base_segments();
            // Segments below the log start offset are deleted when they leave the Raft log, and never reach the base.
            base.last().is_some_and(|s| s.info().next_offset >= upto)
                || self.replica.log.bounds().start_offset >= upto
        };
        let moves = async {
            while !has_moved() {
                let requested = self.replica.raft.compact().await;
                requested.map_err(|e| RunError::SnapshotNotMoved(e.to_string()))?;
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
            Ok(())
        };
        let moved = tokio::time::timeout(SNAPSHOT_TIMEOUT, moves).await;
        moved.unwrap_or_else(|_| {
            let why = format!(
                "not within {SNAPSHOT_TIMEOUT:?}: {}",
                self.replica.raft.describe_snapshot_progress()
            );
            Err(RunError::SnapshotNotMoved(why))
        })
    }

    /// Finds the aborted transactions of a dirty range. If they do not fit into `map_bytes`,
    /// shortens the range to an earlier segment boundary. Returns the range's end too.
    async fn aborted_in(
        &self,
        range: &DirtyRange,
        map_bytes: usize,
    ) -> Result<(i64, AbortedRanges), RunError> {
        let segments = self.replica.log.segments();
        let mut to = range.to;
        loop {
            let aborted = self
                .reader
                .aborted_between(range.from, to, map_bytes / ABORTED_BYTES);
            let aborted = aborted.await;
            if let Some(aborted) = aborted.map_err(|e| RunError::Markers(e.to_string()))? {
                return Ok((to, aborted));
            }
            let ends = segments.iter().map(|s| s.next_offset);
            let ends: Vec<i64> = ends
                .filter(|end| (range.from + 1..to).contains(end))
                .collect();
            let half = ends.get(ends.len() / 2);
            to = *half.ok_or(RunError::KeyMapTooSmall(range.from))?;
        }
    }

    /// Compacts the log once, while `should_continue` returns true. Blocks on the disk.
    ///
    /// A run whose segments are deleted under it counts as stopped, not as failed: the next round plans it again.
    async fn compact(
        &self,
        range: DirtyRange,
        settings: Settings,
        now_ms: i64,
        should_continue: ShouldContinue<'_>,
    ) -> Result<CompactionStats, RunError> {
        let start = self.replica.log.bounds().start_offset;
        if start >= range.to {
            return Ok(CompactionStats::default());
        }
        let range = DirtyRange {
            from: range.from.max(start),
            ..range
        };
        match self
            .compact_range(range, settings, now_ms, should_continue)
            .await
        {
            Err(RunError::Rewrite(RewriteError::Changed)) => Err(RunError::Stopped),
            Err(RunError::Read(ReadError::Moved { .. }) | RunError::Markers(_))
                if self.replica.log.bounds().start_offset > start || !should_continue() =>
            {
                Err(RunError::Stopped)
            }
            outcome => outcome,
        }
    }

    async fn compact_range(
        &self,
        range: DirtyRange,
        settings: Settings,
        now_ms: i64,
        should_continue: ShouldContinue<'_>,
    ) -> Result<CompactionStats, RunError> {
        let config = self.replica.config();
        let started = Instant::now();
        let pace = RateLimiter::new(settings.bytes_per_second);
        let (to, aborted) = self.aborted_in(&range, settings.map_bytes).await?;
        let pace =
            |bytes| -> BoxFuture<'_, bool> { Box::pin(pace.acquire(bytes, should_continue)) };
        let task = CompactionRun {
            log: &self.replica.log,
            from: range.from,
            to,
            segment_bytes: u64::from(config.log_options().segment_bytes),
            map_bytes: settings.map_bytes,
            hasher: KeyHasher(settings.hash_seeds),
            now_ms,
            horizon_ms: now_ms.saturating_add(config.delete_retention_ms()),
            producer_batches: &|| {
                self.replica
                    .raft
                    .with_state(|r| r.producers().remembered_offsets())
            },
            aborted: &aborted,
            pace: &pace,
            should_continue,
        };
        let mut stats = CompactionStats::default();
        let outcome = task.run(&mut stats).await;
        metrics::compacted(metrics::Compacted {
            bytes_read: stats.bytes_read,
            bytes_written: stats.bytes_written,
            kept: stats.kept,
            removed: stats.removed,
        });
        info!(
            topic = self.replica.topic,
            partition = self.replica.index,
            from = range.from,
            to,
            done = ?stats,
            took = ?started.elapsed(),
            whole = outcome.is_ok(),
            "compacted"
        );
        outcome.map(|()| stats)
    }
}

/// Returns false when the work should stop.
type ShouldContinue<'a> = &'a (dyn Fn() -> bool + Send + Sync);

/// The longest sleep between two checks of whether the work should stop.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// Limits the bytes per second of a rewrite by sleeping.
struct RateLimiter {
    bytes_per_second: u64,
    started: Instant,
    bytes: AtomicU64,
}

impl RateLimiter {
    fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            started: Instant::now(),
            bytes: AtomicU64::new(0),
        }
    }

    /// Adds `bytes` to the total, and returns the time after the start at which they may be
    /// processed.
    fn due_at(&self, bytes: u64) -> Duration {
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        match self.bytes_per_second {
            0 => Duration::ZERO,
            rate => Duration::from_secs_f64(total as f64 / rate as f64),
        }
    }

    async fn acquire(&self, bytes: u64, should_continue: ShouldContinue<'_>) -> bool {
        let due = self.due_at(bytes);
        loop {
            if !should_continue() {
                return false;
            }
            match due.checked_sub(self.started.elapsed()) {
                None | Some(Duration::ZERO) => return true,
                Some(left) => tokio::time::sleep(left.min(SLEEP_MAX)).await,
            }
        }
    }
}
