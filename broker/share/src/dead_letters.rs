//! Writes a record to the group's dead-letter topic for each one that was rejected or ran out of deliveries (KIP-1191).
//!
//! The broker produces with its own rights, so the topic must opt in and have the configured prefix. ACLs are checked when a
//! group is configured.

use crate::context::BrokerContext;
use crate::delivery::FailedRange;
use crate::failed_records::{COPY_BYTES_MAX, FailedRecords, ROUND_BYTES_MAX, RecordCopy};
use crate::format::FailureCause;
use futures_util::future::BoxFuture;
use logd_base::config::start::ShareSettings;
use logd_base::metrics::{self, ShareEvent};
use logd_client_core::error::SendError;
use logd_client_core::{ClientBuilder, Producer, Record};
use logd_cluster::{CreateTopicError, NewTopic};
use logd_proto::ErrorCode;
use logd_replication::partition::Partition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const OPT_IN: &str = "errors.deadletterqueue.group.enable";

const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The offsets that need nothing more, and why the others still do.
pub type DeadLetterOutcome = (Vec<Range<i64>>, Result<(), String>);

/// Where failed records go. The simulation has an implementation of its own.
pub trait DeadLetterSink: Send + Sync {
    fn write<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        source: &'a Partition,
        failed: &'a [FailedRange],
        settings: &'a ShareSettings,
    ) -> BoxFuture<'a, DeadLetterOutcome>;
}

enum ProducerSlot {
    Stopped,
    Unused(Box<ClientBuilder>),
    Started(Producer),
}

pub struct DeadLetterWriter {
    broker: Arc<BrokerContext>,
    producer: Mutex<ProducerSlot>,
}

impl DeadLetterSink for DeadLetterWriter {
    fn write<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        source: &'a Partition,
        failed: &'a [FailedRange],
        settings: &'a ShareSettings,
    ) -> BoxFuture<'a, DeadLetterOutcome> {
        Box::pin(async move {
            let mut done = Vec::new();
            let writing = self.write_to(topic, group, source, failed, settings, &mut done);
            let outcome = writing.await;
            (
                done,
                outcome.map_err(|why| format!("dead-letter topic {topic:?}: {why}")),
            )
        })
    }
}

impl DeadLetterWriter {
    pub fn new(broker: Arc<BrokerContext>) -> Self {
        let producer = Mutex::new(ProducerSlot::Stopped);
        Self { broker, producer }
    }

    /// Writes with `client` until the future is dropped.
    pub async fn run(self: Arc<Self>, client: ClientBuilder) {
        struct Stop(Arc<DeadLetterWriter>);
        impl Drop for Stop {
            fn drop(&mut self) {
                *self.0.producer.lock() = ProducerSlot::Stopped;
            }
        }
        *self.producer.lock() = ProducerSlot::Unused(Box::new(client));
        let _stop = Stop(self);
        std::future::pending().await
    }

    fn producer(&self) -> Option<Producer> {
        let mut slot = self.producer.lock();
        let producer = match std::mem::replace(&mut *slot, ProducerSlot::Stopped) {
            ProducerSlot::Stopped => return None,
            ProducerSlot::Started(producer) => producer,
            ProducerSlot::Unused(client) => client
                .build()
                .producer()
                .max_record_bytes(COPY_BYTES_MAX)
                .build(),
        };
        *slot = ProducerSlot::Started(producer.clone());
        Some(producer)
    }

    async fn write_to(
        &self,
        topic: &str,
        group: &str,
        source: &Partition,
        failed: &[FailedRange],
        settings: &ShareSettings,
        done: &mut Vec<Range<i64>>,
    ) -> Result<(), String> {
        let (partitions, is_compacted) = self.check_topic(topic).await?;
        let partition = source.index() % partitions;
        let producer = self
            .producer()
            .ok_or("the broker is starting or stopping")?;
        let mut sent = Vec::new();
        let send = async {
            let (mut found, mut bytes) = (FailedRecords::default(), 0);
            let copies = settings.dead_letter_copies_record;
            let (mut rest, mut next) = (failed, 0);
            while let [range, later @ ..] = rest {
                next = range.offsets.start.max(next);
                if next >= found.end {
                    if bytes >= ROUND_BYTES_MAX {
                        break;
                    }
                    let reading =
                        FailedRecords::read(source, next..range.offsets.end, rest, copies);
                    found = reading.await.map_err(|e| e.to_string())?;
                    bytes += found.bytes;
                }
                let end = found.end.min(range.offsets.end);
                while let Some((offset, original)) = found.pop_before(end) {
                    let describe = |RecordCopy { key, mut record }| {
                        // A compacted topic refuses a whole batch for one record without a key.
                        let origin = || format!("{}-{}-{offset}", source.topic(), source.index());
                        if let Some(key) = key.or_else(|| is_compacted.then(|| origin().into())) {
                            record = record.key(key);
                        }
                        with_headers(record, group, source, offset, range).partition(partition)
                    };
                    let bare = describe(RecordCopy::default());
                    let delivery = match producer.send(topic, describe(original)).await {
                        Err(SendError::TooLarge { .. }) => producer.send(topic, bare.clone()).await,
                        other => other,
                    };
                    sent.push((offset, bare, delivery.map_err(|e| e.to_string())?));
                    // Offsets without a record need no letter.
                    done.push(std::mem::replace(&mut next, offset + 1)..offset);
                }
                done.push(std::mem::replace(&mut next, end)..end);
                if end == range.offsets.end {
                    rest = later;
                }
            }
            Ok(())
        };
        // Whatever was sent is awaited, so that one letter that keeps failing does not repeat the others.
        let mut outcome = send.await;
        for (offset, bare, delivery) in sent {
            let delivered = match delivery.await {
                Err(error) if error.kafka_code() == Some(ErrorCode::MessageTooLarge) => {
                    match producer.send(topic, bare).await {
                        Ok(delivery) => delivery.await.map_err(|e| e.to_string()),
                        Err(error) => Err(error.to_string()),
                    }
                }
                other => other.map_err(|e| e.to_string()),
            };
            if delivered.is_ok() {
                metrics::share_records(ShareEvent::DeadLettered, 1);
                done.push(offset..offset + 1);
            }
            outcome = outcome.and(delivered.map(drop));
        }
        outcome
    }

    /// Returns the topic's number of partitions, and whether it is compacted.
    async fn check_topic(&self, name: &str) -> Result<(i32, bool), String> {
        let (cluster, snapshot) = (&self.broker.cluster, self.broker.config.snapshot());
        let config = &snapshot.config.share;
        config.check_dead_letter_topic(name)?;
        if config.dead_letter_auto_create && cluster.view().topic(name).is_none() {
            let topic = NewTopic {
                name: name.to_owned(),
                config: BTreeMap::from([(OPT_IN.to_owned(), Some("true".to_owned()))]),
                ..NewTopic::default()
            };
            match cluster
                .topics
                .create_topics(vec![topic], false, CREATE_TIMEOUT)
                .await
                .pop()
            {
                Some(Ok(_) | Err(CreateTopicError::Exists(_))) | None => {}
                Some(Err(error)) => return Err(error.to_string()),
            }
        }
        let view = cluster.view();
        let topic = view
            .topic(name)
            .ok_or(format!("it does not exist; create it with {OPT_IN}=true"))?;
        match topic.config.takes_dead_letters() {
            true => Ok((
                topic.partitions.len().try_into().unwrap_or(1).max(1),
                topic.config.over(&snapshot.topics).is_compacted(),
            )),
            false => Err(format!("it needs the setting {OPT_IN}=true")),
        }
    }
}

fn with_headers(
    record: Record,
    group: &str,
    source: &Partition,
    offset: i64,
    failed: &FailedRange,
) -> Record {
    // Applications match on Kafka's texts.
    let message = match failed.cause {
        FailureCause::Rejected => "Offset rejected by client.",
        FailureCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    record
        .header("__dlq.errors.topic", source.topic().to_owned())
        .header("__dlq.errors.partition", source.index().to_string())
        .header("__dlq.errors.offset", offset.to_string())
        .header("__dlq.errors.group", group.to_owned())
        .header("__dlq.errors.delivery.count", failed.deliveries.to_string())
        .header("__dlq.errors.message", message)
}
