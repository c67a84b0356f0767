//! logd, the broker: Kafka's protocol outside, one Raft group per partition inside.
//!
//! This crate assembles the broker from the other `logd-*` crates. Only [`embedded`] is a stable interface.

pub mod cli;
pub mod embedded;
pub mod node;

mod admin;
mod internal;
mod lag;
mod operator;

pub use logd_base::{access, config, login, metrics, tasks, tls};
pub use logd_cluster as cluster;
pub use logd_coordinator as coordinators;
pub use logd_groups as consumer_groups;
pub use logd_replication::{partition, peers, raft};
#[cfg(feature = "s3")]
pub use logd_s3::objects;
pub use logd_transactions as transactions;
pub use logd_zookeeper::tree;
