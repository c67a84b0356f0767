//! Which of the due actions start now. Pure.
//!
//! At most one action runs for a partition. One that has failed waits for a backoff, and then comes after all that have
//! not failed since. So however many actions fail forever, every other one gets its turn.

use logd_base::backoff::Backoff;
use logd_proto::Uuid;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Few enough that each action is quick, and enough that they share flushes.
const RUNNING_MAX: usize = 64;

/// Each transfer interrupts its partition's writes, and nothing waits for these. They are due only in rare scans, so they
/// start although `RUNNING_MAX` other actions run.
const PREFERRED_PER_CHECK: usize = 16;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

pub(super) type PartitionKey = (Uuid, i32);

/// Why an action is due, in the order of priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// This broker's disk is slow or full.
    DegradedDisk,
    /// This broker is being drained or decommissioned.
    Drain,
    /// The group's members are not the assigned replicas.
    Members,
    PreferredLeader,
}

pub(super) type ActionId = (PartitionKey, Cause);

#[derive(Debug)]
struct Failure {
    at: Instant,
    retry_at: Instant,
    backoff: Backoff,
}

#[derive(Debug, Default)]
pub(super) struct ActionSchedule {
    running: BTreeMap<PartitionKey, Cause>,
    failures: BTreeMap<ActionId, Failure>,
}

impl ActionSchedule {
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// The cause of the action that runs for `partition`.
    pub fn running(&self, partition: PartitionKey) -> Option<Cause> {
        self.running.get(&partition).copied()
    }

    pub fn may_start(&self, id: ActionId, now: Instant) -> bool {
        let failure = self.failures.get(&id);
        !self.running.contains_key(&id.0) && failure.is_none_or(|failure| now >= failure.retry_at)
    }

    /// Returns the actions that start, and counts them as running until [`Self::finish`].
    pub fn start<A>(&mut self, mut due: Vec<(ActionId, A)>, now: Instant) -> Vec<(ActionId, A)> {
        due.sort_by_cached_key(|(id, _)| (self.failures.get(id).map(|failure| failure.at), id.1));
        let mut preferred = 0;
        due.retain(|&(id @ (partition, cause), _)| {
            let is_preferred = cause == Cause::PreferredLeader;
            let has_capacity = match is_preferred {
                true => preferred < PREFERRED_PER_CHECK,
                false => self.running.len() < RUNNING_MAX,
            };
            let starts = has_capacity && self.may_start(id, now);
            if starts {
                self.running.insert(partition, cause);
                preferred += usize::from(is_preferred);
            }
            starts
        });
        due
    }

    pub fn finish(&mut self, id: ActionId, has_succeeded: bool, now: Instant) {
        let was_running = self.running.remove(&id.0);
        assert_eq!(was_running, Some(id.1), "an action ends twice: {id:?}");
        let earlier = self.failures.remove(&id);
        if !has_succeeded {
            let mut backoff = earlier.map_or(RETRY, |failure| failure.backoff);
            let failure = Failure {
                at: now,
                retry_at: now + backoff.advance(),
                backoff,
            };
            self.failures.insert(id, failure);
        }
    }

    /// Forgets the failures of partitions that this broker no longer leads.
    pub fn retain(&mut self, leads: impl Fn(PartitionKey) -> bool) {
        self.failures.retain(|id, _| leads(id.0));
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::{DegradedDisk, Drain, Members, PreferredLeader};
    use super::*;
    use proptest::prelude::*;

    const TICK: Duration = Duration::from_millis(100);

    fn id(index: i32, cause: Cause) -> ActionId {
        ((Uuid::ZERO, index), cause)
    }

    fn start(
        schedule: &mut ActionSchedule,
        due: impl IntoIterator<Item = ActionId>,
        now: Instant,
    ) -> Vec<ActionId> {
        let started = schedule.start(due.into_iter().map(|id| (id, ())).collect(), now);
        started.into_iter().map(|(id, ())| id).collect()
    }

    #[test]
    fn a_partitions_next_action_runs_while_its_most_urgent_one_backs_off() {
        let (mut schedule, now) = (ActionSchedule::default(), Instant::now());
        let due = [id(0, Members), id(0, Drain)];
        assert_eq!(start(&mut schedule, due, now), [id(0, Drain)]);
        assert_eq!(start(&mut schedule, due, now), []);
        schedule.finish(id(0, Drain), false, now);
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
            schedule.finish(id, false, now);
        }
        let second = start(&mut schedule, due(), now + 50 * TICK);
        assert_eq!(second[..4], Vec::from_iter(due().skip(PREFERRED_PER_CHECK)));
    }

    #[test]
    fn failures_are_forgotten_with_the_leadership() {
        let (mut schedule, now) = (ActionSchedule::default(), Instant::now());
        for id in start(&mut schedule, [id(0, Drain), id(1, Drain)], now) {
            schedule.finish(id, false, now);
        }
        schedule.retain(|(_, index)| index == 1);
        assert_eq!(Vec::from_iter(schedule.failures.keys()), [&id(1, Drain)]);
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
                    let failures = &mut due.get_mut(&id).unwrap().1;
                    let has_succeeded = *failures == Some(0);
                    *failures = failures.map(|left| left.saturating_sub(1));
                    schedule.finish(id, has_succeeded, now + TICK);
                    if has_succeeded {
                        due.remove(&id);
                    }
                }
            }
        }
    }
}
