//! DeleteGroups and OffsetDelete.

use super::super::errors::to_wire;
use super::super::{RequestContext, Services};
use super::{await_reply, await_reply_or_code, code, name, require_group_id, result_code};
use futures_util::future::join_all;
use logd_base::access::{Kind, Operation};
use logd_groups::{Event, GroupError, ItemResults, Name};
use logd_proto::messages::delete_groups_response::DeletableGroupResult;
use logd_proto::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use logd_proto::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::future::Future;

pub async fn delete_groups(
    services: &Services,
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> impl Future<Output = DeleteGroupsResponse> + use<> {
    let mut deletable = services.authorization_check(context, Operation::Delete, Kind::Group);
    let mut pending = Vec::with_capacity(request.groups_names.len());
    for group in request.groups_names {
        let submitted = match deletable.check(&group) {
            Ok(()) => services
                .groups
                .submit(&group, Event::Delete)
                .await
                .map_err(code),
            Err(code) => Err(code),
        };
        let share = services.share.clone();
        pending.push(async move {
            let deleted = match await_reply_or_code(submitted).await {
                Err(ErrorCode::GroupIdNotFound) => {
                    share.coordinator().delete(&group).await.map_err(|e| e.code)
                }
                deleted => deleted,
            };
            (group, deleted)
        });
    }
    async move {
        let deleted = join_all(pending).await.into_iter();
        let results = deleted.map(|(group_id, deleted)| {
            message!(DeletableGroupResult {
                group_id,
                error_code: to_wire(deleted.err().unwrap_or_default())
            })
        });
        message!(DeleteGroupsResponse {
            results: results.collect()
        })
    }
}

pub async fn delete_offsets(
    services: &Services,
    context: &RequestContext,
    request: OffsetDeleteRequest,
) -> impl Future<Output = OffsetDeleteResponse> + use<> {
    let topics = services.cluster.view();
    let mut readable = services.authorization_check(context, Operation::Read, Kind::Topic);
    let requested = request.topics.into_iter().map(|topic| {
        let allowed = readable.check(&topic.name);
        let known = topics.topic(&topic.name);
        let indexes = topic.partitions.iter().map(|at| at.partition_index);
        let validated = |index| match known.is_some_and(|known| known.target(index).is_some()) {
            true => Ok(()),
            false => Err(ErrorCode::UnknownTopicOrPartition),
        };
        let partitions = indexes.map(|index| (index, allowed.and_then(|()| validated(index))));
        let partitions = partitions.collect();
        (topic.name, partitions)
    });
    let requested: RequestedTopics = requested.collect();
    let valid_partitions: Vec<(Name, i32)> = requested.iter().flat_map(valid_partitions).collect();
    let event = |ticket| Event::DeleteOffsets(ticket, valid_partitions);
    let submitted = match require_group_id(&request.group_id) {
        Ok(group) => services.groups.submit(group, event).await,
        Err(refusal) => Err(refusal),
    };
    async move { offset_delete_response(requested, await_reply(submitted).await) }
}

/// A requested topic with its partitions, each with the result of its validation.
type RequestedTopic = (StrBytes, Vec<(i32, Result<(), ErrorCode>)>);

type RequestedTopics = Vec<RequestedTopic>;

/// The partitions that passed validation.
fn valid_partitions((topic, partitions): &RequestedTopic) -> impl Iterator<Item = (Name, i32)> {
    let of = name(topic);
    let validated = partitions.iter().filter(|(_, validated)| validated.is_ok());
    validated.map(move |(index, _)| (of.clone(), *index))
}

fn offset_delete_response(
    requested: RequestedTopics,
    results: ItemResults,
) -> OffsetDeleteResponse {
    let results = match results {
        Ok(results) => results,
        Err(refusal) => {
            return message!(OffsetDeleteResponse {
                error_code: to_wire(code(refusal))
            });
        }
    };
    let mut results = results.into_iter();
    let topics = requested.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition_index, validated)| {
            let error_code = match validated {
                // The group returns one result for each valid partition.
                Ok(()) => result_code(results.next().unwrap_or(Err(GroupError::NotAvailable))),
                Err(code) => to_wire(code),
            };
            message!(OffsetDeleteResponsePartition {
                partition_index,
                error_code,
            })
        });
        message!(OffsetDeleteResponseTopic {
            partitions: partitions.collect(),
            name,
        })
    });
    message!(OffsetDeleteResponse {
        topics: topics.collect()
    })
}
