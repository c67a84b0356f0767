//! Traps of certificates and keys in files, which others write at any time and in any order.

use crate::common::der::{content, parts};
use crate::common::pki::{ADMIN, Pki, connect, tls};
use crate::common::{Broker, PATIENCE, exchange, until_seen};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use logd_proto::api::encode_request;
use logd_proto::messages::MetadataRequest;
use logd_proto::pem;
use rustls::HandshakeKind;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Waits until a broker has taken new files, or refused them, so many times.
async fn until_looked_at(broker: &Broker, outcome: &str, times: f64) {
    let series = format!("logd_tls_reloads_total{{outcome=\"{outcome}\"}}");
    let look = async || broker.metric(&series);
    until_seen("the files are looked at", look, |n| *n >= times).await;
}

/// Whether a question is answered that is only for those who were let in.
pub async fn is_served(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> bool {
    let frame = encode_request(&MetadataRequest::default(), 1, 1, None);
    let frame = frame.expect("it encodes").to_bytes();
    exchange(socket, &frame).await.is_ok()
}

fn copy(name: &str, from: &Path, to: &Path) {
    fs::copy(from.join(name), to.join(name)).expect("copied");
}

#[tokio::test]
async fn secure_trap_08_an_older_kind_of_key_is_read_and_a_damaged_one_refused_with_the_command() {
    let pki = Pki::new();
    let folder = pki.broker("kafka-1");
    let file = folder.join("tls.key");
    let key = pem::private_key(&fs::read(&file).expect("a key")).expect("a key");
    // As `openssl ecparam -genkey` writes it: what the newer kind has inside.
    let older = BASE64_STANDARD.encode(content(parts(key.secret_der())[2]));
    let older = format!("-----BEGIN EC PRIVATE KEY-----\n{older}\n-----END EC PRIVATE KEY-----\n");
    fs::write(&file, older).expect("written");
    let broker = Broker::start_with(&pki.closed(&folder));
    let admin = pki.user(ADMIN);
    assert!(is_served(&mut connect(&admin, broker.kafka).await).await);

    let locked = "ENCRYPTED PRIVATE KEY-----\n";
    let locked = format!("-----BEGIN {locked}MAA=\n-----END {locked}");
    fs::write(&file, locked).expect("written");
    until_looked_at(&broker, "refused", 1.0).await;
    pki.until_said("openssl pkcs8 -topk8");
    assert!(is_served(&mut connect(&admin, broker.kafka).await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_trap_09_no_connection_fails_while_links_are_swapped_and_files_half_written() {
    let pki = Pki::new();
    let [first, second, third] = ["1", "2", "3"].map(|name| pki.broker(name));
    let (current, next) = (pki.path("current"), pki.path("next"));
    symlink(&first, &current).expect("a link");
    let broker = Broker::start_with(&pki.closed(&current));
    let (admin, to, stop) = (
        pki.user(ADMIN),
        broker.kafka,
        Arc::new(AtomicBool::new(false)),
    );
    let stopped = stop.clone();
    let connecting = tokio::spawn(async move {
        let mut served = 0;
        while !stopped.load(Ordering::Relaxed) {
            assert!(is_served(&mut connect(&admin, to).await).await);
            served += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        served
    });

    symlink(&second, &next).expect("a link");
    fs::rename(&next, &current).expect("swapped");
    until_looked_at(&broker, "taken", 1.0).await;
    copy("tls.crt", &third, &second);
    until_looked_at(&broker, "refused", 1.0).await;
    copy("tls.key", &third, &second);
    until_looked_at(&broker, "taken", 2.0).await;

    let socket = connect(&pki.user(ADMIN), to).await;
    let shown = socket.get_ref().1.peer_certificates().expect("one");
    let newest = pem::certificates(&fs::read(third.join("tls.crt")).expect("a file"));
    assert_eq!(shown, newest.expect("a certificate"));
    stop.store(true, Ordering::Relaxed);
    assert!(connecting.await.expect("no connection fails") > 0);
}

#[tokio::test]
async fn secure_trap_10_a_ticket_does_not_outlive_the_authority() {
    let pki = Pki::new();
    let folder = pki.broker("kafka-1");
    let broker = Broker::start_with(&pki.closed(&folder));
    let (ann, to) = (tls(&pki.user("ann")), broker.kafka.to_string());
    let connect = async || ann.connect(&to, "kafka", PATIENCE).await;
    for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let mut socket = connect().await.expect("the broker accepts");
        assert!(is_served(&mut socket).await);
        let had = socket.get_ref().1.handshake_kind();
        assert_eq!(had, Some(kind), "or this shows nothing");
    }
    fs::write(folder.join("ca.crt"), Pki::new().authority.pem()).expect("written");
    until_looked_at(&broker, "taken", 1.0).await;
    // The client may learn it only when it asks something.
    let served = match connect().await {
        Ok(mut socket) => is_served(&mut socket).await,
        Err(_) => false,
    };
    assert!(!served, "nobody knows its authority any more");
}
