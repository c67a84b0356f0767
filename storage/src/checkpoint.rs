//! Takes checkpoints. A checkpoint stores an image of every log's state, and the WAL position at
//! which replay begins.
//!
//! Every segment byte that a checkpoint refers to is synced before the checkpoint file is. A log's
//! image includes its operations up to `last_op`, so replay skips those.
//!
//! The steps run in this order: note the WAL position, take the images, wait for their operations
//! and sync the segments, replace the previous file, and only then recycle WAL files. A failed sync
//! is never retried, because the retry would report success without writing anything.

pub(crate) mod format;
pub(crate) mod pacing;

use crate::bypass::backlog::LastOperation;
use crate::checkpoint::format::{MAGIC, VERSION, disk_seed, encode_state, set_last_op};
use crate::checkpoint::pacing::{Pause, spread_writeback};
use crate::codec::{Encoder, crc};
use crate::engine::{Engine, WaitError};
use crate::error::CheckpointError;
use crate::identity::replace;
use crate::log::inner::{LogInner, Logs};
use crate::log::state::CapturedState;
use crate::segment::SegmentFile;
use crate::trash;
use crate::vfs::is_shortage;
use crate::wal::WalPosition;
use crate::workers::Workers;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) const FILE: &str = "checkpoint";

/// Enough for ten thousand logs of 400 KB each, and small enough to read into memory.
pub(crate) const BYTES_MAX: u64 = 4 << 30;

/// The minimum number of WAL files kept for reuse, if the WAL's budget allows it.
const SPARES_MIN: usize = 4;

/// What one checkpoint collected: the file's bytes, and the logs to mark unsaved again if it is not
/// written.
#[derive(Default)]
struct CheckpointImages {
    count: u32,
    bytes: Vec<u8>,
    saved: Vec<Arc<LogInner>>,
    /// Active segments that may use the WAL bypass once the checkpoint has their ids.
    active: Vec<Arc<SegmentFile>>,
    /// For each log with a backlog: where its image ends in `bytes`, and the `last_op` that belongs there.
    unnumbered: Vec<(usize, LastOperation)>,
    last_op: u64,
}

/// Takes a checkpoint. Without `pause`, it writes as fast as the device allows.
pub(crate) fn take(
    workers: &Workers,
    logs: &Mutex<Logs>,
    pause: Option<Pause<'_>>,
) -> Result<(), CheckpointError> {
    let engine = &workers.engine;
    check_running(engine)?;
    let position = engine.wal.position();
    engine.reset_bypass_count();
    engine.copies.forget_idle_logs();
    let mut images = collect_images(logs);
    let outcome = wait_for_operations(workers, &mut images)
        .and_then(|()| sync(engine, pause))
        .and_then(|()| {
            write(engine, position, &images).map_err(|source| CheckpointError::Io {
                what: "write the checkpoint in",
                path: engine.root.clone(),
                source,
            })
        });
    if outcome.is_err() {
        images
            .saved
            .iter()
            .for_each(|log| log.state.lock().unsaved = true);
        return outcome;
    }
    images
        .active
        .iter()
        .for_each(|segment| segment.mark_recoverable());
    let budget = (engine.options.wal_budget_bytes / engine.options.wal_file_bytes) as usize;
    // Keeps as many files as were in use: the next checkpoint will need about as many, and a new
    // file must first be filled with zeros.
    let spares = engine.wal_files.used_files().max(SPARES_MIN).min(budget);
    let remove = |path: &Path| trash::move_file(engine, path);
    let recycled = engine.wal_files.recycle(position.file, spares, remove);
    engine.update_wal_used();
    engine.wake_capacity_waiters();
    recycled.map_err(|source| CheckpointError::Io {
        what: "recycle the write-ahead log in",
        path: engine.wal_files.folder.dir.clone(),
        source,
    })?;
    engine.stats.checkpoints.fetch_add(1, Ordering::Relaxed);
    engine
        .stats
        .checkpoint_bytes
        .fetch_add(images.bytes.len() as u64, Ordering::Relaxed);
    Ok(())
}

fn sync(engine: &Engine, pause: Option<Pause<'_>>) -> Result<(), CheckpointError> {
    let Some(pause) = pause else {
        return engine.sync_segments();
    };
    // Otherwise the copier would dirty the segments again, and the sync would write them all at once.
    let _deferred = engine.copies.defer_short_runs();
    spread_writeback(engine, pause)?;
    check_running(engine)?;
    engine.sync_segments()
}

fn check_running(engine: &Engine) -> Result<(), CheckpointError> {
    match (engine.status.poison_reason(), engine.status.is_closed()) {
        (Some(reason), _) => Err(CheckpointError::Poisoned(reason)),
        (None, true) => Err(CheckpointError::Closed),
        (None, false) => Ok(()),
    }
}

fn collect_images(logs: &Mutex<Logs>) -> CheckpointImages {
    let logs: Vec<Arc<LogInner>> = logs.lock().values().cloned().collect();
    let mut encoder = Encoder::default();
    let (mut count, mut saved, mut active) = (0, Vec::new(), Vec::new());
    let mut unnumbered = Vec::new();
    for log in logs {
        // No storage lock is held here, because the owner takes its own.
        let source = log.source.lock().clone();
        let captured = if log.state.lock().unsaved {
            source.and_then(|s| s.capture())
        } else {
            None
        };
        let mut state = log.state.lock();
        if state.deleted.is_some() {
            continue;
        }
        let newer = |c: &CapturedState| {
            state
                .captured
                .as_ref()
                .is_none_or(|old| old.applied.index <= c.applied.index)
        };
        // The log may have been truncated below the captured entry since. Then that state must not
        // be kept.
        if let Some(captured) = captured.filter(newer)
            && state
                .last
                .is_some_and(|last| captured.applied.index <= last.index)
        {
            state.captured = Some(captured);
        }
        encode_state(&mut encoder, &state);
        unnumbered.extend(
            state
                .backlog
                .last_operation()
                .map(|op| (encoder.0.len(), op)),
        );
        count += 1;
        let last = state.segments.last().filter(|s| !s.file.is_recoverable());
        active.extend(last.map(|s| s.file.clone()));
        if state.unsaved {
            state.unsaved = false;
            drop(state);
            saved.push(log);
        }
    }
    CheckpointImages {
        count,
        bytes: encoder.0,
        saved,
        active,
        unnumbered,
        last_op: 0,
    }
}

/// Waits until every operation in the images is numbered, durable and copied to its segment.
fn wait_for_operations(
    workers: &Workers,
    images: &mut CheckpointImages,
) -> Result<(), CheckpointError> {
    let engine = &workers.engine;
    let wait_error = |wait_error| match wait_error {
        WaitError::Poisoned => {
            CheckpointError::Poisoned(engine.status.poison_reason().unwrap_or_default())
        }
        WaitError::Closed => CheckpointError::Closed,
        WaitError::NoSpace => CheckpointError::Stalled,
    };
    for (end, op) in &images.unnumbered {
        let op = workers.wait_numbered(op).map_err(wait_error)?;
        set_last_op(&mut images.bytes[..*end], op);
    }
    check_running(engine)?;
    images.last_op = engine.queue.last_op();
    workers.wait_durable(images.last_op).map_err(wait_error)?;
    // The committer queues a group's copies before it releases its lock.
    drop(workers.committer.lock());
    workers
        .wait_copied(&engine.copies.push_barrier())
        .map_err(wait_error)
}

/// Records that a new disk holds nothing. Files may be created before the first operation, and
/// without a checkpoint they would look like the remains of lost logs.
pub(crate) fn write_first(engine: &Engine) -> io::Result<()> {
    let position = engine.wal.position();
    write(engine, position, &CheckpointImages::default())
}

fn write(engine: &Engine, position: WalPosition, images: &CheckpointImages) -> io::Result<()> {
    let mut encoder = Encoder::default();
    encoder.0.extend_from_slice(&MAGIC);
    encoder.u32(VERSION);
    encoder.u64(position.sequence);
    encoder.u64(position.file);
    encoder.u64(position.at);
    encoder.u64(images.last_op);
    encoder.u32(images.count);
    encoder.0.extend_from_slice(&images.bytes);
    let sum = crc(disk_seed(engine.identity.id), &encoder.0);
    encoder.u32(sum);
    replace(&engine.fs, &engine.root, FILE, &encoder.0).inspect_err(|source| {
        if !is_shortage(source) {
            engine.poison(format!(
                "writing the checkpoint in {}: {source}",
                engine.root.display()
            ));
        }
    })
}
