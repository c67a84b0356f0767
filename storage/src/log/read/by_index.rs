//! Lookups by Raft index for callers that must not wait for the disk: from memory, or after a prefetch on another thread.
//!
//! A prefetch does not hold the log's lock, so its segment may be truncated or removed meanwhile. It therefore ignores
//! errors; the lookup that follows reports them.

use super::{EntryLocation, locate};
use crate::LogEntryKind;
use crate::log::Log;
use crate::log::state::Segment;
use crate::segment::index_format::IndexEntry;

impl Log {
    /// The term of an entry that is present. Reads no file.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let state = self.0.state.lock();
        let is_present = !matches!(locate(&state, index), EntryLocation::Absent);
        is_present.then(|| state.term_of(index))
    }

    /// The base offset of an entry, or the log's end offset if the entry is absent or unreadable.
    pub fn offset_at(&self, index: u64) -> i64 {
        self.offset_in_memory(index)
            .or_else(|| {
                self.index_entry(index)
                    .map(|index_entry| index_entry.base_offset)
            })
            .unwrap_or_else(|| self.bounds().end_offset)
    }

    /// [`Log::offset_at`], if it reads no file: in the tail, and at the start of the log, a segment or a term.
    pub fn offset_in_memory(&self, index: u64) -> Option<i64> {
        let state = self.0.state.lock();
        match locate(&state, index) {
            EntryLocation::Absent => Some(state.end_offset),
            EntryLocation::Tail => state
                .index_entry(index)
                .ok()?
                .map(|index_entry| index_entry.base_offset),
            EntryLocation::Segment(s) if s.file.base_index == index => Some(s.file.base_offset),
            EntryLocation::Segment(_) if state.first_index() == index => Some(state.start_offset),
            EntryLocation::Segment(_) => {
                let at = state.terms.binary_search_by_key(&index, |t| t.index).ok()?;
                Some(state.terms[at].offset)
            }
        }
    }

    /// Whether the index of an entry's segment is known to be in memory, up to that entry. This is
    /// a hint.
    pub fn is_index_cached(&self, index: u64) -> bool {
        self.segment_outside_tail(index)
            .is_none_or(|segment| segment.file.is_index_cached())
    }

    /// Loads the index of an entry's segment, up to that entry. Blocks on the disk.
    pub fn prefetch_index(&self, index: u64) {
        if let Some(segment) = self.segment_outside_tail(index)
            && let Ok((entry_count, segment_index)) = segment.readable_index()
        {
            let end = entry_count.min(index - segment.file.base_index + 1);
            let _ = (0..end).try_for_each(|ordinal| segment_index.entry(ordinal).map(|_| ()));
        }
    }

    /// Loads the index entries that [`Log::last_control`] reads. Blocks on the disk.
    pub fn prefetch_last_control(&self, number: u8, upto: u64) {
        let state = self.0.state.lock();
        let indexes: Vec<u64> = state.control.range(..=upto).map(|(at, _)| *at).collect();
        drop(state);
        for index in indexes.into_iter().rev() {
            if self
                .written_index_entry(index)
                .is_some_and(|index_entry| index_entry.kind == LogEntryKind::Control(number))
            {
                break;
            }
        }
    }

    fn written_index_entry(&self, index: u64) -> Option<IndexEntry> {
        let segment = self.segment_outside_tail(index)?;
        let (entry_count, segment_index) = segment.readable_index().ok()?;
        let ordinal = index - segment.file.base_index;
        if ordinal >= entry_count {
            return None;
        }
        segment_index.entry(ordinal).ok()
    }

    /// The segment of an entry, unless the tail has all of it.
    fn segment_outside_tail(&self, index: u64) -> Option<Segment> {
        let state = self.0.state.lock();
        let segment = &state.segments[state.segment_of(index)?];
        let is_in_tail = state
            .tail_first()
            .is_some_and(|first| first <= segment.file.base_index);
        (!is_in_tail && segment.readable_count() > 0).then(|| segment.clone())
    }
}
