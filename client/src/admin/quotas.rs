//! Client quotas: listing and changing them.

use std::fmt;
use std::str::FromStr;

use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use logd_proto::{ErrorCode, message};

use super::Admin;
use crate::cluster::cap;
use crate::error::AdminError;

const USER: &str = "user";
const CLIENT: &str = "client-id";
const IP: &str = "ip";

const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";
const MUTATION: &str = "controller_mutation_rate";
const CONNECTION: &str = "connection_creation_rate";

/// Everybody without a quota of their own.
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
    pub async fn quotas(&self) -> Result<Vec<Quota>, AdminError> {
        let request = DescribeClientQuotasRequest::default();
        let ask = || async {
            let response = self.cluster.ask_any(&request, cap::NEWEST).await?;
            let why = response.error_message.as_deref();
            AdminError::check("quotas", response.error_code, why)?;
            Ok::<_, AdminError>(response.entries.unwrap_or_default())
        };
        let found = self.cluster.retrying(ask).await?.into_iter();
        let quotas = found.map(|entry| {
            let of = |kind: &str| {
                let part = entry
                    .entity
                    .iter()
                    .find(|part| &*part.entity_type == kind)?;
                let name = part.entity_name.as_deref().unwrap_or(DEFAULT);
                Some(name.to_owned())
            };
            let limit = |key: &str| {
                let value = entry.values.iter().find(|value| &*value.key == key)?;
                Some(value.value)
            };
            Quota {
                user: of(USER),
                client_id: of(CLIENT),
                ip: of(IP),
                produce: limit(PRODUCE).map(|bytes| bytes as u64),
                consume: limit(CONSUME).map(|bytes| bytes as u64),
                request_percentage: limit(REQUEST).and_then(QuotaRate::new),
                mutation_rate: limit(MUTATION).and_then(QuotaRate::new),
                connection_rate: limit(CONNECTION).map(|rate| rate as u32),
            }
        });
        Ok(quotas.collect())
    }

    /// Replaces both byte rates of a user or client id: one that is `None` is removed. Other limits change only if they are `Some`.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn set_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        match quota.ip {
            Some(_) => self.merge_quota(quota).await,
            None => self.alter_quota(quota, &[PRODUCE, CONSUME]).await,
        }
    }

    /// Replaces all limits of a user, client id or address: a limit that is `None` is removed. Use
    /// [`merge_quota`](Admin::merge_quota) to keep it.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn replace_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        if quota.ip.is_some() {
            return self.alter_quota(quota, &[CONNECTION]).await;
        }
        let all = [PRODUCE, CONSUME, REQUEST, MUTATION];
        match self.alter_quota(quota, &all).await {
            // Early logd brokers have only byte rates, and refuse even to remove the others.
            Err(error) if error.kafka_code() == Some(ErrorCode::InvalidRequest) => {
                self.set_quota(quota).await
            }
            done => done,
        }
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
                entity_name: (name != DEFAULT).then(|| name.into()),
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
            let response = self.cluster.ask_any(&request, cap::NEWEST).await?;
            let subject = "quota".to_owned();
            let Some(result) = response.entries.first() else {
                return Err(AdminError::Missing { subject });
            };
            AdminError::check(&subject, result.error_code, result.error_message.as_deref())
        };
        self.cluster.retrying(alter).await
    }
}
