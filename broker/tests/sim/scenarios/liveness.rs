//! Whenever a connected majority has working disks, every partition acknowledges a write within a bound.

use crate::harness::BROKERS;
use crate::harness::faults::Fault;
use crate::harness::net::GOOD_LINKS;
use crate::harness::seeds::{each_seed, seeds};
use crate::harness::topics::{PARTITIONS, partition_key};
use crate::harness::world::World;
use logd_proto::Uuid;
use std::time::Duration;

/// Five seconds for the brokers, and up to four for a simulated client's timeout and its search for the leader.
const GAP_MAX_MS: u64 = 9_000;

fn start(seed: u64, has_two_replicas: bool) -> World {
    let mut world = World::new(seed);
    world.has_scripted_faults = true;
    for broker in &mut world.brokers {
        broker.inline_bytes_max = usize::MAX;
    }
    if has_two_replicas {
        world.use_two_replicas();
    }
    world
}

/// Runs `script`, and then heals the cluster and checks its logs.
fn play<T>(
    mut world: World,
    script: impl FnOnce(&mut World) -> Result<T, String>,
) -> Result<T, String> {
    let outcome = world.begin().and_then(|()| {
        let outcome = script(&mut world)?;
        world.heal();
        world.settle().map(|()| outcome)
    });
    outcome.map_err(|why| world.trace.explain(&why))
}

impl World {
    /// Runs for `ms`, and returns the longest time for which a partition acknowledged nothing.
    fn longest_gap(&mut self, ms: u64, bound_ms: u64) -> Result<u64, String> {
        let (began, mut longest) = (self.now, 0);
        while self.now < began + ms {
            self.step()?;
            for partition in 0..PARTITIONS {
                longest = longest.max(self.now - began.max(self.last_ack(partition).at));
                if longest > bound_ms {
                    return Err(format!(
                        "p{partition} acknowledged nothing for {longest} ms"
                    ));
                }
            }
        }
        Ok(longest)
    }

    fn warm_up(&mut self) -> Result<(), String> {
        let ms = self.rng.range(1_500..2_500);
        self.longest_gap(ms, GAP_MAX_MS)?;
        while self.missing_redundancy().is_some()
            || (0..PARTITIONS).any(|p| self.last_ack(p).at == 0)
        {
            self.longest_gap(100, GAP_MAX_MS)?;
            assert!(self.now < 30_000, "the cluster does not start");
        }
        Ok(())
    }

    /// Begins a fault that lasts until the cluster is healed.
    fn inflict(&mut self, fault: Fault) {
        self.trace.log(format_args!("-- {fault:?}"));
        self.inject_for(fault, u64::MAX / 4);
        self.note_isolation();
    }

    fn terms(&self) -> Vec<u64> {
        let replicas = self
            .brokers
            .iter()
            .flat_map(|b| (0..PARTITIONS).flat_map(|p| b.partition(p)));
        let metadata = self.brokers.iter().flat_map(|b| b.member());
        let terms = replicas.map(|replica| replica.leadership().term);
        terms
            .chain(metadata.map(|member| member.cluster.metadata.term()))
            .collect()
    }
}

/// Each fault leaves the other two brokers connected, with working disks.
fn faults_of(broker: usize) -> [Fault; 8] {
    let other = (broker + 1) % 2;
    let cannot_call = |peer| Fault::CannotCall { broker, peer };
    [
        cannot_call(None),
        cannot_call(Some(other)),
        Fault::HungDisk { broker },
        Fault::Isolate { broker },
        Fault::Pause { broker },
        Fault::Mute { broker },
        Fault::Split {
            a: broker,
            b: other,
        },
        // The leader's appends are stuck while its heartbeats pass.
        Fault::SlowReplication {
            broker: Some(broker),
            delay_ms: 20_000,
        },
    ]
}

/// Fifteen consecutive seeds try each fault with three replicas, and all but the last with two.
#[test]
fn a_good_majority_takes_writes_whatever_is_wrong_with_the_rest() {
    let runs = each_seed(seeds(15), |seed| {
        let (case, has_two_replicas) = ((seed % 15 % 8) as usize, seed % 15 >= 8);
        let mut world = start(seed, has_two_replicas);
        let victim = world.rng.index(world.data_brokers().len());
        let fault = faults_of(victim)[case];
        let gap = play(world, |world| {
            world.warm_up()?;
            world.inflict(fault);
            world.longest_gap(GAP_MAX_MS + 1_000, GAP_MAX_MS)
        });
        (format!("{fault:?}, two replicas: {has_two_replicas}"), gap)
    });
    let mut failures = Vec::new();
    for (seed, (case, gap)) in runs {
        match gap {
            Ok(ms) => println!("seed {seed}: {case}: longest gap {ms} ms"),
            Err(why) => failures.push(format!("seed {seed}: {case}: {why}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The controller's heartbeats keep its link busy, and the follower learns of no decision.
#[test]
fn the_controller_continues_alone_if_it_cannot_call_its_partner() {
    let outcome = play(start(54, true), |world| {
        world.warm_up()?;
        let controller = world.brokers[0].member().expect("a running broker");
        assert!(controller.cluster.metadata.is_controller());
        world.inflict(Fault::CannotCall {
            broker: 0,
            peer: Some(1),
        });
        world.longest_gap(GAP_MAX_MS + 1_000, GAP_MAX_MS)
    });
    outcome.unwrap();
}

#[test]
fn slow_replication_slows_writes_and_keeps_the_leaders() {
    let outcome = play(start(1, false), |world| {
        world.warm_up()?;
        let terms = world.terms();
        world.inflict(Fault::SlowReplication {
            broker: None,
            delay_ms: 2_500,
        });
        world.longest_gap(15_000, GAP_MAX_MS)?;
        Ok(terms == world.terms())
    });
    assert_eq!(outcome, Ok(true));
}

/// Each replica may resign once. Then one stays, although its appends take longer than their first deadline.
#[test]
fn very_slow_replication_still_commits() {
    let outcome = play(start(2, false), |world| {
        world.warm_up()?;
        let (broker, delay_ms) = (None, 11_000);
        world.inflict(Fault::SlowReplication { broker, delay_ms });
        let slow_since = world.now + 1_000;
        while (0..PARTITIONS).any(|p| world.last_ack(p).at < slow_since) {
            world.longest_gap(100, GAP_MAX_MS)?;
            assert!(world.now < 70_000, "a partition commits nothing");
        }
        Ok(world.now - slow_since)
    });
    println!("all partitions commit after {} ms", outcome.unwrap());
}

#[test]
fn disks_that_all_stall_or_pauses_of_all_brokers_depose_no_leader() {
    each_seed(1..3, |seed| {
        let outcome = play(start(seed, false), |world| {
            world.warm_up()?;
            let terms = world.terms();
            for broker in 0..BROKERS {
                match seed {
                    1 => world.brokers[broker].disk_hangs = true,
                    _ => world.brokers[broker].paused_until = world.now + 6_000,
                }
            }
            world.longest_gap(6_000, GAP_MAX_MS)?;
            world.brokers.iter_mut().for_each(|b| b.disk_hangs = false);
            world.longest_gap(5_000, 4_500)?;
            Ok(terms == world.terms())
        });
        assert_eq!(outcome, Ok(true), "seed {seed}");
    });
}

#[test]
fn a_partition_is_founded_without_its_founder() {
    let mut world = start(3, false);
    world.form_cluster().unwrap();
    world.brokers[1].paused_until = u64::MAX;
    world.create_topics().unwrap();
    world.longest_gap(GAP_MAX_MS + 1_000, GAP_MAX_MS).unwrap();
    world.heal();
    world.settle().unwrap();
}

#[derive(Clone, Copy, PartialEq)]
enum LeaderLoss {
    GracefulStop,
    Crash,
    /// The survivors' messages to each other are lost as well.
    CrashWithoutElection,
}

/// Ends a leader's process while clients write. Returns the longest time for which a survivor held a request for
/// metadata that arrived as soon as the survivor had lost its connection.
fn longest_hold(seed: u64, loss: LeaderLoss) -> Result<u64, String> {
    let mut world = start(seed, false);
    let topics: Vec<_> = (0..PARTITIONS)
        .map(|partition| Uuid::from_bytes(partition_key(partition).topic))
        .collect();
    world.net.quality = GOOD_LINKS;
    play(world, |world| {
        world.warm_up()?;
        let is_leader = |broker: &usize| {
            let replica = world.brokers[*broker].partition(0);
            replica.is_some_and(|replica| replica.leadership().serving)
        };
        let victim = (0..BROKERS).find(is_leader).ok_or("no leader")?;
        let node = world.node_id(victim);
        let request = |survivor: usize| {
            let topics = topics.clone();
            world.brokers[survivor].spawn(move |member| async move {
                let cluster = &member.cluster;
                let disconnected = || cluster.liveness.recently_disconnected(Duration::MAX);
                while !disconnected().contains(&node) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                let arrived = tokio::time::Instant::now();
                let requested = || topics.clone();
                cluster.leadership.wait_for_elections(requested).await;
                let mut claims = topics.iter().filter_map(|t| cluster.leaders.get(t, 0));
                let can_elect = loss != LeaderLoss::CrashWithoutElection;
                match can_elect && claims.any(|claim| claim.node == node) {
                    true => Err("a response names the lost leader".to_owned()),
                    false => Ok(arrived.elapsed().as_millis() as u64),
                }
            })
        };
        let survivors = (0..BROKERS).filter(|broker| *broker != victim);
        let mut responses: Vec<_> = survivors.map(request).collect();
        match loss {
            LeaderLoss::GracefulStop => world.inject(Fault::Stop { broker: victim }),
            LeaderLoss::Crash | LeaderLoss::CrashWithoutElection => world.kill(victim),
        }
        if loss == LeaderLoss::CrashWithoutElection {
            world.net.quality.lost_per_mille = 1_000;
        }
        world.step_until("the responses", |_| responses.iter().all(|r| !r.is_empty()))?;
        world.net.quality = GOOD_LINKS;
        let mut holds = responses
            .iter_mut()
            .map(|r| r.try_recv().expect("an output"));
        holds.try_fold(0, |longest, hold| Ok(hold?.max(longest)))
    })
}

/// The pause between two scans for leaderless replicas is 300 ms.
#[test]
fn after_a_crash_metadata_waits_for_elections_that_wait_for_no_timer() {
    for (seed, hold) in each_seed(seeds(12), |seed| longest_hold(seed, LeaderLoss::Crash)) {
        println!("seed {seed}: {hold:?}");
        assert!(matches!(hold, Ok(1..300)), "seed {seed}: {hold:?}");
    }
}

#[test]
fn metadata_does_not_wait_after_a_graceful_stop() {
    for (seed, hold) in each_seed(seeds(4), |seed| {
        longest_hold(seed, LeaderLoss::GracefulStop)
    }) {
        assert_eq!(hold, Ok(0), "seed {seed}");
    }
}

#[test]
fn metadata_waits_half_a_second_for_an_election_that_does_not_end() {
    let hold = |seed| longest_hold(seed, LeaderLoss::CrashWithoutElection);
    for (seed, hold) in each_seed(seeds(4), hold) {
        assert!(matches!(hold, Ok(450..=520)), "seed {seed}: {hold:?}");
    }
}
