//! Consecutive payloads of one segment that are written and synced in one call.

use crate::segment::SegmentFile;
use crate::segment::index_format::IndexEntry;
use crate::types::BLOCK_BYTES;
use crate::wal::group::encode_partial_block;
use bytes::Bytes;
use std::sync::Arc;

pub(super) struct Extent {
    pub segment: Arc<SegmentFile>,
    /// Identifies the front of the backlog at the time that this was taken from it.
    pub released_before: u64,
    pub operations: usize,
    /// The position in the segment.
    pub start: u64,
    pub last: IndexEntry,
    pub payloads: Vec<[Bytes; 2]>,
}

impl Extent {
    pub fn bytes(&self) -> u64 {
        self.last.end_position() - self.start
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
        encode_partial_block(parts.concat())
    }
}
