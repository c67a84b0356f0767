//! How long a session is certain to last.
//!
//! The server expires a session one timeout after it last received a request. That request was received no earlier
//! than it was sent, so the session lasts at least one timeout from the moment the last answered request was sent.

use std::time::Duration;

/// The time on a monotonic clock that keeps running while the machine is suspended.
#[cfg(target_os = "linux")]
pub(super) fn now() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// `Instant` may stand still during a suspension and the wall clock may be set back, so this clock advances by
/// whichever of the two advanced more.
#[cfg(not(target_os = "linux"))]
pub(super) fn now() -> Duration {
    use std::sync::{Mutex, PoisonError};
    use std::time::{Instant, SystemTime};
    static LAST: Mutex<Option<(Instant, SystemTime, Duration)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let (monotonic, wall) = (Instant::now(), SystemTime::now());
    let now = last.map_or(Duration::ZERO, |(last_monotonic, last_wall, then)| {
        let by_wall = wall.duration_since(last_wall).unwrap_or_default();
        then + by_wall.max(monotonic - last_monotonic)
    });
    *last = Some((monotonic, wall, now));
    now
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    /// When the last answered request was sent.
    pub renewed: Duration,
    /// The timeout that the server granted.
    pub timeout: Duration,
}

impl Lease {
    /// The time until the server may expire the session, less 1% for a server whose clock runs faster.
    pub fn remaining(&self, now: Duration) -> Duration {
        (self.renewed + self.timeout - self.timeout / 100).saturating_sub(now)
    }

    /// The time until a lock counts as lost, which leaves its holder a quarter of the timeout to stop.
    pub fn until_lost(&self, now: Duration) -> Duration {
        self.remaining(now).saturating_sub(self.timeout / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_lost_before_the_session_can_expire() {
        let seconds = Duration::from_secs;
        let lease = Lease {
            renewed: seconds(1000),
            timeout: seconds(100),
        };
        assert_eq!(lease.until_lost(seconds(1000)), seconds(74));
        assert_eq!(lease.until_lost(seconds(1074)), Duration::ZERO);
        assert_eq!(lease.remaining(seconds(1074)), seconds(25));
        assert_eq!(lease.remaining(seconds(5000)), Duration::ZERO);
    }
}
