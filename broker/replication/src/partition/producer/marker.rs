//! Whether a transaction marker must be written. A repeated request writes nothing, and ends no later transaction.

use super::transaction_tracker::TransactionTracker;
use super::transactions::ProducerTransaction;

/// A request to commit or abort a producer's transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkerRequest {
    pub producer_id: i64,
    /// The producer's epoch after the marker.
    pub epoch: i16,
    /// `epoch` is higher than that of the transaction's records.
    pub bumps_epoch: bool,
    pub commits: bool,
    pub coordinator_epoch: i32,
    /// 0 if an operator ends whichever transaction is open.
    pub transaction_number: u64,
    /// If set, only the transaction that began at this offset is ended.
    pub first_offset: Option<i64>,
    /// In milliseconds since the epoch.
    pub timestamp: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum MarkerDecision {
    Write,
    /// The producer has no open transaction, or another one.
    NotOpen,
    ProducerFenced {
        current: i16,
    },
    CoordinatorFenced {
        current: i32,
    },
}

impl MarkerRequest {
    /// `open_epoch` is the epoch of the records of the producer's open transaction.
    pub fn decide(
        &self,
        open_epoch: Option<i16>,
        open: ProducerTransaction,
        tracker: &TransactionTracker,
    ) -> MarkerDecision {
        let Some(current) = open_epoch else {
            return MarkerDecision::NotOpen;
        };
        let is_for_another = (self.bumps_epoch && self.epoch == current)
            || (self.first_offset.is_some() && self.first_offset != open.first_offset)
            || tracker.is_outdated(self.producer_id, self.transaction_number);
        if self.coordinator_epoch < open.coordinator_epoch {
            let current = open.coordinator_epoch;
            MarkerDecision::CoordinatorFenced { current }
        } else if self.epoch < current {
            MarkerDecision::ProducerFenced { current }
        } else if is_for_another {
            MarkerDecision::NotOpen
        } else {
            MarkerDecision::Write
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    const OPEN: ProducerTransaction = ProducerTransaction {
        first_offset: Some(5),
        coordinator_epoch: 3,
    };

    fn marker(epoch: i16, bumps_epoch: bool) -> MarkerRequest {
        MarkerRequest {
            producer_id: 7,
            epoch,
            bumps_epoch,
            commits: true,
            coordinator_epoch: 3,
            transaction_number: 20,
            first_offset: None,
            timestamp: 0,
        }
    }

    #[test]
    fn a_repeated_marker_succeeds_and_ends_no_other_transaction() {
        let mut tracker = TransactionTracker::default();
        let decide = |marker, open, tracker: &TransactionTracker| {
            MarkerRequest::decide(&marker, open, OPEN, tracker)
        };
        assert_eq!(
            decide(marker(1, false), Some(1), &tracker),
            MarkerDecision::Write
        );
        assert_eq!(
            decide(marker(2, true), Some(1), &tracker),
            MarkerDecision::Write
        );
        for repeated in [marker(1, false), marker(2, true)] {
            assert_eq!(decide(repeated, None, &tracker), MarkerDecision::NotOpen);
        }
        tracker.began(7, 21);
        let by_number = decide(marker(1, false), Some(1), &tracker);
        let by_epoch = decide(marker(2, true), Some(2), &TransactionTracker::default());
        assert_eq!(
            [by_number, by_epoch],
            [MarkerDecision::NotOpen, MarkerDecision::NotOpen]
        );
        let first_offset = Some(4);
        let of_another = MarkerRequest {
            first_offset,
            ..marker(1, false)
        };
        let by_offset = decide(of_another, Some(1), &TransactionTracker::default());
        assert_eq!(by_offset, MarkerDecision::NotOpen);
    }

    #[test]
    fn an_old_end_ends_no_transaction_whose_own_end_could_not_be_written() {
        let mut tracker = TransactionTracker::default();
        tracker.began(7, 21);
        tracker.ended(7, 21, Instant::now());
        let decide = |transaction_number| {
            let marker = MarkerRequest {
                transaction_number,
                ..marker(1, false)
            };
            MarkerRequest::decide(&marker, Some(1), OPEN, &tracker)
        };
        assert_eq!(
            [decide(20), decide(21)],
            [MarkerDecision::NotOpen, MarkerDecision::Write]
        );
    }

    #[test]
    fn a_producer_or_a_coordinator_that_was_replaced_ends_nothing() {
        let tracker = TransactionTracker::default();
        let current = 2;
        let fenced = MarkerRequest::decide(&marker(1, false), Some(2), OPEN, &tracker);
        assert_eq!(fenced, MarkerDecision::ProducerFenced { current });
        let old = MarkerRequest {
            coordinator_epoch: 2,
            ..marker(1, false)
        };
        let current = 3;
        let outdated = MarkerRequest::decide(&old, Some(1), OPEN, &tracker);
        assert_eq!(outdated, MarkerDecision::CoordinatorFenced { current });
    }
}
