//! Limits the number of open segments, because there may be more partitions than descriptors and
//! memory maps.
//!
//! Segments open their own files when they are read or written. Beyond the limit, the least
//! recently used one is closed, unless it has writes to sync through its descriptors.

use crate::mmap::MapCounter;
use crate::segment::SegmentFile;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// Their maps and those lent to readers stay below Linux's default `vm.max_map_count` of 65,530.
pub(crate) const OPEN_SEGMENTS_MAX: usize = 10_000;
/// Two for an open segment, and one for readers that outlive a segment's own maps.
const MAPS_PER_SEGMENT: usize = 3;

#[derive(Debug)]
pub(crate) struct OpenFiles {
    limit: usize,
    /// A sync of the file system is available, which also covers closed files.
    pub closes_dirty: bool,
    pub maps: MapCounter,
    queue: Mutex<VecDeque<Weak<SegmentFile>>>,
}

impl OpenFiles {
    pub fn new(limit: usize, closes_dirty: bool) -> Self {
        Self {
            limit,
            closes_dirty,
            maps: MapCounter::default(),
            queue: Mutex::default(),
        }
    }

    /// Whether a read may return slices that keep a map alive. Otherwise it returns copies.
    pub fn may_lend_maps(&self) -> bool {
        self.maps.live() < self.limit.saturating_mul(MAPS_PER_SEGMENT)
    }

    /// Registers an open segment. The caller must hold no segment's lock, because this locks the
    /// segments that it closes.
    pub fn opened(&self, segment: &Arc<SegmentFile>) {
        let mut queue = self.queue.lock();
        queue.push_back(Arc::downgrade(segment));
        // The first pass may only clear the marks of use. Closable segments are never rare: if dirty ones must stay
        // open, they are synced when they reach half the limit.
        for _ in 0..2 * queue.len() {
            if queue.len() <= self.limit {
                return;
            }
            let Some(oldest) = queue.pop_front().and_then(|oldest| oldest.upgrade()) else {
                continue;
            };
            let stays = Arc::ptr_eq(&oldest, segment) || oldest.used.swap(false, Ordering::Relaxed);
            if stays || !oldest.close_idle() {
                queue.push_back(Arc::downgrade(&oldest));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::index_format::IndexEntry;
    use crate::segment::{PendingCopy, SegmentOrigin};
    use crate::vfs::SimFs;
    use crate::{LogEntryKind, LogKey};
    use bytes::Bytes;
    use std::io;
    use std::path::Path;
    use std::sync::atomic::AtomicBool;

    const KEY: LogKey = LogKey {
        topic: [1; 16],
        partition: 0,
    };

    fn copy(segment: &Arc<SegmentFile>, index: u64) -> PendingCopy {
        let index_entry = IndexEntry {
            index,
            term: 1,
            base_offset: index as i64,
            max_timestamp: -1,
            position: 0,
            length: 0,
            records: 0,
            kind: LogEntryKind::Control(1),
            payload_crc: 0,
        };
        PendingCopy {
            segment: segment.clone(),
            index_entry,
            head: Bytes::new(),
            body: Bytes::new(),
        }
    }

    /// A checkpoint syncs segments while others are opened, and the limit closes some.
    #[test]
    fn no_segment_is_closed_between_a_write_and_its_sync() {
        let origin = SegmentOrigin {
            id: 1,
            base_offset: 0,
            base_index: 0,
            entry_count: 0,
            bytes: 0,
        };
        let (fs, open_files) = (Arc::new(SimFs::new(1)), Arc::new(OpenFiles::new(10, false)));
        let segment = SegmentFile::new(fs, open_files, Path::new("/data"), KEY, origin);
        let over = AtomicBool::new(false);
        let outcome = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    segment.close_idle();
                }
            });
            let mut rounds = 0..20_000;
            let outcome = rounds.try_for_each(|index| -> io::Result<()> {
                segment.write(&[copy(&segment, index)])?;
                segment.sync()?;
                assert!(!segment.needs_file_system_sync());
                Ok(())
            });
            over.store(true, Ordering::Relaxed);
            outcome
        });
        outcome.unwrap();
    }
}
