//! A leader that was cut off and replaced, and does not know it yet.

use crate::harness::faults::Fault;
use crate::harness::requests::{Request, Response};
use crate::harness::rng::Rng;
use crate::harness::services::{Catalog, ServiceCall};
use crate::harness::world::World;
use crate::harness::{BROKERS, TIMEOUT_MS};
use crate::scenarios::transactions::{TransactionalProducer, batch};
use logd::consumer_groups::OFFSETS_TOPIC;
use std::sync::Arc;

/// Who leads the first partition, in a later term than this.
fn leader_after(world: &World, term: i32) -> Option<(usize, i32)> {
    let leads = |broker: usize| {
        let leadership = world.brokers[broker].partition(0)?.leadership();
        (leadership.serving && leadership.epoch > term).then_some((broker, leadership.epoch))
    };
    (0..BROKERS).find_map(leads)
}

fn next_leader(world: &mut World, term: i32) -> (usize, i32) {
    for _ in 0..TIMEOUT_MS {
        world.step().expect("nothing is promised");
        if let Some(found) = leader_after(world, term) {
            return found;
        }
    }
    panic!("nobody leads");
}

/// A leader that is cut off, and another one in its place.
struct Replaced {
    old: usize,
    term: i32,
    new: usize,
    cut_off: Fault,
}

fn three_brokers(seed: u64) -> World {
    let mut world = World::new(seed);
    (world.is_unobserved, world.is_fault_free) = (true, true);
    // The first partition also serves as the offsets topic.
    let catalog =
        Arc::new(Catalog::default().with_topic(OFFSETS_TOPIC, crate::harness::topics::TOPIC, 1));
    world.use_services(&catalog);
    world.begin().expect("three brokers");
    world
}

/// `None` if it is heard again before the others have elected one.
fn replace_leader(world: &mut World) -> Option<Replaced> {
    let (old, term) = next_leader(world, -1);
    let cut_off = Fault::Isolate { broker: old };
    world.inject(cut_off);
    while world.cut_off_since[old].is_some() {
        world.step().expect("nothing is promised");
        if let Some((new, _)) = leader_after(world, term) {
            return Some(Replaced {
                old,
                term,
                new,
                cut_off,
            });
        }
    }
    None
}

/// The old leader is heard again, and asked the same until it steps down. What it has answered.
fn ask_old_leader(world: &mut World, of: &Replaced, ask: &Request) -> Vec<Response> {
    world.end_fault(of.cut_off);
    for _ in 0..2_000 {
        world.send(0, of.old, ask.clone());
        world.step().expect("nothing is promised");
        let leadership = world.brokers[of.old].partition(0).map(|p| p.leadership());
        if leadership.is_none_or(|now| now.epoch != of.term) {
            break;
        }
    }
    let responses = std::mem::take(&mut world.responses).into_iter();
    responses.filter_map(|(_, reply)| reply).collect()
}

fn next_reply(world: &mut World) -> Option<Response> {
    while world.responses.is_empty() {
        world.step().expect("nothing is promised");
    }
    world.responses.remove(0).1
}

/// One that was cut off knows of nothing that has begun since, and hears the others again before it steps down.
#[test]
fn a_leader_of_the_past_does_not_say_that_a_transaction_is_over() {
    let mut replaced_ones = 0;
    for seed in 1..=8 {
        let mut world = three_brokers(seed);
        let Some(replaced) = replace_leader(&mut world) else {
            continue;
        };
        replaced_ones += 1;

        let mut rng = Rng::new(seed);
        let mut producer = TransactionalProducer::new(0, rng.fork());
        producer.begin(world.now);
        let batch = batch((producer.id(), producer.epoch), 0, &mut rng);
        let coordinator = producer.coordinator.clone();
        let write = Request::Write {
            partition: 0,
            batch,
            coordinator,
        };
        world.send(0, replaced.new, write);
        let written = next_reply(&mut world);
        assert!(
            matches!(written, Some(Response::Appended(Ok(_)))),
            "seed {seed}"
        );

        let (partition, ending) = (0, producer.ending(false));
        let end = Request::End { partition, ending };
        let responses = ask_old_leader(&mut world, &replaced, &end);
        let is_over = |reply: &Response| matches!(reply, Response::Ended(Ok(())));
        assert!(!responses.iter().any(is_over), "seed {seed}");
    }
    assert!(replaced_ones >= 3, "{replaced_ones} prove little");
}

/// The same for offsets that were committed in transactions since.
#[test]
fn a_coordinator_of_the_past_does_not_say_that_a_groups_transaction_is_over() {
    let mut replaced_ones = 0;
    for seed in 1..=8 {
        let mut world = three_brokers(seed);
        let (first, _) = next_leader(&mut world, -1);
        let marker = TransactionalProducer::new(0, Rng::new(seed)).ending(false);
        let end = Request::Service(ServiceCall::new(
            "WriteTxnMarkers",
            move |broker| async move { broker.groups.end_transaction(0, marker, None).await.is_ok() },
        ));
        world.send(0, first, end.clone());
        let over = next_reply(&mut world);
        let is_over = |reply: &Response| matches!(reply, Response::Service(ok) if ok.downcast_ref() == Some(&true));
        assert!(over.as_ref().is_some_and(is_over), "seed {seed}: {over:?}");

        let Some(replaced) = replace_leader(&mut world) else {
            continue;
        };
        assert_eq!(replaced.old, first, "seed {seed}");
        replaced_ones += 1;
        let responses = ask_old_leader(&mut world, &replaced, &end);
        assert!(!responses.iter().any(is_over), "seed {seed}");
    }
    assert!(replaced_ones >= 3, "{replaced_ones} prove little");
}
