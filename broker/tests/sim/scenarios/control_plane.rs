//! Scripted histories of membership changes and deletions.

use crate::harness::faults::Fault;
use crate::harness::world::World;
use logd::cluster::{Command, Duty};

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
        Command::SetDuty {
            node: world.node_id(2),
            duty: Duty::Leaving,
        },
    )?;
    world.step_until("the removal", |world| !world.metadata().removed.is_empty())?;
    world.advance(2_000)?;
    world.net.heal();
    world.step_until("its exit", |world| world.brokers[2].process.is_none())
}
