//! What every part of an open disk shares: queues, the fault, counters, how to wait.
//!
//! Promise: a fault is set once, told once, and from then on nothing is accepted.
//! Lock order: a log's state, then a queue. The committer and the copier take a log's state only while
//! they hold no queue.
//! Not here: the table of logs and the threads (see `disk`).

use crate::bypass::queue::BypassQueue;
use crate::commit_queue::{CLOSED, CommitQueue};
use crate::copy_queue::CopyQueue;
use crate::error::WriteError;
use crate::identity::FORMAT_FILE;
use crate::log::inner::LogInner;
use crate::segment::open_files::OpenFiles;
use crate::segment::{Origin, SegmentFile};
use crate::stats::Stats;
use crate::vfs::{Open, Vfs};
use crate::wal::{Position, Shelf, WalFolder};
use crate::{DiskIdentity, DiskOptions, LogKey, Pump};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::{error, warn};

/// Waiters look again after this long even if nobody wakes them: a lost wake-up costs no more than
/// this.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// How many times its budget what is staged may take before nobody may stage more.
const SWAMPED: usize = 4;
/// Only appends up to this size may use a saturated disk's reserve, and one log only this fraction of the tail budget.
const RESERVE_APPEND_BYTES_MAX: usize = 32 << 10;
const RESERVE_SHARE_DIVISOR: usize = 64;
/// A checkpoint is due after so many bytes went straight to segments: a start after a crash has their rows to apply.
const PLACED_BYTES_MAX: u64 = 512 << 20;
const FAILED_REMOVALS_MAX: usize = 64;

pub(crate) type OnFatal = Box<dyn Fn(&str) + Send + Sync>;
/// Told the time of each durable write and its bytes, padding included.
pub(crate) type OnSync = Box<dyn Fn(Duration, u64) + Send + Sync>;
type Relief = Box<dyn FnOnce() + Send>;

pub(crate) struct Engine {
    pub fs: Arc<dyn Vfs>,
    pub root: PathBuf,
    pub options: DiskOptions,
    pub identity: DiskIdentity,
    pub queue: CommitQueue,
    pub bypass: BypassQueue<LogInner>,
    pub copies: CopyQueue,
    pub shelf: Mutex<Shelf>,
    pub wal_folder: Arc<WalFolder>,
    /// Where the next group goes, as of the last one that is durable.
    pub position: Mutex<Position>,
    /// Operations up to this number are durable.
    pub durable_op: AtomicU64,
    /// Bytes staged and not yet in their segments.
    pub tail_bytes: AtomicUsize,
    /// Bytes admitted since the disk became saturated.
    reserve_used_bytes: AtomicUsize,
    /// Written since their last sync.
    pub dirty: Mutex<Vec<Arc<SegmentFile>>>,
    /// Logs whose folder has new names that are not synced.
    pub dirty_dirs: Mutex<BTreeSet<LogKey>>,
    /// Held while the contents of `dirty` and `dirty_dirs` are synced.
    pub syncing: Mutex<()>,
    /// Held by all code except the copier while it creates files, and while a deleted log's files
    /// move away.
    pub making: Mutex<()>,
    pub open_files: Arc<OpenFiles>,
    next_segment: AtomicU64,
    opened: Instant,
    pub stats: Stats,
    /// Large writes go straight to their segments.
    placing: AtomicBool,
    /// `placed_bytes` of the statistics at the last checkpoint.
    placed_before: AtomicU64,
    /// The last group that needs format 2, if there is any, and the first one that a recovery would read.
    format_2_until: AtomicU64,
    replay_from: AtomicU64,
    /// The committer waits for free space: nothing becomes durable.
    pub committer_full: AtomicBool,
    /// The copier waits for free space: what is durable stays in memory.
    pub copier_full: AtomicBool,
    closed: AtomicBool,
    fault: Mutex<Option<String>>,
    poisoned: AtomicBool,
    on_fatal: Mutex<Option<OnFatal>>,
    pub on_sync: OnceLock<OnSync>,
    /// Who waits for the saturation to end, and since when.
    relief: Mutex<Vec<(Instant, Relief)>>,
    /// Paths that could not be removed, for as long as they exist.
    pub failed_removals: Mutex<BTreeMap<PathBuf, io::Error>>,
    /// Dropped segments that a snapshot transfer keeps, by ID, and since when.
    pub deferred_removals: Mutex<BTreeMap<u64, Instant>>,
    progress: Mutex<()>,
    moved: Condvar,
    waiting: AtomicUsize,
    /// The keeper should look: a file is to be prepared, a checkpoint is due.
    pub keeper_call: Mutex<bool>,
    pub keeper_wake: Condvar,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("root", &self.root).finish()
    }
}

/// The result of a worker's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Idle,
    Moved,
    /// There is work, but no space for it.
    NoSpace,
}

impl Step {
    pub fn moved(self) -> bool {
        self == Step::Moved
    }
}

/// Why a wait ended before its condition was met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gone {
    Poisoned,
    Closed,
    NoSpace,
}

/// Where a disk goes on after recovery.
pub(crate) struct Resume {
    pub next_op: u64,
    pub shelf: Shelf,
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
        identity: DiskIdentity,
        resume: Resume,
    ) -> Arc<Self> {
        let wal_folder = Arc::new(WalFolder {
            fs: fs.clone(),
            dir: root.join("wal"),
            disk: identity.id,
            file_bytes: options.wal_file_bytes,
        });
        Arc::new(Self {
            fs,
            root: root.to_owned(),
            identity,
            queue: CommitQueue::new(resume.next_op),
            bypass: BypassQueue::new(),
            copies: CopyQueue::new(options.tail_budget_bytes),
            shelf: Mutex::new(resume.shelf),
            wal_folder,
            position: Mutex::default(),
            durable_op: AtomicU64::new(resume.next_op - 1),
            tail_bytes: AtomicUsize::new(0),
            reserve_used_bytes: AtomicUsize::new(0),
            dirty: Mutex::default(),
            dirty_dirs: Mutex::default(),
            syncing: Mutex::default(),
            making: Mutex::default(),
            open_files: Arc::new(OpenFiles::new(options.open_segments_max)),
            // The start's number makes it unique for ever without being written anywhere.
            next_segment: AtomicU64::new(identity.start << 32),
            opened: Instant::now(),
            stats: Stats::default(),
            placing: AtomicBool::new(false),
            placed_before: AtomicU64::new(0),
            format_2_until: AtomicU64::new(0),
            replay_from: AtomicU64::new(0),
            committer_full: AtomicBool::new(false),
            copier_full: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            fault: Mutex::default(),
            poisoned: AtomicBool::new(false),
            on_fatal: Mutex::default(),
            on_sync: OnceLock::new(),
            relief: Mutex::default(),
            failed_removals: Mutex::default(),
            deferred_removals: Mutex::default(),
            progress: Mutex::default(),
            moved: Condvar::new(),
            waiting: AtomicUsize::new(0),
            keeper_call: Mutex::new(false),
            keeper_wake: Condvar::new(),
            options,
        })
    }

    /// Without threads, each WAL group counts as a millisecond, so that a simulation can be repeated.
    pub fn uptime(&self) -> Duration {
        match self.options.pump {
            Pump::Threads => self.opened.elapsed(),
            Pump::Manual => Duration::from_millis(self.stats.groups.load(Ordering::Relaxed)),
        }
    }

    pub fn log_dir(&self, key: LogKey) -> PathBuf {
        self.root.join("logs").join(key.to_string())
    }

    pub fn new_segment(&self, key: LogKey, base_offset: i64, base_index: u64) -> Arc<SegmentFile> {
        let origin = Origin {
            id: self.next_segment_id(),
            base_offset,
            base_index,
            rows: 0,
            bytes: 0,
        };
        self.segment(key, origin)
    }

    /// A number that no other segment of this disk ever has.
    pub fn next_segment_id(&self) -> u64 {
        self.next_segment.fetch_add(1, Ordering::Relaxed)
    }

    pub fn segment(&self, key: LogKey, origin: Origin) -> Arc<SegmentFile> {
        SegmentFile::new(
            self.fs.clone(),
            self.open_files.clone(),
            &self.log_dir(key),
            key,
            origin,
        )
    }

    /// Refuses writes on a disk that failed or is closed.
    pub fn check(&self) -> Result<(), WriteError> {
        if self.poisoned.load(Ordering::Acquire) {
            Err(WriteError::Poisoned(
                self.poison_reason().unwrap_or_default(),
            ))
        } else if self.is_closed() {
            Err(WriteError::Closed)
        } else {
            Ok(())
        }
    }

    pub fn poison_reason(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    pub fn is_poisoned(&self) -> bool {
        self.poisoned.load(Ordering::Acquire)
    }

    /// Takes the disk out of service for good and fails everything that waits. The caller holds no log's state.
    pub fn poison(&self, reason: String) {
        {
            let mut fault = self.fault.lock();
            if fault.is_some() {
                return;
            }
            error!(disk = %self.root.display(), reason, "the disk failed: nothing is accepted any more");
            *fault = Some(reason.clone());
            self.poisoned.store(true, Ordering::Release);
        }
        self.fail_pending(&reason);
        if let Some(tell) = self.on_fatal.lock().as_ref() {
            tell(&reason);
        }
        self.wake_all();
    }

    pub fn set_on_fatal(&self, f: OnFatal) {
        let mut on_fatal = self.on_fatal.lock();
        if let Some(reason) = self.poison_reason() {
            f(&reason);
        }
        *on_fatal = Some(f);
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Ends the threads after what they are doing; what is queued fails.
    pub fn shut(&self) {
        self.closed.store(true, Ordering::Release);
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
        self.call_keeper();
        self.progressed();
    }

    pub fn call_keeper(&self) {
        *self.keeper_call.lock() = true;
        self.keeper_wake.notify_one();
    }

    /// Wakes those who wait for progress.
    pub fn progressed(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            let _guard = self.progress.lock();
            self.moved.notify_all();
        }
    }

    /// Waits until `met`, unless the worker it depends on is out of space. Without threads it calls
    /// `pump` to do the work.
    pub fn wait_until(
        &self,
        met: impl Fn() -> bool,
        full: &AtomicBool,
        pump: impl Fn() -> bool,
    ) -> Result<(), Gone> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let outcome = loop {
            if met() {
                break Ok(());
            }
            if self.is_poisoned() {
                break Err(Gone::Poisoned);
            }
            if self.is_closed() {
                break Err(Gone::Closed);
            }
            let manual = self.options.pump == Pump::Manual;
            let moved = manual && pump();
            if !moved && !met() && (manual || full.load(Ordering::Acquire)) {
                break Err(self.gone().unwrap_or(Gone::NoSpace));
            }
            if !manual {
                let mut guard = self.progress.lock();
                if !met() {
                    self.moved.wait_for(&mut guard, LOOK_AGAIN);
                }
            }
        };
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        outcome
    }

    fn gone(&self) -> Option<Gone> {
        match (self.is_poisoned(), self.is_closed()) {
            (true, _) => Some(Gone::Poisoned),
            (false, true) => Some(Gone::Closed),
            (false, false) => None,
        }
    }

    /// Some of what was accepted waits for free space.
    pub fn is_full(&self) -> bool {
        self.committer_full.load(Ordering::Acquire) || self.copier_full.load(Ordering::Acquire)
    }

    /// While the guard lives, a panic takes the disk out of service: a worker that is gone must not be
    /// waited for.
    pub fn poison_on_panic(&self, worker: &'static str) -> PoisonOnPanic<'_> {
        PoisonOnPanic {
            engine: self,
            worker,
        }
    }

    /// More is staged than memory or the log's budget allow for: callers should hold new data back.
    pub fn is_saturated(&self) -> bool {
        self.tail_bytes.load(Ordering::Relaxed) > self.options.tail_budget_bytes
            || self.is_wal_full()
    }

    /// The active file alone never fills the WAL, because no checkpoint can free it.
    pub fn is_wal_full(&self) -> bool {
        let limit = self.options.wal_budget_bytes / 4 * 3;
        self.wal_used_bytes() > limit.max(self.options.wal_file_bytes)
    }

    /// Whether a checkpoint that begins now would free a WAL file.
    pub fn can_free_wal(&self) -> bool {
        let active = self.position.lock().file;
        self.shelf.lock().has_file_before(active)
    }

    /// Publishes the WAL's size, and returns whether it has grown. Taking the locked shelf keeps a stale size from
    /// overwriting a newer one.
    pub fn update_wal_used(&self, shelf: &Shelf) -> bool {
        let used = shelf.used_bytes();
        self.stats.wal_used_bytes.swap(used, Ordering::Relaxed) < used
    }

    /// Whether a saturated disk still takes an append of `bytes` to a log with `uncopied_bytes` in memory. The reserve is a
    /// quarter of the tail budget. It is refilled only when the saturation ends, so the appends that wait get their turn.
    pub fn take_from_reserve(&self, bytes: usize, uncopied_bytes: u64) -> bool {
        let budget = self.options.tail_budget_bytes;
        let take = |used: usize| Some(used + bytes).filter(|used| *used <= budget / 4);
        let used = &self.reserve_used_bytes;
        bytes <= RESERVE_APPEND_BYTES_MAX
            && uncopied_bytes + bytes as u64 <= (budget / RESERVE_SHARE_DIVISOR) as u64
            && self.wal_used_bytes() <= self.options.wal_budget_bytes / 8 * 7
            && used
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
                .is_ok()
    }

    /// Far more is staged than memory allows for, because not all who write hold their data back.
    pub fn is_swamped(&self) -> bool {
        let most = self.options.tail_budget_bytes.saturating_mul(SWAMPED);
        self.tail_bytes.load(Ordering::Relaxed) > most
    }

    /// Whether a light log with `uncopied_bytes` in memory may exceed the hard limit. All such logs share one more budget.
    pub fn exempts_from_hard_limit(&self, uncopied_bytes: u64) -> bool {
        let budget = self.options.tail_budget_bytes;
        uncopied_bytes <= (budget / RESERVE_SHARE_DIVISOR) as u64
            && self.tail_bytes.load(Ordering::Relaxed) <= budget.saturating_mul(SWAMPED + 1)
    }

    /// Somebody waits for progress, or memory grows faster than it is given back.
    pub fn wants_copies(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
            || self.tail_bytes.load(Ordering::Relaxed) > self.options.tail_budget_bytes / 2
            || self.is_closed()
            || self.is_poisoned()
    }

    pub fn wal_used_bytes(&self) -> u64 {
        self.stats.wal_used_bytes.load(Ordering::Relaxed)
    }

    /// The write-ahead log has grown enough for a checkpoint. True well before new data is held
    /// back, so that the checkpoint's syncs run beside the writes and nobody waits for them.
    pub fn is_checkpoint_urgent(&self) -> bool {
        self.wal_used_bytes() > self.options.wal_budget_bytes / 4 || self.has_placed_much()
    }

    pub fn places(&self) -> bool {
        self.placing.load(Ordering::Acquire)
    }

    /// Asks for space that a file has already.
    pub fn reserves_space(&self) -> bool {
        let how = Open {
            write: true,
            ..Open::default()
        };
        let file = self.fs.open(&self.root.join(FORMAT_FILE), how);
        let reserved = file.and_then(|file| file.reserve(1));
        !reserved.is_err_and(|e| e.kind() == io::ErrorKind::Unsupported)
    }

    /// Only after the file `format` says 2.
    pub fn start_placing(&self) {
        self.placing.store(true, Ordering::Release);
    }

    /// The file system cannot do it.
    pub fn stop_placing(&self) {
        if self.placing.swap(false, Ordering::AcqRel) {
            warn!(disk = %self.root.display(), "this file system syncs only whole files: all is written twice");
        }
    }

    pub fn has_placed_much(&self) -> bool {
        let placed = self.stats.placed_bytes.load(Ordering::Relaxed);
        placed.saturating_sub(self.placed_before.load(Ordering::Relaxed)) > PLACED_BYTES_MAX
    }

    /// A checkpoint begins.
    pub fn count_placed_anew(&self) {
        let placed = self.stats.placed_bytes.load(Ordering::Relaxed);
        self.placed_before.store(placed, Ordering::Relaxed);
    }

    pub fn note_format_2(&self, sequence: u64) {
        self.format_2_until.fetch_max(sequence, Ordering::AcqRel);
    }

    /// A recovery would begin with this group from now on.
    pub fn replays_from(&self, sequence: u64) {
        self.replay_from.store(sequence, Ordering::Release);
    }

    /// Whether an older build could recover what is there now.
    pub fn needs_format_2(&self) -> bool {
        let until = self.format_2_until.load(Ordering::Acquire);
        until > 0 && until >= self.replay_from.load(Ordering::Acquire)
    }

    pub fn note_failed_removal(&self, path: PathBuf, error: io::Error) {
        let mut failed = self.failed_removals.lock();
        if failed.len() < FAILED_REMOVALS_MAX {
            failed.insert(path, error);
        }
    }

    pub fn saturated_since(&self) -> Option<Instant> {
        self.relief.lock().first().map(|(since, _)| *since)
    }

    pub fn when_relieved(&self, f: Relief) {
        if self.is_saturated() && self.check().is_ok() {
            self.relief.lock().push((Instant::now(), f));
            // The saturation may have ended between the check and the push.
            self.relieve();
        } else {
            f();
        }
    }

    /// Calls those who wait for relief, if there is room again or the disk is gone.
    pub fn relieve(&self) {
        if !self.is_saturated() || self.check().is_err() {
            self.reserve_used_bytes.store(0, Ordering::Relaxed);
            let waiting = std::mem::take(&mut *self.relief.lock());
            waiting.into_iter().for_each(|(_, f)| f());
        }
    }
}
