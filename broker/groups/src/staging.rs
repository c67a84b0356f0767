//! Tracks the open transactions of one partition of `__consumer_offsets`, and the groups in which
//! they have offsets. `offsets` stores the offsets themselves. Pure.

use crate::event::{Name, Refusal};
use logd_coordinator::Producer;
use logd_replication::partition::{
    MarkerDecision, MarkerRequest, ProducerTransaction, TransactionTracker,
};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug)]
struct Open {
    epoch: i16,
    groups: BTreeSet<Name>,
}

#[derive(Debug, Default)]
pub(super) struct Staging {
    open: HashMap<i64, Open>,
    /// Producers whose marker is being written.
    closing: HashSet<i64>,
    /// Survives a reload of the log within the same term.
    rounds: Arc<Mutex<TransactionTracker>>,
}

impl Staging {
    pub fn new(rounds: Arc<Mutex<TransactionTracker>>) -> Self {
        Self {
            rounds,
            ..Self::default()
        }
    }

    /// Records that the producer has transactional offsets in this group.
    pub fn enter(&mut self, (id, epoch): Producer, group: Name) {
        let groups = BTreeSet::new();
        let open = self.open.entry(id).or_insert(Open { epoch, groups });
        open.epoch = epoch;
        open.groups.insert(group);
    }

    /// Admits offsets of a transaction that its coordinator has verified as open.
    ///
    /// # Errors
    /// If the transaction's marker arrived first, or another marker of the producer is being
    /// written. Offsets written after the marker would not be part of the transaction.
    pub fn begin(&mut self, producer: Producer, round: u64, group: Name) -> Result<(), Refusal> {
        let mut rounds = self.rounds.lock();
        if rounds.has_ended(producer.0, round) {
            return Err(Refusal::TransactionOver);
        }
        if self.closing.contains(&producer.0) {
            return Err(Refusal::NotAvailable);
        }
        rounds.began(producer.0, round);
        drop(rounds);
        self.enter(producer, group);
        Ok(())
    }

    /// Returns whether the marker must be written. If so, the caller must report the outcome to
    /// [`Self::on_marker_written`] or [`Self::on_marker_failed`].
    ///
    /// # Errors
    /// While another marker of the producer is being written, because a second marker could end its
    /// next transaction.
    pub fn closes(&mut self, ending: &MarkerRequest, now: Instant) -> Result<bool, Refusal> {
        let id = ending.producer_id;
        if self.closing.contains(&id) {
            return Err(Refusal::NotAvailable);
        }
        let open = self.open.get(&id).map(|open| open.epoch);
        // Only the partition knows the offset at which a transaction began.
        let first_offset = ending.first_offset;
        let writer = ProducerTransaction {
            first_offset,
            ..ProducerTransaction::NEW
        };
        let mut rounds = self.rounds.lock();
        let decided = ending.decide(open, writer, &rounds);
        if open.is_none() || decided == MarkerDecision::Write {
            rounds.ended(id, ending.transaction_number, now);
        }
        let is_needed = decided == MarkerDecision::Write;
        if is_needed {
            self.closing.insert(id);
        }
        Ok(is_needed)
    }

    pub fn stays_open(&mut self, producer_id: i64) {
        self.closing.remove(&producer_id);
    }

    /// Returns the groups that have offsets of the transaction.
    pub fn ended(&mut self, producer_id: i64) -> BTreeSet<Name> {
        self.closing.remove(&producer_id);
        let open = self.open.remove(&producer_id);
        open.map(|open| open.groups).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_of(round: u64) -> MarkerRequest {
        MarkerRequest {
            producer_id: 7,
            epoch: 0,
            bumps_epoch: false,
            commits: true,
            coordinator_epoch: 3,
            transaction_number: round,
            first_offset: None,
            timestamp: 0,
        }
    }

    #[tokio::test]
    async fn an_end_that_is_asked_for_again_does_not_end_the_next_transaction() {
        let (mut staging, now) = (Staging::default(), Instant::now());
        let on_its_way = Err(Refusal::NotAvailable);
        let begin = |staging: &mut Staging, round| staging.begin((7, 0), round, "g".into());
        assert_eq!(begin(&mut staging, 1), Ok(()));
        assert_eq!(staging.closes(&end_of(1), now), Ok(true));
        assert_eq!(staging.closes(&end_of(1), now), on_its_way);
        assert_eq!(begin(&mut staging, 1), Err(Refusal::TransactionOver));
        assert_eq!(begin(&mut staging, 2), Err(Refusal::NotAvailable));

        staging.stays_open(7);
        assert_eq!(staging.closes(&end_of(1), now), Ok(true));
        assert_eq!(staging.ended(7).len(), 1);
        assert_eq!(staging.closes(&end_of(1), now), Ok(false), "it has ended");
        assert_eq!(begin(&mut staging, 2), Ok(()));
        assert_eq!(staging.closes(&end_of(2), now), Ok(true));
    }

    #[tokio::test]
    async fn what_comes_too_late_is_known_also_when_the_log_was_read_again() {
        let rounds = Arc::<Mutex<TransactionTracker>>::default();
        let read = || Staging::new(rounds.clone());
        let (mut staging, producer) = (read(), (7, 0));
        assert_eq!(staging.begin(producer, 1, "g".into()), Ok(()));
        assert_eq!(staging.closes(&end_of(1), Instant::now()), Ok(true));
        let late = read().begin(producer, 1, "g".into());
        assert_eq!(late, Err(Refusal::TransactionOver));
    }
}
