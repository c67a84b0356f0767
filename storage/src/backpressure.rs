//! The memory and WAL space that accepted appends occupy, and when new ones wait or are refused.

use crate::DiskOptions;
use crate::locks::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

/// The hard limit, in tail budgets. Light logs share one more.
const HARD_LIMIT_BUDGETS: usize = 4;
/// Only appends up to this size may use a saturated disk's reserve, and one log only this fraction of the tail budget.
const RESERVE_APPEND_BYTES_MAX: usize = 32 << 10;
const RESERVE_SHARE_DIVISOR: usize = 64;

pub(crate) type CapacityCallback = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(crate) struct WriteBudget {
    options: DiskOptions,
    /// Payload that was appended and is not yet in its segments.
    tail_bytes: AtomicUsize,
    /// Memory beyond the tail budget, which grows with the number of recently written logs.
    allowance_bytes: AtomicUsize,
    wal_bytes: AtomicU64,
    /// Bytes admitted since the disk became saturated.
    reserve_used_bytes: AtomicUsize,
    /// Oldest first.
    waiters: Mutex<Vec<(Instant, CapacityCallback)>>,
}

impl WriteBudget {
    pub fn new(options: &DiskOptions) -> Self {
        Self {
            options: options.clone(),
            ..Self::default()
        }
    }

    pub fn charge(&self, bytes: usize) {
        self.tail_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn release(&self, bytes: usize) {
        self.tail_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub fn tail_bytes(&self) -> usize {
        self.tail_bytes.load(Ordering::Relaxed)
    }

    pub fn wal_bytes(&self) -> u64 {
        self.wal_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the WAL has grown.
    pub fn set_wal_bytes(&self, bytes: u64) -> bool {
        self.wal_bytes.swap(bytes, Ordering::Relaxed) < bytes
    }

    /// The bytes that count against the tail budget.
    fn charged_bytes(&self) -> usize {
        let allowance = self.allowance_bytes.load(Ordering::Relaxed);
        self.tail_bytes().saturating_sub(allowance)
    }

    pub fn set_allowance(&self, bytes: usize) {
        self.allowance_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The part of the tail budget that uncopied entries leave free.
    pub fn cache_bytes(&self) -> usize {
        self.options
            .tail_budget_bytes
            .saturating_sub(self.charged_bytes())
    }

    pub fn is_copy_urgent(&self) -> bool {
        self.charged_bytes() > self.options.tail_budget_bytes / 2
    }

    /// True well before the WAL is full, so that the checkpoint runs beside the writes.
    pub fn is_checkpoint_urgent(&self) -> bool {
        self.wal_bytes() > self.options.wal_budget_bytes / 4
    }

    /// Whether callers should hold new data back.
    pub fn is_saturated(&self) -> bool {
        self.charged_bytes() > self.options.tail_budget_bytes || self.is_wal_full()
    }

    /// Whether a quarter of the tail budget, or a little more of the WAL, would saturate the disk.
    pub fn is_nearly_saturated(&self) -> bool {
        let wal_limit = self.options.wal_budget_bytes / 8 * 5;
        self.charged_bytes() > self.options.tail_budget_bytes / 4 * 3
            || self.wal_bytes() > wal_limit.max(self.options.wal_file_bytes)
    }

    /// The active file alone never fills the WAL, because no checkpoint can free it.
    pub fn is_wal_full(&self) -> bool {
        let limit = self.options.wal_budget_bytes / 4 * 3;
        self.wal_bytes() > limit.max(self.options.wal_file_bytes)
    }

    /// Whether a saturated disk still takes an append of `bytes` to a log with `uncopied_bytes` in memory. The reserve is a
    /// quarter of the tail budget. It is refilled only when the saturation ends, so the appends that wait get their turn.
    pub fn take_from_reserve(&self, bytes: usize, uncopied_bytes: u64) -> bool {
        let budget = self.options.tail_budget_bytes;
        let take = |used: usize| Some(used + bytes).filter(|used| *used <= budget / 4);
        let used = &self.reserve_used_bytes;
        bytes <= RESERVE_APPEND_BYTES_MAX
            && uncopied_bytes + bytes as u64 <= (budget / RESERVE_SHARE_DIVISOR) as u64
            && self.wal_bytes() <= self.options.wal_budget_bytes / 8 * 7
            && used
                .try_update(Ordering::Relaxed, Ordering::Relaxed, take)
                .is_ok()
    }

    /// Followers do not wait for a saturated disk, so their appends can get this far.
    pub fn is_over_hard_limit(&self) -> bool {
        let budget = self.options.tail_budget_bytes;
        self.charged_bytes() > budget.saturating_mul(HARD_LIMIT_BUDGETS)
    }

    /// Whether a light log with `uncopied_bytes` in memory may exceed the hard limit.
    pub fn exempts_from_hard_limit(&self, uncopied_bytes: u64) -> bool {
        let budget = self.options.tail_budget_bytes;
        uncopied_bytes <= (budget / RESERVE_SHARE_DIVISOR) as u64
            && self.charged_bytes() <= budget.saturating_mul(HARD_LIMIT_BUDGETS + 1)
    }

    pub fn saturated_since(&self) -> Option<Instant> {
        self.waiters.lock().first().map(|(since, _)| *since)
    }

    pub fn add_waiter(&self, callback: CapacityCallback) {
        self.waiters.lock().push((Instant::now(), callback));
    }

    /// Also refills the reserve.
    pub fn wake_waiters(&self) {
        self.reserve_used_bytes.store(0, Ordering::Relaxed);
        let waiters = std::mem::take(&mut *self.waiters.lock());
        waiters.into_iter().for_each(|(_, callback)| callback());
    }
}
