//! CreatePartitions. Like CreateTopics, any broker accepts it.

use super::{RequestContext, Services, errors};
use logd_base::access::{Kind, Operation};
use logd_cluster::{CreatePartitionsError, NewPartitions};
use logd_proto::messages::create_partitions_request::CreatePartitionsTopic;
use logd_proto::messages::create_partitions_response::CreatePartitionsTopicResult;
use logd_proto::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;
use std::time::Duration;

pub async fn create(
    services: Arc<Services>,
    context: RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let deadline = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut alterable = services.authorization_check(&context, Operation::Alter, Kind::Topic);
    let names = request.topics.iter().map(|t| t.name.clone());
    let names: Vec<_> = names.map(|n| (alterable.check(&n), n)).collect();
    let allowed = request.topics.into_iter().zip(&names);
    let allowed = allowed.filter(|(_, (allowed, _))| allowed.is_ok());
    let requested = allowed.map(|(topic, _)| new_partitions(topic)).collect();
    let quota = services.mutation_quota(&context);
    let created = services
        .cluster
        .topics
        .create_partitions(
            &|n| quota.admit(n),
            requested,
            request.validate_only,
            deadline,
        )
        .await;
    let mut created = created.into_iter();
    let results = names.into_iter().filter_map(|(allowed, name)| {
        Some(match allowed {
            Ok(()) => encode_result(name, created.next()?),
            Err(code) => result(name, code, Some("you may not alter this topic".into())),
        })
    });
    message!(CreatePartitionsResponse {
        results: results.collect(),
        throttle_time_ms: quota.throttle_time_ms(),
    })
}

fn new_partitions(topic: CreatePartitionsTopic) -> NewPartitions {
    let assignments = topic.assignments;
    NewPartitions {
        follows_source: false,
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: assignments.map(|all| all.into_iter().map(|a| a.broker_ids).collect()),
    }
}

fn encode_result(
    name: StrBytes,
    created: Result<(), CreatePartitionsError>,
) -> CreatePartitionsTopicResult {
    match created {
        Ok(()) => result(name, ErrorCode::None, None),
        Err(error) => {
            let code = errors::create_partitions(&error);
            result(name, code, Some(error.to_string()))
        }
    }
}

fn result(name: StrBytes, code: ErrorCode, why: Option<String>) -> CreatePartitionsTopicResult {
    message!(CreatePartitionsTopicResult {
        name,
        error_code: errors::to_wire(code),
        error_message: why.map(StrBytes::from),
    })
}
