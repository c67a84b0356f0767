//! ListGroups and DescribeGroups.

use super::super::errors::to_wire;
use super::super::{RequestContext, Services, operations, share};
use super::{await_reply_or_code, code, to_wire_name};
use futures_util::future::join_all;
use logd_base::access::{Kind, Operation, Resource};
use logd_groups::{ClassicDescription, Event, GroupError, GroupSummary};
use logd_proto::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use logd_proto::messages::list_groups_response::ListedGroup;
use logd_proto::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::future::Future;
use std::sync::Arc;

/// From this version on, a missing group is an error. Older versions describe it as Dead.
const NOT_FOUND_SINCE: i16 = 6;

pub async fn list(
    services: Arc<Services>,
    context: RequestContext,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let may_see = |what: Resource<'_>| services.may_see(&context, Operation::Describe, what);
    let sees_all = may_see(Resource::CLUSTER);
    match all_groups(&services, &request).await {
        Ok(mut listed) => {
            listed.retain(|group| matches_filters(&request, group));
            listed.retain(|group| sees_all || may_see(Resource::group(&group.id)));
            listed.sort_by(|a, b| a.id.cmp(&b.id));
            let groups = listed.iter().map(encode_listing).collect();
            message!(ListGroupsResponse { groups })
        }
        Err(refusal) => message!(ListGroupsResponse {
            error_code: to_wire(code(refusal))
        }),
    }
}

async fn all_groups(
    services: &Services,
    request: &ListGroupsRequest,
) -> Result<Vec<GroupSummary>, GroupError> {
    let mut listed = services.groups.list().await?;
    if !passes(&request.types_filter, "share") {
        return Ok(listed);
    }
    let share_groups = services.share.coordinator().list().await;
    listed.extend(
        share_groups
            .map_err(|_| GroupError::Loading)?
            .into_iter()
            .map(|group| GroupSummary {
                id: group.id,
                protocol_type: "share".into(),
                state: share::state_name(group.members > 0),
                group_type: "share",
            }),
    );
    Ok(listed)
}

/// An empty filter lets everything through.
fn passes(filter: &[StrBytes], value: &str) -> bool {
    filter.is_empty() || filter.iter().any(|entry| entry.eq_ignore_ascii_case(value))
}

fn matches_filters(request: &ListGroupsRequest, group: &GroupSummary) -> bool {
    passes(&request.states_filter, group.state) && passes(&request.types_filter, group.group_type)
}

fn encode_listing(group: &GroupSummary) -> ListedGroup {
    message!(ListedGroup {
        group_id: to_wire_name(&group.id),
        protocol_type: to_wire_name(&group.protocol_type),
        group_state: group.state.into(),
        group_type: group.group_type.into(),
    })
}

pub async fn describe(
    services: &Services,
    context: &RequestContext,
    request: DescribeGroupsRequest,
) -> impl Future<Output = DescribeGroupsResponse> + use<> {
    let version = context.version;
    let include_operations = request.include_authorized_operations;
    let mut pending = Vec::with_capacity(request.groups.len());
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Group);
    for group in request.groups {
        let submitted = match describable.check(&group) {
            Ok(()) => {
                let submitted = services.groups.submit(&group, Event::Describe);
                submitted.await.map_err(code)
            }
            Err(code) => Err(code),
        };
        let operations = operations::authorized(
            services,
            context,
            include_operations,
            Resource::group(&group),
        );
        pending.push(async move { (group, operations, await_reply_or_code(submitted).await) });
    }
    async move {
        let groups = join_all(pending)
            .await
            .into_iter()
            .map(|(group, operations, found)| encode_result(version, operations, group, found))
            .collect();
        message!(DescribeGroupsResponse { groups })
    }
}

fn encode_result(
    version: i16,
    authorized_operations: i32,
    group_id: StrBytes,
    found: Result<ClassicDescription, ErrorCode>,
) -> DescribedGroup {
    let mut group = match found {
        Ok(description) => encode_group(group_id, description),
        Err(ErrorCode::GroupIdNotFound) => missing_group(version, group_id),
        Err(code) => message!(DescribedGroup {
            group_id,
            error_code: to_wire(code)
        }),
    };
    if group.error_code == 0 {
        group.authorized_operations = authorized_operations;
    }
    group
}

fn missing_group(version: i16, group_id: StrBytes) -> DescribedGroup {
    let mut group = message!(DescribedGroup {
        group_state: "Dead".into()
    });
    if version >= NOT_FOUND_SINCE {
        group.error_code = to_wire(ErrorCode::GroupIdNotFound);
        group.error_message = Some(format!("Group {} not found.", group_id.as_str()).into());
    }
    group.group_id = group_id;
    group
}

fn encode_group(group_id: StrBytes, found: ClassicDescription) -> DescribedGroup {
    let members = found
        .members
        .into_iter()
        .map(|member| {
            message!(DescribedGroupMember {
                member_id: to_wire_name(&member.member_id),
                group_instance_id: member.instance_id.as_ref().map(to_wire_name),
                client_id: to_wire_name(&member.client_id),
                client_host: to_wire_name(&member.client_host),
                member_metadata: member.metadata,
                member_assignment: member.assignment,
            })
        })
        .collect();
    message!(DescribedGroup {
        group_id,
        group_state: found.state.into(),
        protocol_type: to_wire_name(&found.protocol_type),
        protocol_data: to_wire_name(&found.protocol),
        members,
    })
}
