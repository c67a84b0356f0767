//! CreateTopics and DeleteTopics.

use super::service_ports::Reservation;
use super::throttle::MutationQuota;
use super::{RequestContext, Services, configs, errors};
use logd_base::access::{Kind, Operation, Resource};
use logd_base::config::topic::TopicDefaults;
use logd_cluster::{CreatedTopic, MutationQuotaExceeded, NewTopic, Topic};
use logd_proto::messages::create_topics_request::CreatableTopic;
use logd_proto::messages::create_topics_response::CreatableTopicResult;
use logd_proto::messages::delete_topics_request::DeleteTopicState;
use logd_proto::messages::delete_topics_response::DeletableTopicResult;
use logd_proto::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// "Use the broker's default", for a number of partitions or a replication factor.
const DEFAULT: i32 = -1;

/// From this version on, DeleteTopics identifies topics by ID or by name.
const DELETE_BY_ID_SINCE: i16 = 6;

/// The first version of DeleteTopics whose clients know TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_SINCE: i16 = 3;

pub async fn create(
    services: Arc<Services>,
    context: RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let deadline = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let creatable = services.authorization_check(&context, Operation::Create, Kind::Topic);
    let mut creatable = creatable.or_with_cluster(Operation::Create);
    let (mut names, mut reserved) = (Vec::new(), HashMap::new());
    for name in request.topics.iter().map(|t| t.name.clone()) {
        let allowed = match creatable.check(&name) {
            Ok(()) => check_unreserved(&services, &mut reserved, &name).await,
            Err(code) => Err((code, "you may not create this topic".into())),
        };
        names.push((allowed, name));
    }
    let allowed = request.topics.into_iter().zip(&names);
    let allowed = allowed.filter(|(_, (allowed, _))| allowed.is_ok());
    let requested = allowed
        .map(|(topic, _)| new_topic(&services, topic))
        .collect();
    let quota = services.mutation_quota(&context);
    let created = services
        .cluster
        .topics
        .create_topics_within(
            &|n| quota.admit(n),
            requested,
            request.validate_only,
            deadline,
        )
        .await;
    let mut created = created.into_iter();
    let defaults = services.settings.snapshot().topics.clone();
    let topics = names.into_iter().filter_map(|(allowed, name)| {
        if let Err((code, why)) = allowed {
            return Some(not_created(name, code, why));
        }
        let topic = Resource::topic(&name);
        let may_describe_configs = services.may_see(&context, Operation::DescribeConfigs, topic);
        Some(match created.next()? {
            Ok(created) if may_describe_configs => result_with_configs(name, &created, &defaults),
            Ok(created) => result_without_configs(name, &created),
            Err(error) => not_created(name, errors::create_topic(&error), error.to_string()),
        })
    });
    let topics = topics.collect();
    message!(CreateTopicsResponse {
        topics,
        throttle_time_ms: quota.throttle_time_ms(),
    })
}

/// `reserved` holds the request's results so far, so that the other brokers are asked once for a repeated name.
async fn check_unreserved(
    services: &Services,
    reserved: &mut HashMap<StrBytes, Option<Reservation>>,
    name: &StrBytes,
) -> Result<(), (ErrorCode, String)> {
    let reservation = match reserved.get(name) {
        Some(known) => *known,
        None => services.reservation(name).await,
    };
    reserved.insert(name.clone(), reservation);
    let Some(reservation) = reservation else {
        return Ok(());
    };
    Err(match services.cluster.view().topic(name) {
        Some(_) => (
            ErrorCode::TopicAlreadyExists,
            "the topic already exists".into(),
        ),
        None => (reservation.code(), reservation.to_string()),
    })
}

fn new_topic(services: &Services, topic: CreatableTopic) -> NewTopic {
    // As in Kafka, this depends on the name alone, and not on the client that creates the topic.
    let spec = services.readable_spec(&topic.name);
    // With the default of other topics, retention would delete the service's state.
    let needed = spec.map(|spec| spec.new_topic(&services.settings.snapshot().config).config);
    let given = topic.configs.into_iter();
    let given = given.map(|c| (c.name.to_string(), c.value.map(|v| v.to_string())));
    NewTopic {
        internal: spec.is_some(),
        name: topic.name.to_string(),
        partitions: (topic.num_partitions != DEFAULT).then_some(topic.num_partitions),
        replication: (i32::from(topic.replication_factor) != DEFAULT)
            .then_some(topic.replication_factor),
        assignments: topic
            .assignments
            .into_iter()
            .map(|a| (a.partition_index, a.broker_ids))
            .collect(),
        config: needed.into_iter().flatten().chain(given).collect(),
    }
}

fn result_with_configs(
    name: StrBytes,
    created: &CreatedTopic,
    defaults: &TopicDefaults,
) -> CreatableTopicResult {
    let described = created.config.over(defaults).described();
    let configs = described.iter().map(configs::to_creatable_config);
    message!(CreatableTopicResult {
        name,
        topic_id: created.id,
        num_partitions: created.partitions,
        replication_factor: created.replication,
        configs: Some(configs.collect()),
    })
}

/// The result for a client that may create the topic but not describe its configuration.
fn result_without_configs(name: StrBytes, created: &CreatedTopic) -> CreatableTopicResult {
    message!(CreatableTopicResult {
        name,
        topic_id: created.id,
        topic_config_error_code: errors::to_wire(ErrorCode::TopicAuthorizationFailed),
        num_partitions: -1,
        replication_factor: -1,
    })
}

fn not_created(name: StrBytes, code: ErrorCode, why: String) -> CreatableTopicResult {
    message!(CreatableTopicResult {
        name,
        error_code: errors::to_wire(code),
        error_message: Some(why.into()),
        num_partitions: -1,
        replication_factor: -1,
    })
}

pub async fn delete(
    services: Arc<Services>,
    context: RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let requested: Vec<DeleteTopicState> = if context.version >= DELETE_BY_ID_SINCE {
        request.topics
    } else {
        request
            .topic_names
            .into_iter()
            .map(|name| message!(DeleteTopicState { name: Some(name) }))
            .collect()
    };
    let quota = services.mutation_quota(&context);
    let mut responses = Vec::with_capacity(requested.len());
    for topic in requested {
        responses.push(delete_one(&services, &context, &quota, topic).await);
    }
    message!(DeleteTopicsResponse {
        responses,
        throttle_time_ms: quota.throttle_time_ms(),
    })
}

async fn delete_one(
    services: &Services,
    context: &RequestContext,
    quota: &MutationQuota<'_>,
    requested: DeleteTopicState,
) -> DeletableTopicResult {
    let found = match find_deletable(services, context, &requested) {
        Ok(topic) if services.is_private(&topic) => {
            let checked = check_private_deletable(services, context, &topic).await;
            checked.map(|()| topic)
        }
        found => found.map_err(|(code, why)| (code, why.to_owned())),
    };
    let topic = match found {
        Ok(topic) => topic,
        Err((code, why)) => {
            return message!(DeletableTopicResult {
                name: requested.name,
                topic_id: requested.topic_id,
                error_code: errors::to_wire(code),
                error_message: Some(why.into()),
            });
        }
    };
    if !quota.admit(topic.partitions.len() as i32) {
        return message!(DeletableTopicResult {
            name: Some(topic.name.as_str().into()),
            topic_id: topic.id,
            error_code: errors::to_wire(ErrorCode::ThrottlingQuotaExceeded),
            error_message: Some(MutationQuotaExceeded.to_string().into()),
        });
    }
    let result = services
        .cluster
        .topics
        .delete_topics(vec![topic.id])
        .await
        .into_iter()
        .next();
    let (code, message) = match result {
        Some(Ok(())) => {
            context.audit_change(&format!("deleted topic {:?}", topic.name));
            (ErrorCode::None, None)
        }
        Some(Err(error)) => (
            errors::delete_topic(&error),
            Some(StrBytes::from(error.to_string())),
        ),
        None => (ErrorCode::UnknownServerError, None),
    };
    message!(DeletableTopicResult {
        name: Some(topic.name.as_str().into()),
        topic_id: topic.id,
        error_code: errors::to_wire(code),
        error_message: message
    })
}

/// A client that may not describe a topic does not learn whether it exists.
fn find_deletable(
    services: &Services,
    context: &RequestContext,
    requested: &DeleteTopicState,
) -> Result<Arc<Topic>, (ErrorCode, &'static str)> {
    if !services.settings.snapshot().config.topics.delete_enable {
        let code = match context.version >= DELETION_DISABLED_SINCE {
            true => ErrorCode::TopicDeletionDisabled,
            false => ErrorCode::InvalidRequest,
        };
        let why = "topic deletion is disabled: restart the brokers with delete.topic.enable=true to allow it";
        return Err((code, why));
    }
    let state = services.cluster.view();
    let found = match (&requested.name, requested.topic_id) {
        (Some(_), id) if id != Uuid::ZERO => {
            let why = "a topic is named by name or by id, not both";
            return Err((ErrorCode::InvalidRequest, why));
        }
        (Some(name), _) => state.topic(name),
        (None, id) => {
            let unknown = (ErrorCode::UnknownTopicId, "there is no topic of this id");
            Some(state.topic_by_id(&id).ok_or(unknown)?)
        }
    };
    let (name, own) = match found {
        Some(topic) => (topic.name.as_str(), Operation::Delete),
        None => (
            requested.name.as_deref().unwrap_or_default(),
            Operation::Describe,
        ),
    };
    let any_of = [
        (Operation::Delete, Resource::CLUSTER),
        (own, Resource::topic(name)),
    ];
    if !services.may_by_any(context, &any_of) {
        let why = "you may not delete this topic";
        return Err((ErrorCode::TopicAuthorizationFailed, why));
    }
    let unknown = (ErrorCode::UnknownTopicOrPartition, "there is no such topic");
    found.cloned().ok_or(unknown)
}

async fn check_private_deletable(
    services: &Services,
    context: &RequestContext,
    topic: &Topic,
) -> Result<(), (ErrorCode, String)> {
    if let Some(reservation) = services.reservation(&topic.name).await {
        return Err((reservation.code(), reservation.to_string()));
    }
    if !services.may_delete_private(context, topic) {
        let why = "the topic holds the state of a service: only super users (`auth.super_users`) can delete it";
        return Err((ErrorCode::TopicAuthorizationFailed, why.into()));
    }
    Ok(())
}
