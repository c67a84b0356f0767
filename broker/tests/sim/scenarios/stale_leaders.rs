//! Brokers learn who leads a partition, and which of its replicas are in sync, although links or replicas fail.

use super::stale_metadata::{LINKS, break_links, cluster};
use crate::harness::BROKERS;
use crate::harness::seeds::each_seed;
use crate::harness::world::World;
use logd::cluster::Claim;
use logd_proto::Uuid;

/// No broker has replicas of it, so only the test makes its claims. Broker `n` leads partition `n`.
const TOPIC: Uuid = Uuid::from_bytes([200; 16]);

fn claim_everywhere(world: &World, in_sync: &[u64]) {
    for broker in &world.brokers {
        let (cluster, _runtime) = (
            &broker.member().expect("it runs").cluster,
            broker.enter_runtime(),
        );
        let claim = Claim {
            generation: 0,
            term: 1,
            node: cluster.node_id(),
            voters: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
            learners: Vec::new(),
            membership_version: 1,
        };
        cluster.leaders.claim(TOPIC, broker.number as i32, claim);
    }
}

/// The links fail just before every ISR shrinks, within its term.
fn run(broken: u64) -> Result<(), String> {
    let mut world = cluster()?;
    claim_everywhere(&world, &[1, 2, 3]);
    world.advance(500)?;
    break_links(&mut world, broken);
    claim_everywhere(&world, &[1, 2]);
    world.advance(5_000)?;
    for (broker, leader) in LINKS {
        let calls = |from: usize, to: usize| !world.net.cannot_call[from][to];
        let third = (0..BROKERS).sum::<usize>() - broker - leader;
        let has_route = calls(broker, leader)
            || calls(leader, broker)
            || calls(broker, third) && calls(third, broker) && calls(third, leader);
        let cluster = &world.brokers[broker].member().expect("it runs").cluster;
        let _runtime = world.brokers[broker].enter_runtime();
        let known = cluster.leaders.get(&TOPIC, leader as i32).expect("a claim");
        let is_used = cluster
            .leadership
            .live_claim(&TOPIC, leader as i32)
            .is_some();
        if known.in_sync != [1, 2] && (has_route || is_used) {
            let why = format!("broker {broker} has {known:?} of broker {leader}");
            return Err(world.trace.explain(&why));
        }
    }
    Ok(())
}

#[test]
fn within_five_seconds_a_broker_has_a_leaders_claim_or_does_not_use_the_old_one() {
    for (broken, outcome) in each_seed(0..1 << LINKS.len(), run) {
        outcome.unwrap_or_else(|why| panic!("links {broken:06b}: {why}"));
    }
}

#[test]
fn a_leader_that_cannot_reopen_its_replica_is_replaced() -> Result<(), String> {
    let mut world = World::new(1);
    (world.is_fault_free, world.is_unobserved) = (true, true);
    world.begin()?;
    world.advance(3_000)?;
    let leader = |world: &World| {
        (0..BROKERS).find(|b| {
            world.brokers[*b]
                .partition(0)
                .is_some_and(|p| p.leadership().serving)
        })
    };
    let first = leader(&world).expect("a leader");
    let replica = world.brokers[first].partition(0).expect("its replica");
    world.call(first, |member| async move {
        let (topic, index) = (replica.topic_id(), replica.index());
        member.registry.remove(&topic, index);
        replica.raft().close().await;
        member.registry.fail(topic, index, "it is corrupt".into());
    })?;
    world.step_until("another leader", |world| {
        leader(world).is_some_and(|b| b != first)
    })?;
    assert!(world.brokers[first].partition(0).is_none());
    Ok(())
}
