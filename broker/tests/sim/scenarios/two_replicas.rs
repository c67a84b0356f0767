//! Two data brokers and a witness, with topics that continue on a single copy. Besides the usual faults, brokers fail
//! just when a failover is granted or a learner is promoted. In the end both replicas vote and can take over.

use crate::harness::failovers::DATA_DISKS;
use crate::harness::faults::Fault;
use crate::harness::injected_bugs::rewrite_metadata;
use crate::harness::seeds::{assert_reproducible, run_until_covered};
use crate::harness::topics::TOPIC;
use crate::harness::world::World;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc, GroupMessage};
use std::collections::BTreeSet;

fn pair(seed: u64) -> World {
    let mut world = World::new(seed);
    world.use_two_replicas();
    world
}

fn wait(world: &mut World, is_done: impl Fn(&World) -> bool) {
    world
        .step_until("the next state", is_done)
        .expect("no violation");
}

/// Two paired replicas without faults.
fn idle_pair() -> World {
    let mut world = pair(1);
    world.is_fault_free = true;
    world.begin().expect("three brokers");
    wait(&mut world, |world| world.missing_redundancy().is_none());
    world
}

#[test]
fn good_pairs_of_replicas_fail_over_and_lose_nothing() {
    run_until_covered(1, &|seed| {
        let mut world = pair(seed);
        world.run().map_err(|why| world.trace.explain(&why))?;
        let counts = world.counts();
        Ok(vec![
            ("failovers to the first replica", counts.failovers[0]),
            ("failovers to the second replica", counts.failovers[1]),
            ("batches acknowledged by one replica", counts.acked_alone),
        ])
    });
}

/// Isolates broker 1 until broker 0 has acknowledged batches alone, and then broker 0.
fn isolate_in_turn(world: &mut World) -> Result<(), String> {
    (world.is_fault_free, world.has_scripted_faults) = (false, true);
    world.inject_for(Fault::Isolate { broker: 1 }, 0);
    wait(world, |world| {
        world.now.is_multiple_of(100) && world.counts().acked_alone > 10
    });
    world.net.heal();
    world.inject_for(Fault::Isolate { broker: 0 }, 0);
    world.advance(10_000)
}

#[test]
fn the_same_seed_gives_the_same_failovers() {
    assert_reproducible(1, &|_| {
        let mut world = idle_pair();
        world.trace.is_detailed = true;
        isolate_in_turn(&mut world).unwrap();
        world.trace.text
    });
}

#[test]
fn a_controller_that_grants_both_requests_is_detected() {
    let mut world = idle_pair();
    world.invariants.allow_diverging_metadata();
    // Broker 1 takes its partner's request for a stranger's, and so grants its own.
    world.net.rewrite = Some(Box::new(|to, body| {
        if to == 1 {
            rewrite_metadata(body, r#""disk":1,"#, r#""disk":9,"#);
        }
    }));
    let why = isolate_in_turn(&mut world).unwrap_err();
    assert!(
        why.contains("was acknowledged") || why.contains("an offset holds one record"),
        "{why}"
    );
}

/// The candidate would append an entry of a later term than the failover's, and so qualify for a failover of its own.
#[test]
fn a_vote_request_that_a_fence_overtakes_elects_nobody() {
    let mut world = idle_pair();
    let replica = |broker: usize| world.brokers[broker].partition(0).expect("a replica");
    let follower = usize::from(replica(0).leadership().serving);
    let replica = replica(follower);
    let (term, index) = replica.election_state().last;
    let request = rpc::VoteRequest {
        vote: Some(rpc::Vote {
            term: term + 2,
            voted_for: DATA_DISKS[1 - follower],
            committed: false,
        }),
        last: Some(rpc::LogId { term, index }),
        ..rpc::VoteRequest::default()
    };
    let process = world.brokers[follower].process.as_ref().expect("a broker");
    let exchange = process
        .state
        .member()
        .expect("a member")
        .links
        .router
        .clone();
    let answer = process.runtime.spawn(async move {
        let overtaken = exchange.deliver(GroupMessage {
            topic_id: TOPIC.to_vec().into(),
            to: DATA_DISKS[follower],
            kind: Some(Kind::Vote(request)),
            ..GroupMessage::default()
        });
        replica.raft().fence().await.expect("a fence");
        overtaken.await
    });
    wait(&mut world, |_| answer.is_finished());
    let process = world.brokers[follower].process.as_ref().expect("a broker");
    let answer = process.runtime.block_on(answer).expect("an answer");
    assert!(
        matches!(&answer, Kind::Refused(why) if why.contains("fenced")),
        "{answer:?}"
    );
}

#[test]
fn a_promotion_completes_after_its_leader_restarts_in_joint_consensus() {
    let mut world = idle_pair();
    let voter_sets = |world: &World, broker: usize| {
        let replica = world.brokers[broker].partition(0);
        replica.map_or_else(Vec::new, |replica| replica.raft().voter_sets())
    };
    world.brokers[1].paused_until = u64::MAX;
    wait(&mut world, |world| {
        voter_sets(world, 0) == [BTreeSet::from([DATA_DISKS[0]])]
    });
    world.brokers[1].paused_until = 0;
    wait(&mut world, |world| voter_sets(world, 1).len() == 2);
    // Lets the leader sync the joint membership, while the partner's answer is outstanding.
    let synced_at = world.now + 50;
    world.brokers[1].paused_until = synced_at + 1;
    wait(&mut world, |world| world.now == synced_at);
    assert_eq!(voter_sets(&world, 0).len(), 2);
    world.inject(Fault::Kill { broker: 0 });
    wait(&mut world, |world| world.missing_redundancy().is_none());
}
