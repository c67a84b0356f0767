//! Replicated partitions and the connections between brokers. Internal to `logd`, which re-exports these modules.

pub mod partition;
pub mod peers;
pub mod raft;

#[cfg(any(test, feature = "test-support"))]
pub mod test_support;

use logd_base::{config, login, metrics, tls};
