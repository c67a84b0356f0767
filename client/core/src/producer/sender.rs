//! The producer's sender task. It takes due batches from [`super::accumulator`], sends them to
//! their leaders in the order that [`super::in_flight`] allows, and completes their deliveries.
//!
//! Only this task owns the batches in flight. Each batch gets exactly one result, at the latest at
//! its delivery timeout.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use logd_proto::collect::CollectBTree;
use logd_proto::messages::InitProducerIdRequest;
use logd_proto::record_batch::Compression;
use logd_proto::{ErrorCode, message};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::delivery::PendingDeliveries;
use super::lane::{Flight, IN_FLIGHT_MAX, Identity, Lane, Verdict};
use super::queues::LaneKey;
use super::wire::{Answer, Answered, Item, Outcome, Terms, serve};
use super::{Options, RecordMetadata, Shared};
use crate::buffer_pool::TRIM_AFTER;
use crate::cluster::{Cluster, cap};
use crate::error::{DeliveryError, RequestError};
use crate::telemetry;

const LOG_TARGET: &str = "logd_client::producer::sender";

/// A request of this size takes no further batch, like Kafka's default `max.request.size`. A backlog then waits in the
/// queues, where its batches keep growing, and large batches are cheaper for brokers.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A batch with more invalid records fails as a whole, because isolating each takes several requests and a producer id.
const ISOLATED_RECORDS_MAX: usize = 16;

#[derive(Debug)]
pub(super) enum Command {
    /// Completes when all earlier records are acknowledged or have failed.
    Flush(oneshot::Sender<()>),
}

/// The result of a background request.
#[derive(Debug)]
enum Report {
    Identity(Result<Identity, RequestError>),
    Refreshed(Arc<str>),
}

#[derive(Debug)]
struct Node {
    outstanding: usize,
    jobs: mpsc::UnboundedSender<Vec<Item>>,
}

/// The state of the producer ID that all partitions share.
#[derive(Debug, PartialEq)]
enum Identification {
    Unknown,
    Asked { instead_of: Option<Identity> },
    Known(Identity),
}

impl Identification {
    /// The latest producer ID. Partitions that have not invalidated it keep using it.
    fn known(&self) -> Option<Identity> {
        match self {
            Identification::Unknown => None,
            Identification::Asked { instead_of } => *instead_of,
            Identification::Known(known) => Some(*known),
        }
    }
}

#[derive(Debug)]
pub(super) struct Sender {
    cluster: Arc<Cluster>,
    shared: Arc<Shared>,
    options: Options,
    commands: mpsc::UnboundedReceiver<Command>,
    lanes: BTreeMap<LaneKey, Lane>,
    nodes: HashMap<i32, Node>,
    identification: Identification,
    /// The number of consecutive InitProducerId failures, and the last error.
    unidentified: Option<(u32, RequestError)>,
    flights: u64,
    /// Working memory for compression; `None` if no batch was built since the buffers were trimmed.
    scratch: Option<Vec<u8>>,
    refreshing: HashSet<Arc<str>>,
    flushes: Vec<(u64, oneshot::Sender<()>)>,
    // The channels are bounded in practice: each outstanding request sends one message.
    answers: (
        mpsc::UnboundedSender<Answered>,
        mpsc::UnboundedReceiver<Answered>,
    ),
    reports: (
        mpsc::UnboundedSender<Report>,
        mpsc::UnboundedReceiver<Report>,
    ),
}

impl Sender {
    pub fn new(
        cluster: Arc<Cluster>,
        shared: Arc<Shared>,
        options: Options,
        commands: mpsc::UnboundedReceiver<Command>,
    ) -> Sender {
        Sender {
            cluster,
            shared,
            options,
            commands,
            lanes: BTreeMap::new(),
            nodes: HashMap::new(),
            identification: Identification::Unknown,
            unidentified: None,
            flights: 0,
            scratch: None,
            refreshing: HashSet::new(),
            flushes: Vec::new(),
            answers: mpsc::unbounded_channel(),
            reports: mpsc::unbounded_channel(),
        }
    }

    /// Runs until the producer is dropped and all batches are complete.
    pub async fn run(mut self) {
        let mut abandoned = false;
        loop {
            let now = Instant::now();
            self.expire(now);
            self.dispatch(now).await;
            self.answer_flushes();
            if abandoned && self.oldest().is_none() {
                return;
            }
            let wake_at = self.next_deadline(now);
            let trim_at = (wake_at.is_none() && self.scratch.is_some()).then(|| now + TRIM_AFTER);
            tokio::select! {
                Some(answered) = self.answers.1.recv() => self.settle(answered),
                Some(report) = self.reports.1.recv() => self.note(report),
                command = self.commands.recv(), if !abandoned => match command {
                    Some(Command::Flush(done)) => self.flush(done),
                    None => abandoned = self.abandon(),
                },
                () = self.shared.wake.notified() => {}
                () = sleep_until(wake_at) => {}
                () = sleep_until(trim_at) => {
                    self.scratch = None;
                    self.shared.queues().buffers.trim();
                }
            }
        }
    }

    fn flush(&mut self, done: oneshot::Sender<()>) {
        let bound = self.shared.queues().flush();
        self.flushes.push((bound, done));
    }

    fn abandon(&mut self) -> bool {
        self.shared.queues().flush();
        if self.oldest().is_some() {
            tracing::warn!(
                target: LOG_TARGET,
                "producer dropped with records in flight; close it to wait for their delivery"
            );
        }
        true
    }

    /// The ID of the oldest incomplete batch.
    fn oldest(&self) -> Option<u64> {
        let waiting = self.shared.queues().oldest();
        let flying = self.lanes.values().filter_map(Lane::oldest).min();
        waiting.into_iter().chain(flying).min()
    }

    fn answer_flushes(&mut self) {
        if self.flushes.is_empty() {
            return;
        }
        let oldest = self.oldest().unwrap_or(u64::MAX);
        let (done, waiting): (Vec<_>, Vec<_>) = self
            .flushes
            .drain(..)
            .partition(|(bound, _)| *bound <= oldest);
        self.flushes = waiting;
        for (_, done) in done {
            // The caller may have stopped waiting.
            done.send(()).ok();
        }
    }

    fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let give_up_after = self.options.retry.give_up_after;
        let mut queues = self.shared.queues();
        let queued = queues.oldest_born().map(|born| born + give_up_after);
        let due = queues.set_timer(now);
        drop(queues);
        let lanes = self.lanes.values().flat_map(|lane| {
            let expires = lane.oldest_born().map(|born| born + give_up_after);
            [lane.rests_until(now), expires]
        });
        lanes.chain([queued, due]).flatten().min()
    }

    /// Sends whatever may be sent.
    async fn dispatch(&mut self, mut now: Instant) {
        let unled = std::mem::take(&mut self.shared.queues().unled);
        unled.iter().for_each(|topic| self.refresh(topic));
        loop {
            let mut due = self.shared.queues().due(now);
            due.sort_unstable_by_key(|(batch, _)| *batch);
            let retries = self.lanes.iter().filter(|(_, lane)| lane.has_retry());
            let retries: BTreeSet<LaneKey> = retries.map(|(key, _)| key.clone()).collect_btree();
            // A request has one batch per partition, and takes the oldest first so that no partition starves.
            due.retain(|(_, key)| !retries.contains(key));
            let mut jobs: BTreeMap<i32, (usize, Vec<Item>)> = BTreeMap::new();
            for key in retries
                .into_iter()
                .chain(due.into_iter().map(|(_, key)| key))
            {
                let Some(leader) = self.leader(&key) else {
                    continue;
                };
                if self
                    .nodes
                    .get(&leader)
                    .is_some_and(|node| node.outstanding >= IN_FLIGHT_MAX)
                {
                    continue;
                }
                let (bytes, items) = jobs.entry(leader).or_default();
                if *bytes < REQUEST_BYTES_MAX
                    && let Some(item) = self.next_of(key, now)
                {
                    *bytes += item.bytes.len();
                    items.push(item);
                }
            }
            jobs.retain(|_, (_, items)| !items.is_empty());
            if jobs.is_empty() {
                return;
            }
            for (leader, (_, mut items)) in jobs {
                items.sort_unstable_by(|a, b| a.lane.cmp(&b.lane));
                self.submit(leader, items);
            }
            if self.options.compression != Compression::None {
                // The tasks that write these requests wait for this thread, and brokers would idle while it compresses more.
                tokio::task::yield_now().await;
                now = Instant::now();
            }
        }
    }

    fn leader(&mut self, key: &LaneKey) -> Option<i32> {
        let leader = self.cluster.leader(&key.topic, key.partition);
        if leader.is_none() {
            self.refresh(&key.topic);
        }
        leader
    }

    fn submit(&mut self, leader: i32, items: Vec<Item>) {
        let node = self.nodes.entry(leader).or_insert_with(|| {
            let (jobs, queue) = mpsc::unbounded_channel();
            let cluster = Arc::clone(&self.cluster);
            let terms = Terms {
                acks: self.options.acks,
                transactional_id: self.shared.scope.as_ref().map(|scope| scope.id.clone()),
            };
            tokio::spawn(serve(cluster, leader, terms, queue, self.answers.0.clone()));
            Node {
                outstanding: 0,
                jobs,
            }
        });
        node.outstanding += 1;
        // The task on the other end lives as long as this sender does.
        node.jobs.send(items).ok();
    }

    /// The next batch that a partition may send. Retries come first.
    fn next_of(&mut self, key: LaneKey, now: Instant) -> Option<Item> {
        if let Some(first) = self.lanes.get(&key).and_then(Lane::awaiting_identity) {
            let fresh = self.identity_for(&key)?;
            if let Err(why) = self.lanes.get_mut(&key)?.renumber(fresh) {
                self.refuse(&key, first, DeliveryError::Encode(why));
            }
        }
        let lane = self.lanes.entry(key.clone()).or_insert_with(Lane::new);
        if let Some(flight) = lane.relaunch(now) {
            let (flight, bytes) = (flight.id, flight.bytes.clone());
            return Some(Item {
                lane: key,
                flight,
                bytes,
            });
        }
        if !lane.has_room() || lane.rests_until(now).is_some() {
            return None;
        }
        let identity = if self.options.idempotence {
            Some(self.identity_for(&key)?)
        } else {
            None
        };
        let lane = self.lanes.get_mut(&key)?;
        let (batch, numbers) = {
            let mut queues = self.shared.queues();
            let count = queues.due_len(&key, now)?;
            let numbers = match identity {
                Some(identity) => Some((identity, lane.number(identity, count)?)),
                None => None,
            };
            (queues.take(&key, now)?, numbers)
        };
        let mut builder = batch.builder.compression(self.options.compression);
        if let Some((identity, first)) = numbers {
            builder = builder.producer(identity.id, identity.epoch, first);
        }
        if self.shared.scope.is_some() {
            builder = builder.transactional();
        }
        match builder.build_in_place(self.scratch.get_or_insert_default()) {
            Ok(buffer) => {
                let bytes = batch.lease.freeze(buffer);
                self.flights += 1;
                let flight = self.flights;
                lane.launch(Flight {
                    id: flight,
                    batch: batch.id,
                    bytes: bytes.clone(),
                    deliveries: batch.deliveries,
                    permits: batch.permits,
                    born: batch.born,
                    sent: true,
                    follows_gap: false,
                });
                Some(Item {
                    lane: key,
                    flight,
                    bytes,
                })
            }
            Err(error) => {
                lane.spend();
                let error = DeliveryError::Encode(error.to_string().into());
                self.fail(batch.deliveries, batch.permits, &error);
                None
            }
        }
    }

    /// The producer ID for a partition's next batch. Requests a new one if the partition cannot use
    /// the current one.
    fn identity_for(&mut self, key: &LaneKey) -> Option<Identity> {
        if let Some(scope) = &self.shared.scope {
            let known = scope.identity();
            return (!self.lanes.get(key)?.needs_other_than(known)).then_some(known);
        }
        let known = self.identification.known();
        if let Some(known) = known
            && !self.lanes.get(key)?.needs_other_than(known)
        {
            return Some(known);
        }
        if matches!(self.identification, Identification::Asked { .. }) {
            return None;
        }
        self.identification = Identification::Asked { instead_of: known };
        let failures = self.unidentified.as_ref().map_or(0, |(times, _)| *times);
        let pause = self.options.retry.backoff(failures + 1);
        let (cluster, reports) = (Arc::clone(&self.cluster), self.reports.0.clone());
        tokio::spawn(async move {
            let identity = new_identity(&cluster).await;
            if identity.as_ref().is_err_and(RequestError::is_retriable) {
                tokio::time::sleep(pause).await;
            }
            reports.send(Report::Identity(identity)).ok();
        });
        None
    }

    fn note(&mut self, report: Report) {
        match report {
            Report::Refreshed(topic) => drop(self.refreshing.remove(&topic)),
            Report::Identity(Ok(identity)) => {
                self.identification = Identification::Known(identity);
                self.unidentified = None;
            }
            Report::Identity(Err(error)) => {
                let known = self.identification.known();
                self.identification = known.map_or(Identification::Unknown, Identification::Known);
                if error.is_retriable() {
                    // Partitions that still need a producer ID request one again, until their
                    // batches expire.
                    let failures = self.unidentified.take().map_or(0, |(times, _)| times);
                    self.unidentified = Some((failures.saturating_add(1), error));
                    return;
                }
                let waiting = self.shared.queues().take_all();
                let error = DeliveryError::NoProducerId(error);
                let stuck = self
                    .lanes
                    .iter()
                    .filter_map(|(key, lane)| Some((key.clone(), lane.awaiting_identity()?)));
                for (key, first) in Vec::from_iter(stuck) {
                    self.refuse(&key, first, error.clone());
                }
                for (_, batch) in waiting {
                    self.fail(batch.deliveries, batch.permits, &error);
                }
            }
        }
    }

    /// Refreshes a topic's metadata in the background, unless that is already in progress.
    fn refresh(&mut self, topic: &Arc<str>) {
        if !self.refreshing.insert(Arc::clone(topic)) {
            return;
        }
        let (cluster, reports) = (Arc::clone(&self.cluster), self.reports.0.clone());
        let (topic, pause) = (Arc::clone(topic), self.options.retry.backoff_min);
        tokio::spawn(async move {
            if let Err(error) = cluster.refresh(&topic).await {
                tracing::debug!(target: LOG_TARGET, %topic, %error, "no metadata");
            }
            // The pause prevents a busy loop while a partition has no leader.
            tokio::time::sleep(pause).await;
            reports.send(Report::Refreshed(topic)).ok();
        });
    }

    fn settle(&mut self, answered: Answered) {
        if let Some(node) = self.nodes.get_mut(&answered.node) {
            node.outstanding = node.outstanding.saturating_sub(answered.requests);
        }
        for outcome in answered.outcomes {
            self.settle_one(outcome);
        }
    }

    fn settle_one(&mut self, outcome: Outcome) {
        let Outcome {
            lane: key,
            flight: id,
            result,
        } = outcome;
        let Some(lane) = self.lanes.get_mut(&key) else {
            return;
        };
        let answer = match result {
            Ok(answer) => answer,
            // The request was not sent, and a retry would fail in the same way.
            Err(error @ (RequestError::Encode(_) | RequestError::Unsupported { .. })) => {
                let error = DeliveryError::Encode(error.to_string().into());
                return self.refuse(&key, id, error);
            }
            Err(error) => return self.again(&key, id, error.to_string()),
        };
        match lane.judge(id, answer.code) {
            Verdict::Stored => {
                if let Some(flight) = lane.stored(id) {
                    self.deliver(&key, flight, &answer);
                }
            }
            Verdict::Again => {
                let why = answer
                    .message
                    .unwrap_or_else(|| crate::error::name(answer.code));
                self.again(&key, id, why);
            }
            Verdict::Renumber => lane.confirm_gap(id),
            Verdict::TooLarge => self.divide(&key, id),
            Verdict::Refused
                if self.shared.scope.is_none()
                    && (1..=ISOLATED_RECORDS_MAX).contains(&answer.invalid_records)
                    && lane.holds_more_than(id, answer.invalid_records) =>
            {
                match lane.divide(id, self.flights + 1, usize::MAX) {
                    Ok((parts, _)) => self.flights += parts as u64,
                    Err(why) => self.refuse(&key, id, DeliveryError::Encode(why)),
                }
            }
            Verdict::Refused => {
                let error = DeliveryError::Refused {
                    topic: Arc::clone(&key.topic),
                    partition: key.partition,
                    code: answer.code,
                    message: answer.message,
                };
                // A transaction fails as a whole. After an unexplained gap, the broker cannot tell what is stored.
                if self.shared.scope.is_some()
                    || matches!(
                        answer.code,
                        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                    )
                {
                    self.refuse(&key, id, error);
                } else if let Some(flight) = lane.skip(id) {
                    self.fail(flight.deliveries, flight.permits, &error);
                }
            }
        }
    }

    fn again(&mut self, key: &LaneKey, id: u64, why: String) {
        let retry = self.options.retry;
        let Some(lane) = self.lanes.get_mut(key) else {
            return;
        };
        tracing::debug!(target: LOG_TARGET, topic = %key.topic, partition = key.partition, %why, "batch will be retried");
        *self.shared.last_retry() = Some(format!("{}/{}: {why}", key.topic, key.partition));
        if let Some(failures) = lane.again(id, why) {
            lane.rest(Instant::now(), retry.backoff(failures));
            self.refresh(&key.topic);
        }
    }

    /// Sends a batch that is too large for its topic again in parts. The topic's next batches are no larger than those.
    fn divide(&mut self, key: &LaneKey, id: u64) {
        let bytes_max = self.shared.queues().batch_bytes(&key.topic);
        let Some(lane) = self.lanes.get_mut(key) else {
            return;
        };
        match lane.divide(id, self.flights + 1, bytes_max) {
            Ok((parts, bytes_max)) => {
                self.flights += parts as u64;
                self.shared.queues().fill_less(&key.topic, bytes_max);
            }
            Err(why) => self.refuse(key, id, DeliveryError::Encode(why)),
        }
    }

    fn refuse(&mut self, key: &LaneKey, id: u64, error: DeliveryError) {
        let Some((first, behind)) = self.lanes.get_mut(key).and_then(|lane| lane.refused(id))
        else {
            return;
        };
        self.fail(first.deliveries, first.permits, &error);
        let error = DeliveryError::Behind {
            topic: Arc::clone(&key.topic),
            partition: key.partition,
            cause: error.to_string().into(),
        };
        for flight in behind {
            self.fail(flight.deliveries, flight.permits, &error);
        }
    }

    /// Fails the batches whose delivery timeout has passed, and all batches of a failed
    /// transaction.
    fn expire(&mut self, now: Instant) {
        let doom = self.shared.doom();
        let after = match doom {
            Some(_) => Duration::ZERO,
            None => self.options.retry.give_up_after,
        };
        let Some(oldest) = now.checked_sub(after) else {
            return;
        };
        let late = |key: &LaneKey, last: &str| DeliveryError::Expired {
            topic: Arc::clone(&key.topic),
            partition: key.partition,
            after,
            last: last.into(),
        };
        let mut expired = Vec::new();
        for (key, lane) in &mut self.lanes {
            // An abort waits for the responses in flight, so that it does not overtake their batches.
            let oldest = match lane.has_retry() {
                true => Some(oldest),
                false => now.checked_sub(self.options.retry.give_up_after),
            };
            for flight in oldest.map(|at| lane.expire(at)).unwrap_or_default() {
                let error = late(key, &lane.last_error);
                expired.push((error, flight.deliveries, flight.permits));
            }
        }
        // An expired batch may still arrive. A higher epoch keeps it from landing behind newer ones; a new id would not.
        if !expired.is_empty()
            && let Identification::Known(identity) = &mut self.identification
        {
            identity.epoch = identity.epoch.saturating_add(1);
        }
        let queued = self.shared.queues().take_expired(oldest);
        for (key, batch) in queued {
            let lane = self.lanes.get(&key);
            let error = match self.lacks_identity(lane) {
                Some(error) => DeliveryError::NoProducerId(error.clone()),
                None => late(
                    &key,
                    lane.map_or("no leader is known", |lane| &lane.last_error),
                ),
            };
            expired.push((error, batch.deliveries, batch.permits));
        }
        for (error, deliveries, permits) in expired {
            self.fail(deliveries, permits, doom.as_ref().unwrap_or(&error));
        }
    }

    /// The last InitProducerId error, if the partition is waiting for a producer ID.
    fn lacks_identity(&self, lane: Option<&Lane>) -> Option<&RequestError> {
        let (_, error) = self.unidentified.as_ref()?;
        let known = self.identification.known();
        let used_up = |known| lane.is_some_and(|lane| lane.needs_other_than(known));
        known.is_none_or(used_up).then_some(error)
    }

    fn deliver(&self, key: &LaneKey, flight: Flight, answer: &Answer) {
        self.shared.buffer.add_permits(flight.permits);
        telemetry::produced(
            &self.cluster.settings.client_id,
            &key.topic,
            flight.deliveries.len(),
        );
        // A duplicate that the broker no longer remembers in full has no offset.
        let base = (answer.base_offset >= 0 && answer.code == ErrorCode::None)
            .then_some(answer.base_offset);
        flight.deliveries.complete(Ok(RecordMetadata {
            topic: Arc::clone(&key.topic),
            partition: key.partition,
            offset: base,
            append_timestamp: (answer.append_timestamp >= 0).then_some(answer.append_timestamp),
        }));
    }

    fn fail(&self, deliveries: PendingDeliveries, permits: usize, error: &DeliveryError) {
        if let Some(scope) = &self.shared.scope {
            scope.fail(error);
        }
        self.shared.buffer.add_permits(permits);
        let lost = deliveries.len() as u64;
        self.shared.undelivered.fetch_add(lost, Ordering::AcqRel);
        telemetry::not_delivered(&self.cluster.settings.client_id, lost);
        deliveries.complete(Err(error.clone()));
    }
}

impl Drop for Sender {
    /// Fails the remaining batches if the runtime has shut down or this task has panicked.
    fn drop(&mut self) {
        let queued = {
            let mut queues = self.shared.queues();
            queues.closed = true;
            queues.take_all()
        };
        for (_, batch) in queued {
            self.fail(batch.deliveries, batch.permits, &DeliveryError::Closed);
        }
        let lanes = std::mem::take(&mut self.lanes).into_values();
        for flight in lanes.flat_map(Lane::into_flights) {
            self.fail(flight.deliveries, flight.permits, &DeliveryError::Closed);
        }
        self.shared.buffer.close();
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

async fn new_identity(cluster: &Cluster) -> Result<Identity, RequestError> {
    let request = message!(InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
    });
    let connection = cluster.any_connection().await?;
    let timeout = cluster.settings.request_timeout;
    let response = connection.call(&request, cap::NEWEST, timeout).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(Identity {
            id: response.producer_id,
            epoch: response.producer_epoch,
        }),
        code => Err(connection.refused("InitProducerId", code)),
    }
}
