//! Traps of TLS and of quotas that others fell into, at the Kafka port. Those of certificates in files are in
//! `secure_files`.

use crate::common::der::{element, parts};
use crate::common::pki::{ADMIN, Pki, about, connect};
use crate::common::requests::*;
use crate::common::{Broker, LOG, exchange, until_seen};
use logd_proto::api::{decode_response, encode_request};
use logd_proto::message;
use logd_proto::messages::*;
use rcgen::{BasicConstraints, IsCa, KeyPair, SigningKey};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A broker with a certificate, which asks who connects.
fn closed(pki: &Pki) -> Broker {
    Broker::start_with(&pki.closed(&pki.broker("kafka-1")))
}

/// A connection that little fits into: the last bytes of an answer find no room at first.
async fn narrow(to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(32 << 10).expect("an option");
    let pieces = socket2::SockRef::from(&socket).set_tcp_mss(1_400);
    pieces.expect("an option");
    socket.connect(to).await.expect("it accepts")
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_trap_01_a_large_answer_arrives_whole_at_a_slow_reader() {
    const RECORDS: usize = 50;
    const RECORD_BYTES: usize = 1_000_000;
    let pki = Pki::new();
    let broker = closed(&pki);
    let mut admin = connect(&pki.user(ADMIN), broker.kafka).await;
    create(&mut admin, "orders", 1, &[]).await;
    for _ in 0..RECORDS {
        let batch = vec![batch_of(now_ms(), RECORD_BYTES)];
        let done = produced(&mut admin, &produce("orders", -1, 30_000, batch)).await;
        assert_eq!(done[0].error_code, 0);
    }
    let mut wanted = fetch("orders", 0, 0, 0);
    wanted.max_bytes = 54 << 20;
    wanted.topics[0].partitions[0].partition_max_bytes = 54 << 20;
    let frame = encode_request(&wanted, FETCH_VERSION, 7, None).expect("it encodes");
    let key = KeyPair::generate().expect("a key");
    let shown = about(ADMIN, &[]).signed_by(&key, &pki.authority);
    let shown = shown.expect("a certificate");
    let reader = shake(narrow(broker.kafka).await, &pki, shown.der(), &key);
    let mut reader = reader.await.expect("the broker accepts");
    let answer = exchange(&mut reader, &frame.to_bytes()).await;
    let answer = answer.expect("the last bytes come without anybody asking for more");
    let answer = decode_response::<FetchRequest>(answer, FETCH_VERSION);
    let answer = answer.expect("it decodes").1;
    let records = answer.responses[0].partitions[0].records.as_ref();
    assert!(records.is_some_and(|r| r.len() > RECORDS * RECORD_BYTES));
}

/// What a broker says to these bytes before it hangs up.
async fn heard(broker: &Broker, bytes: &[u8]) -> Vec<u8> {
    let mut socket = broker.connect().await;
    socket.write_all(bytes).await.expect("sent");
    let mut heard = Vec::new();
    // A reset is an end too.
    let _ = socket.read_to_end(&mut heard).await;
    heard
}

#[tokio::test]
async fn secure_trap_02_who_speaks_no_tls_hears_nothing_and_the_log_says_what_to_set() {
    let pki = Pki::new();
    let broker = closed(&pki);
    let frame = encode_request(&ApiVersionsRequest::default(), 0, 1, None);
    let frame = frame.expect("it encodes").to_bytes();
    // Of clients in the same second only the first is in the log.
    let look = async || {
        assert_eq!(heard(&broker, &frame).await, b"", "an alert is no frame");
        pki.was_said("security.protocol=SSL or SASL_SSL")
    };
    until_seen("the log names the setting", look, |said| *said).await;
}

#[tokio::test]
async fn secure_trap_03_who_speaks_tls_to_an_open_port_is_in_the_log_with_what_to_set() {
    let pki = Pki::new();
    let log = pki.log().display().to_string();
    let broker = Broker::start_with(&[(LOG, log)]);
    let hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    let look = async || {
        assert_eq!(heard(&broker, &hello).await, b"");
        pki.was_said("security.protocol=PLAINTEXT")
    };
    until_seen("the log names the setting", look, |said| *said).await;
}

/// Shows a certificate that a client's library would not take.
#[derive(Debug)]
struct Shown(Arc<CertifiedKey>);

impl ResolvesClientCert for Shown {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Speaks TLS on a socket, and shows this certificate.
#[allow(
    deprecated,
    reason = "rustls would rather have a provider that brings a large C library"
)]
async fn shake(
    socket: TcpStream,
    pki: &Pki,
    shown: &[u8],
    key: &KeyPair,
) -> io::Result<TlsStream<TcpStream>> {
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let key = rustls::crypto::ring::sign::any_supported_type(&key).expect("a key");
    let shown = CertifiedKey::new(vec![CertificateDer::from(shown.to_vec())], key);
    let mut trusted = RootCertStore::empty();
    let authority = pki.authority.der().clone();
    trusted.add(authority).expect("an authority");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(trusted)
        .with_client_cert_resolver(Arc::new(Shown(Arc::new(shown))));
    let name = ServerName::try_from("localhost").expect("a name");
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, socket).await
}

/// Whether a client with this certificate is answered.
async fn lets_in(broker: &Broker, pki: &Pki, shown: &[u8], key: &KeyPair) -> bool {
    let Ok(mut stream) = shake(broker.connect().await, pki, shown, key).await else {
        return false;
    };
    let frame = encode_request(&ApiVersionsRequest::default(), 0, 1, None);
    let frame = frame.expect("it encodes").to_bytes();
    exchange(&mut stream, &frame).await.is_ok()
}

/// A certificate as `openssl x509 -req` makes it: of version 1, which has no extensions.
fn without_extensions(certificate: &[u8], authority: &KeyPair) -> Vec<u8> {
    const SEQUENCE: u8 = 0x30;
    const BITS: u8 = 3;
    const VERSION: u8 = 0xa0;
    const EXTENSIONS: u8 = 0xa3;
    let [said, algorithm, _] = parts(certificate)[..] else {
        panic!("a certificate has three parts");
    };
    let mut said = parts(said);
    said.retain(|part| ![VERSION, EXTENSIONS].contains(&part[0]));
    let said = element(SEQUENCE, &said.concat());
    let signature = authority.sign(&said).expect("a signature");
    let signature = element(BITS, &[vec![0], signature].concat());
    element(SEQUENCE, &[&said, algorithm, &signature].concat())
}

#[tokio::test]
async fn secure_trap_06_who_shows_a_certificate_of_version_1_is_in_the_log_with_a_way_out() {
    let pki = Pki::new();
    let broker = closed(&pki);
    let key = KeyPair::generate().expect("a key");
    let good = about("ann", &[]).signed_by(&key, &pki.authority);
    let good = good.expect("a certificate");
    assert!(lets_in(&broker, &pki, good.der(), &key).await);
    let old = without_extensions(good.der(), pki.authority.key());
    let look = async || {
        assert!(!lets_in(&broker, &pki, &old, &key).await);
        pki.was_said("version 1: sign it with extensions")
    };
    until_seen("the log says how to make a good one", look, |said| *said).await;
}

#[tokio::test]
async fn secure_trap_07_who_shows_an_authoritys_own_certificate_is_in_the_log_with_a_way_out() {
    let pki = Pki::new();
    let folder = pki.broker("kafka-1");
    // As `openssl req -x509` makes it, and known to the broker.
    let mut params = about("ann", &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let own = params.self_signed(&key).expect("a certificate");
    let both = pki.authority.pem() + &own.pem();
    std::fs::write(folder.join("ca.crt"), both).expect("written");
    let broker = Broker::start_with(&pki.closed(&folder));
    let look = async || {
        assert!(!lets_in(&broker, &pki, own.der(), &key).await);
        pki.was_said("let the authority sign another one")
    };
    until_seen("the log says how to make a good one", look, |said| *said).await;
}

/// Sets a limit of each client that has none of its own.
async fn limit(socket: &mut TcpStream, key: &str, bytes_per_second: f64) {
    let everybody = message!(alter_client_quotas_request::EntityData {
        entity_type: "client-id".into(),
        entity_name: None
    });
    let limit = message!(alter_client_quotas_request::OpData {
        key: key.into(),
        value: bytes_per_second
    });
    let entry = message!(alter_client_quotas_request::EntryData {
        entity: vec![everybody],
        ops: vec![limit]
    });
    let request = message!(AlterClientQuotasRequest {
        entries: vec![entry]
    });
    assert_eq!(ask(socket, &request, 1).await.entries[0].error_code, 0);
}

#[tokio::test]
async fn secure_trap_16_a_session_that_is_over_at_once_is_refused() {
    let broker = Broker::start();
    let set = |value| [("connections.max.reauth.ms", SET, Some(value))];
    let mut socket = broker.connect().await;
    let (code, why) = alter_or_try(&mut socket, (4, ""), &set("9999"), false).await;
    assert!(code != 0 && why.contains("10000"), "{code}: {why}");
    let (code, why) = alter_or_try(&mut socket, (4, ""), &set("10000"), false).await;
    assert_eq!(code, 0, "{why}");
}

#[tokio::test]
async fn secure_trap_23_who_has_to_wait_for_a_quota_is_not_taken_for_stalled() {
    const LIMIT: usize = 10_000;
    let broker = Broker::start_with(&[("LOGD_LIMITS__STALLED_TIMEOUT_MS", "1000")]);
    let mut socket = broker.connect().await;
    create(&mut socket, "orders", 1, &[]).await;
    limit(&mut socket, "producer_byte_rate", LIMIT as f64).await;
    // Ten seconds' worth are free.
    let batch = vec![batch_of(now_ms(), 13 * LIMIT)];
    let many = encode_request(
        &produce("orders", -1, 30_000, batch),
        PRODUCE_VERSION,
        1,
        Some("c"),
    );
    let next = encode_request(
        &produce("orders", -1, 30_000, vec![fresh_batch()]),
        PRODUCE_VERSION,
        2,
        Some("c"),
    );
    let next = next.expect("it encodes").to_bytes();
    let (begun, rest) = next.split_at(20);
    let both = [&many.expect("it encodes").to_bytes()[..], begun].concat();
    let decoded = |answer| decode_response::<ProduceRequest>(answer, PRODUCE_VERSION);
    let answer = exchange(&mut socket, &both).await.expect("an answer");
    let throttled = decoded(answer).expect("it decodes").1.throttle_time_ms;
    assert!(throttled > 2_000, "{throttled} ms");
    // Its client sends on when it may, and not before.
    tokio::time::sleep(Duration::from_millis(throttled as u64)).await;
    let answer = exchange(&mut socket, rest).await.expect("it is let go on");
    assert_eq!(decoded(answer).expect("it decodes").0, 2);
}

#[tokio::test]
async fn secure_trap_24_a_batch_larger_than_ten_seconds_of_the_quota_comes_all_the_same() {
    const LIMIT: usize = 10_000;
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "orders", 1, &[]).await;
    for _ in 0..2 {
        let batch = vec![batch_of(now_ms(), 50 * LIMIT)];
        let done = produced(&mut socket, &produce("orders", -1, 30_000, batch)).await;
        assert_eq!(done[0].error_code, 0);
    }
    limit(&mut socket, "consumer_byte_rate", LIMIT as f64).await;
    let mut next = async |offset| {
        let mut answer = ask(&mut socket, &fetch("orders", offset, 1, 0), FETCH_VERSION).await;
        let partition = answer.responses.pop().map(|mut t| t.partitions.remove(0));
        let records = partition.and_then(|p| p.records);
        let bytes = records.map_or(0, |records| records.len());
        (bytes > 50 * LIMIT, answer.throttle_time_ms > 0)
    };
    assert_eq!(next(0).await, (true, false));
    assert_eq!(next(1).await, (false, true), "it is waited for now");
}
