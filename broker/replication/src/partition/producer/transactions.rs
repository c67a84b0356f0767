//! The open transactions of a partition and their first offsets. The code is pure.
//!
//! They are part of the replicated state, because `read_committed` consumers must stop at the first
//! one. The outcomes of completed transactions are read from the log (see `read::outcomes`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::{BTreeSet, HashMap};

/// The encoded size of one producer.
const ENTRY_BYTES: usize = 20;

/// The transaction state of one producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerTransaction {
    /// The first offset of its open transaction.
    pub first_offset: Option<i64>,
    /// The coordinator epoch of its last marker, or -1 if it has none.
    pub coordinator_epoch: i32,
}

impl ProducerTransaction {
    pub const NEW: Self = Self {
        first_offset: None,
        coordinator_epoch: -1,
    };
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionStates {
    by_producer: HashMap<i64, ProducerTransaction>,
    /// The first offsets of the open transactions.
    open: BTreeSet<i64>,
    /// Whether the partition has ever had a transaction. Its records can outlive the producer's
    /// state.
    has_had_transactions: bool,
    /// After a snapshot, the set of open transactions is complete only once the log is applied up
    /// to this offset: the snapshot omits those that ended before it. 0 if the set is complete.
    complete_from: i64,
}

impl TransactionStates {
    /// For a restored log, in which every transaction has ended.
    pub fn restored(has_had_transactions: bool) -> Self {
        Self {
            has_had_transactions,
            ..Self::default()
        }
    }

    /// Whether the partition has ever had a transaction.
    pub fn has_had_transactions(&self) -> bool {
        self.has_had_transactions
    }

    /// The first unstable offset, for a log that is applied up to `applied`. It is 0 while the set
    /// of open transactions is incomplete.
    pub fn first_open(&self, applied: i64) -> Option<i64> {
        let is_behind = applied < self.complete_from;
        let first = self.open.first().copied();
        if is_behind { Some(0) } else { first }
    }

    pub fn of(&self, producer_id: i64) -> ProducerTransaction {
        self.by_producer
            .get(&producer_id)
            .copied()
            .unwrap_or(ProducerTransaction::NEW)
    }

    pub fn has_open(&self, producer_id: i64) -> bool {
        self.of(producer_id).first_offset.is_some()
    }

    /// The producer ID and first offset of each open transaction.
    pub fn open(&self) -> impl Iterator<Item = (i64, i64)> {
        let all = self.by_producer.iter();
        all.filter_map(|(id, writer)| Some((*id, writer.first_offset?)))
    }

    /// Records a transactional batch. The first one opens the transaction.
    pub fn on_batch(&mut self, producer_id: i64, offset: i64) {
        self.has_had_transactions = true;
        let writer = self
            .by_producer
            .entry(producer_id)
            .or_insert(ProducerTransaction::NEW);
        if writer.first_offset.is_none() {
            writer.first_offset = Some(offset);
            self.open.insert(offset);
        }
        #[cfg(debug_assertions)]
        self.check_invariants(Some(producer_id));
    }

    /// Records a marker. No transaction is open if the marker is a repeat, or the transaction wrote
    /// nothing to this partition.
    pub fn on_marker(&mut self, producer_id: i64, coordinator_epoch: i32) {
        self.has_had_transactions = true;
        let writer = self
            .by_producer
            .entry(producer_id)
            .or_insert(ProducerTransaction::NEW);
        writer.coordinator_epoch = coordinator_epoch;
        if let Some(first) = writer.first_offset.take() {
            self.open.remove(&first);
        }
        #[cfg(debug_assertions)]
        self.check_invariants(Some(producer_id));
    }

    /// Forgets the producers that are no longer known, unless they have an open transaction.
    pub fn retain(&mut self, is_known: impl Fn(i64) -> bool) {
        self.by_producer
            .retain(|id, writer| writer.first_offset.is_some() || is_known(*id));
        self.by_producer.shrink_to(2 * self.by_producer.len());
        #[cfg(debug_assertions)]
        self.check_invariants(None);
    }

    /// Ends a producer's transaction, and keeps no coordinator epoch for its ID.
    pub fn end_and_forget(&mut self, producer_id: i64) {
        self.on_marker(producer_id, -1);
        self.by_producer.remove(&producer_id);
        #[cfg(debug_assertions)]
        self.check_invariants(Some(producer_id));
    }

    /// Treats the set of open transactions as complete, because the entries that a snapshot
    /// anticipated will not arrive any more.
    pub fn mark_complete(&mut self) {
        self.complete_from = 0;
    }

    /// The state for a snapshot whose entries from `end` up to `applied` will be applied again. It
    /// lacks the transactions that were open at `end` and have ended since.
    pub fn as_of(&self, end: i64, applied: i64) -> Self {
        let mut then = self.clone();
        then.complete_from = then.complete_from.max(applied);
        for writer in then.by_producer.values_mut() {
            writer.first_offset = writer.first_offset.filter(|first| *first < end);
        }
        then.open.retain(|first| *first < end);
        #[cfg(debug_assertions)]
        then.check_invariants(None);
        then
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        ENTRY_BYTES * self.by_producer.len()
    }

    pub(super) fn encoded_bytes_of(&self, producer_id: i64) -> usize {
        ENTRY_BYTES * usize::from(self.by_producer.contains_key(&producer_id))
    }

    /// `counts from i64, count u32`, then per producer `id i64, first offset i64 (-1: none open), coordinator epoch i32`; big endian.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_i64(self.complete_from);
        out.put_u32(self.by_producer.len() as u32);
        for (id, writer) in &self.by_producer {
            out.put_i64(*id);
            out.put_i64(writer.first_offset.unwrap_or(-1));
            out.put_i32(writer.coordinator_epoch);
        }
    }

    /// # Errors
    /// `None` if the bytes end early, or a producer or a first offset occurs twice.
    pub fn decode(bytes: &mut Bytes) -> Option<Self> {
        let mut decoded = Self {
            has_had_transactions: true,
            complete_from: bytes.try_get_i64().ok()?,
            ..Self::default()
        };
        for _ in 0..bytes.try_get_u32().ok()? {
            let id = bytes.try_get_i64().ok()?;
            let first_offset = Some(bytes.try_get_i64().ok()?).filter(|first| *first >= 0);
            let coordinator_epoch = bytes.try_get_i32().ok()?;
            let writer = ProducerTransaction {
                first_offset,
                coordinator_epoch,
            };
            if decoded.by_producer.insert(id, writer).is_some()
                || first_offset.is_some_and(|first| !decoded.open.insert(first))
            {
                return None;
            }
        }
        Some(decoded)
    }

    /// `changed` is the only producer that has changed. `None` checks all, after a change that has visited all.
    #[cfg(debug_assertions)]
    fn check_invariants(&self, changed: Option<i64>) {
        assert!(
            self.has_had_transactions || self.by_producer.is_empty(),
            "a partition with transactional producers says that it has had transactions"
        );
        let holds_back = |id: i64, first: i64| {
            assert!(
                self.open.contains(&first),
                "an open transaction holds back the last stable offset: producer {id} began at {first}"
            );
        };
        match changed.filter(|_| self.by_producer.len() > super::FULLY_CHECKED_PRODUCERS_MAX) {
            Some(id) => {
                if let Some(first) = self.of(id).first_offset {
                    holds_back(id, first);
                }
            }
            None => {
                self.open().for_each(|(id, first)| holds_back(id, first));
                assert!(
                    self.open().count() == self.open.len(),
                    "each offset that holds back the last stable offset begins one open transaction: {self:?}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// A replica that starts from a snapshot has the same state as the others once it has
        /// applied the later entries.
        #[test]
        fn what_is_applied_again_ends_the_same(events in prop::collection::vec((0..4_i64, 0..3_i32), 1..40), cut in 0..40_i64) {
            let apply = |t: &mut TransactionStates, from: i64| {
                let later = (0_i64..).zip(&events).filter(|(offset, _)| *offset >= from);
                for (offset, (producer, kind)) in later {
                    match kind {
                        0 => t.on_marker(*producer, offset as i32),
                        _ => t.on_batch(*producer, offset),
                    }
                }
            };
            let mut whole = TransactionStates::default();
            apply(&mut whole, 0);
            let end = events.len() as i64;
            let mut behind = whole.as_of(cut, end);
            prop_assert!(cut >= end || behind.first_open(cut) == Some(0), "what has ended since may have been open");
            apply(&mut behind, cut);
            prop_assert_eq!(behind.first_open(end), whole.first_open(end));
            prop_assert_eq!(behind.by_producer, whole.by_producer);
        }
    }

    #[test]
    fn readers_stop_at_the_first_one_that_is_open() {
        let mut t = TransactionStates::default();
        t.on_batch(7, 10);
        t.on_batch(8, 12);
        t.on_batch(7, 14);
        assert_eq!(t.first_open(i64::MAX), Some(10));
        t.on_marker(7, 3);
        assert_eq!(
            (t.first_open(i64::MAX), t.of(7).coordinator_epoch),
            (Some(12), 3)
        );
        t.on_batch(7, 20);
        t.on_marker(8, 3);
        assert_eq!(t.first_open(i64::MAX), Some(20));
        t.on_marker(7, 4);
        t.on_marker(7, 4);
        assert_eq!(t.first_open(i64::MAX), None);
    }

    #[test]
    fn a_forgotten_producer_keeps_its_open_transaction() {
        let mut t = TransactionStates::default();
        t.on_batch(7, 10);
        t.on_batch(8, 11);
        t.on_marker(8, 0);
        t.retain(|_| false);
        assert!(t.has_open(7) && t.first_open(i64::MAX) == Some(10));
        t.on_marker(7, 0);
        t.retain(|_| false);
        assert!(t.by_producer.is_empty() && t.has_had_transactions());
    }

    #[test]
    fn a_snapshot_knows_nothing_of_what_began_after_it_and_survives_its_encoding() {
        let mut t = TransactionStates::default();
        t.on_batch(7, 10);
        t.on_batch(8, 20);
        t.on_marker(9, 5);
        let then = t.as_of(15, 30);
        assert_eq!(
            (then.first_open(29), then.first_open(30)),
            (Some(0), Some(10))
        );
        assert!(!then.has_open(8));
        for t in [t, then] {
            let mut out = BytesMut::new();
            t.encode(&mut out);
            let whole = out.freeze();
            assert_eq!(TransactionStates::decode(&mut whole.clone()), Some(t));
            for end in 0..whole.len() {
                assert_eq!(TransactionStates::decode(&mut whole.slice(..end)), None);
            }
        }
    }

    #[test]
    fn a_stored_state_with_a_producer_or_a_first_offset_twice_is_rejected() {
        let decode = |producers: [(i64, i64); 2]| {
            let mut out = BytesMut::new();
            out.put_i64(0);
            out.put_u32(2);
            for (id, first_offset) in producers {
                out.put_i64(id);
                out.put_i64(first_offset);
                out.put_i32(0);
            }
            TransactionStates::decode(&mut out.freeze())
        };
        assert!(decode([(7, -1), (8, -1)]).is_some());
        assert_eq!(decode([(7, 10), (7, 11)]), None);
        assert_eq!(decode([(7, 10), (8, 10)]), None);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "an open transaction holds back")]
    fn a_transaction_that_readers_would_pass_is_detected() {
        let mut t = TransactionStates::default();
        (0..100).for_each(|id| t.on_batch(id, id));
        t.open.remove(&7);
        t.on_batch(7, 100);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "begins one open transaction")]
    fn an_offset_that_would_block_readers_forever_is_detected() {
        let mut t = TransactionStates::default();
        t.on_batch(7, 10);
        t.by_producer.clear();
        t.on_marker(7, 0);
    }

    #[test]
    fn completed_transactions_take_no_space() {
        let encoded = |transactions: &TransactionStates| {
            let mut bytes = BytesMut::new();
            transactions.encode(&mut bytes);
            bytes.len()
        };
        let mut transactions = TransactionStates::default();
        transactions.on_batch(7, 0);
        transactions.on_marker(7, 1);
        let of_one = encoded(&transactions);
        for n in 1..10_000 {
            transactions.on_batch(7, 2 * n);
            transactions.on_marker(7, 1);
        }
        assert_eq!(encoded(&transactions), of_one);
    }
}
