//! What recovery does with payloads that an earlier run has written straight to their segments.
//!
//! Promise: a segment gets its old files back, and with them what is only there. Payloads are compared with their rows
//! when they are first read, as all that is older than this start. What was written and never acknowledged is cut off.
//! Not here: how they got there (see `bypass`).

use crate::LogKey;
use crate::error::OpenError;
use crate::log::inner::Logs;
use crate::log::state::TailEntry;
use crate::recovery::short_files::Short;
use crate::segment::ledger::Row;
use crate::segment::{SegmentFile, damage};
use crate::types::BLOCK_BYTES;
use crate::vfs::is_shortage;
use crate::wal::group::edge_of;
use crate::wal::reader::io_error;
use crate::workers::Workers;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Bytes of a block that the next write to its segment may have ruined, and where they belong.
struct Edge {
    position: u64,
    bytes: Bytes,
}

/// What was placed in one segment.
struct Edges {
    segment: Arc<SegmentFile>,
    /// Payloads that were placed one behind the other, as far as the replay has come.
    run: Range<u64>,
    all: Vec<Edge>,
}

impl Edges {
    fn add(&mut self, row: &Row, bytes: Bytes) {
        if row.position != self.run.end {
            self.run.start = row.position;
        }
        self.run.end = row.end_position();
        // Within a run each write brought the block before it along, and was synced.
        let block_of = |position: u64| position / BLOCK_BYTES as u64;
        let is_over = |edge: &Edge| {
            let end = edge.position + edge.bytes.len() as u64;
            end >= self.run.start && block_of(edge.position) < block_of(self.run.end)
        };
        while self.all.last().is_some_and(is_over) {
            self.all.pop();
        }
        if !bytes.is_empty() {
            let position = self.run.end - bytes.len() as u64;
            self.all.push(Edge { position, bytes });
        }
    }
}

#[derive(Default)]
pub(crate) struct Placed {
    /// The segment that a log's next entry starts.
    begun: HashMap<LogKey, Arc<SegmentFile>>,
    /// Ordered, so that a recovery that fails halfway leaves the same files in every run of a simulation.
    edges: BTreeMap<u64, Edges>,
}

impl Placed {
    pub fn begin(&mut self, key: LogKey, segment: Arc<SegmentFile>) {
        segment.measure();
        segment.name();
        self.begun.insert(key, segment);
    }

    pub fn begun(&mut self, key: LogKey, base_index: u64) -> Option<Arc<SegmentFile>> {
        let begun = self.begun.remove(&key);
        begun.filter(|segment| segment.base_index == base_index)
    }

    /// Takes notice of an entry that was just replayed; `placed` is what its group has of it, if its payload is in the
    /// segment. Says so if the segment is too short for that.
    pub fn note(&mut self, key: LogKey, tail: &TailEntry, placed: Option<Bytes>) -> Option<Short> {
        let placed = placed?;
        let (file, row) = (&tail.file, &tail.row);
        file.leave_unchecked(row.index - file.base_index + 1);
        let edges = self.edges.entry(file.id).or_insert_with(|| Edges {
            segment: file.clone(),
            run: 0..0,
            all: Vec::new(),
        });
        edges.add(row, edge_of(&placed).unwrap_or_default());
        let found = file.found_bytes();
        if found >= row.end_position() || file.is_dropped() {
            return None;
        }
        // Either replay drops the segment, or its log is fenced: nothing more is written to it.
        file.drop_files_later();
        let what = format!(
            "the file ends here, {} bytes were made durable",
            row.end_position()
        );
        Some(Short {
            key,
            segment: file.id,
            damage: damage(&file.log_path, found, &what),
        })
    }

    /// After the replay, and before anything is appended or read.
    pub fn settle(&mut self, workers: &Workers, logs: &Logs) -> Result<(), OpenError> {
        let engine = &workers.engine;
        for Edges { segment, all, .. } in std::mem::take(&mut self.edges).into_values() {
            if !all.is_empty() && !segment.is_dropped() {
                let restored = segment.restore(all.iter().map(|e| (e.position, &e.bytes[..])));
                restored.map_err(io_error("write", &segment.log_path))?;
            }
        }
        while workers.copier.lock().step(engine).moved() {}
        for log in logs.values() {
            let mut state = log.state.lock();
            let mut wrong = None;
            for entry in &mut state.tail {
                match fetch(entry) {
                    Ok(true) => {}
                    Ok(false) => wrong = Some(entry.clone()),
                    Err(e) => return Err(io_error("read", &entry.file.log_path)(e)),
                }
            }
            let growing = state.segments.last().filter(|s| !s.sealed);
            let growing = growing.filter(|s| s.file.written_rows() == s.rows);
            let growing = growing.map(|s| s.file.clone());
            drop(state);
            if let Some(TailEntry { file, row, .. }) = wrong {
                let what = format!("entry {} does not match its checksum", row.index);
                log.fence(&damage(&file.log_path, row.position, &what));
            }
            if let Some(file) = growing.filter(|file| !file.is_dropped()) {
                match file.cut_behind() {
                    Ok(true) => engine.dirty.add_segment(file),
                    Ok(false) => {}
                    // Only space is lost: where the data ends does not depend on the file's length.
                    Err(e) if is_shortage(&e) => {}
                    Err(e) => return Err(io_error("cut", &file.log_path)(e)),
                }
            }
        }
        Ok(())
    }
}

/// An entry that is still in memory, because its row found no space, needs its payload there. False if it is damaged.
fn fetch(entry: &mut TailEntry) -> io::Result<bool> {
    let is_here = !entry.head.is_empty() || !entry.body.is_empty();
    if entry.row.length == 0 || is_here || entry.file.is_dropped() {
        return Ok(true);
    }
    entry.body = entry.file.read_back(&entry.row)?;
    Ok(crc32fast::hash(&entry.body) == entry.row.payload_crc)
}
