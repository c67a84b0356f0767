//! Who this client is: a name and a password, which SCRAM proves without sending it.
//!
//! Promise: the password is in no log, no error and no `Debug`. The broker proves too that it knows the user. A session
//! that ends is renewed on its connection, and what is on its way meanwhile is answered.
//!
//! Not here: what is said and computed, which both sides share ([`logd_proto::scram`]); certificates ([`crate::Tls`]).

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use logd_proto::messages::{
    KafkaRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use logd_proto::scram::{self, Mechanism, ScramError};
use logd_proto::{ErrorCode, message};

use crate::error::{LoginError, RequestError};
use crate::link::Link;
use crate::tls;

/// From here on SaslAuthenticate travels in frames of its own.
const HANDSHAKE_VERSION: i16 = 1;

/// From here on a broker says how long a login counts.
const AUTHENTICATE_VERSION: i16 = 1;

/// Brokers refuse to be asked again sooner.
const RENEWED_AFTER_MIN: Duration = Duration::from_millis(1100);

/// A user name and password for SASL/SCRAM authentication. Cheap to clone.
///
/// ```no_run
/// use logd_client::{Client, Login, Tls};
///
/// # async fn connected() -> Result<(), Box<dyn std::error::Error>> {
/// let password = std::fs::read_to_string("/run/secrets/shop")?;
/// let login = Login::new("shop", password.trim_end());
/// let client = Client::builder(["kafka-1:9092"]).tls(Tls::read("ca.crt")?).login(login);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Login {
    user: Arc<str>,
    password: Arc<[u8]>,
    chosen: Option<Mechanism>,
    /// What the last broker that let us in had offered.
    agreed: Arc<OnceLock<Mechanism>>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .field("mechanism", &self.chosen)
            .finish_non_exhaustive()
    }
}

impl Login {
    /// Creates credentials. Both values are used byte for byte, so trim the trailing newline from a password that
    /// was read from a file.
    pub fn new(user: &str, password: impl AsRef<[u8]>) -> Login {
        Login {
            user: user.into(),
            password: password.as_ref().into(),
            chosen: None,
            agreed: Arc::default(),
        }
    }

    /// Uses only this mechanism (`sasl.mechanism`). The default is the strongest that the broker offers.
    #[must_use]
    pub fn mechanism(mut self, mechanism: Mechanism) -> Login {
        self.chosen = Some(mechanism);
        self
    }

    pub(crate) fn user_and_password(&self) -> (&str, &[u8]) {
        (&self.user, &self.password)
    }

    pub(crate) fn mechanism_first(&self) -> Mechanism {
        let agreed = self.agreed.get().copied();
        self.chosen.or(agreed).unwrap_or(Mechanism::Sha512)
    }

    /// The best of those that a broker offers instead, unless the caller wants no other.
    pub(crate) fn mechanism_among(&self, offered: &[String]) -> Option<Mechanism> {
        let mut known = Mechanism::ALL.into_iter();
        let best = known.find(|known| offered.iter().any(|name| name == known.name()));
        best.filter(|_| self.chosen.is_none())
    }
}

/// A login on one connection.
pub(crate) struct Session {
    pub link: Arc<Link>,
    pub login: Login,
    pub mechanism: Mechanism,
    /// For each of its questions.
    pub timeout: Duration,
}

impl Session {
    /// Logs in on a new connection, and returns how long that counts if it ends.
    pub(crate) async fn begin(
        &self,
        announced: &HashMap<i16, RangeInclusive<i16>>,
    ) -> Result<Option<Duration>, RequestError> {
        let speaks = |api: i16, version: i16| {
            let range = announced.get(&api);
            range.is_some_and(|range| range.contains(&version))
        };
        if !speaks(SaslHandshakeRequest::API_KEY.value(), HANDSHAKE_VERSION)
            || !speaks(
                SaslAuthenticateRequest::API_KEY.value(),
                AUTHENTICATE_VERSION,
            )
        {
            return Err(self.failed(LoginError::NotWanted));
        }
        let lifetime = self.prove().await?;
        // Another connection may have been first, with the same.
        self.login.agreed.set(self.mechanism).ok();
        tracing::debug!(addr = %self.link.addr, user = %self.login.user, ?lifetime, "logged in");
        Ok(lifetime)
    }

    /// Logs in again whenever most of the session is over.
    pub(crate) async fn renew(self, mut lifetime: Duration) {
        loop {
            tokio::time::sleep(lifetime.mul_f64(0.85).max(RENEWED_AFTER_MIN)).await;
            let _alone = self.link.alone().await;
            match self.prove().await {
                Ok(Some(next)) => lifetime = next,
                Ok(None) => return,
                Err(error) => {
                    tracing::warn!(addr = %self.link.addr, %error, "SASL re-authentication failed");
                    // Whoever waits may ask again on a new connection, and learn there whether it is for good.
                    return self.link.close(&error.to_string());
                }
            }
        }
    }

    /// Everything that both sides say. Nobody else may ask meanwhile.
    async fn prove(&self) -> Result<Option<Duration>, RequestError> {
        let wanted = self.mechanism.name();
        let request = message!(SaslHandshakeRequest {
            mechanism: wanted.into()
        });
        let link = &self.link;
        let told = link.ask_alone(&request, HANDSHAKE_VERSION, self.timeout);
        let told = told.await?;
        let offered = told.mechanisms.iter().map(|name| name.to_string());
        match ErrorCode::from_code(told.error_code) {
            ErrorCode::None => {}
            ErrorCode::UnsupportedSaslMechanism => {
                let offered = offered.collect();
                return Err(self.failed(LoginError::NotOffered { wanted, offered }));
            }
            ErrorCode::IllegalSaslState => return Err(self.failed(LoginError::NotWanted)),
            code => return Err(self.refused("SaslHandshake", code)),
        }
        let Some(nonce) = nonce() else {
            return Err(self.failed(LoginError::Here(
                "the random number generator is unavailable",
            )));
        };
        let Login { user, password, .. } = &self.login;
        let (begun, first) = scram::Login::new(self.mechanism, user, password, &nonce);
        let challenge = self.say(first).await?.auth_bytes;
        // Thousands of rounds: other tasks go on meanwhile.
        let proving = tokio::task::spawn_blocking(move || begun.prove(&challenge));
        let Ok(proof) = proving.await else {
            return Err(self.failed(LoginError::Here("the runtime is shutting down")));
        };
        let (proven, proof) = proof.map_err(|error| self.refuted(error))?;
        let answer = self.say(proof).await?;
        let checked = proven.check(&answer.auth_bytes);
        checked.map_err(|error| self.refuted(error))?;
        let lifetime = u64::try_from(answer.session_lifetime_ms).unwrap_or(0);
        Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)))
    }

    async fn say(&self, token: String) -> Result<SaslAuthenticateResponse, RequestError> {
        let request = message!(SaslAuthenticateRequest {
            auth_bytes: Bytes::from(token)
        });
        let link = &self.link;
        let told = link.ask_alone(&request, AUTHENTICATE_VERSION, self.timeout);
        let told = told.await?;
        match ErrorCode::from_code(told.error_code) {
            ErrorCode::None => Ok(told),
            ErrorCode::SaslAuthenticationFailed => {
                Err(self.wrong(told.error_message.map(|said| said.to_string())))
            }
            code => Err(self.refused("SaslAuthenticate", code)),
        }
    }

    fn refuted(&self, error: ScramError) -> RequestError {
        match error {
            ScramError::Refused(said) => self.wrong(Some(said)),
            error => self.failed(LoginError::Scram(error)),
        }
    }

    fn wrong(&self, message: Option<String>) -> RequestError {
        self.failed(LoginError::Refused {
            user: self.login.user.to_string(),
            mechanism: self.mechanism.name(),
            message: message.filter(|said| !said.is_empty()),
        })
    }

    fn failed(&self, source: LoginError) -> RequestError {
        let addr = Arc::clone(&self.link.addr);
        RequestError::Login { addr, source }
    }

    fn refused(&self, api: &'static str, code: ErrorCode) -> RequestError {
        let addr = Arc::clone(&self.link.addr);
        RequestError::Refused { addr, api, code }
    }
}

/// A random string that is never repeated.
pub(crate) fn nonce() -> Option<String> {
    let mut random = [0; 24];
    let drawn = tls::cryptography().secure_random.fill(&mut random);
    drawn.ok()?;
    Some(random.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_not_shown() {
        let login = Login::new("ann", "secret");
        let shown = format!("{login:?}");
        assert!(shown.contains("ann") && !shown.contains("secret") && !shown.contains("115"));
    }

    #[test]
    fn the_best_that_is_offered_is_taken_unless_one_was_chosen() {
        let offered = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(str::to_owned);
        let login = Login::new("ann", "secret");
        assert_eq!(login.mechanism_first(), Mechanism::Sha512);
        assert_eq!(login.mechanism_among(&offered), Some(Mechanism::Sha512));
        assert_eq!(
            login.mechanism_among(&offered[..2]),
            Some(Mechanism::Sha256)
        );
        assert_eq!(login.mechanism_among(&offered[..1]), None);
        let login = login.mechanism(Mechanism::Sha256);
        assert_eq!(login.mechanism_first(), Mechanism::Sha256);
        assert_eq!(login.mechanism_among(&offered), None);
    }

    #[test]
    fn no_two_nonces_are_the_same() {
        assert_ne!(nonce().unwrap(), nonce().unwrap());
    }
}
