//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! Any broker accepts them, because a reassignment and its cancellation are metadata commands.

use super::{RequestContext, Services, errors};
use logd_base::access::{Operation, Resource};
use logd_cluster::{Move, MoveError, MoveRefusal, Topic, TopicId};
use logd_proto::messages::alter_partition_reassignments_request::ReassignableTopic;
use logd_proto::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use logd_proto::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use logd_proto::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use std::collections::BTreeMap;
use std::sync::Arc;

/// From this version on, the request says whether the replication factor may change.
const ALLOW_FACTOR_CHANGE_SINCE: i16 = 1;

type Results = BTreeMap<(Uuid, i32), Result<(), MoveError>>;

pub async fn alter(
    services: Arc<Services>,
    context: RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if !services.may(&context, Operation::Alter, Resource::CLUSTER) {
        return denied(request);
    }
    let allow_factor_change =
        context.version < ALLOW_FACTOR_CHANGE_SINCE || request.allow_replication_factor_change;
    let state = services.cluster.view();
    let id = |name: &str| state.topic(name).map(|t| t.id);
    let requested = request
        .topics
        .iter()
        .filter_map(|t| Some((id(&t.name)?, t)));
    let moves: Vec<Move> = requested
        .flat_map(|(id, topic)| topic.partitions.iter().map(move |p| (id, p)))
        .map(|(id, partition)| Move {
            topic: TopicId(id),
            partition: partition.partition_index,
            target: partition.replicas.clone(),
        })
        .collect();
    let keys: Vec<_> = moves.iter().map(|m| (m.topic.0, m.partition)).collect();
    let results = services
        .cluster
        .reassignments
        .move_partitions(moves, allow_factor_change)
        .await;
    let results: Results = keys.into_iter().zip(results).collect();
    let responses = request.topics.iter().map(|topic| {
        let id = id(&topic.name);
        topic_response(topic, id, &results)
    });
    message!(AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: allow_factor_change,
        error_message: None,
        responses: responses.collect(),
    })
}

fn topic_response(
    topic: &ReassignableTopic,
    id: Option<Uuid>,
    results: &Results,
) -> ReassignableTopicResponse {
    let unknown = Err(MoveError::Refused(MoveRefusal::UnknownPartition));
    let partitions = topic.partitions.iter().map(|p| {
        let index = p.partition_index;
        let result = id.and_then(|id| results.get(&(id, index)));
        let (code, why) = match result.unwrap_or(&unknown) {
            Ok(()) => (ErrorCode::None, None),
            Err(error) => (errors::reassign(error), Some(error.to_string())),
        };
        message!(ReassignablePartitionResponse {
            partition_index: index,
            error_code: errors::to_wire(code),
            error_message: why.map(StrBytes::from),
        })
    });
    message!(ReassignableTopicResponse {
        name: topic.name.clone(),
        partitions: partitions.collect(),
    })
}

fn denied(request: AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse {
    let (error_code, error_message) = errors::denied_on_cluster(Operation::Alter);
    let responses = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|p| {
            message!(ReassignablePartitionResponse {
                partition_index: p.partition_index,
                error_code,
                error_message: error_message.clone(),
            })
        });
        message!(ReassignableTopicResponse {
            name: topic.name,
            partitions: partitions.collect(),
        })
    });
    let responses = responses.collect();
    message!(AlterPartitionReassignmentsResponse {
        error_code,
        error_message,
        responses,
    })
}

pub fn list(
    services: &Services,
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if !services.may(context, Operation::Describe, Resource::CLUSTER) {
        let (error_code, error_message) = errors::denied_on_cluster(Operation::Describe);
        return message!(ListPartitionReassignmentsResponse {
            error_code,
            error_message,
        });
    }
    let state = services.cluster.view();
    let mut topics: Vec<OngoingTopicReassignment> = match request.topics {
        None => state
            .topics
            .values()
            .map(|t| ongoing(t, t.moves.keys().copied()))
            .collect(),
        Some(requested) => requested
            .into_iter()
            .filter_map(|w| Some((state.topic(&w.name)?, w.partition_indexes)))
            .map(|(t, indexes)| ongoing(t, indexes.into_iter()))
            .collect(),
    };
    topics.retain(|t| !t.partitions.is_empty());
    message!(ListPartitionReassignmentsResponse {
        error_message: None,
        topics
    })
}

fn ongoing(topic: &Topic, indexes: impl Iterator<Item = i32>) -> OngoingTopicReassignment {
    let moving = indexes.filter_map(|index| Some((index, topic.reassignment(index)?)));
    let partitions = moving.map(|(partition_index, moving)| {
        message!(OngoingPartitionReassignment {
            partition_index,
            replicas: moving.replicas,
            adding_replicas: moving.adding,
            removing_replicas: moving.removing,
        })
    });
    message!(OngoingTopicReassignment {
        name: topic.name.as_str().into(),
        partitions: partitions.collect(),
    })
}
