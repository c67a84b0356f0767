//! The quotas on request time, partition mutations and connections: how they are set, stored and enforced.

use crate::common::access::connect_as;
use crate::common::requests::{SET, alter_or_try, ask, create};
use crate::common::{Broker, PATIENCE, exchange, until};
use logd_client::{Client, NewTopic};
use logd_proto::api::encode_request;
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::describe_client_quotas_request::ComponentData;
use logd_proto::messages::*;
use logd_proto::{ErrorCode, message};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

const REQUEST: &str = "request_percentage";
const MUTATION: &str = "controller_mutation_rate";
pub const CONNECTION: &str = "connection_creation_rate";

/// The parts of an entity: type and name. No name is the default.
type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

const EACH_USER: Entity = &[("user", None)];
const EACH_IP: Entity = &[("ip", None)];

const INVALID: i16 = ErrorCode::InvalidRequest.code();
const THROTTLED: i16 = ErrorCode::ThrottlingQuotaExceeded.code();

/// Sets or removes quotas. Returns the error code.
pub async fn alter(socket: &mut TcpStream, entity: Entity<'_>, ops: &[(&str, Option<f64>)]) -> i16 {
    let ops = ops.iter().map(|&(key, value)| {
        message!(OpData {
            key: key.into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none()
        })
    });
    let entity = entity.iter().map(|&(entity_type, name)| {
        message!(EntityData {
            entity_type: entity_type.into(),
            entity_name: name.map(Into::into)
        })
    });
    let entry = message!(EntryData {
        entity: entity.collect(),
        ops: ops.collect()
    });
    let request = message!(AlterClientQuotasRequest {
        entries: vec![entry]
    });
    ask(socket, &request, 1).await.entries[0].error_code
}

/// The quotas of the named entities, or without a name of all of a type, as `key=value`; or the error code.
async fn describe(socket: &mut TcpStream, filter: Entity<'_>) -> Result<String, i16> {
    const EXACT: i8 = 0;
    const ANY: i8 = 2;
    let components = filter.iter().map(|&(entity_type, name)| {
        message!(ComponentData {
            entity_type: entity_type.into(),
            match_type: name.map_or(ANY, |_| EXACT),
            match_: name.map(Into::into)
        })
    });
    let request = message!(DescribeClientQuotasRequest {
        components: components.collect(),
        strict: true
    });
    let response = ask(socket, &request, 1).await;
    let entries = response.entries.ok_or(response.error_code)?;
    let values = entries.iter().flat_map(|entry| &entry.values);
    let values: Vec<_> = values.map(|v| format!("{}={}", v.key, v.value)).collect();
    Ok(values.join(" "))
}

pub async fn is_served(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> bool {
    let frame = encode_request(&ApiVersionsRequest::default(), 0, 1, None).expect("a frame");
    exchange(socket, &frame.to_bytes()).await.is_ok()
}

fn throttles(broker: &Broker, quota: &str) -> f64 {
    broker.metric(&format!("logd_quota_throttles_total{{quota=\"{quota}\"}}"))
}

fn new_topics(names: &[&str], validate_only: bool) -> CreateTopicsRequest {
    let topics = names.iter().map(|&name| {
        message!(create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1
        })
    });
    message!(CreateTopicsRequest {
        topics: topics.collect(),
        timeout_ms: 30_000,
        validate_only
    })
}

#[tokio::test]
async fn quotas_are_checked_and_survive_a_crash_and_a_checkpoint() {
    let mut broker = Broker::start();
    let socket = &mut broker.connect().await;
    let user_and_ip: Entity = &[("user", None), ("ip", None)];
    for (entity, key, value) in [
        (EACH_USER, REQUEST, 0.0),
        (EACH_USER, REQUEST, f64::NAN),
        (EACH_USER, MUTATION, f64::INFINITY),
        (EACH_USER, CONNECTION, 5.0),
        (EACH_USER, "producer_byte_rate", 1.5),
        (EACH_IP, CONNECTION, 1.5),
        (EACH_IP, CONNECTION, 3e9),
        (EACH_IP, REQUEST, 5.0),
        (&[("ip", Some("localhost"))], CONNECTION, 5.0),
        (user_and_ip, CONNECTION, 5.0),
    ] {
        let code = alter(socket, entity, &[(key, Some(value))]).await;
        assert_eq!(code, INVALID, "{entity:?} {key}={value}");
    }
    assert_eq!(describe(socket, user_and_ip).await, Err(INVALID));

    let limits = [(REQUEST, Some(250.5)), (MUTATION, Some(0.1))];
    assert_eq!(alter(socket, EACH_USER, &limits).await, 0);
    let as_java_writes_it = [("ip", Some("0:0:0:0:0:0:0:1"))];
    let rate = [(CONNECTION, Some(5.0))];
    assert_eq!(alter(socket, &as_java_writes_it, &rate).await, 0);
    for is_clean in [false, true] {
        if is_clean {
            assert!(broker.terminate().0.success());
        }
        broker.kill_and_restart();
        let socket = &mut broker.connect().await;
        let of_users = format!("{MUTATION}=0.1 {REQUEST}=250.5");
        assert_eq!(describe(socket, EACH_USER).await, Ok(of_users));
        for filter in [EACH_IP, &as_java_writes_it, &[("ip", Some("::1"))]] {
            let found = describe(socket, filter).await;
            assert_eq!(found, Ok(format!("{CONNECTION}=5")));
        }
    }
}

#[tokio::test]
async fn removing_quotas_that_are_not_set_succeeds() {
    let broker = Broker::start();
    let socket = &mut broker.connect().await;
    let as_strimzi_does = [
        ("producer_byte_rate", Some(1e6)),
        ("consumer_byte_rate", None),
        (REQUEST, None),
        (MUTATION, None),
    ];
    assert_eq!(alter(socket, EACH_USER, &as_strimzi_does).await, 0);
    assert_eq!(alter(socket, EACH_IP, &[(CONNECTION, None)]).await, 0);
    let stored = describe(socket, EACH_USER).await;
    assert_eq!(stored.as_deref(), Ok("producer_byte_rate=1000000"));
}

#[tokio::test]
async fn a_client_over_its_request_time_is_served_and_throttled_for_at_most_a_second() {
    let broker = Broker::start();
    let admin = &mut broker.connect().await;
    let metadata = MetadataRequest::default();
    assert_eq!(ask(admin, &metadata, 9).await.throttle_time_ms, 0);
    assert_eq!(alter(admin, EACH_USER, &[(REQUEST, Some(1e-9))]).await, 0);

    let response = ask(&mut broker.connect().await, &metadata, 9).await;
    assert_eq!(
        (response.brokers.len(), response.throttle_time_ms),
        (1, 1_000)
    );
    let groups = ask(
        &mut broker.connect().await,
        &ListGroupsRequest::default(),
        4,
    )
    .await;
    assert_eq!(groups.throttle_time_ms, 1_000);
    // This version has no field for the throttle time.
    let old = ask(&mut broker.connect().await, &metadata, 1).await;
    assert_eq!(old.brokers.len(), 1);
    let versions = ask(
        &mut broker.connect().await,
        &ApiVersionsRequest::default(),
        2,
    )
    .await;
    assert_eq!(versions.throttle_time_ms, 0);
    assert_eq!(throttles(&broker, REQUEST), 3.0);

    assert_eq!(alter(admin, EACH_USER, &[(REQUEST, None)]).await, 0);
    let response = ask(&mut broker.connect().await, &metadata, 9).await;
    assert_eq!(response.throttle_time_ms, 0);
}

#[tokio::test]
async fn mutations_beyond_the_quota_are_refused_or_in_old_versions_throttled() {
    let broker = Broker::start();
    let socket = &mut broker.connect().await;
    create(socket, "exists", 1, &[]).await;
    assert_eq!(alter(socket, EACH_USER, &[(MUTATION, Some(1e-3))]).await, 0);
    let codes = |response: &CreateTopicsResponse| -> Vec<i16> {
        response.topics.iter().map(|t| t.error_code).collect()
    };
    let validated = ask(socket, &new_topics(&["a", "b"], true), 7).await;
    assert_eq!(codes(&validated), [0, 0]);
    let created = ask(socket, &new_topics(&["exists", "a", "b"], false), 7).await;
    let exists = ErrorCode::TopicAlreadyExists.code();
    assert_eq!(codes(&created), [exists, 0, THROTTLED]);
    assert!((1..=989_000).contains(&created.throttle_time_ms));

    let more = message!(create_partitions_request::CreatePartitionsTopic {
        name: "a".into(),
        count: 2,
        assignments: None
    });
    let grow = message!(CreatePartitionsRequest {
        topics: vec![more],
        timeout_ms: 30_000
    });
    assert_eq!(ask(socket, &grow, 3).await.results[0].error_code, THROTTLED);
    let delete = message!(DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 30_000
    });
    assert_eq!(
        ask(socket, &delete, 5).await.responses[0].error_code,
        THROTTLED
    );
    let missing = message!(metadata_request::MetadataRequestTopic {
        name: Some("automatic".into())
    });
    let metadata = message!(MetadataRequest {
        topics: Some(vec![missing]),
        allow_auto_topic_creation: true
    });
    let code = ask(socket, &metadata, 9).await.topics[0].error_code;
    assert_eq!(code, ErrorCode::LeaderNotAvailable.code());

    // Each of these mutes its connection.
    let created = ask(&mut broker.connect().await, &new_topics(&["b"], false), 5).await;
    let grown = ask(&mut broker.connect().await, &grow, 2).await;
    let deleted = ask(&mut broker.connect().await, &delete, 4).await;
    for (code, throttle_time_ms) in [
        (created.topics[0].error_code, created.throttle_time_ms),
        (grown.results[0].error_code, grown.throttle_time_ms),
        (deleted.responses[0].error_code, deleted.throttle_time_ms),
    ] {
        assert_eq!(code, 0);
        assert!(throttle_time_ms > 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_waits_for_its_quota_and_does_not_take_anothers_topic_for_its_own() {
    let broker = Broker::start();
    let socket = &mut broker.connect().await;
    let entity = [("client-id", Some("slow"))];
    assert_eq!(alter(socket, &entity, &[(MUTATION, Some(1e-3))]).await, 0);
    let client = Client::builder([broker.bootstrap()]).client_id("slow");
    let client = client.retry(logd_client::RetryPolicy::until(PATIENCE));
    let admin = client.connect().await.expect("a client").admin();
    let begin_creating = |name: &str| {
        let (admin, topic) = (admin.clone(), NewTopic::new(name).partitions(1));
        let before = throttles(&broker, MUTATION);
        let task = tokio::spawn(async move { admin.create_topic(&topic).await });
        until("it is refused", || throttles(&broker, MUTATION) > before);
        task
    };
    let first = admin.create_topic(&NewTopic::new("first")).await;
    first.expect("no debt yet");

    let creating = begin_creating("contested");
    create(socket, "contested", 1, &[]).await;
    let lost = creating.await.expect("no panic").expect_err("it exists");
    assert_eq!(lost.kafka_code(), Some(ErrorCode::TopicAlreadyExists));

    let creating = begin_creating("late");
    assert_eq!(alter(socket, &entity, &[(MUTATION, Some(1e3))]).await, 0);
    creating.await.expect("no panic").expect("it is admitted");
}

#[tokio::test]
async fn an_address_over_its_connection_rate_is_refused_and_others_are_served() {
    let broker = Broker::start();
    let admin = &mut broker.connect().await;
    assert_eq!(alter(admin, EACH_IP, &[(CONNECTION, Some(1.0))]).await, 0);
    let generous = [("ip", Some("127.0.0.3"))];
    assert_eq!(alter(admin, &generous, &[(CONNECTION, Some(1e3))]).await, 0);
    let mut served = 0;
    while is_served(&mut connect_as(&broker, 2).await).await {
        served += 1;
        assert!(served < 1_000, "never refused");
    }
    assert!(served >= 10, "a burst of {served}");
    assert!(is_served(&mut connect_as(&broker, 4).await).await);
    for _ in 0..30 {
        assert!(is_served(&mut connect_as(&broker, 3).await).await);
    }
    let refused = "logd_kafka_connections_refused_total{reason=\"rate\"}";
    assert_eq!(broker.metric(refused), 1.0);
}

#[tokio::test]
async fn connections_beyond_the_brokers_rate_wait_and_are_served() {
    let broker = Broker::start();
    let (admin, name) = (&mut broker.connect().await, "max.connection.creation.rate");
    let changed = alter_or_try(admin, (4, ""), &[(name, SET, Some("1"))], false).await;
    assert_eq!(changed.0, 0, "{changed:?}");
    let mut served = 0;
    while throttles(&broker, name) < 2.0 {
        assert!(is_served(&mut broker.connect().await).await);
        served += 1;
        assert!(served < 1_000, "never paused");
    }
    assert!(served > 10, "a burst of {served}");
}
