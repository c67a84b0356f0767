//! The controller's record of two-replica failovers, which makes it the configuration master of Vertical Paxos. Pure.
//!
//! A failover is granted only from a membership that came after the previous failover. So if both replicas ask, the
//! first wins, and a repeated request changes nothing. `single_copy` decides which topics permit a failover, and
//! `crate::failover` carries it out.

use super::command::{FailoverEnd, FailoverRequest, PartitionFence, TopicId};
use imbl::OrdMap;
use logd_proto::Uuid;
use logd_replication::partition::PartitionSpec;
use logd_replication::raft::DiskId;
use logd_storage::Log;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The last failover of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Failover {
    /// Terms compare only within one generation of forced recovery.
    pub generation: u32,
    /// The term of the survivor's fence. A log that ends in an earlier term does not contain this failover.
    pub term: u64,
    pub survivor: DiskId,
    /// Term and index of the survivor's last entry at the fence.
    pub last: (u64, u64),
    /// The index of the membership entry that gave the partition a second voter again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<u64>,
}

impl Failover {
    /// The index that `disk` must hold before it votes. A copy of the survivor's disk from before the end would
    /// otherwise lead alone.
    pub fn floor_of(&self, disk: DiskId) -> u64 {
        self.ended_at.filter(|_| disk == self.survivor).unwrap_or(0)
    }

    /// Keeps a replica that is about to open from voting or leading with a log from before this failover or its end.
    pub fn restrict(&self, spec: &mut PartitionSpec, log: &Log) {
        if spec.generation != self.generation {
            return;
        }
        spec.recovery_term = spec.recovery_term.max(self.term);
        let floor = self.floor_of(spec.replica);
        if log.bounds().last.is_none_or(|last| last.index < floor) {
            spec.floor = spec.floor.max(floor);
        }
    }
}

/// What the metadata knows of the broker that sent a request.
#[derive(Debug, Clone, Copy)]
pub struct Requester {
    pub registered_start: u64,
    /// The number of forced recoveries of this metadata.
    pub lineage: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Failovers {
    partitions: OrdMap<TopicId, BTreeMap<i32, Failover>>,
    /// Start counter and number of each disk's last request.
    requests: BTreeMap<DiskId, (u64, u64)>,
}

impl Failovers {
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.requests.is_empty()
    }

    pub fn get(&self, topic: &Uuid, partition: i32) -> Option<Failover> {
        let partitions = self.partitions.get(&TopicId(*topic))?;
        partitions.get(&partition).copied()
    }

    /// The failover that binds a replica of `generation`.
    pub fn in_generation(&self, topic: &Uuid, partition: i32, generation: u32) -> Option<Failover> {
        let failover = self.get(topic, partition);
        failover.filter(|failover| failover.generation == generation)
    }

    /// Whether the partition has failed over, and its survivor may still be the only voter.
    pub fn is_open(&self, topic: &Uuid, partition: i32) -> bool {
        let failover = self.get(topic, partition);
        failover.is_some_and(|failover| failover.ended_at.is_none())
    }

    pub fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.partitions.keys().map(|topic| topic.0)
    }

    pub fn has_topic(&self, topic: &Uuid) -> bool {
        self.partitions.contains_key(&TopicId(*topic))
    }

    /// Whether a failover came after this generation and term.
    pub fn supersedes(&self, topic: &Uuid, partition: i32, position: (u32, u64)) -> bool {
        let failover = self.get(topic, partition);
        failover.is_some_and(|failover| position < (failover.generation, failover.term))
    }

    /// Decides a request, once. Returns the partitions that fail over.
    pub fn decide<'a>(
        &mut self,
        request: &'a FailoverRequest,
        requester: Requester,
        is_permitted: impl Fn(&PartitionFence) -> bool,
    ) -> Vec<&'a PartitionFence> {
        let sequence = (request.start, request.number);
        // The sender lifts its fences when it restarts or gets an answer, so a late copy must have no effect.
        let is_new = self.requests.get(&request.disk) < Some(&sequence);
        let is_current = request.start == requester.registered_start;
        if !is_new || !is_current || request.lineage != requester.lineage {
            return Vec::new();
        }
        self.requests.insert(request.disk, sequence);
        let mut granted = Vec::new();
        for fence in &request.partitions {
            let position = (fence.generation, fence.membership_term);
            if self.supersedes(&fence.topic.0, fence.partition, position) || !is_permitted(fence) {
                continue;
            }
            let failover = Failover {
                generation: fence.generation,
                term: fence.term,
                survivor: request.disk,
                last: fence.last,
                ended_at: None,
            };
            let partitions = self.partitions.entry(fence.topic).or_default();
            partitions.insert(fence.partition, failover);
            granted.push(fence);
        }
        granted
    }

    pub fn end(&mut self, end: &FailoverEnd) {
        let partitions = self.partitions.get_mut(&end.topic);
        let failover = partitions.and_then(|partitions| partitions.get_mut(&end.partition));
        if let Some(failover) = failover.filter(|failover| failover.term == end.term) {
            failover.ended_at.get_or_insert(end.index);
        }
    }

    pub(crate) fn remove_partition(&mut self, topic: TopicId, partition: i32) {
        if let Some(partitions) = self.partitions.get_mut(&topic) {
            partitions.remove(&partition);
        }
    }

    pub(super) fn remove_topic(&mut self, topic: TopicId) {
        self.partitions.remove(&topic);
    }

    pub(super) fn remove_disk(&mut self, disk: DiskId) {
        self.requests.remove(&disk);
    }
}
