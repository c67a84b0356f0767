//! The rate at which a partition is written, as one replica sees it.
//!
//! Followers measure it too, so it survives a change of leader. The write path pays one relaxed addition per batch.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The time constant of the exponential average.
const AVERAGE_OVER: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteRate {
    pub bytes_per_second: u64,
    /// For how long the rate has been measured.
    pub observed: Duration,
}

#[derive(Debug, Default)]
pub struct WriteMeter {
    applied_bytes: AtomicU64,
    average: Mutex<Average>,
}

#[derive(Debug, Default)]
struct Average {
    /// The time and count of the last sample, if the replica was in sync then.
    last: Option<(Instant, u64)>,
    /// Both decay alike, so their ratio is unbiased from the first interval on.
    bytes: f64,
    seconds: f64,
    observed: Duration,
}

impl WriteMeter {
    pub(super) fn add(&self, bytes: usize) {
        self.applied_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Only intervals between two samples that are `in_sync` count: a replica that catches up is written much
    /// faster than its partition.
    pub fn sample(&self, now: Instant, in_sync: bool) {
        let count = self.applied_bytes.load(Ordering::Relaxed);
        let mut average = self.average.lock();
        let last = std::mem::replace(&mut average.last, in_sync.then_some((now, count)));
        if let Some((then, earlier)) = last.filter(|_| in_sync) {
            let elapsed = now - then;
            let decay = (-elapsed.div_duration_f64(AVERAGE_OVER)).exp();
            average.bytes = average.bytes * decay + count.wrapping_sub(earlier) as f64;
            average.seconds = average.seconds * decay + elapsed.as_secs_f64();
            average.observed += elapsed;
        }
    }

    pub fn rate(&self) -> WriteRate {
        let average = self.average.lock();
        WriteRate {
            bytes_per_second: (average.bytes / average.seconds.max(f64::EPSILON)).round() as u64,
            observed: average.observed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate after intervals of ten seconds, each with its bytes and whether it ends in sync.
    fn rate(intervals: &[(usize, bool)]) -> (u64, u64) {
        let (meter, mut now) = (WriteMeter::default(), Instant::now());
        for (bytes, in_sync) in intervals {
            now += Duration::from_secs(10);
            meter.add(*bytes);
            meter.sample(now, *in_sync);
        }
        let rate = meter.rate();
        (rate.bytes_per_second, rate.observed.as_secs())
    }

    #[test]
    fn catching_up_is_not_traffic() {
        assert_eq!(rate(&[(1 << 30, true)]), (0, 0));
        let lagging = [
            (1 << 30, true),
            (500, true),
            (0, false),
            (1 << 30, true),
            (500, true),
        ];
        assert_eq!(rate(&lagging), (50, 20));
    }

    #[test]
    fn old_traffic_fades() {
        let (busy, idle) = ([(10_000, true); 200], [(0, true); 90]);
        assert_eq!(rate(&busy).0, 1_000);
        assert_eq!(rate(&[&busy[..], &idle[..]].concat()).0, 50);
    }
}
