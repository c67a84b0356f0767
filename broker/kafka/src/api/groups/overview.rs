//! ListGroups and DescribeGroups.

use super::super::errors::told;
use super::super::{Context, Services, operations, share};
use super::{code, settled, wire};
use futures_util::future::join_all;
use logd_base::access::{Kind, Operation, Resource};
use logd_groups::{Description, Event, Listed, Refusal};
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
    context: Context,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let may_see = |what: Resource<'_>| services.may_see(&context, Operation::Describe, what);
    let sees_all = may_see(Resource::CLUSTER);
    match all_groups(&services, &request).await {
        Ok(mut listed) => {
            listed.retain(|group| is_wanted(&request, group));
            listed.retain(|group| sees_all || may_see(Resource::group(&group.id)));
            listed.sort_by(|a, b| a.id.cmp(&b.id));
            let groups = listed.iter().map(row).collect();
            message!(ListGroupsResponse { groups })
        }
        Err(refusal) => message!(ListGroupsResponse {
            error_code: told(code(refusal))
        }),
    }
}

async fn all_groups(
    services: &Services,
    request: &ListGroupsRequest,
) -> Result<Vec<Listed>, Refusal> {
    let mut listed = services.groups.list().await?;
    if !passes(&request.types_filter, "share") {
        return Ok(listed);
    }
    let share_groups = services.share.coordinator().list().await;
    listed.extend(
        share_groups
            .map_err(|_| Refusal::Loading)?
            .into_iter()
            .map(|group| Listed {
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
    filter.is_empty()
        || filter
            .iter()
            .any(|wanted| wanted.eq_ignore_ascii_case(value))
}

fn is_wanted(request: &ListGroupsRequest, group: &Listed) -> bool {
    passes(&request.states_filter, group.state) && passes(&request.types_filter, group.group_type)
}

fn row(group: &Listed) -> ListedGroup {
    message!(ListedGroup {
        group_id: wire(&group.id),
        protocol_type: wire(&group.protocol_type),
        group_state: group.state.into(),
        group_type: group.group_type.into(),
    })
}

pub async fn describe(
    services: &Services,
    context: &Context,
    request: DescribeGroupsRequest,
) -> impl Future<Output = DescribeGroupsResponse> + use<> {
    let version = context.version;
    let asked = request.include_authorized_operations;
    let mut underway = Vec::with_capacity(request.groups.len());
    let mut shown = services.question(context, Operation::Describe, Kind::Group);
    for group in request.groups {
        let submitted = match shown.check(&group) {
            Ok(()) => {
                let submitted = services.groups.submit(&group, Event::Describe);
                submitted.await.map_err(code)
            }
            Err(code) => Err(code),
        };
        let operations = operations::told(services, context, asked, Resource::group(&group));
        underway.push(async move { (group, operations, settled(submitted).await) });
    }
    async move {
        let groups = join_all(underway)
            .await
            .into_iter()
            .map(|(group, operations, found)| described(version, operations, group, found))
            .collect();
        message!(DescribeGroupsResponse { groups })
    }
}

fn described(
    version: i16,
    authorized_operations: i32,
    group_id: StrBytes,
    found: Result<Description, ErrorCode>,
) -> DescribedGroup {
    let mut group = match found {
        Ok(description) => present(group_id, description),
        Err(ErrorCode::GroupIdNotFound) => absent(version, group_id),
        Err(code) => message!(DescribedGroup {
            group_id,
            error_code: told(code)
        }),
    };
    if group.error_code == 0 {
        group.authorized_operations = authorized_operations;
    }
    group
}

fn absent(version: i16, group_id: StrBytes) -> DescribedGroup {
    let mut group = message!(DescribedGroup {
        group_state: "Dead".into()
    });
    if version >= NOT_FOUND_SINCE {
        group.error_code = told(ErrorCode::GroupIdNotFound);
        group.error_message = Some(format!("Group {} not found.", group_id.as_str()).into());
    }
    group.group_id = group_id;
    group
}

fn present(group_id: StrBytes, found: Description) -> DescribedGroup {
    let members = found
        .members
        .into_iter()
        .map(|member| {
            message!(DescribedGroupMember {
                member_id: wire(&member.member_id),
                group_instance_id: member.instance_id.as_ref().map(wire),
                client_id: wire(&member.client_id),
                client_host: wire(&member.client_host),
                member_metadata: member.metadata,
                member_assignment: member.assignment,
            })
        })
        .collect();
    message!(DescribedGroup {
        group_id,
        group_state: found.state.into(),
        protocol_type: wire(&found.protocol_type),
        protocol_data: wire(&found.protocol),
        members,
    })
}
