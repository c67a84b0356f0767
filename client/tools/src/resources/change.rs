//! The steps of a plan, and how they are described.

use std::collections::BTreeMap;
use std::fmt;

use logd_client_core::{Acl, Quota};
use serde::Serialize;

use super::model::{Declared, Password, Topic, quota_limits, quota_names};

/// One admin call.
#[derive(Debug)]
pub enum Change {
    CreateTopic(Declared<Topic>),
    AddPartitions {
        topic: Declared<String>,
        from: i32,
        to: i32,
        /// The topic is compacted and has records, so the change needs confirmation.
        remaps_keys: bool,
    },
    AlterTopicConfig {
        topic: Declared<String>,
        old: BTreeMap<String, String>,
        /// `None` resets a config to its default.
        new: BTreeMap<String, Option<String>>,
    },
    DeleteTopic(String),
    SetUser {
        name: String,
        password: Password,
        action: Action,
    },
    DeleteUser(String),
    /// One request. A plan orders these so that an allow never takes effect before the deny that limits it.
    CreateAcls(Vec<Acl>),
    DeleteAcls(Vec<Acl>),
    /// Replaces all limits of an entity. A quota that does not exist is one without limits.
    SetQuota {
        old: Box<Quota>,
        new: Box<Quota>,
    },
}

/// What a change does to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Create,
    Update,
    /// Removes a resource, a topic's config override or a quota's limit.
    Delete,
    /// Sets a password that could not be compared with the stored one.
    Rewrite,
}

impl Action {
    pub fn name(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Update => "update",
            Action::Delete => "delete",
            Action::Rewrite => "rewrite",
        }
    }
}

/// A part of a change, for display. It never contains a password.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub action: Action,
    pub kind: &'static str,
    pub name: String,
    pub detail: String,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.action.name(), self.kind, self.name)?;
        match self.detail.as_str() {
            "" => Ok(()),
            detail => write!(f, ": {detail}"),
        }
    }
}

fn summary(action: Action, kind: &'static str, name: &str, detail: String) -> Summary {
    Summary {
        action,
        kind,
        name: name.to_owned(),
        detail,
    }
}

/// Describes how one value changes, if it does.
fn transition(key: &str, old: Option<&str>, new: Option<&str>) -> Option<(Action, String)> {
    match (old, new) {
        (None, Some(new)) => Some((Action::Create, format!("{key}={new}"))),
        (Some(old), None) => Some((Action::Delete, format!("{key}={old}"))),
        (Some(old), Some(new)) if old != new => {
            Some((Action::Update, format!("{key}: {old} -> {new}")))
        }
        _ => None,
    }
}

impl Change {
    /// Whether it separates the keys of a compacted topic from their records.
    pub fn remaps_keys(&self) -> bool {
        matches!(
            self,
            Change::AddPartitions {
                remaps_keys: true,
                ..
            }
        )
    }

    /// One summary per topic, config, user, ACL or limit.
    pub fn summaries(&self) -> Vec<Summary> {
        match self {
            Change::CreateTopic(topic) => vec![new_topic(&topic.value)],
            Change::AddPartitions {
                topic,
                from,
                to,
                remaps_keys,
            } => {
                let mut detail = format!("partitions: {from} -> {to}");
                if *remaps_keys {
                    detail += ", which remaps the keys of a compacted topic";
                }
                vec![summary(Action::Update, "topic", &topic.value, detail)]
            }
            Change::AlterTopicConfig { topic, old, new } => new
                .iter()
                .filter_map(|(key, new)| {
                    transition(key, old.get(key).map(String::as_str), new.as_deref())
                })
                .map(|(action, detail)| summary(action, "topic-config", &topic.value, detail))
                .collect(),
            Change::DeleteTopic(name) => {
                let detail = "with all its records".to_owned();
                vec![summary(Action::Delete, "topic", name, detail)]
            }
            Change::SetUser { name, action, .. } => {
                vec![summary(*action, "user", name, "password".to_owned())]
            }
            Change::DeleteUser(name) => vec![summary(Action::Delete, "user", name, String::new())],
            Change::CreateAcls(acls) => acls.iter().map(|a| acl(Action::Create, a)).collect(),
            Change::DeleteAcls(acls) => acls.iter().map(|a| acl(Action::Delete, a)).collect(),
            Change::SetQuota { old, new } => {
                let names = quota_names(new).map(|(key, name)| format!("{key}={name}"));
                let entity = names.collect::<Vec<_>>().join(",");
                let limits = quota_limits(old).into_iter().zip(quota_limits(new));
                limits
                    .filter_map(|((key, old), (_, new))| {
                        transition(key, old.as_deref(), new.as_deref())
                    })
                    .map(|(action, detail)| summary(action, "quota", &entity, detail))
                    .collect()
            }
        }
    }
}

fn new_topic(topic: &Topic) -> Summary {
    let partitions = topic.partitions.map(|count| format!("partitions={count}"));
    let replicas = topic.replication_factor;
    let replicas = replicas.map(|factor| format!("replication_factor={factor}"));
    let config = topic.config.iter();
    let config = config.map(|(key, value)| format!("{key}={value}"));
    let parts: Vec<_> = [partitions, replicas]
        .into_iter()
        .flatten()
        .chain(config)
        .collect();
    summary(Action::Create, "topic", &topic.name, parts.join(" "))
}

fn acl(action: Action, acl: &Acl) -> Summary {
    let permission = if acl.allowed { "allow" } else { "deny" };
    let (operation, kind) = (acl.operation.name(), acl.kind.name());
    let mut detail = format!("{permission} {operation} on {kind} {}", acl.pattern());
    if acl.host != "*" {
        detail += &format!(" from {}", acl.host);
    }
    summary(action, "acl", &acl.principal, detail)
}
