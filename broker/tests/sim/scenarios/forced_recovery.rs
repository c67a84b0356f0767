//! A partition that was recovered by force, on one network with the rest of its former group.
//!
//! The other two brokers never learn of the recovery. They keep leading as a majority, and keep calling the survivor.

use crate::harness::DISKS;
use crate::harness::injected_bugs::rewrite_metadata;
use crate::harness::seeds::seeds;
use crate::harness::topics::{PARTITIONS, standard_topic};
use crate::harness::world::World;
use logd::cluster::{Command, ForcedRecovery, METADATA_TOPIC, Recovery, Refusal};
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use logd_storage::TermStart;

const SURVIVOR: usize = 0;
const SURVIVOR_TERM: u64 = 1_000;

/// Returns once the survivor leads every partition alone.
fn recover(seed: u64) -> Result<World, String> {
    let mut world = World::new(seed);
    world.is_fault_free = true;
    world.begin()?;
    world.advance(5_000)?;
    world.kill(SURVIVOR);
    // The survivor never gets what the others acknowledge now.
    world.advance(5_000)?;
    world.is_unobserved = true;
    for partition in 0..PARTITIONS {
        // The others refuse this generation; the survivor receives a valid one.
        let recovery = Recovery {
            generation: 7,
            survivor: DISKS[SURVIVOR],
            term: SURVIVOR_TERM,
            ..Recovery::default()
        };
        let forced = ForcedRecovery {
            topic: standard_topic(partition).id,
            partition: 0,
            recovery,
            target: vec![world.node_id(SURVIVOR)],
        };
        let refusal = Refusal::Recovered { now: 0 }.to_string();
        assert_eq!(world.propose(1, Command::Recover(forced)), Err(refusal));
    }
    world.net.rewrite = Some(Box::new(hide_recovery));
    world.restart(SURVIVOR)?;
    world.step_until("the recovery", |world| {
        (0..PARTITIONS).all(|partition| has_two_leaders(world, partition))
    })?;
    Ok(world)
}

fn hide_recovery(to: usize, body: &mut Body) {
    if to == SURVIVOR {
        // As after many elections: only the generation then protects the survivor.
        if let Body::Group(message) = body
            && message.topic_id != METADATA_TOPIC[..]
            && let Some(Kind::Append(append)) = &mut message.kind
        {
            append.vote.as_mut().expect("a vote").term += 2 * SURVIVOR_TERM;
        }

        rewrite_metadata(body, r#""generation":7"#, r#""generation":1"#);
    } else if let Body::Leaders(claims) = body {
        claims.leaders.retain(|claim| claim.generation == 0);
    }
}

/// The survivor leads alone, and another broker leads the former group in one of its own terms.
fn has_two_leaders(world: &World, partition: u32) -> bool {
    let leader = |broker: usize| {
        world.brokers[broker]
            .partition(partition)
            .filter(|replica| replica.leadership().serving)
    };
    leader(SURVIVOR).is_some_and(|replica| replica.raft().is_only_voter())
        && leader(1)
            .or(leader(2))
            .is_some_and(|replica| replica.leadership().term < SURVIVOR_TERM)
}

/// Lets all leaders contact their followers, as an idle group would not.
fn keeps_two_leaders(world: &mut World) -> bool {
    let before = survivor_terms(world);
    (0..30).all(|_| {
        for broker in &world.brokers {
            for replica in (0..PARTITIONS).flat_map(|partition| broker.partition(partition)) {
                drop(broker.spawn(|_| async move { replica.raft().send_heartbeats().await }));
            }
        }
        world.advance(500).is_ok()
            && survivor_terms(world) == before
            && (0..PARTITIONS).all(|partition| has_two_leaders(world, partition))
    })
}

fn survivor_terms(world: &World) -> Vec<Vec<TermStart>> {
    (0..PARTITIONS)
        .map(|partition| {
            world.brokers[SURVIVOR]
                .log(partition)
                .expect("a log")
                .terms()
        })
        .collect()
}

#[test]
fn a_former_majority_and_a_recovered_partition_ignore_each_other() {
    for seed in seeds(1) {
        let mut world = recover(seed).unwrap();

        assert!(keeps_two_leaders(&mut world), "seed {seed}");
    }
}

/// Shows that the test above can fail.
#[test]
fn without_generations_they_depose_each_other() {
    let mut world = recover(1).unwrap();
    world.net.rewrite = Some(Box::new(|to, body| {
        hide_recovery(to, body);
        if let Body::Group(message) = body
            && message.topic_id != METADATA_TOPIC[..]
        {
            message.generation = u32::from(to == SURVIVOR);
        }
    }));
    assert!(!keeps_two_leaders(&mut world));
}
