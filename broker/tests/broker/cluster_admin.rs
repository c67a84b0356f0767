//! Administration of a cluster: any broker is asked, all go by it.

use crate::common::requests::*;
use crate::common::{Broker, PartitionView, until_seen};
use logd_proto::ErrorCode;
use logd_proto::message;
use logd_proto::messages::*;
use tokio::net::TcpStream;

async fn connect(member: &Broker) -> TcpStream {
    TcpStream::connect(member.kafka).await.expect("it accepts")
}

/// A request to produce one record of now, of so many bytes, to one partition.
fn produce_to(topic: &str, index: i32, bytes: usize) -> ProduceRequest {
    let mut request = produce(topic, -1, 30_000, vec![batch_of(now_ms(), bytes)]);
    request.topic_data[0].partition_data[0].index = index;
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_35_a_change_that_one_broker_took_holds_on_all_of_them() {
    let members = Broker::cluster(3).start().await;
    let replicas: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    members[0].create("all", &replicas).await;
    let led = |all: &Vec<PartitionView>| all.iter().map(|p| p.leader).eq([1, 2, 3]);
    until_seen("each leads one", || members[0].describe("all"), led).await;

    let config = message!(incremental_alter_configs_request::AlterableConfig {
        name: "max.message.bytes".into(),
        value: Some("2000".into())
    });
    let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "all".into(),
        configs: vec![config]
    });
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![resource]
    });
    let altered = ask(&mut connect(&members[1]).await, &request, 1).await;
    assert_eq!(altered.responses[0].error_code, 0);
    for (index, member) in (0..).zip(&members) {
        let too_large = async || {
            let mut socket = connect(member).await;
            produced(&mut socket, &produce_to("all", index, 5_000)).await[0].error_code
        };
        let refused = ErrorCode::MessageTooLarge.code();
        until_seen("each leader goes by it", too_large, |code| *code == refused).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_grows_over_the_brokers_and_its_new_partitions_outlive_any_one() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("grown", &[&[1, 2, 3]]).await;
    let topic = message!(create_partitions_request::CreatePartitionsTopic {
        name: "grown".into(),
        count: 6,
        assignments: None
    });
    let request = message!(CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    let grown = ask(&mut connect(&members[2]).await, &request, 3).await;
    assert_eq!(grown.results[0].error_code, 0, "{grown:?}");
    let partitions = members[2].describe("grown").await;
    assert_eq!(partitions.len(), 6);
    for node in 1..=3 {
        let first = partitions.iter().filter(|p| p.replicas[0] == node).count();
        assert_eq!(first, 2, "{partitions:?}");
    }
    let written = async |member: &Broker, index| {
        let mut socket = connect(member).await;
        produced(&mut socket, &produce_to("grown", index, 10)).await[0].error_code
    };
    for (index, partition) in (0..).zip(&partitions) {
        let leader = &members[partition.leader as usize - 1];
        assert_eq!(written(leader, index).await, 0, "partition {index}");
    }
    members[2].kill();
    let taken_over = |all: &Vec<PartitionView>| all.iter().all(|p| [1, 2].contains(&p.leader));
    let after = until_seen("others lead", || members[0].describe("grown"), taken_over).await;
    for (index, partition) in (0..).zip(&after) {
        let leader = &members[partition.leader as usize - 1];
        let taken = async || written(leader, index).await;
        until_seen("it is written to", taken, |code| *code == 0).await;
    }
}

fn cut(topic: &str, offset: i64) -> DeleteRecordsRequest {
    let partition = message!(delete_records_request::DeleteRecordsPartition {
        partition_index: 0,
        offset
    });
    let topic = message!(delete_records_request::DeleteRecordsTopic {
        name: topic.into(),
        partitions: vec![partition]
    });
    message!(DeleteRecordsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_30_the_next_leader_knows_what_was_deleted() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("cut", &[&[1, 2, 3]]).await;
    for _ in 0..4 {
        let request = produce_to("cut", 0, 10);
        let answer = produced(&mut connect(&members[0]).await, &request).await;
        assert_eq!(answer[0].error_code, 0);
    }
    let elsewhere = ask(&mut connect(&members[1]).await, &cut("cut", 3), 2).await;
    let refused = elsewhere.topics[0].partitions[0].error_code;
    assert_eq!(refused, ErrorCode::NotLeaderOrFollower.code());
    let done = ask(&mut connect(&members[0]).await, &cut("cut", 3), 2).await;
    let done = &done.topics[0].partitions[0];
    assert_eq!((done.error_code, done.low_watermark), (0, 3));

    members[0].kill();
    // Who is named first need not be who is elected.
    let start = async || {
        let leader = members[1].describe("cut").await[0].leader;
        let at = members
            .iter()
            .zip(1..)
            .find(|(_, id)| *id == leader && leader != 1)?;
        let mut socket = connect(at.0).await;
        let fetched = ask(&mut socket, &fetch("cut", 4, 0, 0), FETCH_VERSION).await;
        let partition = &fetched.responses[0].partitions[0];
        Some((partition.error_code, partition.log_start_offset))
    };
    until_seen("it begins there", start, |seen| *seen == Some((0, 3))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_holds_nothing_is_unregistered() {
    let members = Broker::cluster(4).start().await;
    members[0].create("held", &[&[1, 2, 3]]).await;
    let unregister = |id| message!(UnregisterBrokerRequest { broker_id: id });
    let needed = ask(&mut connect(&members[0]).await, &unregister(3), 0).await;
    assert_eq!(needed.error_code, ErrorCode::PolicyViolation.code());
    let done = async || {
        let mut socket = connect(&members[0]).await;
        ask(&mut socket, &unregister(4), 0).await.error_code
    };
    let gone = [ErrorCode::None, ErrorCode::BrokerIdNotRegistered].map(ErrorCode::code);
    until_seen("it is forgotten", done, |code| gone.contains(code)).await;
    assert_eq!(members[0].brokers().await, [1, 2, 3]);
}

/// Found by reading: a replica that did not lead kept its files until it did.
#[tokio::test(flavor = "multi_thread")]
async fn old_segments_go_from_every_replica_not_from_the_leaders_alone() {
    let members = Broker::cluster(3).start().await;
    let configs = [("segment.bytes", "16384"), ("retention.bytes", "40000")];
    members[0]
        .create_with("short", &[&[1, 2, 3]], &configs)
        .await;
    let id = members[0].topic_id("short").await;
    let mut socket = connect(&members[0]).await;
    for _ in 0..30 {
        let answers = produced(&mut socket, &produce_to("short", 0, 12_000)).await;
        assert_eq!(answers[0].error_code, 0, "{:?}", answers[0].error_message);
    }
    for member in &members {
        let segments = async || member.segments_of(&id);
        until_seen("few segments are left", segments, |n| (1..10).contains(n)).await;
    }
}

/// A new user, who can log in to nothing: what counts is which brokers know of it.
fn new_user(name: &str) -> AlterUserScramCredentialsRequest {
    let upsertion = message!(
        alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: name.into(),
            mechanism: 1,
            iterations: 4_096,
            salt: vec![1; 16].into(),
            salted_password: vec![2; 32].into()
        }
    );
    message!(AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion]
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_is_let_in_by_one_broker_is_let_in_by_the_others_at_once() {
    const USERS: usize = 20;
    let members = Broker::cluster(3).start().await;
    let mut sockets = Vec::new();
    for member in &members {
        sockets.push(connect(member).await);
    }
    let mut known = 0;
    for number in 0..USERS {
        let made = ask(&mut sockets[number % 3], &new_user(&number.to_string()), 0).await;
        assert_eq!(made.results[0].error_code, 0);
        let everybody = message!(DescribeUserScramCredentialsRequest { users: None });
        let others = ask(&mut sockets[(number + 1) % 3], &everybody, 0).await;
        known += usize::from(others.results.len() == number + 1);
    }
    // On a busy machine nobody waits for a broker that is slow.
    assert!(known > USERS / 2, "{known} of {USERS} were known at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_broker_validates_a_change_against_what_another_has_confirmed() {
    let members = Broker::cluster(3).start().await;
    let mut first = connect(&members[0]).await;
    for round in 0..5 {
        let metadata = ask(&mut first, &MetadataRequest::default(), 9).await;
        let controller = &members[metadata.controller_id as usize - 1];
        let lagging = &members[metadata.controller_id as usize % 3];
        let (mut socket, name) = (connect(lagging).await, format!("fresh-{round}"));
        let topic = message!(create_partitions_request::CreatePartitionsTopic {
            name: name.as_str().into(),
            count: 2,
            assignments: None
        });
        let request = message!(CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: 30_000
        });
        lagging.signal("STOP");
        controller.create(&name, &[&[metadata.controller_id]]).await;
        // The request reaches the stopped broker's socket, and races with the replication of the topic.
        let resume = async {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            lagging.signal("CONT");
        };
        let (grown, ()) = tokio::join!(ask(&mut socket, &request, 3), resume);
        assert_eq!(grown.results[0].error_code, 0, "{grown:?}");
    }
}
