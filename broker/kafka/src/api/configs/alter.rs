//! IncrementalAlterConfigs and AlterConfigs.
//!
//! Each resource is changed completely or not at all, and has a result of its own.

use super::super::{RequestContext, Services, errors, private_topics};
use super::{BROKER, GROUP, TOPIC, acl_resource, parse_broker_id};
use logd_base::access::{Kind, Operation, Resource};
use logd_base::config::group;
use logd_base::config::live::name_of;
use logd_cluster::{AlterBrokerError, AlterGroupError, AlterTopicError, Alteration, ConfigChange};
use logd_proto::collect::CollectBTree;
use logd_proto::messages::incremental_alter_configs_request::AlterableConfig;
use logd_proto::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use logd_proto::messages::{alter_configs_response, incremental_alter_configs_response};
use logd_proto::{StrBytes, message};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Kafka's codes for config operations.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterConfigsError {
    #[error("this needs AlterConfigs on it, which you do not have")]
    Denied(Kind),
    #[error("sending dead letters to topic {0:?} needs Write on it, which you do not have")]
    DeadLetterTopicDenied(String),
    #[error("{0} controls access: only super users (`auth.super_users`) can change it")]
    SuperUsersOnly(String),
    #[error(transparent)]
    Topic(#[from] AlterTopicError),
    #[error("each resource may be named once in a request")]
    DuplicateResource,
    #[error("{0} is named twice; each key may be changed once in a request")]
    DuplicateKey(String),
    #[error("{0} has no value; delete it for its default")]
    NoValue(String),
    #[error("there is no operation of type {0}")]
    UnknownOperation(i8),
    #[error(
        "configurations can be changed for topics (2), brokers (4) and groups (32), not for \
         resources of type {0}"
    )]
    UnknownType(i8),
    #[error(transparent)]
    Broker(#[from] AlterBrokerError),
    #[error(transparent)]
    Group(#[from] AlterGroupError),
    #[error("{0:?} is not a broker's number; an empty name means all brokers")]
    InvalidBrokerId(String),
    #[error(
        "a topic's name may not be empty; the defaults of all topics are settings of the brokers"
    )]
    EmptyTopicName,
}

/// Prefixes of the settings that control access. Anyone who can change them can gain every
/// permission.
const SUPER_USERS_ONLY: [&str; 9] = [
    "logd.auth.",
    "logd.rpc.tls",
    "logd.tls.",
    "sasl.",
    "ssl.",
    "super.users",
    "allow.everyone.if.no.acl.found",
    "connections.max.reauth.ms",
    "connection.failed.authentication.delay.ms",
];

/// The key, the operation code and the value of a requested change.
type RequestedChange = (StrBytes, i8, Option<StrBytes>);

/// The requested changes to one resource.
struct ResourceChanges {
    kind: i8,
    name: StrBytes,
    entries: Vec<RequestedChange>,
    /// Keys that the request does not name go back to their defaults.
    replace: bool,
}

type ResourceResult = (i8, StrBytes, i16, Option<StrBytes>);

pub async fn incremental(
    services: Arc<Services>,
    context: RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let change = |c: AlterableConfig| (c.name, c.config_operation, c.value);
    let resource = request.resources.into_iter().map(|r| ResourceChanges {
        kind: r.resource_type,
        name: r.resource_name,
        entries: r.configs.into_iter().map(change).collect(),
        replace: false,
    });
    let resource = resource.collect();
    let outcomes = alter_all(&services, &context, resource, request.validate_only).await;
    let encode = |(resource_type, resource_name, error_code, error_message)| {
        message!(
            incremental_alter_configs_response::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            }
        )
    };
    message!(IncrementalAlterConfigsResponse {
        responses: outcomes.into_iter().map(encode).collect()
    })
}

pub async fn replace(
    services: Arc<Services>,
    context: RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resource = request.resources.into_iter().map(|r| ResourceChanges {
        kind: r.resource_type,
        name: r.resource_name,
        entries: r
            .configs
            .into_iter()
            .map(|c| (c.name, SET, c.value))
            .collect(),
        replace: true,
    });
    let resource = resource.collect();
    let outcomes = alter_all(&services, &context, resource, request.validate_only).await;
    let encode = |(resource_type, resource_name, error_code, error_message)| {
        message!(alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        })
    };
    message!(AlterConfigsResponse {
        responses: outcomes.into_iter().map(encode).collect()
    })
}

async fn alter_all(
    services: &Services,
    context: &RequestContext,
    all: Vec<ResourceChanges>,
    validate_only: bool,
) -> Vec<ResourceResult> {
    let duplicates = duplicates(&all);
    let mut outcomes = Vec::with_capacity(all.len());
    for resource in all {
        let done = if duplicates.contains(&(resource.kind, resource.name.clone())) {
            Err(AlterConfigsError::DuplicateResource)
        } else {
            match check_permission(services, context, &resource).await {
                Ok(()) => alter(services, &resource, validate_only).await,
                Err(error) => Err(error),
            }
        };
        if done.is_ok() && !validate_only {
            context.audit_change(&describe_for_audit(&resource));
        }
        let (code, why) = match done {
            Ok(()) => (0, None),
            Err(error) => (
                errors::to_wire(errors::alter_configs(&error)),
                Some(error.to_string().into()),
            ),
        };
        outcomes.push((resource.kind, resource.name, code, why));
    }
    outcomes
}

/// Describes a change for the audit log. Values are omitted because they may contain passwords.
fn describe_for_audit(resource: &ResourceChanges) -> String {
    let target = match (resource.kind, resource.name.as_str()) {
        (TOPIC, topic) => format!("topic {topic:?}"),
        (GROUP, group) => format!("group {group:?}"),
        (_, "") => "all brokers".to_owned(),
        (_, broker) => format!("broker {broker}"),
    };
    let keys: Vec<&str> = resource
        .entries
        .iter()
        .map(|(key, ..)| key.as_str())
        .collect();
    let how = if resource.replace {
        "replaced"
    } else {
        "changed"
    };
    format!("{how} settings of {target}: {}", keys.join(", "))
}

fn duplicates(all: &[ResourceChanges]) -> BTreeSet<(i8, StrBytes)> {
    let mut seen = BTreeSet::new();
    let keys = all.iter().map(|w| (w.kind, w.name.clone()));
    keys.filter(|key| !seen.insert(key.clone())).collect_btree()
}

async fn check_permission(
    services: &Services,
    context: &RequestContext,
    resource: &ResourceChanges,
) -> Result<(), AlterConfigsError> {
    let needed = acl_resource(resource.kind, &resource.name);
    if !services.may(context, Operation::AlterConfigs, needed)
        || resource.kind == TOPIC && !services.may_configure(context, &resource.name)
    {
        return Err(AlterConfigsError::Denied(needed.kind));
    }
    if resource.kind == GROUP && !services.is_super_user(context) {
        // The permissions that the change needs depend on the group's current settings.
        let barrier = services.cluster.metadata.read_barrier();
        barrier.await.map_err(AlterGroupError::Unavailable)?;
    }
    if resource.kind == GROUP
        && let Some(topic) = new_dead_letter_target(services, resource)
        && !services.may(context, Operation::Write, Resource::topic(&topic))
    {
        return Err(AlterConfigsError::DeadLetterTopicDenied(topic));
    }
    if resource.kind != BROKER || services.is_super_user(context) {
        return Ok(());
    }
    let broker = parse_broker_id(&resource.name).map_err(AlterConfigsError::InvalidBrokerId)?;
    let set = services.cluster.view().settings.of(broker);
    match find_super_user_setting(resource, &set) {
        Some(name) => Err(AlterConfigsError::SuperUsersOnly(name)),
        None => Ok(()),
    }
}

/// The topic to which a change would begin to send a group's dead letters, or copies of its records. The broker writes them
/// with its own rights.
fn new_dead_letter_target(services: &Services, resource: &ResourceChanges) -> Option<String> {
    let (view, settings) = (services.cluster.view(), services.settings.snapshot());
    let defaults = settings.config.group_defaults();
    let stored = view.groups.get(resource.name.as_str());
    let mut altered = stored
        .filter(|_| !resource.replace)
        .cloned()
        .unwrap_or_default();
    for (name, operation, value) in &resource.entries {
        match value.as_deref().filter(|_| *operation == SET) {
            Some(value) => {
                let checked = group::check(name, value, &defaults);
                altered.insert(
                    name.to_string(),
                    checked.unwrap_or_else(|_| value.trim().to_owned()),
                )
            }
            None => altered.remove(name.as_str()),
        };
    }
    let [before, after] = [stored, Some(&altered)].map(|set| settings.config.share.for_group(set));
    let is_new = after.dead_letter_topic != before.dead_letter_topic
        || after.dead_letter_copies_record && !before.dead_letter_copies_record;
    after.dead_letter_topic.filter(|_| is_new)
}

/// Returns a setting that the request would change and that only super users may change. `set`
/// holds the current settings. A replacing request resets the keys that it omits, and may repeat
/// current values.
fn find_super_user_setting(
    resource: &ResourceChanges,
    set: &BTreeMap<String, String>,
) -> Option<String> {
    let guarded = |name: &str| SUPER_USERS_ONLY.iter().any(|begin| name.starts_with(begin));
    let repeats = |name: &str, value: Option<&str>| {
        resource.replace && value.is_some() && set.get(name).map(String::as_str) == value
    };
    let entries = resource.entries.iter();
    let entries = entries.map(|(name, _, value)| (name_of(name), value.as_deref()));
    let mut changed = entries
        .clone()
        .filter(|(name, value)| !repeats(name, *value));
    let changed = changed.find_map(|(name, _)| guarded(name).then(|| name.to_owned()));
    let is_named = |name: &str| entries.clone().any(|(named, _)| named == name);
    let mut set = set.keys().filter(|_| resource.replace);
    changed.or_else(|| set.find(|name| guarded(name) && !is_named(name)).cloned())
}

async fn alter(
    services: &Services,
    resource: &ResourceChanges,
    validate_only: bool,
) -> Result<(), AlterConfigsError> {
    let changes = changes(&resource.entries)?;
    let alteration = Alteration {
        replace: resource.replace,
        changes,
    };
    let cluster = &services.cluster;
    match resource.kind {
        TOPIC if resource.name.is_empty() => Err(AlterConfigsError::EmptyTopicName),
        TOPIC => {
            if services.names_private_topic(&resource.name) {
                let keys = alteration.changes.keys().map(String::as_str);
                private_topics::check_settings(&resource.name, keys, resource.replace)
                    .map_err(AlterTopicError::InvalidConfig)?;
            }
            let done = cluster
                .configs
                .alter_topic(&resource.name, alteration, validate_only);
            Ok(done.await?)
        }
        BROKER => {
            let broker =
                parse_broker_id(&resource.name).map_err(AlterConfigsError::InvalidBrokerId)?;
            let done = cluster
                .configs
                .alter_brokers(broker, alteration, validate_only);
            Ok(done.await?)
        }
        GROUP => {
            let done = cluster
                .configs
                .alter_group(&resource.name, alteration, validate_only);
            Ok(done.await?)
        }
        other => Err(AlterConfigsError::UnknownType(other)),
    }
}

fn changes(
    entries: &[RequestedChange],
) -> Result<BTreeMap<String, ConfigChange>, AlterConfigsError> {
    let mut changes = BTreeMap::new();
    for (key, operation, value) in entries {
        let key = key.to_string();
        let value = match value {
            Some(value) => Ok(value.to_string()),
            None => Err(AlterConfigsError::NoValue(key.clone())),
        };
        let change = match *operation {
            SET => ConfigChange::Set(value?),
            DELETE => ConfigChange::Delete,
            APPEND => ConfigChange::Append(value?),
            SUBTRACT => ConfigChange::Subtract(value?),
            other => return Err(AlterConfigsError::UnknownOperation(other)),
        };
        if changes.insert(key.clone(), change).is_some() {
            return Err(AlterConfigsError::DuplicateKey(key));
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_super_users_change_access_settings() {
        let set = BTreeMap::from([("logd.auth.acls".to_owned(), "on".to_owned())]);
        let found = |replace, entries: &[(&str, &str)]| {
            let entries = entries
                .iter()
                .map(|(k, v)| ((*k).into(), SET, Some((*v).into())));
            let resource = ResourceChanges {
                kind: BROKER,
                name: StrBytes::default(),
                entries: entries.collect(),
                replace,
            };
            find_super_user_setting(&resource, &set)
        };
        let acls = Some("logd.auth.acls".to_owned());
        assert_eq!(found(false, &[("num.partitions", "1")]), None);
        for name in ["logd.auth.acls", "auth.acls"] {
            assert_eq!(found(false, &[("num.partitions", "1"), (name, "on")]), acls);
            assert_eq!(found(true, &[(name, "off")]), acls);
            assert_eq!(found(true, &[(name, "on")]), None, "it stays as it is");
        }
        assert_eq!(
            found(true, &[("num.partitions", "1")]),
            acls,
            "it is taken back"
        );
        let under_both_names = [("logd.auth.acls", "off"), ("auth.acls", "on")];
        assert_eq!(found(true, &under_both_names), acls);
        let mechanisms = Some("sasl.enabled.mechanisms".to_owned());
        assert_eq!(found(false, &[("auth.mechanisms", "")]), mechanisms);
    }

    fn requested_change(key: &str, operation: i8, value: Option<&str>) -> RequestedChange {
        (key.into(), operation, value.map(StrBytes::from))
    }

    #[test]
    fn only_a_deletion_needs_no_value() {
        assert!(changes(&[requested_change("a", DELETE, None)]).is_ok());
        for operation in [SET, APPEND, SUBTRACT] {
            let refused = changes(&[requested_change("a", operation, None)]);
            assert_eq!(refused, Err(AlterConfigsError::NoValue("a".into())));
        }
    }

    #[test]
    fn duplicate_keys_and_unknown_operations_are_rejected() {
        let twice = [
            requested_change("a", SET, Some("1")),
            requested_change("a", DELETE, None),
        ];
        assert_eq!(
            changes(&twice),
            Err(AlterConfigsError::DuplicateKey("a".into()))
        );
        let unknown = changes(&[requested_change("a", 4, Some("1"))]);
        assert_eq!(unknown, Err(AlterConfigsError::UnknownOperation(4)));
    }
}
