//! FindCoordinator: which broker owns a group, or a transactional id.

use super::leaders::LeaderLookup;
use super::{RequestContext, Services, errors};
use logd_base::access::{Operation, Resource};
use logd_coordinator::TopicInfo;
use logd_proto::messages::find_coordinator_response::Coordinator;
use logd_proto::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// From this version on, a request can have several keys (KIP-699).
const BATCHED_KEYS_SINCE: i16 = 4;

/// Key types. Only Kafka's brokers ask for the third; members of share groups ask for their group.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE_GROUP: i8 = 2;

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys = if context.version >= BATCHED_KEYS_SINCE {
        request.coordinator_keys
    } else {
        vec![request.key]
    };
    let (mut found, topic) = (Vec::with_capacity(keys.len()), OnceCell::new());
    for key in keys {
        found.push(find_one(&services, &context, request.key_type, key, &topic).await);
    }
    if context.version >= BATCHED_KEYS_SINCE {
        return message!(FindCoordinatorResponse {
            coordinators: found
        });
    }
    let only = found.into_iter().next().unwrap_or_default();
    message!(FindCoordinatorResponse {
        error_code: only.error_code,
        error_message: only.error_message,
        node_id: only.node_id,
        host: only.host,
        port: only.port,
    })
}

async fn find_one(
    services: &Services,
    context: &RequestContext,
    key_type: i8,
    key: StrBytes,
    topic: &OnceCell<StateTopic>,
) -> Coordinator {
    match locate(services, context, key_type, &key, topic).await {
        Ok((node_id, host, port)) => message!(Coordinator {
            key,
            node_id,
            host: host.into(),
            port: i32::from(port)
        }),
        Err((code, why)) => message!(Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: errors::to_wire(code),
            error_message: Some(why.into())
        }),
    }
}

async fn locate(
    services: &Services,
    context: &RequestContext,
    key_type: i8,
    key: &str,
    topic: &OnceCell<StateTopic>,
) -> Result<(i32, String, u16), (ErrorCode, String)> {
    let needed = match key_type {
        GROUP => Some((Operation::Describe, Resource::group(key))),
        TRANSACTION => Some((Operation::Describe, Resource::transactional_id(key))),
        SHARE_GROUP => Some((Operation::ClusterAction, Resource::CLUSTER)),
        _ => None,
    };
    if let Some((operation, resource)) = needed
        && !services.may(context, operation, resource)
    {
        let why = format!("this needs {operation:?} on it, which you do not have");
        return Err((errors::denied(resource.kind), why));
    }
    let lookup_result = topic.get_or_init(|| state_topic(services, key_type));
    let topic = lookup_result.await.clone()?;
    let index = logd_proto::offsets_topic::partition_of(key, topic.partitions);
    let unavailable = || {
        (
            ErrorCode::CoordinatorNotAvailable,
            "the coordinator is not known yet".to_owned(),
        )
    };
    let (lookup, own) = (
        LeaderLookup::new(services),
        services.partitions.get(&topic.id, index),
    );
    let known = lookup.view.topic_by_id(&topic.id).ok_or_else(unavailable)?;
    let claim = services.cluster.leaders.get_shared(&topic.id, index);
    let leader = lookup.partition(known, index, own.as_ref(), claim).leader();
    let leader = leader.ok_or_else(unavailable)?;
    let state = services.cluster.view();
    let broker = state.brokers.get(&leader).ok_or_else(unavailable)?;
    let (host, port) =
        super::addresses::advertised(broker, &context.listener).ok_or_else(unavailable)?;
    Ok((leader, host, port))
}

type StateTopic = Result<TopicInfo, (ErrorCode, String)>;

/// The internal topic of a coordinator type, created when the first client asks for it.
async fn state_topic(services: &Services, key_type: i8) -> StateTopic {
    let topic = match key_type {
        GROUP => services.groups.ensure_topic().await,
        TRANSACTION => services.transactions.ensure_topic().await,
        _ => {
            let why = format!("there is no coordinator of type {key_type}");
            return Err((ErrorCode::InvalidRequest, why));
        }
    };
    topic.map_err(|why| (ErrorCode::CoordinatorNotAvailable, why))
}
