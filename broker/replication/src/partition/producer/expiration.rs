//! Which producers a partition forgets, and how many it keeps. No rule removes one with an open transaction.

use super::entry::{ProducerState, REMEMBERED_BATCHES};
use super::state::ProducerStates;
use super::transactions::TransactionStates;

/// A producer is active for this long after a write: three times librdkafka's default delivery timeout. Some clients
/// retry for ever, so only a very large state forgets producers this early.
pub(super) const ACTIVE_MS: i64 = 900_000;

impl ProducerState {
    /// The last write is at this offset, or later.
    fn known_offset(&self) -> i64 {
        let last_batch = || Some(self.batches.back()?.base_offset);
        self.last_offset.or_else(last_batch).unwrap_or(0)
    }
}

impl ProducerStates {
    pub(super) fn size(&self, transactions: &TransactionStates) -> usize {
        self.encoded_bytes + transactions.encoded_bytes()
    }

    /// Whether the leader may append the producer's next batch.
    pub(super) fn admits(&self, producer_id: i64, transactions: &TransactionStates) -> bool {
        let size = self.size(transactions);
        let fits =
            |p: &ProducerState| size < self.limits.growth || p.batches.len() == REMEMBERED_BATCHES;
        size < self.limits.admission || self.by_id.get(&producer_id).is_some_and(fits)
    }

    /// Whether producers expire early, or soon will.
    pub fn is_near_limit(&self, transactions: &TransactionStates) -> bool {
        self.size(transactions) > self.limits.retained / 4 * 3
    }

    /// Admission prevents it, but not for mirrored batches or the log of an earlier release.
    pub fn is_oversized(&self, transactions: &TransactionStates) -> bool {
        self.size(transactions) > self.limits.storable
    }

    /// Makes an oversized state storable, by forgetting the earliest writers even if they count as active.
    pub fn evict_earliest(&mut self, transactions: &TransactionStates) {
        let fits = self.latest_writers(self.limits.growth, transactions);
        self.retain_states(|id, p| fits(id, &*p) || transactions.has_open(id));
    }

    /// Forgets the expired producers. False if there are none.
    pub fn expire(
        &mut self,
        now_ms: i64,
        expiration_ms: i64,
        transactions: &TransactionStates,
    ) -> bool {
        let (is_live, before) = (
            self.liveness(now_ms, expiration_ms, transactions),
            self.len(),
        );
        self.retain_states(|id, p| is_live(id, &*p) || transactions.has_open(id));
        self.len() < before
    }

    /// Whether any producer has expired, and an offset, at most `end`, below which every last write is of such a producer.
    pub fn expired_below(
        &self,
        end: i64,
        now_ms: i64,
        expiration_ms: i64,
        transactions: &TransactionStates,
    ) -> (bool, i64) {
        let is_live = self.liveness(now_ms, expiration_ms, transactions);
        let candidates = self
            .by_id
            .iter()
            .filter(|(id, _)| !transactions.has_open(**id));
        candidates.fold((false, end), |(any, below), (id, p)| {
            match is_live(*id, p) {
                true => (any, below.min(p.known_offset())),
                false => (true, below),
            }
        })
    }

    /// Applies the leader's [`Self::expired_below`]. A producer without a last offset has a stored time to expire by.
    pub fn expire_below(&mut self, offset: i64, transactions: &TransactionStates) {
        self.retain_states(|id, p| {
            p.last_offset.is_none_or(|last| last >= offset) || transactions.has_open(id)
        });
    }

    fn liveness(
        &self,
        now_ms: i64,
        expiration_ms: i64,
        transactions: &TransactionStates,
    ) -> impl Fn(i64, &ProducerState) -> bool + use<> {
        let is_retained = self.latest_writers(self.limits.retained, transactions);
        move |id, p| {
            let idle_ms = now_ms.saturating_sub(p.seen_ms);
            idle_ms < expiration_ms && (idle_ms < ACTIVE_MS || is_retained(id, p))
        }
    }

    /// Tests whether a producer is among the latest writers that fit into `bytes`, beside the open transactions. By offset,
    /// so that no clock changes the order.
    fn latest_writers(
        &self,
        bytes: usize,
        transactions: &TransactionStates,
    ) -> impl Fn(i64, &ProducerState) -> bool + use<> {
        let (mut size, mut last_excluded) = (self.size(transactions), None::<(i64, i64)>);
        if size > bytes {
            let candidates = self
                .by_id
                .iter()
                .filter(|(id, _)| !transactions.has_open(**id));
            let sizes =
                candidates.map(|(id, p)| (p.known_offset(), *id, self.format.size_of(*id, p)));
            let mut sizes: Vec<_> = sizes.collect();
            sizes.sort_unstable();
            for (offset, id, own) in sizes {
                size -= own + transactions.encoded_bytes_of(id);
                last_excluded = Some((offset, id));
                if size <= bytes {
                    break;
                }
            }
        }
        move |id, p| Some((p.known_offset(), id)) > last_excluded
    }
}
