//! Decides the response to a batch that is ahead of its producer's next sequence.
//!
//! The missing batch may still come, and then both final responses do harm. librdkafka takes a success as the acknowledgement
//! of all earlier batches. On OUT_OF_ORDER_SEQUENCE_NUMBER it raises its epoch, which duplicates its unacknowledged batches
//! on all partitions. Producers retry in order, so a retriable error brings the missing batch, if there is one.
//!
//! A retriable error harms some clients too, so a forgotten producer gets one only if a batch may be missing.
//!
//! Time alone never makes a response final. Where a client needs time, its last retriable error is delayed, which costs it
//! no retries. Delaying the decision instead would not help: librdkafka resends nothing while a later batch is in flight.

use super::entry::{next_sequence, precedes};
use super::state::BatchSequence;
use crate::raft::{DiskId, Role};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// A gap is reported at this retry. They count across batches, or a producer with fewer retries would never recover.
const RETRIES_MAX: u8 = 5;

/// How long a leader change or a failed batch can explain a gap: twice the usual request timeout.
const RECENT: Duration = Duration::from_secs(60);

/// The time for resending a batch that the previous leader may have lost: three times the clients' longest default backoff.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(3);

/// The further time for resending a batch that this broker has seen, and has not stored.
const SEEN_BATCH_DELAY: Duration = Duration::from_secs(6);

/// Further producers retry until there is room. Evicting a recent entry would lose the evidence of a missing batch.
const PRODUCERS_MAX: usize = 1_024;

/// What a client does after an error. Those that cannot recover get Kafka's responses where ours would differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RetryBehavior {
    /// It repeats the same batches in order, and begins a new epoch after a reported gap.
    #[default]
    Standard,
    /// It never begins a new epoch, so all its batches fail after a reported gap.
    KeepsEpoch,
    /// It repeats a whole request with other sequences or partitions, which can lose and duplicate records.
    Renumbers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GapDecision {
    /// Respond with a retriable error, not before this time.
    RetryAt(Instant),
    /// The producer has no earlier batch, as far as the leader can tell.
    Confirmed,
}

/// A producer's recent batches that arrived and are not stored, by their first sequences.
#[derive(Debug)]
struct UnstoredBatches {
    epoch: i16,
    lowest: i32,
    highest: i32,
    seen_at: Instant,
    retries: Retries,
}

/// What a producer has repeated in one term, since its last success.
#[derive(Debug, Default)]
struct Retries {
    term: u64,
    /// A batch up to this sequence is a retry. A later one was pipelined, and says nothing about the earlier ones.
    previous: Option<i32>,
    count: u8,
    report_at: Option<Instant>,
    /// When a forgotten producer was first refused.
    refused_at: Option<Instant>,
    /// The sequence at which it may resume, and from when.
    resume: Option<(i32, Instant)>,
}

impl Retries {
    /// Returns whether the batch is a retry.
    fn record(&mut self, first: i32, term: u64) -> bool {
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
        let previous = self.previous.replace(first);
        previous.is_some_and(|previous| !precedes(previous, first))
    }
}

#[derive(Debug, Default)]
pub(super) struct SequenceGaps {
    by_id: HashMap<i64, UnstoredBatches>,
    /// By producer, the epoch and first sequence of a batch that was refused for good.
    invalid: HashMap<i64, (i16, i32)>,
    is_following: bool,
    /// When this replica last took over from another.
    elected_at: Option<Instant>,
    /// When an unstored batch could last not be recorded.
    unrecorded_at: Option<Instant>,
    /// When the partition was created. A deleted topic of its name may have had another leader.
    created_at: Option<Instant>,
}

impl SequenceGaps {
    /// For a producer whose history the partition has. A confirmed gap is reported.
    pub fn check(
        &mut self,
        batch: &BatchSequence,
        expected: i32,
        term: u64,
        now: Instant,
    ) -> GapDecision {
        if self.is_invalid(batch, expected) {
            return GapDecision::Confirmed;
        }
        let mut delay = match self.recent_election(now) {
            Some(_) => LEADER_CHANGE_DELAY,
            None => Duration::ZERO,
        };
        let Some(UnstoredBatches {
            retries, lowest, ..
        }) = self.record(batch, now)
        else {
            return GapDecision::RetryAt(now);
        };
        if *lowest == expected {
            delay += SEEN_BATCH_DELAY;
        }
        let is_retry = retries.record(batch.first, term);
        retries.count = RETRIES_MAX.min(retries.count + u8::from(is_retry));
        let report_at = *retries.report_at.get_or_insert(now + delay);
        if !is_retry || retries.count < RETRIES_MAX - 1 {
            GapDecision::RetryAt(now)
        } else if retries.count < RETRIES_MAX || now < report_at {
            GapDecision::RetryAt(report_at)
        } else {
            GapDecision::Confirmed
        }
    }

    /// For an unknown producer that may continue above sequence 0. It resumes after a confirmed gap, which is at once unless
    /// an earlier batch may still come. A producer that `is_tracked` has not written to a deleted topic of this name.
    ///
    /// The delays do not count from a retry, so those of a client's partitions overlap.
    pub fn check_forgotten(
        &mut self,
        batch: &BatchSequence,
        behavior: RetryBehavior,
        is_tracked: bool,
        term: u64,
        now: Instant,
    ) -> GapDecision {
        let election = self.recent_election(now);
        let earliest = election.map_or(now, |at| now.max(at + LEADER_CHANGE_DELAY));
        let may_have_missed = election.is_some()
            || self.unrecorded_at.is_some_and(|at| now < at + RECENT)
            || self
                .created_at
                .is_some_and(|at| !is_tracked && now < at + RECENT)
            || self.follows_invalid(batch);
        let renumbers = behavior == RetryBehavior::Renumbers;
        let Some(UnstoredBatches {
            retries, lowest, ..
        }) = self.record(batch, now)
        else {
            return match renumbers {
                true => GapDecision::Confirmed,
                false => GapDecision::RetryAt(now),
            };
        };
        let (is_retry, is_lowest) = (retries.record(batch.first, term), batch.first == *lowest);
        if is_lowest && (renumbers || !may_have_missed) {
            retries.resume = Some((batch.first, now));
        }
        let refused_at = *retries.refused_at.get_or_insert(now);
        let resume_at = match retries.resume {
            Some((first, at)) if first == batch.first && at <= now => {
                return GapDecision::Confirmed;
            }
            Some((first, at)) if first == batch.first => at,
            _ if is_lowest => earliest,
            // The producer seems to have abandoned the lowest batch.
            _ if is_retry => earliest.max(refused_at + SEEN_BATCH_DELAY),
            _ => return GapDecision::RetryAt(now),
        };
        retries.resume = Some((batch.first, resume_at));
        GapDecision::RetryAt(resume_at)
    }

    /// Whether the producer's batch that begins at `first` was refused for good.
    pub fn is_invalid(&self, later: &BatchSequence, first: i32) -> bool {
        self.invalid.get(&later.producer_id) == Some(&(later.epoch, first))
    }

    /// A batch that may be this partition's has failed, and its producer is not known.
    pub fn on_unrecorded(&mut self, at: Instant) {
        self.unrecorded_at = self.unrecorded_at.max(Some(at));
    }

    pub fn on_created(&mut self, now: Instant) {
        self.created_at = Some(now);
    }

    /// The batch waits, and its request may end meanwhile.
    pub fn on_deferred(&mut self, batch: &BatchSequence, now: Instant) {
        self.record(batch, now);
    }

    /// The batch can never be stored as it is, so no retry would fill its gap. Forgetting that only costs retries.
    pub fn on_invalid(&mut self, batch: &BatchSequence) {
        if self.invalid.len() >= PRODUCERS_MAX {
            self.invalid.clear();
        }
        let new = (batch.epoch, batch.first);
        let known = self.invalid.entry(batch.producer_id).or_insert(new);
        if known.0 != batch.epoch || precedes(batch.first, known.1) {
            *known = new;
        }
        // If the client has split the batch, more parts may come.
        if let Some(unstored) = self.by_id.get_mut(&batch.producer_id) {
            unstored.retries.resume = None;
        }
    }

    fn follows_invalid(&self, batch: &BatchSequence) -> bool {
        let invalid = self.invalid.get(&batch.producer_id);
        invalid.is_some_and(|(epoch, first)| *epoch == batch.epoch && precedes(*first, batch.first))
    }

    /// A client may split an invalid batch, and send its first part under the same sequence.
    fn forget_invalid(&mut self, producer_id: i64) {
        if !self.invalid.is_empty() {
            self.invalid.remove(&producer_id);
        }
    }

    /// The batch failed for a reason other than its sequence, so the producer's retries prove no gap.
    pub fn on_failed(&mut self, batch: &BatchSequence, now: Instant) {
        if !self.follows_invalid(batch) {
            self.forget_invalid(batch.producer_id);
        }
        if let Some(UnstoredBatches { retries, .. }) = self.record(batch, now) {
            (retries.previous, retries.count) = (None, 0);
            (retries.report_at, retries.refused_at) = (None, None);
        }
    }

    /// The producer has sent its next batch, so it has left no gap, whatever becomes of that batch.
    pub fn on_expected(&mut self, producer_id: i64) {
        self.forget_invalid(producer_id);
        if let Some(unstored) = self.by_id.get_mut(&producer_id) {
            unstored.retries = Retries::default();
        }
    }

    /// The batch is proposed, or is a duplicate. Returns whether a forgotten producer resumes with it.
    pub fn on_accepted(&mut self, batch: &BatchSequence) -> bool {
        let Some(unstored) = self.by_id.get_mut(&batch.producer_id) else {
            return false;
        };
        let resumes = std::mem::take(&mut unstored.retries).resume.is_some();
        if unstored.epoch == batch.epoch && precedes(batch.last, unstored.highest) {
            unstored.lowest = next_sequence(batch.last);
        } else {
            self.by_id.remove(&batch.producer_id);
        }
        if resumes {
            self.forget_invalid(batch.producer_id);
        }
        resumes
    }

    pub fn on_role_change(&mut self, replica: DiskId, role: Role, now: Instant) {
        if role.leader.is_some_and(|leader| leader != replica) {
            self.is_following = true;
        } else if role.serving && std::mem::take(&mut self.is_following) {
            self.elected_at = Some(now);
            self.invalid.clear();
        }
    }

    fn recent_election(&self, now: Instant) -> Option<Instant> {
        // A batch can be checked before the new role is reported.
        match self.is_following {
            true => Some(now),
            false => self.elected_at.filter(|at| now < *at + RECENT),
        }
    }

    /// `None` if the table is full.
    fn record(&mut self, batch: &BatchSequence, now: Instant) -> Option<&mut UnstoredBatches> {
        let is_recent = |unstored: &UnstoredBatches| now < unstored.seen_at + RECENT;
        if self.by_id.len() >= PRODUCERS_MAX && !self.by_id.contains_key(&batch.producer_id) {
            self.by_id.retain(|_, unstored| is_recent(unstored));
            if self.by_id.len() >= PRODUCERS_MAX {
                self.on_unrecorded(now);
                return None;
            }
        }
        let first = batch.first;
        let new = || UnstoredBatches {
            epoch: batch.epoch,
            lowest: first,
            highest: first,
            seen_at: now,
            retries: Retries::default(),
        };
        let unstored = self.by_id.entry(batch.producer_id).or_insert_with(new);
        if unstored.epoch != batch.epoch {
            *unstored = new();
        } else if !is_recent(unstored) {
            // The count stays, so that a producer that seldom writes learns of its gap too.
            (unstored.lowest, unstored.highest) = (first, first);
            (unstored.retries.refused_at, unstored.retries.resume) = (None, None);
        }
        if precedes(first, unstored.lowest) {
            unstored.lowest = first;
        } else if precedes(unstored.highest, first) {
            unstored.highest = first;
        }
        unstored
            .retries
            .resume
            .take_if(|(other, at)| precedes(first, *other) || *at + RECENT <= now);
        unstored.seen_at = now;
        Some(unstored)
    }
}
