//! Network partitions between brokers, and what happens to leaders when they heal.

use crate::harness::BROKERS;
use crate::harness::seeds::{each_seed, seeds};
use crate::harness::topics::PARTITIONS;
use crate::harness::world::World;

/// A healthy cluster without random faults.
fn start(seed: u64) -> World {
    let mut world = World::new(seed);
    world.is_fault_free = true;
    world.begin().expect("three brokers start");
    advance(&mut world, 2_500);
    world
}

fn advance(world: &mut World, ms: u64) {
    for _ in 0..ms {
        world.step().expect("the invariants hold");
    }
}

/// The term and broker of the partition's newest serving leader.
fn leader(world: &World, partition: u32) -> Option<(u64, usize)> {
    let serving = (0..BROKERS).filter_map(|broker| {
        let leadership = world.brokers[broker].partition(partition)?.leadership();
        leadership.serving.then_some((leadership.term, broker))
    });
    serving.max()
}

fn leaders(world: &World) -> Vec<(u64, usize)> {
    let leaders = (0..PARTITIONS).map(|partition| leader(world, partition).expect("a leader"));
    leaders.collect()
}

/// Drops the traffic of each `(from, to)` for some seconds, restores it, and compares the leaders.
fn assert_leaders_survive(cuts: &[(usize, usize)], restarted: Option<usize>) {
    each_seed(seeds(1), |seed| {
        let mut world = start(seed);
        for (from, to) in cuts {
            world.net.cut[*from][*to] = true;
        }
        if let Some(broker) = restarted {
            world.kill(broker);
            world.restart(broker).expect("the disk opens");
        }
        advance(&mut world, 4_000 + (seed + 1) % 3 * 1_000);
        let before = leaders(&world);
        world.net.heal();
        advance(&mut world, 7_000);
        assert_eq!(leaders(&world), before, "seed {seed}, cuts {cuts:?}");
        for (partition, (term, _)) in (0..).zip(before) {
            for broker in &world.brokers {
                let replica = broker.partition(partition).expect("an open replica");
                assert_eq!(replica.leadership().term, term, "seed {seed}");
            }
        }
    });
}

const ISOLATE_BROKER_0: [(usize, usize); 4] = [(0, 1), (0, 2), (1, 0), (2, 0)];

#[test]
fn an_isolated_broker_deposes_no_leader_when_it_returns() {
    assert_leaders_survive(&ISOLATE_BROKER_0, None);
}

#[test]
fn a_broker_that_restarted_in_isolation_deposes_no_leader() {
    assert_leaders_survive(&ISOLATE_BROKER_0, Some(0));
}

#[test]
fn a_partial_partition_deposes_no_leader_when_it_heals() {
    assert_leaders_survive(&[(0, 1), (0, 2)], None);
    assert_leaders_survive(&[(0, 1), (1, 0)], None);
}

/// A peer that returns with a higher term deposes the leader.
#[test]
fn a_leader_deposed_by_a_higher_term_is_replaced_within_a_second() {
    each_seed(seeds(2), |seed| {
        let mut world = start(seed);
        for (from, to) in ISOLATE_BROKER_0 {
            world.net.cut[from][to] = true;
        }
        advance(&mut world, 4_000);
        let (term, _) = leader(&world, 1).expect("a leader");
        let replica = world.brokers[0].partition(1).expect("an open replica");
        let process = world.brokers[0].process.as_ref().expect("a running broker");
        process
            .runtime
            .spawn(async move { replica.raft().campaign().await });
        advance(&mut world, 500);
        world.net.heal();
        let mut leaderless_ms = 0;
        let replaced = (0..20_000).any(|_| {
            advance(&mut world, 1);
            let now = leader(&world, 1);
            leaderless_ms += u64::from(now.is_none());
            now.is_some_and(|(new_term, _)| new_term > term)
        });
        assert!(replaced, "seed {seed}");
        assert!(leaderless_ms < 1_000, "seed {seed}: {leaderless_ms} ms");
    });
}
