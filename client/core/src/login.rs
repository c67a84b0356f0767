//! SASL authentication: SCRAM, PLAIN and OAUTHBEARER.
//!
//! No password or token appears in a log, an error or `Debug` output, and none is sent unencrypted
//! unless the caller allows it. A session that expires is renewed on its connection, and requests
//! in flight are answered meanwhile. SCRAM's messages are in [`logd_proto::scram`].

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, maybe_done};
use logd_proto::messages::{
    KafkaRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use logd_proto::scram::{self, Mechanism, ScramError};
use logd_proto::{ErrorCode, message};
use tokio::time::Instant;

use crate::error::{LoginError, RequestError};
use crate::link::Link;
use crate::tls;

const LOG_TARGET: &str = "logd_client::login";

/// From this version on, SASL messages are sent in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;

/// From this version on, the response has the session lifetime.
const AUTHENTICATE_VERSION: i16 = 1;

/// Brokers reject an earlier re-authentication.
const REAUTHENTICATION_DELAY_MIN: Duration = Duration::from_millis(1100);

/// The delay between calls of a failing token provider, while the session lasts.
const TOKEN_RETRY_DELAY: Duration = Duration::from_secs(1);

type AnyError = Box<dyn std::error::Error + Send + Sync>;
type TokenProvider = dyn Fn() -> BoxFuture<'static, Result<String, AnyError>> + Send + Sync;

#[derive(Clone)]
enum Method {
    Scram,
    Plain,
    // The client only calls the provider, so a panic in it leaves none of the client's state broken.
    OAuthBearer(Arc<AssertUnwindSafe<Box<TokenProvider>>>),
}

/// Credentials for SASL authentication: a password for SCRAM or PLAIN, or a token for OAUTHBEARER. Cheap to clone.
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
    method: Method,
    /// Both are empty for OAUTHBEARER.
    user: Arc<str>,
    password: Arc<[u8]>,
    cleartext_without_tls: bool,
    chosen: Option<Mechanism>,
    /// The SCRAM mechanism of the first successful login, which later connections try first.
    negotiated: Arc<OnceLock<Mechanism>>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .field("mechanism", &self.mechanism_name(self.initial_mechanism()))
            .finish_non_exhaustive()
    }
}

impl Login {
    /// Creates SCRAM credentials. Both values are used byte for byte, so trim the trailing newline from a password that
    /// was read from a file.
    pub fn new(user: &str, password: impl AsRef<[u8]>) -> Login {
        Login {
            method: Method::Scram,
            user: user.into(),
            password: password.as_ref().into(),
            cleartext_without_tls: false,
            chosen: None,
            negotiated: Arc::default(),
        }
    }

    /// Creates credentials for PLAIN, which sends the password itself.
    pub fn plain(user: &str, password: impl AsRef<[u8]>) -> Login {
        Login {
            method: Method::Plain,
            ..Login::new(user, password)
        }
    }

    /// Uses OAUTHBEARER with a fixed token. The client stops working when the token expires.
    pub fn token(token: &str) -> Login {
        let token = token.to_owned();
        Login::token_provider(move || std::future::ready(Ok::<_, AnyError>(token.clone())))
    }

    /// Uses OAUTHBEARER, and calls `provider` for each new connection and each re-authentication. A provider that
    /// asks a server should cache its token for a part of the token's lifetime.
    ///
    /// A call may take up to the request timeout. An error becomes the retriable [`LoginError::TokenUnavailable`],
    /// unless it is itself a [`LoginError`], such as [`LoginError::TokenDenied`].
    ///
    /// ```
    /// let login = logd_client::Login::token_provider(|| async { std::fs::read_to_string("/run/secrets/token") });
    /// ```
    pub fn token_provider<F, E>(provider: impl Fn() -> F + Send + Sync + 'static) -> Login
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let provider: Box<TokenProvider> = Box::new(move || {
            let token = provider();
            Box::pin(async move { token.await.map_err(Into::into) })
        });
        Login {
            method: Method::OAuthBearer(Arc::new(AssertUnwindSafe(provider))),
            ..Login::new("", "")
        }
    }

    /// Uses only this SCRAM mechanism (`sasl.mechanism`). The default is the strongest that the broker offers. Has no
    /// effect on PLAIN and OAUTHBEARER.
    #[must_use]
    pub fn mechanism(mut self, mechanism: Mechanism) -> Login {
        self.chosen = Some(mechanism);
        self
    }

    /// Allows PLAIN and OAUTHBEARER without TLS (`security.protocol=SASL_PLAINTEXT`), where anyone on the network can
    /// read the secret. The default is to fail with [`LoginError::TlsRequired`].
    #[must_use]
    pub fn cleartext_without_tls(mut self, allow: bool) -> Login {
        self.cleartext_without_tls = allow;
        self
    }

    /// For an HTTP port of the same cluster: the user name with the password, or no name with a bearer token.
    #[doc(hidden)]
    pub async fn http_credentials(
        &self,
        timeout: Duration,
    ) -> Result<(Option<&str>, Vec<u8>), LoginError> {
        match &self.method {
            Method::Scram | Method::Plain => Ok((Some(&*self.user), self.password.to_vec())),
            Method::OAuthBearer(provider) => {
                Ok((None, next_token(&*provider.0, timeout).await?.into_bytes()))
            }
        }
    }

    pub(crate) fn is_token(&self) -> bool {
        matches!(self.method, Method::OAuthBearer(_))
    }

    pub(crate) fn user_and_password(&self) -> (&str, &[u8]) {
        (&self.user, &self.password)
    }

    /// `scram`: the mechanism to use if this is a SCRAM login.
    fn mechanism_name(&self, scram: Mechanism) -> &'static str {
        match self.method {
            Method::Scram => scram.name(),
            Method::Plain => "PLAIN",
            Method::OAuthBearer(_) => "OAUTHBEARER",
        }
    }

    /// The client's only message for PLAIN and OAUTHBEARER, and `None` for SCRAM.
    pub(crate) async fn cleartext_message(
        &self,
        encrypted: bool,
        timeout: Duration,
    ) -> Result<Option<Bytes>, LoginError> {
        let message = match &self.method {
            Method::Scram => return Ok(None),
            _ if !encrypted && !self.cleartext_without_tls => {
                let mechanism = self.mechanism_name(self.initial_mechanism());
                return Err(LoginError::TlsRequired { mechanism });
            }
            Method::Plain => [b"\0", self.user.as_bytes(), b"\0", &self.password].concat(),
            Method::OAuthBearer(provider) => {
                let token = next_token(&*provider.0, timeout).await?;
                format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
            }
        };
        Ok(Some(message.into()))
    }

    pub(crate) fn initial_mechanism(&self) -> Mechanism {
        let negotiated = self.negotiated.get().copied();
        self.chosen.or(negotiated).unwrap_or(Mechanism::Sha512)
    }

    /// The strongest SCRAM mechanism that a broker offers, unless the caller has chosen one.
    pub(crate) fn select_mechanism(&self, offered: &[String]) -> Option<Mechanism> {
        let mut known = Mechanism::ALL.into_iter();
        let best = known.find(|known| offered.iter().any(|name| name == known.name()));
        best.filter(|_| matches!(self.method, Method::Scram) && self.chosen.is_none())
    }
}

async fn next_token(provider: &TokenProvider, timeout: Duration) -> Result<String, LoginError> {
    let token = tokio::time::timeout(timeout, provider()).await;
    let token = token.unwrap_or_else(|_| Err(format!("no response within {timeout:?}").into()));
    let token = token.map_err(|error| match error.downcast::<LoginError>() {
        Ok(error) => *error,
        Err(error) => LoginError::TokenUnavailable(error.to_string()),
    })?;
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(LoginError::Local(
            "the token is empty, or contains spaces or other characters that no token has",
        ));
    }
    Ok(token.to_owned())
}

/// The SASL session of one connection.
pub(crate) struct SaslSession {
    pub link: Arc<Link>,
    pub login: Login,
    /// Used if the login is for SCRAM.
    pub mechanism: Mechanism,
    pub encrypted: bool,
    /// The timeout of each SASL request.
    pub timeout: Duration,
}

impl SaslSession {
    /// Authenticates a new connection, and returns the session's lifetime if it is limited.
    pub(crate) async fn start(
        &self,
        announced: &HashMap<i16, RangeInclusive<i16>>,
        cleartext: Option<Bytes>,
    ) -> Result<Option<Duration>, RequestError> {
        let supports = |api: i16, version: i16| {
            let range = announced.get(&api);
            range.is_some_and(|range| range.contains(&version))
        };
        if !supports(SaslHandshakeRequest::API_KEY.value(), HANDSHAKE_VERSION)
            || !supports(
                SaslAuthenticateRequest::API_KEY.value(),
                AUTHENTICATE_VERSION,
            )
        {
            return Err(self.login_error(LoginError::SaslNotEnabled));
        }
        let lifetime = self.authenticate(cleartext).await?;
        // Another connection may have stored the mechanism already.
        self.login.negotiated.set(self.mechanism).ok();
        tracing::debug!(target: LOG_TARGET, addr = %self.link.addr, user = %self.login.user, ?lifetime, "logged in");
        Ok(lifetime)
    }

    /// Re-authenticates whenever most of the session has passed.
    pub(crate) async fn reauthenticate_periodically(self, mut lifetime: Duration) {
        loop {
            let begun = Instant::now();
            tokio::time::sleep(lifetime.mul_f64(0.85).max(REAUTHENTICATION_DELAY_MIN)).await;
            // Requests go on while the token provider is asked, but not past the end of the session.
            let remaining = lifetime.saturating_sub(begun.elapsed()).mul_f64(0.8);
            let mut message = pin!(maybe_done(self.next_message(remaining)));
            tokio::time::timeout(remaining, &mut message).await.ok();
            let _exclusive = self.link.lock_exclusive().await;
            message.as_mut().await;
            let renewed = match message.take_output().transpose() {
                Ok(message) => self.authenticate(message.flatten()).await,
                Err(error) => Err(self.login_error(error)),
            };
            match renewed {
                Ok(Some(next)) => lifetime = next,
                Ok(None) => return,
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, addr = %self.link.addr, %error, "SASL re-authentication failed");
                    // Waiting callers retry on a new connection, and learn there whether the
                    // failure is permanent.
                    return self.link.close(&error.to_string());
                }
            }
        }
    }

    /// Retries a token provider that fails, for up to `retry_for`.
    async fn next_message(&self, retry_for: Duration) -> Result<Option<Bytes>, LoginError> {
        let begun = Instant::now();
        loop {
            match self
                .login
                .cleartext_message(self.encrypted, self.timeout)
                .await
            {
                Err(LoginError::TokenUnavailable(error)) if begun.elapsed() < retry_for => {
                    tracing::debug!(target: LOG_TARGET, addr = %self.link.addr, error, "no token yet for re-authentication");
                    tokio::time::sleep(TOKEN_RETRY_DELAY).await;
                }
                message => return message,
            }
        }
    }

    /// Runs the whole exchange, and returns the session's lifetime. No other request may be sent
    /// meanwhile.
    async fn authenticate(
        &self,
        cleartext: Option<Bytes>,
    ) -> Result<Option<Duration>, RequestError> {
        self.handshake().await?;
        let response = match cleartext {
            Some(message) => self.send_cleartext(message).await?,
            None => self.scram().await?,
        };
        let lifetime = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
        Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)))
    }

    async fn send_cleartext(
        &self,
        message: Bytes,
    ) -> Result<SaslAuthenticateResponse, RequestError> {
        let response = self.send_authenticate(message).await?;
        if !self.login.is_token() || response.auth_bytes.is_empty() {
            return Ok(response);
        }
        // The broker has sent an error document, and expects this acknowledgement before it fails (RFC 7628).
        self.send_authenticate(Bytes::from_static(b"\x01"))
            .await
            .ok();
        let document = String::from_utf8_lossy(&response.auth_bytes);
        Err(self.credentials_rejected(Some(document.into_owned())))
    }

    async fn handshake(&self) -> Result<(), RequestError> {
        let requested = self.login.mechanism_name(self.mechanism);
        let request = message!(SaslHandshakeRequest {
            mechanism: requested.into()
        });
        let link = &self.link;
        let response = link.call_exclusive(&request, HANDSHAKE_VERSION, self.timeout);
        let response = response.await?;
        let offered = response.mechanisms.iter().map(|name| name.to_string());
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(()),
            ErrorCode::UnsupportedSaslMechanism => {
                let offered = offered.collect();
                Err(self.login_error(LoginError::NotOffered { requested, offered }))
            }
            ErrorCode::IllegalSaslState => Err(self.login_error(LoginError::SaslNotEnabled)),
            code => Err(self.broker_error("SaslHandshake", code)),
        }
    }

    async fn scram(&self) -> Result<SaslAuthenticateResponse, RequestError> {
        let Some(nonce) = nonce() else {
            return Err(self.login_error(LoginError::Local(
                "the random number generator is unavailable",
            )));
        };
        let Login { user, password, .. } = &self.login;
        let (begun, first) = scram::Login::new(self.mechanism, user, password, &nonce);
        let challenge = self.send_authenticate(first).await?.auth_bytes;
        // Hashing takes thousands of iterations, so it runs on the blocking pool.
        let proving = tokio::task::spawn_blocking(move || begun.prove(&challenge));
        let Ok(proof) = proving.await else {
            return Err(self.login_error(LoginError::Local("the runtime is shutting down")));
        };
        let (proven, proof) = proof.map_err(|error| self.scram_error(error))?;
        let response = self.send_authenticate(proof).await?;
        let checked = proven.check(&response.auth_bytes);
        checked.map_err(|error| self.scram_error(error))?;
        Ok(response)
    }

    async fn send_authenticate(
        &self,
        message: impl Into<Bytes>,
    ) -> Result<SaslAuthenticateResponse, RequestError> {
        let request = message!(SaslAuthenticateRequest {
            auth_bytes: message.into()
        });
        let link = &self.link;
        let response = link.call_exclusive(&request, AUTHENTICATE_VERSION, self.timeout);
        let response = response.await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(response),
            ErrorCode::SaslAuthenticationFailed => {
                Err(self.credentials_rejected(response.error_message.map(|text| text.to_string())))
            }
            code => Err(self.broker_error("SaslAuthenticate", code)),
        }
    }

    fn scram_error(&self, error: ScramError) -> RequestError {
        match error {
            ScramError::Refused(text) => self.credentials_rejected(Some(text)),
            error => self.login_error(LoginError::Scram(error)),
        }
    }

    fn credentials_rejected(&self, message: Option<String>) -> RequestError {
        if self.login.is_token() {
            return self.login_error(LoginError::TokenRejected(message.unwrap_or_default()));
        }
        self.login_error(LoginError::Refused {
            user: self.login.user.to_string(),
            mechanism: self.login.mechanism_name(self.mechanism),
            message: message.filter(|text| !text.is_empty()),
        })
    }

    fn login_error(&self, source: LoginError) -> RequestError {
        let addr = Arc::clone(&self.link.addr);
        RequestError::Login { addr, source }
    }

    fn broker_error(&self, api: &'static str, code: ErrorCode) -> RequestError {
        let addr = Arc::clone(&self.link.addr);
        RequestError::Refused { addr, api, code }
    }
}

/// A random string that is never repeated.
pub(crate) fn nonce() -> Option<String> {
    let mut random = [0; 24];
    let filled = tls::crypto_provider().secure_random.fill(&mut random);
    filled.ok()?;
    Some(hex::encode(random))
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
    fn a_token_is_not_shown() {
        let shown = format!("{:?}", Login::token("secret"));
        assert!(shown.contains("OAUTHBEARER") && !shown.contains("secret"));
    }

    #[test]
    fn the_best_that_is_offered_is_taken_unless_one_was_chosen() {
        let offered = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(str::to_owned);
        let login = Login::new("ann", "secret");
        assert_eq!(login.initial_mechanism(), Mechanism::Sha512);
        assert_eq!(login.select_mechanism(&offered), Some(Mechanism::Sha512));
        assert_eq!(
            login.select_mechanism(&offered[..2]),
            Some(Mechanism::Sha256)
        );
        assert_eq!(login.select_mechanism(&offered[..1]), None);
        let login = login.mechanism(Mechanism::Sha256);
        assert_eq!(login.initial_mechanism(), Mechanism::Sha256);
        assert_eq!(login.select_mechanism(&offered), None);
    }

    #[test]
    fn no_two_nonces_are_the_same() {
        assert_ne!(nonce().unwrap(), nonce().unwrap());
    }
}
