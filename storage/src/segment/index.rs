//! Reads and searches a segment's index.

use super::payloads::{READAHEAD_BYTES, load, read_failure};
use super::{SegmentFile, damage, entry_position};
use crate::error::ReadError;
use crate::segment::index_format::{INDEX_ENTRY_BYTES, IndexEntry, IndexLayout};
use crate::vfs::Mapped;
use std::path::PathBuf;
use std::sync::Arc;

/// Asking the kernel about the pages of a longer index costs more than a switch of threads.
const PROBED_BYTES_MAX: u64 = 2 << 20;

impl SegmentFile {
    /// Whether the index is known to be open and wholly in the page cache. Never waits for the disk.
    pub fn is_index_cached(self: &Arc<Self>) -> bool {
        let entry_count = self.written_entries();
        // A writer holds the lock while it opens or grows the files.
        let is_open = self
            .handles
            .try_lock()
            .is_some_and(|handles| handles.index_file.is_some() || handles.index_map.is_some());
        is_open
            && entry_position(entry_count) <= PROBED_BYTES_MAX
            && self
                .index_map(entry_count)
                .is_ok_and(|map| map.resident(0..map.len()))
    }
}

/// A memory-mapped segment index.
#[derive(Debug)]
pub(crate) struct SegmentIndex {
    pub(super) layout: IndexLayout,
    pub(super) map: Mapped,
    pub(super) seed: u32,
    pub(super) entry_count: u64,
    pub(super) base_index: u64,
    pub(super) path: PathBuf,
}

impl SegmentIndex {
    /// Reads ahead from the ordinal `from`, for a sequential reader. Blocks on the disk.
    pub fn load(&self, from: u64) -> Result<(), ReadError> {
        let at = self.map.len().min(entry_position(from) as usize);
        let to = self.map.len().min(at + READAHEAD_BYTES);
        load(&self.path, &self.map, at..to)
    }

    pub fn entry(&self, ordinal: u64) -> Result<IndexEntry, ReadError> {
        let at = entry_position(ordinal) as usize;
        let loaded = self.map.load_once(at..at + INDEX_ENTRY_BYTES);
        loaded.map_err(|_| read_failure(&self.path, at as u64))?;
        self.map
            .get(at..at + INDEX_ENTRY_BYTES)
            .and_then(|b| IndexEntry::decode(b, self.seed))
            .filter(|index_entry| {
                self.layout
                    .allows(self.base_index, ordinal, index_entry.index)
            })
            .ok_or_else(|| {
                damage(&self.path, at as u64, "the row does not match its checksum").into()
            })
    }

    /// The first ordinal in `from..` for which `before` is false, or the entry count if there is
    /// none.
    pub fn partition_point(
        &self,
        from: u64,
        before: impl Fn(&IndexEntry) -> bool,
    ) -> Result<u64, ReadError> {
        let (mut low, mut high) = (from, self.entry_count);
        while low < high {
            let middle = low + (high - low) / 2;
            if before(&self.entry(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}
