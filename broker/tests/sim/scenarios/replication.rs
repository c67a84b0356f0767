//! Three replicas under random faults, and the injected bugs that such runs must detect.

use crate::harness::convergence::NO_CONVERGENCE;
use crate::harness::counts::Counts;
use crate::harness::faults::Fault;
use crate::harness::injected_bugs::InjectedBug;
use crate::harness::seeds::{assert_reproducible, run_until_covered, seeds};
use crate::harness::world::World;

fn run(seed: u64, bug: InjectedBug) -> Result<Counts, String> {
    let mut world = World::new(seed);
    world.bug = bug;
    world.run().map_err(|why| world.trace.explain(&why))?;
    Ok(world.counts())
}

#[test]
fn a_good_cluster_survives_random_faults() {
    run_until_covered(2, &|seed| Ok(run(seed, InjectedBug::None)?.events()));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in seeds(1) {
        assert_reproducible(seed, &|seed| {
            let mut world = World::new(seed);
            world.trace.is_detailed = true;
            world.run().unwrap();
            world.trace.text
        });
    }
}

#[test]
fn a_lost_leadership_transfer_stops_nothing() {
    run_until_covered(1, &|seed| {
        Ok(vec![(
            "lost leadership transfers",
            run(seed, InjectedBug::TransfersLost)?.lost_transfers,
        )])
    });
}

/// Among the random faults, few reads notice a flipped bit.
#[test]
fn a_good_cluster_rebuilds_corrupt_replicas() {
    run_until_covered(1, &|seed| {
        let mut world = World::new(seed);
        world.has_scripted_faults = true;
        for broker in &mut world.brokers {
            // Little stays cached.
            broker.disk_options.tail_budget_bytes = 32 << 10;
            broker.disk_options.open_segments_max = 4;
        }
        world.begin()?;
        for round in 0..9 {
            world.advance(1_500)?;
            world.inject(Fault::Damage {
                broker: round % world.brokers.len(),
            });
        }
        world.heal();
        world.settle().map_err(|why| world.trace.explain(&why))?;
        Ok(vec![("rebuilt replicas", world.counts().rebuilt)])
    });
}

/// Runs seeds until one violates an invariant. A mere stall does not show what the bug did.
fn assert_detected(bug: InjectedBug) {
    let violation = (1..=30).find_map(|seed| {
        Some((
            seed,
            run(seed, bug)
                .err()
                .filter(|why| !why.starts_with(NO_CONVERGENCE))?,
        ))
    });
    let (seed, why) = violation.expect("a seed that detects the bug");
    println!("seed {seed} detects {bug:?}: {why}");
}

#[test]
fn disks_that_only_say_that_they_synced_are_detected() {
    assert_detected(InjectedBug::NoSync);
}

#[test]
fn a_follower_that_stores_nothing_is_detected() {
    assert_detected(InjectedBug::StoresNothing);
}

#[test]
fn trap_13_a_high_watermark_that_comes_too_early_is_detected() {
    assert_detected(InjectedBug::EarlyCommit);
}

#[test]
fn a_vote_given_twice_is_detected() {
    assert_detected(InjectedBug::VotesForAll);
}

#[test]
fn an_empty_disk_under_an_old_name_is_detected() {
    assert_detected(InjectedBug::WipedDisk);
}

#[test]
fn a_compaction_that_loses_a_keys_last_value_is_detected() {
    assert_detected(InjectedBug::LosesLast);
}

#[test]
fn trap_29_a_tombstone_that_goes_before_what_it_removes_is_detected() {
    assert_detected(InjectedBug::BuriesEarly);
}

#[test]
fn a_compaction_that_moves_offsets_is_detected() {
    assert_detected(InjectedBug::Renumbers);
}
