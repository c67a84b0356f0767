//! Clients of brokers that do not lead the tree, and changes of its leader.

use super::client::{Client, command, create, get, set};
use super::{Ensemble, LISTEN, settings};
use crate::common::{Broker, free_addresses, free_port, grpc, metric, until, until_seen};
use futures_util::future::join_all;
use logd_client::coordination::{NewNode, Session};
use logd_proto::rpc::tunnel::tunnel_client::TunnelClient;
use logd_proto::zookeeper::{
    CreateMode, ErrorCode, EventType, REQUEST_BYTES_MAX, Request, WatchEvent, WatchLists,
};

fn data_changed(path: &str) -> WatchEvent {
    WatchEvent {
        event_type: EventType::NODE_DATA_CHANGED,
        path: path.into(),
    }
}

#[tokio::test]
async fn five_brokers_serve_a_tree_with_three_replicas() {
    let ensemble = Ensemble::start(5, &[]).await;
    assert_eq!(
        ensemble.members[0].describe("__tree").await[0]
            .replicas
            .len(),
        3
    );
    let (leader, others) = ensemble.roles().await;
    let quorum = "zk_learners\t4\nzk_followers\t4\nzk_synced_followers\t2\nzk_synced_observers\t2\nzk_quorum_size\t3\n";
    let monitor = async || command(ensemble.ports[leader], "mntr").await;
    until_seen(quorum, monitor, |response| response.contains(quorum)).await;
    let of_follower = command(ensemble.ports[others[0]], "mntr").await;
    assert!(of_follower.contains("following") && !of_follower.contains("followers"));
    let mut writer = Client::connect(ensemble.ports[others[0]]).await;
    writer.create("/a", b"", CreateMode::PERSISTENT).await;
    for (index, port) in ensemble.ports.iter().enumerate() {
        let mut reader = Client::connect(*port).await;
        reader.call(&get("/a", true)).await.expect("a watch");
        // Larger than a tunnel's window, in both directions.
        let data = vec![index as u8; REQUEST_BYTES_MAX - 100];
        writer.call(&set("/a", &data)).await.expect("a write");
        assert_eq!(reader.event().await, data_changed("/a"));
        assert!(reader.data("/a").await.expect("the data") == data);

        let mode = if index == leader {
            "leader"
        } else {
            "follower"
        };
        let summary = command(*port, "srvr").await;
        assert!(
            summary.ends_with(&format!("Mode: {mode}\nNode count: 5\n")),
            "{summary}"
        );
        let connections = command(*port, "cons").await;
        let lists = |client: &Client| {
            connections.contains(&format!("sid={:#x},", client.session.session_id))
        };
        assert_eq!((lists(&reader), lists(&writer)), (true, index == others[0]));
    }
}

#[tokio::test]
async fn many_relayed_clients_pipeline_requests_in_order() {
    const CLIENTS: usize = 300;
    let ensemble = Ensemble::start(3, &[]).await;
    let relay = ensemble.roles().await.1[0];
    let mut clients = join_all((0..CLIENTS).map(|_| Client::connect(ensemble.ports[relay]))).await;
    let sessions = clients
        .iter_mut()
        .enumerate()
        .map(async |(number, client)| {
            let path = format!("/{number}");
            let mut xids = vec![
                client
                    .send(&create(&path, b"", CreateMode::EPHEMERAL))
                    .await,
            ];
            for request in [set(&path, b"x"), get(&path, false)]
                .iter()
                .cycle()
                .take(10)
            {
                xids.push(client.send(request).await);
            }
            for xid in xids {
                let (header, _) = client.reply().await.expect("a reply");
                assert_eq!((header.xid, header.error), (xid, ErrorCode::OK));
            }
        });
    join_all(sessions).await;

    let relayed = || {
        metric(
            ensemble.members[relay].admin,
            "logd_zookeeper_connections{route=\"relayed\"}",
        )
    };
    until("all clients are counted", || relayed() == CLIENTS as f64);
    drop(clients);
    until("the relay forgets them", || relayed() == 0.0);
    let look = async || command(ensemble.ports[relay], "cons").await;
    until_seen("the leader forgets them", look, |list| list == "\n").await;
}

#[tokio::test]
async fn a_session_and_its_watches_survive_the_death_of_the_leader() {
    let mut ensemble = Ensemble::start(3, &[]).await;
    let (leader, others) = ensemble.roles().await;
    let mut client = Client::connect(ensemble.ports[others[0]]).await;
    for path in ["/early", "/late"] {
        client.create(path, b"", CreateMode::EPHEMERAL).await;
        client.call(&get(path, true)).await.expect("a watch");
    }
    ensemble.members[leader].kill();
    assert_eq!(client.replies_until_closed().await, 0);

    let mut other = Client::connect(ensemble.ports[others[0]]).await;
    other
        .call(&set("/early", b"1"))
        .await
        .expect("the ephemeral node is there");
    let mut client = client.resume(ensemble.ports[others[1]]).await;
    let watches = WatchLists {
        relative_zxid: client.zxid,
        data: vec!["/early".into(), "/late".into()],
        ..WatchLists::default()
    };
    client
        .call(&Request::SetWatches(watches))
        .await
        .expect("the watches");
    assert_eq!(client.event().await, data_changed("/early"));
    other.call(&set("/late", b"1")).await.expect("a write");
    assert_eq!(client.event().await, data_changed("/late"));
}

#[tokio::test]
async fn a_leader_that_hung_loses_its_relays_and_answers_no_ping() {
    let ensemble = Ensemble::start(3, &[]).await;
    let (leader, others) = ensemble.roles().await;
    let mut direct = Client::connect(ensemble.ports[leader]).await;
    let mut relayed = Client::connect(ensemble.ports[others[0]]).await;

    ensemble.members[leader].signal("STOP");
    assert_eq!(relayed.replies_until_closed().await, 0);
    let mut relayed = relayed.resume(ensemble.ports[others[0]]).await;
    relayed.create("/after", b"", CreateMode::PERSISTENT).await;

    // The old leader wakes up alone, so nobody tells it about its successor.
    for &other in &others {
        ensemble.members[other].signal("STOP");
    }
    direct.send(&Request::Ping).await;
    ensemble.members[leader].signal("CONT");
    assert_eq!(direct.replies_until_closed().await, 0);
    assert_eq!(command(ensemble.ports[leader], "isro").await, "null");
}

#[tokio::test]
async fn a_leader_without_the_port_serves_relayed_clients() {
    let (ports, seed) = ([free_port(), free_port()], free_addresses());
    let mut first = Broker::spawn_with(seed, "", &settings(ports[0], &[]));
    let mut client = Client::connect(ports[0]).await;
    client.create("/a", b"x", CreateMode::EPHEMERAL).await;
    first.kill();
    first.set_all(&[(LISTEN, "")]);
    first.restart();
    assert!(std::net::TcpStream::connect(ports[0]).is_err());

    let _second = Broker::spawn_with(
        free_addresses(),
        &seed[2].to_string(),
        &settings(ports[1], &[]),
    );
    let mut client = client.resume(ports[1]).await;
    assert_eq!(client.data("/a").await.expect("the data"), "x");

    // A tunnel asserts a principal, so only a member of the cluster may open one.
    let mut stranger = TunnelClient::connect(grpc::endpoint(first.rpc))
        .await
        .expect("the port accepts");
    let refusal = stranger
        .open(futures_util::stream::empty())
        .await
        .expect_err("no tunnel");
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition);
}

const LARGE_REQUESTS: (&str, &str) = ("LOGD_ZOOKEEPER__MAX_REQUEST_BYTES", "4000000");

#[tokio::test]
async fn a_raised_request_limit_admits_large_nodes_through_a_relay_and_across_a_failover() {
    let mut ensemble = Ensemble::start(3, &[LARGE_REQUESTS]).await;
    let (leader, others) = ensemble.roles().await;
    let relay = ensemble.ports[others[0]];
    let data = Vec::from_iter((0..3_000_000_u32).map(|n| (n % 251) as u8));
    let session = Session::builder([relay.to_string()]).max_request_bytes(4_000_000);
    let session = session.connect().await.expect("a session");
    session
        .create(NewNode::new("/model"))
        .await
        .expect("a node");
    session
        .set("/model", data.clone(), None)
        .await
        .expect("a write");

    let mut oversized = Client::connect(relay).await;
    oversized.send_bytes(&4_000_001_u32.to_be_bytes()).await;
    assert_eq!(oversized.replies_until_closed().await, 0);

    ensemble.members[leader].kill();
    ensemble.leader_among(&others).await;
    let read = Client::connect(relay).await.data("/model").await;
    assert!(read.expect("the data") == data);
}
