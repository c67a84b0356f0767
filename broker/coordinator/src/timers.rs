//! Wakes many things in time, each at its own.
//!
//! Promise: nothing is woken late. A deadline that moves on costs nothing: the earlier entry comes up, and whoever it is for
//! says again when it is due.

use crate::Millis;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::hash::Hash;

/// So many entries that are not valid any more are always kept: clearing a few is not worth it.
const STALE_SPARED: usize = 64;

#[derive(Debug)]
pub struct Timers<K> {
    /// Soonest first. An entry may be early; never late.
    entries: BinaryHeap<Reverse<(Millis, K)>>,
    /// The entry that is valid for each.
    scheduled: HashMap<K, Millis>,
}

impl<K> Default for Timers<K>
where
    K: Ord,
{
    fn default() -> Self {
        Self {
            entries: BinaryHeap::new(),
            scheduled: HashMap::new(),
        }
    }
}

impl<K: Ord + Hash + Clone> Timers<K> {
    /// Sees to it that `key` comes up no later than `due`.
    pub fn wake(&mut self, key: &K, due: Millis) {
        let soon_enough = self.scheduled.get(key).is_some_and(|at| *at <= due);
        if !soon_enough {
            self.scheduled.insert(key.clone(), due);
            self.entries.push(Reverse((due, key.clone())));
            self.clear_stale();
        }
    }

    /// A deadline that was moved forward leaves its later entry behind. Those are at most as many as the valid ones, and
    /// a few more.
    fn clear_stale(&mut self) {
        if self.entries.len() > 2 * self.scheduled.len() + STALE_SPARED {
            let valid = self.scheduled.iter();
            self.entries = valid
                .map(|(key, due)| Reverse((*due, key.clone())))
                .collect();
        }
    }

    /// When something comes up next.
    pub fn next(&self) -> Millis {
        let next = self.entries.peek().map(|Reverse((due, _))| *due);
        next.unwrap_or(Millis::MAX)
    }

    /// Takes one that is due.
    pub fn due(&mut self, now: Millis) -> Option<K> {
        while self.next() <= now {
            let Reverse((due, key)) = self.entries.pop()?;
            if self.scheduled.get(&key) == Some(&due) {
                self.scheduled.remove(&key);
                return Some(key);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_comes_up_once_and_in_time() {
        let mut timers = Timers::default();
        assert_eq!((timers.next(), timers.due(0)), (Millis::MAX, None));
        timers.wake(&"a", 10);
        timers.wake(&"b", 5);
        timers.wake(&"a", 20);
        timers.wake(&"b", 3);
        assert_eq!(timers.next(), 3);
        assert_eq!((timers.due(2), timers.due(4)), (None, Some("b")));
        assert_eq!((timers.due(9), timers.due(10)), (None, Some("a")));
        assert_eq!((timers.due(99), timers.next()), (None, Millis::MAX));
    }

    /// As for a transactional id: its own end is far away, and each transaction has a near one.
    #[test]
    fn deadlines_that_were_moved_forward_do_not_pile_up() {
        let mut timers = Timers::default();
        timers.wake(&"other", 500_000);
        for now in 0..10_000 {
            timers.wake(&"id", now + 1_000_000);
            timers.wake(&"id", now);
            assert_eq!(timers.due(now), Some("id"));
        }
        assert!(timers.entries.len() <= 2 * 2 + STALE_SPARED);
        assert_eq!(
            (timers.due(499_999), timers.due(500_000)),
            (None, Some("other"))
        );
    }
}
