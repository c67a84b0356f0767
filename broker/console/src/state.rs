//! What all requests to the console share.

use crate::backend::Backend;
use crate::cache::Cache;
use crate::history::{History, SAMPLE_INTERVAL, Sample};
use crate::session::{ConnectionPool, Sessions};
use logd_proto::rpc::s3;
use logd_proto::rpc::{admin, backup, mirror};
use logd_schemas::{Registry, SharedDecoders};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::{Instant, MissedTickBehavior, interval};

#[derive(Default)]
pub(crate) struct Caches {
    pub cluster: Cache<admin::DescribeClusterResponse>,
    pub health: Cache<admin::HealthResponse>,
    pub load: Cache<admin::DescribeLoadResponse>,
    pub balancer: Cache<admin::DescribeBalancerResponse>,
    pub security: Cache<admin::DescribeSecurityResponse>,
    pub partitions: Cache<admin::ListPartitionsResponse>,
    pub share_records: Cache<admin::CountShareRecordsResponse>,
    pub backup_status: Cache<backup::StatusResponse>,
    pub mirror_status: Cache<mirror::StatusResponse>,
    pub buckets: Cache<Vec<s3::Bucket>>,
    pub access_keys: Cache<Vec<s3::AccessKey>>,
    /// For the schemas of this broker's own registry.
    pub decoders: SharedDecoders,
}

pub(crate) struct ConsoleState {
    pub backend: Arc<dyn Backend>,
    /// The path prefix, followed by `/console`.
    pub base: String,
    /// The registry at `console.schema_registry_url`.
    pub schema_registry: Option<Arc<Registry>>,
    pub caches: Caches,
    pub history: Mutex<History>,
    pub sessions: Sessions,
    pub connections: ConnectionPool,
    generation: AtomicU64,
}

impl ConsoleState {
    pub fn new(backend: Arc<dyn Backend>, base: String, schema_registry: Option<Registry>) -> Self {
        Self {
            backend,
            base,
            schema_registry: schema_registry.map(Arc::new),
            caches: Caches::default(),
            history: Mutex::default(),
            sessions: Sessions::default(),
            connections: ConnectionPool::default(),
            generation: AtomicU64::new(0),
        }
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// So that the page after an action shows its effect.
    pub fn invalidate_caches(&self) {
        self.generation.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the history, and frees what is no longer used. Never returns.
    pub async fn maintain(&self) {
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let time = jiff::Timestamp::now().as_second();
            let totals = self.backend.totals();
            self.history.lock().record(Sample { time, totals });
            self.sessions.prune(Instant::now());
            self.connections.prune(Instant::now());
            // The other caches hold one small answer each.
            self.caches.partitions.prune();
            self.caches.share_records.prune();
            self.caches.backup_status.prune();
            self.caches.mirror_status.prune();
        }
    }
}
