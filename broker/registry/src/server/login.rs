//! Authenticates each request with the methods of the Kafka port: a password, a bearer token or a client certificate.
//! No result is kept, so a changed password or an expired token also applies to open connections.

use crate::api::LISTENER;
use crate::error::{ErrorCode, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_base::access::{AUDIT, Principal, shortened};
use logd_base::config::start::{ClientCertificates, SaslMechanism, TlsMode};
use logd_base::login::{Admission, Failures, PasswordError, TokenError};
use logd_base::metrics;
use logd_base::tls::{Subject, subject};
use logd_network::http::Client;
use logd_network::log_rejected;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// Values of the `mechanism` label of the login metric.
const BY_PASSWORD: &str = "registry-password";
const BY_TOKEN: &str = "registry-token";
const BY_CERTIFICATE: &str = "registry-x509";

/// One per connection.
pub struct HttpAuthenticator {
    pub client: Client,
    certificate: Option<Subject>,
    /// Shared by the port's connections.
    failures: Arc<Mutex<Failures>>,
    /// The last principal, whose login is in the audit log.
    audited: Mutex<Option<Principal>>,
}

fn rejected<T>(why: &str) -> Result<T> {
    Err(ErrorCode::Unauthenticated.with(format!("Unauthorized: {why}.")))
}

impl HttpAuthenticator {
    pub fn new(client: Client, failures: Arc<Mutex<Failures>>) -> Self {
        Self {
            certificate: client.certificate.as_deref().and_then(subject),
            client,
            failures,
            audited: Mutex::default(),
        }
    }

    pub async fn authenticate(
        &self,
        admission: &Admission,
        authorization: Option<&str>,
    ) -> Result<Principal> {
        let (terms, peer) = (&admission.terms, self.client.address);
        if terms.tls == TlsMode::On && !self.client.encrypted {
            return rejected("this port requires TLS (https://)");
        }
        let certified = self
            .certified(admission)
            .inspect_err(|error| log_rejected(peer, LISTENER, &error.message))?;
        // A port without passwords and tokens ignores them, so that clients can get theirs before it is secured.
        let authorization = authorization.filter(|_| !terms.mechanisms.is_empty());
        let (mechanism, result) = match (
            authorization.map(|header| header.split_once(' ').unwrap_or_default()),
            certified,
        ) {
            (Some((scheme, secret)), _) if scheme.eq_ignore_ascii_case("basic") => (
                BY_PASSWORD,
                self.by_password(admission, secret.trim()).await,
            ),
            (Some((scheme, secret)), _) if scheme.eq_ignore_ascii_case("bearer") => (
                BY_TOKEN,
                Box::pin(self.by_token(admission, secret.trim())).await,
            ),
            (Some(_), _) => {
                return rejected("the Authorization header must have the scheme Basic or Bearer");
            }
            (None, Some(owner)) => (BY_CERTIFICATE, Ok(owner)),
            (None, None) if terms.required => return rejected("this port requires a login"),
            (None, None) => return Ok(Principal::anonymous()),
        };
        match &result {
            Ok(principal)
                if self.audited.lock().replace(principal.clone()).as_ref() != Some(principal) =>
            {
                metrics::logged_in(mechanism, true);
                tracing::info!(target: AUDIT, principal = shortened(principal.as_str()), %peer, listener = LISTENER, mechanism, "logged in");
            }
            Err(error) if error.is(ErrorCode::Unauthenticated) => {
                metrics::logged_in(mechanism, false);
                log_rejected(peer, LISTENER, &error.message);
                let delay =
                    self.failures
                        .lock()
                        .note(peer.ip(), admission.failure_delay, Instant::now());
                tokio::time::sleep(delay).await;
            }
            _ => {}
        }
        result
    }

    fn certified(&self, admission: &Admission) -> Result<Option<Principal>> {
        match (admission.terms.client_certificates, &self.certificate) {
            (ClientCertificates::Required, None) => {
                rejected("this port requires a client certificate")
            }
            (ClientCertificates::None, _) | (_, None) => Ok(None),
            (_, Some(subject)) => match admission
                .certificate_rules
                .principal(&subject.name, &subject.legacy_name)
            {
                None => rejected("no rule of auth.certificate_rules fits the client's certificate"),
                owner => Ok(owner),
            },
        }
    }

    fn require_private_connection(&self, admission: &Admission) -> Result<()> {
        let is_local = self.client.address.ip().to_canonical().is_loopback();
        match self.client.encrypted || is_local || admission.terms.cleartext_without_tls {
            true => Ok(()),
            false => rejected("passwords and tokens need TLS (https://)"),
        }
    }

    async fn by_password(&self, admission: &Admission, encoded: &str) -> Result<Principal> {
        self.require_private_connection(admission)?;
        let mechanisms = admission.terms.password_mechanisms();
        if mechanisms.is_empty() {
            return rejected("this cluster has no logins with a password");
        }
        let decoded = BASE64
            .decode(encoded)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let Some((user, password)) = decoded.as_deref().and_then(|text| text.split_once(':'))
        else {
            return rejected("the credentials are not USER:PASSWORD in UTF-8 and base64");
        };
        let (passwords, peer) = (&admission.verifiers.passwords, self.client.address.ip());
        match passwords
            .verify(
                &admission.users,
                user,
                password.as_bytes(),
                &mechanisms,
                peer,
            )
            .await
        {
            Ok(_) => Ok(Principal::user(user)),
            Err(error @ PasswordError::Wrong) => {
                rejected(&format!("{:?} did not log in: {error}", shortened(user)))
            }
            Err(error @ PasswordError::Overloaded) => {
                Err(ErrorCode::Unavailable.with(error.to_string()))
            }
        }
    }

    async fn by_token(&self, admission: &Admission, token: &str) -> Result<Principal> {
        self.require_private_connection(admission)?;
        let is_enabled = admission
            .terms
            .mechanisms
            .contains(&SaslMechanism::OAuthBearer);
        let Some(tokens) = admission.verifiers.tokens.as_ref().filter(|_| is_enabled) else {
            return rejected("this cluster has no logins with a token");
        };
        match tokens.verify(token).await {
            Ok(token) => Ok(Principal::user(&token.subject)),
            Err(error @ TokenError::KeysUnavailable(_)) => {
                Err(ErrorCode::Unavailable.with(error.to_string()))
            }
            Err(error) => rejected(&error.to_string()),
        }
    }
}
