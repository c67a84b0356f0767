//! Starts the writeback of a segment's files ahead of their sync.

use super::{SegmentFile, entry_position, writeback_range};
use crate::types::BLOCK_BYTES;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

impl SegmentFile {
    /// The part of a copied range whose writeback is left to start. `None` if too little has collected.
    pub fn unstarted_part(&self, copied: &Range<u64>) -> Option<Range<u64>> {
        let started = self.writeback_bytes.load(Ordering::Relaxed);
        writeback_range(started, copied.end).map(|_| copied.start.max(started)..copied.end)
    }

    /// Starts to write back a piece of such a part, with the short ranges before it, if the file is open. A checkpoint would
    /// write them all at once, and the next WAL flush would wait behind them. Calls `admit` with the size first.
    pub fn write_back(&self, piece: &Range<u64>, admit: impl FnOnce(u64)) -> io::Result<()> {
        let range = match self.writeback_bytes.load(Ordering::Relaxed) {
            // A later extent has moved the position, but has flushed only its own range.
            started if started >= piece.end => Some(piece.clone()),
            started => writeback_range(started, piece.end),
        };
        let log = self.handles.lock().log.clone();
        let Some((log, range)) = log.zip(range) else {
            return Ok(());
        };
        admit(range.end - range.start);
        self.writeback_bytes.fetch_max(range.end, Ordering::Relaxed);
        log.start_writeback(range)
    }

    /// Whether [`Self::start_writeback`] has anything to do.
    pub fn awaits_writeback(&self) -> bool {
        self.written_entries() > self.writeback_entries.load(Ordering::Relaxed)
            && self.handles.lock().log.is_some()
    }

    /// Starts to write back what a sync would have to, if the files are open. Calls `admit` with about that size first.
    pub fn start_writeback(&self, admit: impl FnOnce(u64)) -> io::Result<()> {
        let files = {
            let handles = self.handles.lock();
            handles.log.clone().zip(handles.index_file.clone())
        };
        let (Some((log, index_file)), entry_count) = (files, self.written_entries()) else {
            return Ok(());
        };
        if self
            .writeback_entries
            .fetch_max(entry_count, Ordering::Relaxed)
            >= entry_count
        {
            return Ok(());
        }
        let written = self.written_bytes();
        let whole = written - written % BLOCK_BYTES as u64;
        let started = self.writeback_bytes.fetch_max(whole, Ordering::Relaxed);
        admit(written.saturating_sub(started) + 2 * BLOCK_BYTES as u64);
        log.start_writeback(started..written)?;
        index_file.start_writeback(0..entry_position(entry_count))
    }
}
