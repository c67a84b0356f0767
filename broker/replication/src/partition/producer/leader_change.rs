//! Postpones the error for a sequence gap that follows a leader change.
//!
//! The previous leader may hold a batch that it can no longer commit. When that request fails, librdkafka can send the
//! producer's next batch to the new leader before it has queued the failed one again. OUT_OF_ORDER_SEQUENCE_NUMBER would make
//! it bump its epoch and duplicate every batch that was committed but not acknowledged, on all partitions. After a retriable
//! error it sends the batches in order instead. A real gap is still reported, [`GRACE`] later.

use super::state::{BatchSequence, SequenceMatch};
use crate::raft::{DiskId, Role};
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
enum GraceState {
    /// This replica has followed no other since it was opened, or since the last window ended.
    #[default]
    Settled,
    Following,
    Elected {
        at: Instant,
        /// By producer id, the first missing sequence of its latest gap, and when that gap was first seen.
        gaps: HashMap<i64, (i32, Instant)>,
    },
}

#[derive(Debug)]
pub(super) struct LeaderChangeGrace {
    /// Until the log grows beyond it, no producer was seen at work, so elections after a restart postpone nothing.
    end_offset_at_open: i64,
    state: GraceState,
}

impl LeaderChangeGrace {
    pub fn new(end_offset_at_open: i64) -> Self {
        Self {
            end_offset_at_open,
            state: GraceState::default(),
        }
    }

    /// Notes the role of `replica`.
    pub fn observe(&mut self, replica: DiskId, role: Role, now: Instant) {
        if role.leader.is_some_and(|leader| leader != replica) {
            self.state = GraceState::Following;
        } else if role.serving && matches!(self.state, GraceState::Following) {
            self.state = GraceState::Elected {
                at: now,
                gaps: HashMap::new(),
            };
        }
    }

    /// The first sequence of the gap before `batch`, while the missing batch may still come.
    pub fn missing(
        &mut self,
        found: SequenceMatch,
        batch: &BatchSequence,
        high_watermark: i64,
        now: Instant,
    ) -> Option<i32> {
        let missing = match found {
            SequenceMatch::OutOfOrder { expected } if !batch.is_before(expected) => expected,
            // The missing batch may be the producer's first.
            SequenceMatch::UnknownProducer => 0,
            _ => return None,
        };
        let is_new_or_active = high_watermark == 0 || high_watermark > self.end_offset_at_open;
        (is_new_or_active && self.covers(batch.producer_id, missing, now)).then_some(missing)
    }

    fn covers(&mut self, producer_id: i64, missing: i32, now: Instant) -> bool {
        let GraceState::Elected { at, gaps } = &mut self.state else {
            return false;
        };
        if now >= *at + WINDOW {
            self.state = GraceState::Settled;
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

    const GAP: SequenceMatch = SequenceMatch::OutOfOrder { expected: 4 };
    const POSTPONED: Option<i32> = Some(4);

    /// The state of replica 1 after these leaders.
    fn after(leaders: &[DiskId], now: Instant) -> LeaderChangeGrace {
        let mut grace = LeaderChangeGrace::new(10);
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

    fn batch(producer_id: i64, first: i32) -> BatchSequence {
        BatchSequence::new(producer_id, 0, first, 1)
    }

    #[test]
    fn a_real_gap_is_reported_after_the_producers_grace() {
        let now = Instant::now();
        let mut grace = after(&[2, 1], now);
        assert_eq!(grace.missing(GAP, &batch(7, 5), 11, now), POSTPONED);
        assert_eq!(
            grace.missing(GAP, &batch(7, 5), 11, now + GRACE / 2),
            POSTPONED
        );
        assert_eq!(grace.missing(GAP, &batch(7, 5), 11, now + GRACE), None);
        assert_eq!(grace.missing(GAP, &batch(8, 5), 11, now + GRACE), POSTPONED);
        assert_eq!(grace.missing(GAP, &batch(9, 5), 11, now + WINDOW), None);
    }

    /// Several requests to the previous leader can fail at different times.
    #[test]
    fn each_gap_of_a_producer_has_its_own_grace() {
        let now = Instant::now();
        let mut grace = after(&[2, 1], now);
        assert_eq!(grace.missing(GAP, &batch(7, 5), 11, now), POSTPONED);
        let (gap, later) = (SequenceMatch::OutOfOrder { expected: 6 }, now + 5 * GRACE);
        let postponed = Some(6);
        assert_eq!(grace.missing(gap, &batch(7, 7), 11, later), postponed);
        assert_eq!(grace.missing(gap, &batch(7, 7), 11, later + GRACE), None);
    }

    #[test]
    fn nothing_is_postponed_without_a_previous_leader_or_for_an_old_batch() {
        let now = Instant::now();
        assert_eq!(
            after(&[1, 1], now).missing(GAP, &batch(7, 5), 11, now),
            None
        );
        assert_eq!(
            after(&[2, 1], now).missing(GAP, &batch(7, 2), 11, now),
            None
        );
    }

    #[test]
    fn the_first_producer_of_an_empty_partition_has_its_grace() {
        let (now, unknown) = (Instant::now(), SequenceMatch::UnknownProducer);
        let mut grace = after(&[2, 1], now);
        for (half, missing) in [(0, Some(0)), (1, Some(0)), (2, None)] {
            let now = now + GRACE * half / 2;
            assert_eq!(grace.missing(unknown, &batch(7, 5), 0, now), missing);
        }
    }

    #[test]
    fn nothing_is_postponed_if_nothing_was_written_since_the_restart() {
        let now = Instant::now();
        assert_eq!(
            after(&[2, 1], now).missing(GAP, &batch(7, 5), 10, now),
            None
        );
    }
}
