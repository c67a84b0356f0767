//! The SASL state machine of one connection, as Kafka's brokers have it.
//!
//! A client may send ApiVersions first. It then names a mechanism in SaslHandshake, and the mechanism's messages follow in
//! SaslAuthenticate requests, or raw after handshake version 0. Where authentication is optional, any other request
//! starts a session without it.

use super::admission::Admission;
use super::decision::{CertificateOwner, ConnectionFacts, PortKind};
use super::error::{AuthError, GSSAPI_LOGIN_DEADLINE, LOGIN_DEADLINE, Rejection};
use super::gssapi::{GssapiExchange, GssapiStep};
use super::messages::{self, ClientMessage};
use super::reply::{Attempt, Reply, SaslFraming};
use super::service::LoginAttempt;
use super::verifiers::Verdict;
use crate::access::{Principal, shortened};
use crate::config::start::{ClientCertificates, SaslMechanism};
use bytes::Bytes;
use logd_proto::api::served::{ApiKey, Request, RequestHeader, split_request};
use logd_proto::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use logd_proto::scram::{Challenge, ClientFirst, Mechanism, ScramError};
use logd_proto::{ErrorCode, message};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A client may not re-authenticate more often than this.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A token that is about to expire still gives a session this long, so that clients do not re-authenticate in a loop.
const TOKEN_SESSION_MIN: Duration = Duration::from_secs(5);

/// The first byte of a GSSAPI token, with which no API key begins.
const GSSAPI_TOKEN_TAG: u8 = 0x60;

/// What the connection does with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disposition {
    Serve,
    /// Pass it to [`Authenticator::authenticate`].
    Authenticate,
    Close(AuthError),
}

#[derive(Debug, Clone)]
struct Session {
    principal: Principal,
    /// The user name and mechanism. `None` for a client that did not use SASL.
    login: Option<(String, SaslMechanism)>,
    since: Instant,
    until: Option<Instant>,
}

#[derive(Debug)]
enum State {
    Initial,
    Authenticating(Exchange, Step),
    Established(Session),
}

/// A SASL exchange that a handshake has begun.
#[derive(Debug, Clone)]
struct Exchange {
    mechanism: SaslMechanism,
    /// Messages come without requests around them.
    raw: bool,
    /// The session that is being re-authenticated.
    previous: Option<Session>,
}

/// The client message that an exchange expects next.
#[derive(Debug)]
enum Step {
    First,
    ScramFinal {
        user: String,
        challenge: Box<Challenge>,
    },
    /// OAUTHBEARER fails in two steps: the client acknowledges this error document, and only then gets an error code.
    ErrorAcknowledgement(String),
    Gssapi(Box<dyn GssapiExchange>),
}

enum Progress {
    Reply(Reply),
    /// The reply depends on [`super::Verifiers`].
    Verify(Exchange, SaslFraming, ClientMessage),
    /// The same for the first token of GSSAPI.
    VerifyTicket(Exchange, SaslFraming, Bytes),
}

#[derive(Debug)]
pub struct Authenticator {
    admission: Arc<Admission>,
    encrypted: bool,
    /// The principal of the client's certificate.
    certified: Option<Principal>,
    /// The principal until a SASL login.
    default_principal: Principal,
    first_byte: Option<Instant>,
    state: State,
}

impl Authenticator {
    pub fn new(admission: Arc<Admission>, encrypted: bool, certified: Option<Principal>) -> Self {
        Self {
            default_principal: certified.clone().unwrap_or_else(Principal::anonymous),
            admission,
            encrypted,
            certified,
            first_byte: None,
            state: State::Initial,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    /// The principal that requests are authorized for.
    pub fn principal(&self) -> &Principal {
        self.session()
            .map_or(&self.default_principal, |session| &session.principal)
    }

    fn session(&self) -> Option<&Session> {
        match &self.state {
            State::Initial => None,
            State::Authenticating(exchange, _) => exchange.previous.as_ref(),
            State::Established(session) => Some(session),
        }
    }

    fn requires_sasl(&self) -> bool {
        self.admission.terms.required && self.certified.is_none()
    }

    /// Whether the client still has to authenticate.
    pub fn awaits_first_login(&self) -> bool {
        match &self.state {
            State::Initial => self.requires_sasl(),
            _ => self.session().is_none(),
        }
    }

    fn offers(&self, mechanism: SaslMechanism) -> bool {
        self.admission.terms.offers(mechanism, self.encrypted)
    }

    /// The size limit for the next frame.
    pub fn frame_bytes_max(&self, usual: usize) -> usize {
        match self.awaits_first_login() {
            true => self.admission.frame_bytes_max.min(usual),
            false => usual,
        }
    }

    pub fn bytes_arrived(&mut self, now: Instant) {
        self.first_byte.get_or_insert(now);
    }

    /// When the client must have authenticated.
    pub fn deadline(&self) -> Option<Instant> {
        let begun = self.first_byte.filter(|_| self.awaits_first_login());
        begun.map(|begun| match self.offers(SaslMechanism::Gssapi) {
            true => begun + GSSAPI_LOGIN_DEADLINE,
            false => begun + LOGIN_DEADLINE,
        })
    }

    /// Whether the session had expired when a request arrived. The request's turn may come much later.
    pub fn has_expired(&self, api: Option<ApiKey>, arrived: Instant) -> bool {
        match &self.state {
            State::Established(session) => {
                let is_over = session.until.is_some_and(|until| until <= arrived);
                is_over && api != Some(ApiKey::SaslHandshake)
            }
            _ => false,
        }
    }

    /// Applies changed settings or users. Returns false if the connection no longer qualifies.
    pub fn reconfigure(&mut self, admission: Arc<Admission>) -> bool {
        self.admission = admission;
        let (terms, users) = (&self.admission.terms, &self.admission.users);
        let facts = ConnectionFacts {
            encrypted: self.encrypted,
            certificate: self.certified.clone().map(CertificateOwner::Mapped),
            ..ConnectionFacts::default()
        };
        if PortKind::Kafka.decide(terms, &facts).is_err() {
            return false;
        }
        let session = self.session();
        if let (State::Authenticating(exchange, _), None) = (&self.state, session) {
            return self.offers(exchange.mechanism);
        }
        match session.and_then(|session| session.login.as_ref()) {
            Some((user, mechanism)) => {
                self.offers(*mechanism)
                    && match mechanism {
                        SaslMechanism::Scram(scram) => users.keys(user, *scram).is_some(),
                        SaslMechanism::Plain => users.has(user),
                        // The identity provider vouches for the user, even if a stored user has the same name.
                        SaslMechanism::OAuthBearer | SaslMechanism::Gssapi => true,
                    }
            }
            None if self.certified.is_some() => {
                terms.client_certificates != ClientCertificates::None
            }
            None => session.is_none() || !self.requires_sasl(),
        }
    }

    /// Whether the next frame may be empty, as a raw GSSAPI message can be.
    pub fn accepts_empty_frame(&self) -> bool {
        matches!(&self.state, State::Authenticating(exchange, Step::Gssapi(_)) if exchange.raw)
    }

    /// GSSAPI is older than SaslHandshake, and some clients still begin with their token. Call this before [`Self::classify`].
    pub fn detect_gssapi(&mut self, frame: &[u8]) {
        let mechanism = SaslMechanism::Gssapi;
        if matches!(self.state, State::Initial)
            && frame.first() == Some(&GSSAPI_TOKEN_TAG)
            && self.offers(mechanism)
        {
            let exchange = Exchange {
                mechanism,
                raw: true,
                previous: None,
            };
            self.state = State::Authenticating(exchange, Step::First);
        }
    }

    /// Decides by a request's API key, before the rest is decoded. `None`: the key is unknown.
    pub fn classify(&mut self, api: Option<ApiKey>, now: Instant) -> Disposition {
        let is_sasl = matches!(api, Some(ApiKey::SaslHandshake | ApiKey::SaslAuthenticate));
        match &self.state {
            State::Authenticating(exchange, _)
                if exchange.raw || api == Some(ApiKey::SaslAuthenticate) =>
            {
                Disposition::Authenticate
            }
            State::Authenticating(_, Step::ErrorAcknowledgement(_)) => {
                Disposition::Close(AuthError::TokenRejected)
            }
            State::Authenticating(..) => {
                let name = api.map_or("an unknown request", ApiKey::name);
                Disposition::Close(AuthError::Interrupted(name))
            }
            _ if is_sasl => Disposition::Authenticate,
            State::Initial if api == Some(ApiKey::ApiVersions) => Disposition::Serve,
            State::Initial if self.requires_sasl() => Disposition::Close(AuthError::Required),
            State::Initial => {
                self.state = State::Established(Session {
                    principal: self.default_principal.clone(),
                    login: None,
                    since: now,
                    until: None,
                });
                Disposition::Serve
            }
            State::Established(_) => Disposition::Serve,
        }
    }

    /// Handles one SASL frame. `nonce`: printable, without commas, and new each time.
    ///
    /// Users may change during a verification, so call [`Self::reconfigure`] before serving the next request.
    pub async fn authenticate(
        &mut self,
        frame: Bytes,
        peer: IpAddr,
        now: Instant,
        nonce: &str,
    ) -> Reply {
        match self.advance(frame, now, nonce) {
            Progress::Reply(reply) => reply,
            Progress::VerifyTicket(exchange, framing, token) => {
                let step = match self.admission.logins.verifiers.kerberos.clone() {
                    Some(acceptor) => acceptor.accept(&token).await,
                    None => GssapiStep::Unavailable("kerberos.keytab_file is not set".into()),
                };
                self.gssapi_step(exchange, &framing, step, now)
            }
            Progress::Verify(exchange, framing, message) => {
                let admission = &self.admission;
                let (users, mechanisms) = (&admission.users, admission.terms.password_mechanisms());
                let verdict = admission
                    .logins
                    .verifiers
                    .verify(&message.credentials, users, &mechanisms, peer)
                    .await;
                // The client counts the session's lifetime from the response.
                let now = now.max(Instant::now());
                self.conclude(exchange, &framing, &message.authorization_id, verdict, now)
            }
        }
    }

    /// Reports the result of an attempt to the login service. Returns when `reply` may be sent.
    pub async fn record(&mut self, reply: &Reply, listener: &str, peer: SocketAddr) {
        let (logins, delay) = (&self.admission.logins, self.admission.failure_delay);
        if let Some((mechanism, result)) = &reply.attempt {
            let attempt = LoginAttempt {
                port: PortKind::Kafka,
                listener,
                peer,
                mechanism: mechanism.name(),
            };
            match result {
                Attempt::Rejected(why) => {
                    return logins.rejected(attempt, &why.to_string(), delay).await;
                }
                Attempt::Succeeded => logins.succeeded(attempt, self.principal()),
                Attempt::Unavailable => logins.unavailable(attempt),
            }
        }
        if reply.closes.is_some() {
            tokio::time::sleep(delay).await;
        }
    }

    fn advance(&mut self, frame: Bytes, now: Instant, nonce: &str) -> Progress {
        if matches!(&self.state, State::Authenticating(exchange, _) if exchange.raw) {
            return self.message(&frame, SaslFraming::Raw, now, nonce);
        }
        let malformed = || Progress::Reply(Reply::default().closing(AuthError::Malformed));
        let Ok((header, body)) = split_request(frame) else {
            return malformed();
        };
        match Request::decode(header.api, header.version, body) {
            Ok(Request::SaslHandshake(request)) => {
                Progress::Reply(self.handshake(&header, &request, now))
            }
            Ok(Request::SaslAuthenticate(request)) => {
                let framing = SaslFraming::SaslAuthenticate(header);
                self.message(&request.auth_bytes, framing, now, nonce)
            }
            _ => malformed(),
        }
    }

    fn handshake(
        &mut self,
        header: &RequestHeader,
        request: &SaslHandshakeRequest,
        now: Instant,
    ) -> Reply {
        let enabled = &self.admission.terms.mechanisms;
        let offered = enabled.iter().filter(|m| self.offers(**m));
        let names: Vec<&str> = offered.map(|m| m.name()).collect();
        let respond = |code: ErrorCode| {
            let response = message!(SaslHandshakeResponse {
                error_code: code.code(),
                mechanisms: names.iter().map(|name| (*name).into()).collect(),
            });
            Reply::response(header, response)
        };
        let previous = self.session().cloned();
        let is_expected = match &previous {
            Some(session) => {
                session.until.is_some()
                    && now.duration_since(session.since) >= REAUTHENTICATION_INTERVAL_MIN
            }
            None => !enabled.is_empty(),
        };
        if !is_expected {
            // As in Kafka, the connection stays open.
            return respond(ErrorCode::IllegalSaslState);
        }
        let before = previous.as_ref().and_then(|session| session.login.as_ref());
        let requested = SaslMechanism::from_name(&request.mechanism)
            .filter(|m| enabled.contains(m) && before.is_none_or(|(_, before)| before == m));
        let Some(mechanism) = requested.filter(|m| self.offers(*m)) else {
            let error = match requested {
                Some(cleartext) => AuthError::TlsRequired(cleartext.name()),
                None => {
                    let requested = shortened(&request.mechanism).to_owned();
                    AuthError::UnsupportedMechanism(requested, names.join(", "))
                }
            };
            return respond(ErrorCode::UnsupportedSaslMechanism).closing(error);
        };
        let reply = respond(ErrorCode::None);
        let exchange = Exchange {
            mechanism,
            raw: header.version == 0,
            previous,
        };
        self.state = State::Authenticating(exchange, Step::First);
        reply
    }

    fn message(
        &mut self,
        message: &Bytes,
        framing: SaslFraming,
        now: Instant,
        nonce: &str,
    ) -> Progress {
        let State::Authenticating(exchange, step) = &mut self.state else {
            let text = "SaslHandshake comes first".to_owned();
            let reply = framing.error(ErrorCode::IllegalSaslState, text);
            return Progress::Reply(reply.closing(AuthError::Interrupted("SaslAuthenticate")));
        };
        let (exchange, step) = (exchange.clone(), std::mem::replace(step, Step::First));
        let parsed = match (exchange.mechanism, step) {
            (_, Step::ErrorAcknowledgement(document)) => {
                let reply = framing.error(ErrorCode::SaslAuthenticationFailed, document);
                return Progress::Reply(reply.closing(AuthError::TokenRejected));
            }
            (_, Step::Gssapi(pending)) => {
                let step = pending.advance(message);
                return Progress::Reply(self.gssapi_step(exchange, &framing, step, now));
            }
            (SaslMechanism::Gssapi, _) => {
                return Progress::VerifyTicket(exchange, framing, message.clone());
            }
            (SaslMechanism::Scram(scram), Step::First) => {
                return Progress::Reply(
                    self.scram_first(exchange, scram, message, &framing, nonce),
                );
            }
            (SaslMechanism::Scram(scram), Step::ScramFinal { user, challenge }) => {
                // A user may have been deleted since the exchange began.
                let exists = self.admission.users.keys(&user, scram).is_some();
                let checked = challenge.check(message);
                let checked = checked.and_then(|p| exists.then_some(p).ok_or(ScramError::Proof));
                return Progress::Reply(match checked {
                    Ok(proof) => self.establish(exchange, &framing, user, proof, None, now),
                    Err(why) => reject(&exchange, &framing, Rejection::Scram { user, why }),
                });
            }
            (SaslMechanism::Plain, _) => messages::plain(message),
            (SaslMechanism::OAuthBearer, _) => messages::oauth_bearer(message),
        };
        match parsed {
            Ok(message) => Progress::Verify(exchange, framing, message),
            Err(rejection) => Progress::Reply(reject(&exchange, &framing, rejection)),
        }
    }

    fn scram_first(
        &mut self,
        exchange: Exchange,
        scram: Mechanism,
        message: &[u8],
        framing: &SaslFraming,
        nonce: &str,
    ) -> Reply {
        let first = match ClientFirst::parse(message) {
            Ok(first) => first,
            Err(why) => {
                let user = String::new();
                return reject(&exchange, framing, Rejection::Scram { user, why });
            }
        };
        // An unknown user gets decoy keys, and so fails at the same step as a wrong password.
        let users = &self.admission.users;
        let keys = users.keys(&first.user, scram);
        let keys = keys.unwrap_or_else(|| users.false_keys(&first.user, scram));
        let (challenge, response) = Challenge::new(scram, &first, keys, nonce);
        let step = Step::ScramFinal {
            user: first.user,
            challenge: Box::new(challenge),
        };
        self.state = State::Authenticating(exchange, step);
        framing.message(response, None)
    }

    fn gssapi_step(
        &mut self,
        exchange: Exchange,
        framing: &SaslFraming,
        step: GssapiStep,
        now: Instant,
    ) -> Reply {
        let verdict = match step {
            GssapiStep::Challenge(challenge, pending) => {
                self.state = State::Authenticating(exchange, Step::Gssapi(pending));
                return framing.message(challenge, None);
            }
            // As in Kafka, the session may outlast the ticket.
            GssapiStep::Authenticated { user } => Verdict::Accepted {
                user,
                lifetime: None,
            },
            GssapiStep::Rejected(why) => Verdict::Rejected(Rejection::Kerberos(why)),
            GssapiStep::Unavailable(why) => Verdict::Unavailable(why),
        };
        let mut reply = self.conclude(exchange, framing, "", verdict, now);
        // GSSAPI has no final message. A raw client would take an empty one for the response to its first request.
        if matches!(framing, SaslFraming::Raw) {
            reply.chunks.clear();
        }
        reply
    }

    fn conclude(
        &mut self,
        exchange: Exchange,
        framing: &SaslFraming,
        authorization_id: &str,
        verdict: Verdict,
        now: Instant,
    ) -> Reply {
        let mechanism = exchange.mechanism;
        match verdict {
            Verdict::Accepted { user, .. } if !["", &user].contains(&authorization_id) => {
                reject(&exchange, framing, Rejection::AuthorizationId)
            }
            Verdict::Accepted { user, lifetime } => {
                let lifetime = lifetime.map(|left| left.max(TOKEN_SESSION_MIN));
                self.establish(exchange, framing, user, String::new(), lifetime, now)
            }
            Verdict::Rejected(Rejection::Token(error)) => {
                let cause = serde_json::Value::from(error.to_string());
                let document =
                    format!(r#"{{"status":"invalid_token","error_description":{cause}}}"#);
                let reply = framing.message(document.clone(), None);
                self.state = State::Authenticating(exchange, Step::ErrorAcknowledgement(document));
                reply.concluding(mechanism, Attempt::Rejected(Rejection::Token(error)))
            }
            Verdict::Rejected(rejection) => reject(&exchange, framing, rejection),
            // Clients give up on any SASL error code, but retry after a disconnect.
            Verdict::Unavailable(why) => Reply::default()
                .closing(AuthError::Unavailable(why))
                .concluding(mechanism, Attempt::Unavailable),
        }
    }

    /// Starts or renews the session. `valid_for`: how long the credentials last, if they expire.
    fn establish(
        &mut self,
        exchange: Exchange,
        framing: &SaslFraming,
        user: String,
        final_message: String,
        valid_for: Option<Duration>,
        now: Instant,
    ) -> Reply {
        let previous = exchange.previous.as_ref();
        if let Some((before, _)) = previous.and_then(|session| session.login.as_ref())
            && *before != user
        {
            let changed = Rejection::PrincipalChanged(before.clone(), user);
            return reject(&exchange, framing, changed);
        }
        let limits = [valid_for, self.admission.terms.session];
        let lifetime = limits.into_iter().flatten().min();
        self.state = State::Established(Session {
            principal: Principal::user(&user),
            login: Some((user, exchange.mechanism)),
            since: now,
            until: lifetime.map(|lifetime| now + lifetime),
        });
        let reply = framing.message(final_message, lifetime);
        reply.concluding(exchange.mechanism, Attempt::Succeeded)
    }
}

/// The client gets the same text for a wrong password and for a user who does not exist.
fn reject(exchange: &Exchange, framing: &SaslFraming, rejection: Rejection) -> Reply {
    let name = exchange.mechanism.name();
    let text = match &rejection {
        Rejection::Scram { .. } | Rejection::Password { .. } => {
            format!("the login failed: user or password is wrong ({name})")
        }
        Rejection::Kerberos(_) => rejection.to_string(),
        other => format!("the login failed: {other}"),
    };
    framing
        .error(ErrorCode::SaslAuthenticationFailed, text)
        .concluding(exchange.mechanism, Attempt::Rejected(rejection.clone()))
        .closing(AuthError::Rejected(rejection))
}
