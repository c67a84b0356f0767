//! Whole conversations with a door, without sockets.

use super::*;
use crate::access::{CertificateRules, Principal, StoredKeys, UserChange, Users};
use crate::config::start::{ClientCertificates, Terms, TlsMode};
use bytes::Bytes;
use logd_proto::api::served::ApiKey;
use logd_proto::api::{decode_response, encode_request};
use logd_proto::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use logd_proto::scram::{Keys, Login, Mechanism, SaltedPassword};
use logd_proto::{ErrorCode, message};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SHA_256: Mechanism = Mechanism::Sha256;

fn users(all: &[(&str, &str)]) -> Arc<Users> {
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
        terms: Terms {
            tls: TlsMode::Off,
            client_certificates: ClientCertificates::None,
            mechanisms: vec![SHA_256],
            required,
            session: session.map(Duration::from_secs),
        },
        frame_bytes_max: 65_536,
        failure_delay: Duration::ZERO,
        certificate_rules: CertificateRules::parse("DEFAULT").unwrap(),
        users: users(&[("ann", "a"), ("bob", "b")]),
    }
}

struct Talk {
    door: Door,
    now: Instant,
}

impl Talk {
    fn new(admission: Admission) -> Self {
        Self {
            door: Door::new(Arc::new(admission), false, None),
            now: Instant::now(),
        }
    }

    fn after(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    fn say(&mut self, frame: Bytes) -> Reply {
        let api = frame.first_chunk().map(|two| i16::from_be_bytes(*two));
        let judged = self.door.judge(api.and_then(ApiKey::from_code), self.now);
        assert_eq!(judged, Judgement::Login);
        self.door.login(frame, self.now, "nonce")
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
        assert_eq!(asked.error_code, 0, "whoever it is");
        let (proven, last) = login.prove(&asked.auth_bytes).unwrap();
        let (answer, reply) = self.token(&last);
        if answer.error_code == 0 {
            assert_eq!(proven.check(&answer.auth_bytes), Ok(()));
        }
        (answer, reply)
    }

    fn judged(&mut self, api: ApiKey) -> Judgement {
        self.door.judge(Some(api), self.now)
    }
}

#[test]
fn nothing_but_a_login_gets_past_a_closed_door() {
    let mut talk = Talk::new(admission(true, None));
    assert_eq!(talk.judged(ApiKey::ApiVersions), Judgement::Serve);
    assert_eq!(
        talk.judged(ApiKey::Metadata),
        Judgement::Refuse(Ended::Anonymous)
    );
    assert_eq!(talk.door.frame_bytes_max(1 << 20), 65_536);
    let (answer, reply) = talk.login("ann", "a");
    assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, 0));
    assert!(reply.ends.is_none() && reply.outcome.unwrap().good);
    assert_eq!(talk.door.principal(), &Principal::user("ann"));
    assert_eq!(talk.judged(ApiKey::Metadata), Judgement::Serve);
    assert_eq!(talk.door.frame_bytes_max(1 << 20), 1 << 20);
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
        assert!(matches!(reply.ends, Some(Ended::Failed { .. })));
        failed.push((answer.error_message, reply.outcome));
    }
    assert!(failed.iter().all(|f| *f == failed[0]), "{failed:?}");
}

#[test]
fn an_open_door_lets_anybody_in_and_takes_logins_too() {
    let mut talk = Talk::new(admission(false, None));
    assert_eq!(talk.judged(ApiKey::Produce), Judgement::Serve);
    assert!(talk.door.principal().is_anonymous());
    let (answer, reply) = talk.handshake(SHA_256.name(), 1);
    assert_eq!(answer.error_code, ErrorCode::IllegalSaslState.code());
    assert!(reply.ends.is_none(), "it is in already");
    let mut talk = Talk::new(admission(false, None));
    assert_eq!(talk.login("bob", "b").0.error_code, 0);
    assert_eq!(talk.door.principal(), &Principal::user("bob"));
}

#[test]
fn trap_32_an_unknown_mechanism_is_answered_with_those_there_are() {
    for mechanism in ["GSSAPI", "SCRAM-SHA-512", "scram-sha-256"] {
        let (answer, reply) = Talk::new(admission(true, None)).handshake(mechanism, 1);
        assert_eq!(
            answer.error_code,
            ErrorCode::UnsupportedSaslMechanism.code()
        );
        assert_eq!(answer.mechanisms, [SHA_256.name().into()]);
        assert!(matches!(reply.ends, Some(Ended::Mechanism(..))));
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
    assert_eq!(talk.judged(ApiKey::Produce), Judgement::Serve);
}

#[test]
fn a_login_expires_and_can_be_repeated_by_the_same_user_only() {
    let mut talk = Talk::new(admission(true, Some(60)));
    assert_eq!(talk.login("ann", "a").0.session_lifetime_ms, 60_000);
    talk.after(59);
    assert!(!talk.door.has_expired(Some(ApiKey::Produce), talk.now));
    talk.after(1);
    assert!(talk.door.has_expired(Some(ApiKey::Produce), talk.now));
    assert!(!talk.door.has_expired(Some(ApiKey::SaslHandshake), talk.now));
    assert_eq!(talk.login("ann", "a").0.error_code, 0);
    assert!(!talk.door.has_expired(Some(ApiKey::Produce), talk.now));
    talk.after(30);
    let (answer, reply) = talk.login("bob", "b");
    assert_eq!(
        answer.error_code,
        ErrorCode::SaslAuthenticationFailed.code()
    );
    assert!(matches!(reply.ends, Some(Ended::OtherUser(..))));
}

#[test]
fn a_request_in_the_middle_of_a_login_ends_it() {
    let mut talk = Talk::new(admission(true, None));
    talk.handshake(SHA_256.name(), 1);
    let refused = Judgement::Refuse(Ended::Interrupted("Produce"));
    assert_eq!(talk.judged(ApiKey::Produce), refused);
    let mut talk = Talk::new(admission(true, None));
    let (answer, reply) = talk.token("n,,n=ann,r=x");
    assert_eq!(answer.error_code, ErrorCode::IllegalSaslState.code());
    assert!(reply.ends.is_some());
}

#[test]
fn a_user_who_is_deleted_in_the_middle_of_a_login_does_not_get_in() {
    let mut talk = Talk::new(admission(true, None));
    talk.handshake(SHA_256.name(), 1);
    let (login, first) = Login::new(SHA_256, "ann", b"a", "client");
    let (asked, _) = talk.token(&first);
    let (_, last) = login.prove(&asked.auth_bytes).unwrap();
    talk.door.hear(Arc::new(Admission {
        users: users(&[("bob", "b")]),
        ..admission(true, None)
    }));
    let (answer, reply) = talk.token(&last);
    assert_ne!(answer.error_code, 0);
    assert!(matches!(reply.ends, Some(Ended::Failed { .. })));
}

#[test]
fn a_user_who_is_deleted_is_not_let_in_any_more() {
    let mut talk = Talk::new(admission(true, None));
    talk.login("ann", "a");
    let with = |all: &[(&str, &str)]| {
        Arc::new(Admission {
            users: users(all),
            ..admission(true, None)
        })
    };
    assert!(talk.door.hear(with(&[("ann", "new")])), "Kafka's go on too");
    assert!(!talk.door.hear(with(&[("bob", "b")])));
    let mut anybody = Talk::new(admission(false, None));
    anybody.judged(ApiKey::Produce);
    assert!(anybody.door.hear(Arc::new(admission(false, None))));
    assert!(!anybody.door.hear(Arc::new(admission(true, None))));
}

#[test]
fn a_certificate_is_as_good_as_a_login_and_a_login_counts_more() {
    let shown = Some(Principal::user("CN=ann"));
    let mut door = Door::new(Arc::new(admission(true, None)), true, shown);
    let now = Instant::now();
    assert_eq!(door.judge(Some(ApiKey::Produce), now), Judgement::Serve);
    assert_eq!(door.principal(), &Principal::user("CN=ann"));
    let shown = Some(Principal::user("CN=ann"));
    let mut talk = Talk {
        door: Door::new(Arc::new(admission(true, None)), true, shown),
        now,
    };
    talk.login("bob", "b");
    assert_eq!(talk.door.principal(), &Principal::user("bob"));
}

#[test]
fn a_login_has_a_deadline_from_the_first_byte_on() {
    let mut talk = Talk::new(admission(true, None));
    assert_eq!(talk.door.deadline(), None, "the listener's own counts");
    talk.door.heard(talk.now);
    assert!(talk.door.deadline().is_some());
    talk.login("ann", "a");
    assert_eq!(talk.door.deadline(), None);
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
        (Mechanism::ALL.to_vec(), true),
        (vec![Mechanism::Sha512], false),
    ] {
        let mut changed = admission(true, None);
        changed.terms.mechanisms = mechanisms;
        assert_eq!(done.door.hear(Arc::new(changed.clone())), stays);
        assert_eq!(pending.door.hear(Arc::new(changed)), stays);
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
            door: Door::new(with(ClientCertificates::Requested), true, principal),
            now: Instant::now(),
        };
        if password {
            talk.login("ann", "a");
        }
        assert_eq!(
            talk.door.hear(with(setting)),
            stays,
            "{certificate}, {password}, {setting:?}"
        );
    }
}
