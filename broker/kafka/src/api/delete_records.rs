//! DeleteRecords: each partition's leader advances the log start offset on all replicas.

use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{RequestContext, Services, errors};
use futures_util::StreamExt;
use logd_cluster::Topic;
use logd_proto::messages::delete_records_request::DeleteRecordsPartition;
use logd_proto::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use logd_proto::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::LeaderWait;
use logd_replication::partition::MirrorPhase;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The partitions of a request are processed concurrently, so that their commands share flushes.
const CONCURRENT_PARTITIONS: usize = 64;

/// Advancing the log start offset needs a flush, unlike in Kafka. A client's timeout of 0 means "do
/// not wait for followers", and must not prevent the deletion.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// The log start offset is unknown.
const NO_OFFSET: i64 = -1;

pub async fn delete(
    services: Arc<Services>,
    context: RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout.max(TIMEOUT_MIN);
    let wait = LeaderWait::default();
    let mut resolver = TopicResolver::new(&services, &context, TopicAccess::DeleteRecords);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let view = services.cluster.view();
        let reference = TopicRef::Name(&topic.name);
        let resolved = resolver.resolve(&view, reference);
        let each = futures_util::stream::iter(topic.partitions)
            .map(|requested| {
                let index = requested.partition_index;
                let topic = resolved.map_err(|code| reference.partition_error(&view, index, code));
                delete_one(&services, topic, requested, deadline, &wait)
            })
            .buffered(CONCURRENT_PARTITIONS);
        let partitions = each.collect().await;
        topics.push(message!(DeleteRecordsTopicResult {
            name: topic.name,
            partitions
        }));
    }
    message!(DeleteRecordsResponse { topics })
}

async fn delete_one(
    services: &Services,
    topic: Result<&Topic, ErrorCode>,
    requested: DeleteRecordsPartition,
    deadline: Instant,
    wait: &LeaderWait,
) -> DeleteRecordsPartitionResult {
    let moved = async { advance_log_start(services, topic?, &requested, wait).await };
    let moved = match tokio::time::timeout_at(deadline, moved).await {
        Ok(moved) => moved,
        Err(_) => Err(ErrorCode::RequestTimedOut),
    };
    let (code, low_watermark) = match moved {
        Ok(start) => (ErrorCode::None, start),
        Err(code) => (code, NO_OFFSET),
    };
    message!(DeleteRecordsPartitionResult {
        partition_index: requested.partition_index,
        low_watermark,
        error_code: errors::to_wire(code),
    })
}

async fn advance_log_start(
    services: &Services,
    topic: &Topic,
    requested: &DeleteRecordsPartition,
    wait: &LeaderWait,
) -> Result<i64, ErrorCode> {
    let partition = services.partition_of(topic, requested.partition_index)?;
    // The records would never be mirrored again.
    if matches!(
        partition.mirror().phase(),
        Some(MirrorPhase::ReadOnly | MirrorPhase::Prepared)
    ) {
        return Err(ErrorCode::PolicyViolation);
    }
    let deleted = partition.delete_records(requested.offset, wait).await;
    deleted.map_err(|e| errors::delete_records(&e))
}
