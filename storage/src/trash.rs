//! The files of deleted logs, dropped segments and surplus WAL files move to the trash at once, and are freed in small steps.
//!
//! Freeing blocks delays every flush on the device, with online discard by about a millisecond for each MiB.
//!
//! Only the files that a log had when it was deleted are removed. A later log with the same key
//! uses the same directory name, and segment ids tell their files apart.
//!
//! No files are created while files move to the trash: see `Engine::file_creation`. The copier does
//! both, but one after the other. `recovery` repeats the deletions that it finds in the WAL.

use crate::LogKey;
use crate::engine::Engine;
use crate::health::TrashState;
use crate::segment::parse_segment_id;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tracing::warn;

/// A larger file is truncated by this much at a time.
const STEP_BYTES: u64 = 4 << 20;

/// A round frees one step, or this part of the trash if that is more. Time alone would not limit a file system with a
/// journal, which discards later.
const ROUND_DIVISOR: u64 = 256;

/// How many consecutive rounds wait for a file to be closed. If it is removed while open, its last
/// reader frees all of it at once.
const BUSY_ROUNDS_MAX: u32 = 50;

/// The free space that neither the reserve nor the next WAL file needs.
fn spare_bytes(engine: &Engine) -> u64 {
    let (free, _) = engine.fs.free_space(&engine.root).unwrap_or_default();
    free.saturating_sub(engine.options.reserve_bytes)
        .saturating_sub(engine.options.wal_file_bytes)
}

/// Measures the trash that an earlier run has left.
pub(crate) fn measure(engine: &Engine) {
    let list = |dir: PathBuf| {
        let names = engine.fs.read_dir(&dir).unwrap_or_default();
        names.into_iter().map(move |name| dir.join(name))
    };
    let files = list(engine.root.join("trash")).flat_map(list);
    let bytes: u64 = files.flat_map(|path| engine.fs.file_len(&path)).sum();
    engine.trash.lock().bytes += bytes;
}

/// Moves a file that is no longer needed to the trash. Removes it at once if it is small, or if the trash would exceed a
/// quarter of the spare space.
pub(crate) fn move_file(engine: &Engine, path: &Path) -> io::Result<()> {
    let bytes = engine.fs.file_len(path).unwrap_or(0);
    if bytes > STEP_BYTES {
        let mut state = engine.trash.lock();
        // Earlier releases remove only directories from the trash.
        let dir = format!("trash/file.{}", engine.next_segment_id());
        let dir = engine.root.join(dir);
        let to = dir.join(path.file_name().unwrap_or_default());
        if state.bytes + bytes <= spare_bytes(engine) / 4
            && engine.fs.create_dir_all(&dir).is_ok()
            && engine.fs.rename(path, &to).is_ok()
        {
            state.bytes += bytes;
            engine.maintenance.notify();
            return Ok(());
        }
    }
    engine.fs.remove_file(path)
}

/// Moves a log's files with segment ids below `before` to the trash, about `bytes` in all. Their
/// directory moves too, unless it holds newer files.
///
/// # Errors
/// Some of them may have moved: it can be tried again.
pub(crate) fn move_log(engine: &Engine, key: LogKey, before: u64, bytes: u64) -> io::Result<()> {
    let _file_creation = engine.file_creation.lock();
    let mut state = engine.trash.lock();
    state.bytes += bytes;
    let from = engine.log_dir(key);
    let to = engine.root.join("trash").join(format!("{key}.{before}"));
    let names = match engine.fs.read_dir(&from) {
        // A log that never had a segment has no folder.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names?,
    };
    let (newer, old): (Vec<String>, Vec<String>) = names
        .into_iter()
        .partition(|name| parse_segment_id(name).is_some_and(|number| number >= before));
    if newer.is_empty() && engine.fs.rename(&from, &to).is_ok() {
        return Ok(());
    }
    // A full disk may have no space for another directory, and the maintenance thread may remove it
    // meanwhile. Each file is then deleted at once.
    let moves = engine.fs.create_dir_all(&to).is_ok();
    old.iter().try_for_each(|name| {
        let path = from.join(name);
        match moves && engine.fs.rename(&path, &to.join(name)).is_ok() {
            true => Ok(()),
            false => engine.fs.remove_file(&path),
        }
    })
}

/// What a step did to a file, with the bytes that it freed.
enum FreeStep {
    Truncated(u64),
    Removed(u64),
    Postponed,
}

fn free_step(engine: &Engine, path: &Path) -> io::Result<FreeStep> {
    let len = engine.fs.file_len(path).unwrap_or(0);
    if len > STEP_BYTES && spare_bytes(engine) > 0 {
        let truncated = engine.fs.truncate_unshared(path, len - STEP_BYTES);
        let busy_rounds = &mut engine.trash.lock().busy_rounds;
        match truncated.map_err(|error| error.kind()) {
            Ok(()) => {
                *busy_rounds = 0;
                return Ok(FreeStep::Truncated(STEP_BYTES));
            }
            Err(io::ErrorKind::WouldBlock) if *busy_rounds < BUSY_ROUNDS_MAX => {
                *busy_rounds += 1;
                return Ok(FreeStep::Postponed);
            }
            Err(_) => {}
        }
    }
    engine.fs.remove_file(path).map(|()| FreeStep::Removed(len))
}

/// Frees the bytes of one round, for at most about `time`. Returns whether more is left.
pub(crate) fn free_round(engine: &Engine, time: Duration) -> bool {
    let bytes_max = match spare_bytes(engine) {
        0 => u64::MAX,
        _ => STEP_BYTES.max(engine.trash.lock().bytes / ROUND_DIVISOR),
    };
    let mut began = None;
    free_while(engine, |freed| {
        let is_first = began.is_none();
        let elapsed = began.get_or_insert_with(Instant::now).elapsed();
        is_first || (freed < bytes_max && elapsed < time)
    })
}

/// Before each step, asks `continues` with the bytes freed so far. Returns whether more is left.
pub(crate) fn free_while(engine: &Engine, mut continues: impl FnMut(u64) -> bool) -> bool {
    let trash = engine.root.join("trash");
    let mut state = engine.trash.lock();
    let logs = engine.fs.read_dir(&trash).unwrap_or_default();
    if logs.is_empty() {
        *state = TrashState::default();
    }
    drop(state);
    let mut freed = 0;
    for log in logs {
        let dir = trash.join(&log);
        let mut names = engine.fs.read_dir(&dir).unwrap_or_default();
        while let Some(name) = names.last() {
            if !continues(freed) {
                return true;
            }
            let bytes = match free_step(engine, &dir.join(name)) {
                Ok(FreeStep::Truncated(bytes)) => bytes,
                Ok(FreeStep::Removed(bytes)) => {
                    names.pop();
                    bytes
                }
                Ok(FreeStep::Postponed) => return true,
                // The directory's removal reports the error.
                Err(_) => break,
            };
            freed += bytes;
            let mut state = engine.trash.lock();
            state.bytes = state.bytes.saturating_sub(bytes);
        }
        if let Err(error) = engine.fs.remove_dir_all(&dir) {
            warn!(log, %error, "could not remove a deleted log from the trash");
            engine.removals.record_failure(dir, error);
        }
    }
    false
}
