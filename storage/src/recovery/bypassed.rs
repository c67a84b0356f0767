//! Recovers the payloads that an earlier run wrote straight to their segments (see `bypass`).
//!
//! Such a segment keeps its files, which hold the only copy. Like all payloads from before this
//! start, these are verified when they are first read. Bytes that were written but never
//! acknowledged are truncated.

use crate::LogKey;
use crate::error::OpenError;
use crate::log::inner::Logs;
use crate::log::state::TailEntry;
use crate::recovery::short_files::ShortSegment;
use crate::segment::index_format::IndexEntry;
use crate::segment::{SegmentFile, damage};
use crate::types::BLOCK_BYTES;
use crate::vfs::is_shortage;
use crate::wal::group::decode_partial_block;
use crate::wal::reader::io_error;
use crate::workers::Workers;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The WAL's copy of a partial block, which the next write to the segment may have torn.
struct PartialBlock {
    position: u64,
    bytes: Bytes,
}

/// The partial blocks to restore in one segment.
struct SegmentBlocks {
    segment: Arc<SegmentFile>,
    /// The latest run of consecutive bypassed payloads.
    run: Range<u64>,
    blocks: Vec<PartialBlock>,
}

impl SegmentBlocks {
    fn add(&mut self, index_entry: &IndexEntry, bytes: Bytes) {
        if index_entry.position != self.run.end {
            self.run.start = index_entry.position;
        }
        self.run.end = index_entry.end_position();
        // Within a run, each write included the preceding partial block, and was synced.
        let block_of = |position: u64| position / BLOCK_BYTES as u64;
        let is_superseded = |block: &PartialBlock| {
            let end = block.position + block.bytes.len() as u64;
            end >= self.run.start && block_of(block.position) < block_of(self.run.end)
        };
        while self.blocks.last().is_some_and(is_superseded) {
            self.blocks.pop();
        }
        if !bytes.is_empty() {
            let position = self.run.end - bytes.len() as u64;
            self.blocks.push(PartialBlock { position, bytes });
        }
    }
}

#[derive(Default)]
pub(crate) struct BypassRecovery {
    /// The segment that a log's next entry starts.
    begun: HashMap<LogKey, Arc<SegmentFile>>,
    /// Ordered, so that a recovery that fails halfway leaves the same files in every run of a simulation.
    segments: BTreeMap<u64, SegmentBlocks>,
}

impl BypassRecovery {
    pub fn begin(&mut self, key: LogKey, segment: Arc<SegmentFile>) {
        segment.record_length_at_open();
        segment.mark_recoverable();
        self.begun.insert(key, segment);
    }

    pub fn take_begun(&mut self, key: LogKey, base_index: u64) -> Option<Arc<SegmentFile>> {
        let begun = self.begun.remove(&key);
        begun.filter(|segment| segment.base_index == base_index)
    }

    /// Records a replayed entry. `bypassed` is its partial block from the WAL, if its payload is
    /// only in the segment. Reports a segment that is too short to hold the payload.
    pub fn record(
        &mut self,
        key: LogKey,
        tail: &TailEntry,
        bypassed: Option<Bytes>,
    ) -> Option<ShortSegment> {
        let bypassed = bypassed?;
        let (file, index_entry) = (&tail.file, &tail.index_entry);
        file.mark_unchecked(index_entry.index - file.base_index + 1);
        let segment_blocks = self
            .segments
            .entry(file.id)
            .or_insert_with(|| SegmentBlocks {
                segment: file.clone(),
                run: 0..0,
                blocks: Vec::new(),
            });
        segment_blocks.add(
            index_entry,
            decode_partial_block(&bypassed).unwrap_or_default(),
        );
        let found = file.bytes_at_open();
        if found >= index_entry.end_position() || file.is_dropped() {
            return None;
        }
        // Either replay drops the segment, or its log is fenced: nothing more is written to it.
        file.mark_dropped();
        let what = format!(
            "the file ends here, {} bytes were made durable",
            index_entry.end_position()
        );
        Some(ShortSegment {
            key,
            segment: file.id,
            damage: damage(&file.log_path, found, &what),
        })
    }

    /// Restores the partial blocks and truncates unacknowledged bytes. Call it after the replay,
    /// before any append or read.
    pub fn finish(&mut self, workers: &Workers, logs: &Logs) -> Result<(), OpenError> {
        let engine = &workers.engine;
        for SegmentBlocks {
            segment, blocks, ..
        } in std::mem::take(&mut self.segments).into_values()
        {
            if !blocks.is_empty() && !segment.is_dropped() {
                let restored = segment.restore(blocks.iter().map(|e| (e.position, &e.bytes[..])));
                restored.map_err(io_error("write", &segment.log_path))?;
            }
        }
        while workers.copier.lock().step(engine).made_progress() {}
        for log in logs.values() {
            let mut state = log.state.lock();
            let mut corrupt = None;
            for entry in &mut state.tail {
                match load_payload(entry) {
                    Ok(true) => {}
                    Ok(false) => corrupt = Some(entry.clone()),
                    Err(e) => return Err(io_error("read", &entry.file.log_path)(e)),
                }
            }
            let active = state.segments.last().filter(|s| !s.sealed);
            let active = active.filter(|s| s.file.written_entries() == s.entry_count);
            let active = active.map(|s| s.file.clone());
            drop(state);
            if let Some(TailEntry {
                file, index_entry, ..
            }) = corrupt
            {
                let what = format!("entry {} does not match its checksum", index_entry.index);
                log.fence(&damage(&file.log_path, index_entry.position, &what));
            }
            if let Some(file) = active.filter(|file| !file.is_dropped()) {
                match file.truncate_unacknowledged() {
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
fn load_payload(entry: &mut TailEntry) -> io::Result<bool> {
    let is_loaded = !entry.head.is_empty() || !entry.body.is_empty();
    if entry.index_entry.length == 0 || is_loaded || entry.file.is_dropped() {
        return Ok(true);
    }
    entry.body = entry.file.read_back(&entry.index_entry)?;
    Ok(crc32fast::hash(&entry.body) == entry.index_entry.payload_crc)
}
