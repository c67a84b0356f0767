//! The maintenance thread: prepares WAL files, takes checkpoints when they are due, and empties the trash.

use super::DiskInner;
use crate::checkpoint::pacing::Pause;
use crate::engine::Engine;
use crate::log::inner::LogInner;
use crate::vfs::is_shortage;
use crate::{copier, space_advice, trash};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tracing::{debug, warn};

pub(super) const SLEEP_MIN: Duration = Duration::from_millis(100);
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The trash is emptied in slices of at most this long, with equally long pauses for other I/O. A
/// deleted topic may have thousands of files.
const REMOVAL_SLICE: Duration = Duration::from_millis(20);

impl DiskInner {
    /// How much more free space the disk needs for its reserve, and at least for another WAL file.
    fn missing_bytes(&self) -> u64 {
        let options = &self.engine.options;
        let needed = options.reserve_bytes.max(options.wal_file_bytes);
        needed.saturating_sub(self.free_space().0)
    }

    pub(super) fn is_checkpoint_due(&self, since_last: Duration) -> bool {
        let engine = &self.engine;
        // A checkpoint can save every log and still need an old WAL file, because it takes its position first.
        let frees_wal = engine.can_free_wal();
        let has_failed = self.checkpoint_error.lock().is_some();
        let is_backing_off = has_failed && since_last < SLEEP_MAX;
        let is_time = engine.is_checkpoint_urgent()
            || since_last >= engine.options.checkpoint_every
            || (frees_wal && !is_backing_off && self.missing_bytes() > 0);
        is_time && (frees_wal || has_failed || self.has_unsaved())
    }

    /// Whether a checkpoint may take its time, because no writer and no caller would wait for it.
    pub(super) fn may_pace(&self) -> bool {
        !self.engine.status.is_stopped()
            && !self.engine.is_checkpoint_urgent()
            && self.checkpoint_waiters.load(Ordering::Relaxed) == 0
            && self.missing_bytes() == 0
    }

    /// Takes a checkpoint if one is due, and returns whether it attempted one.
    pub(super) fn reclaim_wal(&self, since_checkpoint: Duration, pause: Option<Pause<'_>>) -> bool {
        let is_due = self.is_checkpoint_due(since_checkpoint);
        if is_due && let Err(error) = self.take_checkpoint(pause.filter(|_| self.may_pace())) {
            warn!(%error, "checkpoint put off");
        }
        self.engine.wal_files.release_spares(self.missing_bytes());
        is_due
    }

    /// Each start begins a new WAL file. On a full disk it must reuse an old one, which only a checkpoint frees. A later
    /// checkpoint would wait for the first write, and that write for the file. Space for just one file is too little,
    /// because the copies of replayed entries may take it first.
    pub(super) fn reclaim_wal_before_first_write(&self) {
        let engine = &self.engine;
        if self.free_space().0 < space_advice::needed_bytes(&engine.options)
            && engine.can_free_wal()
        {
            self.reclaim_wal(Duration::MAX, None);
        }
    }

    fn has_unsaved(&self) -> bool {
        let logs: Vec<Arc<LogInner>> = self.logs.lock().values().cloned().collect();
        logs.iter().any(|l| l.state.lock().unsaved)
    }
}

pub(super) fn run(engine: &Engine, disk: &Weak<DiskInner>) {
    let _guard = engine.poison_on_panic("keeper");
    let interval = engine.options.checkpoint_every;
    let mut interval_start = Instant::now();
    trash::measure(engine);
    while !engine.status.is_stopped() {
        let began = Instant::now();
        prepare_ahead(engine);
        let Some(inner) = disk.upgrade() else { return };
        let (now, mut paused) = (Instant::now(), Duration::ZERO);
        let mut has_trash = true;
        let mut pause = |time| {
            std::thread::sleep(time);
            paused += time;
            *inner.checkpoint_began.lock() = Some(Instant::now());
            prepare_ahead(engine);
            copier::sync_if_due(engine);
            has_trash |= engine.trash.lock().bytes > 0;
            has_trash = has_trash && trash::free_round(engine, REMOVAL_SLICE / 2);
            // If this is the last handle, it keeps the directory locked.
            inner.may_pace() && Arc::strong_count(&inner) > 1
        };
        if inner.reclaim_wal(
            now.saturating_duration_since(interval_start),
            Some(&mut pause),
        ) {
            // Checkpoints write for at most half of the time. A WAL that fills starts the next one earlier.
            interval_start = now + (paused * 2).saturating_sub(interval);
        }
        copier::sync_if_due(engine);
        drop(inner);
        engine.removals.forget_removed(&*engine.fs);
        let removes = trash::free_round(engine, REMOVAL_SLICE);
        let left = interval.saturating_sub(interval_start.elapsed());
        // An overdue checkpoint has nothing to do while nobody writes, so this is not checked often.
        let sleep = match removes {
            true => REMOVAL_SLICE,
            false if left.is_zero() => SLEEP_MAX,
            false => left.clamp(SLEEP_MIN, SLEEP_MAX),
        };
        engine
            .stats
            .maintenance_time
            .add(began.elapsed().saturating_sub(paused));
        engine.maintenance.wait(sleep);
    }
}

pub(super) fn prepare_ahead(engine: &Engine) {
    match engine.wal_files.prepare_ahead(&engine.scheduler) {
        Ok(()) => {}
        Err(error) if is_shortage(&error) => {
            debug!(%error, "could not prepare the next write-ahead file");
        }
        // A sync may have failed, and syncs are never retried.
        Err(error) => engine.poison(format!(
            "making a file ready in {}: {error}",
            engine.wal_files.folder.dir.display()
        )),
    }
}
