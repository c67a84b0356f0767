//! JoinGroup, SyncGroup, Heartbeat, LeaveGroup.

use super::super::RequestContext;
use super::super::errors::to_wire;
use super::{
    await_reply, code, instance, name, require_group_id, result_code, to_wire_name, unless_stopped,
};
use bytes::Bytes;
use logd_groups::{
    ClassicHeartbeat, ClassicJoinRequest, ClassicJoinResponse, ClassicSyncRequest, Event,
    GroupCoordinator, GroupError, ItemResults, JoinReply, LeavingMember, Millis, Name, Protocol,
};
use logd_proto::messages::join_group_response::JoinGroupResponseMember;
use logd_proto::messages::leave_group_response::MemberResponse;
use logd_proto::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::future::Future;

/// From this version on, a member sends its rebalance timeout.
const REBALANCE_TIMEOUT_SINCE: i16 = 1;
/// From this version on, a new member rejoins with the ID that it is given (KIP-394).
const MEMBER_ID_REQUIRED_SINCE: i16 = 4;
/// From this version on, the protocol name may be null.
const NULL_PROTOCOL_SINCE: i16 = 7;
/// From this version on, the leader may keep its assignment (KIP-814).
const SKIP_ASSIGNMENT_SINCE: i16 = 9;
/// From this version on, SyncGroup names the protocol that the member expects (KIP-559).
const SYNC_PROTOCOL_SINCE: i16 = 5;
/// From this version on, several members can leave in one request (KIP-345).
const LEAVE_BATCH_SINCE: i16 = 3;

pub async fn join<S: Future<Output = ()>>(
    groups: &GroupCoordinator,
    context: &RequestContext,
    request: JoinGroupRequest,
    stop: S,
) -> impl Future<Output = JoinGroupResponse> + use<S> {
    let version = context.version;
    let submitted = match require_group_id(&request.group_id) {
        Ok(group) => {
            let join = join_event(groups, context, &request);
            groups
                .submit(group, |ticket| Event::Join(ticket, join))
                .await
        }
        Err(refusal) => Err(refusal),
    };
    let member_id = name(&request.member_id);
    async move {
        let reply = match submitted {
            Ok(answer) => unless_stopped(answer.wait(), stop)
                .await
                .unwrap_or_else(JoinReply::Refused),
            Err(refusal) => JoinReply::Refused(refusal),
        };
        match reply {
            JoinReply::Joined(joined_member) => join_response(joined_member),
            JoinReply::MemberIdRequired(id) => {
                join_error(version, &id, ErrorCode::MemberIdRequired)
            }
            JoinReply::Refused(refusal) => join_error(version, &member_id, code(refusal)),
        }
    }
}

fn join_event(
    groups: &GroupCoordinator,
    context: &RequestContext,
    request: &JoinGroupRequest,
) -> ClassicJoinRequest {
    let client_id: Name = context.client_id.as_ref().map(name).unwrap_or_default();
    let instance_id = instance(request.group_instance_id.as_ref());
    let session_timeout = Millis::from(request.session_timeout_ms);
    let rebalance_timeout = if context.version >= REBALANCE_TIMEOUT_SINCE {
        Millis::from(request.rebalance_timeout_ms).max(0)
    } else {
        session_timeout
    };
    let protocols = request
        .protocols
        .iter()
        .map(|protocol| Protocol {
            name: name(&protocol.name),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        })
        .collect();
    ClassicJoinRequest {
        member_id: name(&request.member_id),
        fresh_member_id: groups.fresh_member_id(instance_id.as_ref().unwrap_or(&client_id)),
        instance_id,
        client_id,
        client_host: format!("/{}", context.peer.ip().to_canonical()).into(),
        session_timeout,
        rebalance_timeout,
        protocol_type: name(&request.protocol_type),
        protocols,
        supports_member_id_required: context.version >= MEMBER_ID_REQUIRED_SINCE,
        supports_skip_assignment: context.version >= SKIP_ASSIGNMENT_SINCE,
        reason: instance(request.reason.as_ref()),
    }
}

fn join_response(joined_member: ClassicJoinResponse) -> JoinGroupResponse {
    let members = joined_member
        .members
        .into_iter()
        .map(|member| {
            message!(JoinGroupResponseMember {
                member_id: to_wire_name(&member.member_id),
                group_instance_id: member.instance_id.as_ref().map(to_wire_name),
                metadata: member.metadata,
            })
        })
        .collect();
    message!(JoinGroupResponse {
        generation_id: joined_member.generation,
        protocol_type: Some(to_wire_name(&joined_member.protocol_type)),
        protocol_name: Some(to_wire_name(&joined_member.protocol)),
        leader: to_wire_name(&joined_member.leader),
        skip_assignment: joined_member.skip_assignment,
        member_id: to_wire_name(&joined_member.member_id),
        members,
    })
}

pub(super) fn join_error(version: i16, member_id: &Name, code: ErrorCode) -> JoinGroupResponse {
    let none = (version < NULL_PROTOCOL_SINCE).then(StrBytes::default);
    message!(JoinGroupResponse {
        error_code: to_wire(code),
        generation_id: -1,
        protocol_type: none.clone(),
        protocol_name: none,
        member_id: to_wire_name(member_id),
    })
}

pub async fn sync<S: Future<Output = ()>>(
    groups: &GroupCoordinator,
    context: &RequestContext,
    request: SyncGroupRequest,
    stop: S,
) -> impl Future<Output = SyncGroupResponse> + use<S> {
    let submitted = match check_sync(context, &request) {
        Ok(group) => {
            let sync = sync_event(&request);
            groups
                .submit(group, |ticket| Event::Sync(ticket, sync))
                .await
        }
        Err(refusal) => Err(refusal),
    };
    async move {
        let synced = unless_stopped(await_reply(submitted), stop).await;
        match synced.map_err(map_sync_error) {
            Ok(assigned) => message!(SyncGroupResponse {
                protocol_type: Some(to_wire_name(&assigned.protocol_type)),
                protocol_name: Some(to_wire_name(&assigned.protocol)),
                assignment: assigned.assignment,
            }),
            Err(refusal) => message!(SyncGroupResponse {
                error_code: to_wire(code(refusal)),
                protocol_type: None,
                protocol_name: None,
            }),
        }
    }
}

/// Clients treat COORDINATOR_LOAD_IN_PROGRESS in SyncGroup as fatal. Like Kafka, tell them to
/// rejoin instead.
fn map_sync_error(refusal: GroupError) -> GroupError {
    match refusal {
        GroupError::Loading => GroupError::RebalanceInProgress,
        other => other,
    }
}

fn check_sync<'a>(
    context: &RequestContext,
    request: &'a SyncGroupRequest,
) -> Result<&'a str, GroupError> {
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.version >= SYNC_PROTOCOL_SINCE && !has_protocol {
        return Err(GroupError::InconsistentProtocol);
    }
    require_group_id(&request.group_id)
}

fn sync_event(request: &SyncGroupRequest) -> ClassicSyncRequest {
    ClassicSyncRequest {
        member_id: name(&request.member_id),
        generation: request.generation_id,
        instance_id: instance(request.group_instance_id.as_ref()),
        protocol_type: request.protocol_type.as_ref().map(name),
        protocol: request.protocol_name.as_ref().map(name),
        assignments: request
            .assignments
            .iter()
            .map(|assigned| {
                let assignment = Bytes::copy_from_slice(&assigned.assignment);
                (name(&assigned.member_id), assignment)
            })
            .collect(),
    }
}

pub async fn heartbeat(
    groups: &GroupCoordinator,
    request: HeartbeatRequest,
) -> impl Future<Output = HeartbeatResponse> + use<> {
    let heartbeat = ClassicHeartbeat {
        member_id: name(&request.member_id),
        generation: request.generation_id,
        instance_id: instance(request.group_instance_id.as_ref()),
    };
    let submitted = match require_group_id(&request.group_id) {
        Ok(group) => {
            let event = |ticket| Event::Heartbeat(ticket, heartbeat);
            groups.submit(group, event).await
        }
        Err(refusal) => Err(refusal),
    };
    async move {
        let beat = match await_reply(submitted).await {
            // As in Kafka: clients do not expect this error here, and session timers restart once
            // the group is loaded.
            Err(GroupError::Loading) => Ok(()),
            beat => beat,
        };
        message!(HeartbeatResponse {
            error_code: result_code(beat)
        })
    }
}

pub async fn leave(
    groups: &GroupCoordinator,
    context: &RequestContext,
    request: LeaveGroupRequest,
) -> impl Future<Output = LeaveGroupResponse> + use<> {
    let batch = context.version >= LEAVE_BATCH_SINCE;
    let leaving = leaving(&request, batch);
    let submitted = match require_group_id(&request.group_id) {
        Ok(group) => {
            let leaving = leaving.clone();
            groups
                .submit(group, |ticket| Event::Leave(ticket, leaving))
                .await
        }
        Err(refusal) => Err(refusal),
    };
    async move { leave_response(leaving, await_reply(submitted).await, batch) }
}

fn leaving(request: &LeaveGroupRequest, batch: bool) -> Vec<LeavingMember> {
    if !batch {
        return vec![LeavingMember {
            member_id: name(&request.member_id),
            instance_id: None,
            reason: None,
        }];
    }
    request
        .members
        .iter()
        .map(|member| LeavingMember {
            member_id: name(&member.member_id),
            instance_id: instance(member.group_instance_id.as_ref()),
            reason: instance(member.reason.as_ref()),
        })
        .collect()
}

fn leave_response(
    leaving: Vec<LeavingMember>,
    results: ItemResults,
    batch: bool,
) -> LeaveGroupResponse {
    match results {
        Err(refusal) => message!(LeaveGroupResponse {
            error_code: to_wire(code(refusal))
        }),
        // Old versions have one member and only the top-level error code.
        Ok(results) if !batch => message!(LeaveGroupResponse {
            error_code: results.into_iter().map(result_code).next().unwrap_or(0)
        }),
        Ok(results) => {
            let members = leaving
                .into_iter()
                .zip(results)
                .map(|(leaving, outcome)| {
                    message!(MemberResponse {
                        member_id: to_wire_name(&leaving.member_id),
                        group_instance_id: leaving.instance_id.as_ref().map(to_wire_name),
                        error_code: result_code(outcome),
                    })
                })
                .collect();
            message!(LeaveGroupResponse { members })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::access::Principal;
    use logd_coordinator::test_log::{MemoryLog, runtime_over};
    use logd_proto::api::served::ApiKey;
    use std::net::Ipv4Addr;

    /// A coordinator whose groups are not loaded before the test is over.
    fn loading() -> GroupCoordinator {
        let log = MemoryLog::leading();
        *log.load_delay.lock() = std::time::Duration::from_secs(3_600);
        GroupCoordinator::register(
            &runtime_over(log),
            logd_groups::GroupCoordinatorSettings::default(),
        )
        .unwrap()
    }

    fn context(api: ApiKey, version: i16) -> RequestContext {
        RequestContext {
            client_id: None,
            principal: Principal::anonymous(),
            peer: (Ipv4Addr::LOCALHOST, 1).into(),
            connection: 0,
            listener: "plain".into(),
            api,
            version,
            request_bytes: 100,
            quirks: Default::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_a_group_is_loaded_its_members_get_the_answers_that_clients_expect() {
        let groups = loading();
        let context = context(ApiKey::SyncGroup, 3);
        let request = message!(SyncGroupRequest {
            group_id: "g".into()
        });
        let synced = sync(&groups, &context, request, std::future::pending()).await;
        let expected = ErrorCode::RebalanceInProgress.code();
        assert_eq!(synced.await.error_code, expected);

        let beat = message!(HeartbeatRequest {
            group_id: "g".into()
        });
        assert_eq!(heartbeat(&groups, beat).await.await.error_code, 0);
    }

    #[tokio::test]
    async fn a_rebalance_never_waits_for_less_than_no_time() {
        let groups = loading();
        let context = context(ApiKey::JoinGroup, 5);
        let request = message!(JoinGroupRequest {
            rebalance_timeout_ms: -5
        });
        assert_eq!(join_event(&groups, &context, &request).rebalance_timeout, 0);
    }
}
