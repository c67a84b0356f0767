//! Remembers idempotent batches that failed with a retriable error, so that the gap after them is retriable too.
//!
//! The producer's next batch is often already sent, and is checked a moment later. On OUT_OF_ORDER_SEQUENCE_NUMBER librdkafka
//! bumps its epoch and resends every unacknowledged batch on all partitions, which duplicates those that were committed.

use super::entry::REMEMBERED_BATCHES;
use super::state::{BatchSequence, SequenceMatch};
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// A producer that has not retried a batch after this long is told of the gap.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Producers retry in order. One that repeats a batch for this long, and no earlier one, has no earlier one left.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// Further producers are told of the gap at once. Unknown ones retry until there is room.
const PRODUCERS_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct ProducerRejections {
    epoch: i16,
    /// First sequences, and when each was last rejected. Retries of later batches must not extend a missing one's timeout.
    batches: VecDeque<(i32, Instant)>,
    /// An unknown producer's batches that wait for an earlier one, and since when no earlier one has arrived.
    waiting: VecDeque<(i32, Instant)>,
}

impl ProducerRejections {
    fn expire(&mut self, now: Instant) {
        self.batches.retain(|(_, at)| *at + RETRY_TIMEOUT > now);
    }

    /// Notes that the batch at `first` waits, and returns since when.
    fn waiting_since(&mut self, first: i32, now: Instant) -> Instant {
        if let Some((_, since)) = self.waiting.iter().find(|(other, _)| *other == first) {
            return *since;
        }
        if self.waiting.len() == 2 * REMEMBERED_BATCHES {
            self.waiting.pop_front();
        }
        self.waiting.push_back((first, now));
        now
    }
}

#[derive(Debug, Default)]
pub(super) struct RejectedBatches {
    by_id: HashMap<i64, ProducerRejections>,
}

impl RejectedBatches {
    pub fn insert(&mut self, batch: &BatchSequence, now: Instant) {
        if self.by_id.len() >= PRODUCERS_MAX && !self.by_id.contains_key(&batch.producer_id) {
            self.by_id.retain(|_, producer| {
                producer.expire(now);
                !producer.batches.is_empty()
            });
            if self.by_id.len() >= PRODUCERS_MAX {
                return;
            }
        }
        let producer = self.by_id.entry(batch.producer_id).or_default();
        if producer.epoch != batch.epoch {
            producer.epoch = batch.epoch;
            producer.batches.clear();
            producer.waiting.clear();
        }
        producer.waiting.retain(|(first, _)| *first <= batch.first);
        producer.expire(now);
        producer.batches.retain(|(first, _)| *first != batch.first);
        // All in-flight batches may be rejected, and their retries too.
        if producer.batches.len() == 2 * REMEMBERED_BATCHES {
            producer.batches.pop_front();
        }
        producer.batches.push_back((batch.first, now));
    }

    pub fn contains(&self, batch: &BatchSequence, now: Instant) -> bool {
        let matches =
            |&(first, at): &(i32, Instant)| first == batch.first && at + RETRY_TIMEOUT > now;
        self.by_id
            .get(&batch.producer_id)
            .is_some_and(|p| p.epoch == batch.epoch && p.batches.iter().any(matches))
    }

    /// Forgets a batch that is proposed or committed.
    pub fn remove(&mut self, batch: &BatchSequence) {
        let Some(producer) = self.by_id.get_mut(&batch.producer_id) else {
            return;
        };
        producer.batches.retain(|(first, _)| *first != batch.first);
        producer.waiting.clear();
        if producer.batches.is_empty() || producer.epoch != batch.epoch {
            self.by_id.remove(&batch.producer_id);
        }
    }

    /// The first sequence of a rejected batch that explains the gap before `batch`.
    pub fn missing(
        &mut self,
        found: SequenceMatch,
        batch: &BatchSequence,
        now: Instant,
    ) -> Option<i32> {
        let gap = match found {
            SequenceMatch::OutOfOrder { expected } => expected..=expected,
            SequenceMatch::UnknownProducer => 0..=batch.first - 1,
            _ => return None,
        };
        let producer = self.by_id.get_mut(&batch.producer_id);
        let producer = producer.filter(|p| p.epoch == batch.epoch)?;
        let mut batches = producer.batches.iter();
        let missing = batches.find(|(first, at)| gap.contains(first) && *at + RETRY_TIMEOUT > now);
        let missing = missing?.0;
        // Another leader may have committed the missing batch. Once the producer has expired, no state shows that.
        if found == SequenceMatch::UnknownProducer
            && producer.waiting_since(batch.first, now) + REPEAT_TIMEOUT <= now
        {
            producer.batches.retain(|(first, _)| !gap.contains(first));
            return None;
        }
        Some(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(epoch: i16, first: i32) -> BatchSequence {
        BatchSequence::new(7, epoch, first, 1)
    }

    const GAP: SequenceMatch = SequenceMatch::OutOfOrder { expected: 4 };

    #[test]
    fn a_gap_is_retriable_until_the_missing_batch_is_proposed() {
        let (mut rejected, now) = (RejectedBatches::default(), Instant::now());
        assert_eq!(rejected.missing(GAP, &batch(0, 5), now), None);
        rejected.insert(&batch(0, 4), now);
        rejected.insert(&batch(0, 5), now);
        assert_eq!(rejected.missing(GAP, &batch(0, 6), now), Some(4));
        assert_eq!(rejected.missing(GAP, &batch(1, 6), now), None);
        rejected.remove(&batch(0, 4));
        assert_eq!(rejected.missing(GAP, &batch(0, 6), now), None);
        let next = SequenceMatch::OutOfOrder { expected: 5 };
        assert_eq!(rejected.missing(next, &batch(0, 6), now), Some(5));
    }

    #[test]
    fn retries_of_a_later_batch_do_not_extend_the_timeout() {
        let (mut rejected, start) = (RejectedBatches::default(), Instant::now());
        rejected.insert(&batch(0, 4), start);
        for (quarter, missing) in [(1, Some(4)), (2, Some(4)), (3, Some(4)), (4, None)] {
            let now = start + RETRY_TIMEOUT * quarter / 4;
            assert_eq!(rejected.missing(GAP, &batch(0, 5), now), missing);
            rejected.insert(&batch(0, 5), now);
        }
    }

    #[test]
    fn an_unknown_producer_may_not_begin_after_a_rejected_batch() {
        let (mut rejected, now) = (RejectedBatches::default(), Instant::now());
        let unknown = SequenceMatch::UnknownProducer;
        assert_eq!(rejected.missing(unknown, &batch(0, 5), now), None);
        rejected.insert(&batch(0, 4), now);
        assert_eq!(rejected.missing(unknown, &batch(0, 5), now), Some(4));
        assert_eq!(rejected.missing(unknown, &batch(0, 4), now), None);
    }

    #[test]
    fn an_expired_producer_resumes_if_another_leader_committed_the_rejected_batch() {
        let (mut rejected, start) = (RejectedBatches::default(), Instant::now());
        let unknown = SequenceMatch::UnknownProducer;
        rejected.insert(&batch(0, 4), start);
        for (half, missing) in [(0, Some(4)), (1, Some(4)), (2, None)] {
            let now = start + REPEAT_TIMEOUT * half / 2;
            assert_eq!(rejected.missing(unknown, &batch(0, 5), now), missing);
            rejected.insert(&batch(0, 5), now);
        }
    }

    #[test]
    fn neither_slow_retries_nor_delayed_batches_overtake_a_rejected_one() {
        let (mut rejected, mut now) = (RejectedBatches::default(), Instant::now());
        let unknown = SequenceMatch::UnknownProducer;
        for _ in 0..3 {
            rejected.insert(&batch(0, 0), now);
            for first in [1, 2] {
                now += 2 * REPEAT_TIMEOUT;
                assert_eq!(rejected.missing(unknown, &batch(0, first), now), Some(0));
            }
        }
    }

    #[test]
    fn the_number_of_producers_is_bounded() {
        let (mut rejected, now) = (RejectedBatches::default(), Instant::now());
        let of = |id: usize| BatchSequence::new(id as i64, 0, 4, 1);
        (0..=PRODUCERS_MAX).for_each(|id| rejected.insert(&of(id), now));
        assert_eq!(rejected.by_id.len(), PRODUCERS_MAX);
        rejected.insert(&of(PRODUCERS_MAX), now + RETRY_TIMEOUT);
        assert_eq!(rejected.by_id.len(), 1);
    }
}
