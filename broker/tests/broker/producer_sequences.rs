//! Which unknown producers may continue above sequence 0, across restarts.

use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use logd_proto::messages::{ApiVersionsRequest, InitProducerIdRequest};
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, message};
use std::time::Duration;
use tokio::net::TcpStream;

const TOPIC: &str = "orders";

/// The number of retries, and the final error code.
type Outcome = (usize, i16);
const APPENDED: Outcome = (0, 0);
/// As in Kafka. The metric tells it from [`APPENDED`].
const RESUMED: Outcome = (0, 0);
const GAP: Outcome = (5, 45);

async fn new_producer(broker: &Broker) -> i64 {
    let init = message!(InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1
    });
    let response = ask(&mut broker.connect().await, &init, 4).await;
    assert_eq!(response.error_code, 0);
    response.producer_id
}

async fn send(broker: &Broker, producer_id: i64, sequence: i32) -> Outcome {
    send_on(
        broker.connect().await,
        PRODUCE_VERSION,
        producer_id,
        sequence,
    )
    .await
}

async fn send_on(mut socket: TcpStream, version: i16, producer_id: i64, sequence: i32) -> Outcome {
    let mut batch = BatchBuilder::new().producer(producer_id, 0, sequence);
    batch
        .push(now_ms(), None, Some(b"value"), &[])
        .expect("it fits");
    let request = produce(TOPIC, -1, 30_000, vec![batch.build().expect("it builds")]);
    let mut retries = 0;
    loop {
        let response = ask(&mut socket, &request, version).await;
        let code = response.responses[0].partition_responses[0].error_code;
        if code != ErrorCode::NotEnoughReplicas.code() || retries == 20 {
            return (retries, code);
        }
        retries += 1;
    }
}

async fn wait_until(what: &str, is_done: impl AsyncFn() -> bool) {
    let polling = async {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::common::PATIENCE, polling)
        .await
        .expect(what);
}

#[tokio::test]
async fn the_batch_after_an_oversized_one_needs_no_retries() {
    let broker = Broker::start();
    let (producer_id, mut socket) = (new_producer(&broker).await, broker.connect().await);
    create(&mut socket, TOPIC, 1, &[("max.message.bytes", "2000")]).await;
    assert_eq!(send(&broker, producer_id, 0).await, APPENDED);
    let mut batch = BatchBuilder::new().producer(producer_id, 0, 1);
    batch.push(now_ms(), None, Some(&[0; 4_000]), &[]).unwrap();
    let request = produce(TOPIC, -1, 30_000, vec![batch.build().unwrap()]);
    let code = produced(&mut socket, &request).await[0].error_code;
    assert_eq!(code, ErrorCode::MessageTooLarge.code());
    assert_eq!(send(&broker, producer_id, 2).await, (0, GAP.1));

    let new = new_producer(&broker).await;
    let mut batch = BatchBuilder::new().producer(new, 0, 0);
    batch.push(now_ms(), None, Some(&[0; 4_000]), &[]).unwrap();
    let request = produce(TOPIC, -1, 30_000, vec![batch.build().unwrap()]);
    assert_eq!(produced(&mut socket, &request).await[0].error_code, code);
    assert_eq!(send(&broker, new, 1).await, (1, 0), "after a first batch");
}

#[tokio::test]
async fn a_batch_for_a_topic_that_does_not_exist_yet_is_not_overtaken() {
    let broker = Broker::start();
    let (foreign, mut socket) = (7, broker.connect().await);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(send(&broker, foreign, 4).await, (0, unknown));
    create(&mut socket, TOPIC, 1, &[]).await;
    let mut batch = BatchBuilder::new().producer(foreign, 0, 5);
    batch.push(now_ms(), None, Some(b"value"), &[]).unwrap();
    let request = produce(TOPIC, -1, 30_000, vec![batch.build().unwrap()]);
    let code = produced(&mut socket, &request).await[0].error_code;
    assert_eq!(code, ErrorCode::NotEnoughReplicas.code());
    assert_eq!(send(&broker, foreign, 4).await, RESUMED);
    assert_eq!(send(&broker, foreign, 5).await, APPENDED);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_kafkajs_continues_at_once_after_a_leader_change() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create(TOPIC, &[&[1, 2, 3]]).await;
    until_seen(
        "the first leads, and all keep up",
        || members[1].describe(TOPIC),
        |all| all[0].leader == 1 && all[0].is_whole(),
    )
    .await;
    assert_eq!(send(&members[0], 1, 0).await, APPENDED);
    members[0].terminate();
    let described = until_seen(
        "another leads",
        || members[1].describe(TOPIC),
        |all| all[0].leader > 1,
    )
    .await;
    let leader = &members[described[0].leader as usize - 1];
    wait_until("it serves", async || send(leader, 1, 1).await.1 == 0).await;
    for (handshake, producer_id, outcome) in [
        (None, 2, RESUMED),
        (Some(2), 3, RESUMED),
        (Some(3), 4, (1, 0)),
        (Some(0), 5, (1, 0)),
    ] {
        let mut socket = leader.connect().await;
        if let Some(version) = handshake {
            let mut request = ApiVersionsRequest::default();
            if version >= 3 {
                request.client_software_name = "librdkafka".into();
                request.client_software_version = "1.7.0".into();
            }
            assert_eq!(ask(&mut socket, &request, version).await.error_code, 0);
        }
        assert_eq!(
            send_on(socket, 7, producer_id, 5).await,
            outcome,
            "{handshake:?}"
        );
    }
}

#[tokio::test]
async fn expired_producers_resume_after_restarts_and_new_ones_do_not() {
    let mut broker = Broker::start();
    let (first, new, second) = (
        new_producer(&broker).await,
        new_producer(&broker).await,
        new_producer(&broker).await,
    );
    let mut socket = broker.connect().await;
    create(&mut socket, TOPIC, 1, &[]).await;
    for producer_id in [first, second] {
        assert_eq!(send(&broker, producer_id, 0).await, APPENDED);
    }
    wait_until("both are counted", async || {
        broker.metric("logd_producers") > 1.0
    })
    .await;
    let change = [("producer.id.expiration.ms", SET, Some("1"))];
    assert_eq!(
        alter_or_try(&mut socket, (4, ""), &change, false).await.0,
        0
    );
    wait_until("both expire", async || {
        broker.metric("logd_producers") < 1.0
    })
    .await;
    drop(socket);
    broker.kill_and_restart();
    assert_eq!(send(&broker, first, 1).await, RESUMED);
    broker.terminate();
    broker.restart();
    assert_eq!(send(&broker, second, 1).await, RESUMED);
    assert_eq!(send(&broker, new, 1).await, GAP);
    assert_eq!(send(&broker, new, 0).await, APPENDED);
    assert_eq!(
        broker.metric("logd_partition_producers_resumed_total") as u64,
        1
    );
}

#[tokio::test]
async fn only_earlier_and_foreign_producers_resume_in_a_recreated_topic() {
    let mut broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, TOPIC, 1, &[]).await;
    let earlier = new_producer(&broker).await;
    assert_eq!(send(&broker, earlier, 0).await, APPENDED);
    delete(&mut socket, TOPIC).await;
    let later = new_producer(&broker).await;
    create(&mut socket, TOPIC, 1, &[]).await;
    broker.kill_and_restart();
    for (producer_id, outcome) in [
        (earlier, RESUMED),
        (7, RESUMED),
        (i64::MAX, RESUMED),
        (later, GAP),
    ] {
        assert_eq!(
            send(&broker, producer_id, 1).await,
            outcome,
            "{producer_id}"
        );
    }
}
