//! Lets a Metadata request wait for the first leaders of new partitions.
//!
//! Kafka assigns a partition's leader together with its replicas, so clients do not expect a new partition without one:
//! librdkafka asks again only a second later, and kafka-go fails records.

use super::manager::LeadershipManager;
use super::policy::first_election::can_bootstrap;
use crate::metadata::state::{ClusterState, Topic};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Waking every request for each new claim would slow the elections.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl LeadershipManager {
    /// Whether some partition of the topic has never had a leader, as far as this broker knows.
    pub fn lacks_first_leader(&self, topic: &Topic) -> bool {
        !self
            .leaders
            .has_all_claims(&topic.id, topic.partitions.len())
    }

    /// Waits briefly while a partition of these topics has never had a leader, and its replicas can elect one.
    pub async fn wait_for_first_leaders(&self, view: &ClusterState, topics: Vec<&Topic>) {
        let now = Instant::now();
        let deadline = |topic| self.first_elections.lock().of(view, topic, now);
        let mut topics: Vec<_> = topics.into_iter().map(|t| (t, deadline(t))).collect();
        loop {
            let (current, now) = (self.metadata.view(), Instant::now());
            topics.retain(|(topic, deadline)| {
                now < *deadline
                    && current.topic_by_id(&topic.id).is_some()
                    && self.is_electing(topic)
            });
            if topics.is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_electing(&self, topic: &Topic) -> bool {
        let claims = self.leaders.of_topic(&topic.id, topic.partitions.len());
        let mut partitions = claims.iter().zip(topic.partitions.iter());
        partitions.any(|(claim, replicas)| {
            claim.is_none() && can_bootstrap(replicas, |node| self.liveness.is_alive(node))
        })
    }
}
