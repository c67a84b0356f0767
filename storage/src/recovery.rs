//! Recovers the logs: loads the checkpoint's images, then replays the WAL from the checkpoint's
//! position.
//!
//! Every acknowledged operation is restored. An unacknowledged one is restored completely or not at
//! all. Recovering twice gives the same result. `wal::reader` distinguishes a torn tail from
//! corruption, and `bypassed` handles payloads that are only in their segments.

mod bypassed;
mod replay;
mod short_files;

pub use replay::RecoveryProgress;

use crate::checkpoint::format::CheckpointFile;
use crate::engine::{Engine, ResumePoint};
use crate::error::OpenError;
use crate::identity::{DiskIdentity, read_file};
use crate::log::inner::{LogInner, Logs};
use crate::log::state::LogState;
use crate::recovery::replay::Replay;
use crate::types::BLOCK_BYTES;
use crate::vfs::Vfs;
use crate::wal::active::{self, ActiveWalRecorder};
use crate::wal::pool::{UsedWalFile, WalFilePool};
use crate::wal::reader::{GroupChain, LocatedGroup, WalFiles, io_error};
use crate::wal::{WalDirectory, WalPosition};
use crate::workers::Workers;
use crate::{DiskOptions, DiskTuning, checkpoint};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::{info, warn};

/// The checkpoint, and the WAL groups from its position on.
struct DiskScan {
    checkpoint: Option<CheckpointFile>,
    from: WalPosition,
    files: WalFiles,
    chain: GroupChain,
}

impl DiskScan {
    fn read(fs: &Arc<dyn Vfs>, root: &Path, disk: u128) -> Result<Self, OpenError> {
        let path = root.join(checkpoint::FILE);
        let checkpoint = match read_file(fs, &path, checkpoint::BYTES_MAX)
            .map_err(|e| OpenError::reading(&path, e))?
        {
            None => None,
            Some(bytes) => {
                let damaged = || OpenError::Corrupt {
                    path: path.clone(),
                    position: 0,
                    what: "the checkpoint does not match its checksum".into(),
                };
                Some(CheckpointFile::decode(&bytes, disk).ok_or_else(damaged)?)
            }
        };
        let files = WalFiles::list(fs, root, disk)?;
        let from = checkpoint.as_ref().map_or(
            WalPosition {
                sequence: 1,
                ..WalPosition::default()
            },
            |h| h.position,
        );
        let chain = files.valid_chain(from)?;
        Ok(Self {
            checkpoint,
            from,
            files,
            chain,
        })
    }

    fn resume(&self, folder: Arc<WalDirectory>) -> Result<ResumePoint, OpenError> {
        let Self {
            checkpoint,
            from,
            files,
            chain,
        } = self;
        let last_op = chain.groups.last().map_or(0, |g| {
            (g.header.first_op + u64::from(g.header.operations)).saturating_sub(1)
        });
        let next_op = last_op.max(checkpoint.as_ref().map_or(0, |h| h.last_op)) + 1;
        let needed = files.numbers.iter().filter(|n| **n >= from.file);
        // A checkpoint may point at a file that was never created. The next recovery would not read a
        // file with a lower number.
        let next_number = (files.highest + 1).max(from.file);
        let used = needed.map(|&number| {
            let bytes = files.len(number)?;
            Ok(UsedWalFile { number, bytes })
        });
        let used = used.collect::<Result<_, OpenError>>()?;
        Ok(ResumePoint {
            next_op,
            // Until the first group is written, a checkpoint points at the file that will get it.
            position: WalPosition {
                sequence: chain.end.sequence,
                file: next_number,
                at: BLOCK_BYTES as u64,
            },
            wal_files: WalFilePool::new(folder, next_number, used, files.reusable()),
        })
    }
}

/// Recovers the directory `root`. The caller holds its lock and has read its identity.
pub(crate) fn recover(
    fs: Arc<dyn Vfs>,
    root: &Path,
    options: DiskOptions,
    tuning: DiskTuning,
    identity: DiskIdentity,
    format: u32,
    progress: &dyn Fn(RecoveryProgress),
) -> Result<(Workers, Logs), OpenError> {
    let path = root.join(checkpoint::FILE);
    let scan = DiskScan::read(&fs, root, identity.id)?;
    let DiskScan {
        checkpoint,
        files,
        chain,
        ..
    } = &scan;
    let is_new = checkpoint.is_none() && chain.groups.is_empty();
    if is_new {
        refuse_orphaned_logs(&fs, root)?;
    }
    let folder = Arc::new(WalDirectory {
        fs: fs.clone(),
        dir: root.join("wal"),
        disk: identity.id,
        file_bytes: options.wal_file_bytes,
    });
    let resume = scan.resume(folder)?;
    let engine = Engine::new(fs.clone(), root, options, tuning, identity, resume);
    let recorder = ActiveWalRecorder::open(&fs, root, identity.id)
        .map_err(io_error("open", &root.join(active::FILE)))?;
    let workers = Workers::new(engine.clone(), recorder, chain.end.sequence);
    if is_new {
        checkpoint::write_first(&engine).map_err(io_error("write", &path))?;
    }
    if let Some(last) = chain.groups.last() {
        make_durable(&engine, files, last)?;
    }
    let chain = &chain.groups;
    let states = match checkpoint {
        None => Vec::new(),
        Some(checkpoint) => checkpoint.logs(&engine).ok_or_else(|| OpenError::Corrupt {
            path: path.clone(),
            position: 0,
            what: "the checkpoint's logs do not decode".into(),
        })?,
    };
    let mut replay = Replay::new(&workers, states, format, progress);
    replay.run(files, chain)?;
    let (logs, bytes) = replay.finish()?;
    clean_up(&engine, &logs, &scan)?;
    if !chain.is_empty() {
        info!(
            groups = chain.len(),
            bytes,
            logs = logs.len(),
            "write-ahead log replayed"
        );
    }
    progress(RecoveryProgress {
        done_logs: logs.len(),
        total_logs: logs.len(),
        bytes_replayed: bytes,
    });
    Ok((workers, logs))
}

/// Frees the files and the memory that the recovered logs do not need.
fn clean_up(engine: &Engine, logs: &Logs, scan: &DiskScan) -> Result<(), OpenError> {
    remove_unreferenced_files(engine, logs);
    logs.values().for_each(|log| detach(&mut log.state.lock()));
    for number in scan.files.numbers.iter().filter(|n| **n < scan.from.file) {
        let path = scan.files.path(*number);
        engine
            .fs
            .remove_file(&path)
            .map_err(io_error("remove", &path))?;
    }
    Ok(())
}

/// Copies what a log keeps of replayed operations. Each slice would keep its whole WAL group in memory.
fn detach(state: &mut LogState) {
    let captured = state.captured.as_mut().map(|captured| &mut captured.state);
    for bytes in state.vote.iter_mut().chain(captured) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

/// Writes the last group again. Its first write may have failed although its bytes can still be
/// read, from a cache of the kernel or the disk: they would not be durable. One group is in flight
/// at a time, so all others were durable before it was begun.
fn make_durable(engine: &Engine, files: &WalFiles, last: &LocatedGroup) -> Result<(), OpenError> {
    let path = files.path(last.file);
    match files.bytes(last)? {
        Some(bytes) => engine
            .wal_files
            .folder
            .rewrite(last.file, last.at, &bytes)
            .map_err(io_error("write", &path)),
        None => Ok(()),
    }
}

/// Refuses log files in a directory that has neither a checkpoint nor WAL groups, because nothing
/// describes their contents.
fn refuse_orphaned_logs(fs: &Arc<dyn Vfs>, root: &Path) -> Result<(), OpenError> {
    let dir = root.join("logs");
    let names = fs.read_dir(&dir).map_err(io_error("list", &dir))?;
    let holds = |name: &String| {
        fs.read_dir(&dir.join(name))
            .is_ok_and(|files| !files.is_empty())
    };
    match names.iter().find(|name| holds(name)) {
        None => Ok(()),
        Some(name) => Err(OpenError::Corrupt {
            path: root.join(checkpoint::FILE),
            position: 0,
            what: format!("the checkpoint is missing, and logs/{name} is not empty"),
        }),
    }
}

/// Removes segment files that no log knows: a crash leaves them if it comes after the files are
/// created and before an operation names them.
fn remove_unreferenced_files(engine: &Engine, logs: &Logs) {
    let dir = engine.root.join("logs");
    let Ok(names) = engine.fs.read_dir(&dir) else {
        return;
    };
    let known: HashMap<String, &Arc<LogInner>> =
        logs.iter().map(|(k, l)| (k.to_string(), l)).collect();
    for name in names {
        let Some(log) = known.get(&name) else {
            continue;
        };
        let state = log.state.lock();
        let keep: HashSet<PathBuf> = state
            .all_segments()
            .flat_map(|s| [s.file.log_path.clone(), s.file.index_path.clone()])
            .collect();
        if state.fenced.is_some() {
            continue;
        }
        drop(state);
        let folder = dir.join(&name);
        let Ok(files) = engine.fs.read_dir(&folder) else {
            continue;
        };
        for path in files
            .iter()
            .map(|f| folder.join(f))
            .filter(|p| !keep.contains(p))
        {
            if let Err(error) = engine.fs.remove_file(&path) {
                warn!(path = %path.display(), %error, "could not remove a file that no log needs");
            }
        }
    }
}
