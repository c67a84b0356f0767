//! Users who log in with a password, and how much anybody may send and read.
//!
//! Promise: a password never leaves this process. What is sent is as good as the password for the broker that gets it, so
//! it goes out only over the connection that the caller has chosen, and never into a log.

use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use logd_proto::message;
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use logd_proto::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};
use logd_proto::scram::{Mechanism, SaltedPassword};

use super::Admin;
use crate::cluster::cap;
use crate::error::{AdminError, RequestError};
use crate::tls;

/// Rounds of a password's hash, unless somebody wants more.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(8_192).unwrap();

const SALT_BYTES: usize = 16;

/// A user with SCRAM credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserListing {
    /// The user name.
    pub name: String,
    /// The SASL mechanisms that the user has credentials for.
    pub mechanisms: Vec<Mechanism>,
}

/// A client quota, in bytes per second on each broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The user, or `*` for the default that applies to each user without a quota.
    pub user: Option<String>,
    /// The client id, or `*` for the default that applies to each client id without a quota.
    pub client_id: Option<String>,
    /// The `producer_byte_rate`; `None` means no limit.
    pub produce: Option<u64>,
    /// The `consumer_byte_rate`; `None` means no limit.
    pub consume: Option<u64>,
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
}

fn salt() -> Result<[u8; SALT_BYTES], RequestError> {
    let mut salt = [0; SALT_BYTES];
    let drawn = tls::cryptography().secure_random.fill(&mut salt);
    drawn.map_err(|_| RequestError::Connect {
        addr: "the random number generator".into(),
        source: Arc::new(io::Error::other("it is unavailable")),
    })?;
    Ok(salt)
}

const USER: &str = "user";
const CLIENT: &str = "client-id";
const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";

/// Everybody without a quota of their own.
const DEFAULT: &str = "*";

impl Admin {
    /// Creates a user or changes its password, for every SCRAM mechanism that this client supports.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn set_user(&self, name: &str, password: &[u8]) -> Result<(), AdminError> {
        // A broker takes one change for each user in a request.
        for mechanism in Mechanism::ALL {
            let salt = salt()?;
            let salted = SaltedPassword::of(mechanism, password, &salt, ITERATIONS);
            let upsertion = message!(ScramCredentialUpsertion {
                name: name.into(),
                mechanism: mechanism.code(),
                iterations: ITERATIONS.get().cast_signed(),
                salt: Bytes::copy_from_slice(&salt),
                salted_password: Bytes::copy_from_slice(salted.as_bytes()),
            });
            let request = message!(AlterUserScramCredentialsRequest {
                upsertions: vec![upsertion],
            });
            self.alter_user(name, request).await?;
        }
        Ok(())
    }

    /// Deletes a user's SCRAM credentials. Brokers close the user's connections.
    ///
    /// # Errors
    /// Returns [`ErrorCode::ResourceNotFound`](crate::ErrorCode::ResourceNotFound) if the user does not exist.
    pub async fn delete_user(&self, name: &str) -> Result<(), AdminError> {
        let known = self.users().await?;
        let known = known.into_iter().find(|user| user.name == name);
        // A broker says best what it does not have.
        let mechanisms = known.map_or(vec![Mechanism::Sha512], |user| user.mechanisms);
        for mechanism in mechanisms {
            let deletion = message!(ScramCredentialDeletion {
                name: name.into(),
                mechanism: mechanism.code(),
            });
            let request = message!(AlterUserScramCredentialsRequest {
                deletions: vec![deletion],
            });
            self.alter_user(name, request).await?;
        }
        Ok(())
    }

    async fn alter_user(
        &self,
        name: &str,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<(), AdminError> {
        let alter = || async {
            let response = self.cluster.ask_any(&request, cap::NEWEST).await?;
            let subject = format!("user {name:?}");
            let Some(result) = response.results.first() else {
                return Err(AdminError::Missing { subject });
            };
            AdminError::check(&subject, result.error_code, result.error_message.as_deref())
        };
        self.cluster.retrying(alter).await
    }

    /// Lists SCRAM users, sorted by name.
    ///
    /// # Errors
    /// Fails if no broker responds or the client is not authorized.
    pub async fn users(&self) -> Result<Vec<UserListing>, AdminError> {
        let request = message!(DescribeUserScramCredentialsRequest { users: None });
        let ask = || async {
            let response = self.cluster.ask_any(&request, cap::NEWEST).await?;
            let why = response.error_message.as_deref();
            AdminError::check("users", response.error_code, why)?;
            Ok::<_, AdminError>(response.results)
        };
        let found = self.cluster.retrying(ask).await?.into_iter();
        let users = found.map(|user| UserListing {
            name: user.user.to_string(),
            mechanisms: {
                let keys = user.credential_infos.iter();
                keys.filter_map(|keys| Mechanism::from_code(keys.mechanism))
                    .collect()
            },
        });
        let mut users: Vec<UserListing> = users.collect();
        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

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
            let rate = |key: &str| {
                let value = entry.values.iter().find(|value| &*value.key == key)?;
                Some(value.value as u64)
            };
            Quota {
                user: of(USER),
                client_id: of(CLIENT),
                produce: rate(PRODUCE),
                consume: rate(CONSUME),
            }
        });
        Ok(quotas.collect())
    }

    /// Replaces both limits of a user or client id: a limit that is `None` is removed. Use
    /// [`merge_quota`](Admin::merge_quota) to keep it.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn set_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        self.alter_quota(quota, true).await
    }

    /// Sets the limits that are `Some` in `quota` and leaves the others unchanged, like `kafka-configs --add-config`.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn merge_quota(&self, quota: &Quota) -> Result<(), AdminError> {
        self.alter_quota(quota, false).await
    }

    async fn alter_quota(&self, quota: &Quota, remove_absent: bool) -> Result<(), AdminError> {
        let named = [(USER, &quota.user), (CLIENT, &quota.client_id)];
        let entity = named.into_iter().filter_map(|(kind, name)| {
            let name = name.as_deref()?;
            Some(message!(EntityData {
                entity_type: kind.into(),
                entity_name: (name != DEFAULT).then(|| name.into()),
            }))
        });
        let limits = [(PRODUCE, quota.produce), (CONSUME, quota.consume)];
        let limits = limits
            .into_iter()
            .filter(|(_, limit)| remove_absent || limit.is_some());
        let ops = limits.map(|(key, limit)| {
            message!(OpData {
                key: key.into(),
                value: limit.unwrap_or(0) as f64,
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
