//! The tests.

mod control_plane;
mod coordinators;
mod deposed_leaders;
mod forced_recovery;
mod generated;
mod isolated_coordinators;
mod liveness;
mod maintenance;
mod mirror;
mod network_partitions;
mod peer_calls;
mod replication;
pub mod share_groups;
mod stale_disks;
mod stale_leaders;
mod stale_metadata;
mod stale_replicas;
#[cfg(feature = "tiered")]
mod tiered;
mod transactions;
mod two_replicas;
