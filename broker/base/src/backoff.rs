//! The delay between the attempts of a retry loop.

use std::time::Duration;

/// A delay that doubles with each failure, from a minimum to a maximum.
///
/// It has no jitter, so that a simulation repeats exactly.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            next: min,
        }
    }

    /// The delay that [`Self::advance`] will return next.
    pub const fn peek(&self) -> Duration {
        self.next
    }

    /// Counts a failure, and returns how long to wait before the next attempt.
    pub fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Returns to the minimum, as after a success.
    pub const fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum_until_it_is_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!(
            [(); 5].map(|()| backoff.advance().as_secs()),
            [1, 2, 4, 5, 5]
        );
        backoff.reset();
        assert_eq!(backoff.peek(), Duration::from_secs(1));
    }
}
