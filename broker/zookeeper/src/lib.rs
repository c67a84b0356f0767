//! The ZooKeeper service: [`server`] is the client port, and [`tree`] the replicated state behind it. Internal to `logd`.

pub mod server;
pub mod tree;

mod service;

pub use service::ZooKeeperService;
