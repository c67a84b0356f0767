//! The numbers of the transactions that began and ended under this leader.
//!
//! A coordinator numbers its transactions in increasing order. By the number, the leader tells a delayed marker or
//! verification from one for the open transaction. Requests name the term that they are meant for, so nothing outlives it.

use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The transaction number in an operator's marker, which ends whichever transaction is open.
pub const ANY_TRANSACTION: u64 = 0;

/// Longer than any verification takes. A later one is rejected by the coordinator.
const RETENTION: Duration = Duration::from_secs(120);

/// With this many ended transactions, the expired ones are removed.
const SWEEP_AT: usize = 4_096;

#[derive(Debug, Default)]
pub struct TransactionTracker {
    term: u64,
    begun: HashMap<i64, u64>,
    ended: HashMap<i64, (u64, Instant)>,
    len_after_sweep: usize,
}

impl TransactionTracker {
    /// Forgets the transactions of any other term.
    pub fn set_term(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.begun.clear();
            self.ended.clear();
        }
    }

    pub fn began(&mut self, producer_id: i64, number: u64) {
        self.begun.insert(producer_id, number);
    }

    /// Whether the producer has begun another transaction since this one.
    pub fn is_outdated(&self, producer_id: i64, number: u64) -> bool {
        let begun = self.begun.get(&producer_id).copied();
        // An ended transaction is still open if its marker could not be written.
        let ended = self.ended.get(&producer_id).map(|(ended, _)| *ended);
        number != ANY_TRANSACTION && begun.max(ended) > Some(number)
    }

    pub fn has_ended(&self, producer_id: i64, number: u64) -> bool {
        let ended = self.ended.get(&producer_id);
        ended.is_some_and(|(ended, _)| *ended >= number)
    }

    /// A delayed marker leaves a later transaction open.
    pub fn ended(&mut self, producer_id: i64, number: u64, now: Instant) {
        let begun = self.begun.get(&producer_id).copied();
        let number = match (number, begun) {
            (ANY_TRANSACTION, Some(begun)) => begun,
            (number, _) => number,
        };
        if begun.is_some_and(|begun| begun <= number) {
            self.begun.remove(&producer_id);
        }
        if self.ended.len() >= SWEEP_AT.max(2 * self.len_after_sweep) {
            self.ended.retain(|_, (_, at)| *at + RETENTION > now);
            self.len_after_sweep = self.ended.len();
        }
        let last = self.ended.entry(producer_id).or_insert((number, now));
        *last = (last.0.max(number), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_markers_are_distinguished_from_the_open_transaction() {
        let (mut tracker, now) = (TransactionTracker::default(), Instant::now());
        tracker.set_term(3);
        tracker.began(7, 10);
        assert!(!tracker.is_outdated(7, 10) && !tracker.has_ended(7, 10));
        tracker.ended(7, 10, now);
        assert!(tracker.has_ended(7, 10) && !tracker.has_ended(7, 11));
        tracker.began(7, 11);
        assert!(tracker.is_outdated(7, 10) && !tracker.is_outdated(7, 11));
        assert!(!tracker.is_outdated(7, ANY_TRANSACTION), "an operator's");
        tracker.ended(7, 10, now);
        assert!(
            !tracker.has_ended(7, 11),
            "the end of the one before, again"
        );
        tracker.ended(7, ANY_TRANSACTION, now);
        assert!(tracker.has_ended(7, 11), "whatever was open then");
        tracker.set_term(4);
        assert!(!tracker.has_ended(7, 10), "of another term");
    }

    #[test]
    fn producers_that_come_once_are_not_remembered_for_ever() {
        let (mut tracker, now) = (TransactionTracker::default(), Instant::now());
        for id in 0..SWEEP_AT as i64 {
            tracker.ended(id, 1, now);
        }
        tracker.ended(-5, 1, now + RETENTION);
        assert_eq!(tracker.ended.len(), 1);
    }
}
