//! Which of the due actions start now. Pure.
//!
//! At most one action runs for a partition. One that has failed waits for a backoff, and then comes after all that have
//! not failed since. So however many actions fail forever, every other one gets its turn.

use crate::leaders::group_id::PartitionKey;
use crate::leaders::policy::transfer::TransferReason;
use crate::reassignment::voters::Step;
use logd_base::backoff::Backoff;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Few enough that each action is quick, and enough that they share flushes.
const RUNNING_MAX: usize = 64;

/// Each transfer interrupts its partition's writes, and nothing waits for these.
const PREFERRED_PER_CHECK: usize = 16;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Why an action is due, in the order of priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// An operator or the balancer waits for the transfer.
    Requested,
    Shutdown,
    CorruptReplica,
    /// This broker's disk is slow or full.
    DegradedDisk,
    /// This broker is being drained or decommissioned.
    Drain,
    /// The group's members are not the assigned replicas.
    Members,
    PreferredLeader,
}

impl Cause {
    pub fn transfer_reason(self) -> TransferReason {
        match self {
            Self::Requested => TransferReason::Requested,
            Self::Shutdown => TransferReason::Shutdown,
            Self::CorruptReplica => TransferReason::CorruptReplica,
            Self::DegradedDisk => TransferReason::Degraded,
            Self::Drain | Self::Members => TransferReason::Reassignment,
            Self::PreferredLeader => TransferReason::PreferredLeader,
        }
    }

    /// Each pool runs up to [`RUNNING_MAX`] actions, and is named after one of its causes. A shutdown and a request cannot
    /// wait for earlier actions, and preferred leaders are due only in rare scans.
    fn pool(self) -> Self {
        match self {
            Self::Requested | Self::Shutdown | Self::PreferredLeader => self,
            _ => Self::Members,
        }
    }
}

pub(super) type ActionId = (PartitionKey, Cause);

#[derive(Debug)]
pub(super) struct Action<R> {
    pub id: ActionId,
    pub step: Step,
    pub replica: R,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    Failed,
    /// A transfer has waited in vain for this peer.
    PeerNotReady(DiskId),
}

struct Failure {
    at: Instant,
    retry_at: Instant,
    backoff: Backoff,
}

pub(super) struct ActionSchedule<R> {
    running: BTreeMap<PartitionKey, Cause>,
    /// By pool: how many actions run, and those that wait.
    pools: BTreeMap<Cause, (usize, VecDeque<Action<R>>)>,
    failures: BTreeMap<ActionId, Failure>,
    /// When each peer was last not ready.
    unready: BTreeMap<DiskId, Instant>,
}

impl<R> Default for ActionSchedule<R> {
    fn default() -> Self {
        Self {
            running: BTreeMap::new(),
            pools: BTreeMap::new(),
            failures: BTreeMap::new(),
            unready: BTreeMap::new(),
        }
    }
}

impl<R> ActionSchedule<R> {
    /// The cause of the action that runs for `partition`.
    pub fn running(&self, partition: PartitionKey) -> Option<Cause> {
        self.running.get(&partition).copied()
    }

    pub fn may_start(&self, id: ActionId, now: Instant) -> bool {
        let failure = self.failures.get(&id);
        !self.running.contains_key(&id.0) && failure.is_none_or(|failure| now >= failure.retry_at)
    }

    /// Replaces the actions that wait. Of each partition, only the first in line is kept.
    pub fn set_due(&mut self, mut due: Vec<Action<R>>, now: Instant) {
        if due.is_empty() && self.running.is_empty() {
            self.unready.clear();
        }
        due.retain(|action| self.may_start(action.id, now));
        due.sort_by_cached_key(|action| {
            let failed_at = self.failures.get(&action.id).map(|failure| failure.at);
            // Otherwise each partition of a stuck peer would use up a timeout, before those that can move.
            let unready_at = match &action.step {
                Step::TransferLeadership(to) => to.iter().map(|d| self.unready.get(d)).min(),
                _ => None,
            };
            (
                failed_at.max(unready_at.flatten().copied()),
                failed_at,
                action.id.1,
            )
        });
        self.pools
            .values_mut()
            .for_each(|(_, waiting)| waiting.clear());
        let mut partitions = BTreeSet::new();
        for action in due.into_iter().filter(|a| partitions.insert(a.id.0)) {
            let (_, waiting) = self.pools.entry(action.id.1.pool()).or_default();
            if action.id.1 != Cause::PreferredLeader || waiting.len() < PREFERRED_PER_CHECK {
                waiting.push_back(action);
            }
        }
    }

    /// Returns the actions that start, and counts them as running until [`Self::finish`].
    pub fn start(&mut self) -> Vec<Action<R>> {
        let mut started = Vec::new();
        for (running, waiting) in self.pools.values_mut() {
            while let Some(action) = waiting.pop_front_if(|_| *running < RUNNING_MAX) {
                let earlier = self.running.insert(action.id.0, action.id.1);
                assert_eq!(
                    earlier, None,
                    "a partition runs one action: {:?}",
                    action.id
                );
                *running += 1;
                started.push(action);
            }
        }
        started
    }

    /// Counts a requested transfer as running, unless its partition has an action. Its caller limits their number.
    pub fn start_requested(&mut self, partition: PartitionKey) -> bool {
        if self.running.contains_key(&partition) {
            return false;
        }
        self.pools.entry(Cause::Requested).or_default().0 += 1;
        self.running.insert(partition, Cause::Requested);
        for (_, waiting) in self.pools.values_mut() {
            waiting.retain(|action| action.id.0 != partition);
        }
        true
    }

    pub fn finish(&mut self, id: ActionId, outcome: Outcome, now: Instant) {
        let was_running = self.running.remove(&id.0);
        assert_eq!(was_running, Some(id.1), "an action ends twice: {id:?}");
        let (running, waiting) = self.pools.entry(id.1.pool()).or_default();
        *running -= 1;
        if let Outcome::PeerNotReady(peer) = outcome {
            // The next round puts them in a new order.
            waiting.clear();
            self.unready.insert(peer, now);
        }
        let earlier = self.failures.remove(&id);
        if outcome != Outcome::Done {
            let mut backoff = earlier.map_or(RETRY, |failure| failure.backoff);
            let (at, retry_at) = (now, now + backoff.advance());
            self.failures.insert(
                id,
                Failure {
                    at,
                    retry_at,
                    backoff,
                },
            );
        }
    }

    /// Forgets the failures of partitions that this broker no longer leads.
    pub fn retain_failures(&mut self, leads: impl Fn(PartitionKey) -> bool) {
        self.failures.retain(|id, _| leads(id.0));
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::{DegradedDisk, Drain, Members, PreferredLeader, Shutdown};
    use super::*;
    use logd_proto::Uuid;
    use proptest::prelude::*;

    const TICK: Duration = Duration::from_millis(100);

    fn id(index: i32, cause: Cause) -> ActionId {
        ((Uuid::ZERO, index), cause)
    }

    /// Each hundred partitions can be transferred to another peer.
    fn peer_of(id: ActionId) -> DiskId {
        id.0.1 as DiskId / 100
    }

    fn start(
        schedule: &mut ActionSchedule<()>,
        due: impl IntoIterator<Item = ActionId>,
        now: Instant,
    ) -> Vec<ActionId> {
        let action = |id| Action {
            id,
            step: Step::TransferLeadership(vec![peer_of(id)]),
            replica: (),
        };
        schedule.set_due(due.into_iter().map(action).collect(), now);
        schedule.start().iter().map(|action| action.id).collect()
    }

    #[test]
    fn a_partitions_next_action_runs_while_its_most_urgent_one_backs_off() {
        let (mut schedule, now) = (ActionSchedule::default(), Instant::now());
        let due = [id(0, Members), id(0, Drain)];
        assert_eq!(start(&mut schedule, due, now), [id(0, Drain)]);
        assert_eq!(start(&mut schedule, due, now), []);
        assert!(!schedule.start_requested(due[0].0));
        schedule.finish(id(0, Drain), Outcome::Failed, now);
        assert_eq!(start(&mut schedule, [id(0, Drain)], now), []);
        assert_eq!(start(&mut schedule, due, now + TICK), [id(0, Members)]);
    }

    #[test]
    fn preferred_leaders_that_keep_failing_do_not_keep_the_others_out() {
        let (mut schedule, now) = (ActionSchedule::default(), Instant::now());
        let due = || (0..20).map(|index| id(index, PreferredLeader));
        let first = start(&mut schedule, due(), now);
        assert_eq!(first, Vec::from_iter(due().take(PREFERRED_PER_CHECK)));
        for id in first {
            schedule.finish(id, Outcome::Failed, now);
        }
        let second = start(&mut schedule, due(), now + 50 * TICK);
        assert_eq!(second[..4], Vec::from_iter(due().skip(PREFERRED_PER_CHECK)));
    }

    #[test]
    fn a_shutdown_waits_neither_for_other_actions_nor_twice_for_one_peer() {
        let (mut schedule, now) = (ActionSchedule::default(), Instant::now());
        start(&mut schedule, (200..300).map(|i| id(i, Members)), now);
        let due = || (0..200).map(|index| id(index, Shutdown));
        for id in start(&mut schedule, due(), now) {
            schedule.finish(id, Outcome::PeerNotReady(0), now);
        }
        let second = start(&mut schedule, due(), now + TICK);
        assert_eq!(second, Vec::from_iter(due().skip(100).take(RUNNING_MAX)));
        schedule.finish(second[0], Outcome::Done, now + TICK);
        assert_eq!(schedule.start()[0].id, id(164, Shutdown));
    }

    /// An action's duration in ticks, and how often it fails before it succeeds. `None` is forever.
    fn actions() -> impl Strategy<Value = BTreeMap<ActionId, (u32, Option<u32>)>> {
        let cause = prop::sample::select(vec![DegradedDisk, Drain, Members, PreferredLeader]);
        let ids = (0..150, cause).prop_map(|(index, cause)| id(index, cause));
        prop::collection::btree_map(ids, (1..20u32, prop::option::of(0..3u32)), 0..300)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn however_many_actions_fail_forever_every_other_one_succeeds(mut due in actions()) {
            let (mut schedule, began) = (ActionSchedule::default(), Instant::now());
            let mut running: BTreeMap<ActionId, u32> = BTreeMap::new();
            let mut tick = 0;
            while due.values().any(|(_, failures)| failures.is_some()) {
                prop_assert!(tick < 1_000, "these starve: {due:?}");
                let now = began + tick * TICK;
                for id in start(&mut schedule, due.keys().copied(), now) {
                    prop_assert!(running.keys().all(|other| other.0 != id.0));
                    running.insert(id, tick + due[&id].0);
                }
                let limited = running.keys().filter(|id| id.1 != PreferredLeader);
                prop_assert!(limited.count() <= RUNNING_MAX);
                tick += 1;
                for (id, _) in running.extract_if(.., |_, end| *end == tick) {
                    let (duration, failures) = due.get_mut(&id).unwrap();
                    let outcome = match *failures {
                        Some(0) => Outcome::Done,
                        _ if *duration > 10 => Outcome::PeerNotReady(peer_of(id)),
                        _ => Outcome::Failed,
                    };
                    *failures = failures.map(|left| left.saturating_sub(1));
                    schedule.finish(id, outcome, now + TICK);
                    if outcome == Outcome::Done {
                        due.remove(&id);
                    }
                }
            }
        }
    }
}
