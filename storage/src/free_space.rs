//! The file system's free space, which every append checks. Readers share a recent sample, and never wait for each other.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A call of `statvfs` costs more than an append should.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct FreeSpaceCache {
    created: Instant,
    /// When the next sample is due, in milliseconds after `created`.
    expires_ms: AtomicU64,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    /// Held by the one caller that takes a sample.
    sampling: Mutex<()>,
}

impl FreeSpaceCache {
    /// The first sample only serves callers that arrive during the second.
    pub fn new((free_bytes, total_bytes): (u64, u64)) -> Self {
        Self {
            created: Instant::now(),
            expires_ms: AtomicU64::new(0),
            free_bytes: free_bytes.into(),
            total_bytes: total_bytes.into(),
            sampling: Mutex::default(),
        }
    }

    /// The free and the total bytes. Calls `sample` if they are old and no other caller is doing so.
    pub fn get(&self, now: Instant, sample: impl FnOnce() -> (u64, u64)) -> (u64, u64) {
        let age = now.saturating_duration_since(self.created);
        if age.as_millis() as u64 >= self.expires_ms.load(Ordering::Acquire)
            && let Some(_sampling) = self.sampling.try_lock()
        {
            let (free_bytes, total_bytes) = sample();
            self.free_bytes.store(free_bytes, Ordering::Relaxed);
            self.total_bytes.store(total_bytes, Ordering::Relaxed);
            let expires_ms = (age + SAMPLE_INTERVAL).as_millis() as u64;
            self.expires_ms.store(expires_ms, Ordering::Release);
        }
        (
            self.free_bytes.load(Ordering::Relaxed),
            self.total_bytes.load(Ordering::Relaxed),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_shared_and_nobody_waits_for_a_slow_one() {
        let (cache, start) = (FreeSpaceCache::new((9, 10)), Instant::now());
        let slow = || {
            let much_later = start + SAMPLE_INTERVAL * 100;
            assert_eq!(cache.get(much_later, || (0, 0)), (9, 10));
            (8, 10)
        };
        assert_eq!(cache.get(start, slow), (8, 10));
        assert_eq!(cache.get(start + SAMPLE_INTERVAL / 2, || (0, 0)), (8, 10));
        assert_eq!(cache.get(start + SAMPLE_INTERVAL, || (7, 10)), (7, 10));
    }
}
