//! Checks a file against the brokers' limits that depend on the cluster, before any change. Pure.

use logd_client_core::{Quota, QuotaRate};
use logd_proto::limits::{ACLS_MAX, QUOTA_VALUE_MAX, QUOTAS_MAX, USERS_MAX};

use super::diff::with_canonical_hosts;
use super::model::{Resources, Snapshot, quota_entity, quota_limits, quota_names};

/// Describes each limit that applying the file would exceed. Deletions do not count, as they come last.
pub(super) fn exceeded(file: &Resources, cluster: &Snapshot) -> Vec<String> {
    let checks = [
        acl_count(file, cluster),
        user_count(file, cluster),
        quota_count(file, cluster),
        quota_value(file, cluster),
    ];
    checks.into_iter().flatten().collect()
}

fn count(kind: &str, limit: usize, existing: usize, added: usize) -> Option<String> {
    // A cluster that is already above the limit has none, as it runs Kafka.
    (existing <= limit && existing + added > limit).then(|| {
        format!(
            "the limit on {kind} per cluster is {limit}, but the cluster has {existing} and the file adds {added} \
             before anything is deleted"
        )
    })
}

fn acl_count(file: &Resources, cluster: &Snapshot) -> Option<String> {
    let (declared, existing) = (file.acls.as_ref()?, cluster.acls.as_ref()?);
    let added = with_canonical_hosts(declared)
        .difference(&with_canonical_hosts(existing))
        .count();
    count("ACLs", ACLS_MAX, existing.len(), added)
}

fn user_count(file: &Resources, cluster: &Snapshot) -> Option<String> {
    let declared = file.users.as_ref()?.iter();
    let added = declared.filter(|user| !cluster.users.contains_key(&user.value.name));
    count("users", USERS_MAX, cluster.users.len(), added.count())
}

fn quota_count(file: &Resources, cluster: &Snapshot) -> Option<String> {
    let declared = file.quotas.as_ref()?.iter();
    let is_new = |quota: &&Quota| !cluster.quotas.contains_key(&quota_entity(quota));
    let added: Vec<&Quota> = declared.filter(is_new).collect();
    let existing = cluster.quotas.len();
    count("quotas", QUOTAS_MAX, existing, added.len()).or_else(|| {
        // While a broker adds a quota, it counts each of its values.
        let needed = added.iter().enumerate().map(|(earlier, quota)| {
            let values = quota_limits(quota).into_iter();
            earlier + values.filter(|(_, value)| value.is_some()).count()
        });
        let message = count("quotas", QUOTAS_MAX, existing, needed.max()?)?;
        Some(message + ", as each value of a new quota counts while it is added")
    })
}

fn quota_value(file: &Resources, cluster: &Snapshot) -> Option<String> {
    let is_too_large = |quota: &&Quota| {
        let bytes = [quota.produce, quota.consume].map(|rate| rate.map(|rate| rate as f64));
        let rates = [quota.request_percentage, quota.mutation_rate];
        let rates = rates.map(|rate| rate.map(QuotaRate::get));
        let mut values = bytes.into_iter().chain(rates).flatten();
        values.any(|value| value > QUOTA_VALUE_MAX)
            && cluster.quotas.get(&quota_entity(quota)) != Some(*quota)
    };
    let quota = file.quotas.as_ref()?.iter().find(is_too_large)?;
    let names = quota_names(quota).map(|(key, name)| format!("{key} {name:?}"));
    let entity = names.collect::<Vec<_>>().join(" and ");
    Some(format!(
        "the limit on a quota's value is {QUOTA_VALUE_MAX}, but the file gives {entity} more"
    ))
}
