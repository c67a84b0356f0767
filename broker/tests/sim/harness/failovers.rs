//! Two data brokers and a witness: counts their failovers, and aims faults at them.

use super::counts::Counts;
use super::faults::Fault;
use super::topics::PARTITIONS;
use super::world::{Event, World};
use super::{BROKERS, DISKS};
use logd::cluster::ClusterState;
use logd::partition::Pairing;
use logd_proto::Uuid;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

pub const DATA_DISKS: [u64; 2] = [DISKS[0], DISKS[1]];

/// What a run with two replicas has seen so far.
#[derive(Default)]
pub struct TwoReplicas {
    pub counts: Counts,

    /// Topic, partition and term of each failover.
    granted: BTreeSet<(Uuid, i32, u64)>,
    /// The last metadata index that was searched for failovers, by broker.
    searched: [u64; 2],
    /// Whether the broker led a joint membership in the last step.
    promoting: [bool; 2],
}

impl TwoReplicas {
    /// Counts the failovers that `state` newly grants to `broker`, and returns whether there are any.
    fn record_grants(&mut self, broker: usize, state: &ClusterState) -> bool {
        if std::mem::replace(&mut self.searched[broker], state.applied) == state.applied {
            return false;
        }
        let before = self.counts.failovers[broker];
        for topic in state.topics.values() {
            for index in 0..topic.partitions.len() as i32 {
                if let Some(failover) = state.failovers.get(&topic.id, index)
                    && failover.survivor == DATA_DISKS[broker]
                    && self.granted.insert((topic.id, index, failover.term))
                {
                    self.counts.failovers[broker] += 1;
                }
            }
        }
        self.counts.failovers[broker] > before
    }
}

impl World {
    pub fn use_two_replicas(&mut self) {
        self.two_replicas = Some(TwoReplicas::default());
        self.brokers[2]
            .settings
            .insert("node.role", "witness".into());
    }

    /// The brokers that hold replicas.
    pub fn data_brokers(&self) -> Range<usize> {
        match self.two_replicas {
            Some(_) => 0..DATA_DISKS.len(),
            None => 0..BROKERS,
        }
    }

    fn metadata_of(&self, broker: usize) -> Option<Arc<ClusterState>> {
        Some(self.brokers[broker].member()?.cluster.view())
    }

    /// Faults overlap less often than with three replicas: only a pair that was in sync can fail over.
    pub fn next_two_replica_fault(&mut self) {
        let wait = self.rng.range(200..3_000);
        self.schedule(wait, Event::Fault);
        let is_redundant = self.missing_redundancy().is_none();
        if !is_redundant && self.rng.chance(600) {
            return;
        }
        let fault = match Fault::draw(&mut self.rng, BROKERS) {
            // Losing the survivor's disk loses records by design. Instead both replicas get a reason to ask.
            Fault::Damage { .. } => Fault::Split { a: 0, b: 1 },
            fault => fault,
        };
        self.inject(fault);
    }

    /// Counts failovers, and sometimes interrupts one, or the promotion that ends it.
    pub fn follow_failovers(&mut self, broker: usize) {
        let state = self
            .two_replicas
            .as_ref()
            .filter(|_| broker < DATA_DISKS.len())
            .and_then(|_| self.metadata_of(broker));
        let (Some(state), Some(seen)) = (state, &mut self.two_replicas) else {
            return;
        };
        let mut replicas = (0..PARTITIONS).flat_map(|p| self.brokers[broker].partition(p));
        let is_promoting =
            replicas.any(|r| r.leadership().serving && r.raft().voter_sets().len() > 1);
        let was_promoting = std::mem::replace(&mut seen.promoting[broker], is_promoting);
        let victim = if seen.record_grants(broker, &state) {
            broker
        } else if is_promoting && !was_promoting {
            self.rng.index(DATA_DISKS.len())
        } else {
            return;
        };
        if !self.is_fault_free && !self.has_scripted_faults && self.rng.chance(250) {
            let (broker, operations) = (victim, self.rng.range(1..12));
            let fault = self.rng.pick(&[
                Fault::Kill { broker },
                Fault::PowerAfter { broker, operations },
                Fault::Isolate { broker },
            ]);
            self.inject(fault);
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
                let (voters, pairing) = (replica.raft().voter_sets(), replica.pairing());
                let is_open = state
                    .failovers
                    .is_open(&replica.topic_id(), replica.index());
                if is_open || voters != [BTreeSet::from(DATA_DISKS)] || pairing != Pairing::Paired {
                    return Some(format!(
                        "p{index} on broker {broker}: voters {voters:?}, {pairing:?}, open failover: {is_open}"
                    ));
                }
            }
        }
        None
    }
}
