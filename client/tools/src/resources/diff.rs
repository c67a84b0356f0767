//! Compares declared resources with a cluster's. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use logd_client_core::{Acl, Quota, ResourceKind, raw};
use logd_proto::scram::Mechanism;

use super::change::{Action, Change};
use super::model::{
    Declared, ExistingTopic, PasswordCheck, Problem, Resources, Snapshot, Topic, User, quota_entity,
};
use crate::topics::check_new_name;

/// Brokers add this override to new topics with two replicas, so its absence from the file means nothing.
const SINGLE_COPY: &str = "logd.single.copy.enable";

/// The changes that make a cluster match a file, in order.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// Differences that the plan leaves in place, and why.
    pub warnings: Vec<String>,
}

/// Returns the plan, and the differences that no change can remove.
///
/// A new user gets ACLs and quotas before a password. ACLs are deleted last, as the caller may depend on them.
pub(super) fn diff(file: &Resources, cluster: &Snapshot, prune: bool) -> (Plan, Vec<Problem>) {
    let mut planner = Planner {
        cluster,
        prune,
        plan: Plan::default(),
        problems: Vec::new(),
    };
    for topic in file.topics.iter().flatten() {
        planner.topic(topic);
    }
    let declared_acls = file.acls.as_ref().map(with_canonical_hosts);
    let existing_acls = cluster.acls.as_ref().map(with_canonical_hosts);
    let existing_acls = &existing_acls.unwrap_or_default();
    if let Some(acls) = &declared_acls {
        let missing = acls.difference(existing_acls);
        let (first, rest): (Vec<_>, Vec<_>) = missing.cloned().partition(must_be_created_first);
        planner.acls(Change::CreateAcls, raw::split_acl_creation(&first));
        planner.acls(Change::CreateAcls, raw::split_acl_creation(&rest));
    }
    for quota in file.quotas.iter().flatten() {
        planner.quota(quota);
    }
    for user in file.users.iter().flatten() {
        planner.user(user);
    }
    if prune {
        if let Some(topics) = &file.topics {
            planner.prune_topics(topics);
        }
        if let Some(users) = &file.users {
            planner.prune_users(users);
        }
        if let Some(quotas) = &file.quotas {
            planner.prune_quotas(quotas);
        }
        if let Some(acls) = &declared_acls {
            planner.prune_acls(existing_acls.difference(acls));
        }
    }
    (planner.plan, planner.problems)
}

/// A broker without CIDR hosts refuses such a deny, but would create the allows of the same request. A deny on the cluster
/// stays with them: as the cluster's first ACL, it could lock the caller out.
fn must_be_created_first(acl: &Acl) -> bool {
    !acl.allowed && acl.host.contains('/') && acl.kind != ResourceKind::Cluster
}

/// Brokers compare hosts as addresses, so deleting one spelling of an ACL would delete the declared one too.
pub(super) fn with_canonical_hosts(acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    let canonical = |mut acl: Acl| {
        if let Ok(address) = acl.host.parse::<IpAddr>() {
            acl.host = address.to_canonical().to_string();
        }
        acl
    };
    acls.iter().cloned().map(canonical).collect()
}

struct Planner<'a> {
    cluster: &'a Snapshot,
    prune: bool,
    plan: Plan,
    problems: Vec<Problem>,
}

impl Planner<'_> {
    fn problem(&mut self, line: usize, message: String) {
        self.problems.push(Problem { line, message });
    }

    fn topic(&mut self, declared: &Declared<Topic>) {
        let (line, desired) = (declared.line, &declared.value);
        let name = &desired.name;
        let Some(existing) = self.cluster.topics.get(name) else {
            match check_new_name(name) {
                Ok(()) => self
                    .plan
                    .changes
                    .push(Change::CreateTopic(declared.clone())),
                Err(why) => self.problem(line, why),
            }
            return;
        };
        if existing.internal {
            self.problem(line, format!("topic {name:?} is internal; remove it"));
            return;
        }
        let topic = || Declared {
            line,
            value: name.clone(),
        };
        let (from, factor) = (existing.partitions, existing.replication_factor);
        match desired.partitions {
            Some(to) if to > from => {
                let topic = topic();
                self.plan.changes.push(Change::AddPartitions {
                    topic,
                    from,
                    to,
                    remaps_keys: false,
                });
            }
            Some(to) if to < from => self.problem(
                line,
                format!("topic {name:?} has {from} partitions, which cannot be reduced to {to}"),
            ),
            _ => {}
        }
        if let Some(to) = desired.replication_factor.filter(|to| *to != factor) {
            let command = format!("logctl topic alter {name} --replication-factor {to} --watch");
            let message =
                format!("topic {name:?} has replication factor {factor}; run `{command}` first");
            self.problem(line, message);
        }
        let new = config_changes(desired, existing, self.prune);
        if !new.is_empty() {
            let (topic, old) = (topic(), existing.config.clone());
            self.plan
                .changes
                .push(Change::AlterTopicConfig { topic, old, new });
        }
    }

    /// Each request is a change of its own, so that a report can tell which were made.
    fn acls(&mut self, change: fn(Vec<Acl>) -> Change, requests: Vec<Vec<Acl>>) {
        let requests = requests.into_iter().filter(|acls| !acls.is_empty());
        self.plan.changes.extend(requests.map(change));
    }

    fn quota(&mut self, desired: &Quota) {
        let existing = self.cluster.quotas.get(&quota_entity(desired));
        let old = existing.cloned().unwrap_or_else(|| without_limits(desired));
        let mut new = desired.clone();
        if !self.prune {
            new.produce = new.produce.or(old.produce);
            new.consume = new.consume.or(old.consume);
            new.request_percentage = new.request_percentage.or(old.request_percentage);
            new.mutation_rate = new.mutation_rate.or(old.mutation_rate);
        }
        self.set_quota(old, new);
    }

    fn set_quota(&mut self, old: Quota, new: Quota) {
        if old != new {
            let (old, new) = (Box::new(old), Box::new(new));
            self.plan.changes.push(Change::SetQuota { old, new });
        }
    }

    fn user(&mut self, declared: &Declared<User>) {
        let name = declared.value.name.clone();
        let mechanisms = self.cluster.users.get(&name);
        let Some(password) = declared.value.password.clone() else {
            if mechanisms.is_none() {
                let advice = "so it needs password_file or password_env";
                self.problem(
                    declared.line,
                    format!("user {name:?} does not exist, {advice}"),
                );
            }
            return;
        };
        let action = match (mechanisms, self.cluster.passwords.get(&name)) {
            (None, _) => Action::Create,
            // At a first start no password is compared, and none is replaced.
            (Some(stored), None) => {
                if stored.len() < Mechanism::ALL.len() {
                    let warning =
                        format!("user {name:?}, who exists with only one SCRAM mechanism");
                    self.plan.warnings.push(warning);
                }
                return;
            }
            // Each mechanism takes a request of its own, so an interrupted run can leave a user with one.
            (Some(stored), _) if stored.len() < Mechanism::ALL.len() => Action::Update,
            (_, Some(PasswordCheck::Differs)) => Action::Update,
            (_, Some(PasswordCheck::Unknown)) => Action::Rewrite,
            (_, Some(PasswordCheck::Matches)) => return,
        };
        self.plan.changes.push(Change::SetUser {
            name,
            password,
            action,
        });
    }

    fn prune_topics(&mut self, declared: &[Declared<Topic>]) {
        let declared: BTreeSet<_> = declared.iter().map(|topic| &topic.value.name).collect();
        for (name, topic) in &self.cluster.topics {
            // Other systems mark their internal topics only by this prefix.
            if !(topic.internal || name.starts_with("__") || declared.contains(name)) {
                self.plan.changes.push(Change::DeleteTopic(name.clone()));
            }
        }
    }

    fn prune_users(&mut self, declared: &[Declared<User>]) {
        let declared: BTreeSet<_> = declared.iter().map(|user| &user.value.name).collect();
        let cluster = self.cluster;
        for name in cluster.users.keys().filter(|name| !declared.contains(name)) {
            if cluster.caller.as_ref() == Some(name) {
                let warning = format!(
                    "user {name:?} is not in the file, but is kept: you are logged in as it"
                );
                self.plan.warnings.push(warning);
            } else {
                self.plan.changes.push(Change::DeleteUser(name.clone()));
            }
        }
    }

    fn prune_quotas(&mut self, declared: &[Quota]) {
        let declared: BTreeSet<_> = declared.iter().map(quota_entity).collect();
        for (entity, quota) in &self.cluster.quotas {
            if !declared.contains(entity) {
                self.set_quota(quota.clone(), without_limits(quota));
            }
        }
    }

    fn prune_acls<'a>(&mut self, undeclared: impl Iterator<Item = &'a Acl>) {
        let caller = self.cluster.caller.as_ref();
        let caller = caller.map(|name| format!("User:{name}"));
        let (own, others): (Vec<Acl>, Vec<Acl>) = undeclared
            .cloned()
            .partition(|acl| Some(&acl.principal) == caller.as_ref());
        if let Some(acl) = own.first() {
            self.plan.warnings.push(format!(
                "ACLs of {:?} that are not in the file are kept: you are logged in as it",
                acl.principal
            ));
        }
        self.acls(Change::DeleteAcls, raw::split_acl_deletion(&others));
    }
}

fn without_limits(quota: &Quota) -> Quota {
    let mut entity = Quota::of(quota.user.as_deref(), quota.client_id.as_deref());
    entity.ip.clone_from(&quota.ip);
    entity
}

fn config_changes(
    desired: &Topic,
    existing: &ExistingTopic,
    prune: bool,
) -> BTreeMap<String, Option<String>> {
    let mut changes = BTreeMap::new();
    for (key, value) in &desired.config {
        let old = existing.config.get(key);
        if !old.is_some_and(|old| same_value(old, value)) {
            changes.insert(key.clone(), Some(value.clone()));
        }
    }
    for key in existing.config.keys() {
        if prune && key != SINGLE_COPY && !desired.config.contains_key(key) {
            changes.insert(key.clone(), None);
        }
    }
    changes
}

/// Brokers normalize numbers, booleans and lists, so a value may be listed differently than it was set.
fn same_value(a: &str, b: &str) -> bool {
    let words = |list: &str| -> BTreeSet<String> {
        let words = list.split(',').map(str::trim).filter(|w| !w.is_empty());
        words.map(normalized).collect()
    };
    words(a) == words(b)
}

fn normalized(word: &str) -> String {
    match (word.parse::<i64>(), word.parse::<f64>()) {
        (Ok(integer), _) => integer.to_string(),
        (_, Ok(float)) => float.to_string(),
        _ => word.to_ascii_lowercase(),
    }
}
