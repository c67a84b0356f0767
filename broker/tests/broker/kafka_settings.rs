//! Settings under Kafka's names that the cluster's size bears on.

use crate::common::requests::*;
use crate::common::{Broker, free_addresses};
use logd_proto::ErrorCode;
use logd_proto::message;
use logd_proto::messages::*;
use logd_proto::record_batch::{BatchBuilder, Compression};
use tokio::net::TcpStream;

const BROKER: i8 = 4;

/// The topic settings that Kafka 4.4 added, with their defaults.
const KAFKA_4_4: [(&str, &str); 4] = [
    ("errors.deadletterqueue.group.enable", "false"),
    ("max.decompressed.message.bytes", "2147483639"),
    ("remote.copy.lag.bytes", "-1"),
    ("remote.copy.lag.ms", "0"),
];

/// Creates a topic with the default replication factor.
async fn try_create(
    socket: &mut TcpStream,
    name: &str,
    config: &[(&str, &str)],
) -> create_topics_response::CreatableTopicResult {
    let configs = config.iter().map(|(name, value)| {
        message!(create_topics_request::CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into())
        })
    });
    let topic = message!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: -1,
        configs: configs.collect()
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    ask(socket, &request, 5).await.topics.remove(0)
}

#[tokio::test]
async fn a_compressed_record_above_the_limit_is_refused_also_after_a_restart() {
    let mut broker = Broker::start();
    let mut config = KAFKA_4_4;
    config[1].1 = "10000";
    create(&mut broker.connect().await, "t", 1, &config).await;
    broker.kill_and_restart();
    let socket = &mut broker.connect().await;
    let invalid = ErrorCode::InvalidRecord.code();
    for (compression, sizes, expected) in [
        (Compression::Gzip, &[9_000, 9_000, 9_000][..], 0),
        (Compression::Gzip, &[9_000, 10_001], invalid),
        (Compression::Zstd, &[10, 5_000_000], invalid),
        (Compression::None, &[20_000], 0),
    ] {
        let mut batch = BatchBuilder::new().compression(compression);
        for size in sizes {
            batch
                .push(now_ms(), None, Some(&vec![7; *size]), &[])
                .unwrap();
        }
        let request = produce("t", -1, 30_000, vec![batch.build().unwrap()]);
        let answer = produced(socket, &request).await.remove(0);
        assert_eq!(
            answer.error_code, expected,
            "{sizes:?}: {:?}",
            answer.error_message
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_keep_kafkas_three_replicas_under_a_lower_default() {
    let variables = [
        ("LOGD_COMPAT__KAFKA_ENVIRONMENT", "true".to_owned()),
        ("KAFKA_DEFAULT_REPLICATION_FACTOR", "1".to_owned()),
    ];
    let places = [free_addresses(), free_addresses(), free_addresses()];
    let seeds = places.map(|[.., rpc]| rpc.to_string()).join(",");
    let members = places.map(|place| Broker::spawn_with(place, &seeds, &variables));
    for member in &members {
        member.wait();
    }
    for member in &members {
        member.until_formed().await;
    }
    let socket = &mut members[0].connect().await;
    for (topic, expected) in [
        ("__consumer_offsets", 3),
        ("__transaction_state", 3),
        ("t", 1),
    ] {
        let created = try_create(socket, topic, &[]).await;
        assert_eq!(
            (created.error_code, created.replication_factor),
            (0, expected),
            "{topic}"
        );
    }
}

#[tokio::test]
async fn a_single_broker_describes_the_replication_factors_that_it_uses() {
    let broker = Broker::start_with(&[("LOGD_TOPICS__OFFSETS_REPLICATION_FACTOR", "3")]);
    let socket = &mut broker.connect().await;
    let configs = described(socket, BROKER, "1").await.configs;
    for name in [
        "default.replication.factor",
        "offsets.topic.replication.factor",
    ] {
        let config = configs.iter().find(|c| c.name.as_str() == name);
        assert_eq!(config.and_then(|c| c.value.as_deref()), Some("1"), "{name}");
    }
    let created = try_create(socket, "__consumer_offsets", &[]).await;
    assert_eq!((created.error_code, created.replication_factor), (0, 1));
    let configs = created.configs.expect("the topic's configuration");
    let policy = configs.iter().find(|c| c.name.as_str() == "cleanup.policy");
    assert_eq!(policy.and_then(|c| c.value.as_deref()), Some("compact"));
}
