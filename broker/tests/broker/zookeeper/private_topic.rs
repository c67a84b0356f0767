//! What Kafka's clients can do with the tree's topic.

use super::client::{Client, Socket};
use super::secured::SecuredEnsemble;
use super::{LISTEN, broker};
use crate::common::pki::ADMIN;
use crate::common::requests::*;
use crate::common::{Broker, free_addresses, free_port, until_seen};
use logd_proto::messages::*;
use logd_proto::zookeeper::CreateMode;
use logd_proto::{ErrorCode, message};

const TREE: &str = "__tree";
const TOPIC: (i8, &str) = (2, TREE);

async fn describe(socket: &mut impl Socket) -> metadata_response::MetadataResponseTopic {
    let topic = message!(metadata_request::MetadataRequestTopic {
        name: Some(TREE.into())
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true
    });
    ask(socket, &request, 12).await.topics.remove(0)
}

/// The error codes of a fetch by name and of one by id.
async fn fetch_codes(socket: &mut impl Socket) -> [i16; 2] {
    let mut request = fetch(TREE, 0, 0, 0);
    let by_name = ask(socket, &request, FETCH_VERSION).await;
    request.topics[0].topic = "".into();
    request.topics[0].topic_id = describe(socket).await.topic_id;
    let by_id = ask(socket, &request, 13).await;
    [by_name, by_id].map(|response| response.responses[0].partitions[0].error_code)
}

async fn create_code(socket: &mut impl Socket) -> i16 {
    create_named(socket, TREE).await
}

async fn create_named(socket: &mut impl Socket, name: &str) -> i16 {
    let topic = message!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 2,
        replication_factor: 1
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    ask(socket, &request, 5).await.topics[0].error_code
}

async fn delete_code(socket: &mut impl Socket) -> i16 {
    let request = message!(DeleteTopicsRequest {
        topic_names: vec![TREE.into()],
        timeout_ms: 30_000
    });
    ask(socket, &request, 5).await.responses[0].error_code
}

async fn produce_code(socket: &mut impl Socket) -> i16 {
    produced(socket, &produce(TREE, -1, 30_000, vec![fresh_batch()])).await[0].error_code
}

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const INVALID_TOPIC: i16 = ErrorCode::InvalidTopic.code();
const INVALID_CONFIG: i16 = ErrorCode::InvalidConfig.code();

#[tokio::test]
async fn only_super_users_fetch_or_delete_it_also_after_the_service_is_turned_off() {
    let mut ensemble = SecuredEnsemble::start(&[], &[]).await;
    let (leader, relay) = ensemble.leader_and_relay().await;
    let (mut admin, mut ann) = (
        ensemble.kafka(leader, ADMIN).await,
        ensemble.kafka(leader, "ann").await,
    );
    assert_eq!(fetch_codes(&mut admin).await, [0, 0]);
    assert_eq!(fetch_codes(&mut ann).await, [DENIED; 2]);
    ensemble.until_audited(leader, &[("name", TREE), ("why", "only super users")]);
    assert_eq!(
        delete_code(&mut admin).await,
        INVALID_TOPIC,
        "the service is running"
    );

    let turn_off = |member: &mut Broker| {
        member.set_all(&[(LISTEN, "")]);
        member.restart();
    };
    ensemble.members[relay].kill();
    turn_off(&mut ensemble.members[relay]);
    let (mut admin, mut ann) = (
        ensemble.kafka(relay, ADMIN).await,
        ensemble.kafka(relay, "ann").await,
    );
    let refused = async || delete_code(&mut admin).await;
    until_seen("the other brokers' ports", refused, |code| {
        assert_ne!(*code, 0, "the other brokers run the service");
        *code == INVALID_TOPIC
    })
    .await;

    let last = 3 - leader - relay;
    ensemble.members[leader].kill();
    turn_off(&mut ensemble.members[leader]);
    ensemble.members[last].kill();
    assert_eq!(
        delete_code(&mut admin).await,
        ErrorCode::BrokerNotAvailable.code(),
        "a broker that is down may still run the service"
    );
    turn_off(&mut ensemble.members[last]);
    assert_eq!(fetch_codes(&mut ann).await, [DENIED; 2]);
    let refused = async || delete_code(&mut ann).await;
    until_seen("the denial", refused, |code| *code == DENIED).await;
    let deleted = async || delete_code(&mut admin).await;
    until_seen("the deletion", deleted, |code| *code == 0).await;
}

#[tokio::test]
async fn a_broker_without_the_ports_reserves_the_names_of_another_brokers_services() {
    let (places, s3, zookeeper) = (
        [free_addresses(), free_addresses()],
        free_port(),
        free_port(),
    );
    let seeds = format!("{},{}", places[0][2], places[1][2]);
    let mut ports = vec![(LISTEN, zookeeper.to_string())];
    let mut names = vec![TREE];
    let key_file = tempfile::NamedTempFile::new().expect("a file");
    if cfg!(feature = "s3") {
        std::fs::write(&key_file, "a secret of at least thirty-two bytes").expect("written");
        ports.push(("LOGD_S3__KEY_FILE", key_file.path().display().to_string()));
        ports.push(("LOGD_S3__LISTEN", s3.to_string()));
        names.extend(["__object_index", "__object_data"]);
    }
    let members = [
        Broker::spawn_with(places[0], &seeds, &ports),
        Broker::spawn(places[1], &seeds),
    ];
    members.iter().for_each(Broker::wait);
    let both = async || members[1].brokers().await.len();
    until_seen("both brokers", both, |count| *count == 2).await;
    let socket = &mut members[1].connect().await;
    for name in names {
        let refused = async || create_named(socket, name).await;
        until_seen(name, refused, |code| {
            assert_ne!(*code, 0, "{name} is reserved");
            *code == INVALID_TOPIC
        })
        .await;
    }
    assert_eq!(
        describe(socket).await.error_code,
        ErrorCode::UnknownTopicOrPartition.code()
    );
}

#[tokio::test]
async fn nobody_changes_its_records_or_essential_settings_on_an_open_cluster() {
    let (mut broker, port) = broker(&[]).await;
    Client::connect(port)
        .await
        .create("/a", b"kept", CreateMode::PERSISTENT)
        .await;
    let socket = &mut broker.connect().await;
    assert_eq!(fetch_codes(socket).await, [DENIED; 2]);
    assert_eq!(produce_code(socket).await, INVALID_TOPIC);
    assert_eq!(
        create_code(socket).await,
        ErrorCode::TopicAlreadyExists.code()
    );
    assert_eq!(delete_code(socket).await, INVALID_TOPIC);

    let topics = vec![message!(
        write_txn_markers_request::WritableTxnMarkerTopic {
            name: TREE.into(),
            partition_indexes: vec![0]
        }
    )];
    let markers = vec![message!(write_txn_markers_request::WritableTxnMarker {
        topics
    })];
    let written = ask(socket, &message!(WriteTxnMarkersRequest { markers }), 1).await;
    assert_eq!(
        written.markers[0].topics[0].partitions[0].error_code,
        INVALID_TOPIC
    );

    let topics = vec![message!(
        add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: TREE.into(),
            partitions: vec![0]
        }
    )];
    let transactions = vec![message!(
        add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
            transactional_id: "t".into(),
            topics
        }
    )];
    let added = ask(
        socket,
        &message!(AddPartitionsToTxnRequest { transactions }),
        4,
    )
    .await;
    let added = &added.results_by_transaction[0].topic_results[0];
    assert_eq!(added.results_by_partition[0].partition_error_code, DENIED);

    let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
        offset: -1
    })];
    let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
        name: TREE.into(),
        partitions
    })];
    let trimmed = ask(
        socket,
        &message!(DeleteRecordsRequest {
            topics,
            timeout_ms: 30_000
        }),
        2,
    )
    .await;
    assert_eq!(trimmed.topics[0].partitions[0].error_code, INVALID_TOPIC);

    let topics = vec![message!(create_partitions_request::CreatePartitionsTopic {
        name: TREE.into(),
        count: 2
    })];
    let grown = ask(
        socket,
        &message!(CreatePartitionsRequest {
            topics,
            timeout_ms: 30_000
        }),
        3,
    )
    .await;
    assert_eq!(
        grown.results[0].error_code,
        ErrorCode::InvalidPartitions.code()
    );

    for (change, expected) in [
        (("cleanup.policy", APPEND, Some("delete")), INVALID_CONFIG),
        (("cleanup.policy", DELETE, None), INVALID_CONFIG),
        (("max.message.bytes", SET, Some("1000")), INVALID_CONFIG),
        (("delete.retention.ms", SET, Some("0")), INVALID_CONFIG),
        (("min.cleanable.dirty.ratio", SET, Some("0.3")), 0),
    ] {
        assert_eq!(
            alter_or_try(socket, TOPIC, &[change], false).await.0,
            expected,
            "{change:?}"
        );
    }
    let resources = vec![message!(alter_configs_request::AlterConfigsResource {
        resource_type: TOPIC.0,
        resource_name: TREE.into()
    })];
    let reset = ask(socket, &message!(AlterConfigsRequest { resources }), 2).await;
    assert_eq!(reset.responses[0].error_code, INVALID_CONFIG);

    broker.kill_and_restart();
    assert_eq!(
        Client::connect(port)
            .await
            .data("/a")
            .await
            .expect("the node"),
        "kept"
    );
}

#[tokio::test]
async fn the_name_is_ordinary_unless_the_service_is_on() {
    let mut broker = Broker::start();
    let socket = &mut broker.connect().await;
    let created = until_seen(
        "auto-creation",
        async || describe(socket).await,
        |topic| topic.error_code == 0,
    )
    .await;
    assert!(!created.is_internal);
    assert_eq!(delete_code(socket).await, 0);
    assert_eq!(create_code(socket).await, 0);

    broker.set(LISTEN, &free_port().to_string());
    broker.kill_and_restart();
    let socket = &mut broker.connect().await;
    assert!(!describe(socket).await.is_internal);
    assert_eq!(produce_code(socket).await, 0);
    assert_eq!(fetch_codes(socket).await, [0, 0]);
    assert_eq!(
        alter_or_try(
            socket,
            TOPIC,
            &[("retention.ms", SET, Some("60000"))],
            false
        )
        .await
        .0,
        0
    );
    assert_eq!(delete_code(socket).await, 0);
}
