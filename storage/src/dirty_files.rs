//! The segments and directories that were written since their last sync. A failed sync is never retried.

use crate::error::CheckpointError;
use crate::scheduler::DiskScheduler;
use crate::segment::SegmentFile;
use crate::vfs::{FileSystemSync, Vfs, is_shortage};
use crate::{DiskOptions, LogKey, Pump};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Concurrent segment syncs: enough to keep a disk busy, and few enough not to crowd out other I/O.
const SYNC_THREADS: usize = 4;

/// With at least this many dirty segments, one `syncfs` replaces their two syncs each.
const SYNCFS_SEGMENTS_MIN: usize = 256;

type SyncResult = Result<(), (PathBuf, io::Error)>;

pub(crate) struct DirtyFiles {
    fs: Arc<dyn Vfs>,
    logs_dir: PathBuf,
    /// Opened before the first write, so that it sees every writeback error.
    file_system: Option<Box<dyn FileSystemSync>>,
    options: DiskOptions,
    segments: Mutex<Vec<Arc<SegmentFile>>>,
    /// How many segments the running sync has taken.
    syncing: AtomicUsize,
    /// Logs whose directory has entries that are not synced.
    dirs: Mutex<BTreeSet<LogKey>>,
    /// Why a sync failed. Locked during a sync, so that the next caller also waits for the files which that one took.
    failure: Mutex<Option<String>>,
}

impl DirtyFiles {
    pub fn new(fs: Arc<dyn Vfs>, root: &Path, options: &DiskOptions, syncfs: bool) -> Self {
        let logs_dir = root.join("logs");
        Self {
            file_system: syncfs.then(|| fs.open_file_system(&logs_dir)).flatten(),
            fs,
            logs_dir,
            options: options.clone(),
            segments: Mutex::default(),
            syncing: AtomicUsize::new(0),
            dirs: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    pub fn has_syncfs(&self) -> bool {
        self.file_system.is_some()
    }

    pub fn add_segment(&self, segment: Arc<SegmentFile>) {
        self.segments.lock().push(segment);
    }

    pub fn add_dir(&self, key: LogKey) {
        self.dirs.lock().insert(key);
    }

    /// Dropped segments need no sync, and their open files would keep their space.
    pub fn forget_dropped(&self) {
        self.segments.lock().retain(|segment| !segment.is_dropped());
    }

    /// Without `syncfs`, dirty segments stay open, so they are synced when they reach half the limit.
    pub fn is_sync_due(&self) -> bool {
        !self.has_syncfs() && self.segments.lock().len() * 2 >= self.options.open_segments_max
    }

    /// Whether the copier must wait for a sync. If dirty segments took every descriptor, a checkpoint would wait forever
    /// for the next copy.
    pub fn holds_too_many_descriptors(&self) -> bool {
        if self.has_syncfs() {
            return false;
        }
        let limit = self.options.open_segments_max;
        let unavailable = self.syncing.load(Ordering::Relaxed).max(limit / 4);
        self.segments.lock().len() + unavailable >= limit
    }

    /// The open segments with writes whose writeback has not been started.
    pub fn awaiting_writeback(&self) -> Vec<Arc<SegmentFile>> {
        let mut segments = self.segments.lock().clone();
        segments.retain(|segment| segment.awaits_writeback());
        segments
    }

    /// Starts to write segments back ahead of their sync. Calls `poison` on an error, which is final.
    pub fn start_writeback(
        &self,
        segments: &[Arc<SegmentFile>],
        scheduler: &DiskScheduler,
        poison: impl FnOnce(String),
    ) -> Result<(), CheckpointError> {
        self.unless_failed(poison, || start_writeback(segments, scheduler))
    }

    /// Makes everything durable that was added before the call. Calls `poison` if an error is final.
    pub fn sync(
        &self,
        scheduler: &DiskScheduler,
        poison: impl FnOnce(String),
    ) -> Result<(), CheckpointError> {
        self.unless_failed(poison, || {
            let segments = std::mem::take(&mut *self.segments.lock());
            let dirs = std::mem::take(&mut *self.dirs.lock());
            self.syncing.store(segments.len(), Ordering::Relaxed);
            let outcome = self.sync_files(scheduler, &segments, &dirs);
            self.syncing.store(0, Ordering::Relaxed);
            if outcome.as_ref().is_err_and(|(_, error)| is_shortage(error)) {
                // A directory could not be opened, so it was not synced either.
                self.dirs.lock().extend(dirs);
            }
            outcome
        })
    }

    /// Runs one job at a time, and none after a job has failed for another reason than a shortage.
    fn unless_failed(
        &self,
        poison: impl FnOnce(String),
        job: impl FnOnce() -> SyncResult,
    ) -> Result<(), CheckpointError> {
        let mut failure = self.failure.lock();
        if let Some(reason) = failure.clone() {
            return Err(CheckpointError::Poisoned(reason));
        }
        job().map_err(|(path, source)| {
            if !is_shortage(&source) {
                let reason = format!("syncing {}: {source}", path.display());
                *failure = Some(reason.clone());
                poison(reason);
            }
            CheckpointError::Io {
                what: "sync",
                path,
                source,
            }
        })
    }

    fn sync_files(
        &self,
        scheduler: &DiskScheduler,
        segments: &[Arc<SegmentFile>],
        dirs: &BTreeSet<LogKey>,
    ) -> SyncResult {
        let needs_syncfs = || {
            let is_needed = segments.len() >= SYNCFS_SEGMENTS_MIN
                || segments.iter().any(|s| s.needs_file_system_sync());
            self.file_system.as_ref().filter(|_| is_needed)
        };
        let mut file_system = needs_syncfs();
        if file_system.is_none() || scheduler.protects() {
            start_writeback(segments, scheduler)?;
        }
        if file_system.is_none() {
            self.sync_each(segments)?;
            // A segment may have been closed before its turn.
            file_system = needs_syncfs();
        }
        let Some(file_system) = file_system else {
            return self.sync_dirs(dirs);
        };
        segments.iter().for_each(|s| s.begin_file_system_sync());
        file_system.sync().map_err(|error| {
            let error = format!("{error}, for some file on this file system (see storage.syncfs)");
            (self.logs_dir.clone(), io::Error::other(error))
        })?;
        for_each(segments, SegmentFile::finish_sync)
    }

    fn sync_each(&self, segments: &[Arc<SegmentFile>]) -> SyncResult {
        if self.options.pump == Pump::Manual {
            return for_each(segments, SegmentFile::sync);
        }
        let outcome = Mutex::new(Ok(()));
        std::thread::scope(|scope| {
            for chunk in segments.chunks(segments.len().div_ceil(SYNC_THREADS).max(1)) {
                scope.spawn(|| {
                    if let Err(error) = for_each(chunk, SegmentFile::sync) {
                        *outcome.lock() = Err(error);
                    }
                });
            }
        });
        outcome.into_inner()
    }

    fn sync_dirs(&self, dirs: &BTreeSet<LogKey>) -> SyncResult {
        if dirs.is_empty() {
            return Ok(());
        }
        for key in dirs {
            let dir = self.logs_dir.join(key.to_string());
            match self.fs.sync_dir(&dir) {
                // A deleted log's directory has no entries left that could be lost.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                outcome => outcome.map_err(|error| (dir, error))?,
            }
        }
        let synced = self.fs.sync_dir(&self.logs_dir);
        synced.map_err(|error| (self.logs_dir.clone(), error))
    }
}

fn start_writeback(segments: &[Arc<SegmentFile>], scheduler: &DiskScheduler) -> SyncResult {
    let admit = |bytes| scheduler.admit_writeback(bytes);
    for_each(segments, |segment| segment.start_writeback(admit))
}

/// An error is final, so it must not look like a shortage.
fn for_each(
    segments: &[Arc<SegmentFile>],
    action: impl Fn(&SegmentFile) -> io::Result<()>,
) -> SyncResult {
    for segment in segments {
        action(segment).map_err(|error| (segment.log_path.clone(), io::Error::other(error)))?;
    }
    Ok(())
}
