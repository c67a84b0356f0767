//! Checks that a cluster restore finds a new cluster, with at most what `resources.file` and `resources.create_topics` have created.

use super::source::cluster_topics;
use crate::context::{PEER_TIMEOUT, TieredContext};
use logd_base::access::Principal;
use logd_base::config::start::Acls;
use logd_cluster::{QueryError, ReplacedResources, TopicId};
use logd_proto::rpc::backup as api;
use std::collections::HashMap;
use tonic::Status;

fn in_use(topic: &str) -> Status {
    Status::already_exists(format!(
        "a cluster can only be restored into a new one, and this one has or had the topic {topic}. Start with empty data \
         directories and keep clients away, or restore single topics. A restore replaces only empty topics from this \
         broker's resources.file or resources.create_topics (KAFKA_CREATE_TOPICS)"
    ))
}

/// What the restore replaces; `None` without declared resources.
pub async fn check_new_cluster(
    context: &TieredContext,
) -> Result<Option<ReplacedResources>, Status> {
    let (view, settings) = (context.cluster.view(), context.settings.snapshot());
    let (topics, resources) = (cluster_topics(&view), &settings.config.resources);
    let has_file = resources.file.is_some();
    let used = topics.iter().find(|definition| {
        let topic = &view.topics[&definition.id.0];
        let is_declared = has_file || resources.create_topics.iter().any(|t| t.name == topic.name);
        !is_declared || topic.internal || topic.mirror.is_some() || !topic.recoveries.is_empty()
    });
    if let Some(topic) = used.or(view.remote.deleted.front()) {
        return Err(in_use(&topic.name));
    }
    if !has_file && topics.is_empty() {
        return Ok(None);
    }
    let mut led = led_partitions(context);
    let request = api::ListLedPartitionsRequest {};
    let responses = context.cluster.query_others(request, PEER_TIMEOUT);
    for (node, response) in responses.await {
        match response {
            Ok(response) => led.extend(response.partitions),
            Err(QueryError::Dead) => {}
            Err(error) => return Err(Status::unavailable(error.of_broker(node).to_string())),
        }
    }
    let ends: HashMap<_, _> = led
        .into_iter()
        .map(|p| ((p.topic_id, p.partition), p.high_watermark))
        .collect();
    for topic in &topics {
        for index in 0..topic.partitions as i32 {
            match ends.get(&(topic.id.to_string(), index)) {
                Some(0) => {}
                Some(_) => return Err(in_use(&topic.name)),
                None => {
                    return Err(Status::unavailable(format!(
                        "{}/{index} has no leader, so it is not known to be empty",
                        topic.name
                    )));
                }
            }
        }
    }
    // The operator must keep access, and could be any user unless ACLs are enforced.
    let auth = &settings.config.auth;
    let is_replaced = |user: &&str| {
        has_file && auth.acls == Acls::On && !auth.policy.is_super_user(&Principal::user(user))
    };
    Ok(Some(ReplacedResources {
        topics: topics
            .iter()
            .map(|topic| (topic.id, context.cluster.topics.highest_epoch(&topic.id.0)))
            .collect(),
        users: view
            .users
            .iter()
            .map(|(user, _)| user)
            .filter(is_replaced)
            .map(str::to_owned)
            .collect(),
    }))
}

pub fn led_partitions(context: &TieredContext) -> Vec<api::LedPartition> {
    let mut led = Vec::new();
    for partition in context.registry.all() {
        if partition.raft().is_serving() && partition.lease().is_active() {
            led.push(api::LedPartition {
                topic_id: TopicId(partition.topic_id()).to_string(),
                partition: partition.index(),
                high_watermark: partition.offsets().high_watermark,
            });
        }
    }
    led
}
