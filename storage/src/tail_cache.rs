//! Keeps entries in their logs' tails for a moment after they were copied to their segments.
//!
//! Replication, the state machine and consumers that keep up read an entry soon after its append. Reading it from a
//! growing segment would take a new memory map each time.

use crate::log::inner::LogInner;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Longer than a follower waits for the commit index.
pub(crate) const RETAIN_FOR: Duration = Duration::from_millis(500);

/// The memory that a cached entry takes beside its payload.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Consecutive entries of one log.
struct CachedRun {
    log: Weak<LogInner>,
    last_index: u64,
    bytes: usize,
    copied_at: Instant,
}

/// Copied entries, oldest first.
#[derive(Default)]
pub(crate) struct TailCache {
    runs: VecDeque<CachedRun>,
    bytes: usize,
}

impl TailCache {
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn insert(
        &mut self,
        log: &Arc<LogInner>,
        last_index: u64,
        entries: usize,
        payload_bytes: usize,
    ) {
        let bytes = payload_bytes + entries * ENTRY_OVERHEAD_BYTES;
        self.bytes += bytes;
        self.runs.push_back(CachedRun {
            log: Arc::downgrade(log),
            last_index,
            bytes,
            copied_at: Instant::now(),
        });
    }

    pub fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes {
            self.evict_oldest();
        }
    }

    pub fn expire(&mut self, now: Instant) {
        while self
            .runs
            .front()
            .is_some_and(|run| now >= run.copied_at + RETAIN_FOR)
        {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(run) = self.runs.pop_front() {
            self.bytes -= run.bytes;
            if let Some(log) = run.log.upgrade() {
                log.state.lock().evict(run.last_index);
            }
        }
    }
}
