//! The feature level never falls, does not rise above a hold, and is above no registered broker's build.

use super::{Invariant, Seen};
use crate::harness::counts::Counts;
use logd::cluster::FeatureLevel;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Features {
    /// The first and the last entry after which each level was seen.
    seen: BTreeMap<FeatureLevel, (u64, u64)>,
    /// The level and the hold, by metadata index. A run releases its hold at most once.
    holds: BTreeMap<u64, (u32, u32)>,
}

impl Invariant for Features {
    fn name(&self) -> &'static str {
        "the feature level is everybody's, for good"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), String> {
        let Seen::Metadata {
            broker,
            applied,
            level,
            oldest,
            held_at,
            ..
        } = *seen
        else {
            return Ok(());
        };
        if oldest.is_some_and(|build| build < level) {
            return Err(format!(
                "broker {broker} is at level {level}, and has a broker of {oldest:?}"
            ));
        }
        self.holds.insert(applied, (level.number(), held_at));
        for (&(from, earlier_hold), &(to, hold)) in
            self.holds.values().zip(self.holds.values().skip(1))
        {
            if earlier_hold > 0 && hold > 0 && to > from.max(earlier_hold).max(hold) {
                return Err(format!(
                    "the level rose from {from} to {to} while it was held at {hold}"
                ));
            }
        }
        let (first, last) = self.seen.entry(level).or_insert((applied, applied));
        (*first, *last) = (applied.min(*first), applied.max(*last));
        let mut levels = self.seen.iter().zip(self.seen.iter().skip(1));
        match levels.find(|((_, (_, last)), (_, (first, _)))| last >= first) {
            Some((lower, higher)) => Err(format!("{lower:?} was seen after {higher:?}")),
            None => Ok(()),
        }
    }

    fn count(&self, counts: &mut Counts) {
        counts.raised += self.seen.len().saturating_sub(1) as u64;
    }
}
