//! Sizes a window of catch-up traffic by the delay that it causes, on a link or on the disk. Pure.
//!
//! Live traffic waits in the same queue. A window that keeps the delay at a target therefore takes the spare bandwidth and
//! little more.

use std::time::Duration;
use tokio::time::Instant;

/// Half of it is still large enough for the WAL bypass.
pub(super) const WINDOW_BYTES_MIN: u64 = 192 << 10;

/// A quarter of the latency at which a broker reports its disk as slow.
const TARGET_DELAY: Duration = Duration::from_millis(50);

/// The base delay cannot be measured while the window is wide, so it fades until the window is narrow again.
const BASE_HALF_LIFE: Duration = Duration::from_secs(20);

/// The window stays at its narrowest for so many messages, to measure the base delay.
const BASE_SAMPLES: u32 = 8;

#[derive(Debug)]
pub(super) struct CatchUpWindow {
    bytes: u64,
    bytes_max: u64,
    /// The delay with the narrowest window, which the copy does not cause. The copy may double it. Otherwise it would get no
    /// share of a disk that is slow or busy anyway.
    base_delay: Duration,
    base_samples_due: u32,
    updated: Option<Instant>,
}

impl CatchUpWindow {
    pub fn new(bytes_max: u64) -> Self {
        Self {
            bytes: WINDOW_BYTES_MIN,
            bytes_max: bytes_max.max(WINDOW_BYTES_MIN),
            base_delay: Duration::ZERO,
            base_samples_due: 0,
            updated: None,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// A message of `bytes` has passed the queue. `in_flight` was granted in total when it got its credit. In one round trip, the window
    /// at most doubles or halves.
    pub fn record(&mut self, bytes: u64, in_flight: u64, delay: Duration, now: Instant) {
        let elapsed = now - self.updated.replace(now).unwrap_or(now);
        self.base_delay = self
            .base_delay
            .mul_f64(0.5f64.powf(elapsed.div_duration_f64(BASE_HALF_LIFE)));
        if self.bytes == WINDOW_BYTES_MIN && self.base_samples_due == 0 && delay > self.target() {
            self.base_samples_due = BASE_SAMPLES;
        }
        if self.base_samples_due > 0 {
            self.base_samples_due -= 1;
            // One stall must not raise the target for long.
            self.base_delay = (self.base_delay * 3 + delay.min(self.target() * 2)) / 4;
            return;
        }
        // A window that was not used says nothing about a wider one.
        let gain_max = if in_flight * 3 >= self.bytes {
            1.0
        } else {
            0.0
        };
        let gain = (1.0 - delay.div_duration_f64(self.target())).clamp(-0.5, gain_max);
        let resized = self.bytes as f64 + gain * bytes.min(self.bytes) as f64;
        self.bytes = (resized as u64).clamp(WINDOW_BYTES_MIN, self.bytes_max);
    }

    fn target(&self) -> Duration {
        TARGET_DELAY.max(self.base_delay * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The copy's share of a device with this bandwidth and latency over five minutes, and the longest delay.
    fn simulate(bytes_per_second: f64, latency: f64, round_trip: f64) -> (f64, f64) {
        let (mut window, start) = (CatchUpWindow::new(8 << 20), Instant::now());
        let (mut seconds, mut copied, mut longest) = (0.0, 0, 0f64);
        while seconds < 300.0 {
            let bytes = window.bytes();
            let service = bytes as f64 / bytes_per_second;
            let delay = latency + (service - round_trip).max(service / 2.0);
            seconds += delay + round_trip;
            let now = start + Duration::from_secs_f64(seconds);
            for _ in 0..2 {
                window.record(bytes / 2, bytes, Duration::from_secs_f64(delay), now);
            }
            (copied, longest) = (copied + bytes, longest.max(delay));
        }
        (copied as f64 / seconds / bytes_per_second, longest)
    }

    proptest! {
        #[test]
        fn a_copy_gets_most_of_a_disk_with_a_short_queue(
            bytes_per_second in 5e6..100e6, latency in 0.0..0.01, round_trip in 0.0..0.07,
        ) {
            let (share, longest) = simulate(bytes_per_second, latency, round_trip);
            prop_assert!(share > 0.6 && longest < 0.1, "{share}, {longest}");
        }
    }

    #[test]
    fn a_copy_gets_a_share_of_a_disk_that_is_always_above_the_target() {
        let (share, longest) = simulate(50e6, 0.15, 0.02);
        assert!(share > 0.2 && longest < 0.35, "{share}, {longest}");
    }
}
