//! Decides where a member starts to read a partition that has no committed offset.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;

use super::config::GroupConfig;
use crate::cluster::{Cluster, topic_info};
use crate::consumer::options::{PartitionKey, Position, Positions, StartAt};
use crate::error::ConsumeError;
use crate::offsets::OffsetAt;

const LOG_TARGET: &str = "logd_client::consumer::group::start";

#[derive(Debug)]
pub(super) struct StartPolicy {
    configured: Option<OffsetAt>,
    /// The id and number of partitions of each topic that existed when the member was built.
    initial_topics: HashMap<String, (Option<Uuid>, usize)>,
    /// Where the member first started, also in earlier generations.
    first_starts: Positions,
    /// Set from a rewind until records arrive. Looking up the end again would skip the records to be repeated.
    pub is_rewinding: bool,
}

impl StartPolicy {
    /// Also checks that the topics exist, so that a misspelt name is an error and not an idle consumer.
    pub async fn new(
        cluster: &Arc<Cluster>,
        config: &GroupConfig,
    ) -> Result<StartPolicy, ConsumeError> {
        let mut initial_topics = HashMap::new();
        for topic in &config.topics {
            let info = cluster.await_topic(topic).await?;
            initial_topics.insert(topic.clone(), (info.uuid(), info.partitions.len()));
        }
        if config.pattern.is_some() {
            let all = cluster.retrying(|| cluster.metadata(None)).await?.topics;
            let all = all.iter().map(topic_info);
            initial_topics
                .extend(all.map(|info| (info.name.clone(), (info.uuid(), info.partitions.len()))));
        }
        Ok(StartPolicy {
            configured: config.start,
            initial_topics,
            first_starts: Positions::new(),
            is_rewinding: false,
        })
    }

    pub fn remember(&mut self, key: &PartitionKey, start: Position) {
        let first = self.first_starts.entry(key.clone()).or_insert(start);
        if first.topic_id != start.topic_id {
            *first = start;
        }
    }

    pub fn start_of(&self, key: &PartitionKey, topic_id: Option<Uuid>) -> Option<StartAt> {
        let first = self
            .first_starts
            .get(key)
            .filter(|first| first.topic_id == topic_id);
        if let Some(first) = first.filter(|_| self.is_rewinding) {
            return Some(StartAt::Offset(first.offset));
        }
        let existed = self
            .initial_topics
            .get(&*key.0)
            .is_some_and(|(id, partitions)| {
                let is_recreated = id.zip(topic_id).is_some_and(|(old, new)| old != new);
                !is_recreated && (key.1 as usize) < *partitions
            });
        match self.configured? {
            // All records of a newer partition are new to this member.
            OffsetAt::End if !existed => Some(StartAt::Start),
            configured => Some(configured.into()),
        }
    }
}

/// Refreshes the topic ids of newly assigned partitions, because their topics may have been recreated.
pub(super) async fn refresh_topics(cluster: &Cluster, partitions: &[PartitionKey]) {
    let topics: BTreeSet<&str> = partitions.iter().map(|(topic, _)| &**topic).collect_btree();
    if let Err(error) = cluster.metadata(Some(&Vec::from_iter(topics))).await {
        tracing::debug!(target: LOG_TARGET, %error, "using cached metadata for the new assignment");
    }
}
