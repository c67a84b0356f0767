//! Classifies a log as light or heavy by its recent appends, with a leaky bucket.

use crate::types::BLOCK_BYTES;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const DRAIN_BYTES_PER_SECOND: u64 = 128 << 10;
const HEAVY_BYTES: u64 = 64 << 10;
/// A log is light again at most a second after its last large append.
const CAPACITY_BYTES: u64 = HEAVY_BYTES + DRAIN_BYTES_PER_SECOND;

/// The clock is a closure because logs with only small appends never read it.
#[derive(Debug, Default)]
pub(crate) struct AppendRate {
    /// The value of [`drained`] at which the bucket is empty.
    empty_at: AtomicU64,
}

fn drained(now: Duration) -> u64 {
    now.as_millis() as u64 * DRAIN_BYTES_PER_SECOND / 1_000
}

impl AppendRate {
    /// The first block of an append is free: even the smallest WAL write takes one. One caller at a time.
    pub fn record(&self, bytes: usize, now: impl FnOnce() -> Duration) {
        if bytes > BLOCK_BYTES {
            let drained = drained(now());
            let level = self
                .empty_at
                .load(Ordering::Relaxed)
                .saturating_sub(drained);
            let level = CAPACITY_BYTES.min(level + (bytes - BLOCK_BYTES) as u64);
            self.empty_at.store(drained + level, Ordering::Relaxed);
        }
    }

    pub fn is_heavy(&self, now: impl FnOnce() -> Duration) -> bool {
        let empty_at = self.empty_at.load(Ordering::Relaxed);
        empty_at > 0 && empty_at >= drained(now()) + HEAVY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_or_very_large_appends_are_heavy_and_not_for_long() {
        for (bytes, every_ms, is_heavy) in [
            (1_000, 1, false),
            (16_000, 100, false),
            (16_000, 50, true),
            (500_000, 60_000, true),
        ] {
            let (rate, mut now) = (AppendRate::default(), Duration::ZERO);
            for _ in 0..100 {
                now += Duration::from_millis(every_ms);
                rate.record(bytes, || now);
            }
            assert_eq!(rate.is_heavy(|| now), is_heavy, "{bytes}, {every_ms}");
            assert!(!rate.is_heavy(|| now + Duration::from_millis(1_001)));
        }
    }
}
