//! Publishes this broker's load with chitchat, and records the load of the others.

use super::report::BrokerLoad;
use super::table::LoadTable;
use super::transport::{GossipTransport, address_of};
use chitchat::{ChitchatConfig, ChitchatId, FailureDetectorConfig, KeyChangeEvent, spawn_chitchat};
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

/// The only key that a broker sets. Its value is a [`Sample`] in JSON.
const KEY: &str = "load";

/// Samples of one process that arrive further apart than this are not consecutive.
const SAMPLE_GAP_MAX: Duration = Duration::from_secs(10);

/// How long chitchat keeps a process that has ended. Until half of it has passed, every digest names it.
const DEAD_NODE_GRACE: Duration = Duration::from_secs(60);

const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The time between rounds in a cluster of this size; `None` if there is nobody to gossip with.
pub(super) fn round_interval(brokers: usize) -> Option<Duration> {
    match brokers {
        0 | 1 => None,
        // A round contacts three peers, which here are all of them.
        2..=4 => Some(Duration::from_secs(1)),
        _ => Some(Duration::from_millis(500)),
    }
}

#[derive(Serialize, Deserialize)]
struct Sample {
    disk: DiskId,
    /// Makes every sample a change, so that an idle broker's load does not become stale.
    sequence: u64,
    load: BrokerLoad,
}

/// When the last sample of each process arrived.
///
/// A sample may have waited at other brokers since its origin died, and clocks cannot be compared.
/// So a sample counts as new only if it closely follows another one from the same process.
#[derive(Default)]
struct Arrivals(HashMap<ChitchatId, Instant>);

impl Arrivals {
    /// Records an arrival, and returns whether the sample counts as new.
    fn record(&mut self, origin: &ChitchatId) -> bool {
        let now = Instant::now();
        let previous = self.0.insert(origin.clone(), now);
        previous.is_some_and(|at| now - at < SAMPLE_GAP_MAX)
    }

    fn prune(&mut self) {
        self.0.retain(|_, at| at.elapsed() < SAMPLE_GAP_MAX);
    }
}

pub(super) struct Gossiper {
    pub node: i32,
    pub disk: DiskId,
    pub transport: GossipTransport,
    pub table: Arc<LoadTable>,
    /// This broker's load.
    pub samples: watch::Receiver<BrokerLoad>,
}

impl Gossiper {
    /// Gossips until it is dropped. `seeds`: the registered brokers; later ones introduce themselves.
    pub async fn run(&mut self, seeds: &[i32], interval: Duration) -> Infallible {
        loop {
            // chitchat asserts on some inconsistent messages, which ends only its own task.
            let Err(error) = self.run_instance(seeds, interval).await;
            warn!(%error, "gossip failed and will restart; the load of other brokers is unknown meanwhile");
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    async fn run_instance(
        &mut self,
        seeds: &[i32],
        interval: Duration,
    ) -> anyhow::Result<Infallible> {
        let config = chitchat_config(self.node, seeds, interval);
        // chitchat stops when its handle is dropped.
        let handle = spawn_chitchat(config, Vec::new(), &self.transport).await?;
        let (chitchat, mut ended) = (handle.chitchat(), Box::pin(handle.termination_watcher()));
        let arrivals = Arc::new(Mutex::new(Arrivals::default()));
        let recorder = self.recorder(arrivals.clone());
        let _subscription = chitchat.lock().await.subscribe_event(KEY, recorder);
        let mut sequence = 0;
        loop {
            let (disk, load) = (self.disk, self.samples.borrow_and_update().clone());
            sequence += 1;
            let sample = serde_json::to_string(&Sample {
                disk,
                sequence,
                load,
            })?;
            chitchat.lock().await.self_node_state().set(KEY, sample);
            arrivals.lock().prune();
            tokio::select! {
                changed = self.samples.changed() => changed?,
                result = &mut ended => return Err(result.err().unwrap_or_else(|| anyhow::anyhow!("chitchat stopped"))),
            }
        }
    }

    fn recorder(
        &self,
        arrivals: Arc<Mutex<Arrivals>>,
    ) -> impl Fn(KeyChangeEvent) + Send + Sync + use<> {
        let (table, own_disk) = (self.table.clone(), self.disk);
        move |event: KeyChangeEvent| {
            // The event's key is what follows `KEY`; newer builds may set such keys.
            if !event.key.is_empty() || !arrivals.lock().record(event.node) {
                return;
            }
            match serde_json::from_str::<Sample>(event.value) {
                Ok(sample) if sample.disk == own_disk => {}
                Ok(sample) => table.record(sample.disk, sample.load),
                Err(error) => debug!(%error, "dropped a malformed load sample"),
            }
        }
    }
}

fn chitchat_config(node: i32, seeds: &[i32], interval: Duration) -> ChitchatConfig {
    let address = address_of(node);
    let seeds = seeds.iter().filter(|seed| **seed != node);
    ChitchatConfig {
        // Every digest repeats the id, so it is short. The random generation tells apart restarts and replaced disks.
        chitchat_id: ChitchatId::new(String::new(), rand::random(), address),
        // Peer connections have checked the cluster id.
        cluster_id: String::new(),
        gossip_interval: interval,
        listen_addr: address,
        seed_nodes: seeds.map(|seed| address_of(*seed).to_string()).collect(),
        // This failure detector only selects gossip partners.
        failure_detector_config: FailureDetectorConfig {
            sampling_window_size: 16,
            initial_interval: interval,
            dead_node_grace_period: DEAD_NODE_GRACE,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: DEAD_NODE_GRACE,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}
