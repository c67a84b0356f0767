//! Reads the committed offsets of groups (OffsetFetch).

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt};
use logd_proto::api::served::ApiKey;
use logd_proto::message;
use logd_proto::messages::offset_fetch_request::OffsetFetchRequestGroup;
use logd_proto::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use logd_proto::messages::{OffsetFetchRequest, OffsetFetchResponse};

use super::coordinators::{ByGroup, PendingQuery, check_group, id_of_entry, query_each, query_one};
use super::{Admin, CommittedOffset};
use crate::cluster::max_version;
use crate::connection::Connection;
use crate::error::AdminError;

/// A group's committed offsets, each with its leader epoch.
type OffsetsWithEpochs = Vec<(CommittedOffset, i32)>;

impl Admin {
    /// Returns all committed offsets of a group.
    /// Of a share group it returns the start offsets: all records before them are finished.
    ///
    /// # Errors
    /// Fails if the group coordinator does not respond or rejects the request.
    pub async fn list_group_offsets(&self, id: &str) -> Result<Vec<CommittedOffset>, AdminError> {
        let offsets = self.list_group_offsets_with_epochs(id).await?;
        Ok(without_epochs(offsets))
    }

    /// Yields the result of [`list_group_offsets`](Admin::list_group_offsets) for each id, in order. It asks a
    /// coordinator about many groups in one request.
    pub fn list_offsets_of_groups<'a>(
        &'a self,
        ids: &'a [String],
    ) -> BoxStream<'a, Result<Vec<CommittedOffset>, AdminError>> {
        let results = query_each(self, ids, fetch_offsets);
        results.map(|result| result.map(without_epochs)).boxed()
    }

    pub(crate) fn list_group_offsets_with_epochs<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<OffsetsWithEpochs, AdminError>> {
        query_one(self, id, fetch_offsets)
    }
}

fn without_epochs(offsets: OffsetsWithEpochs) -> Vec<CommittedOffset> {
    offsets.into_iter().map(|(offset, _)| offset).collect()
}

/// Returns no results for several groups if the broker takes only one in a request.
fn fetch_offsets<'a>(
    admin: &'a Admin,
    connection: &'a Connection,
    ids: &'a [String],
) -> PendingQuery<'a, OffsetsWithEpochs> {
    Box::pin(async move {
        let mut found = ByGroup::<OffsetsWithEpochs>::new();
        let newest = connection.version(ApiKey::OffsetFetch, max_version::OFFSET_FETCH_MANY)?;
        let (request, version) = match ids {
            [id] => (request_for_one(id), max_version::OFFSET_FETCH),
            _ if newest > max_version::OFFSET_FETCH => (request_for_many(ids), newest),
            _ => return Ok(found),
        };
        let timeout = admin.cluster.settings.request_timeout;
        let response = connection.call(&request, version, timeout).await?;
        let groups = match ids {
            [_] => vec![only_group(response)],
            _ => response.groups,
        };
        let mut without_offsets = Vec::new();
        for group in groups {
            let id = id_of_entry(ids, &group.group_id);
            let offsets = committed_offsets(&id, group);
            if offsets.as_ref().is_ok_and(Vec::is_empty) {
                without_offsets.push(id.clone());
            }
            found.insert(id, offsets);
        }
        let shares = admin.share_start_offsets(connection, &without_offsets);
        for (id, starts) in shares.await? {
            let with_epochs = |starts: Vec<CommittedOffset>| -> OffsetsWithEpochs {
                starts.into_iter().map(|start| (start, -1)).collect()
            };
            found.insert(id, starts.map(with_epochs));
        }
        for offsets in found.values_mut().flatten() {
            offsets.sort_by(|(a, _), (b, _)| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        }
        Ok(found)
    })
}

fn request_for_one(id: &str) -> OffsetFetchRequest {
    message!(OffsetFetchRequest {
        group_id: id.into(),
        topics: None,
    })
}

fn request_for_many(ids: &[String]) -> OffsetFetchRequest {
    let groups = ids.iter().map(|id| {
        message!(OffsetFetchRequestGroup {
            group_id: id.as_str().into(),
            topics: None,
        })
    });
    message!(OffsetFetchRequest {
        groups: groups.collect()
    })
}

/// The response about one group, in the form of the later versions.
fn only_group(response: OffsetFetchResponse) -> OffsetFetchResponseGroup {
    let mut topics = Vec::new();
    for topic in response.topics {
        let partitions = topic.partitions.into_iter().map(|partition| {
            message!(OffsetFetchResponsePartitions {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
            })
        });
        topics.push(message!(OffsetFetchResponseTopics {
            name: topic.name,
            partitions: partitions.collect(),
        }));
    }
    message!(OffsetFetchResponseGroup {
        topics,
        error_code: response.error_code,
    })
}

fn committed_offsets(
    id: &str,
    group: OffsetFetchResponseGroup,
) -> Result<OffsetsWithEpochs, AdminError> {
    check_group(id, group.error_code, None)?;
    let mut offsets = Vec::new();
    for topic in group.topics {
        for partition in topic.partitions {
            check_group(id, partition.error_code, None)?;
            if partition.committed_offset < 0 {
                continue;
            }
            let offset = CommittedOffset {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                offset: partition.committed_offset,
                metadata: partition.metadata.unwrap_or_default().into_string(),
            };
            offsets.push((offset, partition.committed_leader_epoch));
        }
    }
    Ok(offsets)
}
