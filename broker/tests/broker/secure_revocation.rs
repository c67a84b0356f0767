//! Certificate revocation lists. All test CAs have the same subject, as those of `logctl` up to 0.1.3 do.

use crate::common::pki::{ADMIN, Pki, about, connect, tls};
use crate::common::{Broker, PATIENCE, free_addresses, until, until_seen};
use crate::secure_cluster::{operator, seeds};
use crate::secure_files::is_served;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use logd_proto::rpc::admin::HealthRequest;
use rcgen::{
    BasicConstraints, CertificateRevocationListParams, CertifiedIssuer, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams, SigningKey, date_time_ymd,
};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CRL_FILE: &str = "LOGD_TLS__CRL_FILE";

/// A list that expires at the start of `year`.
fn list(pki: &Pki, year: i32, serials: &[&[u8]]) -> String {
    let revoked = serials.iter().map(|serial| RevokedCertParams {
        serial_number: serial.to_vec().into(),
        revocation_time: date_time_ymd(2000, 1, 1),
        reason_code: None,
        invalidity_date: None,
    });
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2000, 1, 1),
        next_update: date_time_ymd(year, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params
        .signed_by(&pki.authority)
        .and_then(|list| list.pem())
        .expect("a list")
}

/// A list that rcgen cannot write: its issuer is a PrintableString, as in those of cfssl, and it may be a delta list of `base`.
fn printable_list(pki: &Pki, serial: u8, base: Option<u8>) -> String {
    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = match u16::try_from(content.len())
            .expect("a short element")
            .to_be_bytes()
        {
            [0, short @ ..128] => vec![short],
            [0, low] => vec![0x81, low],
            [high, low] => vec![0x82, high, low],
        };
        [vec![tag], length, content].concat()
    }
    let sequence = |parts: &[&[u8]]| element(0x30, parts);
    let ecdsa_with_sha384 = sequence(&[b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x03"]);
    let common_name = sequence(&[
        b"\x06\x03\x55\x04\x03",
        &element(0x13, &[b"rcgen self signed cert"]),
    ]);
    let (issuer, time) = (
        sequence(&[&element(0x31, &[&common_name])]),
        element(0x17, &[b"250101000000Z"]),
    );
    let entries = sequence(&[&sequence(&[&[2, 1, serial], &time])]);
    let delta = base.map_or_else(Vec::new, |base| {
        let indicator = sequence(&[b"\x06\x03\x55\x1d\x1b\x01\x01\xff", &[4, 3, 2, 1, base]]);
        element(0xa0, &[&sequence(&[&indicator])])
    });
    let signed = sequence(&[
        &[2, 1, 1],
        &ecdsa_with_sha384,
        &issuer,
        &time,
        &entries,
        &delta,
    ]);
    let signature = pki.authority.key().sign(&signed).expect("a signature");
    let list = sequence(&[
        &signed,
        &ecdsa_with_sha384,
        &element(3, &[&[0], &signature]),
    ]);
    format!(
        "-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n",
        BASE64_STANDARD.encode(list)
    )
}

fn replace(path: &Path, contents: &str) {
    fs::write(path.with_extension("new"), contents).expect("written");
    fs::rename(path.with_extension("new"), path).expect("renamed");
}

/// A user of `issuer` who trusts `brokers`.
fn user(issuer: &Pki, brokers: &Pki, name: &str, serial: u64) -> PathBuf {
    let mut params = about(name, &[]);
    params.serial_number = Some(serial.into());
    let folder = issuer.sign(name, &params);
    fs::write(folder.join("ca.crt"), brokers.authority.pem()).expect("written");
    folder
}

fn settings(pki: &Pki, name: &str) -> Vec<(&'static str, String)> {
    let mut settings = pki.closed(&pki.broker(name));
    settings.push((CRL_FILE, pki.path("ca.crl").display().to_string()));
    settings
}

async fn is_admitted(folder: &Path, to: SocketAddr) -> bool {
    match tls(folder)
        .connect(&to.to_string(), "kafka", PATIENCE)
        .await
    {
        Ok(mut socket) => is_served(&mut socket).await,
        Err(_) => false,
    }
}

async fn until_problem(broker: &Broker, problem: &str, expected: bool) {
    let series = format!("logd_tls_revocation_list_problem{{problem=\"{problem}\"}}");
    until_seen(
        problem,
        async || broker.metric(&series) > 0.0,
        |seen| *seen == expected,
    )
    .await;
}

#[tokio::test]
async fn a_revocation_ends_open_connections_and_spares_other_cas_of_the_same_name() {
    let (pki, with_list, without_list) = (Pki::new(), Pki::new(), Pki::new());
    let (mut settings, place) = (settings(&pki, "kafka-1"), free_addresses());
    settings.extend([
        ("LOGD_ADMIN__TLS", "true".into()),
        ("LOGD_CONSOLE__ENABLE", "true".into()),
    ]);
    let bundle = [&pki, &with_list, &without_list].map(|ca| ca.authority.pem());
    fs::write(pki.path("kafka-1/ca.crt"), bundle.concat()).expect("written");
    replace(&pki.path("ca.crl"), &list(&with_list, 2999, &[]));
    let [ann, bob, eve] = [(&pki, "ann"), (&with_list, "bob"), (&without_list, "eve")]
        .map(|(issuer, name)| user(issuer, &pki, name, 7));
    let broker = Broker::spawn_with(place, "", &settings);
    broker.wait();

    let [kafka, admin, rpc] = place;
    let mut others = connect(&bob, kafka).await;
    let mut revoked = Vec::new();
    for (port, protocol, greeting) in [
        (kafka, "kafka", &b""[..]),
        (admin, "http/1.1", b""),
        (rpc, "h2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ] {
        let mut socket = tls(&ann)
            .connect(&port.to_string(), protocol, PATIENCE)
            .await
            .expect("accepted");
        socket.write_all(greeting).await.expect("sent");
        revoked.push(socket);
    }
    assert!(is_served(&mut revoked[0]).await && is_served(&mut others).await);

    replace(
        &pki.path("ca.crl"),
        &(list(&with_list, 2999, &[&[8]]) + &list(&pki, 2999, &[&[7]])),
    );
    for socket in &mut revoked {
        let closed = tokio::time::timeout(PATIENCE, socket.read_to_end(&mut Vec::new()))
            .await
            .is_ok();
        assert!(closed, "a connection of the revoked certificate stays open");
    }
    assert!(!is_admitted(&ann, kafka).await);
    pki.until_said("is revoked");
    assert!(
        is_served(&mut others).await
            && is_admitted(&bob, kafka).await
            && is_admitted(&eve, kafka).await
    );
}

#[tokio::test]
async fn an_expired_or_unusable_list_still_revokes_also_after_a_restart() {
    let (pki, place) = (Pki::new(), free_addresses());
    let (ann, path, expired) = (
        user(&pki, &pki, "ann", 7),
        pki.path("ca.crl"),
        list(&pki, 2001, &[&[7]]),
    );
    replace(&path, &expired);
    let mut broker = Broker::spawn_with(place, "", &settings(&pki, "kafka-1"));
    broker.wait();
    until_problem(&broker, "expired", true).await;
    assert!(!is_admitted(&ann, place[0]).await);

    replace(
        &path,
        &(list(&pki, 2999, &[]) + &expired[..expired.len() / 2]),
    );
    until_problem(&broker, "unusable", true).await;
    assert!(!is_admitted(&ann, place[0]).await);
    fs::remove_file(&path).expect("removed");
    broker.kill_and_restart();
    until_problem(&broker, "unusable", true).await;
    assert!(!is_admitted(&ann, place[0]).await && is_admitted(&pki.user(ADMIN), place[0]).await);

    replace(&path, &list(&pki, 2999, &[]));
    until_problem(&broker, "unusable", false).await;
    assert!(is_admitted(&ann, place[0]).await);

    replace(&path, "");
    broker.kill();
    broker.respawn_wiped();
    until("a broker without any usable list exits", || {
        !broker.is_running()
    });
    pki.until_said("there is no revocation list in it");
}

#[tokio::test]
async fn a_delta_list_in_place_of_its_base_keeps_the_earlier_revocations_and_raises_the_alert() {
    let (pki, place) = (Pki::new(), free_addresses());
    let (earlier, later) = (user(&pki, &pki, "ann", 7), user(&pki, &pki, "bob", 8));
    let (base, delta) = (list(&pki, 2999, &[&[7]]), printable_list(&pki, 8, Some(1)));
    replace(&pki.path("ca.crl"), &base);
    let mut broker = Broker::spawn_with(place, "", &settings(&pki, "kafka-1"));
    broker.wait();
    until("the list is saved", || {
        broker.data.path().join("revocation-lists").exists()
    });

    replace(&pki.path("ca.crl"), &delta);
    for _ in 0..2 {
        broker.kill_and_restart();
        assert!(!is_admitted(&earlier, place[0]).await && !is_admitted(&later, place[0]).await);
        assert!(is_admitted(&pki.user(ADMIN), place[0]).await);
        until_problem(&broker, "incomplete", true).await;
    }
    pki.until_said("base list is missing");

    replace(&pki.path("ca.crl"), &(base + &delta));
    until_problem(&broker, "incomplete", false).await;
    assert!(!is_admitted(&earlier, place[0]).await && !is_admitted(&later, place[0]).await);
}

#[tokio::test]
async fn a_broker_does_not_start_with_a_delta_list_whose_saved_base_is_damaged() {
    let (pki, place) = (Pki::new(), free_addresses());
    let ann = user(&pki, &pki, "ann", 7);
    let (base, delta) = (list(&pki, 2999, &[&[7]]), printable_list(&pki, 8, Some(1)));
    replace(&pki.path("ca.crl"), &base);
    let mut broker = Broker::spawn_with(place, "", &settings(&pki, "kafka-1"));
    let copy = broker.data.path().join("revocation-lists");
    until("the list is saved", || copy.exists());
    broker.kill();

    replace(&pki.path("ca.crl"), &delta);
    replace(&copy, &base[..base.len() / 2]);
    broker.respawn();
    until("the broker exits", || !broker.is_running());
    pki.until_said("add the base list to the file");

    replace(&pki.path("ca.crl"), &(base + &delta));
    broker.restart();
    assert!(!is_admitted(&ann, place[0]).await && is_admitted(&pki.user(ADMIN), place[0]).await);
}

#[test]
fn a_list_revokes_whatever_string_type_its_issuer_has() {
    let pki = Pki::new();
    let lists = logd_crypto::RevocationLists::parse(printable_list(&pki, 7, None).as_bytes())
        .expect("a list");
    let trusted = [pki.authority.der().clone()];
    for (serial, is_revoked) in [(7_u64, true), (8, false)] {
        let mut params = about("ann", &[]);
        params.serial_number = Some(serial.into());
        let certificate = params.signed_by(&KeyPair::generate().expect("a key"), &pki.authority);
        assert_eq!(
            lists.revokes(certificate.expect("a certificate").der(), &[], &trusted),
            is_revoked
        );
    }
    assert_eq!(lists.gaps(&trusted), []);
}

#[tokio::test]
async fn a_revoked_intermediate_ca_in_the_ca_file_vouches_for_nobody() {
    let (pki, mut intermediate, place) = (Pki::new(), Pki::new(), free_addresses());
    let mut params = about("intermediate", &[]);
    (params.is_ca, params.serial_number) =
        (IsCa::Ca(BasicConstraints::Unconstrained), Some(9.into()));
    intermediate.authority =
        CertifiedIssuer::signed_by(params, KeyPair::generate().expect("a key"), &pki.authority)
            .expect("a CA");
    let (settings, ann) = (
        settings(&pki, "kafka-1"),
        user(&intermediate, &pki, "ann", 7),
    );
    fs::write(
        pki.path("kafka-1/ca.crt"),
        pki.authority.pem() + &intermediate.authority.pem(),
    )
    .expect("written");
    replace(&pki.path("ca.crl"), &list(&pki, 2999, &[&[7]]));
    let mut broker = Broker::spawn_with(place, "", &settings);
    broker.wait();
    assert!(is_admitted(&ann, place[0]).await);
    replace(&pki.path("ca.crl"), &list(&pki, 2999, &[&[9]]));
    broker.kill_and_restart();
    assert!(!is_admitted(&ann, place[0]).await);
}

#[test]
fn a_reissued_intermediate_ca_and_a_root_with_a_listed_serial_stay_trusted() {
    let authority = |name, serial: u64| {
        let mut params = about(name, &[]);
        (params.is_ca, params.serial_number) = (
            IsCa::Ca(BasicConstraints::Unconstrained),
            Some(serial.into()),
        );
        params
    };
    let (mut pki, key) = (Pki::new(), KeyPair::generate().expect("a key"));
    pki.authority =
        CertifiedIssuer::self_signed(authority("root", 1), KeyPair::generate().expect("a key"))
            .expect("a CA");
    let reissued = authority("intermediate", 2)
        .signed_by(&key, &pki.authority)
        .expect("a CA");
    let first = CertifiedIssuer::signed_by(authority("intermediate", 1), key, &pki.authority)
        .expect("a CA");
    let leaf = about("ann", &[])
        .signed_by(&KeyPair::generate().expect("a key"), &first)
        .expect("a certificate");
    let lists =
        logd_crypto::RevocationLists::parse(list(&pki, 2999, &[&[1]]).as_bytes()).expect("a list");
    let trusted = [pki.authority.der().clone(), first.der().clone()];
    assert!(lists.revokes(leaf.der(), &[], &trusted));
    assert!(!lists.revokes(leaf.der(), &[reissued.der().clone()], &trusted));
}

#[tokio::test]
async fn a_connection_that_has_outlived_its_ca_ends_when_the_next_ca_revokes_its_key() {
    let (pki, retired, place) = (Pki::new(), Pki::new(), free_addresses());
    let (settings, ann) = (settings(&pki, "kafka-1"), user(&retired, &pki, "ann", 7));
    replace(
        &pki.path("kafka-1/ca.crt"),
        &(pki.authority.pem() + &retired.authority.pem()),
    );
    replace(&pki.path("ca.crl"), &list(&pki, 2999, &[]));
    let broker = Broker::spawn_with(place, "", &settings);
    broker.wait();
    let mut socket = connect(&ann, place[0]).await;
    assert!(is_served(&mut socket).await);
    replace(&pki.path("kafka-1/ca.crt"), &pki.authority.pem());
    replace(
        &pki.path("ca.crl"),
        &list(&pki, 2999, &[&serial_of_key(&ann)]),
    );
    assert!(
        tokio::time::timeout(PATIENCE, socket.read_to_end(&mut Vec::new()))
            .await
            .is_ok()
    );
}

fn serial_of_key(holder: &Path) -> Vec<u8> {
    let key = KeyPair::from_pem(&fs::read_to_string(holder.join("tls.key")).expect("a key"))
        .expect("a key");
    logd_crypto::key_serial(&rcgen::PublicKeyData::subject_public_key_info(&key))
}

/// The revoked broker has a file of its own, which it may never get.
#[tokio::test]
async fn a_broker_whose_key_is_revoked_is_cut_off_and_the_others_continue() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    replace(&pki.path("ca.crl"), &list(&pki, 2999, &[]));
    let all = [
        settings(&pki, "kafka-1"),
        settings(&pki, "kafka-2"),
        pki.closed(&pki.broker("kafka-3")),
    ];
    let brokers: Vec<_> = places
        .iter()
        .zip(&all)
        .map(|(place, settings)| Broker::spawn_with(*place, &seeds(&places), settings))
        .collect();
    brokers.iter().for_each(Broker::wait);
    let (admin, mut clients) = (pki.user(ADMIN), Vec::new());
    for place in &places {
        clients.push(operator(&admin, place[2]).await);
    }
    let view = async |index: usize| {
        let health = clients[index]
            .clone()
            .health(HealthRequest::default())
            .await
            .ok()?
            .into_inner();
        Some((health.dead_brokers.len(), health.metadata_leaderless))
    };
    until_seen(
        "the cluster has formed",
        async || view(2).await,
        |seen| *seen == Some((0, false)),
    )
    .await;

    let serial = serial_of_key(&pki.path("kafka-3"));
    replace(&pki.path("ca.crl"), &list(&pki, 2999, &[&serial]));
    for (index, expected) in [(0, (1, false)), (1, (1, false)), (2, (2, true))] {
        until_seen(
            "the broker is cut off",
            async || view(index).await,
            |seen| *seen == Some(expected),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_in_a_ca_file_applies_to_a_client_and_is_refused_by_a_broker() {
    let pki = Pki::new();
    let folder = pki.broker("one");
    let broker = Broker::start_with(&pki.closed(&folder));
    let ca_file = folder.join("ca.crt");
    let authority = fs::read_to_string(&ca_file).expect("a CA");
    let mut gone = about("gone", &[]);
    gone.serial_number = Some(vec![7].into());
    let certificate = fs::read(pki.sign("gone", &gone).join("tls.crt")).expect("a certificate");
    let chain = logd_proto::pem::certificates(&certificate).expect("PEM");
    let both = authority + &list(&pki, 2999, &[&[7]]);
    let trust = logd_crypto::TrustStore::parse(both.as_bytes(), None).expect("CAs");
    assert!(trust.revokes(&chain[0], &[]));

    fs::write(&ca_file, both).expect("written");
    let checked = broker.config_check();
    let said = String::from_utf8_lossy(&checked.stderr);
    assert!(!checked.status.success(), "{said}");
    assert!(
        said.contains("move that to the file in tls.crl_file"),
        "{said}"
    );
}
