//! Limits how fast connections are accepted. The others wait in the kernel's backlog, as in Kafka.

use logd_base::access::Meter;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The longest pause, so that a higher limit soon takes effect.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The connection rate of one listener, or of all Kafka listeners. The default has no limit.
#[derive(Debug, Default)]
pub struct AcceptRate {
    per_second: AtomicU32,
    meter: Mutex<Meter>,
}

impl AcceptRate {
    /// 0: no limit.
    pub fn set(&self, per_second: u32) {
        self.per_second.store(per_second, Ordering::Relaxed);
    }

    /// Counts a connection. Returns how long the listener must pause before it accepts the next.
    pub fn count(&self, now: Instant) -> Duration {
        match self.per_second.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            limit => self.meter.lock().add(1.0, limit.into(), now).min(PAUSE_MAX),
        }
    }

    /// Uncounts a connection that its address's quota has refused, so that one address cannot use
    /// up the shared rate.
    pub fn refund(&self) {
        if self.per_second.load(Ordering::Relaxed) > 0 {
            self.meter.lock().take_back(1.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_of_ten_seconds_connections_come_at_the_limit() {
        let (rate, begun) = (AcceptRate::default(), Instant::now());
        assert!((0..1_000).all(|_| rate.count(begun).is_zero()));
        rate.set(4);
        let end = (0..40 + 100).fold(begun, |now, _| now + rate.count(now));
        assert_eq!(end - begun, Duration::from_secs(25));
        rate.refund();
        assert_eq!(rate.count(end), Duration::ZERO);
    }
}
