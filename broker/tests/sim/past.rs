//! A leader that was cut off and replaced, and does not know it yet.

use crate::client::{Ask, Reply};
use crate::dice::Dice;
use crate::faults::Fault;
use crate::lies::Lie;
use crate::net::BROKERS;
use crate::services::{Catalog, ServiceCall};
use crate::transacted::{PATIENCE_MS, Teller, batch};
use crate::world::World;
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
    for _ in 0..PATIENCE_MS {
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
    logd::raft::seed_randomness(seed);
    let mut world = World::new(seed, Lie::None, false);
    (world.unwatched, world.fair_weather) = (true, true);
    // The first partition also serves as the offsets topic.
    let catalog = Arc::new(Catalog::default().with_topic(OFFSETS_TOPIC, crate::TOPIC, 1));
    for broker in &mut world.brokers {
        broker.catalog = Some(catalog.clone());
    }
    world.begin().expect("three brokers");
    world
}

/// `None` if it is heard again before the others have elected one.
fn replace_leader(world: &mut World) -> Option<Replaced> {
    let (old, term) = next_leader(world, -1);
    let cut_off = Fault::Isolate { broker: old };
    world.strike(cut_off);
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
fn ask_old_leader(world: &mut World, of: &Replaced, ask: &Ask) -> Vec<Reply> {
    world.passes(of.cut_off);
    for _ in 0..2_000 {
        world.ask(0, of.old, ask.clone());
        world.step().expect("nothing is promised");
        let leadership = world.brokers[of.old].partition(0).map(|p| p.leadership());
        if leadership.is_none_or(|now| now.epoch != of.term) {
            break;
        }
    }
    let told = std::mem::take(&mut world.told).into_iter();
    told.filter_map(|(_, reply)| reply).collect()
}

fn next_reply(world: &mut World) -> Option<Reply> {
    while world.told.is_empty() {
        world.step().expect("nothing is promised");
    }
    world.told.remove(0).1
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

        let mut dice = Dice::new(seed);
        let mut teller = Teller::new(0, dice.fork());
        teller.begin(world.now);
        let batch = batch((teller.id(), teller.epoch), 0, &mut dice);
        let coordinator = teller.coordinator.clone();
        let write = Ask::Write {
            partition: 0,
            batch,
            coordinator,
        };
        world.ask(0, replaced.new, write);
        let written = next_reply(&mut world);
        assert!(
            matches!(written, Some(Reply::Appended(Ok(_)))),
            "seed {seed}"
        );

        let (partition, ending) = (0, teller.ending(false));
        let end = Ask::End { partition, ending };
        let told = ask_old_leader(&mut world, &replaced, &end);
        let is_over = |reply: &Reply| matches!(reply, Reply::Ended(Ok(())));
        assert!(!told.iter().any(is_over), "seed {seed}");
        world.brokers.iter_mut().for_each(|b| b.switch_off());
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
        let marker = Teller::new(0, Dice::new(seed)).ending(false);
        let end = Ask::Service(ServiceCall::new(
            "WriteTxnMarkers",
            move |broker| async move { broker.groups.end_transaction(0, marker, None).await.is_ok() },
        ));
        world.ask(0, first, end.clone());
        let over = next_reply(&mut world);
        let is_over =
            |reply: &Reply| matches!(reply, Reply::Service(ok) if ok.downcast_ref() == Some(&true));
        assert!(over.as_ref().is_some_and(is_over), "seed {seed}: {over:?}");

        let Some(replaced) = replace_leader(&mut world) else {
            continue;
        };
        assert_eq!(replaced.old, first, "seed {seed}");
        replaced_ones += 1;
        let told = ask_old_leader(&mut world, &replaced, &end);
        assert!(!told.iter().any(is_over), "seed {seed}");
        world.brokers.iter_mut().for_each(|b| b.switch_off());
    }
    assert!(replaced_ones >= 3, "{replaced_ones} prove little");
}
