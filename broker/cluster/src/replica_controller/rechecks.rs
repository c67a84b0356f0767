//! The partitions that the controller visits again before its next scan, and when. Pure.

use crate::leaders::group_id::PartitionKey;
use logd_replication::raft::{CAUGHT_UP_WITHIN, DiskId, Members};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recheck {
    /// An action is due or running, or a learner may soon have caught up.
    Action,
    /// The members are changing, or a connected voter has yet to catch up.
    CatchUp,
    /// The partition has had writes, or a connected voter lacks entries but has not lagged for long.
    Periodic,
}

impl Recheck {
    /// When the ISR may change next. `None` if only a write or a change of the peers can change it.
    pub fn of_isr(members: &Members, is_live_peer: impl Fn(DiskId) -> bool) -> Option<Self> {
        let live = || members.voters.iter().copied().filter(|d| is_live_peer(*d));
        if members.changing || live().any(|disk| !members.is_caught_up(disk)) {
            return Some(Self::CatchUp);
        }
        live()
            .any(|disk| members.lag(disk) > 0)
            .then_some(Self::Periodic)
    }

    fn interval(self, partitions: usize) -> Duration {
        match self {
            Self::Action => Duration::from_millis(100),
            Self::CatchUp => {
                Duration::from_millis(50.max(partitions as u64)).min(CAUGHT_UP_WITHIN / 4)
            }
            Self::Periodic => Duration::from_secs(3),
        }
    }
}

/// For each kind, its partitions and the earliest time of their next visit.
pub(super) struct Rechecks([(Recheck, BTreeSet<PartitionKey>, Instant); 3]);

impl Rechecks {
    pub fn new(now: Instant) -> Self {
        let kinds = [Recheck::Action, Recheck::CatchUp, Recheck::Periodic];
        Self(kinds.map(|kind| (kind, BTreeSet::new(), now)))
    }

    pub fn add(&mut self, kind: Recheck, keys: impl IntoIterator<Item = PartitionKey>) {
        self.0[kind as usize].1.extend(keys);
    }

    pub fn has_actions(&self) -> bool {
        !self.0[Recheck::Action as usize].1.is_empty()
    }

    /// The periodic check counts even while it is empty, because writes wake nobody.
    pub fn next(&self) -> Instant {
        let waiting = self.0.iter().filter(|(_, keys, _)| !keys.is_empty());
        waiting.fold(self.0[Recheck::Periodic as usize].2, |next, (_, _, at)| {
            next.min(*at)
        })
    }

    /// Removes the partitions that are due, or all for a scan. Also returns whether they include those with actions.
    pub fn take(&mut self, now: Instant, is_scan: bool) -> (BTreeSet<PartitionKey>, bool) {
        let (mut due, mut has_actions) = (BTreeSet::new(), is_scan);
        for (kind, keys, at) in &mut self.0 {
            if is_scan || now >= *at && (!keys.is_empty() || *kind == Recheck::Periodic) {
                *at = now + kind.interval(keys.len());
                has_actions |= *kind == Recheck::Action;
                due.append(keys);
            }
        }
        (due, has_actions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_replication::raft::SyncState::{CaughtUp, Lagging, OutOfSync};

    #[test]
    fn a_partition_is_checked_until_its_live_followers_have_every_entry() {
        let recheck = |matched, state, is_alive: bool| {
            let members = Members {
                voters: [1, 2].into(),
                last_index: 10,
                matched: [(1, 10), (2, matched)].into(),
                sync: [(1, CaughtUp), (2, state)].into(),
                ..Members::default()
            };
            Recheck::of_isr(&members, |disk| disk == 2 && is_alive)
        };
        assert_eq!(recheck(10, CaughtUp, true), None);
        assert_eq!(recheck(9, CaughtUp, true), Some(Recheck::Periodic));
        assert_eq!(recheck(9, Lagging, true), Some(Recheck::CatchUp));
        assert_eq!(recheck(9, OutOfSync, false), None);
    }
}
