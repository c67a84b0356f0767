//! Verifies the secrets of PLAIN and OAUTHBEARER, which may have to wait for a thread or for signing keys.

use super::error::Rejection;
use super::gssapi::GssapiAcceptor;
use super::messages::Credentials;
use super::oauth::{TokenError, TokenVerifier};
use super::passwords::{PasswordError, PasswordVerifier};
use crate::access::{Users, shortened};
use logd_proto::scram::Mechanism;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// One for each kind of secret.
#[derive(Debug, Clone, Default)]
pub struct Verifiers {
    pub passwords: Arc<PasswordVerifier>,
    /// `None` without `oauth.jwks`.
    pub tokens: Option<Arc<TokenVerifier>>,
    /// `None` without `kerberos.keytab_file`.
    pub kerberos: Option<Arc<dyn GssapiAcceptor>>,
}

pub(super) enum Verdict {
    Accepted {
        user: String,
        /// How long the credentials stay valid, if they expire.
        lifetime: Option<Duration>,
    },
    Rejected(Rejection),
    Unavailable(String),
}

impl Verifiers {
    pub(super) async fn verify(
        &self,
        credentials: &Credentials,
        users: &Arc<Users>,
        mechanisms: &[Mechanism],
        peer: IpAddr,
    ) -> Verdict {
        match (credentials, &self.tokens) {
            (Credentials::Password { user, password }, _) => {
                let passwords = &self.passwords;
                let checked = passwords.verify(users, user, password, mechanisms, peer);
                match checked.await {
                    Ok(_) => Verdict::Accepted {
                        user: user.clone(),
                        lifetime: None,
                    },
                    Err(PasswordError::Wrong) => Verdict::Rejected(Rejection::Password {
                        user: shortened(user).to_owned(),
                    }),
                    Err(error) => Verdict::Unavailable(error.to_string()),
                }
            }
            (Credentials::Token(token), Some(tokens)) => match tokens.verify(token).await {
                Ok(token) => Verdict::Accepted {
                    user: token.subject,
                    lifetime: Some(token.expires_in),
                },
                Err(error @ TokenError::KeysUnavailable(_)) => {
                    Verdict::Unavailable(error.to_string())
                }
                Err(error) => Verdict::Rejected(Rejection::Token(error)),
            },
            (Credentials::Token(_), None) => Verdict::Unavailable("oauth.jwks is not set".into()),
        }
    }
}
