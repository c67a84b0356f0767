//! librdkafka producers on an open-loop schedule.
//!
//! Record `n` is due at `n / rate`, whatever happened to earlier records, and its latency counts from then. A stall
//! therefore shows in every record that it delayed (no coordinated omission).

use super::LoadContext;
use super::worker::Flag;
use crate::compare::payload::Stamp;
use crate::compare::workload::{Clients, KeyDistributor};
use anyhow::{Context, Result};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rdkafka::ClientContext;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, ProducerContext, ThreadedProducer};
use std::sync::Arc;
use std::time::Duration;

/// As in the OpenMessaging Benchmark, where a key also has ten bytes.
const DISTINCT_KEYS: usize = 10_000;
/// Bounds the wake-ups at high rates, at the price of sending a record up to this much late.
const SLEEP_MIN: Duration = Duration::from_micros(200);

struct DeliveryRecorder(Arc<LoadContext>);

impl ClientContext for DeliveryRecorder {}

impl ProducerContext for DeliveryRecorder {
    type DeliveryOpaque = Box<Stamp>;

    fn delivery(&self, result: &DeliveryResult<'_>, stamp: Box<Stamp>) {
        let latency = self.0.epoch.elapsed().saturating_sub(stamp.intended);
        let mut deliveries = self.0.deliveries.lock();
        match result {
            Ok(_) => {
                deliveries.acknowledge(stamp.producer, stamp.sequence..stamp.sequence + 1);
                deliveries.counts.latency.record(latency);
            }
            Err((error, _)) => deliveries.fail(1, error),
        }
    }
}

pub struct Producers {
    context: Arc<LoadContext>,
    /// Producer `n` writes to topic `n` modulo the number of topics.
    clients: Vec<ThreadedProducer<DeliveryRecorder>>,
    distributor: KeyDistributor,
    keys: Vec<String>,
    rng: SmallRng,
    total_sent: usize,
}

pub struct SendCounts {
    pub sent: u64,
    pub unsent: u64,
}

impl Producers {
    pub fn new(context: &Arc<LoadContext>, clients: &Clients) -> Result<Self> {
        let mut config = context.topics.endpoint.librdkafka()?;
        config.extend(clients.producer_config.clone());
        // Without idempotence a retry may duplicate or reorder records, and verification would blame the broker.
        let is_idempotent = config
            .create_native_config()?
            .get("enable.idempotence")?
            .starts_with("true");
        if !is_idempotent
            && config
                .get("retries")
                .or(config.get("message.send.max.retries"))
                .is_none()
        {
            config.set("retries", "0");
        }
        let count = context.topics.names.len() * clients.producers_per_topic as usize;
        let create = |_| config.create_with_context(DeliveryRecorder(context.clone()));
        Ok(Self {
            context: context.clone(),
            clients: (0..count)
                .map(create)
                .collect::<Result<_, _>>()
                .context("cannot create a producer")?,
            distributor: clients.keys,
            keys: (0..DISTINCT_KEYS).map(|n| format!("key-{n:06}")).collect(),
            rng: SmallRng::seed_from_u64(0),
            total_sent: 0,
        })
    }

    /// Sends `rate` records per second, round robin over the producers, until `stop` is set.
    pub fn send_until(&mut self, rate: u32, stop: &Flag) -> SendCounts {
        let epoch = self.context.epoch;
        let start = epoch.elapsed();
        let mut value = Vec::new();
        let (mut sent, mut unsent) = (0, 0);
        while !stop.get() {
            let intended = start + Duration::from_secs(sent) / rate;
            let now = epoch.elapsed();
            if now < intended {
                std::thread::sleep((intended - now).max(SLEEP_MIN));
            } else if self.try_send(intended, &mut value) {
                sent += 1;
            } else {
                std::thread::sleep(Duration::from_millis(1));
            }
            unsent = (now.saturating_sub(intended) * rate).as_secs();
        }
        SendCounts { sent, unsent }
    }

    /// Returns false if the producer's queue is full.
    fn try_send(&mut self, intended: Duration, value: &mut Vec<u8>) -> bool {
        let stamp = Stamp {
            producer: self.total_sent % self.clients.len(),
            sequence: self.total_sent / self.clients.len(),
            intended,
        };
        let key_number = match self.distributor {
            KeyDistributor::NoKey => None,
            KeyDistributor::KeyRoundRobin => Some(stamp.sequence),
            KeyDistributor::RandomNano => Some(self.rng.next_u32() as usize),
        };
        let key = key_number.map(|n| self.keys[n % DISTINCT_KEYS].as_bytes());
        self.context.payloads.encode(stamp, key, value);
        let topics = &self.context.topics.names;
        let mut record =
            BaseRecord::with_opaque_to(&topics[stamp.producer % topics.len()], Box::new(stamp))
                .payload(&*value);
        record.key = key;
        if let Err((error, _)) = self.clients[stamp.producer].send(record) {
            if error.rdkafka_error_code() == Some(RDKafkaErrorCode::QueueFull) {
                return false;
            }
            self.context.deliveries.lock().fail(1, error);
        }
        self.total_sent += 1;
        true
    }
}

impl Drop for Producers {
    /// Closes the clients in parallel, because each one takes up to a poll interval.
    fn drop(&mut self) {
        std::thread::scope(|scope| {
            for client in self.clients.drain(..) {
                scope.spawn(|| drop(client));
            }
        });
    }
}
