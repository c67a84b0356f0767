//! Why a storage task cannot proceed, and when that is worth reporting.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A shorter wait is normal. It is the default limit of a transaction's timeout.
pub(super) const NORMAL_WAIT: Duration = Duration::from_secs(15 * 60);

/// How long a due log may wait for its compaction to finish.
const BACKLOG_WAIT: Duration = Duration::from_secs(2 * 3_600);

const HOUR_MS: i64 = 3_600_000;

/// Ordered by urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorageTask {
    Writes,
    Checkpoint,
    Retention,
    Compaction,
    ObjectGc,
}

impl StorageTask {
    pub fn name(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::Checkpoint => "checkpoint",
            Self::Retention => "retention",
            Self::Compaction => "compaction",
            Self::ObjectGc => "object_gc",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockageCause {
    Error,
    WalFull,
    SlowDisk,
    FutureTimestamp,
    OpenTransaction,
    Replication,
    Reader,
    RemoteStorage,
    Backlog,
}

impl BlockageCause {
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::WalFull => "wal_full",
            Self::SlowDisk => "slow_disk",
            Self::FutureTimestamp => "future_timestamp",
            Self::OpenTransaction => "open_transaction",
            Self::Replication => "replication",
            Self::Reader => "reader",
            Self::RemoteStorage => "remote_storage",
            Self::Backlog => "backlog",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blockage {
    pub cause: BlockageCause,
    pub detail: String,
    /// Set for a wait, which is reported only if the task stays at this offset.
    waits_at: Option<i64>,
}

impl Blockage {
    pub(super) fn new(cause: BlockageCause, detail: impl Into<String>) -> Self {
        Self {
            cause,
            detail: detail.into(),
            waits_at: None,
        }
    }

    pub(super) fn wait(cause: BlockageCause, offset: i64, detail: impl Into<String>) -> Self {
        Self {
            waits_at: Some(offset),
            ..Self::new(cause, detail)
        }
    }

    /// For records that end at `end_offset`. Tolerates the default of `message.timestamp.after.max.ms`.
    pub(super) fn future_timestamp(timestamp: i64, end_offset: i64, now_ms: i64) -> Option<Self> {
        let ahead_ms = timestamp.saturating_sub(now_ms);
        (ahead_ms > HOUR_MS).then(|| {
            let hours = ahead_ms / HOUR_MS;
            let detail = format!("a record before offset {end_offset} has timestamp {timestamp}, {hours} h in the future");
            Self::new(BlockageCause::FutureTimestamp, detail)
        })
    }
}

#[derive(Debug)]
struct Observation {
    blockage: Blockage,
    first_seen: Instant,
    last_seen: Instant,
}

impl Observation {
    fn is_reported(&self, now: Instant) -> bool {
        match (self.blockage.cause, self.blockage.waits_at) {
            (_, None) => true,
            // A busy cleaner makes no further observation.
            (BlockageCause::Backlog, _) => now - self.first_seen >= BACKLOG_WAIT,
            _ => self.last_seen - self.first_seen >= NORMAL_WAIT,
        }
    }
}

/// What each task found in its last round on one replica.
#[derive(Debug, Default)]
pub(super) struct Blockages(Mutex<BTreeMap<StorageTask, Observation>>);

impl Blockages {
    pub fn observe(&self, task: StorageTask, blockage: Option<Blockage>, now: Instant) {
        let mut tasks = self.0.lock();
        let (previous, Some(blockage)) = (tasks.remove(&task), blockage) else {
            return;
        };
        let (blockage, first_seen) = match previous {
            // A failure stays while its retry is pending.
            Some(old)
                if (old.blockage.cause, blockage.cause)
                    == (BlockageCause::Error, BlockageCause::Backlog) =>
            {
                (old.blockage, old.first_seen)
            }
            Some(old) if old.blockage.waits_at == blockage.waits_at => (blockage, old.first_seen),
            _ => (blockage, now),
        };
        tasks.insert(
            task,
            Observation {
                blockage,
                first_seen,
                last_seen: now,
            },
        );
    }

    pub fn reported(&self, now: Instant) -> Vec<(StorageTask, Blockage)> {
        let tasks = self.0.lock();
        let reported = tasks.iter().filter(|(_, seen)| seen.is_reported(now));
        reported
            .map(|(task, seen)| (*task, seen.blockage.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::BlockageCause::{Backlog, Error, Reader};
    use super::*;

    #[test]
    fn failures_are_reported_at_once_and_waits_when_they_last() {
        let (blockages, start) = (Blockages::default(), Instant::now());
        let wait = |cause, offset| Some(Blockage::wait(cause, offset, ""));
        for (minute, found, reported) in [
            (0, wait(Reader, 1), None),
            (20, wait(Reader, 2), None),
            (34, wait(Reader, 2), None),
            (35, wait(Reader, 2), Some(Reader)),
            (36, Some(Blockage::new(Error, "")), Some(Error)),
            (37, wait(Backlog, 2), Some(Error)),
            (38, None, None),
            (39, wait(Backlog, 2), None),
        ] {
            let now = start + Duration::from_secs(60 * minute);
            blockages.observe(StorageTask::Compaction, found, now);
            let cause = blockages.reported(now).pop().map(|(_, found)| found.cause);
            assert_eq!(cause, reported, "minute {minute}");
        }
        assert_eq!(blockages.reported(start + 2 * BACKLOG_WAIT).len(), 1);
    }
}
