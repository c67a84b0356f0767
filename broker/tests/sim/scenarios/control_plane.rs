//! Scripted histories of membership changes and deletions.

use crate::harness::faults::Fault;
use crate::harness::topics::standard_topic;
use crate::harness::world::World;
use logd::cluster::{Command, LifecycleState, Move, TopicRecord};
use logd_proto::Uuid;

/// Three brokers without topics.
fn empty_cluster() -> Result<World, String> {
    let mut world = World::new(1);
    world.is_unobserved = true;
    world.form_cluster().map(|()| world)
}

#[test]
fn a_broker_that_was_decommissioned_in_isolation_stops() -> Result<(), String> {
    let mut world = empty_cluster()?;
    world.inject_for(Fault::Isolate { broker: 2 }, 0);
    world.propose(
        0,
        Command::SetLifecycle {
            node: world.node_id(2),
            lifecycle: LifecycleState::Leaving,
        },
    )?;
    world.step_until("the removal", |world| !world.metadata().removed.is_empty())?;
    world.advance(2_000)?;
    world.net.heal();
    world.step_until("its exit", |world| world.brokers[2].process.is_none())
}

#[test]
fn a_join_survives_the_loss_of_the_controller() -> Result<(), String> {
    let mut world = empty_cluster()?;
    // Broker 0 gets the join request, and must forward it.
    world.inject(Fault::TransferLeaders { broker: 0 });
    let controller = |world: &World| {
        (1..3).find(|b| {
            world.brokers[*b]
                .member()
                .is_some_and(|member| member.cluster.metadata.is_controller())
        })
    };
    world.step_until("another controller", |world| controller(world).is_some())?;
    let controller = controller(&world).expect("a controller");
    world.net.append_delay_ms[controller] = 1_000;
    world.add_broker();
    world.restart(3)?;
    world.advance(300)?;
    world.kill(controller);
    world.step_until("the join", |world| world.brokers[3].is_ready())?;
    assert_eq!(
        world.brokers[3].pid,
        1,
        "{}",
        world.trace.explain("it has restarted")
    );
    Ok(())
}

/// A better follower gets only a moment more than a ready one, so this needs the simulated clock.
#[test]
fn a_broker_that_stops_transfers_its_partitions_in_replica_order() -> Result<(), String> {
    let mut world = empty_cluster()?;
    let ([a, b, stopping], id) = (
        [0, 1, 2].map(|broker| world.node_id(broker)),
        Uuid::from_bytes([100; 16]),
    );
    let replicas = (0..4).flat_map(|_| [vec![stopping, a, b], vec![stopping, b, a]]);
    world.propose(
        0,
        Command::CreateTopic(TopicRecord::new(id, "t".into(), replicas.collect())),
    )?;
    world.advance(3_000)?;
    let table = world.brokers[0]
        .member()
        .expect("it runs")
        .cluster
        .leaders
        .clone();
    let leaders = || {
        Vec::from_iter(
            table
                .of_topic(&id, 8)
                .into_iter()
                .flatten()
                .map(|claim| claim.node),
        )
    };
    assert_eq!(leaders(), [stopping; 8]);
    world.inject(Fault::Stop { broker: 2 });
    world.step_until("its exit", |world| world.brokers[2].process.is_none())?;
    assert_eq!(leaders(), [a, b].repeat(4));
    Ok(())
}

#[test]
fn a_power_cut_brings_back_no_marker_file_of_a_deleted_topic() -> Result<(), String> {
    for seed in 1..=3 {
        let (mut world, topic) = (World::new(seed), standard_topic(0).id);
        (world.is_fault_free, world.has_fixed_replicas) = (true, false);
        world.begin()?;
        world.settle()?;
        let moves = vec![Move {
            topic,
            partition: 0,
            target: Some(vec![world.node_id(0)]),
        }];
        world.set_targets(0, moves)?;
        world.settle()?;
        world.untrack(0);
        world.propose(
            0,
            Command::DeleteTopic {
                id: topic,
                epoch: 0,
            },
        )?;
        world.step_until("the deletion", |world| {
            world.metadata().tombstones.is_empty()
        })?;
        world.inject(Fault::PowerCutEverywhere);
        world.settle()?;
    }
    Ok(())
}

#[test]
fn creating_and_deleting_a_topic_scans_no_replicas_of_other_topics() -> Result<(), String> {
    const REPLICAS: u64 = 60;
    const TOPICS: u8 = 20;
    let mut world = empty_cluster()?;
    let node = world.node_id(0);
    let topic = |n: u8, partitions| {
        let id = Uuid::from_bytes([n + 100; 16]);
        TopicRecord::new(id, format!("t{n}"), vec![vec![node]; partitions])
    };
    let registry = world.brokers[0].member().expect("it runs").registry.clone();
    world.propose(0, Command::CreateTopic(topic(0, REPLICAS as usize)))?;
    world.advance(5_000)?;
    let (began, before) = (world.now, registry.scanned());
    for record in (1..=TOPICS).map(|n| topic(n, 1)) {
        let id = record.id;
        world.propose(0, Command::CreateTopic(record))?;
        world.step_until("the new replica", |_| registry.get(&id.0, 0).is_some())?;
        world.propose(0, Command::DeleteTopic { id, epoch: 0 })?;
        world.step_until("its deletion", |_| registry.get(&id.0, 0).is_none())?;
    }
    let (elapsed, between) = (world.now - began, registry.scanned());
    world.advance(elapsed)?;
    let (busy, idle) = (between - before, registry.scanned() - between);
    // One scan for each change would add twice as much.
    assert!(
        busy < idle + u64::from(TOPICS) * REPLICAS,
        "{busy} replicas were scanned, and {idle} in as long a time without changes"
    );
    Ok(())
}
