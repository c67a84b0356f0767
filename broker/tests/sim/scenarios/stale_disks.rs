//! A disk is rolled back to a snapshot, and its broker is restarted again and again.
//!
//! Before that, one broker goes down, and the other two acknowledge records and lose power. The rolled-back broker and
//! the lagging one are a majority, and neither has those records.

use crate::harness::BROKERS;
use crate::harness::convergence::NO_CONVERGENCE;
use crate::harness::injected_bugs::InjectedBug;
use crate::harness::seeds::run_until_covered;
use crate::harness::world::World;

/// Returns how often the rolled-back broker was started without a peer, and how often beside one.
fn run(seed: u64, bug: InjectedBug) -> Result<(u64, u64), String> {
    let mut world = World::new(seed);
    (world.bug, world.has_scripted_faults) = (bug, true);
    script(&mut world).map_err(|why| world.trace.explain(&why))
}

fn script(world: &mut World) -> Result<(u64, u64), String> {
    let mut rng = world.rng.fork();
    let restored = rng.index(BROKERS);
    let lagging = (restored + 1 + rng.index(2)) % BROKERS;
    let intact = BROKERS - restored - lagging;
    let cut_power = |world: &mut World, broker: usize| {
        world.brokers[broker].cut_power();
        world.kill(broker);
    };
    world.begin()?;
    world.advance(rng.range(500..3_000))?;
    let snapshot = world.brokers[restored].snapshot_disk();
    for _ in 0..rng.range(1..3) {
        world.kill(restored);
        world.restart(restored)?;
        world.step_until("a start", |world| world.brokers[restored].is_ready())?;
    }
    world.advance(1_000)?;
    cut_power(world, lagging);
    world.advance(6_000)?;
    cut_power(world, intact);
    cut_power(world, restored);

    world.brokers[restored].roll_back_disk(&snapshot);
    let starts_alone = rng.pick(&[0, 3]);
    for _ in 0..starts_alone {
        world.restart(restored)?;
        world.advance(rng.range(10..7_000))?;
        world.kill(restored);
    }
    // The world restarts a broker that exits, as a service manager does.
    let pid = world.brokers[restored].pid;
    world.restart(lagging)?;
    world.restart(restored)?;
    world.advance(30_000)?;
    let starts = world.brokers[restored].pid - pid;

    world.restart(intact)?;
    world.advance(8_000)?;
    if world.bug == InjectedBug::None {
        if world.brokers[restored].member().is_some() {
            return Err("the older copy has joined".into());
        }
        world.kill(restored);
        world.brokers[restored].replace_disk();
    }
    world.heal();
    world.settle()?;
    Ok((starts_alone, starts))
}

#[test]
fn a_good_cluster_refuses_a_rolled_back_disk_at_every_start() {
    run_until_covered(2, &|seed| {
        let (alone, refused) = run(seed, InjectedBug::None)?;
        Ok(vec![
            ("starts without a peer", alone),
            (
                "refusals after the counter had caught up",
                refused.saturating_sub(3),
            ),
        ])
    });
}

/// Shows that the test above can fail.
#[test]
fn counting_refused_starts_is_detected() {
    let why = run(1, InjectedBug::CountsRefusedStarts).unwrap_err();
    assert!(!why.starts_with(NO_CONVERGENCE), "{why}");
    eprintln!("{}", why.lines().next().unwrap());
}
