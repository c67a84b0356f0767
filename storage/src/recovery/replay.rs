//! Applies the WAL's operations to the logs of the checkpoint.

use super::bypassed::BypassRecovery;
use super::short_files::{ShortSegment, fence_short, short_file, short_files};
use crate::checkpoint::format::{decode_base, decode_segment, open_segment};
use crate::copy_queue::CopierJob;
use crate::engine::Engine;
use crate::error::{OpenError, ReadError};
use crate::identity::FORMAT_OLDEST;
use crate::log::base::Base;
use crate::log::inner::{LogInner, Logs};
use crate::log::state::{DroppedSegments, LogOptions, LogState};
use crate::segment::index_format::IndexEntry;
use crate::segment::{PendingCopy, SegmentOrigin};
use crate::wal::group::{HEADER_BYTES, Operation, to_entry};
use crate::wal::reader::{LocatedGroup, WalFiles};
use crate::workers::Workers;
use crate::{Entry, EntryId, LogEntryKind, LogKey};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How far recovery is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoveryProgress {
    pub done_logs: usize,
    pub total_logs: usize,
    pub bytes_replayed: u64,
}

#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("it does not decode")]
    Undecodable,
    #[error("it rewrites segments that the log does not have")]
    UnknownSegments,
    #[error("entry {index} at offset {offset} does not follow {last:?} at {end_offset}")]
    Gap {
        index: u64,
        offset: i64,
        last: Option<EntryId>,
        end_offset: i64,
    },
}

pub(super) struct Replay<'a> {
    engine: &'a Arc<Engine>,
    workers: &'a Workers,
    logs: Logs,
    /// The last deletion of a log: earlier operations on it are skipped.
    deletes: BTreeMap<LogKey, u64>,
    short: Vec<ShortSegment>,
    bypassed: BypassRecovery,
    may_have_extents: bool,
    bytes: u64,
    progress: &'a dyn Fn(RecoveryProgress),
}

impl<'a> Replay<'a> {
    /// Measures the segments before anything is copied to them: a copy past a file's end would hide that it is short.
    pub fn new(
        workers: &'a Workers,
        states: Vec<LogState>,
        format: u32,
        progress: &'a dyn Fn(RecoveryProgress),
    ) -> Self {
        let (engine, may_have_extents) = (&workers.engine, format > FORMAT_OLDEST);
        if may_have_extents {
            let active = states.iter().filter_map(|s| s.segments.last());
            active.for_each(|segment| segment.file.record_length_at_open());
        }
        let short = states.iter().flat_map(short_files).collect();
        let mut logs = Logs::new();
        for state in states {
            #[cfg(debug_assertions)]
            state.check_all_invariants();
            logs.insert(state.key, LogInner::new(engine.clone(), state));
        }
        Self {
            engine,
            workers,
            logs,
            deletes: BTreeMap::new(),
            short,
            bypassed: BypassRecovery::default(),
            may_have_extents,
            bytes: 0,
            progress,
        }
    }

    /// Returns the logs, and the bytes that were replayed.
    pub fn finish(mut self) -> Result<(Logs, u64), OpenError> {
        #[cfg(debug_assertions)]
        for log in self.logs.values() {
            log.state.lock().check_all_invariants();
        }
        if self.may_have_extents {
            self.bypassed.finish(self.workers, &self.logs)?;
        }
        self.trash_deleted_logs();
        fence_short(&self.logs, &self.short);
        Ok((self.logs, self.bytes))
    }

    pub fn run(&mut self, files: &WalFiles, chain: &[LocatedGroup]) -> Result<(), OpenError> {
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
            for (op, (key, operation)) in (found.header.first_op..).zip(operations) {
                self.bytes += operation.payload_len() as u64;
                self.redo(op, key, operation)
                    .map_err(|error| OpenError::Corrupt {
                        path: files.path(found.file),
                        position: found.at,
                        what: format!("replaying operation {op} on log {key}: {error}"),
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
    fn find_deletes(&mut self, files: &WalFiles, chain: &[LocatedGroup]) -> Result<(), OpenError> {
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

    /// Called after the replay, when it is known whether a log was created again. If so, the
    /// directory belongs to the new log, and `remove_unreferenced_files` removes the deleted one's
    /// files.
    fn trash_deleted_logs(&self) {
        for key in self.deletes.keys().filter(|k| !self.logs.contains_key(k)) {
            let mut state = LogState::new(*key, LogOptions::default());
            state.deleted = Some(self.engine.next_segment_id());
            let log = LogInner::new(self.engine.clone(), state);
            self.engine.copies.push(vec![CopierJob::Trash(log)]);
        }
    }

    fn redo(&mut self, op: u64, key: LogKey, operation: Operation) -> Result<(), ReplayError> {
        if self.deletes.get(&key).is_some_and(|delete| op <= *delete) {
            if matches!(operation, Operation::Delete) {
                self.delete(op, key);
            }
            return Ok(());
        }
        let engine = self.engine;
        if matches!(operation, Operation::MoveToBase { .. }) {
            // The base is read from its files alone, so its entries must not wait in memory.
            while self.workers.copier.lock().step(engine).made_progress() {}
        }
        let log = self
            .logs
            .entry(key)
            .or_insert_with(|| {
                LogInner::new(engine.clone(), LogState::new(key, LogOptions::default()))
            })
            .clone();
        let mut state = log.state.lock();
        if op <= state.last_op {
            return Ok(());
        }
        let dropped = self.apply(&log, &mut state, operation)?;
        // A replayed drop is durable, so the copies queued for its segments can be skipped.
        dropped.iter().for_each(|file| file.mark_dropped());
        engine
            .copies
            .push(dropped.into_iter().map(CopierJob::Drop).collect());
        state.set_last_op(op);
        Ok(())
    }

    fn apply(
        &mut self,
        log: &Arc<LogInner>,
        state: &mut LogState,
        operation: Operation,
    ) -> Result<DroppedSegments, ReplayError> {
        let mut dropped = DroppedSegments::new();
        match operation {
            Operation::Entry {
                index_entry,
                head,
                body,
                new_segment,
                bypassed,
            } => {
                check_follows(state, &index_entry)?;
                let entry = to_entry(&index_entry, head, body);
                self.append(log, state, &index_entry, &entry, new_segment, bypassed);
            }
            Operation::Begin {
                segment,
                base_index,
                base_offset,
            } => self.begin_segment(log.key, segment, base_index, base_offset),
            Operation::Vote(vote) => state.vote = Some(vote),
            Operation::Capture {
                applied,
                state: captured,
            } => state.capture(applied, captured),
            Operation::Truncate { keep, end_offset } => {
                dropped = state.truncate(keep, end_offset)?
            }
            Operation::Purge { upto, start_offset } => dropped = state.purge(upto, start_offset)?,
            Operation::MoveToBase { upto, floor } => dropped = state.move_to_base(upto, floor),
            Operation::Snapshot {
                upto,
                next_offset,
                state: snapshot,
                replaces,
            } => dropped = install_snapshot(state, upto, next_offset, snapshot, replaces)?,
            Operation::Replace {
                upto,
                next_offset,
                state: snapshot,
                base,
            } => {
                dropped =
                    state.replace(upto, snapshot, next_offset, self.open_base(log.key, &base)?)
            }
            Operation::Rewrite(segment) => dropped = self.rewrite(state, &segment)?,
            Operation::Delete => {}
        }
        Ok(dropped)
    }

    fn append(
        &mut self,
        log: &Arc<LogInner>,
        state: &mut LogState,
        index_entry: &IndexEntry,
        entry: &Entry,
        new_segment: bool,
        bypassed: Option<Bytes>,
    ) {
        let mut file = None;
        // A segment that holds nothing on this disk cannot be continued.
        if new_segment || !state.has_entries() {
            let sealed = state.seal().into_iter().map(CopierJob::Seal);
            self.engine.copies.push(sealed.collect());
            let begun = self.bypassed.take_begun(log.key, index_entry.index);
            file = Some(begun.unwrap_or_else(|| log.next_segment(state, index_entry.index)));
        }
        let tail = state
            .push(entry, index_entry.length, index_entry.payload_crc, file)
            .clone();
        self.short
            .extend(self.bypassed.record(log.key, &tail, bypassed));
        self.engine.budget.charge(tail.index_entry.length as usize);
        state.durable = Some(index_entry.id());
        let copy = PendingCopy {
            segment: tail.file,
            index_entry: tail.index_entry,
            head: tail.head,
            body: tail.body,
        };
        self.engine
            .copies
            .push_entries([(log.clone(), copy)], &self.engine.budget);
    }

    fn begin_segment(&mut self, key: LogKey, id: u64, base_index: u64, base_offset: i64) {
        let origin = SegmentOrigin {
            id,
            base_offset,
            base_index,
            entry_count: 0,
            bytes: 0,
        };
        self.bypassed.begin(key, self.engine.segment(key, origin));
    }

    fn open_base(&mut self, key: LogKey, encoded: &Bytes) -> Result<Base, ReplayError> {
        let (images, terms) = decode_base(encoded).ok_or(ReplayError::Undecodable)?;
        let open = |image| open_segment(image, key, self.engine);
        let segments: Vec<_> = images.iter().map(open).collect();
        self.short
            .extend(segments.iter().filter_map(|s| short_file(key, s)));
        Ok(Base { segments, terms })
    }

    fn rewrite(
        &mut self,
        state: &mut LogState,
        encoded: &Bytes,
    ) -> Result<DroppedSegments, ReplayError> {
        let image = decode_segment(encoded).ok_or(ReplayError::Undecodable)?;
        let new = open_segment(&image, state.key, self.engine);
        let dropped = state.rewrite(&new).ok_or(ReplayError::UnknownSegments)?;
        self.short.extend(short_file(state.key, &new));
        Ok(dropped)
    }

    /// Copies replayed entries to segments when there are many: the log may be larger than memory.
    fn drain(&self) {
        let engine = self.engine;
        while engine.budget.is_copy_urgent() {
            if !self.workers.copier.lock().step(engine).made_progress() {
                return;
            }
        }
    }
}

fn check_follows(state: &LogState, index_entry: &IndexEntry) -> Result<(), ReplayError> {
    let is_next = state
        .last
        .is_none_or(|last| last.index + 1 == index_entry.index);
    if is_next
        && (index_entry.kind != LogEntryKind::Data || index_entry.base_offset == state.end_offset)
    {
        return Ok(());
    }
    Err(ReplayError::Gap {
        index: index_entry.index,
        offset: index_entry.base_offset,
        last: state.last,
        end_offset: state.end_offset,
    })
}

fn install_snapshot(
    state: &mut LogState,
    upto: EntryId,
    next_offset: i64,
    snapshot: Bytes,
    replaces: Option<bool>,
) -> Result<DroppedSegments, ReadError> {
    if replaces.map_or_else(|| state.replaced_by(upto), Ok)? {
        return Ok(state.replace(upto, snapshot, next_offset, Base::default()));
    }
    let dropped = state.purge(upto, Some(next_offset))?;
    state.capture(upto, snapshot);
    Ok(dropped)
}
