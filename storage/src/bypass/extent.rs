//! Consecutive payloads of one segment that are written and synced in one call.

use crate::log::inner::LogInner;
use crate::log::state::TailEntry;
use crate::segment::SegmentFile;
use crate::segment::ledger::Row;
use crate::types::BLOCK_BYTES;
use crate::vfs::is_shortage;
use crate::wal::group::close_edge;
use bytes::Bytes;
use std::io;
use std::sync::Arc;

pub(super) struct Extent {
    pub segment: Arc<SegmentFile>,
    /// Identifies the front of the backlog at the time that this was taken from it.
    pub released_before: u64,
    pub operations: usize,
    /// The position in the segment.
    pub start: u64,
    pub last: Row,
    pub payloads: Vec<[Bytes; 2]>,
}

impl Extent {
    pub fn bytes(&self) -> u64 {
        self.last.end_position() - self.start
    }

    /// False if the payloads must go through the WAL: the segment has no space, or a gap before them.
    ///
    /// # Errors
    /// Those of writes and syncs, which are final.
    pub fn write(&self, log: &LogInner) -> io::Result<bool> {
        // No files are created while a deleted log's files move to the trash.
        let _making = (!self.segment.is_listed()).then(|| log.engine.making.lock());
        let uncopied = |stored| self.uncopied(log, stored);
        match self.segment.place(&self.payloads, &self.last, uncopied) {
            // If another process has removed the files, the copier notices it and fences the log.
            Err(e) if is_shortage(&e) || e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) if e.kind() == io::ErrorKind::Unsupported => {
                log.engine.stop_placing();
                Ok(false)
            }
            outcome => outcome,
        }
    }

    /// The payloads between the end of the file and this extent. The WAL has them, but the copier has not reached them.
    fn uncopied(&self, log: &LogInner, stored: u64) -> Option<Vec<[Bytes; 2]>> {
        let state = log.state.lock();
        let (mut end, mut payloads) = (stored, Vec::new());
        let is_missing = |t: &&TailEntry| {
            Arc::ptr_eq(&t.file, &self.segment) && t.row.length > 0 && t.row.position >= stored
        };
        let first_uncopied = self.segment.base_index + self.segment.written_rows();
        let cached = state.tail.partition_point(|t| t.row.index < first_uncopied);
        let missing = state.tail.range(cached..).filter(is_missing);
        for entry in missing.take_while(|t| t.row.position < self.start) {
            if entry.row.position != end {
                return None;
            }
            end = entry.row.end_position();
            payloads.push([entry.head.clone(), entry.body.clone()]);
        }
        (end == self.start).then_some(payloads)
    }

    /// Its bytes in the block that the next write shares, as the WAL stores them.
    pub fn partial_block(&self) -> Bytes {
        let shared = self.last.end_position() % BLOCK_BYTES as u64;
        let mut left = shared.min(self.bytes()) as usize;
        let mut parts: Vec<&[u8]> = Vec::new();
        for part in self.payloads.iter().flatten().rev() {
            let (_, end) = part.split_at(part.len() - left.min(part.len()));
            left -= end.len();
            parts.push(end);
            if left == 0 {
                break;
            }
        }
        parts.reverse();
        close_edge(parts.concat())
    }
}
