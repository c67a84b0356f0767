//! One connection's way in, frame by frame, as Kafka's brokers have it.
//!
//! A client may ask for the versions of the APIs first. Then it names a mechanism (SaslHandshake), and its tokens follow:
//! in SaslAuthenticate requests, or bare after the oldest handshake. Where nobody has to log in, any other request opens
//! the door.

use super::Admission;
use crate::access::Principal;
use crate::config::start::{ClientCertificates, TlsMode};
use bytes::{BufMut, Bytes, BytesMut};
use logd_proto::api::served::{ApiKey, Request, RequestHeader, Response, split_request};
use logd_proto::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use logd_proto::scram::{Challenge, ClientFirst, Keys, Mechanism, ScramError};
use logd_proto::{ErrorCode, message};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A login must be over this long after the first byte.
const LOGIN_DEADLINE: Duration = Duration::from_secs(10);

/// Who logs in again sooner than this after the last time is not doing what clients do.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// What to do with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// It is for the broker.
    Serve,
    /// It is for [`Door::login`].
    Login,
    /// Close the connection.
    Refuse(Ended),
}

/// Why somebody is not let in, or not any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    #[error(
        "the client did not log in, which this listener wants (in Kafka's clients: security.protocol and sasl.mechanism)"
    )]
    Anonymous,
    #[error("the client sent {0} in the middle of a login")]
    Interrupted(&'static str),
    #[error("the client sent something else than a login")]
    Malformed,
    #[error("the client did not log in within {} s", LOGIN_DEADLINE.as_secs())]
    Late,
    #[error("the client wants to log in by {0:?}; set sasl.mechanism to one of {1}")]
    Mechanism(String, String),
    #[error("{user:?} did not log in: {why}")]
    Failed { user: String, why: ScramError },
    #[error("a client logged in as {0:?}, and then as {1:?} on the same connection")]
    OtherUser(String, String),
    #[error("the client's login has expired, and it did not log in again")]
    Expired,
    #[error("the client would not be let in any more")]
    NotAnyMore,
}

/// Somebody has tried to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub mechanism: Mechanism,
    pub good: bool,
}

/// The answer to a part of a login.
#[derive(Debug)]
pub struct Reply {
    pub chunks: Vec<Bytes>,
    pub outcome: Option<Outcome>,
    /// The connection ends after the answer.
    pub ends: Option<Ended>,
}

/// Somebody who is in.
#[derive(Debug, Clone)]
struct Session {
    principal: Principal,
    /// Absent for who came without a password.
    login: Option<(String, Mechanism)>,
    since: Instant,
    until: Option<Instant>,
}

#[derive(Debug)]
enum State {
    /// Nobody has said anything that counts.
    Start,
    Login {
        mechanism: Mechanism,
        step: Step,
        /// Tokens come without requests around them.
        bare: bool,
        /// Who is in already and has to say so again.
        again: Option<Session>,
    },
    Open(Session),
}

#[derive(Debug)]
enum Step {
    Name,
    Proof {
        user: String,
        challenge: Box<Challenge>,
    },
}

#[derive(Debug)]
pub struct Door {
    admission: Arc<Admission>,
    encrypted: bool,
    /// Whose certificate was shown.
    certified: Option<Principal>,
    /// Who is there while nobody has logged in.
    anybody: Principal,
    first_byte: Option<Instant>,
    state: State,
}

impl Door {
    pub fn new(admission: Arc<Admission>, encrypted: bool, certified: Option<Principal>) -> Self {
        Self {
            anybody: certified.clone().unwrap_or_else(Principal::anonymous),
            admission,
            encrypted,
            certified,
            first_byte: None,
            state: State::Start,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    /// In whose name requests are made.
    pub fn principal(&self) -> &Principal {
        match &self.state {
            State::Open(session) => &session.principal,
            State::Login {
                again: Some(session),
                ..
            } => &session.principal,
            _ => &self.anybody,
        }
    }

    fn wants_a_login(&self) -> bool {
        self.admission.terms.required && self.certified.is_none()
    }

    fn is_closed(&self) -> bool {
        match &self.state {
            State::Start => self.wants_a_login(),
            State::Login { again, .. } => again.is_none(),
            State::Open(_) => false,
        }
    }

    /// The largest frame that is read now.
    pub fn frame_bytes_max(&self, usual: usize) -> usize {
        match self.is_closed() {
            true => self.admission.frame_bytes_max.min(usual),
            false => usual,
        }
    }

    /// Bytes have come.
    pub fn heard(&mut self, now: Instant) {
        self.first_byte.get_or_insert(now);
    }

    /// By when the client must be in.
    pub fn deadline(&self) -> Option<Instant> {
        let begun = self.first_byte.filter(|_| self.is_closed());
        begun.map(|begun| begun + LOGIN_DEADLINE)
    }

    /// Whether a request comes too late for the login that it counts on. Asked when it arrives, not when its turn comes.
    pub fn has_expired(&self, api: Option<ApiKey>, arrived: Instant) -> bool {
        match &self.state {
            State::Open(session) => {
                let is_over = session.until.is_some_and(|until| until <= arrived);
                is_over && api != Some(ApiKey::SaslHandshake)
            }
            _ => false,
        }
    }

    /// Takes what counts at the listener now. False if the client would not be let in like this any more.
    pub fn hear(&mut self, admission: Arc<Admission>) -> bool {
        self.admission = admission;
        let terms = &self.admission.terms;
        if !self.encrypted && terms.tls == TlsMode::On {
            return false;
        }
        if terms.client_certificates == ClientCertificates::Required && self.certified.is_none() {
            return false;
        }
        let session = match &self.state {
            State::Start => None,
            State::Open(session) => Some(session),
            State::Login {
                mechanism,
                again: None,
                ..
            } => return terms.mechanisms.contains(mechanism),
            State::Login { again, .. } => again.as_ref(),
        };
        match session.and_then(|session| session.login.as_ref()) {
            Some((user, mechanism)) => {
                terms.mechanisms.contains(mechanism)
                    && self.admission.users.keys(user, *mechanism).is_some()
            }
            None if self.certified.is_some() => {
                terms.client_certificates != ClientCertificates::None
            }
            None => session.is_none() || !self.wants_a_login(),
        }
    }

    /// Looks at a request's kind, before anything else of it is read. `None`: it is of no kind that the broker knows.
    pub fn judge(&mut self, api: Option<ApiKey>, now: Instant) -> Judgement {
        let is_login = matches!(api, Some(ApiKey::SaslHandshake | ApiKey::SaslAuthenticate));
        match &self.state {
            State::Login { bare: true, .. } => Judgement::Login,
            State::Login { .. } if api == Some(ApiKey::SaslAuthenticate) => Judgement::Login,
            State::Login { .. } => {
                let name = api.map_or("an unknown request", ApiKey::name);
                Judgement::Refuse(Ended::Interrupted(name))
            }
            _ if is_login => Judgement::Login,
            State::Start if api == Some(ApiKey::ApiVersions) => Judgement::Serve,
            State::Start if self.wants_a_login() => Judgement::Refuse(Ended::Anonymous),
            State::Start => {
                self.state = State::Open(Session {
                    principal: self.anybody.clone(),
                    login: None,
                    since: now,
                    until: None,
                });
                Judgement::Serve
            }
            State::Open(_) => Judgement::Serve,
        }
    }

    /// Takes a part of a login. `nonce`: printable, without commas, and new each time.
    pub fn login(&mut self, frame: Bytes, now: Instant, nonce: &str) -> Reply {
        if matches!(self.state, State::Login { bare: true, .. }) {
            return self.token(&frame, now, nonce, &Envelope::Bare);
        }
        let Ok((header, body)) = split_request(frame) else {
            return Reply::end(Ended::Malformed);
        };
        match Request::decode(header.api, header.version, body) {
            Ok(Request::SaslHandshake(request)) => self.handshake(&header, &request, now),
            Ok(Request::SaslAuthenticate(SaslAuthenticateRequest { auth_bytes, .. })) => {
                self.token(&auth_bytes, now, nonce, &Envelope::Request(header))
            }
            _ => Reply::end(Ended::Malformed),
        }
    }

    fn handshake(
        &mut self,
        header: &RequestHeader,
        request: &SaslHandshakeRequest,
        now: Instant,
    ) -> Reply {
        let mechanisms = &self.admission.terms.mechanisms;
        let names: Vec<&str> = mechanisms.iter().map(|m| m.name()).collect();
        let answer = |code: ErrorCode| {
            let response = message!(SaslHandshakeResponse {
                error_code: code.code(),
                mechanisms: names.iter().map(|name| (*name).into()).collect(),
            });
            Reply::of(header, response)
        };
        let again = match &self.state {
            // As in Kafka where a listener has no logins, or a login is for ever: the client is told, and goes on.
            State::Open(session) if session.until.is_none() => {
                return answer(ErrorCode::IllegalSaslState);
            }
            State::Open(session) if now.duration_since(session.since) < AGAIN_AFTER => {
                return answer(ErrorCode::IllegalSaslState);
            }
            State::Open(session) => Some(session.clone()),
            _ if mechanisms.is_empty() => return answer(ErrorCode::IllegalSaslState),
            _ => None,
        };
        let wanted = Mechanism::from_name(&request.mechanism).filter(|m| mechanisms.contains(m));
        let same = |m: &Mechanism| match again.as_ref().and_then(|s| s.login.as_ref()) {
            Some((_, before)) => before == m,
            None => true,
        };
        let Some(mechanism) = wanted.filter(same) else {
            let wanted = request.mechanism.chars().take(100).collect();
            let ended = Ended::Mechanism(wanted, names.join(", "));
            return answer(ErrorCode::UnsupportedSaslMechanism).and_end(ended);
        };
        let reply = answer(ErrorCode::None);
        self.state = State::Login {
            mechanism,
            step: Step::Name,
            bare: header.version == 0,
            again,
        };
        reply
    }

    fn token(&mut self, token: &[u8], now: Instant, nonce: &str, around: &Envelope) -> Reply {
        let state = std::mem::replace(&mut self.state, State::Start);
        let State::Login {
            mechanism,
            step,
            bare,
            again,
        } = state
        else {
            self.state = state;
            return around.illegal();
        };
        let failed = |user: String, why| {
            let reply = around.refusal(mechanism);
            let outcome = Outcome {
                mechanism,
                good: false,
            };
            Reply {
                outcome: Some(outcome),
                ..reply.and_end(Ended::Failed { user, why })
            }
        };
        match step {
            Step::Name => {
                let first = match ClientFirst::parse(token) {
                    Ok(first) => first,
                    Err(why) => return failed(String::new(), why),
                };
                let keys = self.keys(&first.user, mechanism);
                let (challenge, answer) = Challenge::new(mechanism, &first, keys, nonce);
                self.state = State::Login {
                    mechanism,
                    step: Step::Proof {
                        user: first.user,
                        challenge: Box::new(challenge),
                    },
                    bare,
                    again,
                };
                around.answer(answer, None)
            }
            Step::Proof { user, challenge } => {
                let proof = match challenge.check(token) {
                    Ok(proof) => proof,
                    Err(why) => return failed(user, why),
                };
                // Whoever was deleted since the login began does not get in by it.
                if self.admission.users.keys(&user, mechanism).is_none() {
                    return failed(user, ScramError::Proof);
                }
                if let Some((before, _)) = again.and_then(|session| session.login)
                    && before != user
                {
                    let ended = Ended::OtherUser(before, user);
                    return around.refusal(mechanism).and_end(ended);
                }
                let lifetime = self.admission.terms.session;
                self.state = State::Open(Session {
                    principal: Principal::user(&user),
                    login: Some((user, mechanism)),
                    since: now,
                    until: lifetime.map(|lifetime| now + lifetime),
                });
                let outcome = Outcome {
                    mechanism,
                    good: true,
                };
                Reply {
                    outcome: Some(outcome),
                    ..around.answer(proof, lifetime)
                }
            }
        }
    }

    /// A user's keys, or what looks like them: a name that nobody has fails at the same step as a wrong password.
    fn keys(&self, user: &str, mechanism: Mechanism) -> Keys {
        let users = &self.admission.users;
        let own = users.keys(user, mechanism);
        own.unwrap_or_else(|| users.false_keys(user, mechanism))
    }
}

/// What a token comes in, and its answer goes out in.
enum Envelope {
    Bare,
    Request(RequestHeader),
}

impl Envelope {
    fn answer(&self, token: String, lifetime: Option<Duration>) -> Reply {
        match self {
            Envelope::Bare => {
                let mut frame = BytesMut::with_capacity(4 + token.len());
                frame.put_u32(token.len() as u32);
                frame.put_slice(token.as_bytes());
                Reply::with(vec![frame.freeze()])
            }
            Envelope::Request(header) => {
                let lifetime = lifetime.map_or(0, |l| i64::try_from(l.as_millis()).unwrap_or(0));
                let response = message!(SaslAuthenticateResponse {
                    auth_bytes: Bytes::from(token.into_bytes()),
                    session_lifetime_ms: lifetime,
                });
                Reply::of(header, response)
            }
        }
    }

    /// The same words for a wrong password and for a user who does not exist.
    fn refusal(&self, mechanism: Mechanism) -> Reply {
        let name = mechanism.name();
        self.error(
            ErrorCode::SaslAuthenticationFailed,
            format!("the login failed: user or password is wrong ({name})"),
        )
    }

    fn illegal(&self) -> Reply {
        let why = "SaslHandshake comes first".to_owned();
        let reply = self.error(ErrorCode::IllegalSaslState, why);
        reply.and_end(Ended::Interrupted("SaslAuthenticate"))
    }

    fn error(&self, code: ErrorCode, why: String) -> Reply {
        match self {
            // Such a client only ever learns that the connection ends.
            Envelope::Bare => Reply::with(Vec::new()),
            Envelope::Request(header) => {
                let response = message!(SaslAuthenticateResponse {
                    error_code: code.code(),
                    error_message: Some(why.into()),
                });
                Reply::of(header, response)
            }
        }
    }
}

impl Reply {
    fn with(chunks: Vec<Bytes>) -> Self {
        Self {
            chunks,
            outcome: None,
            ends: None,
        }
    }

    fn of(header: &RequestHeader, response: impl Into<Response>) -> Self {
        let response: Response = response.into();
        match response.encode(header.version, header.correlation_id) {
            Ok(frame) => Self::with(frame.into_chunks()),
            Err(_) => Self::end(Ended::Malformed),
        }
    }

    fn end(ended: Ended) -> Self {
        Self::with(Vec::new()).and_end(ended)
    }

    fn and_end(self, ended: Ended) -> Self {
        Self {
            ends: Some(ended),
            ..self
        }
    }
}
