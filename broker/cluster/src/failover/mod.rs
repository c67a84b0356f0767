//! Failover of partitions with two replicas, by Vertical Paxos (`docs/internals/two-replicas.md`).
//!
//! Both replicas acknowledge every record, so either can continue alone. The controller makes sure that only one does.

mod controller;
pub(super) mod flapping;
pub(super) mod host;
#[cfg(test)]
mod model;
#[cfg(test)]
mod model_tests;
mod rules;
mod status;
mod task;

pub use controller::monitor_controller;
pub use status::{FailoverStatus, replica_statuses};
pub use task::TwoReplicaFailoverTask;
