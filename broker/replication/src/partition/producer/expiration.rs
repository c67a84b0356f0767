//! Which producers a partition forgets, and how many it keeps.
//!
//! `stays` names the producers with an open transaction, which no rule removes.

use super::state::{ProducerState, ProducerStates};

/// A producer may retry a batch for this long: three times the longest default delivery timeout of the clients.
pub(super) const ACTIVE_MS: i64 = 900_000;

/// Numbers of producers in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerLimits {
    /// The latest writers get the whole expiration time. Others expire when they are no longer active.
    pub retained: usize,
    /// In a checkpoint or snapshot, which must fit into one WAL operation and one peer message at 159 bytes each.
    pub saved: usize,
    /// The leader refuses further producers.
    pub admitted: usize,
}

impl Default for ProducerLimits {
    fn default() -> Self {
        Self {
            retained: 100_000,
            saved: 500_000,
            admitted: 4_000_000,
        }
    }
}

impl ProducerState {
    /// The last write is at this offset, or later.
    fn known_offset(&self) -> i64 {
        let last_batch = || Some(self.batches.back()?.base_offset);
        self.last_offset.or_else(last_batch).unwrap_or(0)
    }
}

impl ProducerStates {
    pub(super) fn admits(&self, producer_id: i64) -> bool {
        self.len() < self.limits.admitted || self.knows(producer_id)
    }

    /// Forgets the expired producers. False if there are none.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: i64, stays: impl Fn(i64) -> bool) -> bool {
        let (is_live, before) = (self.liveness(now_ms, expiration_ms), self.len());
        self.by_id.retain(|id, p| is_live(*id, p) || stays(*id));
        self.by_id.shrink_to(2 * self.by_id.len());
        self.len() < before
    }

    /// Whether any producer has expired, and an offset, at most `end`, below which every last write is of such a producer.
    pub fn expired_below(
        &self,
        end: i64,
        now_ms: i64,
        expiration_ms: i64,
        stays: impl Fn(i64) -> bool,
    ) -> (bool, i64) {
        let is_live = self.liveness(now_ms, expiration_ms);
        let candidates = self.by_id.iter().filter(|(id, _)| !stays(**id));
        candidates.fold((false, end), |(any, below), (id, p)| {
            match is_live(*id, p) {
                true => (any, below.min(p.known_offset())),
                false => (true, below),
            }
        })
    }

    /// Applies the leader's [`Self::expired_below`]. A producer without a last offset has a stored time to expire by.
    pub fn expire_below(&mut self, offset: i64, stays: impl Fn(i64) -> bool) {
        self.by_id
            .retain(|id, p| p.last_offset.is_none_or(|last| last >= offset) || stays(*id));
    }

    /// What a checkpoint or snapshot holds.
    pub fn to_save(&self, now_ms: i64, expiration_ms: i64, stays: impl Fn(i64) -> bool) -> Self {
        let is_live = self.liveness(now_ms, expiration_ms);
        let fits = self.latest_writers(self.limits.saved);
        let saved = self
            .by_id
            .iter()
            .filter(|(id, p)| (fits(**id, p) && is_live(**id, p)) || stays(**id));
        let stored = |p: &ProducerState| ProducerState {
            last_offset: None,
            ..p.clone()
        };
        Self {
            by_id: saved.map(|(id, p)| (*id, stored(p))).collect(),
            limits: self.limits,
        }
    }

    fn liveness(
        &self,
        now_ms: i64,
        expiration_ms: i64,
    ) -> impl Fn(i64, &ProducerState) -> bool + use<> {
        let is_retained = self.latest_writers(self.limits.retained);
        move |id, p| {
            let idle_ms = now_ms.saturating_sub(p.seen_ms);
            idle_ms < expiration_ms && (idle_ms < ACTIVE_MS || is_retained(id, p))
        }
    }

    /// Tests whether a producer is among the `count` that wrote last. By offset, so that no clock changes the order.
    fn latest_writers(&self, count: usize) -> impl Fn(i64, &ProducerState) -> bool + use<> {
        let last_excluded = self.len().checked_sub(count + 1).map(|index| {
            let mut all: Vec<_> = self
                .by_id
                .iter()
                .map(|(id, p)| (p.known_offset(), *id))
                .collect();
            *all.select_nth_unstable(index).1
        });
        move |id, p| Some((p.known_offset(), id)) > last_excluded
    }
}
