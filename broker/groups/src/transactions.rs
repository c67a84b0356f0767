//! Tracks the open transactions of one partition of `__consumer_offsets`, and the groups in which
//! they have offsets. `offsets` stores the offsets themselves. Pure.

use crate::event::{GroupError, Name};
use logd_coordinator::Producer;
use logd_replication::partition::{
    MarkerDecision, MarkerRequest, ProducerTransaction, TransactionTracker,
};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug)]
struct OpenTransaction {
    epoch: i16,
    groups: BTreeSet<Name>,
}

#[derive(Debug, Default)]
pub(super) struct OpenTransactions {
    open: HashMap<i64, OpenTransaction>,
    /// Producers whose marker is being written.
    markers_in_flight: HashSet<i64>,
    /// Survives a reload of the log within the same term.
    tracker: Arc<Mutex<TransactionTracker>>,
}

impl OpenTransactions {
    pub fn new(tracker: Arc<Mutex<TransactionTracker>>) -> Self {
        Self {
            tracker,
            ..Self::default()
        }
    }

    /// Records that the producer has transactional offsets in this group.
    pub fn add_group(&mut self, (id, epoch): Producer, group: Name) {
        let groups = BTreeSet::new();
        let open = self
            .open
            .entry(id)
            .or_insert(OpenTransaction { epoch, groups });
        open.epoch = epoch;
        open.groups.insert(group);
    }

    /// Admits offsets of a transaction that its coordinator has verified as open.
    ///
    /// # Errors
    /// If the transaction's marker arrived first, or another marker of the producer is being
    /// written. Offsets written after the marker would not be part of the transaction.
    pub fn begin(
        &mut self,
        producer: Producer,
        number: u64,
        group: Name,
    ) -> Result<(), GroupError> {
        let mut tracker = self.tracker.lock();
        if tracker.has_ended(producer.0, number) {
            return Err(GroupError::TransactionOver);
        }
        if self.markers_in_flight.contains(&producer.0) {
            return Err(GroupError::NotAvailable);
        }
        tracker.began(producer.0, number);
        drop(tracker);
        self.add_group(producer, group);
        Ok(())
    }

    /// Returns whether the marker must be written. If so, the caller must report the outcome to
    /// [`Self::on_marker_written`] or [`Self::on_marker_failed`].
    ///
    /// # Errors
    /// While another marker of the producer is being written, because a second marker could end its
    /// next transaction.
    pub fn begin_marker(
        &mut self,
        marker: &MarkerRequest,
        now: Instant,
    ) -> Result<bool, GroupError> {
        let id = marker.producer_id;
        if self.markers_in_flight.contains(&id) {
            return Err(GroupError::NotAvailable);
        }
        let open = self.open.get(&id).map(|open| open.epoch);
        // Only the partition knows the offset at which a transaction began.
        let first_offset = marker.first_offset;
        let writer = ProducerTransaction {
            first_offset,
            ..ProducerTransaction::NEW
        };
        let mut tracker = self.tracker.lock();
        let decided = marker.decide(open, writer, &tracker);
        if open.is_none() || decided == MarkerDecision::Write {
            tracker.ended(id, marker.transaction_number, now);
        }
        let is_needed = decided == MarkerDecision::Write;
        if is_needed {
            self.markers_in_flight.insert(id);
        }
        Ok(is_needed)
    }

    pub fn on_marker_failed(&mut self, producer_id: i64) {
        self.markers_in_flight.remove(&producer_id);
    }

    /// Returns the groups that have offsets of the transaction.
    pub fn on_marker_written(&mut self, producer_id: i64) -> BTreeSet<Name> {
        self.markers_in_flight.remove(&producer_id);
        let open = self.open.remove(&producer_id);
        open.map(|open| open.groups).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker_of(number: u64) -> MarkerRequest {
        MarkerRequest {
            producer_id: 7,
            epoch: 0,
            bumps_epoch: false,
            commits: true,
            coordinator_epoch: 3,
            transaction_number: number,
            first_offset: None,
            timestamp: 0,
        }
    }

    #[tokio::test]
    async fn a_repeated_marker_does_not_end_the_next_transaction() {
        let (mut transactions, now) = (OpenTransactions::default(), Instant::now());
        let in_flight = Err(GroupError::NotAvailable);
        let begin = |transactions: &mut OpenTransactions, number| {
            transactions.begin((7, 0), number, "g".into())
        };
        assert_eq!(begin(&mut transactions, 1), Ok(()));
        assert_eq!(transactions.begin_marker(&marker_of(1), now), Ok(true));
        assert_eq!(transactions.begin_marker(&marker_of(1), now), in_flight);
        assert_eq!(
            begin(&mut transactions, 1),
            Err(GroupError::TransactionOver)
        );
        assert_eq!(begin(&mut transactions, 2), Err(GroupError::NotAvailable));

        transactions.on_marker_failed(7);
        assert_eq!(transactions.begin_marker(&marker_of(1), now), Ok(true));
        assert_eq!(transactions.on_marker_written(7).len(), 1);
        assert_eq!(
            transactions.begin_marker(&marker_of(1), now),
            Ok(false),
            "it has ended"
        );
        assert_eq!(begin(&mut transactions, 2), Ok(()));
        assert_eq!(transactions.begin_marker(&marker_of(2), now), Ok(true));
    }

    #[tokio::test]
    async fn a_late_commit_is_refused_after_a_reload() {
        let tracker = Arc::<Mutex<TransactionTracker>>::default();
        let read = || OpenTransactions::new(tracker.clone());
        let (mut transactions, producer) = (read(), (7, 0));
        assert_eq!(transactions.begin(producer, 1, "g".into()), Ok(()));
        assert_eq!(
            transactions.begin_marker(&marker_of(1), Instant::now()),
            Ok(true)
        );
        let late = read().begin(producer, 1, "g".into());
        assert_eq!(late, Err(GroupError::TransactionOver));
    }
}
