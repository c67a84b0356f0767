//! The history of a broker's metadata: how often it was recovered by force, and from whose log.
//!
//! Brokers with different lineages exchange only handshakes (`peers::compatibility`), because neither's
//! metadata continues the other's. A counter alone would not do, since two survivors may be recovered
//! independently.

use logd_proto::rpc::peer as rpc;
use logd_replication::raft::DiskId;
use serde::{Deserialize, Serialize};

/// The last forced recovery of the metadata group; all zeros where there was none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lineage {
    /// The number of forced recoveries so far.
    pub generation: u32,
    /// The disk from whose log the group continued.
    pub survivor: DiskId,
    /// The term in which the recovered group began.
    pub term: u64,
}

impl Lineage {
    /// The metadata group was never recovered by force.
    pub fn is_first(&self) -> bool {
        self.generation == 0
    }

    pub(super) fn from_wire(wire: Option<rpc::Lineage>) -> Self {
        wire.map_or_else(Self::default, |l| Self {
            generation: l.generation,
            survivor: l.survivor,
            term: l.term,
        })
    }

    pub(super) fn to_wire(self) -> Option<rpc::Lineage> {
        (!self.is_first()).then_some(rpc::Lineage {
            generation: self.generation,
            survivor: self.survivor,
            term: self.term,
        })
    }
}

/// The metadata group was recovered by force without this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this broker has metadata generation {ours}, and another broker has generation {theirs}: the metadata was \
     recovered by force without this broker. It restarts, replaces its metadata, and keeps its partitions"
)]
pub struct MetadataSuperseded {
    pub ours: u32,
    pub theirs: u32,
}
