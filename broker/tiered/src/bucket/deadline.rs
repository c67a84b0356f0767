//! How long a bulk transfer may take. Pure.
//!
//! `object_store` does not report an upload's progress, so a slow link cannot be told from a server that hangs. The deadline
//! grows with the size, and doubles whenever it is missed.

use std::time::Duration;

const LATENCY: Duration = Duration::from_secs(30);

/// For each of the transfers that share the link.
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

const FACTOR_MAX: u32 = 8;

pub const TRANSFER_TIMEOUT_MAX: Duration = Duration::from_secs(2 * 3_600);

fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

#[derive(Debug, Default)]
pub struct TransferDeadline {
    doublings: u32,
}

impl TransferDeadline {
    pub fn timeout(&self, bytes: u64) -> Duration {
        TRANSFER_TIMEOUT_MAX.min((LATENCY + transfer_time(bytes)) * (1 << self.doublings))
    }

    /// Transfers that miss the same deadline count once.
    pub fn missed(&mut self, bytes: u64, timeout: Duration) {
        if timeout >= self.timeout(bytes) {
            self.doublings = FACTOR_MAX.ilog2().min(self.doublings + 1);
        }
    }

    pub fn succeeded(&mut self, bytes: u64, elapsed: Duration) {
        if elapsed * FACTOR_MAX < transfer_time(bytes) {
            self.doublings = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_objects_cross_a_slow_link_and_a_fast_one_resets_the_deadline() {
        const OBJECT: u64 = 64 << 20;
        for (link, expected_misses) in [(1_500_000, 0), (600_000, 0), (300_000, 1), (70_000, 3)] {
            let (mut deadline, needed) = (
                TransferDeadline::default(),
                Duration::from_secs(4 * OBJECT / link),
            );
            let first = deadline.timeout(OBJECT);
            for _ in 0..expected_misses {
                let timeout = deadline.timeout(OBJECT);
                assert!(timeout < needed, "{link}");
                (0..4).for_each(|_| deadline.missed(OBJECT, timeout));
            }
            deadline.succeeded(OBJECT, needed);
            assert!(deadline.timeout(OBJECT) > needed, "{link}");
            deadline.succeeded(OBJECT, Duration::from_secs(1));
            assert_eq!(deadline.timeout(OBJECT), first);
        }
    }
}
