//! Client quotas: listing and changing them.

use std::fmt;
use std::str::FromStr;

use logd_proto::message;
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::describe_client_quotas_response as described;
use logd_proto::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::Admin;
use crate::cluster::max_version;
use crate::error::AdminError;

const USER: &str = "user";
const CLIENT: &str = "client-id";
const IP: &str = "ip";

const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";
const MUTATION: &str = "controller_mutation_rate";
const CONNECTION: &str = "connection_creation_rate";

/// The entity name of a default quota.
const DEFAULT: &str = "*";

/// A limit that may have a fraction. It is positive and finite.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct QuotaRate(f64);

impl Eq for QuotaRate {}

impl QuotaRate {
    /// Returns `None` unless `value` is positive and finite.
    pub fn new(value: f64) -> Option<QuotaRate> {
        (value > 0.0 && value.is_finite()).then_some(QuotaRate(value))
    }

    /// Returns the number.
    pub fn get(self) -> f64 {
        self.0
    }
}

impl fmt::Display for QuotaRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A text is not a [`QuotaRate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a number above 0, such as 50 or 0.5")]
#[non_exhaustive]
pub struct ParseQuotaRateError;

impl FromStr for QuotaRate {
    type Err = ParseQuotaRateError;

    fn from_str(text: &str) -> Result<QuotaRate, ParseQuotaRateError> {
        let rate = text.parse().ok().and_then(QuotaRate::new);
        rate.ok_or(ParseQuotaRateError)
    }
}

/// The limits of a user, a client id or an IP address, on each broker. A limit that is `None` is not set.
///
/// Because `*` stands for the default, the user or client id that is really named `*` is written `\*`. One named `\*` is
/// written `\\*`, and so on. Backslashes in other names have no special meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The user, or `*` for the default that applies to each user without a quota.
    pub user: Option<String>,
    /// The client id, or `*` for the default that applies to each client id without a quota.
    pub client_id: Option<String>,
    /// The IP address, or `*` for the default that applies to each address without a quota. It cannot be combined with
    /// a user or a client id, and its only limit is [`connection_rate`](Quota::connection_rate).
    pub ip: Option<String>,
    /// The `producer_byte_rate`, in bytes per second.
    pub produce: Option<u64>,
    /// The `consumer_byte_rate`, in bytes per second.
    pub consume: Option<u64>,
    /// The `request_percentage`: time spent on requests, in percent of one thread.
    pub request_percentage: Option<QuotaRate>,
    /// The `controller_mutation_rate`: partitions created or deleted per second.
    pub mutation_rate: Option<QuotaRate>,
    /// The `connection_creation_rate`: new connections per second.
    pub connection_rate: Option<u32>,
}

impl Quota {
    /// Creates a quota without limits for a user, a client id, or a combination of both.
    pub fn of(user: Option<&str>, client_id: Option<&str>) -> Quota {
        Quota {
            user: user.map(str::to_owned),
            client_id: client_id.map(str::to_owned),
            ..Quota::default()
        }
    }

    /// Creates a quota without limits for an IP address.
    pub fn of_ip(ip: &str) -> Quota {
        Quota {
            ip: Some(ip.to_owned()),
            ..Quota::default()
        }
    }

    fn limits(&self) -> [(&'static str, Option<f64>); 5] {
        [
            (PRODUCE, self.produce.map(|bytes| bytes as f64)),
            (CONSUME, self.consume.map(|bytes| bytes as f64)),
            (REQUEST, self.request_percentage.map(QuotaRate::get)),
            (MUTATION, self.mutation_rate.map(QuotaRate::get)),
            (CONNECTION, self.connection_rate.map(f64::from)),
        ]
    }
}

impl Admin {
    /// Lists all quotas.
    ///
    /// # Errors
    /// Fails if no broker responds or the client is not authorized.
    pub async fn describe_quotas(&self) -> Result<Vec<Quota>, AdminError> {
        self.describe_known_quotas(&mut Vec::new()).await
    }

    /// Like [`describe_quotas`](Admin::describe_quotas), and adds to `omitted` the entities and
    /// limits that this client does not know.
    pub(crate) async fn describe_known_quotas(
        &self,
        omitted: &mut Vec<String>,
    ) -> Result<Vec<Quota>, AdminError> {
        let request = DescribeClientQuotasRequest::default();
        let attempt = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            let error_message = response.error_message.as_deref();
            AdminError::check("quotas", response.error_code, error_message)?;
            Ok::<_, AdminError>(response.entries.unwrap_or_default())
        };
        let entries = self.cluster.retrying(attempt).await?;
        let quotas = entries
            .iter()
            .filter_map(|entry| known_quota(entry, omitted));
        Ok(quotas.collect())
    }

    /// Replaces all limits of a user, client id or address: a limit that is `None` is removed. Use
    /// [`merge_quota`](Admin::merge_quota) to keep it.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn set_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        let limits: &[&str] = match quota.ip {
            Some(_) => &[CONNECTION],
            None => &[PRODUCE, CONSUME, REQUEST, MUTATION],
        };
        self.alter_quota(quota, limits).await
    }

    /// Sets the limits that are `Some` in `quota` and leaves the others unchanged, like `kafka-configs --add-config`.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn merge_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        self.alter_quota(quota, &[]).await
    }

    /// Sets the limits that `quota` has, and removes those of `replaced` that it lacks.
    async fn alter_quota(&self, quota: &Quota, replaced: &[&str]) -> Result<(), AdminError> {
        let named = [
            (USER, &quota.user),
            (CLIENT, &quota.client_id),
            (IP, &quota.ip),
        ];
        let entity = named.into_iter().filter_map(|(kind, name)| {
            let name = name.as_deref()?;
            Some(message!(EntityData {
                entity_type: kind.into(),
                entity_name: entity_name(name).map(Into::into),
            }))
        });
        let limits = quota.limits().into_iter();
        let limits = limits.filter(|(key, limit)| limit.is_some() || replaced.contains(key));
        let ops = limits.map(|(key, limit)| {
            message!(OpData {
                key: key.into(),
                value: limit.unwrap_or(0.0),
                remove: limit.is_none(),
            })
        });
        let entry = message!(EntryData {
            entity: entity.collect(),
            ops: ops.collect(),
        });
        let request = message!(AlterClientQuotasRequest {
            entries: vec![entry],
        });
        let alter = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            let subject = "quota".to_owned();
            let Some(result) = response.entries.first() else {
                return Err(AdminError::Missing { subject });
            };
            AdminError::check(&subject, result.error_code, result.error_message.as_deref())
        };
        self.cluster.retrying(alter).await
    }
}

/// Whether a name is an asterisk after any number of backslashes.
fn needs_escape(name: &str) -> bool {
    name.trim_start_matches('\\') == DEFAULT
}

/// The protocol's name for one in a [`Quota`]. The default has none.
fn entity_name(name: &str) -> Option<&str> {
    match needs_escape(name) {
        true => name.strip_prefix('\\'),
        false => Some(name),
    }
}

fn known_quota(entry: &described::EntryData, omitted: &mut Vec<String>) -> Option<Quota> {
    let mut quota = Quota::default();
    for part in &entry.entity {
        let name = Some(match part.entity_name.as_deref() {
            None => DEFAULT.to_owned(),
            Some(name) if needs_escape(name) => format!("\\{name}"),
            Some(name) => name.to_owned(),
        });
        match part.entity_type.as_str() {
            USER => quota.user = name,
            CLIENT => quota.client_id = name,
            IP => quota.ip = name,
            // Without this part, the quota would apply to more clients than it does.
            other => {
                omitted.push(format!("a quota has the unknown entity type {other:?}"));
                return None;
            }
        }
    }
    for limit in &entry.values {
        match limit.key.as_str() {
            PRODUCE => quota.produce = Some(limit.value as u64),
            CONSUME => quota.consume = Some(limit.value as u64),
            REQUEST => quota.request_percentage = QuotaRate::new(limit.value),
            MUTATION => quota.mutation_rate = QuotaRate::new(limit.value),
            CONNECTION => quota.connection_rate = Some(limit.value as u32),
            other => omitted.push(format!("a quota has the unknown limit {other:?}")),
        }
    }
    Some(quota)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(entity_type: &str, name: Option<&str>, key: &str) -> described::EntryData {
        message!(described::EntryData {
            entity: vec![message!(described::EntityData {
                entity_type: entity_type.into(),
                entity_name: name.map(Into::into),
            })],
            values: vec![message!(described::ValueData {
                key: key.into(),
                value: 5.0,
            })],
        })
    }

    #[test]
    fn the_default_and_every_name_have_a_spelling_of_their_own() {
        for (name, spelling) in [
            (None, "*"),
            (Some("*"), r"\*"),
            (Some(r"\*"), r"\\*"),
            (Some(r"\ann*"), r"\ann*"),
        ] {
            let quota = known_quota(&entry(USER, name, PRODUCE), &mut Vec::new()).unwrap();
            assert_eq!(quota.user.as_deref(), Some(spelling));
            assert_eq!(entity_name(spelling), name);
        }
    }

    #[test]
    fn unknown_entities_and_limits_are_reported() {
        let mut omitted = Vec::new();
        assert_eq!(
            known_quota(&entry("tenant", None, PRODUCE), &mut omitted),
            None
        );
        let known = known_quota(&entry(USER, None, "storage"), &mut omitted);
        assert_eq!(known, Some(Quota::of(Some("*"), None)));
        assert!(omitted[0].contains("tenant") && omitted[1].contains("storage"));
    }
}
