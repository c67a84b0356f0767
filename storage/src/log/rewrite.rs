//! Reads the base's segments and rewrites them with fewer records. This is the storage side of
//! compaction: the caller decides what to keep, and when.
//!
//! A retained entry keeps its index, term and offsets. An entry without retained records disappears
//! from the segment index.
//!
//! Power may fail at any step. The new files and their directory are synced before the swap is
//! queued, and the old files are removed once it is durable. A rewrite that is abandoned before the
//! swap leaves no files behind.

use crate::checkpoint::format::encode_segment;
use crate::error::{ReadError, RewriteError};
use crate::log::Log;
use crate::log::segment_writer::{CHUNK_BYTES, SegmentWriter};
use crate::log::state::{LogState, Segment};
use crate::segment::index_format::IndexEntry;
use crate::segment::{SegmentIndex, SegmentInfo};
use crate::vfs::Mapped;
use crate::wal::group::Operation;
use crate::{DoneCallback, LogEntryKind};
use bytes::Bytes;

/// A segment of the base.
#[derive(Debug, Clone)]
pub struct BaseSegment {
    log: Log,
    segment: Segment,
}

impl Log {
    /// Oldest first.
    pub fn base_segments(&self) -> Vec<BaseSegment> {
        let state = self.0.state.lock();
        let base = state.base.iter();
        base.take_while(|s| s.file.written_entries() >= s.entry_count)
            .map(|segment| BaseSegment {
                log: self.clone(),
                segment: segment.clone(),
            })
            .collect()
    }

    /// Starts to write one segment that will replace some adjacent ones.
    ///
    /// # Errors
    /// If there is no space, the log is deleted, or the disk has stopped.
    pub fn rewriter(&self, group: &[BaseSegment]) -> Result<Rewriter, RewriteError> {
        let group: Vec<Segment> = group.iter().map(|s| s.segment.clone()).collect();
        Rewriter::new(self.clone(), group)
    }
}

impl BaseSegment {
    pub fn info(&self) -> SegmentInfo {
        self.segment.info()
    }

    /// Its entries with their bytes, each compared with its checksum. Blocks on the disk.
    ///
    /// # Errors
    /// If its files cannot be read; damage fences the log.
    pub fn entries(&self) -> Result<BaseEntries, ReadError> {
        self.entries_from(0)
    }

    /// Like [`BaseSegment::entries`], starting at an ordinal.
    ///
    /// # Errors
    /// If its files cannot be read; damage fences the log.
    pub fn entries_from(&self, ordinal: u64) -> Result<BaseEntries, ReadError> {
        let file = &self.segment.file;
        let segment_index = file.index(self.segment.entry_count);
        let segment_index = segment_index
            .and_then(|segment_index| segment_index.load(ordinal).map(|()| segment_index));
        let segment_index = self.log.0.fence_on_damage(segment_index)?;
        let map = match self.segment.bytes {
            0 => None,
            bytes => Some(self.log.0.fence_on_damage(file.log(bytes))?),
        };
        Ok(BaseEntries {
            source: self.clone(),
            segment_index,
            map,
            next: ordinal,
            ahead: 0,
            loaded: 0,
        })
    }
}

/// See [`BaseSegment::entries`]. Control entries in the base have no payload and no meaning.
#[derive(Debug)]
pub struct BaseEntries {
    source: BaseSegment,
    segment_index: SegmentIndex,
    map: Option<Mapped>,
    next: u64,
    /// The position up to which readahead was requested.
    ahead: usize,
    /// The position up to which the payloads are loaded.
    loaded: usize,
}

impl BaseEntries {
    fn entry(&mut self, ordinal: u64) -> Result<(IndexEntry, Bytes), ReadError> {
        let index_entry = self.segment_index.entry(ordinal)?;
        let (Some(map), true) = (&self.map, index_entry.length > 0) else {
            return Ok((index_entry, Bytes::new()));
        };
        let range = index_entry.position as usize..index_entry.end_position() as usize;
        let mut _permit = None;
        if range.end > self.ahead {
            let to = (range.end + CHUNK_BYTES).min(map.len());
            if !map.resident(range.start.min(to)..to) {
                let scheduler = &self.source.log.0.engine.scheduler;
                _permit = scheduler.admit_read(CHUNK_BYTES as u64);
            }
            map.prefetch(range.start..to);
            self.ahead = to;
        }
        let file = &self.source.segment.file;
        file.check_payload(&index_entry, map, &mut self.loaded)?;
        Ok((index_entry, map.slice(range)))
    }
}

impl Iterator for BaseEntries {
    type Item = Result<(IndexEntry, Bytes), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next >= self.source.segment.entry_count {
            return None;
        }
        let entry = self.entry(self.next);
        self.next += 1;
        Some(self.source.log.0.fence_on_damage(entry))
    }
}

/// Writes one new segment. If it is dropped before [`Rewriter::swap`], its files are removed.
#[derive(Debug)]
pub struct Rewriter {
    log: Log,
    group: Vec<Segment>,
    writer: SegmentWriter,
    /// The first index that may come next.
    next: u64,
}

impl Rewriter {
    fn new(log: Log, group: Vec<Segment>) -> Result<Self, RewriteError> {
        let first = &group.first().ok_or(RewriteError::Changed)?.file;
        Ok(Self {
            writer: SegmentWriter::create(&log, first.base_offset, first.base_index)?,
            next: first.base_index,
            log,
            group,
        })
    }

    /// Bytes of payloads so far.
    pub fn bytes(&self) -> u64 {
        self.writer.bytes()
    }

    /// Adds what is kept of an entry: its bytes, and the time of its newest record. Entries must
    /// come in order.
    ///
    /// # Errors
    /// If the entry is out of order or not one of those being rewritten, or if it cannot be
    /// written.
    pub fn push(
        &mut self,
        index_entry: &IndexEntry,
        bytes: &[u8],
        max_timestamp: i64,
    ) -> Result<(), RewriteError> {
        let last = self.group.last().map_or(0, |s| s.last.index);
        if !(self.next..=last).contains(&index_entry.index)
            || index_entry.kind != LogEntryKind::Data
            || bytes.is_empty()
        {
            return Err(RewriteError::Order {
                expected: self.next..=last,
                found: index_entry.index,
            });
        }
        let kept = IndexEntry {
            max_timestamp,
            ..*index_entry
        };
        self.writer.push(kept, bytes)?;
        self.next = index_entry.index + 1;
        Ok(())
    }

    /// Makes the new files durable and puts them in the place of the old ones: readable on return, durable
    /// when `done` is called. Blocks on the disk. `clean` is kept with the segment.
    ///
    /// # Errors
    /// Nothing was changed, and `done` will not be called.
    pub fn swap(mut self, clean: bool, done: DoneCallback) -> Result<(), RewriteError> {
        let new = self.seal(clean)?;
        let inner = self.log.0.clone();
        let mut state = inner.lock_for_write()?;
        if !base_contains(&state, &self.group) {
            return Err(RewriteError::Changed);
        }
        let dropped = state.rewrite(&new).ok_or(RewriteError::Changed)?;
        #[cfg(debug_assertions)]
        state.check_all_invariants();
        let operation = Operation::Rewrite(encode_segment(&new));
        inner.submit(&mut state, operation, dropped, done);
        drop(state);
        self.writer.keep_files();
        Ok(())
    }

    fn seal(&mut self, clean: bool) -> Result<Segment, RewriteError> {
        let last = self.group.last().ok_or(RewriteError::Changed)?;
        let written = self.writer.seal(last.last, last.next_offset)?;
        let newest = self.group.iter().map(Segment::age_for_copies).max();
        let mut with_time = self.group.iter().map(|s| s.first_timestamp);
        Ok(Segment {
            // A segment that keeps no record with a timestamp keeps its age.
            max_timestamp: match written.max_timestamp {
                ..0 => newest.unwrap_or(-1),
                newest => newest,
            },
            first_timestamp: with_time.find(|t| *t >= 0).unwrap_or(-1),
            clean,
            ..written
        })
    }
}

/// Whether the base still has exactly these segments, consecutively.
fn base_contains(state: &LogState, group: &[Segment]) -> bool {
    let Some(first) = group.first() else {
        return false;
    };
    let from = state.base.iter().position(|s| s.file.id == first.file.id);
    let Some(now) = from.and_then(|from| state.base.get(from..from + group.len())) else {
        return false;
    };
    let same = |(a, b): (&Segment, &Segment)| {
        (a.file.id, a.entry_count, a.last) == (b.file.id, b.entry_count, b.last)
    };
    now.iter().zip(group).all(same)
}
