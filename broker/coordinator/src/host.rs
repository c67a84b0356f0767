//! What the runtime needs of the broker that it runs in. The simulation has a host of its own.

use crate::error::Isolated;
use crate::log::StateLog;
use crate::replicated::ReplicatedLog;
use crate::spec::ServiceSpec;
use futures_util::future::BoxFuture;
use logd_base::config::live::DynamicConfig;
use logd_base::watch;
use logd_cluster::{Cluster, CreateTopicError};
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::partition::PartitionRegistry;
use logd_replication::peers::Peers;
use logd_replication::raft::{CallError, DiskId};
use std::sync::Arc;
use std::time::Duration;

/// Fifty partitions start in less time than this. If they do not, the client retries.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker gives up waiting for others after it was isolated at this many checks in a row.
const ISOLATED_CHECKS_MAX: u32 = 8;
const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    pub id: Uuid,
    pub partitions: i32,
    pub internal: bool,
}

/// A partition's leader as last known here, which may be out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLeader {
    pub disk: DiskId,
    pub term: u64,
}

pub trait Host: Send + Sync + 'static {
    /// This broker's disk, by which peers address it.
    fn disk(&self) -> DiskId;

    fn topic(&self, name: &str) -> Option<TopicInfo>;

    /// Creates a service's topic. It is no error if the topic exists.
    fn create_topic(&self, spec: ServiceSpec) -> BoxFuture<'_, Result<(), String>>;

    /// This broker's replica of a partition.
    fn replica(&self, topic: Uuid, index: i32) -> Option<Arc<dyn StateLog>>;

    /// Notifies when this broker gains or loses a replica.
    fn replica_changes(&self) -> watch::Receiver<()>;

    /// `None` also if the last known leader is down: a request to it would have an unknown outcome.
    fn leader(&self, topic: Uuid, index: i32) -> Option<PartitionLeader>;

    /// Whether this broker reaches no majority of the brokers, itself included.
    fn is_isolated(&self) -> bool {
        false
    }

    fn call_peer(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>>;
}

impl dyn Host {
    /// Runs `work`, which waits for other brokers, so long as the client would fare no better elsewhere.
    ///
    /// # Errors
    /// If this broker is isolated for two seconds meanwhile. `work` may have taken effect.
    pub async fn unless_isolated<T>(&self, work: impl Future<Output = T>) -> Result<T, Isolated> {
        let isolated = async {
            let mut checks = 0;
            while checks < ISOLATED_CHECKS_MAX {
                tokio::time::sleep(ISOLATION_CHECK_INTERVAL).await;
                checks = if self.is_isolated() { checks + 1 } else { 0 };
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = isolated => Err(Isolated),
        }
    }

    /// A service's topic, created if necessary. A user's topic of the same name is never taken over.
    ///
    /// # Errors
    /// A message for the client, if the topic cannot be created now.
    pub fn ensure_topic(&self, spec: ServiceSpec) -> BoxFuture<'_, Result<TopicInfo, String>> {
        Box::pin(async move {
            let name = spec.topic;
            if self.topic(name).is_none() {
                self.create_topic(spec).await?;
            }
            match self.topic(name) {
                Some(topic) if topic.internal => Ok(topic),
                Some(_) => Err(format!(
                    "{name} exists as an ordinary topic; move its records elsewhere and delete it"
                )),
                None => Err(format!(
                    "{name} is not in this broker's metadata; try again"
                )),
            }
        })
    }
}

/// A broker of a real cluster.
pub struct ClusterHost {
    pub cluster: Arc<Cluster>,
    pub registry: Arc<PartitionRegistry>,
    pub peers: Peers,
    pub settings: DynamicConfig,
}

impl Host for ClusterHost {
    fn disk(&self) -> DiskId {
        self.cluster.disk()
    }

    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.cluster.view().topic(name).map(|topic| TopicInfo {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            internal: topic.internal,
        })
    }

    fn create_topic(&self, spec: ServiceSpec) -> BoxFuture<'_, Result<(), String>> {
        let topic = spec.new_topic(&self.settings.snapshot().config);
        Box::pin(async move {
            let creating = self
                .cluster
                .topics
                .create_topics(vec![topic], false, CREATE_TIMEOUT);
            let Ok(mut created) = tokio::time::timeout(CREATE_TIMEOUT, creating).await else {
                return Err(format!(
                    "{} could not be created in time: check the metadata quorum and each broker's free disk space",
                    spec.topic
                ));
            };
            match created.pop() {
                Some(Ok(_) | Err(CreateTopicError::Exists(_))) | None => Ok(()),
                Some(Err(error)) => Err(error.to_string()),
            }
        })
    }

    fn replica(&self, topic: Uuid, index: i32) -> Option<Arc<dyn StateLog>> {
        ReplicatedLog::find(&self.registry, topic, index)
    }

    fn replica_changes(&self) -> watch::Receiver<()> {
        self.registry.changes()
    }

    fn leader(&self, topic: Uuid, index: i32) -> Option<PartitionLeader> {
        let local = self.registry.get(&topic, index).map(|p| p.leadership());
        if let Some(local) = local.filter(|local| local.serving) {
            let (disk, term) = (self.disk(), local.term);
            return Some(PartitionLeader { disk, term });
        }
        let claim = self.cluster.leaders.get(&topic, index)?;
        let disk = self.cluster.view().brokers.get(&claim.node)?.replica;
        let is_reachable = disk != self.disk() && self.cluster.liveness.is_alive(claim.node);
        is_reachable.then_some(PartitionLeader {
            disk,
            term: claim.term,
        })
    }

    fn is_isolated(&self) -> bool {
        let view = self.cluster.view();
        let brokers = view.brokers.keys();
        let reached = brokers.filter(|node| self.cluster.liveness.is_alive(**node));
        2 * reached.count() <= view.brokers.len()
    }

    fn call_peer(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>> {
        Box::pin(self.peers.call(peer, request, timeout))
    }
}
