//! Postpones the verdict on a sequence gap that follows a leader change.
//!
//! The previous leader may hold a batch that it can no longer commit. When that request fails, librdkafka can send the
//! producer's next batch to the new leader before it has queued the failed one again. OUT_OF_ORDER_SEQUENCE_NUMBER would make
//! it bump its epoch and duplicate every batch that was committed but not acknowledged, on all partitions. After a retriable
//! error it sends the batches in order instead. A real gap is still reported, [`GRACE`] later.

use super::producers::{Sequence, Verdict};
use crate::raft::{DiskId, Role};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long after a leader change requests to the previous leader may still fail: twice the usual request timeout.
const WINDOW: Duration = Duration::from_secs(60);

/// The time that a producer gets to send the missing batch: twice the clients' longest default retry backoff.
const GRACE: Duration = Duration::from_secs(2);

/// Further producers get no grace.
const PRODUCERS_MAX: usize = 1_024;

#[derive(Debug, Default)]
enum State {
    /// This replica has followed no other since it was opened, or since the last window ended.
    #[default]
    Settled,
    Following,
    TookOver {
        at: Instant,
        /// By producer id, the first missing sequence of its latest gap, and when that gap was first seen.
        gaps: HashMap<i64, (i32, Instant)>,
    },
}

#[derive(Debug)]
pub(super) struct TakeoverGrace {
    /// Until the log grows beyond it, no producer was seen at work, so elections after a restart postpone nothing.
    end_offset_at_open: i64,
    state: Mutex<State>,
}

impl TakeoverGrace {
    pub fn new(end_offset_at_open: i64) -> Self {
        Self {
            end_offset_at_open,
            state: Mutex::default(),
        }
    }

    /// Notes the role of `replica`.
    pub fn observe(&self, replica: DiskId, role: Role, now: Instant) {
        let mut state = self.state.lock();
        if role.leader.is_some_and(|leader| leader != replica) {
            *state = State::Following;
        } else if role.serving && matches!(*state, State::Following) {
            *state = State::TookOver {
                at: now,
                gaps: HashMap::new(),
            };
        }
    }

    /// Turns a gap into a retriable refusal while the missing batch may still come.
    pub fn weigh(
        &self,
        verdict: Verdict,
        batch: &Sequence,
        high_watermark: i64,
        now: Instant,
    ) -> Verdict {
        let missing = match verdict {
            Verdict::OutOfOrder { expected } if !batch.is_before(expected) => expected,
            // The missing batch may be the producer's first.
            Verdict::Midway => 0,
            _ => return verdict,
        };
        match high_watermark > self.end_offset_at_open
            && self.covers(batch.producer_id, missing, now)
        {
            true => Verdict::Behind { missing },
            false => verdict,
        }
    }

    fn covers(&self, producer_id: i64, missing: i32, now: Instant) -> bool {
        let mut state = self.state.lock();
        let State::TookOver { at, gaps } = &mut *state else {
            return false;
        };
        if now >= *at + WINDOW {
            *state = State::Settled;
            return false;
        }
        if gaps.len() >= PRODUCERS_MAX && !gaps.contains_key(&producer_id) {
            return false;
        }
        let gap = gaps.entry(producer_id).or_insert((missing, now));
        if gap.0 != missing {
            *gap = (missing, now);
        }
        now < gap.1 + GRACE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Verdict = Verdict::OutOfOrder { expected: 4 };
    const POSTPONED: Verdict = Verdict::Behind { missing: 4 };

    /// The state of replica 1 after these leaders.
    fn after(leaders: &[DiskId], now: Instant) -> TakeoverGrace {
        let grace = TakeoverGrace::new(10);
        for &leader in leaders {
            let role = Role {
                term: 1,
                leader: Some(leader),
                expected: None,
                serving: leader == 1,
            };
            grace.observe(1, role, now);
        }
        grace
    }

    fn batch(producer_id: i64, first: i32) -> Sequence {
        Sequence::new(producer_id, 0, first, 1)
    }

    #[tokio::test]
    async fn a_real_gap_is_reported_after_the_producers_grace() {
        let now = Instant::now();
        let grace = after(&[2, 1], now);
        assert_eq!(grace.weigh(GAP, &batch(7, 5), 11, now), POSTPONED);
        assert_eq!(
            grace.weigh(GAP, &batch(7, 5), 11, now + GRACE / 2),
            POSTPONED
        );
        assert_eq!(grace.weigh(GAP, &batch(7, 5), 11, now + GRACE), GAP);
        assert_eq!(grace.weigh(GAP, &batch(8, 5), 11, now + GRACE), POSTPONED);
        assert_eq!(grace.weigh(GAP, &batch(9, 5), 11, now + WINDOW), GAP);
    }

    /// Several requests to the previous leader can fail at different times.
    #[tokio::test]
    async fn each_gap_of_a_producer_has_its_own_grace() {
        let now = Instant::now();
        let grace = after(&[2, 1], now);
        assert_eq!(grace.weigh(GAP, &batch(7, 5), 11, now), POSTPONED);
        let (gap, later) = (Verdict::OutOfOrder { expected: 6 }, now + 5 * GRACE);
        let postponed = Verdict::Behind { missing: 6 };
        assert_eq!(grace.weigh(gap, &batch(7, 7), 11, later), postponed);
        assert_eq!(grace.weigh(gap, &batch(7, 7), 11, later + GRACE), gap);
    }

    #[tokio::test]
    async fn nothing_is_postponed_without_a_previous_leader_or_for_an_old_batch() {
        let now = Instant::now();
        assert_eq!(after(&[1, 1], now).weigh(GAP, &batch(7, 5), 11, now), GAP);
        assert_eq!(after(&[2, 1], now).weigh(GAP, &batch(7, 2), 11, now), GAP);
    }

    #[tokio::test]
    async fn nothing_is_postponed_if_nothing_was_written_since_the_restart() {
        let now = Instant::now();
        assert_eq!(after(&[2, 1], now).weigh(GAP, &batch(7, 5), 10, now), GAP);
    }
}
