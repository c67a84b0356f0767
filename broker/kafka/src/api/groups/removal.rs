//! DeleteGroups and OffsetDelete.

use super::super::errors::told;
use super::super::{Context, Services};
use super::{code, name, named, outcome, settled, verdict};
use futures_util::future::join_all;
use logd_base::access::{Kind, Operation};
use logd_groups::{Event, Name, Refusal, Verdicts};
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
    context: &Context,
    request: DeleteGroupsRequest,
) -> impl Future<Output = DeleteGroupsResponse> + use<> {
    let mut deletable = services.question(context, Operation::Delete, Kind::Group);
    let mut underway = Vec::with_capacity(request.groups_names.len());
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
        underway.push(async move {
            let deleted = match settled(submitted).await {
                Err(ErrorCode::GroupIdNotFound) => {
                    share.coordinator().delete(&group).await.map_err(|e| e.code)
                }
                deleted => deleted,
            };
            (group, deleted)
        });
    }
    async move {
        let deleted = join_all(underway).await.into_iter();
        let results = deleted.map(|(group_id, deleted)| {
            message!(DeletableGroupResult {
                group_id,
                error_code: told(deleted.err().unwrap_or_default())
            })
        });
        message!(DeleteGroupsResponse {
            results: results.collect()
        })
    }
}

pub async fn delete_offsets(
    services: &Services,
    context: &Context,
    request: OffsetDeleteRequest,
) -> impl Future<Output = OffsetDeleteResponse> + use<> {
    let topics = services.cluster.view();
    let mut readable = services.question(context, Operation::Read, Kind::Topic);
    let asked = request.topics.into_iter().map(|topic| {
        let allowed = readable.check(&topic.name);
        let known = topics.topic(&topic.name);
        let indexes = topic.partitions.iter().map(|at| at.partition_index);
        let there = |index| match known.is_some_and(|known| known.target(index).is_some()) {
            true => Ok(()),
            false => Err(ErrorCode::UnknownTopicOrPartition),
        };
        let partitions = indexes.map(|index| (index, allowed.and_then(|()| there(index))));
        let partitions = partitions.collect();
        (topic.name, partitions)
    });
    let asked: Asked = asked.collect();
    let places: Vec<(Name, i32)> = asked.iter().flat_map(places).collect();
    let event = |ticket| Event::DeleteOffsets(ticket, places);
    let submitted = match named(&request.group_id) {
        Ok(group) => services.groups.submit(group, event).await,
        Err(refusal) => Err(refusal),
    };
    async move { deleted(asked, outcome(submitted).await) }
}

/// A requested topic with its partitions, each with the result of its validation.
type AskedTopic = (StrBytes, Vec<(i32, Result<(), ErrorCode>)>);

type Asked = Vec<AskedTopic>;

/// The partitions that passed validation.
fn places((topic, partitions): &AskedTopic) -> impl Iterator<Item = (Name, i32)> {
    let of = name(topic);
    let there = partitions.iter().filter(|(_, there)| there.is_ok());
    there.map(move |(index, _)| (of.clone(), *index))
}

fn deleted(asked: Asked, verdicts: Verdicts) -> OffsetDeleteResponse {
    let verdicts = match verdicts {
        Ok(verdicts) => verdicts,
        Err(refusal) => {
            return message!(OffsetDeleteResponse {
                error_code: told(code(refusal))
            });
        }
    };
    let mut verdicts = verdicts.into_iter();
    let topics = asked.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition_index, there)| {
            let error_code = match there {
                // The group returns one result for each valid partition.
                Ok(()) => verdict(verdicts.next().unwrap_or(Err(Refusal::NotAvailable))),
                Err(code) => told(code),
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
