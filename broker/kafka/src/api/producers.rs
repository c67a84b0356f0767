//! DescribeProducers: which idempotent producers a partition remembers. As in Kafka, a follower responds too:
//! `kafka-transactions.sh find-hanging --broker-id` asks one broker about all its replicas.

use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{RequestContext, Services, errors};
use logd_cluster::Topic;
use logd_proto::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use logd_proto::messages::{DescribeProducersRequest, DescribeProducersResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::{ActiveProducer, LeaderWait, ProducerTransaction};
use std::sync::Arc;

/// No transaction is open.
const NO_TRANSACTION: i64 = -1;

pub async fn describe(
    services: Arc<Services>,
    context: RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let wait = LeaderWait::default();
    let mut resolver = TopicResolver::new(&services, &context, TopicAccess::DescribeProducers);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let view = services.cluster.view();
        let resolved = resolver.resolve(&view, TopicRef::Name(&topic.name));
        if let Ok(known) = resolved {
            services.begin_confirmations(known, topic.partition_indexes.iter().copied());
        }
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let found = match resolved {
                Ok(topic) => active(&services, topic, index, &wait).await,
                Err(code) => Err(code),
            };
            partitions.push(partition(index, found));
        }
        topics.push(message!(TopicResponse {
            name: topic.name,
            partitions
        }));
    }
    message!(DescribeProducersResponse { topics })
}

async fn active(
    services: &Services,
    topic: &Topic,
    index: i32,
    wait: &LeaderWait,
) -> Result<Vec<(ActiveProducer, ProducerTransaction)>, ErrorCode> {
    let partition = services.partition_of(topic, index)?;
    match partition.reader().check_follower(-1).is_ok() || partition.lease().confirm(wait).await {
        true => Ok(partition.active_producers()),
        false => Err(ErrorCode::NotLeaderOrFollower),
    }
}

fn partition(
    index: i32,
    found: Result<Vec<(ActiveProducer, ProducerTransaction)>, ErrorCode>,
) -> PartitionResponse {
    let (code, active) = match found {
        Ok(active) => (ErrorCode::None, active),
        Err(code) => (code, Vec::new()),
    };
    let encode = |(p, writer): (ActiveProducer, ProducerTransaction)| {
        message!(ProducerState {
            producer_id: p.id,
            producer_epoch: i32::from(p.epoch),
            last_sequence: p.last_sequence,
            last_timestamp: p.last_timestamp,
            coordinator_epoch: writer.coordinator_epoch,
            current_txn_start_offset: writer.first_offset.unwrap_or(NO_TRANSACTION),
        })
    };
    message!(PartitionResponse {
        partition_index: index,
        error_code: errors::to_wire(code),
        error_message: None,
        active_producers: active.into_iter().map(encode).collect(),
    })
}
