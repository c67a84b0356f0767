//! The sizes of partitions, and how much more each disk may receive. Pure.

use logd_proto::Uuid;
use std::collections::BTreeMap;

/// No plan fills more than this fraction of a broker's capacity.
pub const DISK_FILL_MAX: f64 = 0.85;

/// The bytes that a plan may copy to a broker. Replicas that leave it do not add to them, because moves finish in any order.
pub fn spare_bytes(capacity_bytes: u64, free_bytes: u64) -> u64 {
    free_bytes.saturating_sub((capacity_bytes as f64 * (1.0 - DISK_FILL_MAX)) as u64)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerSpace {
    /// Its replicas plus its free space. Other files on the same file system do not count.
    pub capacity_bytes: u64,
    /// Its replicas, once the copies in progress have ended.
    pub used_bytes: u64,
}

impl BrokerSpace {
    pub fn spare_bytes(self) -> u64 {
        let free_bytes = self.capacity_bytes.saturating_sub(self.used_bytes);
        spare_bytes(self.capacity_bytes, free_bytes)
    }

    /// The used fraction of the capacity after `added_bytes` have arrived.
    pub fn fill_with(self, added_bytes: u64) -> f64 {
        (self.used_bytes + added_bytes) as f64 / self.capacity_bytes.max(1) as f64
    }
}

/// What has been measured. A plan copies no other partition, and copies to no other broker.
#[derive(Debug, Clone, Default)]
pub struct ClusterSpace {
    pub brokers: BTreeMap<i32, BrokerSpace>,
    /// The size of one replica.
    pub partition_bytes: BTreeMap<(Uuid, i32), u64>,
}
