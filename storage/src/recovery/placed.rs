//! Recovers the payloads that an earlier run wrote straight to their segments (see `bypass`).
//!
//! Such a segment keeps its files, which hold the only copy. Like all payloads from before this
//! start, these are verified when they are first read. Bytes that were written but never
//! acknowledged are truncated.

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

/// The WAL's copy of a partial block, which the next write to the segment may have torn.
struct Edge {
    position: u64,
    bytes: Bytes,
}

/// The partial blocks to restore in one segment.
struct Edges {
    segment: Arc<SegmentFile>,
    /// The latest run of consecutive bypassed payloads.
    run: Range<u64>,
    all: Vec<Edge>,
}

impl Edges {
    fn add(&mut self, row: &Row, bytes: Bytes) {
        if row.position != self.run.end {
            self.run.start = row.position;
        }
        self.run.end = row.end_position();
        // Within a run, each write included the preceding partial block, and was synced.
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

    /// Records a replayed entry. `bypassed` is its partial block from the WAL, if its payload is
    /// only in the segment. Reports a segment that is too short to hold the payload.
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

    /// Restores the partial blocks and truncates unacknowledged bytes. Call it after the replay,
    /// before any append or read.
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

/// Loads the payload of an entry that stays in the tail because there was no space for its index
/// entry. Returns false if it is corrupt.
fn fetch(entry: &mut TailEntry) -> io::Result<bool> {
    let is_here = !entry.head.is_empty() || !entry.body.is_empty();
    if entry.row.length == 0 || is_here || entry.file.is_dropped() {
        return Ok(true);
    }
    entry.body = entry.file.read_back(&entry.row)?;
    Ok(crc32fast::hash(&entry.body) == entry.row.payload_crc)
}
