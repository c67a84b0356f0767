//! Whole conversations with an authenticator, without sockets.

use super::oauth::tests::Signer;
use super::*;
use crate::access::{CertificateRules, Principal, StoredKeys, UserChange, Users};
use crate::config::start::{
    ClientCertificates, JwksLocation, ListenerSecurity, SaslMechanism, TlsMode,
};
use bytes::Bytes;
use logd_proto::api::served::ApiKey;
use logd_proto::api::{decode_response, encode_request};
use logd_proto::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use logd_proto::scram::{Keys, Login, Mechanism, SaltedPassword};
use logd_proto::{ErrorCode, message};
use serde_json::json;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SHA_256: Mechanism = Mechanism::Sha256;

pub(super) fn users(all: &[(&str, &str)]) -> Arc<Users> {
    let mut users = Users::default();
    for (user, password) in all {
        let (salt, rounds) = (b"salt".to_vec(), NonZeroU32::new(4_096).unwrap());
        let salted = SaltedPassword::of(SHA_256, password.as_bytes(), &salt, rounds);
        let keys = Keys::new(SHA_256, &salted, salt, rounds.get());
        let change = UserChange {
            user: (*user).to_owned(),
            mechanism: SHA_256.name().to_owned(),
            keys: Some(StoredKeys::from(&keys)),
        };
        users.change(change, "secret");
    }
    Arc::new(users)
}

fn admission(required: bool, session: Option<u64>) -> Admission {
    Admission {
        terms: ListenerSecurity {
            tls: TlsMode::Off,
            client_certificates: ClientCertificates::None,
            mechanisms: vec![SaslMechanism::Scram(SHA_256)],
            cleartext_without_tls: false,
            required,
            session: session.map(Duration::from_secs),
            closed: None,
        },
        frame_bytes_max: 65_536,
        failure_delay: Duration::ZERO,
        users: users(&[("ann", "a"), ("bob", "b")]),
        logins: logins(Verifiers::default()),
    }
}

fn logins(verifiers: Verifiers) -> Arc<super::LoginService> {
    let rules = CertificateRules::parse("DEFAULT").unwrap();
    Arc::new(super::LoginService::new(rules, verifiers))
}

struct Talk {
    authenticator: Authenticator,
    now: Instant,
}

impl Talk {
    fn new(admission: Admission) -> Self {
        Self {
            authenticator: Authenticator::new(Arc::new(admission), false, None),
            now: Instant::now(),
        }
    }

    fn after(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    fn say(&mut self, frame: Bytes) -> Reply {
        let api = frame.first_chunk().map(|two| i16::from_be_bytes(*two));
        let judged = self
            .authenticator
            .classify(api.and_then(ApiKey::from_code), self.now);
        assert_eq!(judged, Disposition::Authenticate);
        let peer = [127, 0, 0, 1].into();
        let reply = self
            .authenticator
            .authenticate(frame, peer, self.now, "nonce");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        runtime.unwrap().block_on(reply)
    }

    fn handshake(&mut self, mechanism: &str, version: i16) -> (SaslHandshakeResponse, Reply) {
        let request = message!(SaslHandshakeRequest {
            mechanism: mechanism.into()
        });
        let frame = encode_request(&request, version, 7, None)
            .unwrap()
            .to_bytes();
        let reply = self.say(frame.slice(4..));
        let answer = Bytes::from(reply.chunks.concat()).slice(4..);
        let answer = decode_response::<SaslHandshakeRequest>(answer, version).unwrap();
        (answer.1, reply)
    }

    fn token(&mut self, token: &str) -> (SaslAuthenticateResponse, Reply) {
        let request = message!(SaslAuthenticateRequest {
            auth_bytes: Bytes::copy_from_slice(token.as_bytes())
        });
        let frame = encode_request(&request, 1, 8, None).unwrap().to_bytes();
        let reply = self.say(frame.slice(4..));
        let answer = Bytes::from(reply.chunks.concat()).slice(4..);
        let answer = decode_response::<SaslAuthenticateRequest>(answer, 1).unwrap();
        (answer.1, reply)
    }

    /// A whole login; the last answer.
    fn login(&mut self, user: &str, password: &str) -> (SaslAuthenticateResponse, Reply) {
        assert_eq!(self.handshake(SHA_256.name(), 1).0.error_code, 0);
        let (login, first) = Login::new(SHA_256, user, password.as_bytes(), "client");
        let (asked, _) = self.token(&first);
        assert_eq!(asked.error_code, 0, "for any user");
        let (proven, last) = login.prove(&asked.auth_bytes).unwrap();
        let (answer, reply) = self.token(&last);
        if answer.error_code == 0 {
            assert_eq!(proven.check(&answer.auth_bytes), Ok(()));
        }
        (answer, reply)
    }

    fn has_expired(&self, api: ApiKey) -> bool {
        self.authenticator.has_expired(Some(api), self.now)
    }

    /// Whether the connection stays open.
    fn reconfigure(&mut self, admission: Admission) -> bool {
        self.authenticator.reconfigure(Arc::new(admission))
    }

    fn judged(&mut self, api: ApiKey) -> Disposition {
        self.authenticator.classify(Some(api), self.now)
    }
}

#[test]
fn only_a_login_is_served_where_one_is_required() {
    let mut talk = Talk::new(admission(true, None));
    assert_eq!(talk.judged(ApiKey::ApiVersions), Disposition::Serve);
    assert_eq!(
        talk.judged(ApiKey::Metadata),
        Disposition::Close(AuthError::Required)
    );
    assert_eq!(talk.authenticator.frame_bytes_max(1 << 20), 65_536);
    let (answer, reply) = talk.login("ann", "a");
    assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, 0));
    assert!(reply.closes.is_none() && reply.attempt.unwrap().1 == Attempt::Succeeded);
    assert_eq!(talk.authenticator.principal(), &Principal::user("ann"));
    assert_eq!(talk.judged(ApiKey::Metadata), Disposition::Serve);
    assert_eq!(talk.authenticator.frame_bytes_max(1 << 20), 1 << 20);
}

#[test]
fn who_does_not_exist_fails_like_who_types_the_wrong_password() {
    let mut failed = Vec::new();
    for (user, password) in [("ann", "x"), ("nobody", "a"), ("", "")] {
        let (answer, reply) = Talk::new(admission(true, None)).login(user, password);
        assert_eq!(
            answer.error_code,
            ErrorCode::SaslAuthenticationFailed.code()
        );
        assert!(matches!(reply.closes, Some(AuthError::Rejected(_))));
        failed.push(answer.error_message);
    }
    assert!(failed.iter().all(|f| *f == failed[0]), "{failed:?}");
}

#[test]
fn optional_authentication_serves_anonymous_clients_and_logins() {
    let mut talk = Talk::new(admission(false, None));
    assert_eq!(talk.judged(ApiKey::Produce), Disposition::Serve);
    assert!(talk.authenticator.principal().is_anonymous());
    let (answer, reply) = talk.handshake(SHA_256.name(), 1);
    assert_eq!(answer.error_code, ErrorCode::IllegalSaslState.code());
    assert!(reply.closes.is_none(), "it is in already");
    let mut talk = Talk::new(admission(false, None));
    assert_eq!(talk.login("bob", "b").0.error_code, 0);
    assert_eq!(talk.authenticator.principal(), &Principal::user("bob"));
}

#[test]
fn trap_32_an_unknown_mechanism_is_answered_with_those_there_are() {
    for mechanism in ["NTLM", "GSSAPI", "SCRAM-SHA-512", "scram-sha-256"] {
        let (answer, reply) = Talk::new(admission(true, None)).handshake(mechanism, 1);
        assert_eq!(
            answer.error_code,
            ErrorCode::UnsupportedSaslMechanism.code()
        );
        assert_eq!(answer.mechanisms, [SHA_256.name().into()]);
        assert!(matches!(
            reply.closes,
            Some(AuthError::UnsupportedMechanism(..))
        ));
    }
}

#[test]
fn trap_32_the_oldest_handshake_is_followed_by_bare_tokens() {
    let mut talk = Talk::new(admission(true, None));
    assert_eq!(talk.handshake(SHA_256.name(), 0).0.error_code, 0);
    let (login, first) = Login::new(SHA_256, "ann", b"a", "client");
    let asked = talk.say(Bytes::from(first)).chunks.concat();
    assert_eq!(asked[..4], (asked.len() as u32 - 4).to_be_bytes());
    let (proven, last) = login.prove(&asked[4..]).unwrap();
    let answer = talk.say(Bytes::from(last)).chunks.concat();
    assert_eq!(proven.check(&answer[4..]), Ok(()));
    assert_eq!(talk.judged(ApiKey::Produce), Disposition::Serve);
}

#[test]
fn a_login_expires_and_can_be_repeated_by_the_same_user_only() {
    let mut talk = Talk::new(admission(true, Some(60)));
    assert_eq!(talk.login("ann", "a").0.session_lifetime_ms, 60_000);
    talk.after(59);
    assert!(!talk.has_expired(ApiKey::Produce));
    talk.after(1);
    assert!(talk.has_expired(ApiKey::Produce));
    assert!(!talk.has_expired(ApiKey::SaslHandshake));
    assert_eq!(talk.login("ann", "a").0.error_code, 0);
    assert!(!talk.has_expired(ApiKey::Produce));
    talk.after(30);
    let (answer, reply) = talk.login("bob", "b");
    assert_eq!(
        answer.error_code,
        ErrorCode::SaslAuthenticationFailed.code()
    );
    assert!(matches!(
        reply.closes,
        Some(AuthError::Rejected(Rejection::PrincipalChanged(..)))
    ));
}

#[test]
fn a_request_in_the_middle_of_a_login_ends_it() {
    let mut talk = Talk::new(admission(true, None));
    talk.handshake(SHA_256.name(), 1);
    let refused = Disposition::Close(AuthError::Interrupted("Produce"));
    assert_eq!(talk.judged(ApiKey::Produce), refused);
    let mut talk = Talk::new(admission(true, None));
    let (answer, reply) = talk.token("n,,n=ann,r=x");
    assert_eq!(answer.error_code, ErrorCode::IllegalSaslState.code());
    assert!(reply.closes.is_some());
}

#[test]
fn a_user_who_is_deleted_in_the_middle_of_a_login_does_not_get_in() {
    let mut talk = Talk::new(admission(true, None));
    talk.handshake(SHA_256.name(), 1);
    let (login, first) = Login::new(SHA_256, "ann", b"a", "client");
    let (asked, _) = talk.token(&first);
    let (_, last) = login.prove(&asked.auth_bytes).unwrap();
    talk.authenticator.reconfigure(Arc::new(Admission {
        users: users(&[("bob", "b")]),
        ..admission(true, None)
    }));
    let (answer, reply) = talk.token(&last);
    assert_ne!(answer.error_code, 0);
    assert!(matches!(reply.closes, Some(AuthError::Rejected(_))));
}

#[test]
fn a_user_who_is_deleted_loses_its_session() {
    let mut talk = Talk::new(admission(true, None));
    talk.login("ann", "a");
    let with = |all: &[(&str, &str)]| Admission {
        users: users(all),
        ..admission(true, None)
    };
    assert!(
        talk.reconfigure(with(&[("ann", "new")])),
        "Kafka's go on too"
    );
    assert!(!talk.reconfigure(with(&[("bob", "b")])));
    let mut anybody = Talk::new(admission(false, None));
    anybody.judged(ApiKey::Produce);
    assert!(anybody.reconfigure(admission(false, None)));
    assert!(!anybody.reconfigure(admission(true, None)));
}

#[test]
fn a_certificate_is_as_good_as_a_login_and_a_login_counts_more() {
    let shown = Some(Principal::user("CN=ann"));
    let mut authenticator = Authenticator::new(Arc::new(admission(true, None)), true, shown);
    let now = Instant::now();
    assert_eq!(
        authenticator.classify(Some(ApiKey::Produce), now),
        Disposition::Serve
    );
    assert_eq!(authenticator.principal(), &Principal::user("CN=ann"));
    let shown = Some(Principal::user("CN=ann"));
    let mut talk = Talk {
        authenticator: Authenticator::new(Arc::new(admission(true, None)), true, shown),
        now,
    };
    talk.login("bob", "b");
    assert_eq!(talk.authenticator.principal(), &Principal::user("bob"));
}

#[test]
fn a_login_has_a_deadline_from_the_first_byte_on() {
    let mut talk = Talk::new(admission(true, None));
    assert_eq!(
        talk.authenticator.deadline(),
        None,
        "the listener's own counts"
    );
    talk.authenticator.bytes_arrived(talk.now);
    assert!(talk.authenticator.deadline().is_some());
    talk.login("ann", "a");
    assert_eq!(talk.authenticator.deadline(), None);
}

#[test]
fn disabling_a_mechanism_ends_its_sessions_and_pending_logins() {
    let (mut done, mut pending) = (
        Talk::new(admission(true, None)),
        Talk::new(admission(true, None)),
    );
    done.login("ann", "a");
    pending.handshake(SHA_256.name(), 1);
    for (mechanisms, stays) in [
        (SaslMechanism::ALL.to_vec(), true),
        (vec![SaslMechanism::Scram(Mechanism::Sha512)], false),
    ] {
        let mut changed = admission(true, None);
        changed.terms.mechanisms = mechanisms;
        assert_eq!(done.reconfigure(changed.clone()), stays);
        assert_eq!(pending.reconfigure(changed), stays);
    }
}

#[test]
fn changing_client_auth_ends_the_connections_that_no_longer_qualify() {
    let with = |client_certificates| {
        let mut changed = admission(true, None);
        (changed.terms.tls, changed.terms.client_certificates) = (TlsMode::On, client_certificates);
        Arc::new(changed)
    };
    for (certificate, password, setting, stays) in [
        (false, false, ClientCertificates::Required, false),
        (false, true, ClientCertificates::Required, false),
        (true, false, ClientCertificates::Required, true),
        (true, true, ClientCertificates::Required, true),
        (true, false, ClientCertificates::None, false),
        (true, true, ClientCertificates::None, true),
    ] {
        let principal = certificate.then(|| Principal::user("CN=ann"));
        let mut talk = Talk {
            authenticator: Authenticator::new(with(ClientCertificates::Requested), true, principal),
            now: Instant::now(),
        };
        if password {
            talk.login("ann", "a");
        }
        assert_eq!(
            talk.authenticator.reconfigure(with(setting)),
            stays,
            "{certificate}, {password}, {setting:?}"
        );
    }
}

/// Offers all mechanisms without TLS, and trusts the signer's key.
fn with_cleartext(signer: &Signer, session: Option<u64>) -> Admission {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({"keys": [signer.jwk]}).to_string()).unwrap();
    let config = oauth::tests::config(JwksLocation::File(file.path().into()));
    let mut admission = admission(true, session);
    admission.logins = logins(Verifiers {
        tokens: Some(Arc::new(TokenVerifier::new(&config).unwrap().0)),
        ..Verifiers::default()
    });
    admission.terms.mechanisms = SaslMechanism::ALL.to_vec();
    admission.terms.cleartext_without_tls = true;
    admission
}

impl Talk {
    fn plain(&mut self, message: &str) -> (SaslAuthenticateResponse, Reply) {
        assert_eq!(self.handshake("PLAIN", 1).0.error_code, 0);
        self.token(message)
    }

    fn bearer(&mut self, token: &str) -> (SaslAuthenticateResponse, Reply) {
        assert_eq!(self.handshake("OAUTHBEARER", 1).0.error_code, 0);
        self.token(&format!("n,,\x01auth=Bearer {token}\x01\x01"))
    }
}

#[test]
fn plain_accepts_only_the_users_own_password_and_identity() {
    let admission = with_cleartext(&Signer::new("k"), None);
    for message in ["\0ann\0a", "ann\0ann\0a"] {
        let mut talk = Talk::new(admission.clone());
        let (response, _) = talk.plain(message);
        assert_eq!((response.error_code, response.auth_bytes.len()), (0, 0));
        assert_eq!(talk.authenticator.principal(), &Principal::user("ann"));
    }
    let texts = ["\0ann\0b", "\0eve\0a", "bob\0ann\0a", "ann:a"].map(|message| {
        let mut talk = Talk::new(admission.clone());
        let (response, reply) = talk.plain(message);
        assert_eq!(response.error_code, 58, "{message:?}");
        assert!(reply.closes.is_some() && talk.authenticator.principal().is_anonymous());
        response.error_message
    });
    assert_eq!(texts[0], texts[1], "a wrong password and an unknown user");
}

#[test]
fn plain_after_handshake_0_is_answered_with_an_empty_frame() {
    let mut talk = Talk::new(with_cleartext(&Signer::new("k"), None));
    talk.handshake("PLAIN", 0);
    assert_eq!(talk.say("\0ann\0a".into()).chunks.concat(), [0; 4]);
    assert_eq!(talk.judged(ApiKey::Produce), Disposition::Serve);
}

#[test]
fn where_tls_is_optional_cleartext_mechanisms_are_offered_only_with_it() {
    let mut admission = with_cleartext(&Signer::new("k"), None);
    admission.terms.tls = TlsMode::Optional;
    admission.terms.cleartext_without_tls = false;
    for name in ["PLAIN", "OAUTHBEARER"] {
        let (response, reply) = Talk::new(admission.clone()).handshake(name, 1);
        assert_eq!((response.error_code, response.mechanisms.len()), (33, 3));
        assert_eq!(reply.closes, Some(AuthError::TlsRequired(name)));
        let mut talk = Talk::new(admission.clone());
        talk.authenticator = Authenticator::new(Arc::new(admission.clone()), true, None);
        assert_eq!(talk.handshake(name, 1).0.error_code, 0);
    }
}

#[test]
fn a_bad_token_fails_in_two_steps_and_nothing_is_served_between_them() {
    let signer = Signer::new("k");
    let mut talk = Talk::new(with_cleartext(&signer, None));
    let (response, reply) = talk.bearer(&signer.token(json!({"aud": "other"})));
    let document: serde_json::Value = serde_json::from_slice(&response.auth_bytes).unwrap();
    assert_eq!((response.error_code, reply.closes), (0, None));
    assert_eq!(document["status"], "invalid_token");
    assert!(matches!(reply.attempt, Some((_, Attempt::Rejected(_)))));
    let closed = Disposition::Close(AuthError::TokenRejected);
    assert_eq!(talk.judged(ApiKey::Metadata), closed);
    let (response, reply) = talk.token("\x01");
    assert_eq!((response.error_code, reply.attempt), (58, None));
    assert!(response.error_message.unwrap().contains("audience"));
}

#[test]
fn a_token_that_cannot_be_checked_closes_the_connection_without_an_error_code() {
    let mut talk = Talk::new(with_cleartext(&Signer::new("k"), None));
    talk.handshake("OAUTHBEARER", 0);
    let token = Signer::new("new").token(json!({}));
    let reply = talk.say(format!("n,,\x01auth=Bearer {token}\x01\x01").into());
    assert!(reply.chunks.is_empty());
    assert!(matches!(reply.closes, Some(AuthError::Unavailable(_))));
}

#[test]
fn a_tokens_session_ends_with_the_token_and_is_renewed_for_the_same_subject_only() {
    let signer = Signer::new("k");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let mut talk = Talk::new(with_cleartext(&signer, Some(7_200)));
    let (response, _) = talk.bearer(&signer.token(json!({"exp": now + 3_600})));
    assert!((1..=3_600_000).contains(&response.session_lifetime_ms));
    talk.after(7_000);
    assert!(talk.has_expired(ApiKey::Fetch));
    let (response, _) = talk.bearer(&signer.token(json!({})));
    assert_eq!(response.session_lifetime_ms, 7_200_000);
    talk.after(10);
    let (response, reply) = talk.bearer(&signer.token(json!({"sub": "bob"})));
    assert!(response.error_code == 58 && reply.closes.is_some());
}

#[test]
fn deleting_a_user_ends_plain_sessions_but_not_those_of_tokens_with_that_name() {
    let signer = Signer::new("k");
    let mut admission = with_cleartext(&signer, None);
    let (mut plain, mut bearer) = (Talk::new(admission.clone()), Talk::new(admission.clone()));
    plain.plain("\0ann\0a");
    bearer.bearer(&signer.token(json!({})));
    admission.users = users(&[("bob", "b")]);
    assert!(!plain.reconfigure(admission.clone()));
    assert!(bearer.reconfigure(admission.clone()));
    admission.terms.mechanisms = vec![SaslMechanism::Plain];
    assert!(!bearer.reconfigure(admission));
}

/// Answers the first token, and takes the second for the user's name.
#[derive(Debug)]
struct FakeKerberos;

impl GssapiAcceptor for FakeKerberos {
    fn accept(self: Arc<Self>, token: &[u8]) -> futures_util::future::BoxFuture<'_, GssapiStep> {
        Box::pin(std::future::ready(match token {
            b"busy" => GssapiStep::Unavailable("the cache is full".into()),
            b"old" => GssapiStep::Rejected("the ticket expired".into()),
            _ => GssapiStep::Challenge(vec![0xFF], Box::new(Self)),
        }))
    }
}

impl GssapiExchange for FakeKerberos {
    fn advance(self: Box<Self>, message: &[u8]) -> GssapiStep {
        GssapiStep::Authenticated {
            user: String::from_utf8_lossy(message).into(),
        }
    }
}

fn with_kerberos() -> Admission {
    let mut admission = admission(true, Some(60));
    admission.terms.mechanisms = vec![SaslMechanism::Gssapi];
    admission.logins = logins(Verifiers {
        kerberos: Some(Arc::new(FakeKerberos)),
        ..Verifiers::default()
    });
    admission
}

#[test]
fn a_kerberos_session_needs_no_stored_user_and_keeps_its_principal() {
    let mut talk = Talk::new(with_kerberos());
    for (user, code) in [("app", 0), ("app", 0), ("web", 58)] {
        assert_eq!(talk.handshake("GSSAPI", 1).0.error_code, 0);
        assert_eq!(talk.token("ticket").0.auth_bytes[..], [0xFF]);
        assert!(matches!(
            talk.judged(ApiKey::Metadata),
            Disposition::Close(_)
        ));
        assert_eq!(talk.token(user).0.error_code, code);
        assert_eq!(*talk.authenticator.principal(), Principal::user("app"));
        assert!(talk.reconfigure(with_kerberos()));
        talk.after(50);
    }
    assert!(!talk.reconfigure(admission(true, None)));
}

#[test]
fn a_kerberos_client_has_time_to_reach_its_kdc() {
    for (admission, seconds) in [(admission(true, None), 10), (with_kerberos(), 60)] {
        let mut talk = Talk::new(admission);
        talk.authenticator.bytes_arrived(talk.now);
        talk.after(seconds);
        assert_eq!(talk.authenticator.deadline(), Some(talk.now));
    }
}

#[test]
fn a_kerberos_failure_tells_a_rejection_from_an_outage() {
    let rejected = Attempt::Rejected(Rejection::Kerberos("the ticket expired".into()));
    for (token, attempt) in [("old", rejected), ("busy", Attempt::Unavailable)] {
        let mut talk = Talk::new(with_kerberos());
        talk.handshake("GSSAPI", 0);
        let reply = talk.say(token.into());
        assert_eq!(reply.attempt, Some((SaslMechanism::Gssapi, attempt)));
        assert!(reply.closes.is_some());
    }
}

#[test]
fn a_kerberos_token_may_come_without_a_handshake_where_it_is_offered() {
    let mut talk = Talk::new(admission(true, None));
    talk.authenticator.detect_gssapi(b"\x60");
    assert_eq!(
        talk.judged(ApiKey::Metadata),
        Disposition::Close(AuthError::Required)
    );

    let mut talk = Talk::new(with_kerberos());
    talk.authenticator.detect_gssapi(b"\x60");
    assert_eq!(talk.say("\x60".into()).chunks.concat(), [0, 0, 0, 1, 0xFF]);
    assert!(talk.authenticator.accepts_empty_frame());
    assert!(talk.say("app".into()).chunks.is_empty());
    talk.authenticator.detect_gssapi(b"\x60");
    assert_eq!(talk.judged(ApiKey::Metadata), Disposition::Serve);
    assert!(!talk.authenticator.accepts_empty_frame());
}
