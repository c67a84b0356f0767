//! Replicated partitions and the cluster that holds them. Internal to `logd`, which re-exports these modules.

pub mod cluster;
pub mod partition;
pub mod peers;
pub mod raft;

#[cfg(any(test, feature = "test-support"))]
pub mod test_support;

use logd_base::{access, config, metrics, text, tls};
