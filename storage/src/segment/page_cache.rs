//! Drops a follower's older records from the page cache.
//!
//! Consumers read from leaders, so with three replicas two thirds of the cache would hold pages that nobody reads. Reusing
//! a few pages also takes less CPU time than allocating new ones and reclaiming them later.

use super::SegmentFile;
use std::ops::Range;

/// The end of a segment stays cached for the state machine, and for the consumers that arrive after a failover.
const RETAINED_BYTES: u64 = 4 << 20;

/// The largest folio on x86-64. The kernel evicts only folios that lie wholly within a range.
const STEP_BYTES: u64 = 2 << 20;

impl SegmentFile {
    /// Called for each copied range, after its writeback has been started: the kernel evicts no dirty page.
    pub fn evict_older(&self, copied: &Range<u64>) {
        let range = newly_evictable(copied.start, copied.end);
        if !range.is_empty() {
            let log = self.handles.lock().log.clone();
            log.inspect(|log| log.evict(range));
        }
    }
}

fn newly_evictable(written_before: u64, written: u64) -> Range<u64> {
    let limit = |end: u64| end.saturating_sub(RETAINED_BYTES) / STEP_BYTES * STEP_BYTES;
    limit(written_before)..limit(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_evicted_once_and_the_end_stays() {
        let (mut written, mut evicted) = (0, 0);
        for bytes in [100, 3 << 20, 700_001, 9 << 20, 1, 5_555_555] {
            let range = newly_evictable(written, written + bytes);
            written += bytes;
            assert_eq!((range.start, range.end % STEP_BYTES), (evicted, 0));
            evicted = range.end;
            assert!(written - evicted >= RETAINED_BYTES.min(written));
            assert!(written - evicted < RETAINED_BYTES + STEP_BYTES);
        }
    }
}
