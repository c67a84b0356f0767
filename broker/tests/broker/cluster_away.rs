//! What clients are told while a broker is down: nobody is sent to it who need not be.

use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd_proto::ErrorCode;
use logd_proto::message;
use logd_proto::messages::*;
use logd_proto::rpc::admin::{HealthRequest, HealthResponse};
use std::time::{Duration, Instant};

/// The brokers that an answer names, and its topic's only partition: error code, leader, replicas that are away.
type Told = (Vec<i32>, Option<(i16, i32, Vec<i32>)>);

/// Metadata of one topic, or of none.
async fn told(by: &Broker, topic: Option<&str>) -> Told {
    told_as("tests", by, topic).await
}

async fn told_as(software: &'static str, by: &Broker, topic: Option<&str>) -> Told {
    let mut socket = by.connect().await;
    let handshake = message!(ApiVersionsRequest {
        client_software_name: software.into(),
        client_software_version: "1".into()
    });
    ask(&mut socket, &handshake, 3).await;
    let wanted = topic.map(|name| {
        message!(metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })
    });
    let request = message!(MetadataRequest {
        topics: Some(wanted.into_iter().collect())
    });
    let answer = ask(&mut socket, &request, 12).await;
    let mut brokers: Vec<i32> = answer.brokers.iter().map(|b| b.node_id).collect();
    brokers.sort_unstable();
    let partition = answer.topics.first().map(|t| {
        let p = &t.partitions[0];
        (p.error_code, p.leader_id, p.offline_replicas.clone())
    });
    (brokers, partition)
}

async fn health(at: &Broker) -> HealthResponse {
    let asked = at.operator().await.health(HealthRequest {}).await;
    asked.expect("an answer").into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_down_is_not_named_to_clients_until_it_is_back() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("everywhere", &[&[3, 1, 2]]).await;
    members[0].create("there", &[&[3]]).await;
    let led = |leader| (vec![1, 2, 3], Some((0, leader, vec![])));
    for topic in ["everywhere", "there"] {
        until_seen(topic, || told(&members[1], Some(topic)), |t| *t == led(3)).await;
    }

    members[2].kill();
    for at in [0, 1] {
        until_seen(
            "who asks every broker asks those that are there",
            || told(&members[at], None),
            |t| *t == (vec![1, 2], None),
        )
        .await;
    }
    let (brokers, partition) = told(&members[0], Some("everywhere")).await;
    let is_leader = partition.is_some_and(|(_, leader, _)| leader == 3);
    assert_eq!(brokers.contains(&3), is_leader, "sarama would keep it");
    let none = ErrorCode::LeaderNotAvailable.code();
    until_seen(
        "nobody leads what was there only",
        || told(&members[0], Some("there")),
        |t| *t == (vec![1, 2], Some((none, -1, vec![3]))),
    )
    .await;
    until_seen(
        "another leads what is elsewhere too",
        || told(&members[0], Some("everywhere")),
        |(brokers, partition)| {
            let (code, leader, away) = partition.as_ref().expect("a partition");
            *brokers == [1, 2] && *code == 0 && [1, 2].contains(leader) && *away == [3]
        },
    )
    .await;

    // One that is left alone may be the one that is cut off.
    members[1].kill();
    until_seen(
        "who hears nobody names all",
        || told(&members[0], None),
        |t| *t == (vec![1, 2, 3], None),
    )
    .await;

    until_seen(
        "it says that it can do nothing alone",
        || health(&members[0]),
        |h| {
            let led = |topic: &str| !h.leaderless.iter().any(|p| p.topic == topic);
            h.metadata_leaderless && !led("everywhere") && !led("there")
        },
    )
    .await;

    // Of the codes that say so, the one after which Java's producers ask again.
    let request = message!(InitProducerIdRequest {
        transactional_id: None
    });
    let none = ask(&mut members[0].connect().await, &request, 4).await;
    let code = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!((none.error_code, none.producer_id), (code, -1));

    members[1].respawn();
    members[2].respawn();
    for topic in ["everywhere", "there"] {
        until_seen(
            "all is as it was",
            || told(&members[0], Some(topic)),
            |(brokers, partition)| {
                let (code, _, away) = partition.as_ref().expect("a partition");
                *brokers == [1, 2, 3] && *code == 0 && away.is_empty()
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_is_told_of_a_successor_before_the_lost_leader_is_omitted() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("t", &[&[3, 1, 2]]).await;
    let leader = |t: &Told| t.1.as_ref().map_or(-1, |partition| partition.1);
    let metadata = || told_as("librdkafka", &members[0], Some("t"));
    until_seen("broker 3 leads", metadata, |t| leader(t) == 3).await;

    // The probe of a leader that hangs gets no response, and must not block the client's.
    members[2].signal("STOP");
    assert!(metadata().await.1.is_some());

    let before_crash = Instant::now();
    members[2].kill();
    let metadata = || told_as("librdkafka", &members[0], Some("t"));
    until_seen("a successor", metadata, |t| [1, 2].contains(&leader(t))).await;
    until_seen("broker 3 is omitted", metadata, |t| t.0 == [1, 2]).await;
    // A slow machine can only lengthen this time.
    assert!(before_crash.elapsed() >= Duration::from_secs(4));
}

/// Whether a topic of three replicas is whole: by what clients are told, and then by what operators are.
async fn whole(by: &Broker, topic: &str) -> (bool, bool) {
    let told = by.describe(topic).await;
    let told = told.iter().all(|p| p.in_sync == [1, 2, 3]);
    let health = health(by).await;
    let mut ill = health.under_replicated.iter().chain(&health.leaderless);
    (told, ill.all(|p| p.topic != topic))
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_in_sync_for_clients_when_they_are_for_operators() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("kept", &[&[3, 1, 2], &[1, 2, 3]]).await;
    for member in &members {
        until_seen(
            "it is whole",
            || whole(member, "kept"),
            |w| *w == (true, true),
        )
        .await;
    }
    members[2].kill();
    for member in &members[..2] {
        until_seen(
            "one is away",
            || whole(member, "kept"),
            |w| *w == (false, false),
        )
        .await;
    }
    // The one that was away has heard of nobody at first. What clients are told is looked at first, and it only
    // ever gets better.
    members[2].restart();
    for member in members.iter().rev() {
        let seen = until_seen("it is back", || whole(member, "kept"), |w| w.0).await;
        assert!(seen.1, "whole for clients, and not for operators");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_wait_together_for_ids_that_nobody_can_give() {
    let mut members = Broker::cluster(3).start().await;
    let quorum = async || members[0].quorum().await.0.len();
    until_seen("all vote", quorum, |voters| *voters == 3).await;
    members.drain(1..);
    let asked = (0..20).map(|_| async {
        let request = message!(InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1
        });
        ask(&mut members[0].connect().await, &request, 4).await
    });
    // One after the other would take longer than any test does.
    for answer in futures_util::future::join_all(asked).await {
        assert_eq!(
            answer.error_code,
            ErrorCode::CoordinatorLoadInProgress.code()
        );
    }
}

/// The name of a group that a broker coordinates.
async fn group_of(at: &Broker, node: i32) -> String {
    let mut socket = at.connect().await;
    let mut number = 0;
    loop {
        let name = format!("group-{number}");
        let locate = message!(FindCoordinatorRequest {
            key: name.as_str().into()
        });
        if ask(&mut socket, &locate, 3).await.node_id == node {
            return name;
        }
        number += 1;
    }
}

async fn commit(at: &Broker, request: &OffsetCommitRequest) -> i16 {
    let answer = ask(&mut at.connect().await, request, 8).await;
    answer.topics[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lost_the_others_sends_the_members_of_its_groups_to_look_for_a_coordinator() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("there", &[&[1, 2, 3]]).await;
    let group = group_of(&members[0], 1).await;
    let partition = message!(offset_commit_request::OffsetCommitRequestPartition {
        committed_offset: 7
    });
    let topic = message!(offset_commit_request::OffsetCommitRequestTopic {
        name: "there".into(),
        partitions: vec![partition]
    });
    let request = message!(OffsetCommitRequest {
        group_id: group.as_str().into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic]
    });
    let code = || commit(&members[0], &request);
    until_seen("it coordinates", code, |code| *code == 0).await;
    members.drain(1..);
    let code = || commit(&members[0], &request);
    until_seen("it is on its own", code, |code| *code != 0).await;
    for _ in 0..50 {
        assert_eq!(code().await, ErrorCode::NotCoordinator.code());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_nobody_can_create_now_hold_up_a_request_once() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("there", &[&[1]]).await;
    let quorum = async || members[0].quorum().await.0.len();
    until_seen("all vote", quorum, |voters| *voters == 3).await;
    members.drain(1..);
    let named = |name: &str| {
        message!(metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })
    };
    // One after the other would take longer than any test does.
    let missing = (0..20).map(|n| named(&format!("missing-{n}")));
    let request = message!(MetadataRequest {
        topics: Some(missing.chain([named("there")]).collect()),
        allow_auto_topic_creation: true
    });
    let answer = ask(&mut members[0].connect().await, &request, 12).await;
    assert_eq!(answer.topics.len(), 21);
    for topic in &answer.topics {
        let (code, partitions) = match topic.name.as_deref() {
            Some("there") => (ErrorCode::None, 1),
            _ => (ErrorCode::LeaderNotAvailable, 0),
        };
        let told = (topic.error_code, topic.partitions.len());
        assert_eq!(told, (code.code(), partitions), "{:?}", topic.name);
    }
    let request = message!(FindCoordinatorRequest {
        coordinator_keys: (0..20).map(|n| format!("group-{n}").into()).collect()
    });
    let answer = ask(&mut members[0].connect().await, &request, 4).await;
    let codes = answer.coordinators.iter().map(|found| found.error_code);
    let codes: Vec<_> = codes.collect();
    assert_eq!(codes, [ErrorCode::CoordinatorNotAvailable.code(); 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_waits_for_the_first_leaders_of_a_new_topic() {
    /// On an overloaded machine, the election can take longer than Metadata waits for it.
    const WAIT_MAX: Duration = Duration::from_secs(2);
    let members = Broker::cluster(3).start().await;
    let mut socket = members[1].connect().await;
    for (number, topic) in ["a", "b", "c", "d", "e", "f"].into_iter().enumerate() {
        let named = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: (number % 2 == 0).then(|| vec![named]),
            allow_auto_topic_creation: false
        });
        let first_listing = async {
            loop {
                let began = Instant::now();
                let mut topics = ask(&mut socket, &request, 12).await.topics.into_iter();
                if let Some(listed) =
                    topics.find(|t| t.error_code == 0 && t.name.as_deref() == Some(topic))
                {
                    return (listed, began.elapsed());
                }
            }
        };
        let ((), (listed, waited)) = tokio::join!(
            members[0].create(topic, &[&[1, 2, 3], &[3, 1, 2]]),
            first_listing
        );
        let leaders: Vec<i32> = listed.partitions.iter().map(|p| p.leader_id).collect();
        assert!(
            !leaders.contains(&-1) || waited >= WAIT_MAX,
            "{topic}: {leaders:?} after {waited:?}"
        );
    }
}
