//! DescribeClientQuotas and AlterClientQuotas: who may produce and consume how much.
//!
//! Invariant: setting an unsupported quota is refused. Removing or listing one succeeds, since none is ever stored.
//! Not here: keeping to them ([`super::throttle`]).

use super::{Context, Services, errors};
use crate::access::{CONSUMED, Entity, Operation, PRODUCED, QuotaChange, Resource, Who};
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
    describe_client_quotas_request as asked, describe_client_quotas_response as described,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;

const USER: &str = "user";
const CLIENT: &str = "client-id";
const IP: &str = "ip";

/// Kafka's other quotas.
const NOT_KEPT: [&str; 3] = [
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// A fraction of a byte is no limit, and beyond this a double does not count single bytes.
const LIMIT_MAX: f64 = 9e15;

pub fn describe(
    services: &Services,
    context: &Context,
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
            let code = errors::told(ErrorCode::InvalidRequest);
            return failed(code, Some(why.into()));
        }
    };
    let quotas = &services.cluster.view().quotas;
    let found = quotas.iter().filter(|(entity, _)| {
        let named = usize::from(entity.user.is_some()) + usize::from(entity.client.is_some());
        filters.iter().all(|f| f.fits(entity)) && (!request.strict || named == filters.len())
    });
    let entries = found.map(|(entity, values)| {
        let values = values.iter().map(|(key, value)| {
            message!(described::ValueData {
                key: key.as_str().into(),
                value: *value as f64,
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

/// An entity's kinds and names; no name stands for all.
fn parts(entity: &Entity) -> impl Iterator<Item = (StrBytes, Option<StrBytes>)> {
    let both = [(USER, &entity.user), (CLIENT, &entity.client)];
    both.into_iter().filter_map(|(kind, who)| {
        let name = match who.as_ref()? {
            Who::Any => None,
            Who::Named(name) => Some(name.as_str().into()),
        };
        Some((kind.into(), name))
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EntityType {
    User,
    Client,
    Ip,
}

/// What one component of a question finds.
struct Filter {
    entity_type: EntityType,
    /// Absent: whoever has a quota of this kind.
    who: Option<Who>,
}

impl Filter {
    fn fits(&self, entity: &Entity) -> bool {
        let own = match self.entity_type {
            EntityType::User => &entity.user,
            EntityType::Client => &entity.client,
            EntityType::Ip => return false,
        };
        match &self.who {
            Some(who) => own.as_ref() == Some(who),
            None => own.is_some(),
        }
    }
}

fn filters(components: &[asked::ComponentData]) -> Result<Vec<Filter>, String> {
    let filters: Vec<Filter> = components.iter().map(filter).collect::<Result<_, _>>()?;
    if filters.len() > 1 && filters.iter().any(|f| f.entity_type == EntityType::Ip) {
        return Err(format!(
            "an {IP} filter cannot be combined with other filters"
        ));
    }
    Ok(filters)
}

fn filter(component: &asked::ComponentData) -> Result<Filter, String> {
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
        (EXACT, Some(name)) => Some(Who::Named(name.to_string())),
        (DEFAULT, None) => Some(Who::Any),
        (ANY, None) => None,
        _ => return Err("a filter must match an exact name, the default, or any name".to_owned()),
    };
    Ok(Filter { entity_type, who })
}

fn unknown_entity(kind: &str) -> String {
    match kind {
        IP => "IP quotas are not supported".to_owned(),
        kind => format!("{kind:?} has no quotas; {USER} and {CLIENT} have"),
    }
}

/// The good entries are changed together, whatever the others are.
pub async fn alter(
    services: Arc<Services>,
    context: Context,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let allowed = services.may(&context, Operation::AlterConfigs, Resource::CLUSTER);
    let asked = request.entries.iter().map(|entry| match allowed {
        true => changes(entry).map_err(|why| (ErrorCode::InvalidRequest, why)),
        false => {
            let why = errors::needed_on_cluster(Operation::AlterConfigs);
            Err((ErrorCode::ClusterAuthorizationFailed, why))
        }
    });
    let asked: Vec<Result<Vec<QuotaChange>, (ErrorCode, String)>> = asked.collect();
    let good: Vec<QuotaChange> = asked.iter().flatten().flatten().cloned().collect();
    let done = match good.is_empty() || request.validate_only {
        true => Ok(()),
        false => {
            let done = services.cluster.alter_quotas(good.clone()).await;
            if done.is_ok() {
                for change in &good {
                    context.audit_change(&told(change));
                }
            }
            done.map_err(|error| (errors::alter_access(&error), error.to_string()))
        }
    };
    let entries = request
        .entries
        .into_iter()
        .zip(asked)
        .map(|(entry, asked)| {
            let refused = asked.and_then(|_| done.clone()).err();
            let (code, why) = refused.map_or((ErrorCode::None, None), |(c, why)| (c, Some(why)));
            let entity = entry.entity.into_iter().map(|part| {
                message!(altered::EntityData {
                    entity_type: part.entity_type,
                    entity_name: part.entity_name,
                })
            });
            message!(altered::EntryData {
                error_code: errors::told(code),
                error_message: why.map(StrBytes::from),
                entity: entity.collect(),
            })
        });
    message!(AlterClientQuotasResponse {
        entries: entries.collect()
    })
}

/// A change, for the audit log.
fn told(change: &QuotaChange) -> String {
    let whose = parts(&change.entity).map(|(kind, name)| match name {
        Some(name) => format!("{kind} {:?}", name.as_str()),
        None => format!("each {kind}"),
    });
    let whose: Vec<String> = whose.collect();
    let (key, whose) = (&change.key, whose.join(" with "));
    match change.bytes_per_second {
        Some(bytes) => format!("set {key} of {whose} to {bytes}"),
        None => format!("deleted {key} of {whose}"),
    }
}

fn changes(entry: &EntryData) -> Result<Vec<QuotaChange>, String> {
    let is_ip = matches!(&entry.entity[..], [only] if only.entity_type.as_str() == IP);
    if is_ip && entry.ops.iter().all(|op| op.remove) {
        return Ok(Vec::new());
    }
    let entity = entity(&entry.entity)?;
    // Declarative tools such as Strimzi remove every quota that their resource does not set.
    let has_effect = |op: &&OpData| !op.remove || [PRODUCED, CONSUMED].contains(&op.key.as_str());
    entry
        .ops
        .iter()
        .filter(has_effect)
        .map(|op| change(&entity, op))
        .collect()
}

fn entity(parts: &[EntityData]) -> Result<Entity, String> {
    let mut entity = Entity {
        user: None,
        client: None,
    };
    for part in parts {
        let who = match &part.entity_name {
            Some(name) if name.is_empty() => return Err("a name is empty".to_owned()),
            Some(name) => Who::Named(name.to_string()),
            None => Who::Any,
        };
        let place = match part.entity_type.as_str() {
            USER => &mut entity.user,
            CLIENT => &mut entity.client,
            other => return Err(unknown_entity(other)),
        };
        if place.replace(who).is_some() {
            return Err(format!("{:?} is named twice", part.entity_type.as_str()));
        }
    }
    match (&entity.user, &entity.client) {
        (None, None) => Err("the quota entity is empty".to_owned()),
        _ => Ok(entity),
    }
}

fn change(entity: &Entity, op: &OpData) -> Result<QuotaChange, String> {
    let key = op.key.as_str();
    if NOT_KEPT.contains(&key) {
        return Err(format!(
            "{key} is not supported; only {PRODUCED} and {CONSUMED} are"
        ));
    }
    if key != PRODUCED && key != CONSUMED {
        return Err(format!(
            "there is no quota {key:?}; there are {PRODUCED} and {CONSUMED}"
        ));
    }
    let is_possible = op.value >= 1.0 && op.value <= LIMIT_MAX && op.value.fract() == 0.0;
    if !op.remove && !is_possible {
        return Err(format!(
            "{key} cannot be {}: it is a whole number of bytes per second, at least 1",
            op.value
        ));
    }
    Ok(QuotaChange {
        entity: entity.clone(),
        key: key.to_owned(),
        bytes_per_second: (!op.remove).then_some(op.value as u64),
    })
}
