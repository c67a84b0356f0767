//! The retry policy: exponential backoff with a deadline.

use std::time::Duration;

use crate::error::{AdminError, ConsumeError, MetadataError, RequestError, TransactionError};

/// Exponential backoff with an overall deadline.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The backoff after the first failure (`retry.backoff.ms`). It doubles with each further failure.
    pub backoff_min: Duration,
    /// The maximum backoff (`retry.backoff.max.ms`).
    pub backoff_max: Duration,
    /// The total time allowed for all attempts.
    pub give_up_after: Duration,
}

impl RetryPolicy {
    /// Retries for the given time, with a backoff from 50 ms up to 1 second.
    pub const fn until(give_up_after: Duration) -> RetryPolicy {
        RetryPolicy {
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            give_up_after,
        }
    }

    /// Returns the backoff after `failures` consecutive failures, counted from 1.
    pub fn backoff(&self, failures: u32) -> Duration {
        let doubled = 1u32
            .checked_shl(failures.saturating_sub(1))
            .unwrap_or(u32::MAX);
        self.backoff_min
            .saturating_mul(doubled)
            .min(self.backoff_max)
    }

    /// Caps all durations, so that adding them to an `Instant` cannot overflow.
    pub(crate) fn bounded(self) -> RetryPolicy {
        RetryPolicy {
            backoff_min: bounded(self.backoff_min),
            backoff_max: bounded(self.backoff_max),
            give_up_after: bounded(self.give_up_after),
        }
    }
}

/// Caps a duration at ten years, because adding [`Duration::MAX`] to an `Instant` overflows.
pub(crate) fn bounded(wait: Duration) -> Duration {
    const LONGEST: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
    wait.min(LONGEST)
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy::until(Duration::from_secs(60))
    }
}

/// An error that tells whether a retry may succeed.
pub(crate) trait Retriable {
    fn may_succeed_later(&self) -> bool;
}

macro_rules! retriable {
    ($($error:ty),+) => {$(
        impl Retriable for $error {
            fn may_succeed_later(&self) -> bool {
                self.is_retriable()
            }
        }
    )+};
}
retriable!(
    AdminError,
    ConsumeError,
    MetadataError,
    RequestError,
    TransactionError
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_longest() {
        let policy = RetryPolicy::until(Duration::from_secs(30));
        let waits: Vec<u128> = (1..8).map(|n| policy.backoff(n).as_millis()).collect();
        assert_eq!(waits, [50, 100, 200, 400, 800, 1000, 1000]);
        assert_eq!(policy.backoff(1000), policy.backoff_max);
    }
}
