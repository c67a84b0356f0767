//! ConsumerGroupDescribe (KIP-848).

use super::super::errors::to_wire;
use super::super::{RequestContext, Services, operations};
use super::{await_reply, code, require_group_id, to_wire_name};
use logd_base::access::{Kind, Operation, Resource};
use logd_cluster::ClusterState;
use logd_groups::consumer::MemberState;
use logd_groups::{Event, Name};
use logd_proto::consumer_group_records::{PartitionId, by_topic};
use logd_proto::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use logd_proto::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

pub async fn describe(
    services: Arc<Services>,
    context: RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for id in &request.group_ids {
        // Repeating the id of a large group must not multiply the response.
        if !seen.insert(id) {
            continue;
        }
        let mut group = describe_group(&services, &context, id)
            .await
            .unwrap_or_else(failed);
        group.group_id = id.clone();
        if group.error_code == 0 {
            group.authorized_operations = operations::authorized(
                &services,
                &context,
                request.include_authorized_operations,
                Resource::group(id),
            );
        }
        groups.push(group);
    }
    message!(ConsumerGroupDescribeResponse { groups })
}

fn failed(code: ErrorCode) -> DescribedGroup {
    let why = match code {
        ErrorCode::GroupIdNotFound => {
            Some("the group does not exist, or uses the classic protocol")
        }
        ErrorCode::TopicAuthorizationFailed => {
            Some("not authorized to describe all of the group's topics")
        }
        _ => None,
    };
    message!(DescribedGroup {
        error_code: to_wire(code),
        error_message: why.map(Into::into)
    })
}

async fn describe_group(
    services: &Services,
    context: &RequestContext,
    id: &StrBytes,
) -> Result<DescribedGroup, ErrorCode> {
    services
        .authorization_check(context, Operation::Describe, Kind::Group)
        .check(id)?;
    let id = require_group_id(id).map_err(code)?;
    let group = await_reply(services.groups.submit(id, Event::ConsumerDescribe).await)
        .await
        .map_err(code)?;
    let view = services.cluster.view();
    let members: Vec<Member> = group
        .members
        .iter()
        .map(|(id, state)| member(id, state, &view))
        .collect();
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    let assignments = members
        .iter()
        .flat_map(|m| [&m.assignment, &m.target_assignment]);
    for topic in assignments.flat_map(|assignment| &assignment.topic_partitions) {
        describable.check(&topic.topic_name)?;
    }
    Ok(message!(DescribedGroup {
        group_state: group.state.into(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor.name().into(),
        members,
    }))
}

fn member(id: &Name, state: &MemberState, view: &ClusterState) -> Member {
    let (metadata, current) = (&state.metadata, &state.current);
    // A member holds its partitions until it has revoked them.
    let mut held = BTreeSet::new();
    held.extend(current.assigned.keys().chain(current.revoking.keys()));
    message!(Member {
        member_id: to_wire_name(id),
        instance_id: metadata.instance_id.as_ref().map(to_wire_name),
        rack_id: metadata.rack_id.as_ref().map(to_wire_name),
        member_epoch: current.epoch,
        client_id: to_wire_name(&metadata.client_id),
        client_host: to_wire_name(&metadata.client_host),
        subscribed_topic_names: metadata.topics.iter().map(to_wire_name).collect(),
        subscribed_topic_regex: Some(
            metadata
                .regex
                .as_ref()
                .map(to_wire_name)
                .unwrap_or_default()
        ),
        assignment: assignment(held.into_iter(), view),
        target_assignment: assignment(state.target.iter(), view),
        member_type: i8::from(metadata.classic.is_none()),
    })
}

fn assignment<'a>(
    partitions: impl Iterator<Item = &'a PartitionId>,
    view: &ClusterState,
) -> Assignment {
    let topics = by_topic(partitions)
        .into_iter()
        .filter_map(|(topic_id, partitions)| {
            let topic_name = view.topic_by_id(&topic_id)?.name.as_str().into();
            Some(message!(TopicPartitions {
                topic_id,
                topic_name,
                partitions
            }))
        });
    message!(Assignment {
        topic_partitions: topics.collect()
    })
}
