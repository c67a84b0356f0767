//! Lists and describes groups of the classic protocol and of the consumer protocol (KIP-848).

use std::fmt;

use futures_util::stream::BoxStream;
use logd_proto::messages::consumer_group_describe_response::Assignment;
use logd_proto::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ListGroupsRequest,
    consumer_group_describe_response, describe_groups_response,
};
use logd_proto::{ErrorCode, message};

use super::Admin;
use super::coordinators::{
    ByGroup, PendingQuery, check_group, id_of_entry, missing, query_each, query_one, wire_ids,
};
use crate::cluster::{BrokerInfo, Purpose, max_version};
use crate::connection::Connection;
use crate::consumer::group::assignment;
use crate::error::{AdminError, RequestError};

/// The state of a group that does not exist.
const DEAD: &str = "Dead";

/// A group as returned by [`Admin::list_groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    /// The group id.
    pub id: String,
    /// The rebalance protocol.
    pub group_type: GroupType,
    /// The group state, such as `Stable` or `Empty`; an empty string if the broker does not report it.
    pub state: String,
    /// The protocol type, which is `consumer` for consumer groups.
    pub protocol_type: String,
    /// The address of the group coordinator.
    pub coordinator: String,
}

/// The rebalance protocol of a group. Displays as Kafka's name for it, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupType {
    /// `group.protocol=classic`: a member computes the assignment.
    #[default]
    Classic,
    /// `group.protocol=consumer` (KIP-848): the coordinator computes the assignment.
    Consumer,
    /// Another type, such as `share` or `streams`.
    Other(String),
}

impl GroupType {
    fn from_wire(name: &str) -> GroupType {
        match name.to_ascii_lowercase().as_str() {
            // Brokers without ListGroups v5 have only classic groups.
            "" | "classic" => GroupType::Classic,
            "consumer" => GroupType::Consumer,
            other => GroupType::Other(other.to_owned()),
        }
    }
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Other(name) => name,
        })
    }
}

/// A group as returned by [`Admin::describe_group`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The group id.
    pub id: String,
    /// The rebalance protocol.
    pub group_type: GroupType,
    /// `Stable`, `Empty`, `PreparingRebalance`, `CompletingRebalance` or `Dead`; with the consumer protocol also
    /// `Assigning` or `Reconciling`.
    pub state: String,
    /// The protocol type, which is `consumer` for consumer groups of both types.
    pub protocol_type: String,
    /// The partition assignor, such as `range` or `uniform`; empty if none is selected.
    pub assignor: String,
    /// The address of the group coordinator.
    pub coordinator: String,
    /// Increases when members, subscriptions or topics change. `None` in a classic group.
    pub group_epoch: Option<i32>,
    /// The group epoch for which the target assignment was computed. `None` in a classic group.
    pub assignment_epoch: Option<i32>,
    /// The current members.
    pub members: Vec<GroupMember>,
}

/// One member in [`GroupDescription`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The member epoch; -2 while a static member is away. `None` in a classic group.
    pub epoch: Option<i32>,
    /// The assigned topics and partitions.
    pub assigned: Vec<(String, i32)>,
    /// The assignment that the member converges to. `None` in a classic group.
    pub target: Option<Vec<(String, i32)>>,
}

impl Admin {
    /// Lists the groups of all brokers, sorted by id.
    ///
    /// # Errors
    /// Fails if any broker does not respond, rather than returning a partial list.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, AdminError> {
        self.describe_cluster().await?;
        let mut groups = Vec::new();
        for broker in self.cluster.brokers() {
            let list = || self.list_groups_on_broker(&broker);
            groups.extend(self.cluster.retrying(list).await?);
        }
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(groups)
    }

    pub(crate) async fn list_groups_on_broker(
        &self,
        broker: &BrokerInfo,
    ) -> Result<Vec<GroupListing>, AdminError> {
        let connection = self.cluster.connection(broker.id, Purpose::General).await?;
        let timeout = self.cluster.settings.request_timeout;
        let request = ListGroupsRequest::default();
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        AdminError::check(&broker.addr, response.error_code, None)?;
        let groups = response.groups.into_iter().map(|group| GroupListing {
            group_type: GroupType::from_wire(&group.group_type),
            id: group.group_id.into_string(),
            state: group.group_state.into_string(),
            protocol_type: group.protocol_type.into_string(),
            coordinator: broker.addr.clone(),
        });
        Ok(groups.collect())
    }

    /// Describes a consumer group of either protocol, or a share group. As in Kafka, an unknown group has the state `Dead` and no members.
    ///
    /// # Errors
    /// Fails if the group coordinator does not respond or rejects the request. A group of the consumer protocol also
    /// requires the Describe permission on its topics.
    pub async fn describe_group(&self, id: &str) -> Result<GroupDescription, AdminError> {
        query_one(self, id, describe).await
    }

    /// Yields the result of [`describe_group`](Admin::describe_group) for each id, in order. It asks a coordinator
    /// about many groups in one request.
    pub fn describe_groups<'a>(
        &'a self,
        ids: &'a [String],
    ) -> BoxStream<'a, Result<GroupDescription, AdminError>> {
        query_each(self, ids, describe)
    }
}

/// Each type of group has its own API. Every request names the groups that the earlier ones did not find.
fn describe<'a>(
    admin: &'a Admin,
    connection: &'a Connection,
    ids: &'a [String],
) -> PendingQuery<'a, GroupDescription> {
    Box::pin(async move {
        let mut found = describe_consumer_groups(admin, connection, ids).await?;
        let rest = not_found(ids, &found);
        found.extend(describe_classic_groups(admin, connection, &rest).await?);
        // A group may have migrated between the two requests.
        let rest = not_found(ids, &found);
        found.extend(describe_consumer_groups(admin, connection, &rest).await?);
        let rest = not_found(ids, &found);
        found.extend(admin.describe_share_groups(connection, &rest).await?);
        for id in not_found(ids, &found) {
            let dead = GroupDescription {
                state: DEAD.to_owned(),
                ..GroupDescription::default()
            };
            found.insert(id, Ok(dead));
        }
        for (id, group) in &mut found {
            if let Ok(group) = group {
                group.id.clone_from(id);
                connection.addr().clone_into(&mut group.coordinator);
            }
        }
        Ok(found)
    })
}

fn not_found(ids: &[String], found: &ByGroup<GroupDescription>) -> Vec<String> {
    let rest = ids.iter().filter(|id| !found.contains_key(*id));
    rest.cloned().collect()
}

/// The results of a response without entries.
fn all_missing(ids: &[String]) -> ByGroup<GroupDescription> {
    let results = ids.iter().map(|id| (id.clone(), Err(missing(id))));
    results.collect()
}

/// Omits the ids of no group of the consumer protocol, and all if the broker lacks that protocol.
async fn describe_consumer_groups(
    admin: &Admin,
    connection: &Connection,
    ids: &[String],
) -> Result<ByGroup<GroupDescription>, RequestError> {
    if ids.is_empty() {
        return Ok(ByGroup::new());
    }
    let request = message!(ConsumerGroupDescribeRequest {
        group_ids: wire_ids(ids)
    });
    let timeout = admin.cluster.settings.request_timeout;
    let response = match connection
        .call(&request, max_version::NEWEST, timeout)
        .await
    {
        Err(RequestError::Unsupported { .. }) => return Ok(ByGroup::new()),
        response => response?,
    };
    let mut found = all_missing(ids);
    for group in response.groups {
        let id = id_of_entry(ids, &group.group_id);
        if matches!(
            ErrorCode::from_code(group.error_code),
            ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion
        ) {
            found.remove(&id);
        } else {
            let checked = check_group(&id, group.error_code, group.error_message.as_deref());
            found.insert(id, checked.map(|()| consumer_details(group)));
        }
    }
    Ok(found)
}

/// Omits the ids of no classic group.
async fn describe_classic_groups(
    admin: &Admin,
    connection: &Connection,
    ids: &[String],
) -> Result<ByGroup<GroupDescription>, RequestError> {
    if ids.is_empty() {
        return Ok(ByGroup::new());
    }
    let request = message!(DescribeGroupsRequest {
        groups: wire_ids(ids)
    });
    let timeout = admin.cluster.settings.request_timeout;
    let response = connection
        .call(&request, max_version::NEWEST, timeout)
        .await?;
    let mut found = all_missing(ids);
    for group in response.groups {
        let id = id_of_entry(ids, &group.group_id);
        let checked = check_group(&id, group.error_code, group.error_message.as_deref());
        // Before version 6, an unknown group is not an error.
        let is_dead = checked.is_ok() && group.group_state.as_str() == DEAD;
        if is_dead || group.error_code == ErrorCode::GroupIdNotFound.code() {
            found.remove(&id);
        } else {
            found.insert(id, checked.map(|()| classic_details(group)));
        }
    }
    Ok(found)
}

pub(crate) fn consumer_details(
    group: consumer_group_describe_response::DescribedGroup,
) -> GroupDescription {
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member_id.into_string(),
        instance_id: member.instance_id.map(|id| id.into_string()),
        client_id: member.client_id.into_string(),
        host: member.client_host.into_string(),
        epoch: Some(member.member_epoch),
        assigned: sorted_partitions(&member.assignment),
        target: Some(sorted_partitions(&member.target_assignment)),
    });
    GroupDescription {
        id: group.group_id.into_string(),
        group_type: GroupType::Consumer,
        state: group.group_state.into_string(),
        protocol_type: "consumer".to_owned(),
        assignor: group.assignor_name.into_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        ..GroupDescription::default()
    }
}

pub(crate) fn classic_details(group: describe_groups_response::DescribedGroup) -> GroupDescription {
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member_id.into_string(),
        instance_id: member.group_instance_id.map(|id| id.into_string()),
        client_id: member.client_id.into_string(),
        host: member.client_host.into_string(),
        // Other protocol types, such as Kafka Connect's, have their own assignment formats.
        assigned: assignment::decode_assignment(member.member_assignment)
            .iter()
            .flatten()
            .map(|(topic, index)| (topic.to_string(), *index))
            .collect(),
        ..GroupMember::default()
    });
    GroupDescription {
        id: group.group_id.into_string(),
        state: group.group_state.into_string(),
        protocol_type: group.protocol_type.into_string(),
        assignor: group.protocol_data.into_string(),
        members: members.collect(),
        ..GroupDescription::default()
    }
}

fn sorted_partitions(assignment: &Assignment) -> Vec<(String, i32)> {
    let mut all = Vec::new();
    for topic in &assignment.topic_partitions {
        let partitions = topic.partitions.iter();
        all.extend(partitions.map(|index| (topic.topic_name.to_string(), *index)));
    }
    all.sort_unstable();
    all
}
