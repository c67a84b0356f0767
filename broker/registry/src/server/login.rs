//! Authenticates each request with the methods of the Kafka port: a password, a bearer token or a client certificate.
//! No result is kept, so a changed password or an expired token also applies to open connections.

use crate::api::LISTENER;
use crate::error::{ErrorCode, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_base::access::{Principal, shortened};
use logd_base::config::start::SaslMechanism;
use logd_base::login::{
    Access, Admission, ConnectionFacts, LoginAttempt, LoginService, PasswordError, PortKind,
    TokenError,
};
use logd_network::http::Client;
use logd_network::log_rejected;
use parking_lot::Mutex;

const PORT: PortKind = PortKind::SchemaRegistry;

/// Values of the `mechanism` label of the login metric.
const BY_PASSWORD: &str = "registry-password";
const BY_TOKEN: &str = "registry-token";
const BY_CERTIFICATE: &str = "registry-x509";

/// One per connection.
pub struct HttpAuthenticator {
    pub client: Client,
    facts: ConnectionFacts,
    /// The last principal, whose login is in the audit log.
    audited: Mutex<Option<Principal>>,
}

fn rejected<T>(why: &str) -> Result<T> {
    Err(ErrorCode::Unauthenticated.with(format!("Unauthorized: {why}.")))
}

impl HttpAuthenticator {
    pub fn new(client: Client, logins: &LoginService) -> Self {
        Self {
            facts: logins.connection_facts(
                client.address.ip(),
                client.encrypted,
                client.certificate.as_deref(),
            ),
            client,
            audited: Mutex::default(),
        }
    }

    pub async fn authenticate(
        &self,
        admission: &Admission,
        authorization: Option<&str>,
    ) -> Result<Principal> {
        let (terms, peer) = (&admission.terms, self.client.address);
        let access = match PORT.decide(terms, &self.facts) {
            Ok(access) => access,
            Err(refusal) => {
                log_rejected(peer, LISTENER, &refusal.to_string());
                return rejected(&refusal.for_http());
            }
        };
        // A port without passwords and tokens ignores them, so that clients can get theirs before it is secured.
        let authorization = authorization.filter(|_| !terms.mechanisms.is_empty());
        let (mechanism, result) = match (
            authorization.map(|header| header.split_once(' ').unwrap_or_default()),
            access,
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
            (None, Access::Certified(owner)) => (BY_CERTIFICATE, Ok(owner)),
            (None, Access::CredentialsRequired) => return rejected("this port requires a login"),
            (None, Access::Anonymous) => return Ok(Principal::anonymous()),
        };
        let attempt = LoginAttempt {
            port: PORT,
            listener: LISTENER,
            peer,
            mechanism,
        };
        let logins = &admission.logins;
        match &result {
            Ok(principal) => {
                if self.audited.lock().replace(principal.clone()).as_ref() != Some(principal) {
                    logins.succeeded(attempt, principal);
                }
            }
            Err(error) if error.is(ErrorCode::Unauthenticated) => {
                logins
                    .rejected(attempt, &error.message, admission.failure_delay)
                    .await;
            }
            Err(_) => logins.unavailable(attempt),
        }
        result
    }

    fn require_private_connection(&self, admission: &Admission) -> Result<()> {
        match PORT.accepts_secrets(&admission.terms, &self.facts) {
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
        let (credentials, peer) = ((user, password.as_bytes()), self.client.address.ip());
        match admission
            .logins
            .verify_password(&admission.users, credentials, &mechanisms, peer)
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
        let Some(tokens) = admission.logins.tokens().filter(|_| is_enabled) else {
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
