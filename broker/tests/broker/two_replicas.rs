//! Partitions with two replicas that continue on one, and the cases in which they must not.

use crate::common::requests::*;
use crate::common::traffic::{Producing, consume_all, produce_all};
use crate::common::{Broker, metric, until_seen};
use logd_proto::ErrorCode;
use logd_proto::rpc::admin::{HealthRequest, ListFailoversRequest, RecoverPartitionRequest};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;

const TOPIC: i8 = 2;
const SINGLE_COPY: (&str, &str) = ("logd.single.copy.enable", "true");

fn addresses(members: &[Broker]) -> Vec<SocketAddr> {
    members.iter().map(|member| member.kafka).collect()
}

/// Waits until every broker is up, every replica votes, and either replica could take over.
async fn until_redundant(members: &[Broker]) {
    for member in members {
        let health = async || member.operator().await.health(HealthRequest {}).await;
        let is_healthy = async || health().await.is_ok_and(|h| h.get_ref().healthy);
        until_seen("the cluster is healthy", is_healthy, |healthy| *healthy).await;
        let unpaired = async || metric(member.admin, "logd_partitions_unpaired");
        until_seen("all replicas are paired", unpaired, |n| *n == 0.0).await;
    }
}

/// Three metadata voters, and `orders` on brokers 1 and 2 with the records 0 to 99.
async fn cluster(brokers: usize) -> Vec<Broker> {
    let members = Broker::cluster(brokers).start().await;
    members[0]
        .create_with("orders", &[&[1, 2]], &[SINGLE_COPY])
        .await;
    produce_all(&addresses(&members), "orders", 0..100);
    until_redundant(&members).await;
    members
}

/// The brokers that report on `orders`, each with its reason if it is offline.
async fn failovers(asked: &Broker) -> Vec<(i32, Option<String>)> {
    let (topic, local) = ("orders".to_owned(), false);
    let request = ListFailoversRequest { topic, local };
    let response = asked.operator().await.list_failovers(request).await;
    let replicas = response
        .map(|r| r.into_inner().replicas)
        .unwrap_or_default();
    replicas
        .into_iter()
        .map(|r| (r.node_id, r.offline_reason))
        .collect()
}

async fn until_alone(asked: &Broker, node: i32) {
    let is_alone = |all: &Vec<_>| all.contains(&(node, None));
    until_seen("it leads alone", || failovers(asked), is_alone).await;
}

async fn until_offline(asked: &Broker, node: i32, reason: &str) {
    let says = |(at, why): &(i32, Option<String>)| {
        *at == node && why.as_ref().is_some_and(|why| why.contains(reason))
    };
    until_seen(reason, || failovers(asked), |all| all.iter().any(says)).await;
}

async fn setting(member: &Broker, (kind, resource): (i8, &str), name: &str) -> String {
    let configs = described(&mut member.connect().await, kind, resource)
        .await
        .configs;
    let config = configs
        .into_iter()
        .find(|config| config.name.as_str() == name);
    config
        .and_then(|config| config.value)
        .expect("a value")
        .to_string()
}

/// A copy of a running broker's data directory, as a volume snapshot takes it.
fn copy_disk(member: &Broker) -> tempfile::TempDir {
    let copy = tempfile::tempdir().expect("a folder");
    member.signal("STOP");
    let mut cp = std::process::Command::new("cp");
    cp.arg("-a").arg(member.data.path().join("."));
    assert!(cp.arg(copy.path()).status().expect("cp runs").success());
    member.signal("CONT");
    copy
}

async fn produce_once(member: &Broker, topic: &str, acks: i16) -> i16 {
    let request = produce(topic, acks, 3_000, vec![fresh_batch()]);
    produced(&mut member.connect().await, &request).await[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn either_replica_continues_alone_and_the_other_returns_with_its_log() {
    let mut members = cluster(3).await;
    members[0].create("default", &[&[1, 2]]).await;
    let (brokers, id) = (addresses(&members), members[0].topic_id("orders").await);
    let mut written = 100;
    for (victim, survivor) in [(0, 1), (1, 0)] {
        let inode = |member: &Broker| {
            member
                .segment_files(&id)
                .first()
                .map(|f| f.metadata().unwrap().ino())
        };
        let before = until_seen(
            "a segment exists",
            async || inode(&members[victim]),
            Option::is_some,
        )
        .await;
        members[victim].kill();
        until_alone(&members[2], survivor as i32 + 1).await;
        produce_all(&brokers, "orders", written..written + 100);
        written += 100;
        assert_eq!(
            metric(members[survivor].admin, "logd_partitions_single_copy"),
            1.0
        );
        assert_ne!(
            produce_once(&members[survivor], "default", 1).await,
            0,
            "it has not opted in"
        );

        members[victim].restart();
        until_redundant(&members).await;
        assert_eq!(inode(&members[victim]), before, "the log was kept");
        assert_eq!(failovers(&members[2]).await, []);
    }
    assert_eq!(consume_all(&brokers, "orders"), Vec::from_iter(0..written));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_loses_nothing_through_hangs_and_an_orderly_stop() {
    let mut members = Broker::cluster(3).start().await;
    members[0]
        .create_with("orders", &[&[1, 2]], &[SINGLE_COPY])
        .await;
    until_redundant(&members).await;
    let producing = Producing::begin(&addresses(&members), "orders");
    members[0].signal("STOP");
    until_alone(&members[2], 2).await;
    members[0].signal("CONT");
    until_redundant(&members).await;
    members[1].signal("TERM");
    until_alone(&members[2], 1).await;
    until_seen(
        "it has stopped",
        async || members[1].is_running(),
        |runs| !runs,
    )
    .await;
    members[1].restart();
    until_redundant(&members).await;
    let written = producing.end();
    assert_eq!(
        consume_all(&addresses(&members), "orders"),
        Vec::from_iter(0..written)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_the_stale_replica_nor_an_old_copy_of_the_survivor_leads() {
    let mut members = cluster(3).await;
    let brokers = addresses(&members);
    let old_copy = copy_disk(&members[1]);
    until_redundant(&members).await;
    // The copy is from the current start, so the start counter does not reveal it.
    members[0].kill();
    until_alone(&members[2], 2).await;
    produce_all(&brokers, "orders", 100..200);
    members[1].kill();

    members[0].restart();
    until_offline(&members[2], 1, "broker 2 continued alone").await;
    members[1].data = old_copy;
    members[1].restart();
    until_offline(&members[2], 2, "restored from a copy").await;
    // A broker knows whether it has led since it started. Of the other, it may hold a relayed claim from before the crash.
    for (node, member) in (1..).zip(&members[..2]) {
        assert_ne!(member.describe("orders").await[0].leader, node);
        assert_ne!(produce_once(member, "orders", 1).await, 0);
    }

    let request = RecoverPartitionRequest {
        topic: "orders".into(),
        accept_data_loss: true,
        ..RecoverPartitionRequest::default()
    };
    members[2]
        .operator()
        .await
        .recover_partition(request)
        .await
        .unwrap();
    produce_all(&brokers, "orders", 100..110);
    assert_eq!(consume_all(&brokers, "orders"), Vec::from_iter(0..110));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_restarts_while_its_partner_is_down_waits_for_it() {
    let mut members = cluster(3).await;
    let brokers = addresses(&members);
    members[2].kill();
    until_seen(
        "broker 3 is gone",
        || members[0].brokers(),
        |all| *all == [1, 2],
    )
    .await;
    members[1].kill();
    until_offline(&members[0], 1, "no quorum").await;

    members[0].kill();
    members[0].respawn();
    members[2].restart();
    members[0].wait();
    until_offline(&members[2], 1, "since it started").await;
    members[1].restart();
    until_redundant(&members).await;
    assert_eq!(consume_all(&brokers, "orders"), Vec::from_iter(0..100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_restarts_alone_obeys_the_setting_and_gets_a_new_partner() {
    let mut members = cluster(3).await;
    let brokers = addresses(&members);
    members[0].kill();
    until_alone(&members[2], 2).await;
    members[1].kill();
    members[1].restart();
    until_alone(&members[2], 2).await;
    produce_all(&brokers, "orders", 100..200);
    assert_eq!(consume_all(&brokers, "orders"), Vec::from_iter(0..200));

    let withdraw = [(SINGLE_COPY.0, SET, Some("false"))];
    let mut socket = members[1].connect().await;
    assert_eq!(
        alter_or_try(&mut socket, (TOPIC, "orders"), &withdraw, false)
            .await
            .0,
        0
    );
    let refused = ErrorCode::NotEnoughReplicas.code();
    let acks_one = || produce_once(&members[1], "orders", 1);
    until_seen("even acks=1 is refused", acks_one, |code| *code == refused).await;

    assert_eq!(members[1].reassign("orders", 0, Some(&[2, 3])).await, 0);
    until_seen("two replicas accept writes", acks_one, |code| *code == 0).await;
    assert_eq!(failovers(&members[2]).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_default_is_copied_into_new_topics_with_two_replicas_only() {
    let members = Broker::cluster(3).start().await;
    members[0].create("earlier", &[&[1, 2]]).await;
    let mut socket = members[0].connect().await;
    let enable = [("logd.topics.single_copy", SET, Some("true"))];
    assert_eq!(
        alter_or_try(&mut socket, (4, ""), &enable, false).await,
        (0, String::new())
    );
    let default = || setting(&members[0], (4, "1"), enable[0].0);
    until_seen("the broker uses it", default, |value| value == "true").await;
    members[0].create("two", &[&[1, 2]]).await;
    members[0].create("three", &[&[1, 2, 3]]).await;
    members[0]
        .create_with("declined", &[&[1, 2]], &[(SINGLE_COPY.0, "false")])
        .await;
    for (topic, expected) in [
        ("earlier", "false"),
        ("two", "true"),
        ("three", "false"),
        ("declined", "false"),
    ] {
        let value = setting(&members[0], (TOPIC, topic), SINGLE_COPY.0).await;
        assert_eq!(value, expected, "{topic}");
    }
}
