//! A share group whose members accept every record. They use logd's client, because the `rdkafka` crate has no share consumer.

use super::LoadContext;
use super::histogram::LatencyHistogram;
use crate::compare::payload::Stamp;
use crate::compare::results::Latency;
use crate::compare::verifier::RecordSet;
use crate::compare::wait;
use crate::compare::workload::Queue;
use anyhow::{Context, Result, bail, ensure};
use logd_client::{Confirmation, ShareConsumer};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// As the Java client's `max.poll.records`.
const FETCH_RECORDS: usize = 500;

pub struct QueueConsumers {
    state: Arc<GroupState>,
    members: JoinSet<Result<()>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Running,
    Paused,
    Closing,
}

struct GroupState {
    context: Arc<LoadContext>,
    group: String,
    phase: watch::Sender<Phase>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    confirmed: RecordSet,
    confirmed_count: u64,
    last_confirmation: Option<Instant>,
    /// Up to the first delivery.
    latency: LatencyHistogram,
    failure: Option<String>,
}

impl QueueConsumers {
    /// Members get their assignments within two heartbeats, which the warm-up must cover.
    pub async fn join(context: &Arc<LoadContext>, queue: Queue) -> Result<Self> {
        let topics = &context.topics;
        let group = format!("{}-queue", topics.names[0]);
        let earliest =
            BTreeMap::from([("share.auto.offset.reset".into(), Some("earliest".into()))]);
        let admin = topics.client.admin();
        admin.alter_group_configs(&group, &earliest).await?;
        let state = Arc::new(GroupState {
            context: context.clone(),
            group,
            phase: watch::Sender::new(Phase::Running),
            progress: Mutex::default(),
        });
        let mut members = JoinSet::new();
        for _ in 0..queue.consumers {
            let builder = topics
                .endpoint
                .client()
                .build()
                .share_consumer(&state.group);
            let consumer = builder.subscribe(&topics.names).max_records(FETCH_RECORDS);
            members.spawn(state.clone().run_member(consumer.build()?));
        }
        Ok(Self { state, members })
    }

    /// Paused members keep the records of their last fetch locked.
    pub fn pause(&self) {
        self.state.phase.send_replace(Phase::Paused);
    }

    /// Consumes the topics to their end. Returns the confirmed records per second.
    pub async fn drain(&self) -> Result<f64> {
        let end: i64 = self.state.context.topics.end_offsets().await?.iter().sum();
        let (before, started) = (self.state.progress.lock().confirmed_count, Instant::now());
        self.state.phase.send_replace(Phase::Running);
        wait::until_zero("records of the queue are not acknowledged", || {
            let progress = self.state.progress.lock();
            match &progress.failure {
                Some(failure) => bail!("{failure}"),
                None => Ok(end.unsigned_abs().saturating_sub(progress.confirmed_count)),
            }
        })
        .await?;
        let progress = self.state.progress.lock();
        let elapsed = progress.last_confirmation.unwrap_or(started) - started;
        Ok((progress.confirmed_count - before) as f64 / elapsed.as_secs_f64())
    }

    pub fn take_latency(&self) -> Option<Latency> {
        std::mem::take(&mut self.state.progress.lock().latency).summary()
    }

    /// Checks that no record was missed, and deletes the group. Returns the number of records.
    pub async fn finish(mut self) -> Result<u64> {
        self.state.phase.send_replace(Phase::Closing);
        while let Some(closed) = self.members.join_next().await {
            closed??;
        }
        let GroupState {
            context,
            group,
            progress,
            ..
        } = &*self.state;
        context.topics.client.admin().delete_group(group).await?;
        let progress = progress.lock();
        let lost = context
            .deliveries
            .lock()
            .acknowledged
            .count_missing_from(&progress.confirmed);
        ensure!(
            lost == 0,
            "verification failed: the queue has lost {lost} records"
        );
        Ok(progress.confirmed_count)
    }
}

impl GroupState {
    async fn run_member(self: Arc<Self>, mut consumer: ShareConsumer) -> Result<()> {
        if let Err(error) = self.consume(&mut consumer).await {
            self.progress
                .lock()
                .failure
                .get_or_insert(format!("{error:#}"));
            return Err(error);
        }
        Ok(consumer.close().await?)
    }

    async fn consume(&self, consumer: &mut ShareConsumer) -> Result<()> {
        let mut phase = self.phase.subscribe();
        let mut unconfirmed = VecDeque::<(Stamp, Confirmation)>::new();
        loop {
            let is_running = match *phase.borrow_and_update() {
                Phase::Closing => return Ok(()),
                phase => phase == Phase::Running,
            };
            let oldest = async {
                match unconfirmed.front_mut() {
                    Some((_, confirmation)) => confirmation.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                confirmed = oldest => {
                    // After an error the record is delivered again.
                    if let (Some((stamp, _)), Ok(())) = (unconfirmed.pop_front(), confirmed) {
                        self.confirm(stamp)?;
                    }
                }
                record = consumer.next(), if is_running => {
                    let record = record?;
                    let value = record.value.as_deref().unwrap_or_default();
                    let stamp = self.context.payloads.decode(record.key.as_deref(), value);
                    let stamp = stamp.context("verification failed: a corrupt record")?;
                    if record.delivery_count() == 1 {
                        let latency = self.context.epoch.elapsed().saturating_sub(stamp.intended);
                        self.progress.lock().latency.record(latency);
                    }
                    unconfirmed.push_back((stamp, record.accept()));
                }
                _ = phase.changed() => {}
            }
        }
    }

    fn confirm(&self, stamp: Stamp) -> Result<()> {
        let mut progress = self.progress.lock();
        let is_new = progress.confirmed.insert(stamp.producer, stamp.sequence);
        ensure!(is_new, "verification failed: a record was confirmed twice");
        progress.confirmed_count += 1;
        progress.last_confirmation = Some(Instant::now());
        Ok(())
    }
}
