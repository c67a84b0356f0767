//! ElectLeaders: moves leadership to a partition's preferred (first) replica.
//!
//! An election is a leadership transfer by the current leader. A Raft group without a leader elects
//! one by itself. Unclean elections are not supported, and are rejected with an explanation.

use super::{RequestContext, Services, errors};
use futures_util::StreamExt;
use logd_base::access::{Operation, Resource};
use logd_cluster::ElectError;
use logd_proto::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use logd_proto::messages::{ElectLeadersRequest, ElectLeadersResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The most leadership transfers that one request runs concurrently.
const CONCURRENT_TRANSFERS: usize = 16;

/// From this version on, the request has an election type.
const ELECTION_TYPE_SINCE: i16 = 1;
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub async fn elect(
    services: Arc<Services>,
    context: RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    if !services.may(&context, Operation::Alter, Resource::CLUSTER) {
        return denied(request);
    }
    let kind = match context.version < ELECTION_TYPE_SINCE {
        true => PREFERRED,
        false => request.election_type,
    };
    let request_timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let everything = request.topic_partitions.is_none();
    let requested: Vec<(StrBytes, i32)> = match request.topic_partitions {
        Some(topics) => topics
            .into_iter()
            .flat_map(|t| t.partitions.into_iter().map(move |p| (t.topic.clone(), p)))
            .collect(),
        None => all_partitions(&services),
    };
    let (services, deadline) = (&services, tokio::time::Instant::now() + request_timeout);
    let mut results = futures_util::stream::iter(requested)
        .map(|(topic, index)| async move {
            let done = elect_partition(services, kind, &topic, index);
            let done = match tokio::time::timeout_at(deadline, done).await {
                Ok(done) => done.map_err(|e| (errors::elect(&e), e.to_string())),
                Err(_) => Err((
                    ErrorCode::RequestTimedOut,
                    "the election did not end in time".to_owned(),
                )),
            };
            (topic, index, done)
        })
        .buffer_unordered(CONCURRENT_TRANSFERS);
    let mut topics: BTreeMap<StrBytes, Vec<PartitionResult>> = BTreeMap::new();
    while let Some((topic, partition_id, done)) = results.next().await {
        let (code, why) = match done {
            Ok(()) => (ErrorCode::None, None),
            // The response to a request for all partitions lists only those that needed an
            // election.
            Err((ErrorCode::ElectionNotNeeded, _)) if everything => continue,
            Err((code, why)) => (code, Some(why)),
        };
        let result = message!(PartitionResult {
            partition_id,
            error_code: errors::to_wire(code),
            error_message: why.map(StrBytes::from),
        });
        topics.entry(topic).or_default().push(result);
    }
    let replica_election_results = topics.into_iter().map(|(topic, partition_result)| {
        message!(ReplicaElectionResult {
            topic,
            partition_result
        })
    });
    message!(ElectLeadersResponse {
        replica_election_results: replica_election_results.collect(),
    })
}

/// The first versions have no top-level error code, so each requested partition carries it too.
fn denied(request: ElectLeadersRequest) -> ElectLeadersResponse {
    let (error_code, error_message) = errors::denied_on_cluster(Operation::Alter);
    let topics = request.topic_partitions.into_iter().flatten();
    let topics = topics.map(|t| {
        let partitions = t.partitions.into_iter().map(|partition_id| {
            message!(PartitionResult {
                partition_id,
                error_code,
                error_message: error_message.clone(),
            })
        });
        message!(ReplicaElectionResult {
            topic: t.topic,
            partition_result: partitions.collect(),
        })
    });
    message!(ElectLeadersResponse {
        error_code,
        replica_election_results: topics.collect(),
    })
}

fn all_partitions(services: &Services) -> Vec<(StrBytes, i32)> {
    let state = services.cluster.view();
    let partitions = state.topics.values().flat_map(|t| {
        let name = StrBytes::from(t.name.as_str());
        (0..t.partitions.len() as i32).map(move |index| (name.clone(), index))
    });
    partitions.collect()
}

async fn elect_partition(
    services: &Services,
    kind: i8,
    topic: &str,
    index: i32,
) -> Result<(), ElectError> {
    let state = services.cluster.view();
    let known = state.topic(topic).ok_or(ElectError::UnknownPartition)?;
    known.target(index).ok_or(ElectError::UnknownPartition)?;
    match kind {
        PREFERRED => {
            services
                .cluster
                .leadership
                .elect_preferred(&known.id, index)
                .await
        }
        UNCLEAN if services.leadership(&known.id, index).is_some() => Err(ElectError::NotNeeded),
        UNCLEAN => Err(ElectError::Unclean),
        other => Err(ElectError::UnknownType(other)),
    }
}
