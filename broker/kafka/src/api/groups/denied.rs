//! Rejects a request for one group if the client is not authorized, or if it would create the group
//! with the ID of a share group.
//!
//! Requests that name several groups are authorized group by group in their handlers.

use super::super::{RequestContext, Services, errors};
use super::membership::join_error;
use super::{name, to_wire};
use logd_base::access::{Kind, Operation, Resource};
use logd_proto::api::served::{Request, Response};
use logd_proto::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use logd_proto::messages::{
    ConsumerGroupHeartbeatResponse, HeartbeatResponse, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteResponse, SyncGroupResponse,
};
use logd_proto::{ErrorCode, message};

/// The response to a request that must not reach its group. `None` for all other requests.
pub async fn rejection(
    services: &Services,
    context: &RequestContext,
    request: &Request,
) -> Option<Response> {
    let (operation, group) = match request {
        Request::JoinGroup(r) => (Operation::Read, &r.group_id),
        Request::SyncGroup(r) => (Operation::Read, &r.group_id),
        Request::Heartbeat(r) => (Operation::Read, &r.group_id),
        Request::ConsumerGroupHeartbeat(r) => (Operation::Read, &r.group_id),
        Request::LeaveGroup(r) => (Operation::Read, &r.group_id),
        Request::OffsetCommit(r) => (Operation::Read, &r.group_id),
        Request::OffsetDelete(r) => (Operation::Delete, &r.group_id),
        _ => return None,
    };
    if !services.may(context, operation, Resource::group(group)) {
        return response(context, request, errors::denied(Kind::Group));
    }
    if !services.share.coordinator().is_in_use() {
        return None;
    }
    Box::pin(id_conflict(services, context, request)).await
}

/// The answer to a request that would create a consumer group with the id of a share group. Consumer groups do not depend on
/// the share coordinator: if that does not respond, the request passes.
async fn id_conflict(
    services: &Services,
    context: &RequestContext,
    request: &Request,
) -> Option<Response> {
    let (group, code) = match request {
        Request::JoinGroup(r) => (&r.group_id, ErrorCode::InconsistentGroupProtocol),
        Request::ConsumerGroupHeartbeat(r) if r.member_epoch == 0 => {
            (&r.group_id, ErrorCode::GroupIdNotFound)
        }
        Request::OffsetCommit(r) if r.generation_id_or_member_epoch < 0 => {
            (&r.group_id, ErrorCode::GroupIdNotFound)
        }
        _ => return None,
    };
    let is_new = services.groups.exists(group).await == Ok(false);
    match is_new && services.share.coordinator().describe(group).await.is_ok() {
        true => response(context, request, code),
        false => None,
    }
}

fn response(context: &RequestContext, request: &Request, code: ErrorCode) -> Option<Response> {
    let error_code = to_wire(code);
    Some(match request {
        Request::JoinGroup(r) => join_error(context.version, &name(&r.member_id), code).into(),
        Request::SyncGroup(_) => message!(SyncGroupResponse {
            error_code,
            protocol_type: None,
            protocol_name: None,
        })
        .into(),
        Request::Heartbeat(_) => message!(HeartbeatResponse { error_code }).into(),
        Request::ConsumerGroupHeartbeat(_) => {
            message!(ConsumerGroupHeartbeatResponse { error_code }).into()
        }
        Request::LeaveGroup(_) => message!(LeaveGroupResponse { error_code }).into(),
        Request::OffsetCommit(r) => offset_commit_error(r, error_code).into(),
        Request::OffsetDelete(_) => message!(OffsetDeleteResponse { error_code }).into(),
        _ => return None,
    })
}

fn offset_commit_error(request: &OffsetCommitRequest, error_code: i16) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|at| {
            message!(OffsetCommitResponsePartition {
                partition_index: at.partition_index,
                error_code,
            })
        });
        message!(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    message!(OffsetCommitResponse {
        topics: topics.collect()
    })
}
