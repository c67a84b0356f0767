//! How long this broker has known of metadata that it lacks, and what follows from that. Pure.
//!
//! Time is counted in checks, so that a pause of the process does not count.

use std::collections::VecDeque;
use std::time::Duration;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Until then, Raft may still deliver the entries.
const FETCH_AFTER_CHECKS: u64 = 2;

/// Three seconds. With the delay of the heartbeats that report a change, clients are cut off within five.
const STALE_AFTER_CHECKS: u64 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Freshness {
    Serve,
    /// Keep serving, and fetch the metadata from a peer.
    Fetch,
    /// Serve no client, and keep trying to fetch it.
    Stale,
}

#[derive(Debug, Default)]
pub(super) struct MetadataLag {
    checks: u64,
    /// The indexes that peers have reported and this broker lacks, in rising order, with the check that first saw each.
    missing: VecDeque<(u64, u64)>,
}

impl MetadataLag {
    /// One check. `reported` is the highest index that a peer reports now.
    pub fn check(&mut self, applied: u64, reported: u64) -> Freshness {
        self.checks += 1;
        if self.missing.back().is_none_or(|(last, _)| reported > *last) {
            self.missing.push_back((reported, self.checks));
        }
        self.missing.retain(|(index, _)| *index > applied);
        // Of the entries that are overdue, the newest decides alone.
        while self.waited(1) >= STALE_AFTER_CHECKS {
            self.missing.pop_front();
        }
        match self.waited(0) {
            STALE_AFTER_CHECKS.. => Freshness::Stale,
            FETCH_AFTER_CHECKS.. => Freshness::Fetch,
            _ => Freshness::Serve,
        }
    }

    /// How long the oldest missing change has been known.
    pub fn duration(&self) -> Duration {
        CHECK_INTERVAL * u32::try_from(self.waited(0)).unwrap_or(u32::MAX)
    }

    fn waited(&self, at: usize) -> u64 {
        self.missing
            .get(at)
            .map_or(0, |(_, seen)| self.checks - seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_follows_closely_never_fetches() {
        let mut lag = MetadataLag::default();
        assert!((1..100).all(|index| lag.check(index - 1, index) == Freshness::Serve));
    }

    #[test]
    fn a_missing_change_is_remembered_after_its_reporter_is_gone() {
        let mut lag = MetadataLag::default();
        assert_eq!(lag.check(4, 5), Freshness::Serve);
        let results = Vec::from_iter((0..STALE_AFTER_CHECKS).map(|_| lag.check(4, 0)));
        assert_eq!(results[..2], [Freshness::Serve, Freshness::Fetch]);
        assert_eq!(results[10..], [Freshness::Fetch, Freshness::Stale]);
        assert_eq!(lag.check(5, 0), Freshness::Serve);
    }

    #[test]
    fn progress_that_stays_behind_is_stale_and_takes_bounded_memory() {
        let mut lag = MetadataLag::default();
        let last = (0..1_000).map(|check| lag.check(check, check + 100)).last();
        assert_eq!(last, Some(Freshness::Stale));
        assert!(lag.missing.len() as u64 <= STALE_AFTER_CHECKS + 1);
    }
}
