//! Plans on measured disks: the fill limit, racks, and what cannot move.

use super::spread_tests::{all_lists, create, enlarged};
use super::tests::{carry_out, cluster, clusters, input, plan, racks_of, topic};
use super::*;
use crate::metadata::placement::BrokerSpace;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Gives the partitions these sizes and the brokers this free space. Both lists repeat.
pub(super) fn measured(state: &ClusterState, sizes: &[u64], free: &[u64]) -> PlanInput {
    let (mut space, mut sizes) = (ClusterSpace::default(), sizes.iter().cycle());
    for (node, free) in state.brokers.keys().zip(free.iter().cycle()) {
        space.brokers.insert(
            *node,
            BrokerSpace {
                capacity_bytes: *free,
                used_bytes: 0,
            },
        );
    }
    for topic in state.topics.values() {
        for ((replicas, index), bytes) in topic.partitions.iter().zip(0..).zip(&mut sizes) {
            space.partition_bytes.insert((topic.id, index), *bytes);
            for node in replicas {
                let disk = space.brokers.get_mut(node).unwrap();
                disk.capacity_bytes += bytes;
                disk.used_bytes += bytes;
            }
        }
    }
    PlanInput {
        space: Some(space),
        ..input(state, &|_| true)
    }
}

/// The bytes that each broker receives. Asserts that none of them passes 85 %, even if nothing leaves it first.
pub(super) fn received(input: &PlanInput, moves: &[Move]) -> BTreeMap<i32, u64> {
    let (space, mut received) = (input.space.as_ref().unwrap(), BTreeMap::new());
    for planned in moves {
        for node in planned.added_brokers(&input.state) {
            assert!(input.is_alive(node) && input.state.accepts_replicas(node));
            *received.entry(node).or_default() +=
                space.partition_bytes[&(planned.topic.0, planned.partition)];
        }
    }
    for (node, bytes) in &received {
        let disk = space.brokers[node];
        assert!(
            disk.used_bytes + bytes <= (disk.capacity_bytes * 85).div_ceil(100),
            "{bytes} more on {disk:?}"
        );
    }
    received
}

fn obstacles(input: &PlanInput, node: i32) -> Vec<PlacementObstacle> {
    evacuate(input, node)
        .blocked
        .into_iter()
        .map(|blocked| blocked.obstacle)
        .collect()
}

#[test]
fn disks_that_are_three_quarters_full_cannot_absorb_a_fourth() {
    let mut state = cluster(&[None; 4], Vec::new());
    create(&mut state, 12, 3);
    assert_eq!(obstacles(&measured(&state, &[100], &[900]), 4), []);
    let missing = PlacementObstacle::NoSpace {
        brokers: vec![1, 2, 3],
        missing_bytes: 600,
    };
    assert_eq!(obstacles(&measured(&state, &[100], &[300]), 4), [missing]);
}

#[test]
fn a_replacement_gets_all_replicas_and_a_rebalance_copies_no_more() {
    for racks in [[None; 7], [0, 1, 2, 0, 1, 2, 2].map(Some)] {
        let mut state = cluster(&racks[..6], Vec::new());
        create(&mut state, 36, 3);
        let mut state = enlarged(&state, &racks);
        let input = measured(&state, &[10], &[180, 180, 180, 180, 180, 180, 360]);
        let moves = evacuate(&input, 6).moves;
        assert_eq!(received(&input, &moves), [(7, 180)].into());
        carry_out(&mut state, moves);
        state.brokers.remove(&6);
        assert!(
            plan(&state, &|_| true, 0)
                .iter()
                .all(|m| m.added_brokers(&state).is_empty())
        );
    }
}

#[test]
fn unequal_disks_are_filled_alike() {
    let state = cluster(&[None; 3], vec![topic(1, vec![vec![1]; 8], Some(1))]);
    let input = measured(&state, &[25], &[0, 100, 300]);
    assert_eq!(
        received(&input, &evacuate(&input, 1).moves),
        [(2, 50), (3, 150)].into()
    );
}

#[test]
fn replicas_wait_for_their_rack_unless_their_broker_is_dead() {
    let state = cluster(
        &[0, 1, 2, 0, 2].map(Some),
        vec![topic(1, vec![vec![1, 2, 3]], None)],
    );
    let mut input = measured(&state, &[100], &[1_000, 1_000, 1_000, 1_000, 100]);
    assert_eq!(
        obstacles(&input, 3),
        [PlacementObstacle::NoSpace {
            brokers: vec![5],
            missing_bytes: 100
        }]
    );
    input.dead_brokers.insert(5);
    assert_eq!(
        obstacles(&input, 3),
        [PlacementObstacle::BrokersUnavailable(vec![5])]
    );
    input.dead_brokers.insert(3);
    assert_eq!(
        received(&input, &evacuate(&input, 3).moves),
        [(4, 100)].into()
    );
}

#[test]
fn nothing_moves_without_a_leader_or_a_measurement() {
    let state = cluster(&[None; 2], vec![topic(1, vec![vec![1]], Some(1))]);
    let mut input = measured(&state, &[1], &[1_000]);
    input.space.as_mut().unwrap().partition_bytes.clear();
    assert_eq!(obstacles(&input, 1), [PlacementObstacle::SizeUnknown]);
    input.space.as_mut().unwrap().brokers.remove(&2);
    assert_eq!(
        obstacles(&input, 1),
        [PlacementObstacle::BrokersUnavailable(vec![2])]
    );
    input.space = None;
    input.leaderless.insert((state.topic("t1").unwrap().id, 0));
    assert_eq!(obstacles(&input, 1), [PlacementObstacle::Leaderless]);
    assert_eq!(evacuate(&input, 1).moves, []);
}

#[test]
fn a_rebalance_moves_what_fits_and_names_the_rest() {
    let state = cluster(&[None; 2], vec![topic(1, vec![vec![1]; 8], Some(1))]);
    let input = measured(&state, &[100], &[400]);
    let planned = plan_rebalance(&input, 0);
    assert_eq!(received(&input, &planned.moves), [(2, 300)].into());
    let missing = PlacementObstacle::NoSpace {
        brokers: vec![2],
        missing_bytes: 100,
    };
    assert!(planned.refused.iter().map(|(_, why)| why).eq([&missing]));
}

proptest! {
    #[test]
    fn a_rebalance_fits_and_is_complete_unless_it_says_otherwise(
        (mut state, dead_brokers) in clusters(),
        sizes in vec(1..300u64, 1..9),
        free in vec(0..2_000u64, 1..7),
    ) {
        let input = PlanInput { dead_brokers, ..measured(&state, &sizes, &free) };
        let planned = plan_rebalance(&input, 0);
        received(&input, &planned.moves);
        carry_out(&mut state, planned.moves);
        for (old, new) in all_lists(&input.state).iter().zip(all_lists(&state)) {
            prop_assert!(new.len() >= old.len() && racks_of(&state, &new) >= racks_of(&state, old));
        }
        let next = plan(&state, &|node| input.is_alive(node), 0);
        prop_assert_eq!(next.iter().all(|m| m.added_brokers(&state).is_empty()), planned.refused.is_empty());
    }

    #[test]
    fn an_evacuation_fits_keeps_racks_and_accounts_for_every_replica(
        (mut state, dead_brokers) in clusters(),
        sizes in vec(1..300u64, 1..9),
        free in vec(0..2_000u64, 1..7),
    ) {
        let input = PlanInput { dead_brokers, ..measured(&state, &sizes, &free) };
        let planned = evacuate(&input, 1);
        received(&input, &planned.moves);
        carry_out(&mut state, planned.moves);
        prop_assert_eq!(state.partitions_on(1), planned.blocked.iter().map(|b| b.count).sum::<usize>());
        for (old, new) in all_lists(&input.state).iter().zip(all_lists(&state)) {
            prop_assert!(old.len() == new.len() && old.iter().all(|n| *n == 1 || new.contains(n)));
            let mut possible = [staying_brokers(&state), old.clone()].concat();
            possible.retain(|node| *node != 1);
            let racks = racks_of(&state, old).min(racks_of(&state, &possible));
            prop_assert!(!input.is_alive(1) || racks_of(&state, &new) >= racks, "{old:?} -> {new:?}");
        }
    }
}
