//! Slows down who tries passwords: each failure from an address doubles how long the next one takes to be answered.
//!
//! Invariant: nobody is locked out, as that would be a way to lock others out. The number of addresses is bounded.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Clients must still be listening, or a wrong password looks like a dead broker. logctl waits for five seconds.
const LONGEST: Duration = Duration::from_secs(2);

/// Without a failure for this long, an address starts anew.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct Failures(HashMap<IpAddr, (Instant, u32)>);

impl Failures {
    /// A login from an address has failed: how long to wait before that is said.
    pub fn note(&mut self, from: IpAddr, usual: Duration, now: Instant) -> Duration {
        let is_over = |last: Instant| now.saturating_duration_since(last) >= FORGOTTEN_AFTER;
        if self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&from) {
            self.0.retain(|_, (last, _)| !is_over(*last));
        }
        if self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&from) {
            return usual;
        }
        let (last, count) = self.0.entry(from).or_insert((now, 0));
        if is_over(*last) {
            *count = 0;
        }
        let delay = usual.saturating_mul(1 << (*count).min(16));
        (*last, *count) = (now, count.saturating_add(1));
        delay.min(LONGEST.max(usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_takes_longer_until_there_is_peace() {
        let (mut failures, begun) = (Failures::default(), Instant::now());
        let mut fail = |address: u8, second| {
            let at = begun + Duration::from_secs(second);
            let usual = Duration::from_millis(100);
            failures
                .note([10, 0, 0, address].into(), usual, at)
                .as_millis()
        };
        let first: Vec<u128> = (0..8).map(|n| fail(1, n)).collect();
        assert_eq!(first, [100, 200, 400, 800, 1_600, 2_000, 2_000, 2_000]);
        assert_eq!(
            (fail(2, 8), fail(1, 67)),
            (100, 100),
            "others, and the same later"
        );
    }
}
