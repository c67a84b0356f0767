//! IncrementalAlterConfigs and AlterConfigs.
//!
//! Each resource is changed completely or not at all, and has a result of its own.

use super::super::{Context, Services, errors, private_topics};
use super::{BROKER, GROUP, TOPIC, broker_named, guarded};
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
    Twice,
    #[error("{0} is named twice; each key may be changed once in a request")]
    KeyTwice(String),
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
    NoBroker(String),
    #[error(
        "a topic's name may not be empty; the defaults of all topics are settings of the brokers"
    )]
    NoTopic,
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
type Asked = (StrBytes, i8, Option<StrBytes>);

/// The requested changes to one resource.
struct Wanted {
    kind: i8,
    name: StrBytes,
    asked: Vec<Asked>,
    /// Keys that the request does not name go back to their defaults.
    replace: bool,
}

type Outcome = (i8, StrBytes, i16, Option<StrBytes>);

pub async fn incremental(
    services: Arc<Services>,
    context: Context,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let change = |c: AlterableConfig| (c.name, c.config_operation, c.value);
    let wanted = request.resources.into_iter().map(|r| Wanted {
        kind: r.resource_type,
        name: r.resource_name,
        asked: r.configs.into_iter().map(change).collect(),
        replace: false,
    });
    let wanted = wanted.collect();
    let outcomes = alter_all(&services, &context, wanted, request.validate_only).await;
    let row = |(resource_type, resource_name, error_code, error_message)| {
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
        responses: outcomes.into_iter().map(row).collect()
    })
}

pub async fn replace(
    services: Arc<Services>,
    context: Context,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let wanted = request.resources.into_iter().map(|r| Wanted {
        kind: r.resource_type,
        name: r.resource_name,
        asked: r
            .configs
            .into_iter()
            .map(|c| (c.name, SET, c.value))
            .collect(),
        replace: true,
    });
    let wanted = wanted.collect();
    let outcomes = alter_all(&services, &context, wanted, request.validate_only).await;
    let row = |(resource_type, resource_name, error_code, error_message)| {
        message!(alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        })
    };
    message!(AlterConfigsResponse {
        responses: outcomes.into_iter().map(row).collect()
    })
}

async fn alter_all(
    services: &Services,
    context: &Context,
    all: Vec<Wanted>,
    validate_only: bool,
) -> Vec<Outcome> {
    let twice = twice(&all);
    let mut outcomes = Vec::with_capacity(all.len());
    for wanted in all {
        let done = if twice.contains(&(wanted.kind, wanted.name.clone())) {
            Err(AlterConfigsError::Twice)
        } else {
            match check_permission(services, context, &wanted).await {
                Ok(()) => alter(services, &wanted, validate_only).await,
                Err(error) => Err(error),
            }
        };
        if done.is_ok() && !validate_only {
            context.audit_change(&told(&wanted));
        }
        let (code, why) = match done {
            Ok(()) => (0, None),
            Err(error) => (
                errors::told(errors::alter_configs(&error)),
                Some(error.to_string().into()),
            ),
        };
        outcomes.push((wanted.kind, wanted.name, code, why));
    }
    outcomes
}

/// Describes a change for the audit log. Values are omitted because they may contain passwords.
fn told(wanted: &Wanted) -> String {
    let whose = match (wanted.kind, wanted.name.as_str()) {
        (TOPIC, topic) => format!("topic {topic:?}"),
        (GROUP, group) => format!("group {group:?}"),
        (_, "") => "all brokers".to_owned(),
        (_, broker) => format!("broker {broker}"),
    };
    let keys: Vec<&str> = wanted.asked.iter().map(|(key, ..)| key.as_str()).collect();
    let how = if wanted.replace {
        "replaced"
    } else {
        "changed"
    };
    format!("{how} settings of {whose}: {}", keys.join(", "))
}

fn twice(all: &[Wanted]) -> BTreeSet<(i8, StrBytes)> {
    let mut seen = BTreeSet::new();
    let keys = all.iter().map(|w| (w.kind, w.name.clone()));
    keys.filter(|key| !seen.insert(key.clone())).collect_btree()
}

async fn check_permission(
    services: &Services,
    context: &Context,
    wanted: &Wanted,
) -> Result<(), AlterConfigsError> {
    let needed = guarded(wanted.kind, &wanted.name);
    if !services.may(context, Operation::AlterConfigs, needed)
        || wanted.kind == TOPIC && !services.may_configure(context, &wanted.name)
    {
        return Err(AlterConfigsError::Denied(needed.kind));
    }
    if wanted.kind == GROUP && !services.is_super_user(context) {
        // The permissions that the change needs depend on the group's current settings.
        let barrier = services.cluster.metadata.read_barrier();
        barrier.await.map_err(AlterGroupError::Unavailable)?;
    }
    if wanted.kind == GROUP
        && let Some(topic) = new_dead_letter_target(services, wanted)
        && !services.may(context, Operation::Write, Resource::topic(&topic))
    {
        return Err(AlterConfigsError::DeadLetterTopicDenied(topic));
    }
    if wanted.kind != BROKER || services.is_super_user(context) {
        return Ok(());
    }
    let broker = broker_named(&wanted.name).map_err(AlterConfigsError::NoBroker)?;
    let set = services.cluster.view().settings.of(broker);
    match for_super_users(wanted, &set) {
        Some(name) => Err(AlterConfigsError::SuperUsersOnly(name)),
        None => Ok(()),
    }
}

/// The topic to which a change would begin to send a group's dead letters, or copies of its records. The broker writes them
/// with its own rights.
fn new_dead_letter_target(services: &Services, wanted: &Wanted) -> Option<String> {
    let (view, settings) = (services.cluster.view(), services.settings.snapshot());
    let defaults = settings.config.group_defaults();
    let stored = view.groups.get(wanted.name.as_str());
    let mut altered = stored
        .filter(|_| !wanted.replace)
        .cloned()
        .unwrap_or_default();
    for (name, operation, value) in &wanted.asked {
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
fn for_super_users(wanted: &Wanted, set: &BTreeMap<String, String>) -> Option<String> {
    let guarded = |name: &str| SUPER_USERS_ONLY.iter().any(|begin| name.starts_with(begin));
    let repeats = |name: &str, value: Option<&str>| {
        wanted.replace && value.is_some() && set.get(name).map(String::as_str) == value
    };
    let asked = wanted.asked.iter();
    let asked = asked.map(|(name, _, value)| (name_of(name), value.as_deref()));
    let mut changed = asked.clone().filter(|(name, value)| !repeats(name, *value));
    let changed = changed.find_map(|(name, _)| guarded(name).then(|| name.to_owned()));
    let is_named = |name: &str| asked.clone().any(|(named, _)| named == name);
    let mut set = set.keys().filter(|_| wanted.replace);
    changed.or_else(|| set.find(|name| guarded(name) && !is_named(name)).cloned())
}

async fn alter(
    services: &Services,
    wanted: &Wanted,
    validate_only: bool,
) -> Result<(), AlterConfigsError> {
    let changes = changes(&wanted.asked)?;
    let alteration = Alteration {
        replace: wanted.replace,
        changes,
    };
    let cluster = &services.cluster;
    match wanted.kind {
        TOPIC if wanted.name.is_empty() => Err(AlterConfigsError::NoTopic),
        TOPIC => {
            if services.names_private_topic(&wanted.name) {
                let keys = alteration.changes.keys().map(String::as_str);
                private_topics::check_settings(&wanted.name, keys, wanted.replace)
                    .map_err(AlterTopicError::InvalidConfig)?;
            }
            let done = cluster
                .configs
                .alter_topic(&wanted.name, alteration, validate_only);
            Ok(done.await?)
        }
        BROKER => {
            let broker = broker_named(&wanted.name).map_err(AlterConfigsError::NoBroker)?;
            let done = cluster
                .configs
                .alter_brokers(broker, alteration, validate_only);
            Ok(done.await?)
        }
        GROUP => {
            let done = cluster
                .configs
                .alter_group(&wanted.name, alteration, validate_only);
            Ok(done.await?)
        }
        other => Err(AlterConfigsError::UnknownType(other)),
    }
}

fn changes(asked: &[Asked]) -> Result<BTreeMap<String, ConfigChange>, AlterConfigsError> {
    let mut changes = BTreeMap::new();
    for (key, operation, value) in asked {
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
            return Err(AlterConfigsError::KeyTwice(key));
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_decides_who_may_do_what_is_changed_by_super_users_only() {
        let set = BTreeMap::from([("logd.auth.acls".to_owned(), "on".to_owned())]);
        let found = |replace, asked: &[(&str, &str)]| {
            let asked = asked
                .iter()
                .map(|(k, v)| ((*k).into(), SET, Some((*v).into())));
            let wanted = Wanted {
                kind: BROKER,
                name: StrBytes::default(),
                asked: asked.collect(),
                replace,
            };
            for_super_users(&wanted, &set)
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

    fn asked(key: &str, operation: i8, value: Option<&str>) -> Asked {
        (key.into(), operation, value.map(StrBytes::from))
    }

    #[test]
    fn only_a_deletion_needs_no_value() {
        assert!(changes(&[asked("a", DELETE, None)]).is_ok());
        for operation in [SET, APPEND, SUBTRACT] {
            let refused = changes(&[asked("a", operation, None)]);
            assert_eq!(refused, Err(AlterConfigsError::NoValue("a".into())));
        }
    }

    #[test]
    fn a_key_is_changed_once_and_in_a_way_there_is() {
        let twice = [asked("a", SET, Some("1")), asked("a", DELETE, None)];
        assert_eq!(
            changes(&twice),
            Err(AlterConfigsError::KeyTwice("a".into()))
        );
        let unknown = changes(&[asked("a", 4, Some("1"))]);
        assert_eq!(unknown, Err(AlterConfigsError::UnknownOperation(4)));
    }
}
