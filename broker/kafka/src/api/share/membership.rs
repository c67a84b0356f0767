//! ShareGroupHeartbeat and ShareGroupDescribe.

use super::super::{RequestContext, Services, operations};
use super::{admit, check_id, check_member_id, creating_group, status};
use logd_base::access::{Kind, Operation, Resource};
use logd_cluster::ClusterState;
use logd_proto::messages::share_group_describe_response as described;
use logd_proto::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use logd_proto::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use logd_share::{Heartbeat, MemberDescription, MemberValue, ShareError};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// A subscription is stored as one record.
const SUBSCRIPTION_BYTES_MAX: usize = 256 << 10;

pub fn state_name(has_members: bool) -> &'static str {
    if has_members { "Stable" } else { "Empty" }
}

pub async fn heartbeat(
    services: Arc<Services>,
    context: RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let outcome = serve_heartbeat(&services, &context, &request).await;
    let (error_code, error_message) = status(&outcome);
    outcome.unwrap_or_else(|_| {
        message!(ShareGroupHeartbeatResponse {
            error_code,
            error_message
        })
    })
}

async fn serve_heartbeat(
    services: &Services,
    context: &RequestContext,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ShareError> {
    let group = request.group_id.as_str();
    admit(services, context, Operation::Read, group)?;
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    for topic in request.subscribed_topic_names.iter().flatten() {
        describable.check(topic)?;
    }
    validate(request)?;
    let metadata = request
        .subscribed_topic_names
        .as_ref()
        .map(|topics| MemberValue {
            rack: request.rack_id.as_deref().map(str::to_owned),
            client_id: context.client_id.as_deref().unwrap_or_default().to_owned(),
            client_host: format!("/{}", context.peer.ip().to_canonical()),
            topics: Vec::from_iter(BTreeSet::from_iter(
                topics.iter().map(|t| t.as_str().to_owned()),
            )),
        });
    let coordinator = services.share.coordinator();
    let send = |may_create_group| {
        let heartbeat = Heartbeat {
            member_id: request.member_id.as_str().to_owned(),
            member_epoch: request.member_epoch,
            metadata: metadata.clone(),
            may_create_group,
        };
        coordinator.heartbeat(group, heartbeat)
    };
    let (member_epoch, assignment) = match request.member_epoch {
        JOIN_EPOCH => creating_group(services, group, send).await?,
        // This broker's metadata may lag, and GROUP_ID_NOT_FOUND would be fatal to the member.
        _ if !coordinator.is_in_use() => return Err(ErrorCode::UnknownMemberId.into()),
        _ => send(false).await?,
    };
    let assignment = assignment.map(|assignment| {
        let topics = assignment.topics.into_iter().map(|assigned| {
            message!(TopicPartitions {
                topic_id: assigned.topic.into(),
                partitions: assigned.partitions,
            })
        });
        message!(Assignment {
            topic_partitions: topics.collect()
        })
    });
    let interval = services.share.settings(group).heartbeat_interval_ms;
    Ok(message!(ShareGroupHeartbeatResponse {
        member_id: Some(request.member_id.clone()),
        member_epoch,
        heartbeat_interval_ms: interval.try_into().unwrap_or(i32::MAX),
        assignment,
    }))
}

fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), ShareError> {
    check_id("GroupId", &request.group_id)?;
    check_member_id(&request.member_id)?;
    request
        .rack_id
        .iter()
        .try_for_each(|rack| check_id("RackId", rack))?;
    let topics = request
        .subscribed_topic_names
        .as_deref()
        .unwrap_or_default();
    let why = match request.member_epoch {
        epoch if epoch < LEAVE_EPOCH => "MemberEpoch is below -1",
        JOIN_EPOCH if topics.is_empty() => "joining needs SubscribedTopicNames",
        _ if topics.iter().map(|t| t.len() + 4).sum::<usize>() > SUBSCRIPTION_BYTES_MAX => {
            "SubscribedTopicNames exceeds 256 KiB"
        }
        _ => return Ok(()),
    };
    Err(ShareError::of(ErrorCode::InvalidRequest, why))
}

pub async fn describe(
    services: Arc<Services>,
    context: RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    // Repeating the id of a large group must not multiply the response.
    for id in request.group_ids.iter().filter(|id| seen.insert(*id)) {
        let outcome = describe_group(&services, &context, id).await;
        let (error_code, error_message) = status(&outcome);
        let mut group = outcome.unwrap_or_default();
        (group.group_id, group.error_code, group.error_message) =
            (id.clone(), error_code, error_message);
        let include_operations = request.include_authorized_operations && error_code == 0;
        group.authorized_operations =
            operations::authorized(&services, &context, include_operations, Resource::group(id));
        groups.push(group);
    }
    message!(ShareGroupDescribeResponse { groups })
}

async fn describe_group(
    services: &Services,
    context: &RequestContext,
    id: &str,
) -> Result<described::DescribedGroup, ShareError> {
    services
        .authorization_check(context, Operation::Describe, Kind::Group)
        .check(id)?;
    let (epoch, members) = services.share.coordinator().describe(id).await?;
    let view = services.cluster.view();
    let members: Vec<_> = members.into_iter().map(|m| member(m, &view)).collect();
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    for topic in members.iter().flat_map(|m| &m.assignment.topic_partitions) {
        describable.check(&topic.topic_name)?;
    }
    Ok(message!(described::DescribedGroup {
        group_state: state_name(!members.is_empty()).into(),
        group_epoch: epoch,
        assignment_epoch: epoch,
        assignor_name: "simple".into(),
        members,
    }))
}

fn member(member: MemberDescription, view: &ClusterState) -> described::Member {
    let topics = member.assignment.topics.into_iter().filter_map(|assigned| {
        let topic_id = Uuid::from(assigned.topic);
        let topic_name = view.topic_by_id(&topic_id)?.name.as_str().into();
        Some(message!(described::TopicPartitions {
            topic_id,
            topic_name,
            partitions: assigned.partitions
        }))
    });
    let metadata = member.metadata;
    message!(described::Member {
        member_id: member.id.into(),
        rack_id: metadata.rack.map(StrBytes::from),
        member_epoch: member.epoch,
        client_id: metadata.client_id.into(),
        client_host: metadata.client_host.into(),
        subscribed_topic_names: metadata.topics.into_iter().map(StrBytes::from).collect(),
        assignment: message!(described::Assignment {
            topic_partitions: topics.collect()
        }),
    })
}
