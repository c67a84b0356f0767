//! The interface of a data directory: open it, find its logs, take checkpoints and close it.
//!
//! Only one process can have a directory open. [`Disk::open`] completes recovery before it returns.
//! Dropping the last handle without [`Disk::close`] acts like a crash, and loses no acknowledged
//! data.
//!
//! A disk runs three threads: the committer, the copier and the maintenance thread, which prepares
//! WAL files, takes checkpoints and empties the trash. The committer also starts writers for the
//! WAL bypass as needed. With [`Pump::Manual`] there are no threads, and the caller runs their work
//! step by step.

mod maintenance;
#[cfg(test)]
mod tests;

use crate::checkpoint::pacing::Pause;
use crate::engine::{Engine, WaitError};
use crate::error::{CheckpointError, OpenError, OpenLogError, WriteError};
use crate::free_space::FreeSpaceCache;
use crate::health::{DiskHealth, DiskWorker};
use crate::identity::{self, DiskIdentity, StoredIdentity};
use crate::log::Log;
use crate::log::inner::{LogInner, Logs};
use crate::log::state::{LogOptions, LogState};
use crate::recovery::{self, RecoveryProgress};
use crate::stats::{DiskActivity, DiskStats};
use crate::vfs::{Vfs, is_shortage};
use crate::wal::group::Operation;
use crate::workers::Workers;
use crate::{
    DiskOptions, DiskTuning, LogKey, Pump, checkpoint, commit, copier, space_advice, trash,
};
use parking_lot::{Mutex, MutexGuard};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};
use tracing::{info, warn};

/// A disk's free space, and whether it accepts writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceStatus {
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Whether the disk accepts new data.
    pub accepting: bool,
    /// Why the disk has failed, if it has.
    pub poisoned: Option<String>,
}

pub(crate) struct DiskInner {
    engine: Arc<Engine>,
    pub workers: Arc<Workers>,
    /// The version in the file `format`.
    format: Mutex<u32>,
    /// The counters of the identity file.
    stored_identity: Mutex<StoredIdentity>,
    logs: Mutex<Logs>,
    /// Logs whose deletion is not yet durable, with the number of that operation. Locked after
    /// `logs`.
    pending_deletions: Mutex<BTreeMap<LogKey, u64>>,
    /// One checkpoint at a time.
    checkpointing: Mutex<()>,
    /// The callers that wait for a checkpoint.
    checkpoint_waiters: AtomicUsize,
    /// When the running checkpoint began, or last paused.
    checkpoint_began: Mutex<Option<Instant>>,
    checkpoint_error: Mutex<Option<String>>,
    space: FreeSpaceCache,
    /// Whether the last check found space for new data, so that each change is logged once.
    had_space: AtomicBool,
    threads: Mutex<Vec<JoinHandle<()>>>,
    _lock: Box<dyn Any + Send + Sync>,
}

/// An open data directory. Clones share it.
#[derive(Clone)]
pub struct Disk(pub(crate) Arc<DiskInner>);

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Disk").field(&self.0.engine.root).finish()
    }
}

impl Drop for DiskInner {
    /// The directory's lock is released last, so that no write is still in flight when the next
    /// process opens it.
    fn drop(&mut self) {
        self.engine.shut_down();
        self.join_threads();
    }
}

impl Disk {
    /// Opens and recovers a data directory. An empty directory is initialized.
    ///
    /// # Errors
    /// If it cannot be used, is in use by another process, or is corrupt so that acknowledged data
    /// may be missing.
    pub fn open(
        fs: Arc<dyn Vfs>,
        root: &Path,
        options: DiskOptions,
        progress: &dyn Fn(RecoveryProgress),
    ) -> Result<Disk, OpenError> {
        Self::open_tuned(fs, root, options, DiskTuning::default(), progress)
    }

    /// Like [`Disk::open`], with further settings.
    ///
    /// # Errors
    /// As [`Disk::open`].
    pub fn open_tuned(
        fs: Arc<dyn Vfs>,
        root: &Path,
        options: DiskOptions,
        tuning: DiskTuning,
        progress: &dyn Fn(RecoveryProgress),
    ) -> Result<Disk, OpenError> {
        let failed = |what: &'static str| {
            move |source| OpenError::Io {
                what,
                path: root.to_owned(),
                source,
            }
        };
        fs.create_dir_all(root).map_err(failed("create"))?;
        let lock_file = root.join("LOCK");
        let had_lock_file = fs.exists(&lock_file);
        let lock = fs
            .try_lock(&lock_file)
            .map_err(|source| match source.kind() {
                io::ErrorKind::WouldBlock => OpenError::Locked {
                    path: root.to_owned(),
                },
                _ => failed("lock")(source),
            })?;
        let (stored, format) =
            identity::start(&fs, root, random_disk_id(root)).inspect_err(|error| {
                // A directory that is not logd's is left unchanged.
                if matches!(error, OpenError::Foreign { .. }) && !had_lock_file {
                    drop(fs.remove_file(&lock_file));
                }
            })?;
        for folder in ["wal", "logs", "trash"] {
            fs.create_dir_all(&root.join(folder))
                .map_err(failed("create folders in"))?;
        }
        fs.sync_dir(root).map_err(failed("sync"))?;
        let (workers, logs) =
            recovery::recover(fs, root, options, tuning, stored.identity, format, progress)?;
        workers.copier.lock().finish_recovery(&workers.engine);
        let inner = DiskInner {
            engine: workers.engine.clone(),
            space: FreeSpaceCache::new(sample_space(&workers.engine)),
            workers: Arc::new(workers),
            format: Mutex::new(format),
            stored_identity: Mutex::new(stored),
            logs: Mutex::new(logs),
            pending_deletions: Mutex::default(),
            checkpointing: Mutex::default(),
            checkpoint_waiters: AtomicUsize::new(0),
            checkpoint_began: Mutex::default(),
            checkpoint_error: Mutex::default(),
            had_space: AtomicBool::new(true),
            threads: Mutex::default(),
            _lock: lock,
        };
        let disk = Disk(Arc::new(inner));
        if disk.0.engine.options.pump == Pump::Threads {
            disk.start_threads().map_err(failed("start threads for"))?;
        }
        disk.0.reclaim_wal_before_first_write();
        Ok(disk)
    }

    fn start_threads(&self) -> io::Result<()> {
        let spawn = |name: &str, work: Box<dyn FnOnce() + Send>| {
            std::thread::Builder::new()
                .name(name.to_owned())
                .spawn(work)
        };
        let workers = self.0.workers.clone();
        let committer = move || commit::run(&workers.engine, &workers.committer);
        let workers = self.0.workers.clone();
        let copier = move || copier::run(&workers.engine, &workers.copier);
        let engine = self.0.engine.clone();
        let disk = Arc::downgrade(&self.0);
        self.0.threads.lock().extend([
            spawn("logd-committer", Box::new(committer))?,
            spawn("logd-copier", Box::new(copier))?,
            spawn(
                "logd-keeper",
                Box::new(move || maintenance::run(&engine, &disk)),
            )?,
        ]);
        Ok(())
    }

    pub fn identity(&self) -> DiskIdentity {
        self.0.engine.identity
    }

    /// The last start that was passed to [`Disk::publish_start`], in any run. A peer that knows a later one has it from
    /// another copy of this directory.
    pub fn published_start(&self) -> u64 {
        self.0.stored_identity.lock().published_start
    }

    /// Durably records that others may know of this start. The next start gets a higher number. Blocks.
    ///
    /// # Errors
    /// If the identity cannot be written.
    pub fn publish_start(&self, start: u64) -> io::Result<()> {
        self.0.update_identity(|stored| {
            stored.published_start = stored.published_start.max(start);
            stored.identity.start = stored.identity.start.max(start);
            stored.identity.clean_shutdown = false;
        })
    }

    pub fn logs(&self) -> Vec<LogKey> {
        self.0.logs.lock().keys().copied().collect()
    }

    /// As [`Self::logs`], for one topic.
    pub fn logs_of(&self, topic: [u8; 16]) -> Vec<LogKey> {
        let [first, last] = [0, u32::MAX].map(|partition| LogKey { topic, partition });
        let logs = self.0.logs.lock();
        logs.range(first..=last).map(|(key, _)| *key).collect()
    }

    /// Logs whose deletion is not durable yet, for example on a full disk. A restart would bring
    /// them back.
    pub fn pending_deletions(&self) -> Vec<LogKey> {
        self.0.pending_deletions().keys().copied().collect()
    }

    /// Opens a log, and creates it if needed. Nothing is written until the first append or vote.
    ///
    /// # Errors
    /// If the disk has failed or is closed, or the log is fenced.
    pub fn open_log(&self, key: LogKey, options: LogOptions) -> Result<Log, OpenLogError> {
        match self.0.engine.status.check() {
            Ok(()) => {}
            Err(WriteError::Poisoned(reason)) => return Err(OpenLogError::Poisoned(reason)),
            Err(_) => return Err(OpenLogError::Closed),
        }
        let mut logs = self.0.logs.lock();
        let log = logs
            .entry(key)
            .or_insert_with(|| LogInner::new(self.0.engine.clone(), LogState::new(key, options)))
            .clone();
        let mut state = log.state.lock();
        if let Some(damage) = &state.fenced {
            return Err(OpenLogError::Fenced(damage.clone()));
        }
        state.options = options;
        drop(state);
        Ok(Log(log))
    }

    pub fn log(&self, key: LogKey) -> Option<Log> {
        self.0.logs.lock().get(&key).cloned().map(Log)
    }

    /// Deletes a log, and moves its files to the trash. Blocks until the deletion is durable.
    ///
    /// # Errors
    /// If the disk has failed, is closed or is full. The log may then reappear after a restart, and
    /// [`Disk::pending_deletions`] lists it until the deletion is durable.
    pub fn delete_log(&self, key: LogKey) -> Result<(), WriteError> {
        let engine = &self.0.engine;
        engine.status.check()?;
        let (log, op) = {
            let mut logs = self.0.logs.lock();
            let Some(log) = logs.get(&key).cloned() else {
                let op = self.0.pending_deletions().get(&key).copied();
                drop(logs);
                return op.map_or(Ok(()), |op| self.0.wait_durable(op));
            };
            let mut state = log.state.lock();
            state.deleted = Some(engine.next_segment_id());
            state.tail.clear();
            // Queued before the log leaves the table: a checkpoint that lacks the log then waits
            // for its deletion.
            log.submit(&mut state, Operation::Delete, Vec::new(), Box::new(|_| {}));
            logs.remove(&key);
            let op = state.last_op;
            drop(state);
            self.0.pending_deletions().insert(key, op);
            (log, op)
        };
        // The log and its owner refer to each other.
        *log.source.lock() = None;
        self.0.wait_durable(op)
    }

    /// From now on, while the disk is busy, large writes go straight to their segments instead of being written twice.
    /// The directory has format 2 from then on. A file system that reserves no space
    /// goes on as before: there, a synced write may find none for what others wrote, and that is final.
    ///
    /// # Errors
    /// If the new format cannot be recorded. The bypass then stays off.
    pub fn enable_wal_bypass(&self) -> Result<(), CheckpointError> {
        if !self.0.engine.reserves_space() {
            let disk = self.0.engine.root.display();
            info!(%disk, "this file system reserves no space: all is written twice");
            return Ok(());
        }
        self.0.change_format(identity::FORMAT_NEWEST)?;
        self.0.engine.enable_bypass();
        Ok(())
    }

    pub fn space(&self) -> SpaceStatus {
        let (free_bytes, total_bytes) = self.0.free_space();
        let engine = &self.0.engine;
        let poisoned = engine.status.poison_reason();
        let has_space =
            free_bytes >= engine.options.reserve_bytes.max(1) && !engine.status.is_full();
        // Every append reads it, so it is written only when it changes.
        let had_space = &self.0.had_space;
        if had_space.load(Ordering::Relaxed) != has_space
            && had_space.swap(has_space, Ordering::Relaxed) != has_space
        {
            self.0.log_space_change(has_space, free_bytes, total_bytes);
        }
        SpaceStatus {
            free_bytes,
            total_bytes,
            accepting: has_space && poisoned.is_none(),
            poisoned,
        }
    }

    pub fn stats(&self) -> DiskStats {
        let engine = &self.0.engine;
        let logs = self.0.logs.lock();
        DiskStats {
            wal_used_bytes: engine.budget.wal_bytes(),
            tail_bytes: engine.budget.tail_bytes() as u64,
            logs: logs.len() as u64,
            segments: logs
                .values()
                .map(|l| l.state.lock().all_segments().count() as u64)
                .sum(),
            ..engine.stats.read()
        }
    }

    /// How busy the disk's threads have been. Each is a single thread, and limits the disk once it works all the time.
    pub fn activity(&self) -> DiskActivity {
        self.0.engine.stats.activity()
    }

    /// Does no I/O, so it also answers while the device hangs.
    pub fn health(&self) -> DiskHealth {
        let engine = &self.0.engine;
        let elapsed = |since: Option<Instant>| since.map_or(Duration::ZERO, |at| at.elapsed());
        DiskHealth {
            checkpoint_error: self.0.checkpoint_error.lock().clone(),
            checkpoint_running_for: elapsed(*self.0.checkpoint_began.lock()),
            removal_error: engine.removals.first_failure(),
            removal_deferred_for: elapsed(engine.removals.deferred_since()),
            saturated_for: elapsed(engine.budget.saturated_since()),
            is_wal_full: engine.budget.is_wal_full(),
        }
    }

    /// The number of the oldest operation that waits for the device, if any does. While it stays the same, the device
    /// completes nothing. An operation that waits for free space does not count. This does no I/O.
    pub fn oldest_pending_write(&self) -> Option<u64> {
        let engine = &self.0.engine;
        let next = engine.wal.durable_op() + 1;
        let lacks_space = engine.status.lacks_space(DiskWorker::Committer);
        let is_pending = next <= engine.queue.last_op() || engine.bypass.has_unstarted();
        let queued = (is_pending && !lacks_space).then_some(next);
        queued.into_iter().chain(engine.bypass.oldest_write()).min()
    }

    /// Whether pending writes exceed the memory or WAL budget, so that callers should hold new data
    /// back.
    pub fn is_saturated(&self) -> bool {
        self.0.engine.budget.is_saturated()
    }

    /// Background writes should slow down, or they would [saturate](Disk::is_saturated) the disk.
    pub fn is_nearly_saturated(&self) -> bool {
        self.0.engine.budget.is_nearly_saturated()
    }

    /// As [`Log::is_over_hard_limit`].
    pub fn is_over_hard_limit(&self) -> bool {
        self.0.engine.budget.is_over_hard_limit()
    }

    /// Calls `f` once the disk is not saturated, or has stopped.
    pub fn when_unsaturated(&self, f: Box<dyn FnOnce() + Send>) {
        self.0.engine.when_unsaturated(f);
    }

    /// Takes a checkpoint now. Blocks until it is durable.
    ///
    /// # Errors
    /// The older checkpoint stays in force.
    pub fn checkpoint(&self) -> Result<(), CheckpointError> {
        self.0.checkpoint()
    }

    /// Runs one step of the committer and the copier. Returns whether either made progress.
    pub fn pump(&self) -> bool {
        self.0.workers.pump_once()
    }

    /// As [`Disk::pump`], with the copier held back: entries become durable in the write-ahead log
    /// and stay in memory.
    pub fn pump_wal(&self) -> bool {
        let engine = &self.0.engine;
        self.0.workers.committer.lock().step(engine).made_progress()
    }

    /// As [`Disk::pump`], but entries stay in memory while their runs can still grow.
    pub fn pump_closed_runs(&self) -> bool {
        self.pump_wal()
            | self
                .0
                .workers
                .copier
                .lock()
                .round(&self.0.engine)
                .made_progress()
    }

    /// Does one round of the maintenance thread's work: prepares WAL files, takes a checkpoint if one is due, and empties
    /// the trash. Returns whether it attempted a checkpoint.
    pub fn pump_maintenance(&self, since_checkpoint: Duration) -> bool {
        let engine = &self.0.engine;
        maintenance::prepare_ahead(engine);
        let was_due = self.0.reclaim_wal(since_checkpoint, None);
        copier::sync_if_due(engine);
        engine.removals.forget_removed(&*engine.fs);
        trash::free_while(engine, |_| true);
        was_due
    }

    /// Registers a callback that runs once, when the disk fails.
    pub fn on_fatal(&self, f: Box<dyn Fn(&str) + Send + Sync>) {
        self.0.engine.status.set_on_fatal(f);
    }

    /// Registers a callback for each durable WAL write, with its duration and its bytes including
    /// padding. It runs on the committer's thread, so it must be quick. Only the first registration
    /// counts. A group whose entries bypassed the WAL has such a write too.
    pub fn on_sync(&self, f: Box<dyn Fn(std::time::Duration, u64) + Send + Sync>) {
        if self.0.engine.on_sync.set(f).is_err() {
            tracing::warn!("a second observer of syncs is ignored");
        }
    }

    /// Finishes what is queued, takes a checkpoint, and marks the shutdown as clean.
    ///
    /// # Errors
    /// The next start recovers, and loses nothing.
    pub fn close(self) -> Result<(), CheckpointError> {
        let engine = self.0.engine.clone();
        self.0.checkpoint()?;
        engine.shut_down();
        self.0.join_threads();
        self.0
            .update_identity(|stored| stored.identity.clean_shutdown = true)
            .map_err(|source| CheckpointError::Io {
                what: "mark the clean end in",
                path: engine.root.clone(),
                source,
            })
    }
}

impl DiskInner {
    fn update_identity(&self, change: impl FnOnce(&mut StoredIdentity)) -> io::Result<()> {
        let mut stored = self.stored_identity.lock();
        let mut changed = *stored;
        change(&mut changed);
        changed.write(&self.engine.fs, &self.engine.root)?;
        *stored = changed;
        Ok(())
    }

    fn pending_deletions(&self) -> MutexGuard<'_, BTreeMap<LogKey, u64>> {
        let mut pending_deletions = self.pending_deletions.lock();
        let durable = self.engine.wal.durable_op();
        pending_deletions.retain(|_, op| *op > durable);
        pending_deletions
    }

    fn wait_durable(&self, op: u64) -> Result<(), WriteError> {
        let engine = &self.engine;
        self.workers.wait_durable(op).map_err(|error| match error {
            WaitError::Poisoned => {
                WriteError::Poisoned(engine.status.poison_reason().unwrap_or_default())
            }
            WaitError::Closed => WriteError::Closed,
            WaitError::NoSpace => WriteError::NoSpace,
        })
    }

    /// Takes a checkpoint as fast as possible. A paced one that is running finishes at once.
    fn checkpoint(&self) -> Result<(), CheckpointError> {
        self.checkpoint_waiters.fetch_add(1, Ordering::Relaxed);
        let outcome = self.take_checkpoint(None);
        self.checkpoint_waiters.fetch_sub(1, Ordering::Relaxed);
        outcome
    }

    fn take_checkpoint(&self, pause: Option<Pause<'_>>) -> Result<(), CheckpointError> {
        let _one = self.checkpointing.lock();
        *self.checkpoint_began.lock() = Some(Instant::now());
        let outcome = checkpoint::take(&self.workers, &self.logs, pause);
        *self.checkpoint_began.lock() = None;
        *self.checkpoint_error.lock() = outcome.as_ref().err().map(ToString::to_string);
        outcome
    }

    fn change_format(&self, to: u32) -> Result<(), CheckpointError> {
        let (mut format, engine) = (self.format.lock(), &self.engine);
        if *format != to {
            let written = identity::write_format(&engine.fs, &engine.root, to);
            if let Err(e) = &written
                && !is_shortage(e)
            {
                engine.poison(format!(
                    "writing the format in {}: {e}",
                    engine.root.display()
                ));
            }
            written.map_err(|source| CheckpointError::Io {
                what: "write the format in",
                path: engine.root.clone(),
                source,
            })?;
            *format = to;
        }
        Ok(())
    }

    fn join_threads(&self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        // The maintenance thread may be the one that drops the last handle.
        let own = std::thread::current().id();
        for thread in threads.into_iter().filter(|t| t.thread().id() != own) {
            if thread.join().is_err() {
                warn!("a thread of the disk panicked");
            }
        }
    }

    fn log_space_change(&self, has_space: bool, free_bytes: u64, total_bytes: u64) {
        let (disk, options) = (self.engine.root.display(), &self.engine.options);
        if has_space {
            info!(%disk, free_bytes, "there is room again: new data is accepted");
        } else {
            let needed_bytes = space_advice::needed_bytes(options);
            let reserve_bytes = options.reserve_bytes;
            let advice = space_advice::advice(options, free_bytes, total_bytes);
            warn!(%disk, free_bytes, total_bytes, needed_bytes, reserve_bytes, "{advice}");
        }
    }

    fn free_space(&self) -> (u64, u64) {
        let sample = || sample_space(&self.engine);
        match self.engine.options.pump {
            Pump::Threads => self.space.get(Instant::now(), sample),
            Pump::Manual => sample(),
        }
    }
}

/// A file system that does not report its free space does not count as full.
fn sample_space(engine: &Engine) -> (u64, u64) {
    let sample = engine.fs.free_space(&engine.root);
    sample.unwrap_or((u64::MAX, u64::MAX))
}

/// A number that no other directory has: a hash of time, process, path and random keys.
fn random_disk_id(root: &Path) -> u128 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    let hash = |salt: u64| {
        let mut hasher = RandomState::new().build_hasher();
        hasher.write_u64(salt);
        hasher.write_u32(std::process::id());
        hasher.write(root.as_os_str().as_encoded_bytes());
        hasher.write_u128(
            SystemTime::now()
                .duration_since(SystemTime::UNIX_EPOCH)
                .map_or(0, |d| d.as_nanos()),
        );
        hasher.finish()
    };
    (u128::from(hash(1)) << 64) | u128::from(hash(2))
}
