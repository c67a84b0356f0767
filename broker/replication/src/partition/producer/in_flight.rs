//! The batches that the leader has proposed and not yet seen applied.
//!
//! Acknowledgements and rejections are based on committed state alone. If an in-flight batch could change the result, it
//! is [`SequenceMatch::Undecided`].

use super::state::{BatchSequence, ProducerStates, SequenceMatch};
use crate::raft::ProposalStatus;
use std::collections::{HashMap, VecDeque};

/// A producer's entries are pruned by its next batch. With this many producers, those of all are.
const SWEEP_AT: usize = 1024;

#[derive(Debug)]
struct InFlightBatch {
    /// Batches commit in this order.
    number: u64,
    sequence: BatchSequence,
    status: ProposalStatus,
}

impl InFlightBatch {
    /// The state alone cannot tell, because the producer may have expired since.
    fn is_committed(&self, committed: &ProducerStates) -> bool {
        self.status.was_applied() || committed.contains(&self.sequence)
    }
}

#[derive(Debug, Default)]
pub(super) struct InFlightBatches {
    term: u64,
    /// An empty queue stays until the next sweep, so that the producer's next batch allocates nothing.
    by_id: HashMap<i64, VecDeque<InFlightBatch>>,
    last_proposed: u64,
    last_committed: u64,
    lost: Vec<BatchSequence>,
    len_after_sweep: usize,
}

impl InFlightBatches {
    pub fn check(
        &mut self,
        term: u64,
        committed: &ProducerStates,
        batch: &BatchSequence,
    ) -> SequenceMatch {
        match self.latest(term, committed, batch.producer_id) {
            None => committed.check(batch),
            Some(previous) if batch.follows(&previous) => SequenceMatch::Next,
            Some(_) => SequenceMatch::Undecided,
        }
    }

    /// Adds a proposed batch. `status` tells later whether Raft has rejected or applied it.
    pub fn insert(&mut self, sequence: BatchSequence, status: ProposalStatus) {
        self.last_proposed += 1;
        let batches = self.by_id.entry(sequence.producer_id).or_default();
        batches.push_back(InFlightBatch {
            number: self.last_proposed,
            sequence,
            status,
        });
    }

    /// A producer's last batch that is neither committed nor lost.
    pub fn latest(
        &mut self,
        term: u64,
        committed: &ProducerStates,
        producer_id: i64,
    ) -> Option<BatchSequence> {
        if self.term != term {
            self.start_term(term, committed);
        }
        if self.by_id.len() >= SWEEP_AT.max(2 * self.len_after_sweep) {
            self.sweep(committed);
        }
        let batches = self.by_id.get_mut(&producer_id)?;
        batches.retain(|batch| {
            let is_lost = batch.status.was_rejected();
            self.lost.extend(is_lost.then_some(batch.sequence));
            !is_lost
        });
        self.last_committed = self.last_committed.max(last_committed(batches, committed));
        while batches
            .front()
            .is_some_and(|b| b.number <= self.last_committed)
        {
            batches.pop_front();
        }
        batches.back().map(|batch| batch.sequence)
    }

    /// The epoch of a producer whose last in-flight batch is transactional.
    pub fn transaction_epoch(&self, producer_id: i64) -> Option<i16> {
        let last = self.by_id.get(&producer_id)?.back()?.sequence;
        last.transactional.then_some(last.epoch)
    }

    /// The batches found since the last call that will never commit.
    pub fn take_lost(&mut self) -> Vec<BatchSequence> {
        std::mem::take(&mut self.lost)
    }

    /// A serving leader has applied everything that earlier terms committed, so the rest is lost.
    fn start_term(&mut self, term: u64, committed: &ProducerStates) {
        let batches = self.by_id.drain().flat_map(|(_, batches)| batches);
        let lost = batches.filter(|b| b.number > self.last_committed && !b.is_committed(committed));
        self.lost.extend(lost.map(|batch| batch.sequence));
        self.term = term;
    }

    fn sweep(&mut self, committed: &ProducerStates) {
        let numbers = self.by_id.values().map(|b| last_committed(b, committed));
        self.last_committed = numbers.fold(self.last_committed, u64::max);
        self.by_id.retain(|_, batches| {
            batches
                .back()
                .is_some_and(|b| b.number > self.last_committed)
        });
        self.len_after_sweep = self.by_id.len();
    }
}

/// Searches from the end, because more batches may have committed than the state remembers.
fn last_committed(batches: &VecDeque<InFlightBatch>, committed: &ProducerStates) -> u64 {
    let last = batches.iter().rfind(|b| b.is_committed(committed));
    last.map_or(0, |batch| batch.number)
}

#[cfg(test)]
mod tests {
    use super::super::entry::BatchMetadata;
    use super::super::{ProducerFormat, TransactionStates};
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    const P: i64 = 9;

    fn seq(epoch: i16, first: i32, count: u32) -> BatchSequence {
        BatchSequence::new(P, epoch, first, count)
    }

    fn committed(batches: &[(i16, i32, u32)]) -> ProducerStates {
        let mut p = ProducerStates::default();
        for (n, (epoch, first, count)) in batches.iter().enumerate() {
            p.record(seq(*epoch, *first, *count), n as i64 * 100, 0, 0);
        }
        p
    }

    #[test]
    fn a_producer_without_state_is_unknown_above_sequence_0() {
        assert_eq!(
            InFlightBatches::default().check(1, &ProducerStates::default(), &seq(3, 77, 1)),
            SequenceMatch::UnknownProducer
        );
    }

    #[test]
    fn a_committed_batch_is_answered_with_its_first_offset() {
        let p = committed(&[(0, 0, 10), (0, 10, 5)]);
        let found = InFlightBatches::default().check(1, &p, &seq(0, 10, 5));
        assert!(
            matches!(
                found,
                SequenceMatch::Duplicate(BatchMetadata {
                    base_offset: 100,
                    ..
                })
            ),
            "{found:?}"
        );
    }

    #[test]
    fn only_the_last_five_batches_are_remembered() {
        let p = committed(&[
            (0, 0, 1),
            (0, 1, 1),
            (0, 2, 1),
            (0, 3, 1),
            (0, 4, 1),
            (0, 5, 1),
        ]);
        assert_eq!(
            InFlightBatches::default().check(1, &p, &seq(0, 0, 1)),
            SequenceMatch::Behind { expected: 6 }
        );
        assert!(matches!(
            InFlightBatches::default().check(1, &p, &seq(0, 1, 1)),
            SequenceMatch::Duplicate(_)
        ));
    }

    #[test]
    fn a_new_epoch_begins_at_zero_and_fences_the_old() {
        let p = committed(&[(1, 0, 4)]);
        let mut f = InFlightBatches::default();
        assert_eq!(
            f.check(1, &p, &seq(2, 4, 1)),
            SequenceMatch::Ahead { expected: 0 }
        );
        assert_eq!(f.check(1, &p, &seq(2, 0, 1)), SequenceMatch::Next);
        assert_eq!(
            f.check(1, &p, &seq(0, 4, 1)),
            SequenceMatch::Fenced { current: 1 }
        );
    }

    #[test]
    fn sequences_wrap_after_the_largest() {
        let p = committed(&[(0, i32::MAX - 1, 2)]);
        assert_eq!(seq(0, i32::MAX, 2).last, 0);
        assert_eq!(
            InFlightBatches::default().check(1, &p, &seq(0, 0, 3)),
            SequenceMatch::Next
        );
    }

    #[test]
    fn a_late_duplicate_differs_from_a_gap_even_where_sequences_wrap() {
        assert!(seq(0, 4, 1).is_before(5));
        assert!(!seq(0, 6, 1).is_before(5));
        assert!(seq(0, i32::MAX, 1).is_before(3));
        assert!(!seq(0, 3, 1).is_before(i32::MAX));
    }

    #[test]
    fn five_in_flight_append_in_order_and_a_gap_waits_for_them() {
        let (mut f, none) = (InFlightBatches::default(), ProducerStates::default());
        for first in 0..5 {
            assert_eq!(f.check(1, &none, &seq(0, first, 1)), SequenceMatch::Next);
            f.insert(seq(0, first, 1), ProposalStatus::default());
        }
        assert_eq!(
            f.check(1, &none, &seq(0, 9, 1)),
            SequenceMatch::Undecided,
            "the batches in flight decide whether there is a gap"
        );
        assert_eq!(
            f.check(1, &none, &seq(0, 2, 1)),
            SequenceMatch::Undecided,
            "a duplicate of a batch in flight has no offset yet"
        );
        let applied = committed(&[(0, 0, 1), (0, 1, 1), (0, 2, 1), (0, 3, 1), (0, 4, 1)]);
        assert_eq!(
            f.check(1, &applied, &seq(0, 9, 1)),
            SequenceMatch::Ahead { expected: 5 }
        );
        assert!(matches!(
            f.check(1, &applied, &seq(0, 2, 1)),
            SequenceMatch::Duplicate(_)
        ));
    }

    #[test]
    fn more_batches_may_commit_between_checks_than_are_remembered() {
        let (mut f, none) = (InFlightBatches::default(), ProducerStates::default());
        for first in 0..8 {
            assert_eq!(f.check(1, &none, &seq(0, first, 1)), SequenceMatch::Next);
            f.insert(seq(0, first, 1), ProposalStatus::default());
        }
        let batches: Vec<_> = (0..8).map(|first| (0, first, 1)).collect();
        let applied = committed(&batches);
        assert!(
            matches!(
                f.check(1, &applied, &seq(0, 7, 1)),
                SequenceMatch::Duplicate(BatchMetadata {
                    base_offset: 700,
                    ..
                })
            ),
            "nothing is in flight, so there is nothing to wait for"
        );
        assert!(f.by_id[&P].is_empty());
    }

    #[test]
    fn a_committed_batch_of_an_expired_producer_is_not_waited_for() {
        let (mut f, mut p) = (InFlightBatches::default(), ProducerStates::default());
        let other = BatchSequence::new(P + 1, 0, 0, 1);
        f.insert(seq(0, 0, 1), ProposalStatus::default());
        f.insert(other, ProposalStatus::default());
        p.record(seq(0, 0, 1), 0, 0, 0);
        p.record(other, 1, 0, 5_000);
        p.expire(5_000, 1_000, &TransactionStates::default());
        let _other_applied = f.check(0, &p, &other);
        assert_eq!(f.check(0, &p, &seq(0, 0, 1)), SequenceMatch::Next);
    }

    #[test]
    fn short_lived_producers_are_swept() {
        let (mut f, mut p) = (InFlightBatches::default(), ProducerStates::default());
        for id in 0..10 * SWEEP_AT as i64 {
            let s = BatchSequence::new(id, 0, 0, 1);
            assert_eq!(f.check(1, &p, &s), SequenceMatch::Next);
            f.insert(s, ProposalStatus::default());
            p.record(s, id, 0, 0);
        }
        assert!(f.by_id.len() <= SWEEP_AT, "{} kept", f.by_id.len());
    }

    #[test]
    fn in_flight_batches_end_with_the_term() {
        let (mut f, none) = (InFlightBatches::default(), ProducerStates::default());
        assert_eq!(f.check(1, &none, &seq(0, 0, 1)), SequenceMatch::Next);
        f.insert(seq(0, 0, 1), ProposalStatus::default());
        assert_eq!(f.check(2, &none, &seq(0, 0, 1)), SequenceMatch::Next);
    }

    #[test]
    fn a_rejected_proposal_is_not_waited_for_and_leaves_a_gap() {
        let (mut f, p) = (InFlightBatches::default(), committed(&[(0, 0, 1)]));
        let status = ProposalStatus::default();
        f.insert(seq(0, 1, 1), status.clone());
        assert_eq!(f.check(0, &p, &seq(0, 1, 1)), SequenceMatch::Undecided);
        status.set_rejected();
        let gap = f.check(0, &p, &seq(0, 2, 1));
        assert_eq!(gap, SequenceMatch::Ahead { expected: 1 });
        assert_eq!(f.check(0, &p, &seq(0, 1, 1)), SequenceMatch::Next);
    }

    #[test]
    fn a_snapshot_knows_nothing_of_what_comes_after_it() {
        let p = committed(&[(0, 0, 1), (0, 1, 1), (0, 2, 1)]);
        assert_eq!(
            InFlightBatches::default().check(
                1,
                &p.clone().rewind_to(150, |_| false),
                &seq(0, 2, 1)
            ),
            SequenceMatch::Next
        );
        assert_eq!(p.clone().rewind_to(0, |_| false).len(), 0);
        let then = p.rewind_to(0, |id| id == P);
        assert_eq!(then.epoch_of(P), Some(0), "it had a transaction open");
    }

    #[test]
    fn a_silent_producer_is_forgotten_after_its_time() {
        let mut p = committed(&[(0, 0, 1)]);
        p.expire(999, 1_000, &TransactionStates::default());
        assert_eq!(p.len(), 1);
        let mut open = TransactionStates::default();
        open.on_batch(P, 0);
        p.expire(1_000, 1_000, &open);
        assert_eq!(p.len(), 1);
        p.expire(1_000, 1_000, &TransactionStates::default());
        assert_eq!(p.len(), 0);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            for format in [ProducerFormat::Fixed, ProducerFormat::Compact] {
                let _ = ProducerStates::decode(&mut Bytes::from(bytes.clone()), format);
            }
        }

        /// Retries in any pattern: each batch is appended once, in order, whatever the client repeats.
        #[test]
        fn repeats_and_losses_never_duplicate_or_reorder(picks in prop::collection::vec((0..8usize, any::<bool>()), 1..200)) {
            let (mut f, mut p) = (InFlightBatches::default(), ProducerStates::default());
            let mut log: Vec<i32> = Vec::new();
            let mut in_flight: VecDeque<BatchSequence> = VecDeque::new();
            for (back, commits) in picks {
                let next = (log.len() + in_flight.len()) as i32;
                let first = (next - back as i32).max(0);
                let s = seq(0, first, 1);
                if f.check(1, &p, &s) == SequenceMatch::Next {
                    prop_assert_eq!(first, next);
                    f.insert(s, ProposalStatus::default());
                    in_flight.push_back(s);
                }
                if commits && let Some(s) = in_flight.pop_front() {
                    p.record(s, log.len() as i64, 0, 0);
                    log.push(s.first);
                }
            }
            prop_assert!(log.iter().enumerate().all(|(i, s)| i as i32 == *s));
        }
    }
}
