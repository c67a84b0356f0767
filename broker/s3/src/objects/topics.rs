//! The store's two internal topics.

use crate::store::{StoreError, StoreResult};
use logd_cluster::Cluster;
use logd_coordinator::{ClientAccess, Host, RefusalPolicy, ServiceSpec, StandbyPolicy, TopicInfo};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long after its start a broker waits for its seeds to join, before it creates the topics with fewer replicas.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(30);

/// Enough for the default replication factor.
const DATA_BROKERS_AWAITED: usize = 3;

pub const INDEX_TOPIC: &str = "__object_index";
pub const DATA_TOPIC: &str = logd_replication::partition::OBJECT_DATA_TOPIC;

pub(super) const INDEX: ServiceSpec = ServiceSpec {
    topic: INDEX_TOPIC,
    partitions: |_| 4,
    client_access: ClientAccess::Private,
    on_refused_write: RefusalPolicy::FailAllPending,
    backlog_max: 4096,
    standby: StandbyPolicy::Warm,
    topic_config: &[
        // One record lists all chunks of an object.
        ("max.message.bytes", "25165824"),
        // The newest segment is never compacted.
        ("segment.bytes", "16777216"),
        // Replay cursors already keep tombstones for the only readers.
        ("delete.retention.ms", "60000"),
    ],
};

/// The data topic has no shards, so the policies for them are unused.
pub(super) const DATA: ServiceSpec = ServiceSpec {
    topic: DATA_TOPIC,
    partitions: |_| 12,
    topic_config: &[
        // Only the garbage collector removes chunks.
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "2097152"),
        // Rewriting a segment must fit in the default disk reserve.
        ("segment.bytes", "134217728"),
    ],
    ..INDEX
};

/// The topic, unless it is missing or belongs to a user.
pub(super) fn find(host: &dyn Host, spec: &ServiceSpec) -> Option<TopicInfo> {
    host.topic(spec.topic).filter(|topic| topic.internal)
}

/// Whether waiting for more seeds would not raise the replication factor. Witnesses hold no replicas.
fn have_enough_joined(seeds: usize, brokers: usize, witnesses: usize) -> bool {
    brokers >= seeds || brokers >= DATA_BROKERS_AWAITED + witnesses
}

pub(super) struct TopicCreator {
    host: Arc<dyn Host>,
    cluster: Arc<Cluster>,
    seeds: usize,
    seeds_deadline: Instant,
}

impl TopicCreator {
    /// `seeds` is the length of `node.seeds`.
    pub fn new(host: Arc<dyn Host>, cluster: Arc<Cluster>, seeds: usize) -> Self {
        Self {
            host,
            cluster,
            seeds,
            seeds_deadline: Instant::now() + SEEDS_TIMEOUT,
        }
    }

    /// Creates the topics if necessary. If a user has a topic of either name, neither is created.
    pub async fn ensure(&self) -> StoreResult<()> {
        let order = if self.host.topic(INDEX_TOPIC).is_some() {
            [INDEX, DATA]
        } else {
            // The replication factor depends on how many brokers have joined.
            let mut view = self.cluster.watch();
            let joined = view.wait_for(|state| {
                have_enough_joined(self.seeds, state.brokers.len(), state.witnesses.len())
            });
            drop(timeout_at(self.seeds_deadline, joined).await);
            [DATA, INDEX]
        };
        for spec in order {
            let topic = self.host.ensure_topic(spec).await;
            topic.map_err(StoreError::Unavailable)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_does_not_stand_in_for_a_third_replica() {
        assert!(!have_enough_joined(4, 3, 1));
        assert!(have_enough_joined(5, 4, 1));
        assert!(have_enough_joined(5, 3, 0));
        assert!(have_enough_joined(3, 3, 1), "no other seed is to come");
    }
}
