//! The library's producer against a real broker, in cases that `logctl` prevents by checking
//! beforehand.

use logd_client::{Client, ErrorCode, Record};

use crate::broker::Broker;

#[test]
fn batches_that_are_too_large_for_their_topic_are_sent_in_smaller_ones() {
    let broker = Broker::start();
    let create = ["topic", "create", "small", "-c", "max.message.bytes=2000"];
    broker.run(&create).code(0);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let producer = Client::builder([&broker.addr]).build().producer().build();
        let mut sent = Vec::new();
        for n in 0..5000 {
            let record = Record::value(format!("{n:050}"));
            sent.push(producer.send("small", record).await.expect("it is taken"));
        }
        for (delivery, offset) in sent.into_iter().zip(0..) {
            let stored = delivery.await.expect("it is stored");
            assert_eq!(stored.offset, Some(offset), "in order");
        }
        let large = producer.send("small", Record::value(vec![0; 3000])).await;
        let refused = large.expect("it is taken").await;
        let refused = refused.expect_err("it is too large by itself");
        assert_eq!(refused.kafka_code(), Some(ErrorCode::MessageTooLarge));
    });
}
