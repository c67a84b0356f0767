//! The one definition of "caught up" and "in sync". Pure.
//!
//! A follower has caught up when it has what was committed a moment ago. The current commit index alone would flap, because a
//! majority commits without the slowest replica. A limit on entries would depend on their size and on the distance.

use std::time::Duration;
use tokio::time::Instant;

/// A follower has caught up if it receives a committed entry within this time.
pub const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);

/// A follower leaves the ISR when it lacks an entry that was committed this long ago. It is the default of Kafka's
/// `replica.lag.time.max.ms`.
const LAG_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncState {
    OutOfSync,
    /// In sync under the previous leader, and not yet caught up with this one.
    Inherited,
    /// It had caught up, and has not lagged for long enough to leave the ISR.
    Lagging,
    /// It may join the ISR, be promoted, or take over the leadership.
    CaughtUp,
}

/// What a leader knows of one follower at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct FollowerSample {
    pub commit_index: u64,
    /// `None` until the follower has responded in this term.
    pub matched: Option<u64>,
    /// The number of the connection to its broker; `None` while it can take no records.
    pub connection: Option<u64>,
}

/// Derives a follower's state from samples. It needs no timer and no message, so an idle partition costs nothing.
#[derive(Debug)]
pub(super) struct SyncTracker {
    state: SyncState,
    previous: FollowerSample,
    /// A commit index that the follower lacks, and when it was sampled.
    awaited: Option<(u64, Instant)>,
}

impl SyncTracker {
    pub fn new(state: SyncState, first: FollowerSample) -> Self {
        Self {
            state,
            previous: first,
            awaited: None,
        }
    }

    pub fn update(&mut self, sample: FollowerSample, now: Instant) -> SyncState {
        let previous = std::mem::replace(&mut self.previous, sample);
        let is_connected = sample.connection.is_some();
        if !is_connected
            || sample.connection != previous.connection
            || sample.matched < previous.matched
        {
            (self.state, self.awaited) = (SyncState::OutOfSync, None);
        }
        if !is_connected {
            return self.state;
        }
        if sample.matched >= Some(sample.commit_index) {
            (self.state, self.awaited) = (SyncState::CaughtUp, None);
            return self.state;
        }
        let (index, since) = *self.awaited.get_or_insert((sample.commit_index, now));
        let waited = now - since;
        if sample.matched >= Some(index) {
            self.awaited = Some((sample.commit_index, now));
            // A later sample does not show when the entry arrived.
            if waited <= CAUGHT_UP_WITHIN {
                self.state = SyncState::CaughtUp;
            }
        } else if waited > LAG_TIME_MAX {
            self.state = SyncState::OutOfSync;
        } else if waited > CAUGHT_UP_WITHIN {
            self.state = self.state.min(SyncState::Lagging);
        }
        self.state
    }

    /// The facts that hold after each [`Self::update`].
    #[cfg(debug_assertions)]
    pub fn check_invariants(&self) {
        let sample = self.previous;
        assert!(
            self.state == SyncState::OutOfSync || sample.connection.is_some(),
            "a follower that can take no records is out of sync: {self:?}"
        );
        assert!(
            self.awaited
                .is_none_or(|(index, _)| sample.matched < Some(index)),
            "lag counts only from an entry that the follower lacks: {self:?}"
        );
    }

    /// The follower was not in the previous leader's ISR.
    pub fn disinherit(&mut self) {
        if self.state == SyncState::Inherited {
            self.state = SyncState::OutOfSync;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SyncState::{CaughtUp, Inherited, Lagging, OutOfSync};
    use super::*;
    use proptest::prelude::*;

    /// Rows are the second, the connection, the commit index, the matched index and the expected state.
    fn check(initial: SyncState, rows: &[(u64, Option<u64>, u64, u64, SyncState)]) {
        let (start, mut tracker) = (Instant::now(), None);
        for &(second, connection, commit_index, matched, expected) in rows {
            let sample = FollowerSample {
                commit_index,
                matched: (matched > 0).then_some(matched),
                connection,
            };
            let tracker = tracker.get_or_insert(SyncTracker::new(initial, sample));
            let state = tracker.update(sample, start + Duration::from_secs(second));
            assert_eq!(state, expected, "second {second}");
        }
    }

    #[test]
    fn a_follower_that_reconnects_joins_only_with_recent_commits() {
        check(
            OutOfSync,
            &[
                (0, Some(1), 10, 10, CaughtUp),
                (1, Some(2), 11, 10, OutOfSync),
                (9, Some(2), 50, 11, OutOfSync),
                (10, Some(2), 60, 50, CaughtUp),
                (11, None, 60, 60, OutOfSync),
            ],
        );
    }

    #[test]
    fn lag_counts_from_the_commit_and_not_from_the_last_write() {
        check(
            OutOfSync,
            &[
                (0, Some(1), 10, 10, CaughtUp),
                (1_000, Some(1), 11, 10, CaughtUp),
                (1_003, Some(1), 11, 10, Lagging),
                (1_031, Some(1), 11, 10, OutOfSync),
            ],
        );
    }

    #[test]
    fn a_follower_that_is_silent_or_has_lost_its_log_leaves() {
        check(
            Inherited,
            &[
                (0, Some(1), 1, 0, Inherited),
                (31, Some(1), 1, 0, OutOfSync),
                (32, Some(1), 1, 1, CaughtUp),
                (33, Some(1), 1, 0, OutOfSync),
            ],
        );
    }

    proptest! {
        #[test]
        fn a_follower_that_keeps_up_joins_and_stays_at_any_rate(
            entries_per_ms in 1..1_000u64,
            delay_ms in 1..1_500u64,
            later_intervals in prop::collection::vec(1..100_000u64, 50),
        ) {
            let sample = |ms: u64| FollowerSample {
                commit_index: (ms + delay_ms) * entries_per_ms,
                matched: Some(ms * entries_per_ms),
                connection: Some(1),
            };
            let (start, mut ms) = (Instant::now(), 0);
            let mut tracker = SyncTracker::new(OutOfSync, sample(0));
            for interval in [250; 8].into_iter().chain(later_intervals) {
                ms += interval;
                let state = tracker.update(sample(ms), start + Duration::from_millis(ms));
                prop_assert!(ms < 2_000 || state == CaughtUp);
            }
        }
    }
}
