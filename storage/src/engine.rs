//! The parts that the logs and threads of an open disk share, and the steps that involve several of them.
//!
//! Lock order: a log's state, then the lock of one part. The committer and the copier take a log's state only while they
//! hold no queue.

use crate::backpressure::{CapacityCallback, WriteBudget};
use crate::bypass::queue::BypassQueue;
use crate::commit_queue::{CLOSED, CommitQueue};
use crate::copy_queue::CopyQueue;
use crate::dirty_files::DirtyFiles;
use crate::error::CheckpointError;
use crate::health::{DiskStatus, DiskWorker, PendingRemovals, TrashState};
use crate::identity::FORMAT_FILE;
use crate::log::inner::LogInner;
use crate::scheduler::DiskScheduler;
use crate::segment::open_files::OpenFiles;
use crate::segment::{SegmentFile, SegmentOrigin};
use crate::signal::{ProgressSignal, WakeSignal};
use crate::stats::Stats;
use crate::vfs::{OpenFlags, Vfs};
use crate::wal::WalPosition;
use crate::wal::pool::WalFilePool;
use crate::wal::progress::WalProgress;
use crate::{DiskIdentity, DiskOptions, DiskTuning, LogKey, Pump};
use parking_lot::Mutex;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::{error, warn};

/// Waiters recheck their condition at this interval, which bounds the cost of a lost wake-up.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A checkpoint is due after this many bytes have bypassed the WAL, because recovery has to replay
/// their index entries.
const BYPASSED_BYTES_MAX: u64 = 512 << 20;

/// Receives the duration of each durable WAL write and its bytes, including padding.
pub(crate) type OnSync = Box<dyn Fn(Duration, u64) + Send + Sync>;

pub(crate) struct Engine {
    pub fs: Arc<dyn Vfs>,
    pub root: PathBuf,
    pub options: DiskOptions,
    pub identity: DiskIdentity,
    pub status: DiskStatus,
    pub budget: WriteBudget,
    pub scheduler: DiskScheduler,
    pub queue: CommitQueue,
    pub bypass: BypassQueue<LogInner>,
    pub copies: CopyQueue,
    pub wal: WalProgress,
    pub wal_files: WalFilePool,
    pub dirty: DirtyFiles,
    pub open_files: Arc<OpenFiles>,
    pub removals: PendingRemovals,
    pub trash: Mutex<TrashState>,
    /// Held by all code except the copier while it creates files, and while a deleted log's files
    /// move away.
    pub file_creation: Mutex<()>,
    pub stats: Stats,
    pub on_sync: OnceLock<OnSync>,
    pub progress: ProgressSignal,
    /// A WAL file is to be prepared, or a checkpoint is due.
    pub maintenance: WakeSignal,
    next_segment: AtomicU64,
    /// Whether large appends may go straight to their segments.
    bypass_enabled: AtomicBool,
    /// The value of the counter `bypassed_bytes` at the last checkpoint.
    bypassed_at_checkpoint: AtomicU64,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("root", &self.root).finish()
    }
}

/// The result of a worker's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepResult {
    Idle,
    Progressed,
    /// There is work, but no space for it.
    NoSpace,
}

impl StepResult {
    pub fn made_progress(self) -> bool {
        self == StepResult::Progressed
    }
}

/// Why a wait ended before its condition was met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitError {
    Poisoned,
    Closed,
    NoSpace,
}

/// Where writing continues after recovery.
pub(crate) struct ResumePoint {
    pub next_op: u64,
    pub position: WalPosition,
    pub wal_files: WalFilePool,
}

/// See [`Engine::poison_on_panic`].
pub(crate) struct PoisonOnPanic<'a> {
    engine: &'a Engine,
    worker: &'static str,
}

impl Drop for PoisonOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.engine
                .poison(format!("the {} panicked: see its message", self.worker));
        }
    }
}

impl Engine {
    pub fn new(
        fs: Arc<dyn Vfs>,
        root: &Path,
        options: DiskOptions,
        tuning: DiskTuning,
        identity: DiskIdentity,
        resume: ResumePoint,
    ) -> Arc<Self> {
        let dirty = DirtyFiles::new(fs.clone(), root, &options, tuning.syncfs);
        let open_files = OpenFiles::new(options.open_segments_max, dirty.has_syncfs());
        Arc::new(Self {
            root: root.to_owned(),
            identity,
            status: DiskStatus::default(),
            budget: WriteBudget::new(&options),
            queue: CommitQueue::new(resume.next_op),
            bypass: BypassQueue::new(),
            copies: CopyQueue::new(options.tail_budget_bytes, tuning.tail_bytes_per_log),
            wal: WalProgress::new(resume.position, resume.next_op - 1),
            wal_files: resume.wal_files,
            dirty,
            open_files: Arc::new(open_files),
            removals: PendingRemovals::default(),
            trash: Mutex::default(),
            file_creation: Mutex::default(),
            stats: Stats::default(),
            on_sync: OnceLock::new(),
            progress: ProgressSignal::default(),
            maintenance: WakeSignal::default(),
            // The start count makes segment ids unique without storing a counter.
            next_segment: AtomicU64::new(identity.start << 32),
            scheduler: DiskScheduler::new(options.pump),
            bypass_enabled: AtomicBool::new(false),
            bypassed_at_checkpoint: AtomicU64::new(0),
            fs,
            options,
        })
    }

    pub fn log_dir(&self, key: LogKey) -> PathBuf {
        self.root.join("logs").join(key.to_string())
    }

    pub fn new_segment(&self, key: LogKey, base_offset: i64, base_index: u64) -> Arc<SegmentFile> {
        let origin = SegmentOrigin {
            id: self.next_segment_id(),
            base_offset,
            base_index,
            entry_count: 0,
            bytes: 0,
        };
        self.segment(key, origin)
    }

    /// An id that no other segment of this disk ever has.
    pub fn next_segment_id(&self) -> u64 {
        self.next_segment.fetch_add(1, Ordering::Relaxed)
    }

    pub fn segment(&self, key: LogKey, origin: SegmentOrigin) -> Arc<SegmentFile> {
        SegmentFile::new(
            self.fs.clone(),
            self.open_files.clone(),
            &self.log_dir(key),
            key,
            origin,
        )
    }

    /// Takes the disk out of service for good and fails everything that waits. The caller holds no log's state.
    pub fn poison(&self, reason: String) {
        if self.status.set_failure(&reason) {
            error!(disk = %self.root.display(), reason, "the disk failed: nothing is accepted any more");
            self.fail_pending(&reason);
            self.status.report_failure();
            self.wake_all();
        }
    }

    /// Makes what was written to segments so far durable.
    pub fn sync_segments(&self) -> Result<(), CheckpointError> {
        match self.status.poison_reason() {
            Some(reason) => Err(CheckpointError::Poisoned(reason)),
            None => self
                .dirty
                .sync(&self.scheduler, |reason| self.poison(reason)),
        }
    }

    /// Stops the threads after their current work, and fails the queued operations.
    pub fn shut_down(&self) {
        self.status.close();
        self.fail_pending(CLOSED);
        self.wake_all();
    }

    fn fail_pending(&self, reason: &str) {
        self.queue.fail_all(reason);
        for log in self.bypass.close() {
            log.release_backlog(&mut log.state.lock());
        }
    }

    fn wake_all(&self) {
        self.queue.wake();
        self.copies.wake();
        self.maintenance.notify();
        self.progress.notify();
    }

    /// Waits until `met`, unless the worker it depends on is out of space. Without threads it calls
    /// `pump` to do the work.
    pub fn wait_until(
        &self,
        met: impl Fn() -> bool,
        worker: DiskWorker,
        pump: impl Fn() -> bool,
    ) -> Result<(), WaitError> {
        let manual = self.options.pump == Pump::Manual;
        while !met() {
            if let Some(error) = self.stop_reason() {
                return Err(error);
            }
            let progressed = manual && pump();
            if !progressed && !met() && (manual || self.status.lacks_space(worker)) {
                return Err(self.stop_reason().unwrap_or(WaitError::NoSpace));
            }
            if !manual {
                self.progress.wait_unless(&met, RECHECK_INTERVAL);
            }
        }
        Ok(())
    }

    fn stop_reason(&self) -> Option<WaitError> {
        match (self.status.is_poisoned(), self.status.is_closed()) {
            (true, _) => Some(WaitError::Poisoned),
            (false, true) => Some(WaitError::Closed),
            (false, false) => None,
        }
    }

    /// While the guard lives, a panic poisons the disk, so that nothing waits for the dead worker.
    pub fn poison_on_panic(&self, worker: &'static str) -> PoisonOnPanic<'_> {
        PoisonOnPanic {
            engine: self,
            worker,
        }
    }

    /// Whether a checkpoint that begins now would free a WAL file.
    pub fn can_free_wal(&self) -> bool {
        self.wal_files.has_file_before(self.wal.position().file)
    }

    /// Charges the WAL's size to the budget, and returns whether it has grown.
    pub fn update_wal_used(&self) -> bool {
        self.wal_files
            .with_used_bytes(|bytes| self.budget.set_wal_bytes(bytes))
    }

    pub fn is_checkpoint_urgent(&self) -> bool {
        self.budget.is_checkpoint_urgent() || self.is_over_bypass_limit()
    }

    pub fn is_bypass_enabled(&self) -> bool {
        self.bypass_enabled.load(Ordering::Acquire)
    }

    /// Tests whether the file system can reserve space, by reserving a byte that a file already
    /// has.
    pub fn reserves_space(&self) -> bool {
        let flags = OpenFlags {
            write: true,
            ..OpenFlags::default()
        };
        let file = self.fs.open(&self.root.join(FORMAT_FILE), flags);
        let reserved = file.and_then(|file| file.reserve(1));
        !reserved.is_err_and(|e| e.kind() == io::ErrorKind::Unsupported)
    }

    /// Call this only after the file `format` says 2.
    pub fn enable_bypass(&self) {
        self.bypass_enabled.store(true, Ordering::Release);
    }

    /// Called when the file system turns out not to support synced writes of a range.
    pub fn disable_bypass(&self) {
        if self.bypass_enabled.swap(false, Ordering::AcqRel) {
            warn!(disk = %self.root.display(), "this file system syncs only whole files: all is written twice");
        }
    }

    pub fn is_over_bypass_limit(&self) -> bool {
        let bypassed = self.stats.bypassed_bytes.load(Ordering::Relaxed);
        bypassed.saturating_sub(self.bypassed_at_checkpoint.load(Ordering::Relaxed))
            > BYPASSED_BYTES_MAX
    }

    /// Called when a checkpoint begins.
    pub fn reset_bypass_count(&self) {
        let bypassed = self.stats.bypassed_bytes.load(Ordering::Relaxed);
        self.bypassed_at_checkpoint
            .store(bypassed, Ordering::Relaxed);
    }

    pub fn when_unsaturated(&self, callback: CapacityCallback) {
        if self.budget.is_saturated() && !self.status.is_stopped() {
            self.budget.add_waiter(callback);
            // The saturation may have ended since the check.
            self.wake_capacity_waiters();
        } else {
            callback();
        }
    }

    /// Wakes the writers that wait for capacity, if there is some or the disk has stopped.
    pub fn wake_capacity_waiters(&self) {
        if !self.budget.is_saturated() || self.status.is_stopped() {
            self.budget.wake_waiters();
        }
    }
}
