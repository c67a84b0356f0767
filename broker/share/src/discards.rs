//! How many records each group has discarded on this broker since it started.

use crate::Name;
use parking_lot::Mutex;
use std::collections::HashMap;

const GROUPS_MAX: usize = 10_000;

#[derive(Default)]
pub struct DiscardCounts(Mutex<HashMap<Name, i64>>);

impl DiscardCounts {
    pub fn add(&self, group: &Name, records: i64) {
        let mut counts = self.0.lock();
        if counts.len() < GROUPS_MAX || counts.contains_key(group) {
            *counts.entry(group.clone()).or_default() += records;
        }
    }

    /// `None` if the table is full and lacks the group.
    pub fn get(&self, group: &str) -> Option<i64> {
        let counts = self.0.lock();
        counts
            .get(group)
            .copied()
            .or((counts.len() < GROUPS_MAX).then_some(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_beyond_the_limit_is_unknown_and_not_zero() {
        let counts = DiscardCounts::default();
        assert_eq!(counts.get("0"), Some(0));
        for group in (0..=GROUPS_MAX).chain([0]) {
            counts.add(&group.to_string().into(), 2);
        }
        assert_eq!(counts.get("0"), Some(4));
        assert_eq!(counts.get(&GROUPS_MAX.to_string()), None);
    }
}
