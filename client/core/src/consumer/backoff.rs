//! Paces the retries of one partition, and measures how long they have taken.
//!
//! A consumer retries only while the application polls, so the time that the application spends on its records does not
//! count towards the retry deadline.

use std::time::Duration;

use tokio::time::Instant;

use crate::retry::RetryPolicy;

/// The total time for which polls have waited.
#[derive(Debug, Default)]
pub(super) struct WaitClock(Duration);

impl WaitClock {
    pub fn read(&self) -> Duration {
        self.0
    }

    /// Runs until the guard is dropped, so a cancelled poll counts too.
    pub fn run(&mut self) -> WaitGuard<'_> {
        WaitGuard {
            clock: self,
            since: Instant::now(),
        }
    }
}

pub(super) struct WaitGuard<'a> {
    clock: &'a mut WaitClock,
    since: Instant,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.clock.0 += self.since.elapsed();
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    /// No request is sent before this time.
    pub until: Instant,
    failures: u32,
    /// The length of the pause that ends at `until`.
    pause: Duration,
    retried_for: Duration,
    /// The reading of the [`WaitClock`] up to which `retried_for` is counted.
    counted_to: Duration,
}

impl Backoff {
    pub fn new(now: Instant, waited: Duration) -> Backoff {
        Backoff {
            until: now,
            failures: 0,
            pause: Duration::ZERO,
            retried_for: Duration::ZERO,
            counted_to: waited,
        }
    }

    /// Starts the next pause, and returns the time spent on retries so far.
    pub fn on_failure(&mut self, retry: RetryPolicy, now: Instant, waited: Duration) -> Duration {
        // A completed pause always counts, or polls that other partitions keep busy would never reach the deadline.
        let paused = match now >= self.until {
            true => self.pause,
            false => Duration::ZERO,
        };
        self.retried_for += waited.saturating_sub(self.counted_to).max(paused);
        self.counted_to = waited;
        self.failures = self.failures.saturating_add(1);
        self.pause = retry.backoff(self.failures);
        self.until = now + self.pause;
        self.retried_for
    }

    /// Leaves out the waits since the last failure, because the partition was paused during them.
    pub fn on_resume(&mut self, waited: Duration) {
        self.counted_to = waited;
    }

    /// Grants the full retry time again.
    pub fn restart(&mut self) {
        (self.failures, self.pause, self.retried_for) = (0, Duration::ZERO, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waits_and_pauses_count_as_retry_time() {
        let (retry, start) = (RetryPolicy::default(), Instant::now());
        let (at, ms) = (|s| start + Duration::from_secs(s), Duration::from_millis);
        let mut backoff = Backoff::new(start, ms(700));
        assert_eq!(backoff.on_failure(retry, start, ms(700)), ms(0));
        // The application worked for an hour, of which only the pause counts.
        assert_eq!(backoff.on_failure(retry, at(3600), ms(701)), ms(50));
        // A poll waited for a broker that hangs.
        assert_eq!(backoff.on_failure(retry, at(3630), ms(30_701)), ms(30_050));
        // Polls waited for other partitions while this one was paused.
        backoff.on_resume(ms(900_000));
        assert_eq!(backoff.on_failure(retry, at(7200), ms(900_000)), ms(30_250));
    }
}
