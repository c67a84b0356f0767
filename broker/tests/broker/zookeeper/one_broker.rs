//! The port of a single broker: settings, restarts, four-letter commands, metrics and quotas.

use super::client::{Client, command, get, new_session, set};
use super::{LISTEN, broker, settings};
use crate::common::requests::{self, SET, alter_or_try, ask, described};
use crate::common::{Broker, LOG, free_port, until, until_seen};
use logd_proto::message;
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::{AlterClientQuotasRequest, MetadataRequest};
use logd_proto::zookeeper::{ConnectRequest, CreateMode, ErrorCode, REQUEST_BYTES_MAX, Request};
use std::time::Duration;
use tokio::net::TcpStream;

const BROKER: i8 = 4;

async fn reported_address(broker: &Broker) -> String {
    let configs = described(&mut broker.connect().await, BROKER, "1")
        .await
        .configs;
    let config = configs
        .iter()
        .find(|c| c.name.as_str() == "logd.zookeeper.address");
    config
        .and_then(|c| c.value.as_deref())
        .expect("the config")
        .to_owned()
}

async fn topics(broker: &Broker) -> usize {
    let request = message!(MetadataRequest { topics: None });
    ask(&mut broker.connect().await, &request, 7)
        .await
        .topics
        .len()
}

#[tokio::test]
async fn nothing_exists_until_the_port_is_enabled_and_used() {
    let mut broker = Broker::start();
    assert_eq!(reported_address(&broker).await, "");
    assert!(!broker.get("/metrics").contains("zookeeper"));

    broker.set(LISTEN, "127.0.0.1:0");
    broker.kill_and_restart();
    let address = reported_address(&broker)
        .await
        .parse()
        .expect("the bound address");
    assert_eq!(command(address, "ruok").await, "imok");
    assert_eq!(topics(&broker).await, 0);
    Client::connect(address).await;
    assert_eq!(topics(&broker).await, 1);
}

#[tokio::test]
async fn nodes_and_sessions_survive_restarts() {
    let (mut broker, address) = broker(&[]).await;
    let mut client = Client::connect(address).await;
    let largest = vec![7; REQUEST_BYTES_MAX - 100];
    client
        .create("/large", &largest, CreateMode::PERSISTENT)
        .await;
    client.create("/mine", b"x", CreateMode::EPHEMERAL).await;
    for graceful in [false, true] {
        if graceful {
            assert!(broker.terminate().0.success());
        }
        broker.kill_and_restart();
        assert_eq!(client.replies_until_closed().await, 0);
        client = client.resume(address).await;
        assert!(client.data("/large").await.expect("the data") == largest);
        assert_eq!(client.data("/mine").await.expect("the data"), "x");
    }
}

#[tokio::test]
async fn a_request_sent_just_before_closing_the_socket_is_executed() {
    let (_broker, address) = broker(&[]).await;
    let mut leaving = Client::connect(address).await;
    leaving.create("/lock", b"", CreateMode::EPHEMERAL).await;
    leaving.send(&Request::CloseSession).await;
    drop(leaving);
    let mut other = Client::connect(address).await;
    let look = async || other.data("/lock").await.err();
    until_seen("the end of the session", look, |error| {
        *error == Some(ErrorCode::NO_NODE)
    })
    .await;
}

#[tokio::test]
async fn session_timeouts_follow_dynamic_settings() {
    let (broker, address) = broker(&[]).await;
    let brief = ConnectRequest {
        timeout_ms: 1,
        ..new_session()
    };
    let granted = async || {
        Client::connect_with(address, &brief)
            .await
            .session
            .timeout_ms
    };
    assert_eq!(granted().await, 4_000);
    let change = [("logd.zookeeper.min_session_timeout_ms", SET, Some("9s"))];
    let altered = alter_or_try(&mut broker.connect().await, (BROKER, ""), &change, false).await;
    assert_eq!(altered, (0, String::new()));
    until_seen("the new minimum", granted, |timeout| *timeout == 9_000).await;
}

#[tokio::test]
async fn commands_and_metrics_describe_the_tree() {
    let (broker, address) = broker(&[]).await;
    let mut client = Client::connect(address).await;
    client.create("/e", b"x", CreateMode::EPHEMERAL).await;
    client.call(&get("/e", true)).await.expect("a watch");
    let session = format!("{:#x}", client.session.session_id);
    for (word, expected) in [
        ("isro", "rw".to_owned()),
        ("envi", "Environment:\nzookeeper.version=3.9.".to_owned()),
        (
            "conf",
            format!("clientPort={}\nsecureClientPort=-1\n", address.port()),
        ),
        (
            "srvr",
            format!(
                "Zxid: {:#x}\nMode: standalone\nNode count: 5\n",
                client.zxid
            ),
        ),
        ("stat", "\nClients:\n /127.0.0.1:".to_owned()),
        (
            "mntr",
            "\nzk_watch_count\t1\nzk_ephemerals_count\t1\n".to_owned(),
        ),
        (
            "srvr",
            ", built on 01/01/1970 00:00 GMT\nLatency min/avg/max: ".to_owned(),
        ),
        ("cons", format!(",sid={session},lop=GETD,est=")),
        (
            "cons",
            format!(",lcxid=0x2,lzxid={:#x},lresp=", client.zxid),
        ),
        (
            "wchs",
            "1 connections watching 1 paths\nTotal watches:1\n".to_owned(),
        ),
        ("wchc", format!("{session}\n\t/e\n\n")),
        ("wchp", format!("/e\n\t{session}\n\n")),
        (
            "dump",
            format!("Sessions with Ephemerals (1):\n{session}:\n\t/e\n"),
        ),
        ("gtmk", "gtmk is not executed".to_owned()),
    ] {
        let look = async || command(address, word).await;
        until_seen(&expected, look, |response| response.contains(&expected)).await;
    }
    for series in [
        "leader ",
        "sessions ",
        "ephemeral_nodes ",
        "watches ",
        "connections{route=\"local\"}",
    ] {
        until(series, || {
            broker.metric(&format!("logd_zookeeper_{series}")) == 1.0
        });
    }
    assert!(broker.metric("logd_zookeeper_requests_total") >= 3.0);
}

#[tokio::test]
async fn the_log_says_why_the_tree_cannot_be_created() {
    let (log, address) = (tempfile::NamedTempFile::new().expect("a file"), free_port());
    let path = log.path().display().to_string();
    let mut broker = Broker::start_with(&[(LOG, &path)]);
    requests::create(&mut broker.connect().await, "__tree", 1, &[]).await;
    for (name, value) in settings(address, &[]) {
        broker.set(name, &value);
    }
    broker.kill_and_restart();

    let socket = TcpStream::connect(address).await.expect("the port accepts");
    assert!(Client::handshake(socket, &new_session()).await.is_none());
    assert_eq!(command(address, "isro").await, "null");
    let logged = || std::fs::read_to_string(&path).expect("the log");
    until("the reason", || {
        logged().contains("__tree exists as an ordinary topic")
    });

    requests::delete(&mut broker.connect().await, "__tree").await;
    Client::connect(address)
        .await
        .create("/a", b"", CreateMode::PERSISTENT)
        .await;
}

#[tokio::test]
async fn a_byte_quota_delays_requests() {
    let (broker, address) = broker(&[]).await;
    let entry = message!(EntryData {
        entity: vec![message!(EntityData {
            entity_type: "client-id".into(),
            entity_name: Some("zookeeper".into())
        })],
        ops: vec![message!(OpData {
            key: "producer_byte_rate".into(),
            value: 100.0
        })]
    });
    let request = message!(AlterClientQuotasRequest {
        entries: vec![entry]
    });
    assert_eq!(
        ask(&mut broker.connect().await, &request, 1).await.entries[0].error_code,
        0
    );
    let mut client = Client::connect(address).await;
    client
        .create("/a", &[0; 100_000], CreateMode::PERSISTENT)
        .await;
    // A slow machine cannot make this fail.
    let delayed =
        tokio::time::timeout(Duration::from_millis(500), client.call(&set("/a", b""))).await;
    assert!(delayed.is_err(), "{delayed:?}");
}
