//! Collects high watermarks and log start offsets from partition leaders, for the consumer lag metrics.
//!
//! Remote leaders are queried through the admin service, which brokers may call on each other in a secured cluster.

use crate::cluster::{Cluster, ClusterState};
use crate::consumer_groups::{HighWatermarkSource, HighWatermarks, Name, Watermarks};
use crate::partition::PartitionRegistry;
use futures_util::future::join_all;
use logd_proto::Uuid;
use logd_proto::rpc::admin as api;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// By topic id, so that a recreated topic inherits nothing.
type ByPartitionId = HashMap<(Uuid, i32), Watermarks>;

pub struct HighWatermarkCollector {
    cluster: Arc<Cluster>,
    registry: Arc<PartitionRegistry>,
    /// The previous round's result: lag must not drop when a partition goes offline.
    last_known: ByPartitionId,
}

impl HighWatermarkCollector {
    pub fn new(cluster: Arc<Cluster>, registry: Arc<PartitionRegistry>) -> Self {
        Self {
            cluster,
            registry,
            last_known: HashMap::new(),
        }
    }

    /// Sends one request to each other live broker that leads one of `partitions`.
    async fn query_remote_leaders(
        &self,
        view: &ClusterState,
        partitions: &BTreeSet<(Name, i32)>,
    ) -> ByPartitionId {
        let cluster = &self.cluster;
        // A request selects one topic or, with an empty name, all topics.
        let mut filters: BTreeMap<i32, &str> = BTreeMap::new();
        for (name, index) in partitions {
            let topic = view.topic(name);
            if let Some(leader) = topic.and_then(|t| cluster.leaders.get(&t.id, *index)) {
                let filter = filters.entry(leader.node).or_insert(name);
                if *filter != &**name {
                    *filter = "";
                }
            }
        }
        filters.remove(&cluster.node_id());
        let mut requests = Vec::new();
        for (node, topic) in filters {
            requests.push(self.partitions_led_by(node, topic));
        }
        let mut led: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        // If a deposed leader responds too, the highest leader epoch wins.
        led.sort_by_key(|p| p.epoch);
        led.iter()
            .filter_map(|p| {
                let (low, high) = (p.log_start, p.high_watermark);
                Some((
                    (view.topic(&p.topic)?.id, p.partition),
                    Watermarks { high, low },
                ))
            })
            .collect()
    }

    /// Returns nothing if the broker does not respond in time.
    async fn partitions_led_by(&self, node: i32, topic: &str) -> Vec<api::LogOffsets> {
        let topic = topic.to_owned();
        let request = api::ListLogOffsetsRequest { topic };
        match self.cluster.query(node, request, REQUEST_TIMEOUT).await {
            Ok(listed) => listed.partitions,
            Err(error) => {
                tracing::debug!(node, %error, "cannot fetch high watermarks for consumer lag");
                Vec::new()
            }
        }
    }
}

impl HighWatermarkSource for HighWatermarkCollector {
    async fn fetch(&mut self, partitions: BTreeSet<(Name, i32)>) -> HighWatermarks {
        let view = self.cluster.view();
        let remote = self.query_remote_leaders(&view, &partitions).await;
        let previous = std::mem::take(&mut self.last_known);
        let mut watermarks = HighWatermarks::new();
        for (name, index) in partitions {
            let Some(topic) = view.topic(&name).filter(|t| t.target(index).is_some()) else {
                continue;
            };
            let id = (topic.id, index);
            let replica = self.registry.get(&topic.id, index);
            let local = replica
                .as_ref()
                .map(|r| r.offsets())
                .map(|offsets| Watermarks {
                    high: offsets.high_watermark,
                    low: offsets.log_start,
                });
            let from_leader = match replica.is_some_and(|r| r.lease().is_active()) {
                true => local,
                false => remote.get(&id).copied(),
            };
            // Without a leader, a local follower and the previous round give lower bounds.
            let watermark = from_leader.or(local.max(previous.get(&id).copied()));
            self.last_known.extend(watermark.map(|offset| (id, offset)));
            watermarks.insert((name, index), watermark);
        }
        watermarks
    }
}
