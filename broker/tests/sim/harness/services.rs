//! The real group, transaction and share coordinators on a simulated broker, with short timeouts and its clock.

use super::rng::Rng;
use super::topics::{COMPACTED, RETAINED, topic_settings};
use super::world::World;
use crate::scenarios::share_groups::{RecordId, SimShareHost};
use futures_util::future::BoxFuture;
use logd::cluster::TopicRecord;
use logd::consumer_groups;
use logd::coordinators::{ClusterHost, Host, Runtime, TopicInfo};
use logd::node::Member;
use logd::partition::Partition;
use logd::transactions::{self, TransactionCoordinator};
use logd_proto::Uuid;
use logd_share::ShareGroups;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The topics of the coordinators and of their clients.
#[derive(Default)]
pub struct Catalog {
    pub topics: BTreeMap<String, TopicInfo>,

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

impl World {
    /// Lets the brokers run the coordinators. A topic of the catalog replaces the standard topic with its ID.
    pub fn use_services(&mut self, catalog: &Arc<Catalog>) {
        for (name, topic) in &catalog.topics {
            self.topics.retain(|standard| standard.id.0 != topic.id);
            self.topics.push(TopicRecord {
                internal: topic.internal,
                overrides: topic_settings(if topic.internal { COMPACTED } else { RETAINED }),
                ..TopicRecord::new(
                    topic.id,
                    name.clone(),
                    vec![Vec::new(); topic.partitions as usize],
                )
            });
        }
        for broker in &mut self.brokers {
            broker.catalog = Some(catalog.clone());
        }
    }
}

pub struct Services {
    host: Arc<ClusterHost>,
    _runtime: Arc<Runtime>,
    pub groups: Arc<consumer_groups::GroupCoordinator>,
    pub transactions: Arc<TransactionCoordinator>,
    pub share: ShareGroups,
}

impl Services {
    /// Must be called within the broker's runtime.
    pub fn start(catalog: Arc<Catalog>, member: &Member) -> Arc<Self> {
        let clock = member.clock.clone();
        let host = Arc::new(ClusterHost {
            cluster: member.cluster.clone(),
            registry: member.registry.clone(),
            peers: member.peers.clone(),
            settings: member.settings.clone(),
        });
        let runtime = Arc::new(Runtime::new(host.clone(), clock.clone()));
        let weak = Arc::downgrade(&runtime);
        let handler = move |request: &_| weak.upgrade()?.handle_peer(request);
        assert!(
            member
                .requests
                .set_service_handler(Box::new(handler))
                .is_ok()
        );
        let topics = catalog
            .topics
            .iter()
            .map(|(name, t)| (name.as_str().into(), t.id, t.partitions));
        let topics = Arc::new(consumer_groups::StaticCatalog {
            version: 0,
            topics: topics.collect(),
            deleted_epoch_max: 0,
        });
        let mut limits = consumer_groups::GroupLimits::default();
        limits.consumer.session_timeout_ms =
            crate::workloads::group_members::SESSION_TIMEOUT_MS as i64;
        limits.consumer.assignment_interval_ms = 100;
        let settings = consumer_groups::GroupCoordinatorSettings {
            catalog: Arc::new(move || topics.clone()),
            limits: Arc::new(move |_| limits),
            clock: clock.clone(),
            wall_clock: clock.clone(),
            ..Default::default()
        };
        let groups = consumer_groups::GroupCoordinator::register(&runtime, settings);
        let groups = Arc::new(groups.expect("a new runtime"));
        let share_host = Arc::new(SimShareHost {
            catalog: catalog.clone(),
            has_current_metadata: Mutex::new(false),
            rng: Mutex::new(Rng::new(clock().unsigned_abs() ^ (host.disk() << 48))),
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
            _runtime: runtime,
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
