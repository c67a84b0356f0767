//! Makes this broker's claims: for each partition that it leads, the term, the members and the in-sync
//! replicas.
//!
//! Only a serving leader makes a claim. A new leader does so at once. Members and in-sync replicas are checked
//! every few seconds in partitions that have had writes, and more often while a connected voter is catching up. Only the
//! scan of all partitions, idle ones included, gets rarer with their number.

use super::manager::LeadershipManager;
use super::table::Claim;
use logd_proto::Uuid;
use logd_replication::partition::Partition;
use logd_replication::raft::{CAUGHT_UP_WITHIN, DiskId, Members};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The bounds of the interval while voters are catching up. It grows with the number of their partitions.
const CATCH_UP_INTERVAL_MIN: Duration = Duration::from_millis(50);
const CATCH_UP_INTERVAL_MAX: Duration =
    Duration::from_millis(CAUGHT_UP_WITHIN.as_millis() as u64 / 4);

/// Partitions whose role may have changed.
#[derive(Debug, Default)]
pub struct ClaimQueue {
    due: Mutex<BTreeSet<(Uuid, i32)>>,
    wake: Notify,
    /// Partitions in which a follower may have begun to lag. They wait for the next periodic check.
    written: Mutex<BTreeSet<(Uuid, i32)>>,
}

/// When a partition's claim has to be checked again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recheck {
    /// With the scan of all partitions, or after a write.
    Idle,
    /// A connected voter lacks entries, but has not lagged for long.
    Periodically,
    /// The members are changing, or a connected voter has yet to catch up.
    Soon,
}

impl ClaimQueue {
    /// Queues a partition for a new claim. It may be called with any lock held.
    pub fn push(&self, topic: Uuid, index: i32) {
        self.due.lock().insert((topic, index));
        self.wake.notify_one();
    }

    /// Includes these partitions in the next periodic check.
    pub(super) fn record_writes(&self, partitions: impl IntoIterator<Item = (Uuid, i32)>) {
        self.written.lock().extend(partitions);
    }
}

impl LeadershipManager {
    /// Makes claims until it is dropped.
    pub(crate) async fn claim_leaderships(self: Arc<Self>, queue: Arc<ClaimQueue>) {
        let mut peer_states = self.detector.subscribe();
        let mut catching_up = BTreeSet::new();
        let (mut check_all_at, mut recheck_at) = (Instant::now(), Instant::now());
        let mut check_written_at = check_all_at;
        loop {
            tokio::select! {
                biased;
                changed = peer_states.changed() => match changed {
                    Ok(()) => check_all_at = Instant::now(),
                    Err(_) => return,
                },
                () = queue.wake.notified() => {}
                () = sleep_until(check_all_at.min(check_written_at)) => {}
                () = sleep_until(recheck_at), if !catching_up.is_empty() => {}
            }
            let (mut due, now) = (std::mem::take(&mut *queue.due.lock()), Instant::now());
            if now >= recheck_at {
                let interval = Duration::from_millis(catching_up.len() as u64);
                recheck_at = now + interval.clamp(CATCH_UP_INTERVAL_MIN, CATCH_UP_INTERVAL_MAX);
                due.append(&mut catching_up);
            }
            if now >= check_all_at.min(check_written_at) {
                check_written_at = now + CHECK_INTERVAL;
                due.append(&mut queue.written.lock());
            }
            let partitions = if now >= check_all_at {
                check_all_at = now + self.registry.scan_interval(CHECK_INTERVAL);
                self.registry.all()
            } else {
                due.iter()
                    .filter_map(|(topic, index)| self.registry.get(topic, *index))
                    .collect()
            };
            for partition in partitions {
                consume_budget().await;
                let key = (partition.topic_id(), partition.index());
                match self.claim(&partition) {
                    Recheck::Idle => {}
                    Recheck::Periodically => queue.record_writes([key]),
                    Recheck::Soon => drop(catching_up.insert(key)),
                }
            }
        }
    }

    fn claim(&self, partition: &Partition) -> Recheck {
        let leadership = partition.leadership();
        if leadership.leader != Some(self.metadata.node_id()) {
            return Recheck::Idle;
        }
        // As in Kafka, the ISR survives a leader change, and a new partition begins with all its replicas.
        let progress = &partition.raft().progress;
        let previous = self.leaders.get(&partition.topic_id(), partition.index());
        match &previous {
            Some(previous) if previous.generation != partition.generation() => {
                progress.inherit_isr(leadership.term, &[])
            }
            Some(previous) if previous.term != leadership.term => {
                progress.inherit_isr(leadership.term, &previous.in_sync)
            }
            None if partition.offsets().log_end > 0 => progress.inherit_isr(leadership.term, &[]),
            _ => {}
        }
        // A leader may need a lagging replica before it can serve, and that copy must be paced too.
        if !leadership.serving {
            return Recheck::Idle;
        }
        let me = self.metadata.disk();
        let members = partition.raft().members();
        // Until its promotion is committed, a replica does not make up for the loss of another.
        let may_join = |r: &DiskId| {
            !members.changing
                || previous
                    .as_ref()
                    .is_none_or(|claim| claim.in_sync.contains(r))
        };
        let is_in_sync = |r: &DiskId| {
            *r == me || members.is_in_sync(*r) && may_join(r) && !self.detector.disk_is_stalled(*r)
        };
        let claim = Claim {
            generation: partition.generation(),
            term: leadership.term,
            node: self.metadata.node_id(),
            voters: members.voters.iter().copied().collect(),
            in_sync: members.voters.iter().copied().filter(is_in_sync).collect(),
            learners: members.learners.iter().copied().collect(),
            membership_version: members.stable_membership_version(),
        };
        self.leaders
            .claim(partition.topic_id(), partition.index(), claim);
        Recheck::of(&members, |disk| disk != me && self.detector.is_alive(disk))
    }
}

impl Recheck {
    fn of(members: &Members, is_live_peer: impl Fn(DiskId) -> bool) -> Self {
        let voters = || members.voters.iter().copied();
        if members.changing || voters().any(|r| !members.is_caught_up(r) && is_live_peer(r)) {
            Self::Soon
        } else if voters().any(|r| members.lag(r) > 0 && is_live_peer(r)) {
            Self::Periodically
        } else {
            Self::Idle
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_replication::raft::SyncState;

    #[test]
    fn a_partition_is_checked_until_its_live_followers_have_every_entry() {
        let recheck = |matched, state, is_alive: bool| {
            let members = Members {
                voters: [1, 2].into(),
                last_index: 10,
                matched: [(1, 10), (2, matched)].into(),
                sync: [(1, SyncState::CaughtUp), (2, state)].into(),
                ..Members::default()
            };
            Recheck::of(&members, |disk| disk == 2 && is_alive)
        };
        assert_eq!(recheck(10, SyncState::CaughtUp, true), Recheck::Idle);
        assert_eq!(recheck(9, SyncState::CaughtUp, true), Recheck::Periodically);
        assert_eq!(recheck(9, SyncState::Lagging, true), Recheck::Soon);
        assert_eq!(recheck(9, SyncState::OutOfSync, false), Recheck::Idle);
    }
}
