//! The real group, transaction and share coordinators on a simulated broker.
//!
//! Only the metadata is replaced: topics are fixed, and leaders are announced on a shared table.

use crate::FOUNDERS;
use crate::dice::Dice;
use crate::link::Links;
use crate::share_groups::{RecordId, SimShareHost};
use futures_util::future::BoxFuture;
use logd::cluster::{BUILD, FeatureLevel};
use logd::consumer_groups;
use logd::coordinators::{
    Host, PartitionLeader, ReplicatedLog, Runtime, ServiceSpec, StateLog, TopicInfo,
};
use logd::partition::{Clock, Partition, Registry};
use logd::raft::{CallError, DiskId};
use logd::transactions::{self, TransactionCoordinator, TransactionHost};
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_share::ShareGroups;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(50);

/// The metadata that all brokers of a run share.
#[derive(Default)]
pub struct Catalog {
    pub topics: BTreeMap<String, TopicInfo>,
    leaders: Mutex<BTreeMap<(Uuid, i32), PartitionLeader>>,
    next_producer_id: AtomicI64,
    pub dead_letters: Mutex<BTreeSet<RecordId>>,
}

impl Catalog {
    pub fn with_topic(mut self, name: &str, id: [u8; 16], partitions: i32) -> Self {
        let (id, internal) = (Uuid::from_bytes(id), name.starts_with("__"));
        self.topics.insert(
            name.into(),
            TopicInfo {
                id,
                partitions,
                internal,
            },
        );
        self
    }
}

struct SimHost {
    catalog: Arc<Catalog>,
    registry: Arc<Registry>,
    links: Links,
    /// Never notified: markers are retried on their back-off alone.
    leader_changes: watch::Sender<()>,
}

impl SimHost {
    async fn announce_leaders(self: Arc<Self>) {
        loop {
            for partition in self.registry.all() {
                let (key, leadership) = (
                    (partition.topic_id(), partition.index()),
                    partition.leadership(),
                );
                let (disk, term) = (self.disk(), leadership.term);
                let mut leaders = self.catalog.leaders.lock();
                if leadership.serving && leaders.get(&key).is_none_or(|known| known.term < term) {
                    leaders.insert(key, PartitionLeader { disk, term });
                }
            }
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    }
}

impl Host for SimHost {
    fn disk(&self) -> DiskId {
        self.links.disk
    }

    fn feature_level(&self) -> FeatureLevel {
        BUILD
    }

    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.catalog.topics.get(name).copied()
    }

    fn create_topic(&self, _: ServiceSpec) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("the topics of a run are fixed")
    }

    fn replica(&self, topic: Uuid, index: i32) -> Option<Arc<dyn StateLog>> {
        ReplicatedLog::find(&self.registry, topic, index)
    }

    fn replica_changes(&self) -> watch::Receiver<()> {
        self.registry.changes()
    }

    /// As on a real broker, a deposed leader trusts itself first.
    fn leader(&self, topic: Uuid, index: i32) -> Option<PartitionLeader> {
        let local = self.registry.get(&topic, index).map(|p| p.leadership());
        match local.filter(|local| local.serving) {
            Some(local) => Some(PartitionLeader {
                disk: self.disk(),
                term: local.term,
            }),
            None => self.catalog.leaders.lock().get(&(topic, index)).copied(),
        }
    }

    fn call_peer(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>> {
        self.links.call_body(peer, request, timeout)
    }
}

impl TransactionHost for SimHost {
    fn registry(&self) -> &Registry {
        &self.registry
    }

    fn brokers(&self) -> Vec<DiskId> {
        FOUNDERS.into()
    }

    fn leader_changes(&self) -> watch::Receiver<()> {
        self.leader_changes.subscribe()
    }

    fn has_metadata_leader(&self) -> bool {
        true
    }

    fn allocate_producer_id(&self) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async {
            Some(
                self.catalog
                    .next_producer_id
                    .fetch_add(1, Ordering::Relaxed),
            )
        })
    }
}

pub struct Services {
    host: Arc<SimHost>,
    pub runtime: Runtime,
    pub groups: Arc<consumer_groups::Coordinator>,
    pub transactions: Arc<TransactionCoordinator>,
    pub share: ShareGroups,
}

impl Services {
    /// Must be called within the broker's runtime.
    pub fn start(
        catalog: Arc<Catalog>,
        registry: Arc<Registry>,
        links: Links,
        clock: Clock,
    ) -> Arc<Self> {
        let host = Arc::new(SimHost {
            catalog,
            registry,
            links,
            leader_changes: watch::Sender::default(),
        });
        tokio::spawn(host.clone().announce_leaders());
        let runtime = Runtime::new(host.clone(), clock.clone());
        let topics = host
            .catalog
            .topics
            .iter()
            .map(|(name, t)| (name.as_str().into(), t.id, t.partitions));
        let topics = Arc::new(consumer_groups::StaticCatalog {
            version: 0,
            topics: topics.collect(),
        });
        let mut limits = consumer_groups::Limits::default();
        limits.consumer.session_timeout_ms = crate::group_members::SESSION_TIMEOUT_MS as i64;
        limits.consumer.assignment_interval_ms = 100;
        let settings = consumer_groups::Settings {
            catalog: Arc::new(move || topics.clone()),
            limits: Arc::new(move |_| limits),
            clock: clock.clone(),
            wall_clock: clock.clone(),
            ..Default::default()
        };
        let groups = consumer_groups::Coordinator::register(&runtime, settings);
        let groups = Arc::new(groups.expect("a new runtime"));
        let share_host = Arc::new(SimShareHost {
            catalog: host.catalog.clone(),
            has_current_metadata: Mutex::new(false),
            dice: Mutex::new(Dice::new(clock().unsigned_abs() ^ (host.disk() << 48))),
            clock: clock.clone(),
        });
        let share = ShareGroups::register(&runtime, share_host.clone(), share_host);
        let settings = transactions::Settings {
            timeout_max: Arc::new(|| 900_000),
            expiration: Arc::new(|| 604_800_000),
            first_producer_id: Arc::new(|| 0),
            wall_clock: clock.clone(),
            clock,
        };
        let transactions =
            TransactionCoordinator::register(&runtime, settings, host.clone(), groups.clone());
        let transactions = transactions.expect("a new runtime");
        Arc::new(Self {
            host,
            runtime,
            groups,
            transactions,
            share: share.expect("a new runtime"),
        })
    }

    pub fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        self.host.registry.get(&self.host.topic(topic)?.id, index)
    }
}

pub type AnyResponse = Arc<dyn Any + Send + Sync>;

/// A client's request: what the Kafka API would do with the services on its behalf.
#[derive(Clone)]
pub struct ServiceCall {
    pub name: &'static str,
    pub run: Arc<dyn Fn(Arc<Services>) -> BoxFuture<'static, AnyResponse> + Send + Sync>,
}

impl ServiceCall {
    pub fn new<F>(
        name: &'static str,
        run: impl FnOnce(Arc<Services>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: Send + Sync> + Send + 'static,
    {
        Self {
            name,
            run: Arc::new(move |services| {
                let running = run.clone()(services);
                Box::pin(async move { Arc::new(running.await) as AnyResponse })
            }),
        }
    }
}

impl std::fmt::Debug for ServiceCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}
