//! Makes written segments and their directory entries durable. A failed sync is never retried.

use crate::engine::Engine;
use crate::error::CheckpointError;
use crate::segment::SegmentFile;
use crate::vfs::is_shortage;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// Syncs of segments in flight at once: enough to keep a disk busy, few enough to leave room for
/// others.
const SYNC_THREADS: usize = 4;

/// Syncs what was written to segments so far. One at a time: when a second caller gets its turn,
/// what the first one took is synced, too.
pub(crate) fn sync_segments(engine: &Engine) -> Result<(), CheckpointError> {
    let _one = engine.syncing.lock();
    if let Some(why) = engine.poison_reason() {
        return Err(CheckpointError::Poisoned(why));
    }
    let segments = std::mem::take(&mut *engine.dirty.lock());
    let dirs = std::mem::take(&mut *engine.dirty_dirs.lock());
    let failed = Mutex::new(None);
    let sync_all = |segments: &[Arc<SegmentFile>]| {
        for segment in segments {
            if let Err(e) = segment.sync() {
                *failed.lock() = Some((segment.log_path.clone(), e));
                return;
            }
        }
    };
    if engine.options.pump == crate::Pump::Manual {
        sync_all(&segments);
    } else {
        let share = segments.len().div_ceil(SYNC_THREADS).max(1);
        std::thread::scope(|scope| {
            segments
                .chunks(share)
                .for_each(|some| drop(scope.spawn(|| sync_all(some))))
        });
    }
    // A deleted log's folder is gone: it has no names left that could be lost.
    let dirs_failed = dirs.iter().find_map(|key| {
        let dir = engine.log_dir(*key);
        match engine.fs.sync_dir(&dir) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            other => other.err().map(|e| (dir, e)),
        }
    });
    let logs_dir = engine.root.join("logs");
    let parent_failed = if dirs.is_empty() {
        None
    } else {
        engine.fs.sync_dir(&logs_dir).err().map(|e| (logs_dir, e))
    };
    match failed.into_inner().or(dirs_failed).or(parent_failed) {
        None => Ok(()),
        Some((path, source)) => {
            if is_shortage(&source) {
                // A folder could not be opened, so it was not synced either: the next checkpoint does it.
                engine.dirty_dirs.lock().extend(dirs);
            } else {
                engine.poison(format!("syncing {}: {source}", path.display()));
            }
            Err(CheckpointError::Io {
                what: "sync",
                path,
                source,
            })
        }
    }
}
