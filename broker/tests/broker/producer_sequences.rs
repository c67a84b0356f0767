//! Which unknown producers may continue above sequence 0, across restarts and feature levels.

use crate::common::Broker;
use crate::common::requests::*;
use logd_proto::messages::InitProducerIdRequest;
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, message};
use std::time::Duration;

const TOPIC: &str = "orders";

/// The number of retries, and the final error code.
type Outcome = (usize, i16);
const APPENDED: Outcome = (0, 0);
const RESUMED: Outcome = (1, 0);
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
    let mut batch = BatchBuilder::new().producer(producer_id, 0, sequence);
    batch
        .push(now_ms(), None, Some(b"value"), &[])
        .expect("it fits");
    let request = produce(TOPIC, -1, 30_000, vec![batch.build().expect("it builds")]);
    let (mut socket, mut retries) = (broker.connect().await, 0);
    loop {
        let code = produced(&mut socket, &request).await[0].error_code;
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

#[tokio::test]
async fn producers_from_below_level_16_resume_before_and_after_the_upgrade() {
    let mut broker = Broker::start_with(&[("LOGD_NODE__FEATURE_LEVEL_MAX", "15")]);
    create(&mut broker.connect().await, TOPIC, 1, &[]).await;
    let (known, unknown) = (new_producer(&broker).await, new_producer(&broker).await);
    assert_eq!(send(&broker, known, 5).await, RESUMED);
    broker.set("LOGD_NODE__FEATURE_LEVEL_MAX", "16");
    broker.kill_and_restart();
    wait_until("the level rises", async || {
        new_producer(&broker).await >= 1 << 40
    })
    .await;
    assert_eq!(send(&broker, unknown, 5).await, RESUMED);
    assert_eq!(send(&broker, known, 7).await, GAP);
    assert_eq!(send(&broker, new_producer(&broker).await, 5).await, GAP);
}
