//! Witnesses: they vote on the metadata, hold no partitions, and are hidden from Kafka clients.

use crate::common::requests::ask;
use crate::common::traffic::{consume_all, produce_all};
use crate::common::{Broker, LOG, free_addresses, until, until_seen};
use logd_proto::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use logd_proto::messages::{CreateTopicsRequest, MetadataRequest};
use logd_proto::rpc::admin::{Broker as BrokerInfo, DescribeClusterRequest, NodeRequest};
use logd_proto::{ErrorCode, message};
use std::path::Path;

const ROLE: &str = "LOGD_NODE__ROLE";

async fn nodes(at: &Broker) -> Vec<BrokerInfo> {
    let mut operator = at.operator().await;
    let described = operator.describe_cluster(DescribeClusterRequest {}).await;
    described.expect("an answer").into_inner().brokers
}

fn is_witness(broker: &BrokerInfo) -> bool {
    broker.duty == "witness"
}

async fn until_voters(at: &Broker, count: usize) -> Vec<BrokerInfo> {
    let votes = |b: &&BrokerInfo| matches!(b.metadata_role.as_str(), "leader" | "voter");
    let all_vote =
        |all: &Vec<BrokerInfo>| all.len() == count && all.iter().filter(votes).count() == count;
    until_seen("all vote on the metadata", || nodes(at), all_vote).await
}

/// The error code, error message and replication factor of a new topic with one partition.
async fn create(at: &Broker, name: &str, factor: i16, replicas: &[i32]) -> (i16, String, i16) {
    let assignment = message!(CreatableReplicaAssignment {
        broker_ids: replicas.to_vec()
    });
    let topic = message!(CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: factor,
        assignments: Vec::from_iter((!replicas.is_empty()).then_some(assignment))
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    let created = ask(&mut at.connect().await, &request, 5)
        .await
        .topics
        .remove(0);
    let why = created.error_message.unwrap_or_default().to_string();
    (created.error_code, why, created.replication_factor)
}

fn until_logged(log: &Path, text: &str) {
    until(text, || {
        std::fs::read_to_string(log).is_ok_and(|logged| logged.contains(text))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn two_brokers_and_a_witness_bootstrap_a_cluster() {
    // The lowest address would bootstrap the cluster if it were not the witness's.
    let mut places = [free_addresses(), free_addresses(), free_addresses()];
    places.sort_by_key(|place| place[2].to_string());
    let seeds = places.map(|place| place[2].to_string()).join(",");
    let mut witness = Broker::spawn_with(places[0], &seeds, &[(ROLE, "witness")]);
    let mut first = Broker::spawn(places[1], &seeds);
    let second = Broker::spawn(places[2], &seeds);
    [&witness, &first, &second]
        .into_iter()
        .for_each(Broker::wait);
    let all = until_voters(&witness, 3).await;
    let (witnesses, brokers): (Vec<_>, Vec<_>) = all.iter().partition(|b| is_witness(b));
    let [witness_id] = witnesses.iter().map(|b| b.node_id).collect::<Vec<_>>()[..] else {
        panic!("one witness: {all:?}");
    };
    let brokers: Vec<i32> = brokers.iter().map(|b| b.node_id).collect();

    let request = message!(MetadataRequest { topics: None });
    let metadata = ask(&mut witness.connect().await, &request, 12).await;
    assert!(metadata.brokers.iter().map(|b| &b.node_id).eq(&brokers));
    assert!(brokers.contains(&metadata.controller_id), "{metadata:?}");
    assert_eq!(witness.brokers().await, brokers);

    assert_eq!(create(&witness, "default", -1, &[]).await.2, 2);
    let (code, why, _) = create(&witness, "three", 3, &[]).await;
    assert_eq!(code, ErrorCode::InvalidReplicationFactor as i16, "{why}");
    let (code, why, _) = create(&witness, "manual", -1, &[1, witness_id]).await;
    assert_eq!(code, ErrorCode::InvalidReplicaAssignment as i16);
    assert!(why.contains("is a witness"), "{why}");
    assert_eq!(create(&witness, "two", 2, &[]).await.0, 0);
    produce_all(&[witness.kafka], "two", 0..10);
    assert_eq!(consume_all(&[witness.kafka], "two").len(), 10);
    let moved = witness.reassign("two", 0, Some(&[1, witness_id])).await;
    assert_eq!(moved, ErrorCode::InvalidReplicaAssignment as i16);

    // The witness keeps its role across a restart, and its vote replaces the first broker's.
    witness.kill();
    witness.restart();
    first.kill();
    let survivor = *brokers.last().expect("two brokers");
    until_seen(
        "the metadata has a new leader",
        || nodes(&second),
        |all| all.iter().any(|b| b.metadata_role == "leader" && b.alive),
    )
    .await;
    second.create("later", &[&[survivor]]).await;
    let all = nodes(&second).await;
    assert!(
        all.iter().any(|b| is_witness(b) && b.replicas == 0),
        "{all:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_joins_two_brokers_and_is_decommissioned() {
    let members = Broker::cluster(2).start().await;
    let seeds = members[1].rpc.to_string();
    let mut witness = Broker::spawn_with(free_addresses(), &seeds, &[(ROLE, "witness")]);
    until_voters(&members[0], 3).await;
    let mut operator = members[0].operator().await;
    let leaving = operator.decommission(NodeRequest { node_id: 3 }).await;
    leaving.expect("it holds nothing");
    until("the witness exits", || !witness.is_running());
    until_seen("it is gone", || nodes(&members[0]), |all| all.len() == 2).await;
    members[1].create("after", &[&[1, 2]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_broker_without_partitions_can_restart_as_a_witness() {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut members = Broker::cluster(3).start().await;
    until_voters(&members[0], 3).await;
    for (role, duty) in [("witness", "witness"), ("broker", "active")] {
        members[2].kill();
        members[2].set_all(&[(ROLE, role)]);
        members[2].restart();
        assert_eq!(nodes(&members[2]).await[2].duty, duty);
    }

    members[0].create("orders", &[&[2]]).await;
    produce_all(&[members[0].kafka], "orders", 0..3);

    members[1].kill();
    members[1].set_all(&[
        (ROLE, "witness"),
        (LOG, log.path().to_str().expect("UTF-8")),
    ]);
    members[1].respawn();
    until("the start is refused", || !members[1].is_running());
    until_logged(log.path(), "Start it without --witness");
    members[1].set_all(&[(ROLE, "broker")]);
    members[1].restart();
    assert_eq!(consume_all(&[members[0].kafka], "orders"), [0, 1, 2]);
}

#[test]
fn a_witness_does_not_bootstrap_a_cluster_alone() {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let settings = [
        (ROLE, "witness"),
        (LOG, log.path().to_str().expect("UTF-8")),
    ];
    let mut witness = Broker::spawn_with(free_addresses(), "", &settings);
    until("the start is refused", || !witness.is_running());
    until_logged(log.path(), "a witness cannot bootstrap a cluster");
}
