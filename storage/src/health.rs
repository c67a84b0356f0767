//! Whether a disk is in service, and what keeps it from freeing space or admitting writes.

use crate::error::WriteError;
use crate::vfs::Vfs;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const FAILED_REMOVALS_MAX: usize = 64;

pub(crate) type OnFatal = Box<dyn Fn(&str) + Send + Sync>;

/// See [`crate::Disk::health`]. The default is a disk on which nothing waits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskHealth {
    /// Why the last checkpoint failed.
    pub checkpoint_error: Option<String>,
    /// How long the current checkpoint has been running without a pause.
    pub checkpoint_running_for: Duration,
    /// Why a file of a dropped segment or a deleted log is still there.
    pub removal_error: Option<String>,
    /// How long a snapshot transfer has kept the files of a dropped segment.
    pub removal_deferred_for: Duration,
    /// How long writers have waited for a [saturated](crate::Disk::is_saturated) disk.
    pub saturated_for: Duration,
    /// Whether the WAL's budget is exhausted. Otherwise a saturated disk lacks memory for its tails.
    pub is_wal_full: bool,
}

/// A thread that can run out of disk space or file descriptors.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DiskWorker {
    Committer,
    Copier,
}

/// Failure and closing are permanent; a lack of space is not.
#[derive(Default)]
pub(crate) struct DiskStatus {
    failure: OnceLock<String>,
    on_fatal: Mutex<Option<OnFatal>>,
    is_closed: AtomicBool,
    lacks_space: [AtomicBool; 2],
}

impl DiskStatus {
    /// Refuses writes on a disk that failed or is closed.
    pub fn check(&self) -> Result<(), WriteError> {
        match self.poison_reason() {
            Some(reason) => Err(WriteError::Poisoned(reason)),
            None if self.is_closed() => Err(WriteError::Closed),
            None => Ok(()),
        }
    }

    pub fn poison_reason(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    pub fn is_poisoned(&self) -> bool {
        self.failure.get().is_some()
    }

    /// False if the disk had failed before.
    pub fn set_failure(&self, reason: &str) -> bool {
        self.failure.set(reason.to_owned()).is_ok()
    }

    /// Calls the observer, at most once, if the disk has failed.
    pub fn report_failure(&self) {
        if let Some(reason) = self.failure.get()
            && let Some(observer) = self.on_fatal.lock().take()
        {
            observer(reason);
        }
    }

    pub fn set_on_fatal(&self, observer: OnFatal) {
        *self.on_fatal.lock() = Some(observer);
        self.report_failure();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_closed() || self.is_poisoned()
    }

    pub fn lacks_space(&self, worker: DiskWorker) -> bool {
        self.lacks_space[worker as usize].load(Ordering::Acquire)
    }

    pub fn set_lacks_space(&self, worker: DiskWorker, lacks_space: bool) {
        self.lacks_space[worker as usize].store(lacks_space, Ordering::Release);
    }

    /// Some of what was accepted waits for free space.
    pub fn is_full(&self) -> bool {
        self.lacks_space(DiskWorker::Committer) || self.lacks_space(DiskWorker::Copier)
    }
}

/// Locked while files move to the trash, and while it is listed.
#[derive(Default)]
pub(crate) struct TrashState {
    /// An estimate of the files' size.
    pub bytes: u64,
    /// The rounds in a row that have found a file in use.
    pub busy_rounds: u32,
}

/// Files that are no longer needed and still exist.
#[derive(Default)]
pub(crate) struct PendingRemovals {
    failed: Mutex<BTreeMap<PathBuf, io::Error>>,
    /// Dropped segments that a snapshot transfer keeps, by ID, and since when.
    deferred: Mutex<BTreeMap<u64, Instant>>,
}

impl PendingRemovals {
    pub fn record_failure(&self, path: PathBuf, error: io::Error) {
        let mut failed = self.failed.lock();
        if failed.len() < FAILED_REMOVALS_MAX {
            failed.insert(path, error);
        }
    }

    pub fn first_failure(&self) -> Option<String> {
        let failed = self.failed.lock();
        let (path, error) = failed.first_key_value()?;
        Some(format!("cannot remove {}: {error}", path.display()))
    }

    /// Forgets the failures of files that have been removed since.
    pub fn forget_removed(&self, fs: &dyn Vfs) {
        let paths: Vec<PathBuf> = self.failed.lock().keys().cloned().collect();
        for removed in paths.iter().filter(|path| !fs.exists(path)) {
            self.failed.lock().remove(removed);
        }
    }

    pub fn set_deferred(&self, segment: u64, is_deferred: bool) {
        let mut deferred = self.deferred.lock();
        if is_deferred {
            deferred.insert(segment, Instant::now());
        } else {
            deferred.remove(&segment);
        }
    }

    pub fn deferred_since(&self) -> Option<Instant> {
        self.deferred.lock().values().min().copied()
    }
}
