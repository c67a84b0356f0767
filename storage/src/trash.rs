//! Deleted logs on their way out: their files move to the trash at once, and are removed when there is time.
//!
//! Promise: only the files that a log had when it was deleted are removed. A log created since with
//! the same key uses a folder of the same name: the segments' numbers tell their files apart.
//! Invariant: while files move, nobody makes new ones (see `Engine::making`; the copier, which does both, takes turns).
//! Not here: what a restart makes of deletions that it finds in the write-ahead log (see `recovery`).

use crate::LogKey;
use crate::engine::Engine;
use crate::segment::number_in;
use std::io;
use std::time::{Duration, Instant};
use tracing::warn;

/// Moves the files of a log with numbers below `before`: with their folder, unless there are others in it.
///
/// # Errors
/// Some of them may have moved: it can be tried again.
pub(crate) fn take(engine: &Engine, key: LogKey, before: u64) -> io::Result<()> {
    let _making = engine.making.lock();
    let from = engine.log_dir(key);
    let to = engine.root.join("trash").join(format!("{key}.{before}"));
    let names = match engine.fs.read_dir(&from) {
        // A log that never had a segment has no folder.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names?,
    };
    let (newer, old): (Vec<String>, Vec<String>) = names
        .into_iter()
        .partition(|name| number_in(name).is_some_and(|number| number >= before));
    if newer.is_empty() && engine.fs.rename(&from, &to).is_ok() {
        return Ok(());
    }
    // A full disk may have no room for one more folder, and the keeper may remove it meanwhile.
    // Then each file is deleted at once.
    let moves = engine.fs.create_dir_all(&to).is_ok();
    old.iter().try_for_each(|name| {
        let path = from.join(name);
        match moves && engine.fs.rename(&path, &to.join(name)).is_ok() {
            true => Ok(()),
            false => engine.fs.remove_file(&path),
        }
    })
}

/// Removes files from the trash, one after the other, for about as long as `time`. Says whether there are more.
pub(crate) fn empty(engine: &Engine, time: Duration) -> bool {
    let (trash, began) = (engine.root.join("trash"), Instant::now());
    for log in engine.fs.read_dir(&trash).unwrap_or_default() {
        let dir = trash.join(&log);
        for name in engine.fs.read_dir(&dir).unwrap_or_default() {
            if began.elapsed() >= time {
                return true;
            }
            if engine.fs.remove_file(&dir.join(name)).is_err() {
                // What is wrong, the folder's removal says.
                break;
            }
        }
        if let Err(error) = engine.fs.remove_dir_all(&dir) {
            warn!(log, %error, "could not remove a deleted log from the trash");
            engine.removals.record_failure(dir, error);
        }
    }
    false
}
