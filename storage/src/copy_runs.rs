//! Collects each log's durable entries until they are worth a write. A write costs about the same for one entry as for
//! dozens.
//!
//! A run holds its entries itself: truncation and purge remove entries from a log's tail that its segment still needs,
//! because an index has no gaps.

use crate::segment::PendingCopy;
use crate::{Entry, LogKey};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

const RUN_BYTES: usize = 64 << 10;

/// The memory that an entry takes beside its payload, here and in its log's tail.
const ENTRY_OVERHEAD_BYTES: usize = 384;

/// Smaller payloads are left to the caller, which knows their buffer: a second copy would cost too much CPU time.
const DETACH_BYTES_MIN: usize = 8 << 10;

/// Gives a payload its own allocation if it is too short to close a run. A light log's run stays open for seconds, and a
/// slice would keep its whole receive buffer for that long.
pub(crate) fn detach_payload(entry: &mut Entry, is_heavy: impl FnOnce() -> bool) {
    let head_bytes = entry.head.len();
    if (DETACH_BYTES_MIN..RUN_BYTES).contains(&(head_bytes + entry.body.len())) && !is_heavy() {
        entry.body = [&entry.head[..], &entry.body[..]].concat().into();
        entry.head = entry.body.split_to(head_bytes);
    }
}

/// Consecutive entries of one segment. `L` is the handle of their log.
pub(crate) struct CopyRun<L> {
    pub log: L,
    pub copies: Vec<PendingCopy>,
    pub payload_bytes: usize,
}

impl<L> CopyRun<L> {
    pub fn memory_bytes(&self) -> usize {
        self.payload_bytes + self.copies.len() * ENTRY_OVERHEAD_BYTES
    }

    pub fn segment_id(&self) -> Option<u64> {
        self.copies.first().map(|copy| copy.segment.id)
    }
}

struct ActiveLog<L> {
    run: Option<CopyRun<L>>,
    /// It has had an entry since [`OpenRuns::forget_idle`].
    is_recent: bool,
}

/// The runs that still grow, at most one per log.
pub(crate) struct OpenRuns<L> {
    logs: HashMap<LogKey, ActiveLog<L>>,
    count: usize,
    memory_bytes: usize,
}

impl<L> Default for OpenRuns<L> {
    fn default() -> Self {
        Self {
            logs: HashMap::new(),
            count: 0,
            memory_bytes: 0,
        }
    }
}

impl<L> OpenRuns<L> {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn active_logs(&self) -> usize {
        self.logs.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Adds an entry, and passes the runs that end with or before it to `closed`.
    pub fn add(&mut self, log: L, copy: PendingCopy, closed: &mut Vec<CopyRun<L>>) {
        let (key, bytes) = (copy.segment.key, copy.index_entry.length as usize);
        let active = self.logs.entry(key).or_insert(ActiveLog {
            run: None,
            is_recent: true,
        });
        active.is_recent = true;
        let run = match &mut active.run {
            Some(run) if Arc::ptr_eq(&run.copies[0].segment, &copy.segment) => run,
            Some(_) => {
                closed.extend(self.close(key));
                return self.add(log, copy, closed);
            }
            empty => {
                self.count += 1;
                empty.insert(CopyRun {
                    log,
                    copies: Vec::new(),
                    payload_bytes: 0,
                })
            }
        };
        // A segment can be sealed before its last entries are durable.
        let is_sealed = copy.segment.is_sealed();
        run.copies.push(copy);
        run.payload_bytes += bytes;
        self.memory_bytes += bytes + ENTRY_OVERHEAD_BYTES;
        if is_sealed || run.memory_bytes() >= RUN_BYTES {
            closed.extend(self.close(key));
        }
    }

    pub fn close(&mut self, key: LogKey) -> Option<CopyRun<L>> {
        let run = self.logs.get_mut(&key)?.run.take()?;
        self.count -= 1;
        self.memory_bytes -= run.memory_bytes();
        Some(run)
    }

    /// Closes the longest runs until the others take at most `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) -> Vec<CopyRun<L>> {
        let mut longest = Vec::with_capacity(self.count);
        for (key, log) in &self.logs {
            longest.extend(
                log.run
                    .iter()
                    .map(|run| (Reverse(run.memory_bytes()), *key)),
            );
        }
        longest.sort_unstable();
        let close = |(_, key)| (self.memory_bytes > bytes).then(|| self.close(key))?;
        longest.into_iter().map_while(close).collect()
    }

    /// Logs without an entry since the previous call no longer count as active.
    pub fn forget_idle(&mut self) {
        self.logs
            .retain(|_, log| std::mem::take(&mut log.is_recent) || log.run.is_some());
    }
}
