//! ConsumerGroupHeartbeat (KIP-848).

use super::super::errors::to_wire;
use super::super::{RequestContext, Services};
use super::{await_reply, code, name, to_wire_name};
use logd_base::access::{Kind, Operation};
use logd_groups::consumer::{
    Assignor, ConsumerHeartbeat, HeartbeatResponse, JOIN_EPOCH, STATIC_LEAVE_EPOCH,
};
use logd_groups::{Event, GroupError, Name, Requester};
use logd_proto::consumer_group_records::{Partitions, by_topic};
use logd_proto::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use logd_proto::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;

/// From this version on, clients generate their member id (KIP-1082).
const CLIENT_MEMBER_ID_SINCE: i16 = 1;

/// The default of `max.poll.interval.ms`.
const DEFAULT_REBALANCE_TIMEOUT_MS: i32 = 300_000;

type Error = (ErrorCode, String);

pub async fn heartbeat(
    services: Arc<Services>,
    context: RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let served = async {
        let heartbeat = admit(&services, &context, &request).await?;
        let member_id = heartbeat.member_id.clone();
        let event = |ticket| Event::ConsumerHeartbeat(ticket, Box::new(heartbeat));
        let response = await_reply(services.groups.submit(&request.group_id, event).await).await;
        Ok(encode(&member_id, response.map_err(explain)?))
    };
    served.await.unwrap_or_else(|(code, why): Error| {
        message!(ConsumerGroupHeartbeatResponse {
            error_code: to_wire(code),
            error_message: Some(why.into())
        })
    })
}

fn explain(refusal: GroupError) -> Error {
    (code(refusal), refusal.to_string())
}

async fn admit(
    services: &Services,
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeat, Error> {
    let mut describable = services.authorization_check(context, Operation::Describe, Kind::Topic);
    for topic in request.subscribed_topic_names.iter().flatten() {
        describable.check(topic).map_err(|code| {
            (
                code,
                format!("not authorized to describe topic {:.249}", topic.as_str()),
            )
        })?;
    }
    validate(request, context.version).map_err(|why| (ErrorCode::InvalidRequest, why.into()))?;
    let unsupported = || {
        (
            ErrorCode::UnsupportedAssignor,
            "group.remote.assignor must be uniform or range".into(),
        )
    };
    let assignor = request
        .server_assignor
        .as_deref()
        .map(|name| Assignor::from_name(name).ok_or_else(unsupported))
        .transpose()?;
    let regex = request.subscribed_topic_regex.as_ref().map(name);
    let mut compiled_regex = None;
    if let Some(regex) = regex
        .clone()
        .filter(|regex| !regex.is_empty() && request.member_epoch >= JOIN_EPOCH)
    {
        let invalid = |why| {
            (
                ErrorCode::InvalidRegularExpression,
                format!("invalid subscription pattern: {why}"),
            )
        };
        compiled_regex = Some(services.groups.check_regex(regex).await.map_err(invalid)?);
    }
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|t| t.partitions.iter().map(|index| (t.topic_id, *index)))
            .collect()
    });
    // librdkafka 2.12 can rejoin without these two fields. Kafka refuses that, which is fatal to the consumer.
    let joins = request.member_epoch == JOIN_EPOCH;
    let owned = owned.or(joins.then(Partitions::new));
    let rebalance_timeout_ms = Some(request.rebalance_timeout_ms).filter(|ms| *ms >= 0);
    let rebalance_timeout_ms =
        rebalance_timeout_ms.or(joins.then_some(DEFAULT_REBALANCE_TIMEOUT_MS));
    let host = context.peer.ip();
    Ok(ConsumerHeartbeat {
        member_id: match request.member_id.is_empty() {
            true => services.groups.fresh_member_id("consumer"),
            false => name(&request.member_id),
        },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(name),
        rack_id: request.rack_id.as_ref().map(name),
        client_id: context.client_id.as_ref().map(name).unwrap_or_default(),
        client_host: format!("/{}", host.to_canonical()).into(),
        requester: Some(Requester {
            principal: context.principal.clone(),
            host,
        }),
        rebalance_timeout_ms,
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|topics| Arc::new(topics.iter().map(name).collect())),
        regex,
        compiled_regex,
        assignor,
        owned,
    })
}

fn validate(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), &'static str> {
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let (epoch, joins) = (request.member_epoch, request.member_epoch == JOIN_EPOCH);
    let subscribes =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let violations = [
        (is_blank(&request.group_id), "GroupId is empty"),
        (
            is_blank(&request.member_id) && (!joins || version >= CLIENT_MEMBER_ID_SINCE),
            "MemberId is empty",
        ),
        (
            request.instance_id.as_ref().is_some_and(is_blank),
            "InstanceId is empty",
        ),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "RackId is empty",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is below -2"),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "MemberEpoch -2 needs an InstanceId",
        ),
        (
            joins
                && request
                    .topic_partitions
                    .as_ref()
                    .is_some_and(|owned| !owned.is_empty()),
            "joining needs an empty list of TopicPartitions",
        ),
        (
            joins && !subscribes,
            "joining needs SubscribedTopicNames or SubscribedTopicRegex",
        ),
    ];
    violations
        .into_iter()
        .find(|(violated, _)| *violated)
        .map_or(Ok(()), |(_, why)| Err(why))
}

fn encode(member_id: &Name, response: HeartbeatResponse) -> ConsumerGroupHeartbeatResponse {
    let assignment = response.assignment.map(|partitions| {
        let topics = by_topic(&partitions).into_iter();
        let topics = topics.map(|(topic_id, partitions)| {
            message!(TopicPartitions {
                topic_id,
                partitions
            })
        });
        message!(Assignment {
            topic_partitions: topics.collect()
        })
    });
    message!(ConsumerGroupHeartbeatResponse {
        member_id: Some(to_wire_name(member_id)),
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response
            .heartbeat_interval_ms
            .try_into()
            .unwrap_or(i32::MAX),
        assignment,
    })
}
