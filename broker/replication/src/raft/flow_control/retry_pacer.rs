//! Limits how often all groups of a broker together retry their appends to one peer.
//!
//! A retry costs tens of microseconds. Without a limit, a few thousand groups would use a whole core while a peer is down,
//! and keep a peer that is starting from opening its replicas.

use crate::raft::types::DiskId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The distance between two retries. It delays nothing until about 200 groups wait for the same peer.
const SPACING: Duration = Duration::from_micros(500);

/// Bounds how late a group notices that its follower is back, however many groups wait. openraft may take one more
/// backoff before the first response arrives.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The time of the latest retry that is scheduled for each peer.
#[derive(Clone, Default)]
pub(in crate::raft) struct RetryPacer(Arc<Mutex<HashMap<DiskId, Instant>>>);

impl RetryPacer {
    /// Schedules a retry, and returns the time until then, which is at least `least`.
    pub fn backoff(&self, to: DiskId, least: Duration, now: Instant) -> Duration {
        let mut scheduled = self.0.lock();
        let latest = scheduled.entry(to).or_insert(now);
        let backoff = (*latest + SPACING - now).min(BACKOFF_MAX).max(least);
        *latest = now + backoff;
        backoff
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    const LEAST: Duration = Duration::from_millis(100);

    /// The retries of so many groups in ten seconds, if all of them fail.
    fn retries(groups: usize) -> usize {
        let (pacer, start) = (RetryPacer::default(), Instant::now());
        let next = |now| Reverse(now + pacer.backoff(2, LEAST, now));
        let mut due: BinaryHeap<_> = (0..groups).map(|_| next(start)).collect();
        let mut count = 0;
        while let Some(Reverse(now)) = due.pop().filter(|at| at.0 - start <= 100 * LEAST) {
            due.push(next(now));
            count += 1;
        }
        count
    }

    #[test]
    fn few_groups_are_not_delayed_and_many_share_one_rate() {
        assert_eq!(retries(1), 100);
        assert!(retries(100) >= 100 * 99);
        assert!((19_000..=20_000).contains(&retries(300)));
        assert!((19_000..=20_000).contains(&retries(3_000)));
    }

    #[test]
    fn a_backoff_is_bounded_and_concerns_one_peer() {
        let (pacer, now) = (RetryPacer::default(), Instant::now());
        let longest = (0..50_000).map(|_| pacer.backoff(2, LEAST, now)).max();
        assert_eq!(longest, Some(BACKOFF_MAX));
        assert_eq!(pacer.backoff(3, LEAST, now), LEAST);
        assert_eq!(pacer.backoff(2, LEAST, now + 2 * BACKOFF_MAX), LEAST);
    }
}
