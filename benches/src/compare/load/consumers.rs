//! librdkafka consumer groups that verify and time records as they arrive.

use super::LoadContext;
use super::histogram::LatencyHistogram;
use super::worker::{Flag, Worker};
use crate::compare::results::Latency;
use crate::compare::verifier::Verifier;
use crate::compare::wait;
use crate::compare::workload::Clients;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, Message};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub struct Consumers {
    shared: Arc<SharedState>,
    workers: Vec<Worker<()>>,
}

struct SharedState {
    context: Arc<LoadContext>,
    /// Verifier `n` covers group `n` of every topic.
    verifiers: Vec<Mutex<Verifier>>,
    latency: Mutex<LatencyHistogram>,
    paused: Flag,
    failure: OnceLock<anyhow::Error>,
    /// librdkafka recovers from most errors. The last one helps to explain a timeout.
    last_client_error: Mutex<Option<KafkaError>>,
}

/// Sets its flag while the member has an assignment, even an empty one.
struct AssignmentTracker(Arc<Flag>);

impl ClientContext for AssignmentTracker {}

impl ConsumerContext for AssignmentTracker {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        self.0.set(matches!(rebalance, Rebalance::Assign(_)));
    }
}

impl Consumers {
    /// Starts all members and waits until their groups are stable.
    pub async fn join(context: &Arc<LoadContext>, clients: &Clients) -> Result<Self> {
        let new_verifier = |_| Mutex::new(Verifier::new(context.topics.partition_count()));
        let shared = Arc::new(SharedState {
            context: context.clone(),
            verifiers: (0..clients.groups_per_topic).map(new_verifier).collect(),
            latency: Mutex::default(),
            paused: Flag::default(),
            failure: OnceLock::new(),
            last_client_error: Mutex::default(),
        });
        let mut consumers = Self {
            shared,
            workers: Vec::new(),
        };
        let mut assigned = Vec::new();
        for topic in &context.topics.names {
            for group in 0..consumers.groups() {
                for _ in 0..clients.consumers_per_group {
                    assigned.push(consumers.add_member(topic, group)?);
                }
            }
        }
        wait::until("the consumer groups to form", async || {
            let waiting = assigned.iter().filter(|flag| !flag.get()).count();
            let last_error = consumers.shared.last_client_error.lock();
            ensure!(
                waiting == 0,
                "{waiting} members have no assignment; last error: {last_error:?}"
            );
            Ok(())
        })
        .await?;
        Ok(consumers)
    }

    fn add_member(&mut self, topic: &str, group: usize) -> Result<Arc<Flag>> {
        let shared = self.shared.clone();
        let assigned = Arc::<Flag>::default();
        let consumer: BaseConsumer<_> = shared
            .context
            .topics
            .endpoint
            .librdkafka()?
            .set("group.id", format!("{topic}-group-{group}"))
            .set("auto.offset.reset", "earliest")
            // By default a full prefetch queue stops fetching for a second, which would be charged to the broker.
            .set("fetch.queue.backoff.ms", "10")
            .create_with_context(AssignmentTracker(assigned.clone()))
            .context("cannot create a consumer")?;
        consumer.subscribe(&[topic])?;
        self.workers.push(Worker::spawn("consumer", move |stop| {
            if let Err(error) = shared.consume(&consumer, group, stop) {
                shared.failure.get_or_init(|| error);
            }
        })?);
        Ok(assigned)
    }

    /// Groups per topic.
    pub fn groups(&self) -> usize {
        self.shared.verifiers.len()
    }

    pub fn set_paused(&self, paused: bool) {
        self.shared.paused.set(paused);
    }

    /// Records received by all groups since the last [`Self::take_latency`].
    pub fn received(&self) -> Result<u64> {
        self.check()?;
        Ok(self.shared.latency.lock().count())
    }

    pub fn take_latency(&self) -> Option<Latency> {
        std::mem::take(&mut *self.shared.latency.lock()).summary()
    }

    /// Waits for `duration`, unless verification fails first.
    pub async fn watch_for(&self, duration: Duration) -> Result<()> {
        let started = Instant::now();
        while let Some(left) = duration.checked_sub(started.elapsed()) {
            tokio::time::sleep(left.min(Duration::from_millis(250))).await;
            self.check()?;
        }
        Ok(())
    }

    /// Waits until every group has read all partitions to their end.
    pub async fn catch_up(&self) -> Result<()> {
        let end_offsets = self.shared.context.topics.end_offsets().await?;
        wait::until_zero("records are not consumed", || {
            self.check()?;
            Ok(self
                .shared
                .verifiers
                .iter()
                .map(|verifier| verifier.lock().lag(&end_offsets))
                .sum())
        })
        .await
    }

    /// Leaves the groups and checks that none missed a record. Returns the number of records.
    pub async fn finish(mut self) -> Result<u64> {
        self.workers.iter().for_each(Worker::request_stop);
        for worker in self.workers.drain(..) {
            worker.stop().await?;
        }
        self.check()?;
        let mut records = 0;
        for verifier in self.shared.verifiers.iter().map(Mutex::lock) {
            verifier.check_complete(&self.shared.context.deliveries.lock().acknowledged)?;
            records = verifier.records();
        }
        Ok(records)
    }

    fn check(&self) -> Result<()> {
        match self.shared.failure.get() {
            Some(error) => bail!("{error:#}"),
            None => Ok(()),
        }
    }
}

impl SharedState {
    fn consume(
        &self,
        consumer: &BaseConsumer<AssignmentTracker>,
        group: usize,
        stop: &Flag,
    ) -> Result<()> {
        let mut paused = false;
        while !stop.get() {
            if paused != self.paused.get() {
                paused = !paused;
                if paused {
                    consumer.pause(&consumer.assignment()?)?;
                } else {
                    consumer.resume(&consumer.assignment()?)?;
                }
            }
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(record)) => self.observe(&record, group)?,
                Some(Err(error)) => *self.last_client_error.lock() = Some(error),
                None => {}
            }
        }
        Ok(())
    }

    fn observe(&self, record: &impl Message, group: usize) -> Result<()> {
        let LoadContext {
            topics,
            payloads,
            epoch,
            timeline,
            ..
        } = &*self.context;
        let now = epoch.elapsed();
        let partition = topics.index_of(record.topic(), record.partition());
        let stamp = payloads.decode(record.key(), record.payload().unwrap_or_default());
        // The lock is held until the latency is recorded, so that `catch_up` cannot return in between.
        let mut verifier = self.verifiers[group].lock();
        if let Some(stamp) = verifier.observe(partition, record.offset(), stamp)? {
            let latency = now.saturating_sub(stamp.intended);
            timeline.record(*epoch + now, &[latency]);
            self.latency.lock().record(latency);
        }
        Ok(())
    }
}
