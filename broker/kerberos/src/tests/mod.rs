mod client;
mod fuzz;

use crate::{Acceptor, Keytab, LoginError, Randomness, Step};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Login, NOW, SUBKEY, VALID, choice, keytab_file};
use std::time::Duration;

const ACCEPTOR_SUBKEY: u8 = 9;
const RANDOM: Randomness = Randomness {
    subkey: [ACCEPTOR_SUBKEY; 32],
    confounder: [0; 16],
};

fn acceptor() -> Acceptor {
    Acceptor::new(Duration::from_secs(300), 4)
}

fn keytab() -> Keytab {
    let file = keytab_file(&[
        ("host", 300, 18, 1),
        ("host", 300, 23, 1),
        ("host", 301, 18, 2),
        ("other", 300, 18, 4),
    ]);
    Keytab::parse(&file, &["kafka/host@R".into()]).unwrap()
}

/// The client's principal, or the error.
fn log_in(keytab: &Keytab, now: u64, messages: &[Vec<u8>]) -> Result<String, LoginError> {
    let mut step = acceptor().accept(keytab, &messages[0], now, &RANDOM)?;
    let mut messages = messages[1..].iter();
    loop {
        step = match step {
            Step::Challenge(_, exchange) => {
                exchange.advance(messages.next().expect("another message"))?
            }
            Step::Authenticated(client) => return Ok(client.to_string()),
        }
    }
}

/// The time, the keytab and the client's two messages.
fn recorded_logins() -> Vec<(u64, [Vec<u8>; 3])> {
    let rows = include_str!("../../testdata/mit-logins.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    let rows = rows.map(|row| Vec::from_iter(row.split(' ')));
    rows.map(|row| {
        (
            row[1].parse().unwrap(),
            [2, 3, 4].map(|index| BASE64.decode(row[index]).unwrap()),
        )
    })
    .collect()
}

#[test]
fn logins_of_mit_kerberos_succeed_with_each_encryption_type() {
    assert_eq!(recorded_logins().len(), 4);
    for (time, [keytab, messages @ ..]) in recorded_logins() {
        assert_eq!(
            log_in(&Keytab::parse(&keytab, &[]).unwrap(), time, &messages).unwrap(),
            "app@SHOP.TEST"
        );
    }
}

type Change = fn(&mut Login);

fn log_in_with(change: Change) -> Result<String, LoginError> {
    let mut login = VALID;
    change(&mut login);
    log_in(&keytab(), NOW, &[login.token(), choice(SUBKEY, 1, 0)])
}

#[test]
fn aliases_every_key_version_and_times_within_the_skew_are_accepted() {
    let changes: [Change; 8] = [
        |l| l.service = "kafka/alias",
        |l| (l.key_version, l.service_key) = (301, 2),
        |l| l.key_version = 5,
        |l| l.service = "kafka/HOST",
        |l| l.end = NOW - 300,
        |l| l.start = NOW + 300,
        |l| l.time = NOW - 300,
        |l| l.time = NOW + 300,
    ];
    for change in changes {
        assert_eq!(log_in_with(change).unwrap(), "app@R");
    }
}

#[test]
fn a_key_of_version_0_is_tried_before_other_versions() {
    let entries = [1, 2, 3, 4, 0].map(|version| ("host", version, 18, version as u8 + 1));
    let keytab = Keytab::parse(&keytab_file(&entries), &[]).unwrap();
    log_in(&keytab, NOW, &[VALID.token(), choice(SUBKEY, 1, 0)]).unwrap();
}

#[test]
fn each_fault_is_refused_with_its_cause() {
    let faults: &[(Change, &str)] = &[
        (
            |l| l.service_key = 3,
            "wrong key for kafka/host@R, version 300",
        ),
        (
            |l| (l.key_version, l.service_key) = (302, 3),
            "with version 302",
        ),
        (|l| l.ticket_type = 17, "type aes128-cts-hmac-sha1-96"),
        (
            |l| (l.service, l.service_key) = ("kafka/other", 4),
            "is for kafka/other@R",
        ),
        (|l| (l.service, l.service_key) = ("a\n", 3), r"is for a\n@R"),
        (|l| l.service = "1/2/3/4/5/6/7/8/9", "token is malformed"),
        (|l| l.ticket_type = 23, "rc4-hmac"),
        (|l| l.session_type = 16, "session key has the weak"),
        (|l| l.subkey_type = 23, "subkey has the weak"),
        (|l| l.subkey_type = 17, "subkey is malformed"),
        (|l| l.end = NOW - 301, "expired 301 s ago"),
        (|l| l.start = NOW + 301, "not valid yet"),
        (|l| l.flags[0] = 1, "not valid yet"),
        (|l| l.flags[2] = 0x80, "anonymous"),
        (|l| l.time = NOW - 301, "clock skew"),
        (|l| l.time = NOW + 301, "clock skew"),
        (|l| l.claimed_client = "admin", "does not belong"),
        (|l| l.authenticator_key = 6, "does not belong"),
        (|l| l.checksum_type = 16, "authenticator is malformed"),
        (|l| l.is_mutual = true, "response to the AP-REP"),
    ];
    for (change, expected) in faults {
        let error = log_in_with(*change).expect_err(expected).to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn the_last_message_needs_the_right_key_direction_and_layer() {
    let one_way = |last| log_in(&keytab(), NOW, &[VALID.token(), last]);
    assert!(one_way(choice(SUBKEY, 1, 12)).is_ok() && one_way(choice(SUBKEY, 1, 28)).is_ok());
    assert!(matches!(
        one_way(choice(SUBKEY, 4, 0)),
        Err(LoginError::SecurityLayer(_))
    ));
    let reflected = crate::wrap::sign(&client::key(SUBKEY), false, 0, &[1, 0, 0, 0]);
    let mut unsigned = choice(SUBKEY, 1, 0);
    unsigned[5] = 0;
    for last in [
        choice(7, 1, 0),
        reflected,
        unsigned[..16].to_vec(),
        unsigned,
        vec![],
    ] {
        assert!(matches!(one_way(last), Err(LoginError::Signature(_))));
    }
    let token = Login {
        is_mutual: true,
        ..VALID
    }
    .token();
    let mutual = |key| log_in(&keytab(), NOW, &[token.clone(), vec![], choice(key, 1, 0)]);
    assert!(mutual(ACCEPTOR_SUBKEY).is_ok() && mutual(SUBKEY).is_err());
}

#[test]
fn replays_are_refused_and_one_client_cannot_fill_the_cache() {
    let (acceptor, keytab) = (acceptor(), keytab());
    let accept = |now, change: Change| {
        let mut login = VALID;
        change(&mut login);
        acceptor.accept(&keytab, &login.token(), now, &RANDOM).err()
    };
    assert_eq!(accept(NOW - 300, |_| {}), None);
    assert_eq!(accept(NOW, |l| l.confounder = 1), None);
    assert!(matches!(
        accept(NOW, |l| l.confounder = 2),
        Some(LoginError::ReplayCacheFull(_))
    ));
    assert_eq!(
        accept(NOW, |l| (l.client, l.claimed_client) = ("web", "web")),
        None
    );
    // Changing an unprotected part of the token does not hide a replay.
    assert!(matches!(
        accept(NOW + 300, |l| l.service = "kafka/HOST"),
        Some(LoginError::Replay(_))
    ));
    assert_eq!(accept(NOW + 302, |l| l.time = NOW + 302), None);
}

#[test]
fn an_unusable_keytab_is_refused_with_its_cause() {
    let file = keytab_file(&[("host", 1, 18, 1), ("weak", 1, 23, 1)]);
    for (file, principal, expected) in [
        (&b"text"[..], "", "not a keytab"),
        (&file[..8], "", "no keys"),
        (&file[..30], "", "entry at byte 8"),
        (&keytab_file(&[("host", 1, 17, 1)]), "", "entry at byte 8"),
        (&file.repeat(10_000), "", "larger than"),
        (&file, "kafka/host@S", "only of kafka/host@R, kafka/weak@R"),
        (&file, "kafka/weak", "only rc4-hmac"),
    ] {
        let error = Keytab::parse(file, &[principal.into()])
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
