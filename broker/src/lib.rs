//! logd, the broker: Kafka's protocol outside, one Raft group per partition inside.
//!
//! Modules from the outside in; each depends only on those below it.

pub mod cli;
pub mod embedded;
pub mod node;

pub mod admin;
#[cfg(feature = "console")]
pub mod console;
pub mod http;
pub mod internal;
pub mod operator;
#[cfg(feature = "s3")]
pub mod s3;
pub mod server;
pub mod zookeeper;

pub mod api;
pub mod authorizer;
pub mod consumer_groups;
pub mod coordinators;
#[cfg(feature = "s3")]
pub mod objects;
pub mod transactions;
pub mod tree;

pub use logd_replication::{cluster, partition, peers, raft};

pub use logd_base::{access, config, login, metrics, tls};
