//! The PROXY protocol. The proxy is played by connections from 127.0.0.9.

use crate::common::access::{allow, connect_as, create_acls};
use crate::common::pki::{ADMIN, Pki, connect};
use crate::common::requests::ask;
use crate::common::{Broker, PATIENCE, until};
use crate::quota_requests::{CONNECTION, alter, is_served};
use logd::access::{Kind, Operation};
use logd_proto::messages::{DescribeClientQuotasRequest, MetadataRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PROXY: u8 = 9;
const TRUSTED: (&str, &str) = ("LOGD_KAFKA__PROXY_PROTOCOL_FROM", "127.0.0.8/30");

fn v1(client: u8) -> Vec<u8> {
    format!("PROXY TCP4 127.0.0.{client} 127.0.0.1 4000 9092\r\n").into()
}

/// `command`: 0 is LOCAL, 1 is PROXY.
fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).expect("it fits").to_be_bytes();
    let signature = &b"\r\n\r\n\0\r\nQUIT\n"[..];
    [signature, &[0x20 | command, family], &length, body].concat()
}

fn addresses(client: u8) -> Vec<u8> {
    vec![127, 0, 0, client, 127, 0, 0, 1, 15, 160, 35, 132]
}

async fn send(broker: &Broker, from: u8, header: &[u8]) -> TcpStream {
    let mut socket = connect_as(broker, from).await;
    socket.write_all(header).await.expect("sent");
    socket
}

async fn is_closed(mut socket: TcpStream) -> bool {
    let read = tokio::time::timeout(PATIENCE, socket.read(&mut [0])).await;
    matches!(read, Ok(Ok(0) | Err(_)))
}

/// Whether ACLs let the connection describe the cluster's configuration.
async fn is_allowed(socket: &mut TcpStream) -> bool {
    let response = ask(socket, &DescribeClientQuotasRequest::default(), 1).await;
    response.error_code == 0
}

#[tokio::test]
async fn acls_and_the_audit_log_see_the_clients_address() {
    let pki = Pki::new();
    let audit = pki.path("audit");
    let broker = Broker::start_with(&[
        TRUSTED,
        ("LOGD_AUTH__ACLS", "on"),
        ("LOGD_AUTH__ALLOW_IF_NO_ACL", "true"),
        ("LOGD_LOG__AUDIT_FILE", audit.to_str().expect("UTF-8")),
    ]);
    let acl = allow(50, Operation::DescribeConfigs, Kind::Cluster, "");
    create_acls(&mut broker.connect().await, vec![acl]).await;
    let with_extension = [addresses(50), vec![0xea, 0, 2, 1, 2]].concat();
    for (header, expected) in [
        (v1(50), true),
        (v1(51), false),
        (b"PROXY TCP6 ::ffff:127.0.0.50 ::1 1 2\r\n".to_vec(), true),
        (b"PROXY UNKNOWN\r\n".to_vec(), false),
        (v2(1, 0x11, &with_extension), true),
        (v2(0, 0x11, &addresses(50)), false),
        (v2(0, 0, &[]), false),
    ] {
        let allowed = is_allowed(&mut send(&broker, PROXY, &header).await).await;
        assert_eq!(allowed, expected, "{}", header.escape_ascii());
    }
    let mut trickling = connect_as(&broker, PROXY).await;
    trickling.set_nodelay(true).expect("an option");
    for byte in v1(50) {
        trickling.write_all(&[byte]).await.expect("sent");
        assert!(is_served(&mut broker.connect().await).await);
    }
    assert!(is_allowed(&mut trickling).await);
    assert!(is_allowed(&mut connect_as(&broker, 50).await).await);

    assert!(is_closed(send(&broker, 51, &v1(50)).await).await);
    assert!(is_closed(send(&broker, 51, &v2(1, 0x11, &addresses(50))).await).await);
    // The proxy's client sends a header of its own behind the proxy's.
    assert!(is_closed(send(&broker, PROXY, &[v1(52), v1(50)].concat()).await).await);
    for words in [
        "127.0.0.51:4000",
        "not in the listener's proxy_protocol_from",
    ] {
        let logged = || std::fs::read_to_string(&audit).is_ok_and(|log| log.contains(words));
        until(words, logged);
    }
}

#[tokio::test]
async fn a_proxy_must_send_a_valid_header_in_time() {
    let broker = Broker::start_with(&[TRUSTED, ("LOGD_LIMITS__HANDSHAKE_TIMEOUT_MS", "1000")]);
    drop(connect_as(&broker, PROXY).await);
    let bad = [
        vec![0, 0, 0, 10],
        b"PROXY TCP4 localhost 127.0.0.1 1 2\r\n".to_vec(),
        [&b"PROXY TCP4 "[..], &[b'1'; 200]].concat(),
        v2(1, 0x12, &addresses(50)),
        v2(1, 0x11, &[0; 4]),
        v2(1, 0x11, &[0; 5_000]),
        b"PROXY TCP4 127.".to_vec(),
        Vec::new(),
    ];
    let mut sockets = Vec::new();
    for header in &bad {
        sockets.push(send(&broker, PROXY, header).await);
    }
    for (socket, header) in sockets.into_iter().zip(&bad) {
        assert!(is_closed(socket).await, "{}", header.escape_ascii());
    }
    let closed = broker.metric("logd_kafka_connections_closed_total{reason=\"proxy\"}");
    assert_eq!(closed, bad.len() as f64, "a TCP health check is no error");
}

#[tokio::test]
async fn limits_and_quotas_count_each_client_behind_the_proxy() {
    let broker = Broker::start_with(&[TRUSTED, ("LOGD_LIMITS__MAX_CONNECTIONS_PER_ADDRESS", "30")]);
    let mut open = Vec::new();
    for client in [50; 30].into_iter().chain([51]) {
        let mut socket = send(&broker, PROXY, &v1(client)).await;
        assert!(is_served(&mut socket).await);
        open.push(socket);
    }
    assert!(is_closed(send(&broker, PROXY, &v1(50)).await).await);

    let (admin, entity) = (&mut broker.connect().await, [("ip", Some("127.0.0.52"))]);
    assert_eq!(alter(admin, &entity, &[(CONNECTION, Some(1.0))]).await, 0);
    let mut served = 0;
    while is_served(&mut send(&broker, PROXY, &v1(52)).await).await {
        served += 1;
        assert!(served < 1_000, "never refused");
    }
    let refused = "logd_kafka_connections_refused_total{reason=\"rate\"}";
    assert_eq!(broker.metric(refused), 1.0);
    assert!(is_served(&mut send(&broker, PROXY, &v1(53)).await).await);
}

#[tokio::test]
async fn tls_begins_behind_the_header() {
    let pki = Pki::new();
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.push((TRUSTED.0, TRUSTED.1.into()));
    let broker = Broker::start_with(&settings);
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let address = proxy.local_addr().expect("an address");
    let forward = async {
        let (mut client, _) = proxy.accept().await.expect("a client");
        // The header and the client's hello arrive in one segment.
        let mut first = v2(1, 0x11, &addresses(50));
        first.push(client.read_u8().await.expect("a hello"));
        let mut upstream = send(&broker, PROXY, &first).await;
        tokio::io::copy_bidirectional(&mut client, &mut upstream).await
    };
    let client = async {
        let mut stream = connect(&pki.user(ADMIN), address).await;
        ask(&mut stream, &MetadataRequest::default(), 9).await
    };
    tokio::select! {
        ended = forward => panic!("the broker hung up: {ended:?}"),
        response = client => assert_eq!(response.brokers.len(), 1),
    }
}
