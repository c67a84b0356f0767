//! The tree when its partition is recovered by force, cannot grow, or cannot be created.

use super::client::{Client, SESSION_TIMEOUT_MS, create, new_session, set};
use super::{Ensemble, broker, settings};
use crate::common::requests::{self, SET, alter_or_try, ask, fresh_batch, produce, produced};
use crate::common::{Broker, free_port, until_seen};
use logd::tree::TOPIC;
use logd_proto::message;
use logd_proto::messages::MetadataRequest;
use logd_proto::rpc::admin::RecoverPartitionRequest;
use logd_proto::zookeeper::{CreateMode, ErrorCode, Request};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

const BROKER: i8 = 4;

async fn configure(mut socket: TcpStream, name: &str, value: &str) {
    let change = [(name, SET, Some(value))];
    let altered = alter_or_try(&mut socket, (BROKER, ""), &change, false).await;
    assert_eq!(altered, (0, String::new()));
}

async fn grants_session(address: SocketAddr) -> bool {
    let socket = TcpStream::connect(address).await.expect("the port accepts");
    Client::handshake(socket, &new_session()).await.is_some()
}

/// For each topic, whether it is internal.
async fn internal_flags(broker: &Broker) -> Vec<bool> {
    let request = message!(MetadataRequest { topics: None });
    let topics = ask(&mut broker.connect().await, &request, 7).await.topics;
    topics.iter().map(|topic| topic.is_internal).collect()
}

#[tokio::test]
async fn a_forced_recovery_expires_all_sessions_and_delays_new_ones() {
    const TIMEOUT: Duration = Duration::from_secs(15);
    let timeout_ms = TIMEOUT.as_millis().to_string();
    let more = [
        ("LOGD_TOPICS__DEFAULT_REPLICATION_FACTOR", "2"),
        ("LOGD_ZOOKEEPER__MAX_SESSION_TIMEOUT_MS", &timeout_ms),
    ];
    let mut ensemble = Ensemble::start(3, &more).await;
    let (leader, others) = ensemble.roles().await;
    let (member, address) = (others[0], ensemble.ports[others[0]]);
    let mut holder = Client::connect(address).await;
    holder.create("/kept", b"1", CreateMode::PERSISTENT).await;
    holder.create("/lock", b"", CreateMode::EPHEMERAL).await;

    ensemble.members[leader].kill();
    let recover = async || {
        let request = RecoverPartitionRequest {
            topic: TOPIC.into(),
            accept_data_loss: true,
            ..RecoverPartitionRequest::default()
        };
        let mut operator = ensemble.members[member].operator().await;
        operator.recover_partition(request).await
    };
    let before_recovery = Instant::now();
    let recovered = until_seen("it is recovered", recover, Result::is_ok).await;
    recovered.expect("a recovery");

    let resumed = Client::connect_with(address, &holder.resumption()).await;
    assert_eq!(resumed.session.timeout_ms, 0, "the session has expired");
    let mut successor = Client::connect(address).await;
    // A slow machine only makes this longer.
    assert!(before_recovery.elapsed() >= TIMEOUT);
    assert_eq!(successor.data("/lock").await, Err(ErrorCode::NO_NODE));
    assert_eq!(successor.data("/kept").await, Ok("1".into()));

    // The next load finds the recovery complete, and keeps its sessions.
    let socket = ensemble.members[member].connect().await;
    let longest = SESSION_TIMEOUT_MS.to_string();
    configure(socket, "logd.zookeeper.max_session_timeout_ms", &longest).await;
    let is_long = |client: &Client| client.session.timeout_ms == SESSION_TIMEOUT_MS;
    let lasting = until_seen("a long session", || Client::connect(address), is_long).await;
    let survivor = ensemble.leader_among(&others).await;
    ensemble.members[survivor].kill();
    ensemble.members[survivor].restart();
    lasting.resume(address).await;
}

#[tokio::test]
async fn on_a_full_disk_only_creates_and_sets_fail() {
    const RESERVE: &str = "LOGD_STORAGE__RESERVE_BYTES";
    let (mut broker, address) = broker(&[]).await;
    let mut client = Client::connect(address).await;
    for path in ["/kept", "/deleted"] {
        client.create(path, b"1", CreateMode::PERSISTENT).await;
    }
    client.create("/lock", b"", CreateMode::EPHEMERAL).await;
    broker.set(RESERVE, &(1_u64 << 60).to_string());
    broker.kill_and_restart();

    let mut client = client.resume(address).await;
    let delete = Request::Delete {
        path: "/deleted".into(),
        version: -1,
    };
    // Pipelined, so that the delete is validated behind writes that are then refused.
    let requests = [
        (
            create("/deleted/child", b"", CreateMode::PERSISTENT),
            ErrorCode::QUOTA_EXCEEDED,
        ),
        (set("/kept", b"2"), ErrorCode::QUOTA_EXCEEDED),
        (delete, ErrorCode::OK),
        (Request::CloseSession, ErrorCode::OK),
    ];
    for (request, _) in &requests {
        client.send(request).await;
    }
    for (request, expected) in &requests {
        let (header, _) = client.reply().await.expect("a reply");
        assert_eq!(header.error, *expected, "{request:?}");
    }

    let check = async |client: &mut Client| {
        assert_eq!(client.data("/kept").await, Ok("1".into()));
        for path in ["/deleted", "/deleted/child", "/lock"] {
            assert_eq!(client.data(path).await, Err(ErrorCode::NO_NODE));
        }
    };
    let mut newcomer = Client::connect(address).await;
    check(&mut newcomer).await;

    broker.set(RESERVE, "1MiB");
    broker.kill_and_restart();
    let mut newcomer = newcomer.resume(address).await;
    check(&mut newcomer).await;
    newcomer.create("/new", b"", CreateMode::PERSISTENT).await;
}

#[tokio::test]
async fn an_ordinary_topic_of_the_same_name_stays_its_owners() {
    let append = async |broker: &Broker| {
        let request = produce(TOPIC, -1, 30_000, vec![fresh_batch()]);
        let attempt = async || produced(&mut broker.connect().await, &request).await;
        let stored = until_seen("it is stored", attempt, |all| all[0].error_code == 0).await;
        stored[0].base_offset
    };
    let (mut broker, address) = (Broker::start(), free_port());
    requests::create(&mut broker.connect().await, TOPIC, 1, &[]).await;
    assert_eq!(append(&broker).await, 0);
    let batch_records = append(&broker).await;
    for (name, value) in settings(address, &[]) {
        broker.set(name, &value);
    }
    broker.kill_and_restart();

    assert!(!grants_session(address).await);
    assert_eq!(internal_flags(&broker).await, [false]);
    assert_eq!(append(&broker).await, 2 * batch_records);
}
