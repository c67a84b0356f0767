//! What permissions get wrong elsewhere: in the order of requests, in what outlives them, and in what is logged.

use crate::common::access::*;
use crate::common::requests::*;
use crate::common::{Broker, delayed_fetch};
use logd::access::{Kind, Operation};
use logd_proto::messages::*;
use logd_proto::{ErrorCode, Uuid, message};
use tokio::net::TcpStream;

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

/// A client like any other.
const ANN: u8 = 7;

/// A closed broker with these topics of one partition, its administrator, and another client.
async fn with(topics: &[&str]) -> (Broker, TcpStream, TcpStream) {
    let (broker, mut admin) = closed_broker().await;
    for topic in topics {
        create(&mut admin, topic, 1, &[]).await;
    }
    let ann = connect_as(&broker, ANN).await;
    (broker, admin, ann)
}

async fn may(admin: &mut TcpStream, operation: Operation, kind: Kind, name: &str) {
    create_acls(admin, vec![allow(ANN, operation, kind, name)]).await;
}

#[tokio::test]
async fn an_idempotent_producer_needs_no_more_than_to_write_to_one_topic() {
    let (broker, mut admin, mut ann) = with(&["orders"]).await;
    let mut prefix = allow(ANN, Operation::Write, Kind::Topic, "ord");
    prefix.resource_pattern_type = PREFIXED;
    create_acls(&mut admin, vec![prefix]).await;
    let request = message!(InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1
    });
    let given = ask(&mut ann, &request, 4).await;
    assert_eq!((given.error_code, given.producer_epoch), (0, 0));
    let batch = vec![fresh_batch()];
    let done = produced(&mut ann, &produce("orders", -1, 30_000, batch)).await;
    assert_eq!(done[0].error_code, 0);
    assert!(denials(&broker) == 0.0, "nothing was refused");
}

#[tokio::test]
async fn a_consumers_normal_hour_counts_as_no_refusal() {
    let (broker, mut admin, mut ann) = with(&["orders", "secrets"]).await;
    may(&mut admin, Operation::Read, Kind::Topic, "orders").await;
    may(&mut admin, Operation::Read, Kind::Group, "g").await;

    let all = message!(MetadataRequest {
        topics: None,
        allow_auto_topic_creation: true,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true
    });
    let seen = ask(&mut ann, &all, 8).await;
    let [orders] = &seen.topics[..] else {
        panic!("one topic: {:?}", seen.topics);
    };
    let read_and_describe = 1 << 3 | 1 << 8;
    assert_eq!(orders.topic_authorized_operations, read_and_describe);
    assert_eq!(seen.cluster_authorized_operations, 0);

    let group = message!(FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()]
    });
    assert_eq!(ask(&mut ann, &group, 4).await.coordinators[0].error_code, 0);
    let offsets = message!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: None
    });
    let offsets = message!(OffsetFetchRequest {
        groups: vec![offsets]
    });
    assert_eq!(ask(&mut ann, &offsets, 8).await.groups[0].error_code, 0);
    assert_eq!(listed(&mut ann, "orders", -2, 5).await.error_code, 0);
    let fetched = ask(&mut ann, &fetch("orders", 0, 0, 0), FETCH_VERSION).await;
    assert_eq!(fetched.responses[0].partitions[0].error_code, 0);
    let groups = ask(&mut ann, &ListGroupsRequest::default(), 4).await;
    assert_eq!(groups.error_code, 0);
    assert!(denials(&broker) == 0.0, "nothing was asked for and refused");

    let fetched = ask(&mut ann, &fetch("secrets", 0, 0, 0), FETCH_VERSION).await;
    assert_eq!(fetched.responses[0].partitions[0].error_code, TOPIC_DENIED);
    assert!(denials(&broker) == 1.0, "this was");
}

#[tokio::test]
async fn a_fetch_session_does_not_outlive_the_permission() {
    let (broker, mut admin, mut ann) = with(&["orders"]).await;
    may(&mut admin, Operation::Read, Kind::Topic, "orders").await;
    let mut first = fetch("orders", 0, 0, 0);
    (first.session_id, first.session_epoch) = (0, 0);
    let opened = ask(&mut ann, &first, FETCH_VERSION).await;
    assert_eq!(opened.responses[0].partitions[0].error_code, 0);

    let next = |session_epoch, min_bytes, max_wait_ms| {
        message!(FetchRequest {
            replica_id: -1,
            session_id: opened.session_id,
            session_epoch,
            min_bytes,
            max_wait_ms,
            max_bytes: 8 << 20
        })
    };
    let quiet = ask(&mut ann, &next(1, 0, 0), FETCH_VERSION).await;
    assert_eq!(
        (quiet.error_code, quiet.responses.len()),
        (0, 0),
        "nothing new"
    );

    // One that waits is asked again when it wakes up.
    delayed_fetch::send(&broker, &mut ann, &next(2, 1 << 20, 300_000)).await;
    revoke(&mut admin, &[ANN]).await;
    let batch = vec![fresh_batch()];
    produced(&mut admin, &produce("orders", -1, 30_000, batch)).await;
    let answer = delayed_fetch::receive(&mut ann).await;
    let told = |answer: FetchResponse| answer.responses[0].partitions[0].error_code;
    assert_eq!(told(answer), TOPIC_DENIED);
    // And as long as it lasts.
    for epoch in [3, 4] {
        let answer = ask(&mut ann, &next(epoch, 1, 60_000), FETCH_VERSION).await;
        assert_eq!(told(answer), TOPIC_DENIED);
    }
}

#[tokio::test]
async fn who_says_to_be_a_follower_reads_nothing() {
    let (_broker, mut admin, _) = with(&["orders"]).await;
    let mut request = fetch("orders", 0, 0, 0);
    request.replica_id = 1;
    let answer = ask(&mut admin, &request, FETCH_VERSION).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, TOPIC_DENIED);
}

#[tokio::test]
async fn only_what_is_allowed_is_appended_and_without_answers_the_connection_ends() {
    let (broker, mut admin, mut ann) = with(&["orders", "secrets"]).await;
    may(&mut admin, Operation::Write, Kind::Topic, "orders").await;
    let mut both = produce("secrets", -1, 30_000, vec![fresh_batch()]);
    let orders = produce("orders", -1, 30_000, vec![fresh_batch()]);
    both.topic_data.extend(orders.topic_data);
    let answer = ask(&mut ann, &both, PRODUCE_VERSION).await;
    let codes = answer
        .responses
        .iter()
        .map(|t| t.partition_responses[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), [TOPIC_DENIED, 0]);
    assert_eq!(listed(&mut admin, "secrets", -1, 5).await.offset, 0);

    let frame = |topic| {
        let request = produce(topic, 0, 30_000, vec![fresh_batch()]);
        let frame = logd_proto::api::encode_request(&request, PRODUCE_VERSION, 1, None);
        frame.expect("it encodes").to_bytes()
    };
    let mut other = connect_as(&broker, ANN).await;
    let ended = crate::common::exchange(&mut other, &frame("secrets")).await;
    assert!(ended.is_err(), "closed");
}

#[tokio::test]
async fn a_transactions_records_need_a_transactional_id_of_ones_own() {
    let (_broker, mut admin, mut ann) = with(&["orders"]).await;
    may(&mut admin, Operation::Write, Kind::Topic, "orders").await;
    let mut batch = logd_proto::record_batch::BatchBuilder::new().transactional();
    batch
        .push(now_ms(), None, Some(b"x"), &[])
        .expect("it fits");
    let batch = batch.build().expect("it builds");
    let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
    for id in [None, Some("t".into())] {
        let mut request = produce("orders", -1, 30_000, vec![batch.clone()]);
        request.transactional_id = id;
        assert_eq!(produced(&mut ann, &request).await[0].error_code, denied);
    }
}

#[tokio::test]
async fn who_may_not_see_a_topic_does_not_learn_whether_it_exists() {
    let (_broker, mut admin, mut ann) = with(&["orders", "seen"]).await;
    may(&mut admin, Operation::Describe, Kind::Topic, "seen").await;
    may(&mut admin, Operation::Describe, Kind::Topic, "gone").await;
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    for (topic, code) in [
        ("orders", TOPIC_DENIED),
        ("nothing", TOPIC_DENIED),
        ("seen", TOPIC_DENIED),
        ("gone", unknown),
    ] {
        let request = message!(DeleteTopicsRequest {
            topic_names: vec![topic.into()]
        });
        let answer = ask(&mut ann, &request, 5).await;
        assert_eq!(answer.responses[0].error_code, code, "{topic}");
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted]),
            allow_auto_topic_creation: false
        });
        let answer = ask(&mut ann, &request, 12).await.topics.remove(0);
        let code = if topic == "seen" { 0 } else { code };
        assert_eq!(answer.error_code, code, "{topic}");
        assert!(
            code != TOPIC_DENIED || answer.topic_id == Uuid::ZERO && answer.partitions.is_empty()
        );
    }
    // Ids tell nothing: an unknown one is said to be unknown.
    let wanted = message!(delete_topics_request::DeleteTopicState {
        name: None,
        topic_id: Uuid::from_bytes([7; 16])
    });
    let request = message!(DeleteTopicsRequest {
        topics: vec![wanted]
    });
    let answer = ask(&mut ann, &request, 6).await;
    assert_eq!(
        answer.responses[0].error_code,
        ErrorCode::UnknownTopicId.code()
    );
}

#[tokio::test]
async fn an_id_that_nobody_knows_is_unknown_before_anybody_is_asked() {
    let (_broker, mut admin, mut ann) = with(&["orders"]).await;
    let wanted = message!(metadata_request::MetadataRequestTopic {
        name: Some("orders".into())
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![wanted])
    });
    let known = ask(&mut admin, &request, 12).await.topics[0].topic_id;
    let unknown = ErrorCode::UnknownTopicId.code();
    for (id, code) in [(known, TOPIC_DENIED), (Uuid::from_bytes([7; 16]), unknown)] {
        let mut fetching = fetch("", 0, 0, 0);
        fetching.topics[0].topic_id = id;
        let fetched = ask(&mut ann, &fetching, 13).await;
        assert_eq!(fetched.responses[0].partitions[0].error_code, code);
        let mut producing = produce("", -1, 30_000, vec![fresh_batch()]);
        producing.topic_data[0].topic_id = id;
        let produced = ask(&mut ann, &producing, 13).await;
        let answer = &produced.responses[0].partition_responses[0];
        assert_eq!(answer.error_code, code);
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: None,
            topic_id: id
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted])
        });
        let topic = ask(&mut ann, &request, 12).await.topics.remove(0);
        assert_eq!((topic.error_code, topic.name), (code, None));
    }
}

#[tokio::test]
async fn a_topic_is_created_on_demand_for_who_may_create_it() {
    let (_broker, mut admin, mut ann) = with(&[]).await;
    may(&mut admin, Operation::Describe, Kind::Topic, "orders").await;
    let wanted = message!(metadata_request::MetadataRequestTopic {
        name: Some("orders".into())
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![wanted]),
        allow_auto_topic_creation: true
    });
    let answer = ask(&mut ann, &request, 12).await;
    assert_eq!(answer.topics[0].error_code, TOPIC_DENIED);
    may(&mut admin, Operation::Create, Kind::Topic, "orders").await;
    assert_eq!(ask(&mut ann, &request, 12).await.topics[0].error_code, 0);
}

#[tokio::test]
async fn who_may_create_a_topic_is_told_its_configuration_only_if_that_is_allowed_too() {
    let (_broker, mut admin, mut ann) = with(&[]).await;
    let request = |name: &str| {
        let topic = message!(create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1
        });
        message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 30_000
        })
    };
    may(&mut admin, Operation::Create, Kind::Cluster, "").await;
    let little = ask(&mut ann, &request("a"), 7).await.topics.remove(0);
    assert_eq!(
        (little.error_code, little.topic_config_error_code),
        (0, TOPIC_DENIED)
    );
    assert_eq!(
        (
            little.num_partitions,
            little.configs.unwrap_or_default().len()
        ),
        (-1, 0)
    );
    may(&mut admin, Operation::DescribeConfigs, Kind::Topic, "b").await;
    let all = ask(&mut ann, &request("b"), 7).await.topics.remove(0);
    assert_eq!((all.topic_config_error_code, all.num_partitions), (0, 1));
}

#[tokio::test]
async fn while_acls_are_only_tried_nothing_is_refused_and_what_would_be_is_counted() {
    let broker = Broker::start_with(&[("LOGD_AUTH__ACLS", "log")]);
    let mut ann = connect_as(&broker, ANN).await;
    create(&mut ann, "orders", 1, &[]).await;
    let batch = vec![fresh_batch()];
    let done = produced(&mut ann, &produce("orders", -1, 30_000, batch)).await;
    assert_eq!(done[0].error_code, 0);
    let mut request = fetch("orders", 0, 0, 0);
    request.replica_id = 1;
    let fetched = ask(&mut ann, &request, FETCH_VERSION).await;
    assert_eq!(fetched.responses[0].partitions[0].error_code, 0);
    let line = r#"logd_access_denied_total{api="Produce",outcome="logged"}"#;
    assert!(broker.metric(line) == 1.0, "{}", broker.get("/metrics"));
    may(&mut ann, Operation::Write, Kind::Topic, "orders").await;
    let batch = vec![fresh_batch()];
    produced(&mut ann, &produce("orders", -1, 30_000, batch)).await;
    assert!(broker.metric(line) == 1.0, "an ACL allows it now");
}
