//! Share groups, for the group operations that find no consumer group of that id.

use std::collections::BTreeMap;

use logd_proto::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use logd_proto::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use logd_proto::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use logd_proto::messages::share_group_describe_response::DescribedGroup;
use logd_proto::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
};
use logd_proto::{ErrorCode, message};

use super::coordinators::{ByGroup, check_group, id_of_entry, wire_ids};
use super::group_descriptions::{GroupDescription, GroupMember, GroupType};
use super::{Admin, CommittedOffset};
use crate::cluster::max_version;
use crate::connection::Connection;
use crate::error::{AdminError, RequestError};

/// Kafka's name of the group type, and of its protocol type.
pub(crate) const SHARE: &str = "share";

/// Whether a response says that there is no such share group, or that the cluster has none.
fn is_absent(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion
    )
}

fn description(id: &str, group: DescribedGroup) -> Result<GroupDescription, AdminError> {
    check_group(id, group.error_code, group.error_message.as_deref())?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        let assigned = topics.flat_map(|t| {
            t.partitions
                .iter()
                .map(|index| (t.topic_name.to_string(), *index))
        });
        GroupMember {
            assigned: assigned.collect(),
            id: member.member_id.into_string(),
            client_id: member.client_id.into_string(),
            host: member.client_host.into_string(),
            epoch: Some(member.member_epoch),
            ..GroupMember::default()
        }
    });
    Ok(GroupDescription {
        id: id.to_owned(),
        group_type: GroupType::Other(SHARE.to_owned()),
        state: group.group_state.into_string(),
        protocol_type: SHARE.to_owned(),
        assignor: group.assignor_name.into_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        ..GroupDescription::default()
    })
}

fn start_offsets(
    id: &str,
    group: &DescribeShareGroupOffsetsResponseGroup,
) -> Result<Vec<CommittedOffset>, AdminError> {
    check_group(id, group.error_code, group.error_message.as_deref())?;
    // A failed partition has no start offset either, but may have a backlog.
    for partition in group.topics.iter().flat_map(|topic| &topic.partitions) {
        let is_invisible = matches!(
            ErrorCode::from_code(partition.error_code),
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::TopicAuthorizationFailed
        );
        if !is_invisible {
            check_group(id, partition.error_code, partition.error_message.as_deref())?;
        }
    }
    let offsets = group.topics.iter().flat_map(|topic| {
        let started = topic.partitions.iter().filter(|p| p.start_offset >= 0);
        started.map(|partition| CommittedOffset {
            topic: topic.topic_name.to_string(),
            partition: partition.partition_index,
            offset: partition.start_offset,
            metadata: String::new(),
        })
    });
    Ok(offsets.collect())
}

impl Admin {
    /// Omits the ids of no share group.
    pub(crate) async fn describe_share_groups(
        &self,
        connection: &Connection,
        ids: &[String],
    ) -> Result<ByGroup<GroupDescription>, RequestError> {
        let mut found = ByGroup::new();
        if ids.is_empty() {
            return Ok(found);
        }
        let request = message!(ShareGroupDescribeRequest {
            group_ids: wire_ids(ids)
        });
        let timeout = self.cluster.settings.request_timeout;
        let response = match connection
            .call(&request, max_version::NEWEST, timeout)
            .await
        {
            Err(RequestError::Unsupported { .. }) => return Ok(found),
            response => response?,
        };
        for group in response.groups {
            if !is_absent(group.error_code) {
                let id = id_of_entry(ids, &group.group_id);
                let described = description(&id, group);
                found.insert(id, described);
            }
        }
        Ok(found)
    }

    /// The first unfinished offset of each partition. The id of no share group is omitted, or has no offsets.
    pub(crate) async fn share_start_offsets(
        &self,
        connection: &Connection,
        ids: &[String],
    ) -> Result<ByGroup<Vec<CommittedOffset>>, RequestError> {
        let mut found = ByGroup::new();
        if ids.is_empty() {
            return Ok(found);
        }
        let mut groups = Vec::new();
        for group_id in wire_ids(ids) {
            groups.push(message!(DescribeShareGroupOffsetsRequestGroup {
                group_id,
                topics: None
            }));
        }
        let request = message!(DescribeShareGroupOffsetsRequest { groups });
        let timeout = self.cluster.settings.request_timeout;
        let response = match connection.call(&request, 0, timeout).await {
            Err(RequestError::Unsupported { .. }) => return Ok(found),
            response => response?,
        };
        for group in response.groups {
            if !is_absent(group.error_code) {
                let id = id_of_entry(ids, &group.group_id);
                let offsets = start_offsets(&id, &group);
                found.insert(id, offsets);
            }
        }
        Ok(found)
    }

    /// Sets start offsets; -1 removes one. Returns each partition's error code, or `None` if there is no such share group.
    pub(super) async fn set_share_start_offsets(
        &self,
        connection: &Connection,
        id: &str,
        offsets: &[(String, i32, i64)],
    ) -> Result<Option<Vec<(String, i32, i16)>>, AdminError> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for &(ref topic, partition_index, start_offset) in offsets {
            let partition = message!(AlterShareGroupOffsetsRequestPartition {
                partition_index,
                start_offset
            });
            topics.entry(topic).or_default().push(partition);
        }
        // The request would create the group.
        let ids = [id.to_owned()];
        let mut described = self.describe_share_groups(connection, &ids).await?;
        if described.remove(id).transpose()?.is_none() {
            return Ok(None);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            message!(AlterShareGroupOffsetsRequestTopic {
                topic_name: name.into(),
                partitions
            })
        });
        let request = message!(AlterShareGroupOffsetsRequest {
            group_id: id.into(),
            topics: topics.collect()
        });
        let timeout = self.cluster.settings.request_timeout;
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        AdminError::check(
            &format!("group {id:?}"),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let codes = response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|p| {
                (
                    topic.topic_name.to_string(),
                    p.partition_index,
                    p.error_code,
                )
            })
        });
        Ok(Some(codes.collect()))
    }
}
