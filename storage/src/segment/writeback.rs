//! Starts the writeback of a segment's files ahead of their sync.

use super::{SegmentFile, row_at};
use crate::types::BLOCK_BYTES;
use std::io;
use std::sync::atomic::Ordering;

impl SegmentFile {
    /// Whether [`Self::start_writeback`] has anything to do.
    pub fn awaits_writeback(&self) -> bool {
        self.written_rows() > self.begun_rows.load(Ordering::Relaxed)
            && self.handles.lock().log.is_some()
    }

    /// Starts to write back what a sync would have to, if the files are open. Calls `admit` with about that size first.
    pub fn start_writeback(&self, admit: impl FnOnce(u64)) -> io::Result<()> {
        let files = {
            let handles = self.handles.lock();
            handles.log.clone().zip(handles.ledger.clone())
        };
        let (Some((log, ledger)), rows) = (files, self.written_rows()) else {
            return Ok(());
        };
        if self.begun_rows.fetch_max(rows, Ordering::Relaxed) >= rows {
            return Ok(());
        }
        let written = self.written_bytes();
        let whole = written - written % BLOCK_BYTES as u64;
        let begun = self.begun_bytes.fetch_max(whole, Ordering::Relaxed);
        admit(written.saturating_sub(begun) + 2 * BLOCK_BYTES as u64);
        log.begin_sync(begun..written)?;
        ledger.begin_sync(0..row_at(rows))
    }
}
