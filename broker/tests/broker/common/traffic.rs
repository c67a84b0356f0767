//! Records through a cluster, produced and consumed by librdkafka.

use super::{PATIENCE, until};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A client by librdkafka.
pub fn client(brokers: &[SocketAddr]) -> ClientConfig {
    let bootstrap: Vec<_> = brokers.iter().map(ToString::to_string).collect();
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap.join(","))
        .set("message.timeout.ms", "60000")
        // Whom it asks may hang.
        .set("socket.timeout.ms", "10000")
        // The default of ten seconds would delay every test that restarts a broker.
        .set("reconnect.backoff.max.ms", "500")
        .set("topic.metadata.refresh.interval.ms", "1000");
    config
}

/// Remembers what was given up: `flush` waits for each record's fate, and says nothing about it.
#[derive(Clone, Default)]
struct Refusals(Arc<parking_lot::Mutex<Vec<String>>>);

impl rdkafka::ClientContext for Refusals {}

impl ProducerContext for Refusals {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, record)) = result {
            let value = record.payload().map(String::from_utf8_lossy);
            self.0.lock().push(format!("{value:?}: {error}"));
        }
    }
}

fn flush_all(producer: &ThreadedProducer<Refusals>) {
    let flushed = producer.flush(PATIENCE);
    let refused = producer.context().0.lock();
    assert!(
        flushed.is_ok() && refused.is_empty(),
        "all are acknowledged: {flushed:?}, {refused:?}"
    );
}

/// An idempotent producer that runs until it is told to stop.
pub struct Producing {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<usize>,
}

impl Producing {
    pub fn begin(brokers: &[SocketAddr], topic: &str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let producer = client(brokers)
            .set("enable.idempotence", "true")
            .set("linger.ms", "20")
            .create_with_context::<_, ThreadedProducer<_>>(Refusals::default())
            .expect("a producer");
        let (topic, told) = (topic.to_owned(), stop.clone());
        let thread = std::thread::spawn(move || {
            let mut sent = 0;
            while !told.load(Ordering::Relaxed) {
                let (key, value) = (format!("k{}", sent % 31), sent.to_string());
                let record = BaseRecord::to(&topic).key(&key).payload(&value);
                if let Err((error, _)) = producer.send(record) {
                    panic!("{error}: {:?}", producer.client().fatal_error());
                }
                sent += 1;
                std::thread::sleep(Duration::from_millis(1));
            }
            flush_all(&producer);
            sent
        });
        Self { stop, thread }
    }

    /// Stops; how many records were acknowledged: all of them.
    pub fn end(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the producer ends well")
    }
}

/// Writes these numbers to a topic; comes back when they are acknowledged.
pub fn produce_all(brokers: &[SocketAddr], topic: &str, values: std::ops::Range<usize>) {
    let producer = client(brokers)
        .set("enable.idempotence", "true")
        .create_with_context::<_, ThreadedProducer<_>>(Refusals::default())
        .expect("a producer");
    for value in values {
        let payload = value.to_string();
        let record: BaseRecord<'_, (), String> = BaseRecord::to(topic).payload(&payload);
        producer.send(record).map_err(|(e, _)| e).expect("queued");
    }
    flush_all(&producer);
}

/// A consumer that begins at the beginning of a topic's first partitions.
pub fn reader(
    brokers: &[SocketAddr],
    topic: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> BaseConsumer {
    let mut config = client(brokers);
    config.set("group.id", "by-hand");
    // The last commit would wait for a coordinator that the test may have killed.
    config.set("enable.auto.commit", "false");
    for (name, value) in settings {
        config.set(*name, *value);
    }
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    for index in 0..partitions {
        let added = assignment.add_partition_offset(topic, index, Offset::Beginning);
        added.expect("an assignment");
    }
    consumer.assign(&assignment).expect("assigned");
    consumer
}

/// The numbers that a topic's first partition has, in order.
pub fn consume_all(brokers: &[SocketAddr], topic: &str) -> Vec<usize> {
    let consumer = reader(brokers, topic, 1, &[]);
    let (first, end) = watermarks(&consumer, topic);
    let (mut seen, begun) = (Vec::new(), Instant::now());
    while seen.len() < (end - first) as usize {
        assert!(begun.elapsed() < PATIENCE, "{} of {end} came", seen.len());
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else {
            continue;
        };
        let value = std::str::from_utf8(message.payload().expect("a value")).expect("UTF-8");
        seen.push(value.parse().expect("a number"));
    }
    seen
}

/// The first offset of a topic's first partition.
pub fn log_start(brokers: &[SocketAddr], topic: &str) -> i64 {
    let asker: BaseConsumer = client(brokers).create().expect("a client");
    watermarks(&asker, topic).0
}

/// The client says at once that a partition has no leader; one may be about to be elected.
fn watermarks(asker: &BaseConsumer, topic: &str) -> (i64, i64) {
    let mut answer = None;
    until("its leader answers", || {
        answer = asker.fetch_watermarks(topic, 0, PATIENCE).ok();
        answer.is_some()
    });
    answer.expect("an answer")
}

/// A consumer of all partitions from their beginnings, which runs beside the producer.
pub struct Consuming {
    wanted: Arc<std::sync::OnceLock<usize>>,
    thread: JoinHandle<Vec<(i32, i64, usize)>>,
}

impl Consuming {
    pub fn begin(brokers: &[SocketAddr], topic: &str, partitions: i32) -> Self {
        let consumer = reader(brokers, topic, partitions, &[]);
        let wanted = Arc::new(std::sync::OnceLock::new());
        let until = wanted.clone();
        let thread = std::thread::spawn(move || consume(&consumer, &until));
        Self { wanted, thread }
    }

    /// Waits until so many records came, and checks that each came once and that none is out of order.
    pub fn end(self, count: usize) {
        self.wanted.set(count).expect("it is said once");
        let seen = self.thread.join().expect("the consumer ends well");
        let mut values: Vec<usize> = seen.iter().map(|(_, _, value)| *value).collect();
        values.sort_unstable();
        assert!(values.into_iter().eq(0..count), "every record, once");
    }
}

fn consume(consumer: &BaseConsumer, wanted: &std::sync::OnceLock<usize>) -> Vec<(i32, i64, usize)> {
    let mut seen: Vec<(i32, i64, usize)> = Vec::new();
    let mut last = std::collections::BTreeMap::new();
    let mut ending = None;
    while wanted.get().is_none_or(|count| seen.len() < *count) {
        if wanted.get().is_some() {
            let begun = *ending.get_or_insert_with(Instant::now);
            let ends = || consumer.position();
            assert!(
                begun.elapsed() < PATIENCE,
                "{} of {wanted:?} came, up to {:?}",
                seen.len(),
                ends()
            );
        }
        // Errors of a moment are the client's to overcome.
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else {
            continue;
        };
        let value = std::str::from_utf8(message.payload().expect("a value")).expect("UTF-8");
        let value: usize = value.parse().expect("a number");
        let (partition, offset) = (message.partition(), message.offset());
        let key = message.key().map(<[u8]>::to_vec);
        // The offsets tell whether the log is out of order, or the consumer went back.
        let before: Option<(usize, i64)> = last.insert(key, (value, offset));
        assert!(
            before.is_none_or(|(b, _)| b < value),
            "{value} at {offset} after {before:?}"
        );
        seen.push((partition, offset, value));
    }
    seen
}
