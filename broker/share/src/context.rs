//! What share groups need of their broker.

use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_base::config::start::ShareSettings;
use logd_cluster::Cluster;
use logd_coordinator::Millis;
use logd_proto::Uuid;
use logd_replication::partition::Clock;
use std::sync::Arc;

/// The simulation has an implementation of its own.
pub trait ShareHost: Send + Sync {
    /// Monotonic, and counts from the Unix epoch.
    fn now(&self) -> Millis;
    /// The system clock, for comparisons with the timestamps of records.
    fn wall_time(&self) -> Millis {
        self.now()
    }
    fn random(&self) -> u64;
    fn settings(&self, group: &str) -> ShareSettings;
    /// After it succeeds, this broker has every change to a group's settings or to the topics that was confirmed before the call.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>>;
    fn max_sessions(&self) -> usize;
    /// A topic's id and number of partitions.
    fn topic(&self, name: &str) -> Option<(Uuid, i32)>;
    /// Whether this broker's metadata has no topic with this id. The default suits a host that deletes none.
    fn lacks_topic(&self, _id: &Uuid) -> bool {
        false
    }
}

pub struct BrokerContext {
    pub cluster: Arc<Cluster>,
    pub config: DynamicConfig,
    pub clock: Clock,
}

impl ShareHost for BrokerContext {
    fn now(&self) -> Millis {
        (self.clock)()
    }

    fn wall_time(&self) -> Millis {
        let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        elapsed.as_millis().try_into().unwrap_or(Millis::MAX)
    }

    fn random(&self) -> u64 {
        rand::random()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        self.cluster.metadata.read_barrier()
    }

    fn max_sessions(&self) -> usize {
        self.config.snapshot().config.share.max_sessions
    }

    fn settings(&self, group: &str) -> ShareSettings {
        let view = self.cluster.view();
        self.config
            .snapshot()
            .config
            .share
            .for_group(view.groups.get(group))
    }

    fn topic(&self, name: &str) -> Option<(Uuid, i32)> {
        let view = self.cluster.view();
        let topic = view.topic(name)?;
        Some((topic.id, topic.partitions.len().try_into().ok()?))
    }

    fn lacks_topic(&self, id: &Uuid) -> bool {
        !self.cluster.view().topics.contains_key(id)
    }
}
