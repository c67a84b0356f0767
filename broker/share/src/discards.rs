//! How many records each group has discarded on this broker since it started.
//!
//! Partition leaders do not learn that a group was deleted, so a full table forgets groups by age.

use crate::Name;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

const GROUPS_MAX: usize = 10_000;
/// A count is kept at least this long after the group's last discard.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default)]
pub struct DiscardCounts(Mutex<DiscardTable>);

#[derive(Default)]
struct DiscardTable {
    /// Each group's count, and the time from which it may be forgotten.
    groups: HashMap<Name, (i64, Instant)>,
    /// When a discard last went uncounted for lack of room.
    overflowed_at: Option<Instant>,
}

impl DiscardCounts {
    pub fn add(&self, group: &Name, records: i64) {
        let (mut table, now) = (self.0.lock(), Instant::now());
        if table.groups.len() >= GROUPS_MAX && !table.groups.contains_key(group) {
            table.groups.retain(|_, (_, expiry)| *expiry > now);
            if table.groups.len() >= GROUPS_MAX {
                table.overflowed_at = Some(now);
                return;
            }
        }
        let (count, expiry) = table.groups.entry(group.clone()).or_insert((0, now));
        *count += records;
        *expiry = now + RETENTION;
    }

    /// `None` if the table lacks the group and has recently overflowed.
    pub fn get(&self, group: &str) -> Option<i64> {
        let table = self.0.lock();
        let is_complete = table
            .overflowed_at
            .is_none_or(|at| at.elapsed() >= RETENTION);
        let count = table.groups.get(group).map(|(count, _)| *count);
        count.or(is_complete.then_some(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_group_beyond_the_limit_is_unknown_until_idle_groups_make_room() {
        let counts = DiscardCounts::default();
        assert_eq!(counts.get("0"), Some(0));
        for group in (0..=GROUPS_MAX).chain([0]) {
            counts.add(&group.to_string().into(), 2);
        }
        assert_eq!(counts.get("0"), Some(4));
        assert_eq!(counts.get(&GROUPS_MAX.to_string()), None);

        tokio::time::advance(RETENTION).await;
        counts.add(&"0".into(), 1);
        assert_eq!(counts.get("1"), Some(2), "no group needs its place yet");
        counts.add(&"new".into(), 3);
        let found = ["0", "1", "new"].map(|group| counts.get(group));
        assert_eq!(found, [Some(5), Some(0), Some(3)]);
    }
}
