//! Clients that send garbage, stall, or read nothing.

use super::client::{Client, get, new_session, read_frame, set};
use super::{Ensemble, broker};
use crate::common::requests::{self, fresh_batch, produce, produced};
use crate::common::{metric, until};
use bytes::BytesMut;
use logd_proto::zookeeper::{CreateMode, ErrorCode, REQUEST_BYTES_MAX, Request};
use std::net::SocketAddr;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

fn closed_for(admin: SocketAddr, reason: &str) -> f64 {
    metric(
        admin,
        &format!("logd_zookeeper_connections_closed_total{{reason=\"{reason}\"}}"),
    )
}

/// The broker closes the connection without a response.
async fn assert_rejected(address: SocketAddr, bytes: &[u8]) {
    let mut socket = TcpStream::connect(address).await.expect("the port accepts");
    socket.write_all(bytes).await.expect("sent");
    assert_eq!(read_frame(&mut socket).await, None, "{bytes:?}");
}

#[tokio::test]
async fn an_invalid_frame_closes_only_its_connection() {
    let (broker, address) = broker(&[]).await;
    let mut bystander = Client::connect(address).await;
    let oversized = (REQUEST_BYTES_MAX as u32 + 1).to_be_bytes();
    let invalid_lengths: [&[u8]; 3] = [&oversized, &[0; 4], &[0xff; 4]];
    for bytes in invalid_lengths {
        assert_rejected(address, bytes).await;
    }
    assert_eq!(closed_for(broker.admin, "frame_size"), 3.0);
    let truncated_handshake = [0, 0, 0, 3, 1, 2, 3];
    for bytes in [
        &truncated_handshake[..],
        b"GET / HTTP/1.1\r\n\r\n",
        &[0x16, 3, 1, 2, 0],
    ] {
        assert_rejected(address, bytes).await;
    }
    assert_eq!(closed_for(broker.admin, "malformed"), 3.0);

    let (no_header, truncated_auth) = ([0, 0, 0, 1, 9], [0, 0, 0, 8, 0, 0, 0, 1, 0, 0, 0, 100]);
    for bytes in invalid_lengths
        .into_iter()
        .chain([&no_header[..], &truncated_auth])
    {
        let mut client = Client::connect(address).await;
        client.send_bytes(bytes).await;
        assert_eq!(client.replies_until_closed().await, 0, "{bytes:?}");
        client.resume(address).await;
    }
    bystander.call(&Request::Ping).await.expect("still served");
}

#[tokio::test]
async fn requests_may_arrive_byte_by_byte_and_ahead_of_the_handshake_response() {
    let (_broker, address) = broker(&[]).await;
    let mut bytes = BytesMut::new();
    new_session().encode(&mut bytes);
    get("/", false).encode(1, &mut bytes);
    for chunk_bytes in [1, bytes.len()] {
        let mut socket = TcpStream::connect(address).await.expect("the port accepts");
        socket.set_nodelay(true).expect("TCP_NODELAY");
        for chunk in bytes.chunks(chunk_bytes) {
            socket.write_all(chunk).await.expect("sent");
        }
        read_frame(&mut socket).await.expect("the connect response");
        assert_eq!(
            read_frame(&mut socket).await.expect("a reply")[..4],
            [0, 0, 0, 1]
        );
    }
}

#[tokio::test]
async fn a_stalled_handshake_or_frame_times_out() {
    let timeouts = [
        ("LOGD_LIMITS__HANDSHAKE_TIMEOUT_MS", "1s"),
        ("LOGD_LIMITS__STALLED_TIMEOUT_MS", "2s"),
    ];
    let (broker, address) = broker(&timeouts).await;
    let mut client = Client::connect(address).await;
    client.send_bytes(&[0, 0, 1, 0, 1, 2, 3]).await;
    tokio::join!(
        assert_rejected(address, b""),
        assert_rejected(address, b"ru")
    );
    assert!(closed_for(broker.admin, "handshake") >= 2.0);
    assert_eq!(client.replies_until_closed().await, 0);
    assert_eq!(closed_for(broker.admin, "stalled"), 1.0);
}

#[tokio::test]
async fn the_connection_limit_applies() {
    let (broker, address) = broker(&[("LOGD_LIMITS__MAX_CONNECTIONS_PER_ADDRESS", "2")]).await;
    let clients = [
        Client::connect(address).await,
        Client::connect(address).await,
    ];
    assert_rejected(address, b"").await;
    assert!(closed_for(broker.admin, "limit") >= 1.0);
    drop(clients);
    Client::connect(address).await;
}

#[tokio::test]
async fn clients_that_read_nothing_are_disconnected_and_stall_nobody() {
    /// Their responses exceed the window of an HTTP/2 connection several times.
    const STALLED_RELAYED: usize = 6;
    const READS: usize = 200;
    let ensemble = Ensemble::start(3, &[("LOGD_LIMITS__STALLED_TIMEOUT_MS", "5s")]).await;
    let (leader, others) = ensemble.roles().await;
    let relay = others[0];
    let mut kafka = ensemble.members[relay].connect().await;
    requests::create(&mut kafka, "events", 3, &[]).await;
    let mut bystander = Client::connect(ensemble.ports[relay]).await;
    bystander
        .create("/large", &[0; 500_000], CreateMode::PERSISTENT)
        .await;
    bystander
        .create("/small", b"", CreateMode::PERSISTENT)
        .await;

    let mut stalled = Vec::new();
    for broker in [relay; STALLED_RELAYED].into_iter().chain([leader]) {
        let mut client = Client::connect(ensemble.ports[broker]).await;
        for _ in 0..READS {
            client.send(&get("/large", false)).await;
        }
        stalled.push(client);
    }
    let disconnected = |broker: usize| closed_for(ensemble.members[broker].admin, "unread");
    for _ in 0..20 {
        bystander.call(&set("/small", b"x")).await.expect("a write");
        assert_eq!(
            bystander.data("/large").await.map(|data| data.len()),
            Ok(500_000)
        );
        // The relay leads one of the three partitions.
        let request = produce("events", -1, 30_000, vec![fresh_batch(); 3]);
        assert!(
            produced(&mut kafka, &request)
                .await
                .iter()
                .any(|p| p.error_code == 0)
        );
    }
    until("the stalled clients are disconnected", || {
        (disconnected(relay), disconnected(leader)) == (STALLED_RELAYED as f64, 1.0)
    });
    for client in &mut stalled {
        assert!(client.replies_until_closed().await < READS);
    }
    assert_eq!(bystander.data("/none").await, Err(ErrorCode::NO_NODE));
}
