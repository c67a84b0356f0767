//! The input and output of the load planner.

use crate::metadata::command::Move;
use logd_proto::Uuid;
use std::collections::BTreeMap;

/// A broker that takes part in balancing. Drained brokers and witnesses do not.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerCapacity {
    pub node: i32,
    /// The space available to partitions: what they use now, plus the free space.
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    /// False while its disk is slow or full: it then only gives load away.
    pub accepts_load: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct PartitionLoad {
    pub topic: Uuid,
    pub index: i32,
    /// The preferred leader first. May name brokers that do not take part; their replicas stay.
    pub replicas: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    pub bytes_per_second: u64,
    /// It counts towards its brokers' load, but must not change.
    pub pinned: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoadModel {
    pub brokers: Vec<BrokerCapacity>,
    /// By node id, also of brokers that do not take part.
    pub racks: BTreeMap<i32, String>,
    pub partitions: Vec<PartitionLoad>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PlanLimits {
    /// How far a broker may be from its fair share before anything moves, as a fraction of that share.
    pub tolerance: f64,
    /// The most partitions that the plan may change.
    pub max_moves: usize,
}

/// The load that an assignment puts on one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BrokerUsage {
    pub disk_bytes: u64,
    /// Written to all of its replicas, by producers or by replication.
    pub inbound_bytes_per_second: u64,
    /// Produced to the partitions whose preferred leader it is.
    pub leader_bytes_per_second: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerForecast {
    pub node: i32,
    pub capacity_bytes: u64,
    pub before: BrokerUsage,
    pub after: BrokerUsage,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoadPlan {
    pub moves: Vec<Move>,
    pub brokers: Vec<BrokerForecast>,
    /// The total size of the new replicas.
    pub bytes_to_copy: u64,
    /// Every broker ends within the tolerance. Large partitions, racks or full disks can prevent that.
    pub within_tolerance: bool,
}
