//! Partitions that have moved away, and are assigned to their former brokers again while the new one is down.
//!
//! One broker misses the move and keeps a stale copy. Another is killed before or after it has released its replicas.
//! These two are a majority of the former group, and neither has what was acknowledged since.

use crate::harness::BROKERS;
use crate::harness::faults::Fault;
use crate::harness::seeds::run_until_covered;
use crate::harness::topics::{PARTITIONS, standard_topic};
use crate::harness::world::World;
use logd::cluster::Move;
use logd_storage::vfs::Vfs;
use std::collections::BTreeSet;

/// What a broker keeps of a replica that has moved away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remains {
    /// The broker was killed in time.
    Log,
    MarkerFile,
    /// As in builds without marker files.
    Nothing,
}

struct Scenario {
    world: World,
    newest: usize,
    released: usize,
    stale: usize,
}

impl Scenario {
    /// Returns when only the former replicas run, with the end offsets of the newest copy.
    fn start(seed: u64, remains: Option<Remains>) -> Result<(Self, Vec<i64>), String> {
        let mut world = World::new(seed);
        let mut rng = world.rng.fork();
        let newest = rng.index(BROKERS);
        let released = (newest + 1 + rng.index(2)) % BROKERS;
        let stale = BROKERS - newest - released;
        world.has_scripted_faults = true;
        world.begin()?;
        world.advance(3_000)?;
        world.inject_for(Fault::Isolate { broker: stale }, 0);
        world.advance(rng.range(100..3_000))?;
        world.kill(stale);
        world.net.heal();
        world.advance(5_000)?;
        world.is_unobserved = true;
        world.advance(500)?;

        let mut this = Self {
            world,
            newest,
            released,
            stale,
        };
        let acknowledged = this.ends(newest);
        let mut any = || rng.pick(&[Remains::Log, Remains::MarkerFile]);
        if remains.is_none() && any() == Remains::MarkerFile {
            this.move_to_newest(any())?;
            this.world.restart(released)?;
            (this.newest, this.released) = (released, newest);
        }
        this.move_to_newest(remains.unwrap_or_else(any))?;
        this.world.kill(this.newest);
        this.world.restart(stale)?;
        this.world.restart(this.released)?;
        this.assign(&[stale, this.released, this.newest])?;
        Ok((this, acknowledged))
    }

    fn assign(&mut self, brokers: &[usize]) -> Result<(), String> {
        self.world
            .step_until("a start", |world| world.brokers[brokers[0]].is_ready())?;
        let target = Some(
            brokers
                .iter()
                .map(|broker| self.world.node_id(*broker))
                .collect(),
        );
        let moves = (0..PARTITIONS).map(|p| Move {
            topic: standard_topic(p).id,
            partition: 0,
            target: target.clone(),
        });
        self.world.set_targets(brokers[0], moves.collect())
    }

    /// Leaves the other broker down.
    fn move_to_newest(&mut self, remains: Remains) -> Result<(), String> {
        let (newest, released) = (self.newest, self.released);
        self.assign(&[newest])?;
        let has_moved = |world: &World, partition| {
            let only = BTreeSet::from([world.brokers[newest].disk_id]);
            let members = world.brokers[newest].members(partition);
            members.is_some_and(|now| now.voters == only && !now.changing)
                && (remains == Remains::Log || world.brokers[released].log(partition).is_none())
        };
        self.world.step_until("the move", |world| {
            (0..PARTITIONS).all(|partition| has_moved(world, partition))
        })?;
        self.world.kill(released);
        if remains == Remains::Nothing {
            self.world.brokers[released]
                .fs
                .remove_dir_all("/data/healing".as_ref())
                .expect("marker files");
        }
        Ok(())
    }

    fn elects_a_former_replica(&mut self) -> bool {
        (0..1_500).any(|_| {
            self.world.advance(10).expect("no violation");
            let mut replicas = self
                .world
                .brokers
                .iter()
                .flat_map(|broker| (0..PARTITIONS).flat_map(|p| broker.partition(p)));
            replicas.any(|replica| replica.leadership().serving)
        })
    }

    fn ends(&self, broker: usize) -> Vec<i64> {
        (0..PARTITIONS)
            .map(|p| {
                self.world.brokers[broker]
                    .log(p)
                    .expect("a log")
                    .bounds()
                    .end_offset
            })
            .collect()
    }
}

#[test]
fn released_replicas_do_not_elect_a_stale_copy() {
    run_until_covered(2, &|seed| {
        let (mut scenario, acknowledged) = Scenario::start(seed, None)?;
        assert!(!scenario.elects_a_former_replica(), "seed {seed}");
        let outdated = u64::from(scenario.ends(scenario.stale) != acknowledged);
        scenario.world.producers.clear();
        scenario.world.heal();
        scenario.world.settle()?;
        for broker in 0..BROKERS {
            assert_eq!(scenario.ends(broker), acknowledged, "seed {seed}: {broker}");
        }
        Ok(vec![("outdated copies", outdated)])
    });
}

/// Shows that the test above can fail.
#[test]
fn without_marker_files_they_elect_it() {
    let (mut scenario, _) = Scenario::start(1, Some(Remains::Nothing)).unwrap();
    assert!(scenario.elects_a_former_replica());
}
