//! DescribeClientQuotas and AlterClientQuotas.
//!
//! Only limits that [`change`] has validated are stored. Removing a quota that cannot exist
//! succeeds. [`super::throttle`] and [`super::request_time`] enforce the quotas.

use super::{RequestContext, Services, errors};
use logd_base::access::{
    CONNECTION_RATE, CONSUMED, Entity, MUTATION_RATE, Operation, PRODUCED, QuotaChange,
    REQUEST_PERCENTAGE, Resource, Who,
};
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
    describe_client_quotas_request as requested, describe_client_quotas_response as described,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::collections::BTreeSet;
use std::sync::Arc;

const USER: &str = "user";
const CLIENT: &str = "client-id";
const IP: &str = "ip";

const LIMIT_MAX: f64 = logd_proto::limits::QUOTA_VALUE_MAX;

pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let failed = |error_code, error_message| {
        message!(DescribeClientQuotasResponse {
            error_code,
            error_message,
            entries: None,
        })
    };
    if !services.may(context, Operation::DescribeConfigs, Resource::CLUSTER) {
        let (code, why) = errors::denied_on_cluster(Operation::DescribeConfigs);
        return failed(code, why);
    }
    let filters = match filters(&request.components) {
        Ok(filters) => filters,
        Err(why) => {
            let mut types = request.components.iter().map(|c| c.entity_type.as_str());
            let code = match types.all(|kind| ["", USER, CLIENT, IP].contains(&kind)) {
                true => ErrorCode::InvalidRequest,
                false => ErrorCode::UnsupportedVersion,
            };
            return failed(errors::to_wire(code), Some(why.into()));
        }
    };
    let quotas = &services.cluster.view().quotas;
    let candidates = quotas.with_parts(&exact_parts(&filters));
    let found = candidates.into_iter().filter(|(entity, _)| {
        let named = parts(entity).count();
        filters.iter().all(|f| f.matches(entity))
            && (!request.strict || named == request.components.len())
    });
    let entries = found.map(|(entity, values)| {
        let values = values.iter().map(|(key, value)| {
            message!(described::ValueData {
                key: key.as_str().into(),
                value: *value,
            })
        });
        let parts = parts(entity).map(|(entity_type, entity_name)| {
            message!(described::EntityData {
                entity_type,
                entity_name
            })
        });
        message!(described::EntryData {
            entity: parts.collect(),
            values: values.collect(),
        })
    });
    message!(DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(entries.collect()),
    })
}

/// An entity's types and names. A missing name means the default entity.
fn parts(entity: &Entity) -> impl Iterator<Item = (StrBytes, Option<StrBytes>)> {
    let all = [
        (USER, &entity.user),
        (CLIENT, &entity.client),
        (IP, &entity.ip),
    ];
    all.into_iter().filter_map(|(kind, who)| {
        let name = match who.as_ref()? {
            Who::Any => None,
            Who::Named(name) => Some(name.as_str().into()),
        };
        Some((kind.into(), name))
    })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntityType {
    User,
    Client,
    Ip,
}

/// One component of a DescribeClientQuotas filter.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Filter {
    entity_type: EntityType,
    /// `None` matches every entity of this type.
    who: Option<Who>,
}

impl Filter {
    fn matches(&self, entity: &Entity) -> bool {
        let own = match self.entity_type {
            EntityType::User => &entity.user,
            EntityType::Client => &entity.client,
            EntityType::Ip => &entity.ip,
        };
        match &self.who {
            Some(who) => own.as_ref() == Some(who),
            None => own.is_some(),
        }
    }
}

/// The parts that an entity must have to match the filters.
fn exact_parts(filters: &BTreeSet<Filter>) -> Entity {
    let mut entity = Entity::default();
    for filter in filters.iter().filter(|filter| filter.who.is_some()) {
        let part = match filter.entity_type {
            EntityType::User => &mut entity.user,
            EntityType::Client => &mut entity.client,
            EntityType::Ip => &mut entity.ip,
        };
        part.clone_from(&filter.who);
    }
    entity
}

/// A set, so that repeating a component does not repeat its comparison with each entity.
fn filters(components: &[requested::ComponentData]) -> Result<BTreeSet<Filter>, String> {
    let mut filters = BTreeSet::new();
    for component in components {
        filters.insert(filter(component)?);
    }
    if components.len() > 1 && filters.iter().any(|f| f.entity_type == EntityType::Ip) {
        return Err(format!(
            "an {IP} filter cannot be combined with other filters"
        ));
    }
    Ok(filters)
}

fn filter(component: &requested::ComponentData) -> Result<Filter, String> {
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const ANY: i8 = 2;
    let entity_type = match component.entity_type.as_str() {
        USER => EntityType::User,
        CLIENT => EntityType::Client,
        IP => EntityType::Ip,
        other => return Err(unknown_entity(other)),
    };
    let who = match (component.match_type, &component.match_) {
        (EXACT, Some(name)) => Some(match (entity_type, name.parse()) {
            (EntityType::Ip, Ok(ip)) => Who::address(ip),
            _ => Who::Named(name.to_string()),
        }),
        (DEFAULT, None) => Some(Who::Any),
        (ANY, None) => None,
        _ => return Err("a filter must match an exact name, the default, or any name".to_owned()),
    };
    Ok(Filter { entity_type, who })
}

fn unknown_entity(kind: &str) -> String {
    format!("{kind:?} has no quotas; {USER}, {CLIENT} and {IP} have")
}

/// Applies the valid entries together, even if others in the request are invalid.
pub async fn alter(
    services: Arc<Services>,
    context: RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let allowed = services.may(&context, Operation::AlterConfigs, Resource::CLUSTER);
    let parsed = request.entries.iter().map(|entry| match allowed {
        true => changes(entry).map_err(|why| (ErrorCode::InvalidRequest, why)),
        false => {
            let why = errors::cluster_denial_message(Operation::AlterConfigs);
            Err((ErrorCode::ClusterAuthorizationFailed, why))
        }
    });
    let parsed: Vec<Result<Vec<QuotaChange>, (ErrorCode, String)>> = parsed.collect();
    let valid: Vec<QuotaChange> = parsed.iter().flatten().flatten().cloned().collect();
    let done = match valid.is_empty() || request.validate_only {
        true => Ok(()),
        false => {
            let done = services.cluster.access.alter_quotas(valid.clone()).await;
            if done.is_ok() {
                for change in &valid {
                    context.audit_change(&describe_for_audit(change));
                }
            }
            done.map_err(|error| (errors::alter_access(&error), error.to_string()))
        }
    };
    let entries = request
        .entries
        .into_iter()
        .zip(parsed)
        .map(|(entry, parsed)| {
            let refused = parsed.and_then(|_| done.clone()).err();
            let (code, why) = refused.map_or((ErrorCode::None, None), |(c, why)| (c, Some(why)));
            let entity = entry.entity.into_iter().map(|part| {
                message!(altered::EntityData {
                    entity_type: part.entity_type,
                    entity_name: part.entity_name,
                })
            });
            message!(altered::EntryData {
                error_code: errors::to_wire(code),
                error_message: why.map(StrBytes::from),
                entity: entity.collect(),
            })
        });
    message!(AlterClientQuotasResponse {
        entries: entries.collect()
    })
}

/// Describes a change for the audit log.
fn describe_for_audit(change: &QuotaChange) -> String {
    let subject = parts(&change.entity).map(|(kind, name)| match name {
        Some(name) => format!("{kind} {:?}", name.as_str()),
        None => format!("each {kind}"),
    });
    let subject: Vec<String> = subject.collect();
    let (key, subject) = (&change.key, subject.join(" with "));
    match change.limit {
        Some(limit) => format!("set {key} of {subject} to {limit}"),
        None => format!("deleted {key} of {subject}"),
    }
}

fn changes(entry: &EntryData) -> Result<Vec<QuotaChange>, String> {
    let entity = entity(&entry.entity)?;
    // Declarative tools such as Strimzi remove every quota that their resource does not set.
    let has_effect = |op: &&OpData| !op.remove || keys_of(&entity).contains(&op.key.as_str());
    entry
        .ops
        .iter()
        .filter(has_effect)
        .map(|op| change(&entity, op))
        .collect()
}

fn keys_of(entity: &Entity) -> &'static [&'static str] {
    match entity.ip {
        Some(_) => &[CONNECTION_RATE],
        None => &[PRODUCED, CONSUMED, REQUEST_PERCENTAGE, MUTATION_RATE],
    }
}

fn entity(parts: &[EntityData]) -> Result<Entity, String> {
    let mut entity = Entity::default();
    for part in parts {
        let kind = part.entity_type.as_str();
        let who = match part.entity_name.as_deref() {
            Some("") => return Err("a name is empty".to_owned()),
            Some(name) if kind == IP => Who::address(name.parse().map_err(|_| {
                format!("{name:?} is not an IP address; host names and ranges cannot have quotas")
            })?),
            Some(name) => Who::Named(name.to_owned()),
            None => Who::Any,
        };
        let field = match kind {
            USER => &mut entity.user,
            CLIENT => &mut entity.client,
            IP => &mut entity.ip,
            other => return Err(unknown_entity(other)),
        };
        if field.replace(who).is_some() {
            return Err(format!("{kind:?} is named twice"));
        }
    }
    match parts.len() {
        0 => Err("the quota entity is empty".to_owned()),
        2.. if entity.ip.is_some() => Err(format!(
            "an {IP} cannot be combined with a {USER} or a {CLIENT}"
        )),
        _ => Ok(entity),
    }
}

fn change(entity: &Entity, op: &OpData) -> Result<QuotaChange, String> {
    let (key, keys) = (op.key.as_str(), keys_of(entity));
    if !keys.contains(&key) {
        let keys = keys.join(", ");
        return Err(format!("this entity has no quota {key:?}; it has {keys}"));
    }
    let (is_whole, max) = match key {
        REQUEST_PERCENTAGE | MUTATION_RATE => (false, LIMIT_MAX),
        CONNECTION_RATE => (true, f64::from(i32::MAX)),
        _ => (true, LIMIT_MAX),
    };
    let value = op.value;
    let is_possible = value > 0.0 && value <= max && (!is_whole || value.fract() == 0.0);
    if !op.remove && !is_possible {
        let number = if is_whole { "whole number" } else { "number" };
        return Err(format!(
            "{key} cannot be {value}: it must be a {number} above 0 and at most {max}"
        ));
    }
    Ok(QuotaChange {
        entity: entity.clone(),
        key: key.to_owned(),
        limit: (!op.remove).then_some(value),
    })
}
