//! Two data brokers and a witness, with topics that continue on a single copy. Besides the usual faults, brokers fail
//! just when a failover is granted or a learner is promoted. In the end both replicas vote and can take over.

use crate::coverage::run_until_covered;
use crate::failover_host::{Controller, DATA_DISKS};
use crate::faults::Fault;
use crate::lies::Lie;
use crate::net::BROKERS;
use crate::tally::Tally;
use crate::world::{Event, World};
use crate::{PARTITIONS, Run, TOPIC, assert_same_trace, run_with};
use logd::cluster::ClusterState;
use logd::partition::Pairing;
use logd_proto::Uuid;
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{self as rpc, GroupMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a run with two replicas has seen so far.
#[derive(Default)]
pub struct TwoReplicas {
    pub tally: Tally,
    acked_ends: BTreeMap<u32, i64>,
    /// Topic, partition and term of each failover.
    granted: BTreeSet<(Uuid, i32, u64)>,
    /// The last metadata index that was searched for failovers, by broker.
    searched: [u64; 2],
    /// Whether the broker led a joint membership in the last step.
    promoting: [bool; 2],
}

impl TwoReplicas {
    pub fn record_ack(&mut self, partition: u32, end: i64, is_alone: bool) {
        let known = self.acked_ends.entry(partition).or_default();
        *known = end.max(*known);
        self.tally.acked_alone += u64::from(is_alone);
    }

    pub fn acked_end(&self, partition: u32) -> i64 {
        self.acked_ends.get(&partition).copied().unwrap_or(0)
    }

    /// Counts the failovers that `state` newly grants to `broker`, and returns whether there are any.
    fn record_grants(&mut self, broker: usize, state: &ClusterState) -> bool {
        if std::mem::replace(&mut self.searched[broker], state.applied) == state.applied {
            return false;
        }
        let before = self.tally.failovers[broker];
        for topic in state.topics.values() {
            for index in 0..topic.partitions.len() as i32 {
                if let Some(failover) = state.failovers.get(&topic.id, index)
                    && failover.survivor == DATA_DISKS[broker]
                    && self.granted.insert((topic.id, index, failover.term))
                {
                    self.tally.failovers[broker] += 1;
                }
            }
        }
        self.tally.failovers[broker] > before
    }
}

impl World {
    pub fn use_two_replicas(&mut self, controller: Controller) {
        self.two_replicas = Some(TwoReplicas::default());
        for broker in &mut self.brokers {
            broker.two_replicas = Some(controller);
        }
    }

    /// The brokers that hold replicas.
    pub fn data_brokers(&self) -> Range<usize> {
        match self.two_replicas {
            Some(_) => 0..DATA_DISKS.len(),
            None => 0..BROKERS,
        }
    }

    fn metadata_of(&self, broker: usize) -> Option<Arc<ClusterState>> {
        let groups = self.brokers[broker].up.as_ref()?.groups.lock();
        let (_, view) = groups.metadata.as_ref()?;
        Some(view.borrow().clone())
    }

    /// Faults overlap less often than with three replicas: only a pair that was in sync can fail over.
    pub fn next_two_replica_fault(&mut self) {
        let wait = self.dice.range(200..3_000);
        self.schedule(wait, Event::Fault);
        let is_redundant = self.missing_redundancy().is_none();
        if !is_redundant && self.dice.chance(600) {
            return;
        }
        let fault = match Fault::draw(&mut self.dice) {
            // Losing the survivor's disk loses records by design. Instead both replicas get a reason to ask.
            Fault::Damage { .. } => Fault::Split { a: 0, b: 1 },
            fault => fault,
        };
        self.strike(fault);
    }

    /// Counts failovers, and sometimes interrupts one, or the promotion that ends it.
    pub fn follow_failovers(&mut self) {
        for broker in 0..DATA_DISKS.len() {
            let state = self
                .two_replicas
                .as_ref()
                .and_then(|_| self.metadata_of(broker));
            let (Some(state), Some(seen)) = (state, &mut self.two_replicas) else {
                continue;
            };
            let mut replicas = (0..PARTITIONS).flat_map(|p| self.brokers[broker].partition(p));
            let is_promoting =
                replicas.any(|r| r.leadership().serving && r.raft().electorates().len() > 1);
            let was_promoting = std::mem::replace(&mut seen.promoting[broker], is_promoting);
            let victim = if seen.record_grants(broker, &state) {
                broker
            } else if is_promoting && !was_promoting {
                self.dice.index(DATA_DISKS.len())
            } else {
                continue;
            };
            if !self.fair_weather && !self.has_scripted_faults && self.dice.chance(250) {
                let (broker, operations) = (victim, self.dice.range(1..12));
                let fault = self.dice.pick(&[
                    Fault::Kill { broker },
                    Fault::PowerAfter { broker, operations },
                    Fault::Isolate { broker },
                ]);
                self.strike(fault);
            }
        }
    }

    /// Why some partition with two replicas could not fail over to either of them now.
    pub fn missing_redundancy(&self) -> Option<String> {
        self.two_replicas.as_ref()?;
        for broker in self.data_brokers() {
            for index in 0..PARTITIONS {
                let replica = self.brokers[broker].partition(index);
                let (Some(replica), Some(state)) = (replica, self.metadata_of(broker)) else {
                    return Some(format!("p{index} is not open on broker {broker}"));
                };
                let (voters, pairing) = (replica.raft().electorates(), replica.pairing());
                let is_open = state.failovers.is_open(&replica.topic_id(), index as i32);
                if is_open || voters != [BTreeSet::from(DATA_DISKS)] || pairing != Pairing::Paired {
                    return Some(format!(
                        "p{index} on broker {broker}: voters {voters:?}, {pairing:?}, open failover: {is_open}"
                    ));
                }
            }
        }
        None
    }

    fn step_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.now + 30_000;
        while !is_done(self) {
            assert!(self.now < deadline, "{:?}", self.missing_redundancy());
            self.step().expect("no violation");
        }
    }
}

fn run(seed: u64, controller: Controller) -> Run {
    run_with(seed, Lie::None, move |world| {
        world.use_two_replicas(controller);
    })
}

#[test]
fn good_pairs_of_replicas_fail_over_and_lose_nothing() {
    let has_replayed = AtomicBool::new(false);
    run_until_covered(1, &|seed| {
        let once = run(seed, Controller::Replicated);
        let tally = once.result()?;
        if tally.failovers != [0, 0] && !has_replayed.swap(true, Ordering::Relaxed) {
            assert_same_trace(seed, &once, &run(seed, Controller::Replicated));
        }
        Ok(vec![
            ("failovers to the first replica", tally.failovers[0]),
            ("failovers to the second replica", tally.failovers[1]),
            ("batches acknowledged by one replica", tally.acked_alone),
        ])
    });
}

#[test]
fn a_controller_that_grants_both_requests_is_found_out() {
    // Few seeds lose the survivor while its partner can ask; the search begins with one that does.
    let violation = (38..=150).find_map(|seed| {
        let why = run(seed, Controller::GrantsBoth).verdict.err()?;
        let is_violation = !why.starts_with(crate::watch::NO_REST) && !why.starts_with("a panic");
        is_violation.then(|| format!("seed {seed}: {why}"))
    });
    println!("{}", violation.expect("a violated invariant"));
}

/// Two paired replicas without clients or faults.
fn idle_pair() -> World {
    logd::raft::seed_randomness(1);
    let mut world = World::new(1, Lie::None, false);
    world.use_two_replicas(Controller::Replicated);
    (world.unwatched, world.fair_weather) = (true, true);
    world.begin().expect("three brokers");
    world.step_until(|world| world.missing_redundancy().is_none());
    world
}

/// The candidate would append an entry of a later term than the failover's, and so qualify for a failover of its own.
#[test]
fn a_vote_request_that_a_fence_overtakes_elects_nobody() {
    let mut world = idle_pair();
    let replica = |broker: usize| world.brokers[broker].partition(0).expect("a replica");
    let follower = usize::from(replica(0).leadership().serving);
    let replica = replica(follower);
    let (term, index) = replica.outlook().last;
    let request = rpc::VoteRequest {
        vote: Some(rpc::Vote {
            term: term + 2,
            voted_for: DATA_DISKS[1 - follower],
            committed: false,
        }),
        last: Some(rpc::LogId { term, index }),
        ..rpc::VoteRequest::default()
    };
    let up = world.brokers[follower].up.as_ref().expect("a broker");
    let exchange = up.exchange.clone();
    let answer = up.runtime.spawn(async move {
        let overtaken = exchange.deliver(GroupMessage {
            topic_id: TOPIC.to_vec().into(),
            to: DATA_DISKS[follower],
            kind: Some(Kind::Vote(request)),
            ..GroupMessage::default()
        });
        replica.raft().fence().await.expect("a fence");
        overtaken.await
    });
    world.step_until(|_| answer.is_finished());
    let up = world.brokers[follower].up.as_ref().expect("a broker");
    let answer = up.runtime.block_on(answer).expect("an answer");
    assert!(
        matches!(&answer, Kind::Refused(why) if why.contains("fenced")),
        "{answer:?}"
    );
}

#[test]
fn a_promotion_completes_after_its_leader_restarts_in_joint_consensus() {
    let mut world = idle_pair();
    let voter_sets = |world: &World, broker: usize| {
        let replica = world.brokers[broker].partition(0);
        replica.map_or_else(Vec::new, |replica| replica.raft().electorates())
    };
    world.brokers[1].paused_until = u64::MAX;
    world.step_until(|world| voter_sets(world, 0) == [BTreeSet::from([DATA_DISKS[0]])]);
    world.brokers[1].paused_until = 0;
    world.step_until(|world| voter_sets(world, 1).len() == 2);
    // Lets the leader sync the joint membership, while the partner's answer is outstanding.
    let synced_at = world.now + 50;
    world.brokers[1].paused_until = synced_at + 1;
    world.step_until(|world| world.now == synced_at);
    assert_eq!(voter_sets(&world, 0).len(), 2);
    world.strike(Fault::Kill { broker: 0 });
    world.step_until(|world| world.missing_redundancy().is_none());
}
