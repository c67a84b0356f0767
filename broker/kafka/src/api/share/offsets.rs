//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets.

use super::super::{RequestContext, Services};
use super::{admit, check_id, creating_group, status};
use logd_base::access::{Kind, Operation, Resource, shortened};
use logd_cluster::{ClusterState, Topic};
use logd_groups::Name;
use logd_proto::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use logd_proto::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use logd_proto::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use logd_proto::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use logd_proto::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};
use logd_proto::{ErrorCode, Uuid, message};
use logd_share::ShareError;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

pub async fn describe_offsets(
    services: Arc<Services>,
    context: RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for requested in request.groups.iter().filter(|g| seen.insert(&g.group_id)) {
        let outcome = offsets_of(&services, &context, requested).await;
        let (error_code, error_message) = status(&outcome);
        groups.push(message!(DescribeShareGroupOffsetsResponseGroup {
            group_id: requested.group_id.clone(),
            topics: outcome.unwrap_or_default(),
            error_code,
            error_message,
        }));
    }
    message!(DescribeShareGroupOffsetsResponse { groups })
}

async fn offsets_of(
    services: &Services,
    context: &RequestContext,
    requested: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, ShareError> {
    services
        .authorization_check(context, Operation::Describe, Kind::Group)
        .check(&requested.group_id)?;
    let stored = match services
        .share
        .coordinator()
        .offsets(&requested.group_id)
        .await
    {
        // As in Kafka, a group that does not exist has no offsets.
        Err(error) if error.code == ErrorCode::GroupIdNotFound => BTreeMap::new(),
        stored => stored?,
    };
    let view = services.cluster.view();
    let mut selected: BTreeMap<Name, BTreeSet<i32>> = BTreeMap::new();
    for topic in requested.topics.iter().flatten() {
        let partitions = selected
            .entry(topic.topic_name.as_str().into())
            .or_default();
        partitions.extend(&topic.partitions);
    }
    for (id, index) in stored.keys().filter(|_| requested.topics.is_none()) {
        if let Some(topic) = view.topic_by_id(id)
            && services.may_see(context, Operation::Describe, Resource::topic(&topic.name))
        {
            selected
                .entry(topic.name.as_str().into())
                .or_default()
                .insert(*index);
        }
    }
    let snapshot_of = |name: &str, index| stored.get(&(view.topic(name)?.id, index))?.as_ref();
    let started = selected
        .iter()
        .flat_map(|(name, all)| all.iter().map(|index| (name.clone(), *index)));
    let started = started.filter(|(name, index)| snapshot_of(name, *index).is_some());
    let high_watermarks = (services.high_watermarks.0)(started.collect()).await;
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    let topics = selected.into_iter().map(|(name, indexes)| {
        let allowed = describable.check(&name).map_err(ShareError::from);
        let partitions = indexes.into_iter().map(|index| {
            let snapshot = snapshot_of(&name, index).filter(|_| allowed.is_ok());
            let end = high_watermarks
                .get(&(name.clone(), index))
                .copied()
                .flatten();
            let (error_code, error_message) = status(&allowed);
            message!(DescribeShareGroupOffsetsResponsePartition {
                partition_index: index,
                start_offset: snapshot.map_or(-1, |s| s.start_offset()),
                leader_epoch: snapshot.and_then(|s| s.leader_epoch).unwrap_or(0),
                lag: snapshot
                    .zip(end)
                    .map_or(-1, |(s, end)| (end.high - s.position()).max(0)),
                error_code,
                error_message,
            })
        });
        message!(DescribeShareGroupOffsetsResponseTopic {
            topic_name: (*name).into(),
            topic_id: view
                .topic(&name)
                .filter(|_| allowed.is_ok())
                .map_or(Uuid::ZERO, |t| t.id),
            partitions: partitions.collect(),
        })
    });
    Ok(topics.collect())
}

fn readable_topic<'v>(
    services: &Services,
    context: &RequestContext,
    view: &'v ClusterState,
    name: &str,
) -> Result<&'v Topic, ShareError> {
    services
        .authorization_check(context, Operation::Read, Kind::Topic)
        .check(name)?;
    let topic = view.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(topic)
}

pub async fn alter_offsets(
    services: Arc<Services>,
    context: RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let outcome = alter(&services, &context, &request).await;
    let (error_code, error_message) = status(&outcome);
    let responses = outcome.unwrap_or_default();
    message!(AlterShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses
    })
}

async fn alter(
    services: &Services,
    context: &RequestContext,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, ShareError> {
    let group = request.group_id.as_str();
    admit(services, context, Operation::Read, group)?;
    check_id("GroupId", group)?;
    let (view, mut resets, mut responses) = (services.cluster.view(), Vec::new(), Vec::new());
    for requested in &request.topics {
        let topic = readable_topic(services, context, &view, &requested.topic_name);
        let partitions = requested.partitions.iter().map(|partition| {
            let partition_index = partition.partition_index;
            let reset = topic.clone().and_then(|topic| {
                topic
                    .target(partition_index)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                let size = topic.partitions.len().try_into().unwrap_or(i32::MAX);
                Ok(((topic.id, partition_index), size, partition.start_offset))
            });
            let (error_code, error_message) = status(&reset);
            resets.extend(reset);
            message!(AlterShareGroupOffsetsResponsePartition {
                partition_index,
                error_code,
                error_message
            })
        });
        responses.push(message!(AlterShareGroupOffsetsResponseTopic {
            topic_name: requested.topic_name.clone(),
            topic_id: topic.as_ref().map_or(Uuid::ZERO, |topic| topic.id),
            partitions: partitions.collect(),
        }));
    }
    if !resets.is_empty() {
        let coordinator = services.share.coordinator();
        let reset = |may_create| coordinator.reset_offsets(group, &resets, may_create);
        creating_group(services, group, reset).await?;
        let (count, group) = (resets.len(), shortened(group));
        context.audit_change(&format!("reset {count} offsets of share group {group:?}"));
    }
    Ok(responses)
}

pub async fn delete_offsets(
    services: Arc<Services>,
    context: RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let outcome = delete(&services, &context, &request).await;
    let (error_code, error_message) = status(&outcome);
    let responses = outcome.unwrap_or_default();
    message!(DeleteShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses
    })
}

async fn delete(
    services: &Services,
    context: &RequestContext,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, ShareError> {
    let group = request.group_id.as_str();
    admit(services, context, Operation::Delete, group)?;
    let view = services.cluster.view();
    let id_of =
        |name: &str| Ok::<_, ShareError>(readable_topic(services, context, &view, name)?.id);
    let ids: Vec<_> = request
        .topics
        .iter()
        .map(|t| id_of(&t.topic_name))
        .collect();
    let requested: Vec<_> = ids.iter().flatten().copied().collect();
    let deleted = services
        .share
        .coordinator()
        .delete_offsets(group, &requested)
        .await?;
    if !deleted.is_empty() {
        let (count, group) = (deleted.len(), shortened(group));
        context.audit_change(&format!(
            "deleted the offsets of share group {group:?} in {count} topics"
        ));
    }
    let no_offsets = ShareError::of(
        ErrorCode::UnknownTopicOrPartition,
        "the group has no offsets in this topic",
    );
    let responses = request.topics.iter().zip(ids).map(|(topic, id)| {
        let id = id.and_then(|id| deleted.get(&id).copied().ok_or(no_offsets.clone()));
        let (error_code, error_message) = status(&id);
        message!(DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name.clone(),
            topic_id: id.unwrap_or_default(),
            error_code,
            error_message,
        })
    });
    Ok(responses.collect())
}
