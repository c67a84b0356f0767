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
use super::{Partition, Registry};
use crate::metrics;
use futures_util::future::BoxFuture;
use keys::KeyHasher;
use logd_base::blocking::run_blocking_future;
use logd_proto::Uuid;
use logd_storage::{ReadError, RewriteError};
use plan::Dirt;
use run::{Done, RunError, Task};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

/// A log that could not be compacted is tried again after this long: its damage may be repaired by then.
const SET_ASIDE: Duration = Duration::from_secs(600);

/// A live follower that still lacks these entries after this long is sent files.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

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
    pub every: Duration,
    /// Memory for the keys of one log.
    pub map_bytes: usize,
    /// The limit on reads and writes together, or 0 for none.
    pub bytes_per_second: u64,
    /// These must stay secret, or a client could choose keys that collide.
    pub hash_seeds: [u64; 2],
}

/// Runs compaction rounds until it is dropped. If the settings change during a run, the run ends
/// and keeps its progress, and the next one uses the new settings.
pub fn keep(
    registry: Arc<Registry>,
    mut settings: watch::Receiver<Settings>,
    clock: Clock,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut aside: HashMap<Key, Instant> = HashMap::new();
        let mut waiting: HashMap<Key, Instant> = HashMap::new();
        loop {
            wait_for_round(&mut settings).await;
            let now = Instant::now();
            aside.retain(|_, until| *until > now);
            for (partition, dirt) in due(&registry, &mut waiting, clock()) {
                let key = key_of(&partition);
                if aside.contains_key(&key) || !registry.holds(&partition) {
                    continue;
                }
                match compact(&registry, &partition, dirt, &settings, clock()).await {
                    Ok(_) => observe(&partition, None),
                    Err(RunError::Stopped) => {}
                    // Deleted meanwhile.
                    Err(_) if !registry.holds(&partition) => {}
                    Err(error) => {
                        metrics::compaction_failed();
                        warn!(topic = partition.topic(), partition = partition.index(), %error, "compaction put off");
                        let blockage = Blockage::new(BlockageCause::Error, error.to_string());
                        observe(&partition, Some(blockage));
                        aside.insert(key, now + SET_ASIDE);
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
    let begun = Instant::now();
    loop {
        let due = begun + settings.borrow_and_update().every;
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(due) => return,
            Ok(()) = settings.changed() => {}
        }
    }
}

type Key = (Uuid, i32);

fn key_of(partition: &Partition) -> Key {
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
fn due(
    registry: &Registry,
    waiting: &mut HashMap<Key, Instant>,
    now_ms: i64,
) -> Vec<(Arc<Partition>, Dirt)> {
    let all = registry.all();
    let keys: HashSet<Key> = all.iter().map(|p| key_of(p)).collect();
    waiting.retain(|key, _| keys.contains(key));
    let mut plan = |cleaner: &LogCleaner, key| {
        let own = cleaner.dirt(WaitFor::Nobody, now_ms)?;
        if !own.due {
            waiting.remove(&key);
            return Some(own);
        }
        let of_all = cleaner.dirt(WaitFor::Live, now_ms);
        if of_all.is_some_and(|dirt| dirt.due) {
            waiting.remove(&key);
            return of_all;
        }
        let since = waiting.entry(key).or_insert_with(Instant::now);
        let late = since.elapsed() > WAIT_MAX;
        if late { Some(own) } else { of_all }
    };
    let dirty = all.into_iter().filter_map(|partition| {
        let cleaner = partition.cleaner();
        let dirt = plan(&cleaner, key_of(&partition));
        let diagnose = |rules| diagnosis::diagnose(&cleaner.replica, &rules, dirt, now_ms);
        observe(&partition, cleaner.rules().and_then(diagnose));
        Some((partition, dirt?))
    });
    let mut dirty: Vec<_> = dirty.collect();
    let ratios = dirty.iter().map(|(_, dirt)| dirt.ratio);
    metrics::set_dirty_ratio(ratios.fold(0.0, f64::max));
    dirty.retain(|(_, dirt)| dirt.due);
    dirty.sort_by(|(_, a), (_, b)| b.ratio.total_cmp(&a.ratio));
    dirty
}

async fn compact(
    registry: &Arc<Registry>,
    partition: &Arc<Partition>,
    dirt: Dirt,
    settings: &watch::Receiver<Settings>,
    now_ms: i64,
) -> Result<Done, RunError> {
    metrics::compaction_begun();
    let _busy = metrics::BusyGuard::new(metrics::Worker::Compaction);
    partition.cleaner().move_snapshot(dirt.to).await?;
    let (registry, partition, settings) = (registry.clone(), partition.clone(), settings.clone());
    let work = async move {
        let begun_with = *settings.borrow();
        let wanted = || {
            // A replay may have begun since the run was planned.
            let is_replayed = partition.cursors().compaction_limit() >= dirt.to;
            is_replayed && *settings.borrow() == begun_with && registry.holds(&partition)
        };
        partition
            .cleaner()
            .compact(dirt, begun_with, now_ms, &wanted)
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
    fn rules(&self) -> Option<plan::Rules> {
        let rules = self.replica.config().compaction_rules()?;
        Some(plan::Rules {
            dirty_ratio_min: rules.dirty_ratio_min,
            lag_min_ms: rules.lag_min_ms,
            lag_max_ms: rules.lag_max_ms,
        })
    }

    /// The range that can be compacted, if the topic is compacted.
    fn dirt(&self, wait_for: WaitFor, now_ms: i64) -> Option<Dirt> {
        let rules = self.rules()?;
        // Records in the bucket would outlive their tombstones.
        if self.replica.progress.has_remote_tier() {
            return None;
        }
        let bounds = self.replica.log.bounds();
        let limits = plan::Limits {
            // An open transaction may still be aborted.
            offset: (self.replica.offsets().last_stable)
                .min(self.replica.progress.cursors.compaction_limit()),
            index: self
                .index_of_all(wait_for)
                .max(bounds.purged.map_or(0, |p| p.index)),
        };
        plan::dirt(&self.replica.log.segments(), &limits, &rules, now_ms)
    }

    /// The last entry that is applied here and that every live member has. A dead one may have to
    /// copy files.
    fn index_of_all(&self, wait_for: WaitFor) -> u64 {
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
        self.index_of_all(WaitFor::Live)
    }

    /// Moves the snapshot up to an offset that is the end of a segment, and waits until it is there.
    async fn move_snapshot(&self, upto: i64) -> Result<(), RunError> {
        self.replica.progress.clean_up_to(upto);
        let settled = || {
            let base = self.replica.log.base_segments();
            // Segments below the log start offset are deleted when they leave the Raft log, and never reach the base.
            base.last().is_some_and(|s| s.info().next_offset >= upto)
                || self.replica.log.bounds().start_offset >= upto
        };
        let moves = async {
            while !settled() {
                let asked = self.replica.raft.compact().await;
                asked.map_err(|e| RunError::Unsettled(e.to_string()))?;
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
            Ok(())
        };
        let moved = tokio::time::timeout(SNAPSHOT_TIMEOUT, moves).await;
        moved.unwrap_or_else(|_| {
            let why = format!(
                "not within {SNAPSHOT_TIMEOUT:?}: {}",
                self.replica.raft.cut()
            );
            Err(RunError::Unsettled(why))
        })
    }

    /// Finds the aborted transactions of a dirty range. If they do not fit into `map_bytes`,
    /// shortens the range to an earlier segment boundary. Returns the range's end too.
    async fn aborted_in(
        &self,
        dirt: &Dirt,
        map_bytes: usize,
    ) -> Result<(i64, AbortedRanges), RunError> {
        let segments = self.replica.log.segments();
        let mut to = dirt.to;
        loop {
            let aborted = self
                .reader
                .aborted_between(dirt.from, to, map_bytes / ABORTED_BYTES);
            let aborted = aborted.await;
            if let Some(aborted) = aborted.map_err(|e| RunError::Markers(e.to_string()))? {
                return Ok((to, aborted));
            }
            let ends = segments.iter().map(|s| s.next_offset);
            let ends: Vec<i64> = ends
                .filter(|end| (dirt.from + 1..to).contains(end))
                .collect();
            let half = ends.get(ends.len() / 2);
            to = *half.ok_or(RunError::NoRoom(dirt.from))?;
        }
    }

    /// Compacts the log once, while `should_continue` returns true. Blocks on the disk.
    ///
    /// A run whose segments are deleted under it counts as stopped, not as failed: the next round plans it again.
    async fn compact(
        &self,
        dirt: Dirt,
        settings: Settings,
        now_ms: i64,
        wanted: Wanted<'_>,
    ) -> Result<Done, RunError> {
        let start = self.replica.log.bounds().start_offset;
        if start >= dirt.to {
            return Ok(Done::default());
        }
        let dirt = Dirt {
            from: dirt.from.max(start),
            ..dirt
        };
        match self.compact_range(dirt, settings, now_ms, wanted).await {
            Err(RunError::Rewrite(RewriteError::Changed)) => Err(RunError::Stopped),
            Err(RunError::Read(ReadError::Moved { .. }) | RunError::Markers(_))
                if self.replica.log.bounds().start_offset > start || !wanted() =>
            {
                Err(RunError::Stopped)
            }
            outcome => outcome,
        }
    }

    async fn compact_range(
        &self,
        dirt: Dirt,
        settings: Settings,
        now_ms: i64,
        wanted: Wanted<'_>,
    ) -> Result<Done, RunError> {
        let config = self.replica.config();
        let begun = Instant::now();
        let pace = Pace::new(settings.bytes_per_second);
        let (to, aborted) = self.aborted_in(&dirt, settings.map_bytes).await?;
        let pace = |bytes| -> BoxFuture<'_, bool> { Box::pin(pace.take(bytes, wanted)) };
        let task = Task {
            log: &self.replica.log,
            from: dirt.from,
            to,
            segment_bytes: u64::from(config.log_options().segment_bytes),
            map_bytes: settings.map_bytes,
            hasher: KeyHasher(settings.hash_seeds),
            now_ms,
            horizon_ms: now_ms.saturating_add(config.delete_retention_ms()),
            remembered: &|| self.replica.raft.with_owner(|r| r.producers().remembered()),
            aborted: &aborted,
            pace: &pace,
            wanted,
        };
        let mut done = Done::default();
        let outcome = task.run(&mut done).await;
        metrics::compacted(metrics::Compacted {
            bytes_read: done.bytes_read,
            bytes_written: done.bytes_written,
            kept: done.kept,
            removed: done.removed,
        });
        info!(
            topic = self.replica.topic,
            partition = self.replica.index,
            from = dirt.from,
            to,
            ?done,
            took = ?begun.elapsed(),
            whole = outcome.is_ok(),
            "compacted"
        );
        outcome.map(|()| done)
    }
}

/// Returns false when the work should stop.
type Wanted<'a> = &'a (dyn Fn() -> bool + Send + Sync);

/// The longest sleep between two checks of whether the work should stop.
const NAP: Duration = Duration::from_millis(200);

/// Limits the bytes per second of a rewrite by sleeping.
struct Pace {
    bytes_per_second: u64,
    begun: Instant,
    bytes: AtomicU64,
}

impl Pace {
    fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            begun: Instant::now(),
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

    async fn take(&self, bytes: u64, wanted: Wanted<'_>) -> bool {
        let due = self.due_at(bytes);
        loop {
            if !wanted() {
                return false;
            }
            match due.checked_sub(self.begun.elapsed()) {
                None | Some(Duration::ZERO) => return true,
                Some(left) => tokio::time::sleep(left.min(NAP)).await,
            }
        }
    }
}
