//! How an optional service adds to the cluster's health report.

use logd_proto::rpc::admin::{Finding, MirrorHealth, RemoteHealth};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// One service's part of the report, for the whole cluster.
#[derive(Debug, Default)]
pub struct ServiceHealth {
    pub findings: Vec<Finding>,
    pub remote: Option<RemoteHealth>,
    pub mirrors: Option<MirrorHealth>,
}

/// Collects a service's part, and waits for another broker for at most the given time. It must hold the service only weakly,
/// because the list of sources outlives it.
pub type HealthSource =
    Arc<dyn Fn(Duration) -> Pin<Box<dyn Future<Output = ServiceHealth> + Send>> + Send + Sync>;

/// Clones share the list.
#[derive(Clone, Default)]
pub struct HealthSources(watch::Sender<Vec<HealthSource>>);

impl HealthSources {
    pub fn add(&self, source: HealthSource) {
        self.0.send_modify(|sources| sources.push(source));
    }

    pub fn all(&self) -> Vec<HealthSource> {
        self.0.borrow().clone()
    }
}

impl std::fmt::Debug for HealthSources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HealthSources")
    }
}
