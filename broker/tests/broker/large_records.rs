//! Records as large as Kafka's largest request lets through, with a stock client: on one broker, and on three, where
//! what everybody else does goes on beside them.

use crate::common::scale::scaled;
use crate::common::traffic::{Producing, consume_all};
use crate::common::{Broker, PATIENCE, until_seen};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The usual number in guides.
const ALLOWED: &str = "104857600";

/// How long one record may take on a machine that does much else.
const OF_ONE: Duration = PATIENCE.saturating_mul(4);

/// What fits into Kafka's largest request (100 MiB) with room for what stands around it.
const LARGEST: usize = 99_000_000;

fn client(broker: SocketAddr) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", broker.to_string())
        .set("message.timeout.ms", OF_ONE.as_millis().to_string())
        .set("request.timeout.ms", OF_ONE.as_millis().to_string())
        .set("message.max.bytes", ALLOWED)
        .set("receive.message.max.bytes", "209715200");
    config
}

/// Bytes that differ from place to place, and from record to record.
fn value(seed: usize, bytes: usize) -> Vec<u8> {
    // A prime number of words, so that no chunk size is a multiple of the period.
    let words = (0..100_003_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let period: Vec<u8> = words
        .flat_map(|w| (w ^ seed as u64).to_le_bytes())
        .collect();
    let mut value = period.repeat(bytes.div_ceil(period.len()));
    value.truncate(bytes);
    value
}

fn produce(broker: SocketAddr, topic: &str, sizes: &[usize]) {
    let producer: ThreadedProducer<_> = client(broker).create().expect("a producer");
    for (seed, bytes) in sizes.iter().enumerate() {
        let value = value(seed, *bytes);
        let record: BaseRecord<'_, (), Vec<u8>> = BaseRecord::to(topic).payload(&value);
        producer.send(record).map_err(|(e, _)| e).expect("queued");
        producer.flush(OF_ONE).expect("acknowledged");
    }
}

/// Reads them back with a consumer that asks for a megabyte at a time: a record that is larger comes all the same.
fn expect(broker: SocketAddr, topic: &str, sizes: &[usize]) {
    let consumer: BaseConsumer = client(broker)
        .set("group.id", "by-hand")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    let added = assignment.add_partition_offset(topic, 0, Offset::Beginning);
    added.expect("an assignment");
    consumer.assign(&assignment).expect("assigned");
    for (seed, bytes) in sizes.iter().enumerate() {
        let begun = Instant::now();
        let message = loop {
            assert!(begun.elapsed() < OF_ONE, "record {seed} does not come");
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => break message,
                Some(Err(error)) => panic!("record {seed}: {error}"),
                None => {}
            }
        };
        let payload = message.payload().expect("a value");
        assert_eq!(payload.len(), *bytes);
        assert!(payload == value(seed, *bytes), "record {seed} differs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn at_scale_the_largest_records_come_back_whole_from_one_broker_also_after_a_crash() {
    let mut broker = Broker::start();
    let admin: AdminClient<DefaultClientContext> = client(broker.kafka).create().expect("a client");
    // Asked for as soon as the broker is there.
    let topic = NewTopic::new("t", 1, TopicReplication::Fixed(1)).set("max.message.bytes", ALLOWED);
    let created = admin.create_topics([&topic], &AdminOptions::new()).await;
    assert_eq!(created.expect("an answer"), [Ok("t".to_owned())]);
    let sizes = [60_000_000, 10, LARGEST].map(scaled);
    produce(broker.kafka, "t", &sizes);
    expect(broker.kafka, "t", &sizes);
    broker.kill_and_restart();
    expect(broker.kafka, "t", &sizes);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_scale_the_largest_records_are_replicated_beside_everything_else() {
    let brokers = Broker::cluster(3).start().await;
    let all: Vec<SocketAddr> = brokers.iter().map(|b| b.kafka).collect();
    let large = [("max.message.bytes", ALLOWED)];
    brokers[0].create_with("large", &[&[1, 2]], &large).await;
    brokers[0].create("small", &[&[2, 3, 1]]).await;
    let beside = Producing::begin(&all, "small");
    let sizes = [60_000_000, 10, LARGEST].map(scaled);
    produce(all[0], "large", &sizes);
    // One that is new gets them too.
    assert_eq!(brokers[0].reassign("large", 0, Some(&[3, 2])).await, 0);
    let moving = async || brokers[0].reassignments().await;
    until_seen("the new replica has them", moving, Vec::is_empty).await;
    expect(all[1], "large", &sizes);
    let sent = beside.end();
    assert_eq!(consume_all(&all, "small"), (0..sent).collect::<Vec<_>>());
}
