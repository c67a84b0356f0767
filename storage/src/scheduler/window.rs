//! Sizes the window of bulk I/O so that it does not delay other logs' WAL writes.
//!
//! A flush waits for the bytes that the device has accepted before it, so their amount decides the latency of small appends.
//! The window shrinks while WAL writes take several times as long as on the idle device. A device with such a queue is
//! close to its throughput already.

use std::time::Duration;

/// Each extent costs a flush: with half of this, a saturated disk lost a fifth of its throughput.
const EXTENT_BYTES_MIN: u64 = 1_000_000;
const EXTENT_BYTES_MAX: u64 = 2 << 20;
pub(crate) const WRITERS_MAX: usize = 8;
const WINDOW_BYTES_MAX: u64 = EXTENT_BYTES_MAX * WRITERS_MAX as u64;

/// Beside small appends, a WAL write may take so many times as long as on the idle device, and always this long.
const SLOWDOWN_MAX: u32 = 4;
const TARGET_MIN: Duration = Duration::from_millis(2);

/// The same without small appends. It is well below the latency at which a broker reports its disk as slow.
const BULK_TARGET_MIN: Duration = Duration::from_millis(50);

/// The time of a larger WAL write depends on its own size.
pub(super) const SMALL_GROUP_BYTES_MAX: usize = 64 << 10;

/// The bytes that may be in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteWindow(u64);

impl Default for WriteWindow {
    fn default() -> Self {
        Self(WINDOW_BYTES_MAX)
    }
}

impl WriteWindow {
    pub const MIN: Self = Self(EXTENT_BYTES_MIN);

    /// An extent ends with the entry that reaches this size.
    pub fn extent_bytes(self) -> u64 {
        (self.0 / 2).clamp(EXTENT_BYTES_MIN, EXTENT_BYTES_MAX)
    }

    pub fn bytes(self) -> u64 {
        self.0
    }
}

/// One write of the WAL.
pub(crate) struct WalWrite {
    pub took: Duration,
    pub bytes: usize,
    /// The part that is entries of light logs.
    pub light_bytes: usize,
    /// The window was in use when it began.
    pub beside_bulk: bool,
}

#[derive(Default)]
pub(crate) struct WindowController {
    window: WriteWindow,
    /// The window of the other mode, to which it returns at once. Shrinking to it would take ten slow WAL writes.
    other_window: Option<WriteWindow>,
    protects: bool,
    /// The moving average of small WAL writes without bulk I/O in flight.
    idle_latency: Option<Duration>,
}

impl WindowController {
    pub fn window(&self) -> WriteWindow {
        self.window
    }

    pub fn idle_latency(&self) -> Option<Duration> {
        self.idle_latency
    }

    /// `protects`: light logs are active, so groups are short and the lower target holds.
    pub fn record(&mut self, write: &WalWrite, protects: bool) {
        if std::mem::replace(&mut self.protects, protects) != protects {
            let other = self.other_window.replace(self.window);
            self.window = other.unwrap_or(WriteWindow::MIN);
        }
        let is_small = write.bytes <= SMALL_GROUP_BYTES_MAX;
        if is_small && !write.beside_bulk {
            let average = self.idle_latency.unwrap_or(write.took);
            // One stall must not raise the target for long.
            self.idle_latency = Some((average * 15 + write.took.min(average * 2)) / 16);
        }
        let target = match self.idle_latency.map(|idle| idle * SLOWDOWN_MAX) {
            Some(target) if protects => target.max(TARGET_MIN),
            target => target.unwrap_or_default().max(BULK_TARGET_MIN),
        };
        if (is_small || protects) && write.beside_bulk {
            let bytes = match write.took > target {
                true => self.window.0 / 4 * 3,
                false => self.window.0 + self.window.0 / 16,
            };
            self.window = WriteWindow(bytes.clamp(EXTENT_BYTES_MIN, WINDOW_BYTES_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A device that takes a fixed time for a flush, plus the time for the window's bytes.
    struct Device {
        controller: WindowController,
        flush: Duration,
        bytes_per_second: f64,
    }

    impl Device {
        fn new(flush_micros: u64, bytes_per_second: f64) -> Self {
            let mut device = Self {
                controller: WindowController::default(),
                flush: Duration::from_micros(flush_micros),
                bytes_per_second,
            };
            device.write(true, false);
            device
        }

        fn write(&mut self, protects: bool, beside_bulk: bool) -> Duration {
            let ahead = self.controller.window.0 * u64::from(beside_bulk);
            let took = self.flush + Duration::from_secs_f64(ahead as f64 / self.bytes_per_second);
            self.controller.record(
                &WalWrite {
                    took,
                    bytes: 4_096,
                    light_bytes: 0,
                    beside_bulk,
                },
                protects,
            );
            took
        }
    }

    #[test]
    fn small_appends_stay_near_the_target_and_the_device_stays_busy() {
        for (flush, speed) in [(30, 3e9), (400, 1e9), (1_000, 500e6), (8_000, 400e6)] {
            let mut device = Device::new(flush, speed);
            let latencies: Vec<_> = (0..300).map(|_| device.write(true, true)).collect();
            let target = TARGET_MIN.max(device.flush * SLOWDOWN_MAX);
            for took in &latencies[50..] {
                assert!(*took < target * 9 / 8, "{flush} µs: {took:?}");
                assert!(*took > device.flush * 3, "{flush} µs: {took:?}");
            }
        }
    }

    #[test]
    fn large_appends_alone_do_not_make_a_disk_look_slow() {
        let mut device = Device::new(1_000, 60e6);
        let latencies: Vec<_> = (0..300).map(|_| device.write(false, true)).collect();
        assert!(
            latencies[50..]
                .iter()
                .all(|took| *took < BULK_TARGET_MIN * 9 / 8)
        );
    }

    #[test]
    fn the_window_opens_when_small_appends_stop_and_closes_with_the_next() {
        let mut device = Device::new(400, 400e6);
        (0..100).for_each(|_| _ = device.write(true, true));
        let window = device.controller.window();
        assert_eq!(window, WriteWindow::MIN);
        (0..1_000).for_each(|_| _ = device.write(false, true));
        assert_eq!(device.controller.window(), WriteWindow::default());
        device.write(true, true);
        assert_eq!(device.controller.window(), WriteWindow::MIN);
    }
}
