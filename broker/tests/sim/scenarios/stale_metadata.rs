//! Each direction of each link between three brokers fails, in every combination, and then the metadata changes.

use crate::harness::BROKERS;
use crate::harness::faults::Fault;
use crate::harness::seeds::each_seed;
use crate::harness::world::World;
use logd::cluster::Command;

pub(super) const LINKS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Current,
    Stale,
    /// It serves its old metadata.
    Unaware,
}

fn outcome(world: &World, broker: usize, index: u64) -> Outcome {
    let cluster = &world.brokers[broker].member().expect("it runs").cluster;
    match (
        cluster.view().applied >= index,
        cluster.freshness.is_stale(),
    ) {
        (true, false) => Outcome::Current,
        (_, true) => Outcome::Stale,
        (false, false) => Outcome::Unaware,
    }
}

pub(super) fn cluster() -> Result<World, String> {
    let mut world = World::new(1);
    world.is_unobserved = true;
    world.form_cluster()?;
    world.advance(3_000).map(|()| world)
}

/// Returns the index of the change, if any broker can commit one.
fn change_metadata(world: &mut World) -> Result<Option<u64>, String> {
    let before = world.metadata().applied;
    for broker in &world.brokers {
        drop(broker.spawn(|member| async move {
            let (metadata, node) = (&member.cluster.metadata, member.cluster.node_id());
            if metadata.is_controller() {
                drop(
                    metadata
                        .propose(Command::AllocateProducerIds { node })
                        .await,
                );
            }
        }));
    }
    world.advance(100)?;
    Ok(Some(world.metadata().applied).filter(|index| *index > before))
}

/// Bit `n` of `broken` says that the first broker of link `n` cannot call the second.
pub(super) fn break_links(world: &mut World, broken: u64) {
    for (bit, (broker, peer)) in LINKS.into_iter().enumerate() {
        if broken >> bit & 1 == 1 {
            let peer = Some(peer);
            world.inject_for(Fault::CannotCall { broker, peer }, 0);
        }
    }
}

fn run(broken: u64) -> Result<Vec<Outcome>, String> {
    let mut world = cluster()?;
    break_links(&mut world, broken);
    world.advance(4_000)?;
    let Some(index) = change_metadata(&mut world)? else {
        return Ok(Vec::new());
    };
    world.advance(4_900)?;
    let outcomes = Vec::from_iter((0..BROKERS).map(|broker| outcome(&world, broker, index)));
    for (broker, found) in outcomes.iter().enumerate() {
        let current = || (0..BROKERS).filter(|b| *b != broker && outcomes[*b] == Outcome::Current);
        let can_fetch = current().any(|peer| !world.net.cannot_call[broker][peer]);
        let is_told = current().any(|peer| !world.net.cannot_call[peer][broker]);
        if (can_fetch && *found != Outcome::Current) || (is_told && *found == Outcome::Unaware) {
            return Err(world
                .trace
                .explain(&format!("broker {broker} of {outcomes:?}")));
        }
    }
    world.net.heal();
    world.step_until("current metadata everywhere", |world| {
        (0..BROKERS).all(|broker| outcome(world, broker, index) == Outcome::Current)
    })?;
    Ok(outcomes)
}

#[test]
fn within_five_seconds_a_broker_has_a_change_that_it_hears_of_or_stops_serving() {
    let mut seen = Vec::new();
    for (broken, outcomes) in each_seed(0..1 << LINKS.len(), run) {
        seen.extend(outcomes.unwrap_or_else(|why| panic!("links {broken:06b}: {why}")));
    }
    for outcome in [Outcome::Current, Outcome::Stale, Outcome::Unaware] {
        assert!(seen.contains(&outcome), "no broker was {outcome:?}");
    }
}

#[test]
fn the_loss_of_the_metadata_quorum_alone_stops_no_broker() -> Result<(), String> {
    for survivor in 0..BROKERS {
        let mut world = cluster()?;
        let index = change_metadata(&mut world)?.expect("a controller");
        (0..BROKERS)
            .filter(|broker| *broker != survivor)
            .for_each(|broker| world.kill(broker));
        world.advance(10_000)?;
        assert_ne!(outcome(&world, survivor, index), Outcome::Stale);
    }
    Ok(())
}
