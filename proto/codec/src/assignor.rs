//! Partition assignors, for the group coordinator and for the leader of a classic group.
//!
//! Members are identified by their index, and topics by any ordered `T`: an id or a name.

#![allow(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    reason = "indexes and counts are positions in the caller's lists, not input from a peer"
)]

use std::collections::{BTreeMap, BTreeSet};

type PartitionId<T> = (T, i32);
type Partitions<T> = BTreeSet<PartitionId<T>>;

/// Equal subscriptions are balanced after one pass. Overlapping ones improve with each.
const BALANCING_PASSES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Balances the number of partitions, and moves as few as it can.
    Uniform,
    /// Splits each topic into ranges, so that topics of equal size are co-partitioned.
    Range,
}

/// The topics that have the same subscribers, with their numbers of partitions.
#[derive(Debug)]
pub struct TopicPool<T> {
    pub topics: Vec<(T, i32)>,
    pub members: BTreeSet<usize>,
}

impl<T: Copy> TopicPool<T> {
    fn partitions(&self) -> impl Iterator<Item = PartitionId<T>> {
        self.topics
            .iter()
            .flat_map(|&(topic, count)| (0..count).map(move |index| (topic, index)))
    }
}

impl Assignor {
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range]
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }

    /// The assignor that most members ask for; `uniform` on a tie.
    pub fn elect<'a>(votes: impl Iterator<Item = &'a str> + Clone) -> Self {
        let count = |assignor: Self| {
            votes
                .clone()
                .filter(|name| *name == assignor.name())
                .count()
        };
        match count(Self::Range) > count(Self::Uniform) {
            true => Self::Range,
            false => Self::Uniform,
        }
    }

    /// `previous` has one entry per member. The entries may overlap, and may have partitions that no longer exist.
    ///
    /// # Panics
    /// If a pool names a member that `previous` lacks.
    pub fn assign<T: Copy + Ord>(
        self,
        pools: &[TopicPool<T>],
        previous: &[&Partitions<T>],
    ) -> Vec<Partitions<T>> {
        match self {
            Self::Uniform => uniform(pools, previous),
            Self::Range => range(pools, previous.len()),
        }
    }
}

fn range<T: Copy + Ord>(pools: &[TopicPool<T>], members: usize) -> Vec<Partitions<T>> {
    let mut targets = vec![Partitions::new(); members];
    for pool in pools {
        for &(topic, count) in &pool.topics {
            let mut partitions = (0..count).map(|index| (topic, index));
            for (position, member) in pool.members.iter().enumerate().take(partitions.len()) {
                let size = partitions.len().div_ceil(pool.members.len() - position);
                targets[*member].extend(partitions.by_ref().take(size));
            }
        }
    }
    targets
}

fn uniform<T: Copy + Ord>(
    pools: &[TopicPool<T>],
    previous: &[&Partitions<T>],
) -> Vec<Partitions<T>> {
    let owners = previous.iter().enumerate();
    let owners = owners
        .flat_map(|(member, target)| target.iter().map(move |p| (*p, member)))
        .collect();
    let mut loads = vec![0; previous.len()];
    let mut pools: Vec<_> = pools
        .iter()
        .map(|pool| PoolAssignment::retain(pool, &owners, &mut loads))
        .collect();
    // Topics with few subscribers leave the least choice, so they are placed first.
    pools.sort_by_key(|pool| pool.assigned.len());
    pools
        .iter_mut()
        .for_each(|pool| pool.place_unassigned(&mut loads));
    for _ in 0..BALANCING_PASSES_MAX {
        if pools
            .iter_mut()
            .map(|pool| pool.balance(&mut loads))
            .sum::<usize>()
            == 0
        {
            break;
        }
    }
    let mut targets = vec![Partitions::new(); previous.len()];
    for (member, partitions) in pools.into_iter().flat_map(|pool| pool.assigned) {
        targets[member].extend(partitions);
    }
    targets
}

/// The uniform assignor's state for one pool. A member's load is its number of partitions in all pools.
struct PoolAssignment<T> {
    /// Has an entry for each subscriber. The last partition of a list moves first.
    assigned: BTreeMap<usize, Vec<PartitionId<T>>>,
    unassigned: Vec<PartitionId<T>>,
}

impl<T: Copy + Ord> PoolAssignment<T> {
    fn retain(
        pool: &TopicPool<T>,
        owners: &BTreeMap<PartitionId<T>, usize>,
        loads: &mut [usize],
    ) -> Self {
        let mut assigned: BTreeMap<_, _> = pool
            .members
            .iter()
            .map(|member| (*member, Vec::new()))
            .collect();
        let mut unassigned = Vec::new();
        for partition in pool.partitions() {
            let list = owners
                .get(&partition)
                .and_then(|owner| assigned.get_mut(owner));
            list.unwrap_or(&mut unassigned).push(partition);
        }
        for (member, partitions) in &mut assigned {
            loads[*member] += partitions.len();
            // A new member then gets part of each topic, not all of one.
            partitions.sort_by_key(|&(topic, index)| (index, topic));
        }
        Self {
            assigned,
            unassigned,
        }
    }

    fn by_load(&self, loads: &[usize]) -> BTreeSet<(usize, usize)> {
        self.assigned
            .keys()
            .map(|member| (loads[*member], *member))
            .collect()
    }

    fn give_to_least_loaded(
        &mut self,
        partition: PartitionId<T>,
        by_load: &mut BTreeSet<(usize, usize)>,
        loads: &mut [usize],
    ) {
        if let Some((load, member)) = by_load.pop_first() {
            self.assigned.entry(member).or_default().push(partition);
            loads[member] = load + 1;
            by_load.insert((load + 1, member));
        }
    }

    fn place_unassigned(&mut self, loads: &mut [usize]) {
        let mut by_load = self.by_load(loads);
        for partition in std::mem::take(&mut self.unassigned) {
            self.give_to_least_loaded(partition, &mut by_load, loads);
        }
    }

    /// Returns the number of partitions moved.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let (mut by_load, mut moved) = (self.by_load(loads), 0);
        while let Some((most, member)) = by_load.pop_last()
            && by_load.first().is_some_and(|(least, _)| most > least + 1)
        {
            if let Some(partition) = self.assigned.get_mut(&member).and_then(Vec::pop) {
                self.give_to_least_loaded(partition, &mut by_load, loads);
                loads[member] = most - 1;
                by_load.insert((most - 1, member));
                moved += 1;
            }
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::{Assignor, range};
    use crate::Uuid;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    type Partitions = super::Partitions<Uuid>;
    type TopicPool = super::TopicPool<Uuid>;

    const MEMBERS: usize = 7;

    fn topic(number: usize) -> Uuid {
        Uuid::from_bytes([number as u8; 16])
    }

    fn assign(assignor: Assignor, pools: &[TopicPool], previous: &[Partitions]) -> Vec<Partitions> {
        assignor.assign(pools, &previous.iter().collect::<Vec<_>>())
    }

    fn shared(sizes: &[i32], members: usize) -> [TopicPool; 1] {
        let topics = sizes
            .iter()
            .enumerate()
            .map(|(number, size)| (topic(number), *size));
        [TopicPool {
            topics: topics.collect(),
            members: (0..members).collect(),
        }]
    }

    proptest! {
        #[test]
        fn each_partition_goes_to_one_subscriber_and_the_result_is_stable(
            topics in vec((1..30, btree_set(0..MEMBERS, 1..=MEMBERS)), 0..6),
            previous in vec(btree_set(((0..7usize).prop_map(topic), 0..35), 0..40), MEMBERS),
        ) {
            let pools: Vec<_> = (0..)
                .zip(topics)
                .map(|(n, (size, members))| TopicPool { topics: vec![(topic(n), size)], members })
                .collect();
            for assignor in [Assignor::Uniform, Assignor::Range] {
                let targets = assign(assignor, &pools, &previous);
                let total = pools.iter().flat_map(TopicPool::partitions).count();
                prop_assert_eq!(targets.iter().flatten().count(), total);
                for pool in &pools {
                    let subscribers = pool.members.iter().map(|member| &targets[*member]);
                    let least = subscribers.clone().map(Partitions::len).min().unwrap();
                    for partition in pool.partitions() {
                        let owner = subscribers.clone().find(|t| t.contains(&partition)).unwrap();
                        prop_assert!(assignor == Assignor::Range || owner.len() <= least + 1);
                    }
                }
                prop_assert_eq!(assign(assignor, &pools, &targets), targets);
            }
        }

        #[test]
        fn uniform_moves_only_the_share_of_the_member_that_joins_or_leaves(
            sizes in vec(1..40, 1..5),
            members in 1..12usize,
        ) {
            let (fewer, more) = (shared(&sizes, members), shared(&sizes, members + 1));
            let before = assign(Assignor::Uniform, &fewer, &vec![Partitions::new(); members + 1]);
            let joined = assign(Assignor::Uniform, &more, &before);
            let left = assign(Assignor::Uniform, &fewer, &joined);
            prop_assert_eq!(joined[members].len(), more[0].partitions().count() / (members + 1));
            for member in 0..members {
                prop_assert!(joined[member].is_subset(&before[member]));
                prop_assert!(joined[member].is_subset(&left[member]));
            }
        }
    }

    #[test]
    fn range_co_partitions_topics() {
        let expected = [0..3, 3..5, 5..7].map(|range| {
            range
                .flat_map(|i| [(topic(0), i), (topic(1), i)])
                .collect::<Partitions>()
        });
        assert_eq!(range(&shared(&[7, 7], 3), 3), expected);
    }
}
