//! From files to logs: the checkpoint's images, then the write-ahead log from its position on.
//!
//! Promise: every operation that was acknowledged is there again; one that was not is there whole
//! or not at all. Recovering twice gives the same result.
//! Not here: payloads that are in their segments already (see `placed`), and which groups of the write-ahead log are a torn tail and which are damage (see `wal::reader`).

mod placed;
mod short_files;

use crate::checkpoint::format::{Head, decode_base, decode_segment, segment_of};
use crate::copy_queue::Job;
use crate::engine::{Engine, Resume};
use crate::error::{OpenError, ReadError};
use crate::identity::{DiskIdentity, FORMAT_OLDEST, read_file};
use crate::log::base::Base;
use crate::log::inner::{LogInner, Logs};
use crate::log::state::{Dropped, LogOptions, State};
use crate::recovery::placed::Placed;
use crate::recovery::short_files::{Short, fence_short, short_file, short_files};
use crate::segment::{Copy, Origin};
use crate::types::BLOCK_BYTES;
use crate::vfs::Vfs;
use crate::wal::group::{HEADER_BYTES, Operation, to_entry};
use crate::wal::pool::{UsedWalFile, WalFilePool};
use crate::wal::reader::{Found, WalFiles, io_error};
use crate::wal::{Position, WalFolder};
use crate::workers::Workers;
use crate::{DiskOptions, EntryId, Kind, LogKey, checkpoint};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::{info, warn};

/// How far recovery is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoveryProgress {
    pub done_logs: usize,
    pub total_logs: usize,
    pub bytes_replayed: u64,
}

/// Opens what lies in `root`. The caller holds its lock and has its identity.
pub(crate) fn recover(
    fs: Arc<dyn Vfs>,
    root: &Path,
    options: DiskOptions,
    identity: DiskIdentity,
    format: u32,
    progress: &dyn Fn(RecoveryProgress),
) -> Result<(Workers, Logs), OpenError> {
    let path = root.join(checkpoint::FILE);
    let head = match read_file(&fs, &path, checkpoint::BYTES_MAX)
        .map_err(|e| OpenError::reading(&path, e))?
    {
        None => None,
        Some(bytes) => {
            let damaged = || OpenError::Corrupt {
                path: path.clone(),
                position: 0,
                what: "the checkpoint does not match its checksum".into(),
            };
            Some(Head::decode(&bytes, identity.id).ok_or_else(damaged)?)
        }
    };
    let files = WalFiles::list(&fs, root, identity.id)?;
    let from = head.as_ref().map_or(
        Position {
            sequence: 1,
            ..Position::default()
        },
        |h| h.position,
    );
    let chain = files.sound_chain(from)?;
    let is_new = head.is_none() && chain.groups.is_empty();
    if is_new {
        refuse_forgotten_logs(&fs, root)?;
    }
    let last_op = chain.groups.last().map_or(0, |g| {
        (g.header.first_op + u64::from(g.header.operations)).saturating_sub(1)
    });
    let next_op = last_op.max(head.as_ref().map_or(0, |h| h.last_op)) + 1;
    let (needed, old): (Vec<u64>, Vec<u64>) = files.numbers.iter().partition(|n| **n >= from.file);
    // A checkpoint may point at a file that was never created. The next recovery would not read a
    // file with a lower number.
    let next_number = (files.highest + 1).max(from.file);
    let used = needed.into_iter().map(|number| {
        let bytes = files.len(number)?;
        Ok(UsedWalFile { number, bytes })
    });
    let used = used.collect::<Result<_, OpenError>>()?;
    let folder = Arc::new(WalFolder {
        fs: fs.clone(),
        dir: root.join("wal"),
        disk: identity.id,
        file_bytes: options.wal_file_bytes,
    });
    let resume = Resume {
        next_op,
        // Until the first group is written, a checkpoint points at the file that will get it.
        position: Position {
            sequence: chain.end.sequence,
            file: next_number,
            at: BLOCK_BYTES as u64,
        },
        wal_files: WalFilePool::new(folder, next_number, used, files.reusable()),
    };
    let engine = Engine::new(fs.clone(), root, options, identity, resume);
    let workers = Workers::new(engine.clone(), chain.end.sequence);
    if is_new {
        checkpoint::write_first(&engine).map_err(io_error("write", &path))?;
    }
    if let Some(last) = chain.groups.last() {
        make_durable(&engine, &files, last)?;
    }
    let chain = chain.groups;
    let states = match &head {
        None => Vec::new(),
        Some(head) => head.logs(&engine).ok_or_else(|| OpenError::Corrupt {
            path: path.clone(),
            position: 0,
            what: "the checkpoint's logs do not decode".into(),
        })?,
    };
    if format > FORMAT_OLDEST {
        // Before anything is copied to them, too.
        let growing = states.iter().filter_map(|s| s.segments.last());
        growing.for_each(|segment| segment.file.measure());
    }
    let mut replay = Replay {
        engine: &engine,
        workers: &workers,
        logs: Logs::new(),
        placed: Placed::default(),
        deletes: HashMap::new(),
        // Checked before anything is copied to them: a copy past a file's end would hide that it is
        // short.
        short: states.iter().flat_map(short_files).collect(),
        bytes: 0,
        progress,
    };
    replay.logs.extend(
        states
            .into_iter()
            .map(|s| (s.key, LogInner::new(engine.clone(), s))),
    );
    replay.run(&files, &chain)?;
    if format > FORMAT_OLDEST {
        let Replay { placed, logs, .. } = &mut replay;
        placed.settle(&workers, logs)?;
    }
    replay.throw_away_deleted();
    let (logs, bytes) = (replay.logs, replay.bytes);
    fence_short(&logs, &replay.short);
    sweep(&engine, &logs);
    logs.values().for_each(|log| detach(&mut log.state.lock()));
    for number in old {
        let path = files.path(number);
        fs.remove_file(&path).map_err(io_error("remove", &path))?;
    }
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

/// Copies what a log keeps of replayed operations. Each slice would keep its whole WAL group in memory.
fn detach(state: &mut State) {
    let captured = state.captured.as_mut().map(|captured| &mut captured.state);
    for bytes in state.vote.iter_mut().chain(captured) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

/// Writes the last group again. Its first write may have failed although its bytes can still be
/// read, from a cache of the kernel or the disk: they would not be durable. One group is in flight
/// at a time, so all others were durable before it was begun.
fn make_durable(engine: &Engine, files: &WalFiles, last: &Found) -> Result<(), OpenError> {
    let path = files.path(last.file);
    match files.bytes(last)? {
        Some(bytes) => engine
            .wal_files
            .folder
            .write_again(last.file, last.at, &bytes)
            .map_err(io_error("write", &path)),
        None => Ok(()),
    }
}

/// Logs begin in the write-ahead log: without it and without a checkpoint there is nothing to tell what
/// their files hold.
fn refuse_forgotten_logs(fs: &Arc<dyn Vfs>, root: &Path) -> Result<(), OpenError> {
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
fn sweep(engine: &Engine, logs: &Logs) {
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
            .flat_map(|s| [s.file.log_path.clone(), s.file.ledger_path.clone()])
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

struct Replay<'a> {
    engine: &'a Arc<Engine>,
    workers: &'a Workers,
    logs: Logs,
    /// The last deletion of a log: earlier operations on it are skipped.
    deletes: HashMap<LogKey, u64>,
    short: Vec<Short>,
    placed: Placed,
    bytes: u64,
    progress: &'a dyn Fn(RecoveryProgress),
}

impl Replay<'_> {
    fn run(&mut self, files: &WalFiles, chain: &[Found]) -> Result<(), OpenError> {
        self.find_deletes(files, chain)?;
        let total = self.logs.len();
        for found in chain {
            let operations = files.operations(found)?.ok_or_else(|| OpenError::Corrupt {
                path: files.path(found.file),
                position: found.at,
                what: format!(
                    "group {} does not match its checksums",
                    found.header.sequence
                ),
            })?;
            if operations.iter().any(|(_, o)| o.is_of_format_2()) {
                self.engine.wal.note_format_2(found.header.sequence);
            }
            for (op, (key, operation)) in (found.header.first_op..).zip(operations) {
                self.bytes += operation.payload_len() as u64;
                self.redo(op, key, operation)
                    .map_err(|what| OpenError::Corrupt {
                        path: files.path(found.file),
                        position: found.at,
                        what,
                    })?;
            }
            self.drain();
            (self.progress)(RecoveryProgress {
                done_logs: 0,
                total_logs: total.max(self.logs.len()),
                bytes_replayed: self.bytes,
            });
        }
        Ok(())
    }

    /// Finds deletions before the replay, from the descriptors alone: a deleted log may have lost
    /// its files long ago.
    fn find_deletes(&mut self, files: &WalFiles, chain: &[Found]) -> Result<(), OpenError> {
        for found in chain {
            let file = files.open(found.file)?;
            let len = HEADER_BYTES
                + found.header.operations as usize * crate::wal::group::DESCRIPTOR_BYTES;
            let bytes = files.read(&*file, found.file, found.at, len)?;
            for (op, key) in (found.header.first_op..).zip(crate::wal::group::deletions(&bytes)) {
                if let Some(key) = key {
                    self.deletes.insert(key, op);
                }
            }
        }
        Ok(())
    }

    fn delete(&mut self, op: u64, key: LogKey) {
        // The checkpoint may hold a later log with this key.
        let later = |log: &Arc<LogInner>| log.state.lock().last_op > op;
        if !self.logs.get(&key).is_some_and(later) {
            self.logs.remove(&key);
        }
    }

    /// Called after the replay, when it is known whether a log was created again. Then the folder
    /// is the new log's, and `sweep` removes the deleted one's files.
    fn throw_away_deleted(&self) {
        for key in self.deletes.keys().filter(|k| !self.logs.contains_key(k)) {
            let mut state = State::new(*key, LogOptions::default());
            state.deleted = Some(self.engine.next_segment_id());
            let log = LogInner::new(self.engine.clone(), state);
            self.engine.copies.push(vec![Job::Trash(log)]);
        }
    }

    fn redo(&mut self, op: u64, key: LogKey, operation: Operation) -> Result<(), String> {
        if self.deletes.get(&key).is_some_and(|delete| op <= *delete) {
            if matches!(operation, Operation::Delete) {
                self.delete(op, key);
            }
            return Ok(());
        }
        let engine = self.engine;
        if matches!(operation, Operation::Settle { .. }) {
            // The base is read from its files alone, so its entries must not wait in memory.
            while self.workers.copier.lock().step(engine).moved() {}
        }
        let log = self
            .logs
            .entry(key)
            .or_insert_with(|| {
                LogInner::new(engine.clone(), State::new(key, LogOptions::default()))
            })
            .clone();
        let mut state = log.state.lock();
        if op <= state.last_op {
            return Ok(());
        }
        let damaged = |e: ReadError| format!("replaying operation {op} on log {key}: {e}");
        let dropped = match operation {
            Operation::Entry {
                row,
                head,
                body,
                new_segment,
                placed,
            } => {
                let entry = to_entry(&row, head, body);
                let fits = state
                    .last
                    .is_none_or(|last: EntryId| last.index + 1 == row.index);
                if !fits || (row.kind == Kind::Data && row.base_offset != state.end_offset) {
                    return Err(format!(
                        "entry {} at offset {} of log {key} does not follow {:?} at {}",
                        row.index, row.base_offset, state.last, state.end_offset
                    ));
                }
                // A segment that holds nothing on this disk cannot be continued.
                let fresh = new_segment || !state.has_entries();
                let sealed = if fresh { state.seal() } else { None };
                let file = fresh.then(|| match self.placed.begun(key, row.index) {
                    Some(file) => file,
                    None => log.next_segment(&state, row.index),
                });
                let tail = state.push(&entry, row.length, row.payload_crc, file);
                self.short.extend(self.placed.note(key, &tail, placed));
                engine.budget.charge(tail.row.length as usize);
                state.durable = Some(row.id());
                let copy = Copy {
                    segment: tail.file,
                    row: tail.row,
                    head: tail.head,
                    body: tail.body,
                };
                let mut jobs: Vec<Job> = sealed.into_iter().map(Job::Seal).collect();
                jobs.push(Job::Copy(log.clone(), copy));
                engine.copies.push(jobs);
                Dropped::new()
            }
            Operation::Begin {
                segment,
                base_index,
                base_offset,
            } => {
                let origin = Origin {
                    id: segment,
                    base_offset,
                    base_index,
                    rows: 0,
                    bytes: 0,
                };
                self.placed.begin(key, engine.segment(key, origin));
                Dropped::new()
            }
            Operation::Vote(vote) => {
                state.vote = Some(vote);
                Dropped::new()
            }
            Operation::Truncate { keep, end_offset } => {
                state.truncate(keep, end_offset).map_err(damaged)?
            }
            Operation::Purge { upto, start_offset } => {
                state.purge(upto, start_offset).map_err(damaged)?
            }
            Operation::Snapshot {
                upto,
                next_offset,
                state: snapshot,
                replaces,
            } => {
                let replaces = match replaces {
                    Some(recorded) => recorded,
                    None => state.replaced_by(upto).map_err(damaged)?,
                };
                if replaces {
                    state.replace(upto, snapshot, next_offset, Base::default())
                } else {
                    let dropped = state.purge(upto, Some(next_offset)).map_err(damaged)?;
                    state.capture(upto, snapshot);
                    dropped
                }
            }
            Operation::Settle { upto, floor } => state.settle(upto, floor),
            Operation::Capture {
                applied,
                state: captured,
            } => {
                state.capture(applied, captured);
                Dropped::new()
            }
            Operation::Replace {
                upto,
                next_offset,
                state: snapshot,
                base,
            } => {
                let (segments, terms) = decode_base(&base)
                    .ok_or_else(|| format!("operation {op} on log {key} does not decode"))?;
                let segments = segments.iter();
                let base = Base {
                    segments: segments.map(|s| segment_of(s, key, engine)).collect(),
                    terms,
                };
                let short = base.segments.iter().filter_map(|s| short_file(key, s));
                self.short.extend(short);
                state.replace(upto, snapshot, next_offset, base)
            }
            Operation::Delete => Dropped::new(),
            Operation::Rewrite(segment) => {
                let image = decode_segment(&segment)
                    .ok_or_else(|| format!("operation {op} on log {key} does not decode"))?;
                let new = segment_of(&image, key, engine);
                let dropped = state.rewrite(&new).ok_or_else(|| {
                    format!("operation {op} on log {key} rewrites segments that it does not have")
                })?;
                self.short.extend(short_file(key, &new));
                dropped
            }
        };
        // What is replayed is durable: copies that are queued already need not be made.
        dropped.iter().for_each(|file| file.drop_files_later());
        engine
            .copies
            .push(dropped.into_iter().map(Job::Drop).collect());
        state.number(op);
        Ok(())
    }

    /// Copies replayed entries to segments when there are many: the log may be larger than memory.
    fn drain(&self) {
        let engine = self.engine;
        while engine.budget.is_copy_urgent() {
            if !self.workers.copier.lock().step(engine).moved() {
                return;
            }
        }
    }
}
