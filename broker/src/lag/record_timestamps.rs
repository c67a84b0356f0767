//! Collects record timestamps from partition leaders, for consumer lag in seconds.
//!
//! Each round sends at most one request to each leader, which limits the time that it spends on it.

use crate::cluster::Cluster;
use crate::consumer_groups::{Name, RecordTimestamps, TimestampSource};
use crate::partition::{LogPosition, PartitionRegistry, record_timestamps};
use futures_util::future::join_all;
use logd_proto::rpc::admin as api;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub struct TimestampCollector {
    cluster: Arc<Cluster>,
    registry: Arc<PartitionRegistry>,
    /// The previous round's result: lag keeps growing while a partition is offline.
    last_known: HashMap<LogPosition, i64>,
}

impl TimestampCollector {
    pub fn new(cluster: Arc<Cluster>, registry: Arc<PartitionRegistry>) -> Self {
        Self {
            cluster,
            registry,
            last_known: HashMap::new(),
        }
    }

    async fn query_leader(
        &self,
        leader: i32,
        positions: &[LogPosition],
    ) -> Vec<(LogPosition, Option<i64>)> {
        let found = if leader == self.cluster.node_id() {
            record_timestamps(&self.registry, positions).await
        } else {
            self.query_remote(leader, positions).await
        };
        found
            .into_iter()
            .filter_map(|(index, timestamp)| Some((*positions.get(index)?, timestamp)))
            .collect()
    }

    /// Returns nothing if the broker does not respond in time.
    async fn query_remote(
        &self,
        node: i32,
        positions: &[LogPosition],
    ) -> Vec<(usize, Option<i64>)> {
        let positions = positions
            .iter()
            .map(|&(topic, partition, offset)| api::LogPosition {
                topic_id: bytes::Bytes::copy_from_slice(&topic.to_bytes()),
                partition,
                offset,
            });
        let request = api::ListRecordTimestampsRequest {
            positions: positions.collect(),
        };
        match self.cluster.query(node, request, REQUEST_TIMEOUT).await {
            Ok(response) => {
                let timestamps = response.timestamps.into_iter();
                timestamps
                    .map(|found| (found.position as usize, found.timestamp_ms))
                    .collect()
            }
            Err(error) => {
                tracing::debug!(node, %error, "cannot fetch record timestamps for consumer lag");
                Vec::new()
            }
        }
    }
}

impl TimestampSource for TimestampCollector {
    async fn fetch(&mut self, positions: Vec<(Name, i32, i64)>) -> RecordTimestamps {
        let view = self.cluster.view();
        let previous = std::mem::take(&mut self.last_known);
        // By topic id, so that a recreated topic inherits nothing.
        let mut wanted: Vec<(Name, LogPosition)> = Vec::new();
        for (name, partition, offset) in positions {
            if let Some(id) = view.topic(&name).map(|topic| topic.id) {
                wanted.push((name, (id, partition, offset)));
            }
        }
        // Unknown timestamps go first, in case a leader reaches its time limit.
        wanted.sort_by_key(|(_, position)| previous.contains_key(position));
        let mut by_leader: BTreeMap<i32, Vec<LogPosition>> = BTreeMap::new();
        for (_, position) in &wanted {
            if let Some(leader) = self.cluster.leaders.get(&position.0, position.1) {
                by_leader.entry(leader.node).or_default().push(*position);
            }
        }
        let mut requests = Vec::new();
        for (leader, positions) in &by_leader {
            requests.push(self.query_leader(*leader, positions));
        }
        let found: HashMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
        let mut timestamps = RecordTimestamps::new();
        for (name, position) in wanted {
            let earlier = previous.get(&position).copied().map(Some);
            if let Some(timestamp) = found.get(&position).copied().or(earlier) {
                self.last_known.extend(timestamp.map(|ms| (position, ms)));
                timestamps.insert((name, position.1, position.2), timestamp);
            }
        }
        timestamps
    }
}
