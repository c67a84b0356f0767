//! Finds this broker's seeds that no longer lead to a member. A running cluster does not need them, but after a total loss
//! no new one forms while a seed is silent.

use super::discovery::identify;
use crate::metadata_client::MetadataClient;
use futures_util::future::{BoxFuture, join_all};
use logd_replication::peers::Peers;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// A seed that is not a member yet may join, and a name may resolve differently.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct SeedMonitor {
    seeds: Vec<String>,
    stale: Mutex<Vec<String>>,
}

impl SeedMonitor {
    pub fn new(seeds: Vec<String>) -> Arc<Self> {
        Arc::new(Self {
            seeds,
            stale: Mutex::default(),
        })
    }

    pub fn stale_seeds(&self) -> Vec<String> {
        self.stale.lock().clone()
    }

    /// Runs until the metadata group stops.
    pub fn run(
        self: Arc<Self>,
        metadata: Arc<MetadataClient>,
        peers: Peers,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut view = metadata.watch();
            loop {
                let brokers = view.borrow_and_update().brokers.clone();
                let checks = self.seeds.iter().map(|seed| async {
                    is_stale(&metadata, &peers, seed)
                        .await
                        .then(|| seed.clone())
                });
                let stale: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
                let before = std::mem::replace(&mut *self.stale.lock(), stale.clone());
                for seed in stale.iter().filter(|seed| !before.contains(seed)) {
                    warn!(
                        seed,
                        "a seed is not a member of this cluster; remove it from node.seeds, or no cluster could form after a total loss"
                    );
                }
                let changed = view.wait_for(|state| state.brokers != brokers);
                if let Ok(Err(_)) = tokio::time::timeout(CHECK_INTERVAL, changed).await {
                    return;
                }
            }
        })
    }
}

/// A seed can be another name for a member's address, which only a response can show.
async fn is_stale(metadata: &MetadataClient, peers: &Peers, seed: &str) -> bool {
    if metadata
        .view()
        .brokers
        .values()
        .any(|broker| broker.rpc == seed)
    {
        return false;
    }
    let response = identify(seed, peers.connector(), None).await;
    let view = metadata.view();
    match response {
        Ok(identity) => view.node_of(identity.disk).is_none(),
        // A member that is down may be the one with that name.
        Err(_) => view.brokers.values().all(|broker| {
            broker.replica == metadata.disk() || peers.detector().is_alive(broker.replica)
        }),
    }
}
