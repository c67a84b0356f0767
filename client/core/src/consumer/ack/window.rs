//! Tracks a partition's records from their fetch to their acknowledgement. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::consumer::memory::Reservation;
use crate::record::ConsumedRecord;

/// A record that was handed to the application. Offsets have gaps, so it is identified by a sequence number.
#[derive(Clone, Debug)]
pub(super) struct DeliveredRecord {
    pub record: ConsumedRecord,
    pub sequence: u64,
    pub attempt: u32,
}

#[derive(Debug, Default)]
pub(super) struct AckWindow {
    /// The records of each fetch that are not delivered yet. No entry is empty.
    queued: VecDeque<(VecDeque<ConsumedRecord>, Option<Arc<Reservation>>)>,
    /// The offsets of the delivered records, from the oldest unacknowledged one on. `None` is acknowledged.
    pending: VecDeque<Option<i64>>,
    first_sequence: u64,
    /// The records that were dropped without an acknowledgement, and await redelivery.
    returned: BTreeMap<u64, DeliveredRecord>,
    /// The number of records that the application holds.
    in_flight: usize,
}

impl AckWindow {
    pub fn push(&mut self, records: Vec<ConsumedRecord>, memory: Option<Arc<Reservation>>) {
        if !records.is_empty() {
            self.queued.push_back((records.into(), memory));
        }
    }

    /// Forgets all records. Those in flight can no longer be acknowledged or returned.
    pub fn clear(&mut self) {
        *self = AckWindow {
            first_sequence: self.first_sequence + self.pending.len() as u64,
            in_flight: self.in_flight,
            ..AckWindow::default()
        };
    }

    /// The log has other records from `end` on. An unfinished record beyond it must not let a commit pass them.
    pub fn truncate(&mut self, end: i64) {
        for offset in self.pending.iter_mut().flatten() {
            *offset = end.min(*offset);
        }
        self.queued.retain_mut(|(records, _)| {
            records.retain(|record| record.offset < end);
            !records.is_empty()
        });
    }

    /// Delivers requeued records first, and none that lies `max_pending` records or more after the
    /// oldest unacknowledged one.
    pub fn take(&mut self, max_pending: usize) -> Option<DeliveredRecord> {
        let delivered = match self.returned.pop_first() {
            Some((_, returned)) => DeliveredRecord {
                attempt: returned.attempt.saturating_add(1),
                ..returned
            },
            None if self.is_full(max_pending) => return None,
            None => {
                let record = self.queued.front_mut()?.0.pop_front()?;
                self.queued.pop_front_if(|(records, _)| records.is_empty());
                let sequence = self.first_sequence + self.pending.len() as u64;
                self.pending.push_back(Some(record.offset));
                DeliveredRecord {
                    record,
                    sequence,
                    attempt: 1,
                }
            }
        };
        self.in_flight += 1;
        Some(delivered)
    }

    pub fn acknowledge(&mut self, sequence: u64) {
        self.in_flight -= 1;
        if let Some(slot) = self.slot(sequence) {
            *slot = None;
        }
        while self
            .pending
            .pop_front_if(|offset| offset.is_none())
            .is_some()
        {
            self.first_sequence += 1;
        }
    }

    pub fn requeue(&mut self, delivered: DeliveredRecord) {
        self.in_flight -= 1;
        if self.slot(delivered.sequence).is_some() {
            self.returned.insert(delivered.sequence, delivered);
        }
    }

    fn slot(&mut self, sequence: u64) -> Option<&mut Option<i64>> {
        self.pending
            .get_mut(sequence.checked_sub(self.first_sequence)?.try_into().ok()?)
    }

    /// The offset of the oldest record that is not acknowledged; `None` if all are.
    pub fn first_unfinished(&self) -> Option<i64> {
        self.pending.front().copied().flatten().or(self
            .queued
            .front()
            .and_then(|(records, _)| records.front())
            .map(|record| record.offset))
    }

    pub fn is_full(&self, max_pending: usize) -> bool {
        self.pending.len() >= max_pending
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub fn queued_fetches(&self) -> usize {
        self.queued.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::consumer::tests::record;

    proptest! {
        #[test]
        fn the_committed_offset_is_the_first_unacknowledged_one(span in 1..8usize, steps in vec((0..4u8, 0..8usize), 0..200)) {
            let (mut window, mut held, mut unfinished) = (AckWindow::default(), Vec::<DeliveredRecord>::new(), BTreeSet::new());
            let mut next_offset = 0;
            for (action, number) in steps {
                match action {
                    0 => {
                        // Compaction and transaction markers leave gaps.
                        next_offset += 1 + number as i64;
                        unfinished.insert(next_offset);
                        window.push(vec![record(next_offset)], None);
                    }
                    1 => held.extend(window.take(span)),
                    2 if number < held.len() => {
                        let done = held.swap_remove(number);
                        prop_assert!(unfinished.remove(&done.record.offset), "delivered twice");
                        window.acknowledge(done.sequence);
                    }
                    3 if number < held.len() => window.requeue(held.swap_remove(number)),
                    _ => {}
                }
                prop_assert_eq!(window.first_unfinished(), unfinished.first().copied());
                prop_assert_eq!(window.in_flight(), held.len());
                prop_assert!(window.pending.len() <= span);
            }
            held.into_iter().for_each(|delivered| window.requeue(delivered));
            while let Some(delivered) = window.take(span) {
                prop_assert_eq!(unfinished.pop_first(), Some(delivered.record.offset));
                window.acknowledge(delivered.sequence);
            }
            prop_assert_eq!((unfinished.len(), window.queued_fetches()), (0, 0));
        }
    }

    #[test]
    fn an_acknowledgement_from_before_a_clear_finishes_no_newer_record() {
        let mut window = AckWindow::default();
        window.push(vec![record(7)], None);
        let old = window.take(9).unwrap();
        window.clear();
        window.push(vec![record(0)], None);
        window.take(9).unwrap();
        window.acknowledge(old.sequence);
        assert_eq!(window.first_unfinished(), Some(0));
    }

    #[test]
    fn records_from_before_a_truncation_commit_none_of_their_replacements() {
        let mut window = AckWindow::default();
        window.push(vec![record(7), record(8)], None);
        let old = window.take(9).unwrap();
        window.truncate(5);
        window.push(vec![record(5)], None);
        assert_eq!(window.first_unfinished(), Some(5));
        window.acknowledge(old.sequence);
        assert_eq!(window.first_unfinished(), Some(5));
    }
}
