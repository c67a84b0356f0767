//! Manages the SCRAM credentials of users.
//!
//! A password never leaves this process. The salted password that is sent instead is enough to log
//! in to the broker that receives it, so it is sent only over the caller's connection, and never
//! logged.

use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use logd_proto::message;
use logd_proto::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use logd_proto::messages::describe_user_scram_credentials_request::UserName;
use logd_proto::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use logd_proto::scram::{Mechanism, SaltedPassword};

use super::Admin;
use crate::cluster::max_version;
use crate::error::{AdminError, RequestError};
use crate::tls;

/// The SCRAM iteration count.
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

fn salt() -> Result<[u8; SALT_BYTES], RequestError> {
    let mut salt = [0; SALT_BYTES];
    let filled = tls::crypto_provider().secure_random.fill(&mut salt);
    filled.map_err(|_| RequestError::Connect {
        addr: "the random number generator".into(),
        source: Arc::new(io::Error::other("it is unavailable")),
    })?;
    Ok(salt)
}

impl Admin {
    /// Creates a user or changes its password, for every SCRAM mechanism that this client supports.
    ///
    /// # Errors
    /// Returns the broker's error code and message.
    pub async fn upsert_user(&self, name: &str, password: &[u8]) -> Result<(), AdminError> {
        // A request may contain only one change for each user.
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
        let requested = vec![message!(UserName { name: name.into() })];
        let mut known = self.describe_users(requested).await?;
        let known = known.pop().filter(|user| !user.mechanisms.is_empty());
        // For an unknown user, one deletion is still sent, so that the broker reports the error.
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
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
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
    pub async fn list_users(&self) -> Result<Vec<UserListing>, AdminError> {
        // All users. Kafka 3.9 never answers a request with a null list if it denies access.
        self.describe_users(Vec::new()).await
    }

    /// A requested user who does not exist is listed without mechanisms.
    async fn describe_users(&self, names: Vec<UserName>) -> Result<Vec<UserListing>, AdminError> {
        let request = message!(DescribeUserScramCredentialsRequest { users: Some(names) });
        let attempt = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            let error_message = response.error_message.as_deref();
            AdminError::check("users", response.error_code, error_message)?;
            Ok::<_, AdminError>(response.results)
        };
        let found = self.cluster.retrying(attempt).await?.into_iter();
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
}
