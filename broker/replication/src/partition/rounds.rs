//! What a partition's leader knows of its producers' transactions beside the replicated state: which one is open, which has
//! ended, and whose end is on its way. Pure; the clock is an argument.
//!
//! A transaction's round is a number that its coordinator gives out, always a higher one. By it the leader tells an old copy
//! of a message from one about the transaction that is open now. All of this is forgotten with the leader's term: messages
//! name the term that they are meant for.

use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;

/// Nobody waits for a coordinator's answer for so long; who asks later is told by the coordinator what has ended.
const REMEMBERED: Duration = Duration::from_secs(120);

/// With this many ended transactions, old ones are looked for and forgotten.
const SWEEP_AT: usize = 4_096;

#[derive(Debug)]
pub struct Rounds {
    term: u64,
    begun: HashMap<i64, u64>,
    ended: HashMap<i64, (u64, Instant)>,
    closing: HashSet<i64>,
    sweep_at: usize,
}

impl Default for Rounds {
    fn default() -> Self {
        Self {
            term: 0,
            begun: HashMap::new(),
            ended: HashMap::new(),
            closing: HashSet::new(),
            sweep_at: SWEEP_AT,
        }
    }
}

impl Rounds {
    /// Forgets what belongs to another term.
    pub fn enter(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.begun.clear();
            self.ended.clear();
        }
    }

    /// Whether the end of a producer's transaction is on its way: nothing of it may be written meanwhile.
    pub fn is_closing(&self, producer_id: i64) -> bool {
        self.closing.contains(&producer_id)
    }

    /// False if somebody ends it already.
    pub fn close(&mut self, producer_id: i64) -> bool {
        self.closing.insert(producer_id)
    }

    pub fn closed(&mut self, producer_id: i64) {
        self.closing.remove(&producer_id);
    }

    pub fn began(&mut self, producer_id: i64, round: u64) {
        self.begun.insert(producer_id, round);
    }

    /// Whether the producer has begun another transaction since this one.
    pub fn is_outdated(&self, producer_id: i64, round: u64) -> bool {
        let begun = self.begun.get(&producer_id).copied();
        // Its end may not have been written: then it is still open.
        let ended = self.ended.get(&producer_id).map(|(ended, _)| *ended);
        round != UNKNOWN && begun.max(ended) > Some(round)
    }

    /// Whether a transaction has ended.
    pub fn is_over(&self, producer_id: i64, round: u64) -> bool {
        let ended = self.ended.get(&producer_id);
        ended.is_some_and(|(ended, _)| *ended >= round)
    }

    /// An old copy of an end says nothing about what has begun since.
    pub fn ended(&mut self, producer_id: i64, round: u64, now: Instant) {
        let begun = self.begun.get(&producer_id).copied();
        let round = match (round, begun) {
            (UNKNOWN, Some(begun)) => begun,
            (round, _) => round,
        };
        if begun.is_some_and(|begun| begun <= round) {
            self.begun.remove(&producer_id);
        }
        if self.ended.len() >= self.sweep_at {
            self.ended.retain(|_, (_, at)| *at + REMEMBERED > now);
            self.sweep_at = SWEEP_AT.max(2 * self.ended.len());
        }
        let last = self.ended.entry(producer_id).or_insert((round, now));
        *last = (last.0.max(round), now);
    }
}

/// The round of a transaction of which its end does not say it.
pub const UNKNOWN: u64 = 0;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn old_copies_are_told_from_what_is_open_now() {
        let (mut rounds, now) = (Rounds::default(), Instant::now());
        rounds.enter(3);
        rounds.began(7, 10);
        assert!(!rounds.is_outdated(7, 10) && !rounds.is_over(7, 10));
        rounds.ended(7, 10, now);
        assert!(rounds.is_over(7, 10) && !rounds.is_over(7, 11));
        rounds.began(7, 11);
        assert!(rounds.is_outdated(7, 10) && !rounds.is_outdated(7, 11));
        assert!(!rounds.is_outdated(7, UNKNOWN), "an operator's");
        rounds.ended(7, 10, now);
        assert!(!rounds.is_over(7, 11), "the end of the one before, again");
        rounds.ended(7, UNKNOWN, now);
        assert!(rounds.is_over(7, 11), "whatever was open then");
        rounds.enter(4);
        assert!(!rounds.is_over(7, 10), "of another term");
    }

    #[tokio::test]
    async fn producers_that_come_once_are_not_remembered_for_ever() {
        let (mut rounds, now) = (Rounds::default(), Instant::now());
        for id in 0..SWEEP_AT as i64 {
            rounds.ended(id, 1, now);
        }
        rounds.ended(-5, 1, now + REMEMBERED);
        assert_eq!(rounds.ended.len(), 1);
    }

    #[test]
    fn one_end_at_a_time() {
        let mut rounds = Rounds::default();
        assert!(rounds.close(7) && !rounds.close(7) && rounds.is_closing(7));
        rounds.closed(7);
        assert!(!rounds.is_closing(7) && rounds.close(7));
    }
}
