//! OffsetForLeaderEpoch: where an epoch ends, so that a client can tell whether its position was cut off.

use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{RequestContext, Services, errors};
use logd_cluster::Topic;
use logd_proto::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use logd_proto::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use logd_proto::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::LeaderWait;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a request waits for the epochs of tiered partitions. Their downloads go on, for the client's retry.
const BUCKET_WAIT: Duration = Duration::from_secs(2);

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut resolver = TopicResolver::new(&services, &context, TopicAccess::OffsetForLeaderEpoch);
    let (deadline, wait) = (Instant::now() + BUCKET_WAIT, LeaderWait::default());
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let view = services.cluster.view();
        let resolved = resolver.resolve(&view, TopicRef::Name(&topic.topic));
        if let Ok(known) = resolved {
            services.begin_confirmations(known, topic.partitions.iter().map(|p| p.partition));
        }
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let found = match resolved {
                Ok(topic) => find(&services, topic, requested, deadline, &wait).await,
                Err(code) => Err(code),
            };
            partitions.push(encode_result(requested.partition, found));
        }
        topics.push(message!(OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions
        }));
    }
    message!(OffsetForLeaderEpochResponse { topics })
}

/// The epoch, and the offset at which it ends.
async fn find(
    services: &Services,
    topic: &Topic,
    requested: &OffsetForLeaderPartition,
    deadline: Instant,
    wait: &LeaderWait,
) -> Result<(i32, i64), ErrorCode> {
    let partition = services.partition_of(topic, requested.partition)?;
    let current = partition
        .reader()
        .check_epoch(requested.current_leader_epoch, wait)
        .await;
    current.map_err(|error| errors::read(&error))?;
    let end = partition.reader().epoch_end(requested.leader_epoch);
    let end = timeout_at(deadline, end)
        .await
        .map_err(|_| ErrorCode::KafkaStorageError)?;
    let end = end.map_err(|error| errors::read(&error))?;
    Ok((end.epoch, end.end_offset))
}

fn encode_result(partition: i32, found: Result<(i32, i64), ErrorCode>) -> EpochEndOffset {
    let (code, epoch, end_offset) = match found {
        Ok((epoch, end_offset)) => (ErrorCode::None, epoch, end_offset),
        Err(code) => (code, -1, -1),
    };
    message!(EpochEndOffset {
        error_code: errors::to_wire(code),
        partition,
        leader_epoch: epoch,
        end_offset
    })
}
