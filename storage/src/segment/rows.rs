//! Reads and searches a segment's index.

use super::payloads::{AHEAD_BYTES, load, lost};
use super::{SegmentFile, damage, row_at};
use crate::error::ReadError;
use crate::segment::ledger::{Layout, ROW_BYTES, Row};
use crate::vfs::Mapped;
use std::path::PathBuf;
use std::sync::Arc;

/// Asking the kernel about the pages of a longer index costs more than a switch of threads.
const PROBED_BYTES_MAX: u64 = 2 << 20;

impl SegmentFile {
    /// Whether the index is known to be open and wholly in the page cache. Never waits for the disk.
    pub fn is_index_cached(self: &Arc<Self>) -> bool {
        let rows = self.written_rows();
        // A writer holds the lock while it opens or grows the files.
        let is_open = self
            .handles
            .try_lock()
            .is_some_and(|handles| handles.ledger.is_some() || handles.ledger_map.is_some());
        is_open
            && row_at(rows) <= PROBED_BYTES_MAX
            && self
                .ledger_map(rows)
                .is_ok_and(|map| map.resident(0..map.len()))
    }
}

/// A memory-mapped segment index.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(super) layout: Layout,
    pub(super) map: Mapped,
    pub(super) seed: u32,
    pub(super) rows: u64,
    pub(super) base_index: u64,
    pub(super) path: PathBuf,
}

impl Ledger {
    /// Reads ahead from the ordinal `from`, for a sequential reader. Blocks on the disk.
    pub fn load(&self, from: u64) -> Result<(), ReadError> {
        let at = self.map.len().min(row_at(from) as usize);
        let to = self.map.len().min(at + AHEAD_BYTES);
        load(&self.path, &self.map, at..to)
    }

    pub fn row(&self, ordinal: u64) -> Result<Row, ReadError> {
        let at = row_at(ordinal) as usize;
        let loaded = self.map.load_once(at..at + ROW_BYTES);
        loaded.map_err(|_| lost(&self.path, at as u64))?;
        self.map
            .get(at..at + ROW_BYTES)
            .and_then(|b| Row::decode(b, self.seed))
            .filter(|row| self.layout.allows(self.base_index, ordinal, row.index))
            .ok_or_else(|| {
                damage(&self.path, at as u64, "the row does not match its checksum").into()
            })
    }

    /// The first ordinal in `from..` for which `before` is false, or the entry count if there is
    /// none.
    pub fn partition_point(
        &self,
        from: u64,
        before: impl Fn(&Row) -> bool,
    ) -> Result<u64, ReadError> {
        let (mut low, mut high) = (from, self.rows);
        while low < high {
            let middle = low + (high - low) / 2;
            if before(&self.row(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}
