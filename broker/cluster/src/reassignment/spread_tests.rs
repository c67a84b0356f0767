//! How evenly new topics, rebalances and evacuations spread replicas, leaders and successors.

use super::tests::{carry_out, cluster, input, plan, racks_of, topic};
use super::*;
use crate::metadata::command::{Command, TopicId};
use crate::metadata::headroom::Headroom;
use crate::metadata::placement::place;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

type Lists = Vec<Vec<i32>>;

fn add_topic(state: &mut ClusterState, lists: Lists) {
    let (number, replication) = (state.topics.len() as u8 + 1, lists[0].len() as i16);
    let record = topic(number, lists, Some(replication));
    state.apply(Command::CreateTopic(record));
}

pub(super) fn create(state: &mut ClusterState, partitions: usize, replication: usize) {
    let by_count = Headroom::default();
    let lists = place(state, None, partitions, replication, &|_| true, &by_count);
    add_topic(state, lists.unwrap());
}

/// Places a topic as releases up to 748e095 did: by the brokers' totals alone.
fn create_by_totals(state: &mut ClusterState, partitions: usize, replication: usize) {
    let mut lists = all_lists(state);
    let first = lists.len();
    for _ in 0..partitions {
        let mut chosen: Vec<i32> = Vec::new();
        while chosen.len() < replication {
            let free = state.brokers.keys().filter(|n| !chosen.contains(n));
            let best = free.min_by_key(|n| {
                let with = [&chosen[..], &[**n]].concat();
                let led = lists.iter().filter(|l| chosen.is_empty() && l[0] == **n);
                let held = lists.iter().filter(|l| l.contains(n));
                let shares_rack = racks_of(state, &with) == racks_of(state, &chosen);
                (shares_rack, led.count(), held.count())
            });
            chosen.push(*best.unwrap());
        }
        lists.push(chosen);
    }
    add_topic(state, lists.split_off(first));
}

/// The same topics on more brokers.
pub(super) fn enlarged(state: &ClusterState, racks: &[Option<u8>]) -> ClusterState {
    let mut larger = cluster(racks, Vec::new());
    for topic in state.topics.values() {
        add_topic(&mut larger, topic.partitions.clone());
    }
    larger
}

pub(super) fn all_lists(state: &ClusterState) -> Lists {
    let topics = state.topics.values();
    topics.flat_map(|t| t.partitions.clone()).collect()
}

/// Rebalances, checks that a second plan is empty, and returns how many replicas were copied.
fn rebalance(state: &mut ClusterState) -> usize {
    let before = all_lists(state);
    let moves = plan(state, &|_| true, 0);
    carry_out(state, moves);
    assert_eq!(plan(state, &|_| true, 0), []);
    let added = |(old, new): (&Vec<i32>, Vec<i32>)| new.iter().filter(|n| !old.contains(n)).count();
    before.iter().zip(all_lists(state)).map(added).sum()
}

fn per_broker(nodes: &[i32], lists: &Lists, has: impl Fn(&[i32], i32) -> bool) -> Vec<usize> {
    let count = |node: &i32| lists.iter().filter(|list| has(list, *node)).count();
    nodes.iter().map(count).collect()
}

fn replicas(nodes: &[i32], lists: &Lists) -> Vec<usize> {
    per_broker(nodes, lists, |list, node| list.contains(&node))
}

fn leaders(nodes: &[i32], lists: &Lists) -> Vec<usize> {
    per_broker(nodes, lists, |list, node| list[0] == node)
}

fn successors(nodes: &[i32], lists: &Lists, of: i32) -> Vec<usize> {
    per_broker(nodes, lists, |list, node| list.starts_with(&[of, node]))
}

fn gap(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

/// The largest differences between two brokers: in replicas, in leaders, and as successors of a broker in another rack.
fn gaps(state: &ClusterState, lists: &Lists) -> [usize; 3] {
    let nodes: Vec<i32> = state.brokers.keys().copied().collect();
    let successor_gaps = nodes.iter().map(|leader| {
        let mut others = nodes.clone();
        others.retain(|node| racks_of(state, &[*leader, *node]) == 2);
        gap(&successors(&others, lists, *leader))
    });
    [
        gap(&replicas(&nodes, lists)),
        gap(&leaders(&nodes, lists)),
        successor_gaps.max().unwrap_or(0),
    ]
}

#[track_caller]
fn assert_gaps(state: &ClusterState, in_topics: [usize; 3], in_cluster: [usize; 3]) {
    let topics = state.topics.values();
    let topics = topics.map(|topic| (topic.partitions.clone(), in_topics));
    for (lists, limits) in topics.chain([(all_lists(state), in_cluster)]) {
        let gaps = gaps(state, &lists);
        let is_within = gaps.iter().zip(limits).all(|(gap, limit)| *gap <= limit);
        assert!(is_within, "{gaps:?} exceeds {limits:?}: {lists:?}");
    }
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic() {
    let mut state = cluster(&[None; 3], Vec::new());
    create_by_totals(&mut state, 12, 3);
    create_by_totals(&mut state, 48, 3);
    let mut state = enlarged(&state, &[None; 4]);
    assert_eq!(rebalance(&mut state), 45, "a quarter of the replicas");
    assert_gaps(&state, [0, 0, 1], [0, 0, 1]);
}

#[test]
fn a_topic_that_one_broker_leads_is_spread_although_the_totals_are_even() {
    let mut state = cluster(&[None; 3], Vec::new());
    for list in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        add_topic(&mut state, vec![list.to_vec(); 12]);
    }
    assert_eq!(rebalance(&mut state), 0);
    assert_gaps(&state, [0; 3], [0; 3]);
}

#[test]
fn every_survivor_inherits_as_many_leaders_of_a_new_topic() {
    for (brokers, partitions, replication) in [(6, 60, 3), (3, 30, 3), (3, 30, 2), (5, 40, 2)] {
        let mut state = cluster(&vec![None; brokers], Vec::new());
        create(&mut state, partitions, replication);
        assert_gaps(&state, [0; 3], [0; 3]);
        assert_eq!(plan(&state, &|_| true, 0), []);
    }
}

#[test]
fn repeated_lists_are_repaired_by_reordering_where_that_suffices() {
    for replication in [2, 3] {
        let mut state = cluster(&[None; 3], Vec::new());
        create_by_totals(&mut state, 30, replication);
        assert_eq!(gaps(&state, &all_lists(&state)), [0, 0, 10]);
        assert_eq!(rebalance(&mut state), 0);
        assert_gaps(&state, [0; 3], [0; 3]);
    }
}

#[test]
fn brokers_that_share_no_partition_exchange_a_few_replicas() {
    let mut state = cluster(&[None; 6], Vec::new());
    create_by_totals(&mut state, 60, 3);
    assert_eq!(gaps(&state, &all_lists(&state)), [0, 0, 10]);
    let copied = rebalance(&mut state);
    assert!(copied <= 30, "{copied} of 180");
    assert_gaps(&state, [0, 0, 2], [0, 0, 2]);
}

#[test]
fn a_new_topic_is_spread_although_one_broker_is_empty() {
    let mut state = cluster(&[None; 3], Vec::new());
    create(&mut state, 60, 3);
    let mut state = enlarged(&state, &[None; 4]);
    create(&mut state, 12, 3);
    assert_eq!(gaps(&state, &all_lists(&state).split_off(60)), [0; 3]);
}

#[test]
fn no_rack_of_three_holds_a_majority_of_five_replicas() {
    let racks = [0, 0, 0, 1, 1, 2, 2].map(Some);
    let has_majority = |list: &Vec<i32>| [1, 2, 3].iter().all(|node| list.contains(node));
    let mut state = cluster(&racks, Vec::new());
    create(&mut state, 14, 5);
    assert!(!all_lists(&state).iter().any(has_majority));

    add_topic(&mut state, vec![vec![4, 5, 6, 7, 1]; 7]);
    add_topic(&mut state, vec![vec![1, 2, 3, 4, 6]; 7]);
    rebalance(&mut state);
    let lists = all_lists(&state);
    assert!(!lists.iter().any(has_majority), "{lists:?}");
}

#[test]
fn another_planners_moves_keep_their_leaders_and_brokers() {
    let mut state = cluster(&[None; 4], Vec::new());
    add_topic(&mut state, vec![vec![1, 2, 3]; 6]);
    let id = TopicId(state.topic("t1").unwrap().id);
    let moves = (0..4).map(|partition| Move {
        topic: id,
        partition,
        target: Some(vec![4, 2, 3]),
    });
    let moves = spread_successors(&state, moves.collect());
    let mut targets: Lists = moves.into_iter().filter_map(|m| m.target).collect();
    targets.sort();
    assert_eq!(targets, [[4, 2, 3], [4, 2, 3], [4, 3, 2], [4, 3, 2]]);
}

/// Brokers without racks, or in racks of equal size, and a replication factor that needs no rack twice.
fn even_clusters() -> impl Strategy<Value = (Vec<Option<u8>>, usize)> {
    let plain = (2..=9usize).prop_map(|brokers| (vec![None; brokers], brokers));
    let racked = (2..=4u8, 1..=3u8).prop_map(|(racks, size)| {
        let brokers = (0..racks * size).map(|n| Some(n % racks));
        (brokers.collect(), usize::from(racks))
    });
    prop_oneof![plain, racked].prop_flat_map(|(racks, most)| (Just(racks), 1..=most.min(4)))
}

/// The partition counts of a few large topics, or of many small ones.
fn topic_sizes() -> impl Strategy<Value = Vec<usize>> {
    use prop::collection::vec;
    prop_oneof![vec(1..50usize, 1..4), vec(1..4usize, 10..40)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn new_topics_are_spread((racks, replication) in even_clusters(), sizes in topic_sizes()) {
        let mut state = cluster(&racks, Vec::new());
        for partitions in sizes {
            create(&mut state, partitions, replication);
        }
        assert_gaps(&state, [1, 1, 2], [2, 3, 4]);
        prop_assert!(all_lists(&state).iter().all(|l| racks_of(&state, l) == replication));
    }

    #[test]
    fn added_partitions_are_spread_with_the_existing_ones(
        (racks, replication) in even_clusters(),
        additions in prop::collection::vec(1..8usize, 1..8),
    ) {
        let mut state = cluster(&racks, Vec::new());
        create(&mut state, 1, replication);
        for more in additions {
            let (topic, by_count) = (state.topic("t1").unwrap(), Headroom::default());
            let added = place(&state, Some(topic), more, replication, &|_| true, &by_count);
            let (_, first) = state.topics.iter_mut().next().unwrap();
            Arc::make_mut(first).partitions.extend(added.unwrap());
            // Another topic, which makes the totals a poor guide.
            add_topic(&mut state, vec![vec![1]; 5]);
        }
        let gaps = gaps(&state, &state.topic("t1").unwrap().partitions);
        prop_assert!(gaps[0] <= 2 && gaps[1] <= 2 && gaps[2] <= 3, "{gaps:?}");
    }

    #[test]
    fn a_rebalance_repairs_placement_by_totals(
        (racks, replication) in even_clusters(),
        sizes in topic_sizes(),
        new_brokers in 0..3usize,
    ) {
        let old_brokers = racks.len().saturating_sub(new_brokers).max(replication);
        let mut state = cluster(&racks[..old_brokers], Vec::new());
        for partitions in sizes {
            create_by_totals(&mut state, partitions, replication);
        }
        let mut state = enlarged(&state, &racks);
        rebalance(&mut state);
        assert_gaps(&state, [1, 1, 3], [2, 2, 5]);
        prop_assert!(all_lists(&state).iter().all(|l| racks_of(&state, l) == replication));
    }

    #[test]
    fn uneven_racks_come_first_and_each_is_level(
        racks in prop::collection::vec((0..3u8).prop_map(Some), 3..9),
        topics in prop::collection::vec((1..30usize, 1..4usize), 1..5),
    ) {
        let mut state = cluster(&racks, Vec::new());
        let rack_count = racks.iter().collect::<BTreeSet<_>>().len();
        for (partitions, replication) in topics {
            create(&mut state, partitions, replication);
        }
        for is_rebalanced in [false, true] {
            if is_rebalanced {
                rebalance(&mut state);
            }
            for (topic, rack) in state.topics.values().flat_map(|t| racks.iter().map(move |r| (t, r))) {
                let members: Vec<i32> = (1..).zip(&racks).filter(|(_, r)| *r == rack).map(|(n, _)| n).collect();
                prop_assert!(gap(&replicas(&members, &topic.partitions)) <= 1);
                for list in &topic.partitions {
                    prop_assert_eq!(racks_of(&state, list), list.len().min(rack_count));
                }
            }
        }
    }

    #[test]
    fn an_evacuation_spreads_each_topic(
        brokers in 4..9i32,
        replication in 1..4usize,
        sizes in topic_sizes(),
    ) {
        let mut state = cluster(&vec![None; brokers as usize], Vec::new());
        for partitions in sizes {
            create(&mut state, partitions, replication);
        }
        let before = all_lists(&state);
        let moves = evacuate(&input(&state, &|_| true), brokers).moves;
        carry_out(&mut state, moves);
        for (old, new) in before.iter().zip(all_lists(&state)) {
            prop_assert!(old.iter().all(|n| new.contains(n) == (*n != brokers)));
            prop_assert!(old[0] == brokers || old[0] == new[0]);
        }
        state.brokers.remove(&brokers);
        // Each topic comes first, and the other replicas stay, so the totals can drift.
        assert_gaps(&state, [3; 3], [3 + before.len() / 10; 3]);
    }
}
