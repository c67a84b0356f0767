//! Consumers that each read every partition, verify the records and time them.
//!
//! They write their own Fetch requests, because neither librdkafka nor logd's client uses fetch sessions (KIP-227).
//! With a session, a request names only the partitions whose position has moved, as in Java and franz-go. Without one,
//! it names all of them, as in librdkafka. The limits and the wait are the Java consumer's defaults.

use super::LoadContext;
use super::histogram::LatencyHistogram;
use crate::compare::results::{Batches, Latency};
use crate::compare::verifier::Verifier;
use crate::compare::wait::{self, TIMEOUT};
use anyhow::{Context, Result, bail, ensure};
use logd_client::raw::{self, RawConnection};
use logd_proto::messages::fetch_request::{FetchPartition, FetchTopic};
use logd_proto::messages::{FetchRequest, FetchResponse};
use logd_proto::record_batch::{BatchHeader, Records, batches};
use logd_proto::{ErrorCode, Uuid, message};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The first version that names topics by id.
const FETCH_VERSION: i16 = 13;
const MAX_WAIT_MS: i32 = 500;
const RESPONSE_BYTES: i32 = 50 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
/// The session epoch of a request that uses no session, and closes the one that it names.
const FINAL_EPOCH: i32 = -1;
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

pub struct Readers {
    progress: Arc<Mutex<Progress>>,
    stop: watch::Sender<()>,
    tasks: JoinSet<Reader>,
}

#[derive(Default)]
struct Progress {
    latency: LatencyHistogram,
    last_arrival: Option<Instant>,
    /// Summed over the readers.
    batches: Batches,
    failure: Option<anyhow::Error>,
}

impl Progress {
    fn record(&mut self, now: Instant, latencies: &[Duration], headers: &[BatchHeader]) {
        for &latency in latencies {
            self.last_arrival = self.last_arrival.max(Some(now));
            self.latency.record(latency);
        }
        for header in headers {
            self.batches.add(header);
        }
    }
}

impl Readers {
    /// Returns once every reader has had a response from every leader.
    pub async fn connect(context: &Arc<LoadContext>, count: u32, sessions: bool) -> Result<Self> {
        let mut readers = Self {
            progress: Arc::default(),
            stop: watch::Sender::new(()),
            tasks: JoinSet::new(),
        };
        let mut connecting = JoinSet::new();
        for _ in 0..count {
            let mut reader = Reader {
                context: context.clone(),
                progress: readers.progress.clone(),
                uses_sessions: sessions,
                verifier: Verifier::starting_at(&context.start_offsets),
                topic_ids: Vec::new(),
                leaders: Vec::new(),
            };
            connecting.spawn(async move { reader.connect().await.map(|()| reader) });
        }
        while let Some(reader) = connecting.join_next().await {
            let reader = reader?.context("cannot start a reader")?;
            readers.tasks.spawn(reader.run(readers.stop.subscribe()));
        }
        Ok(readers)
    }

    pub fn check(&self) -> Result<()> {
        match &self.progress.lock().failure {
            Some(error) => bail!("{error:#}"),
            None => Ok(()),
        }
    }

    /// The batches that each reader has received since the last call, or `None` without readers.
    pub fn take_batches(&self) -> Option<Batches> {
        let all = std::mem::take(&mut self.progress.lock().batches);
        let readers = self.tasks.len() as u64;
        (readers > 0).then(|| Batches {
            count: all.count / readers,
            records: all.records / readers,
            bytes: all.bytes / readers,
        })
    }

    /// Tells how many records a reader has received since the last [`Self::receive`], on average.
    pub fn counter(&self) -> impl Fn() -> u64 + use<> {
        let (progress, readers) = (self.progress.clone(), self.tasks.len() as u64);
        move || progress.lock().latency.count() / readers
    }

    /// Waits until each reader has received `records` more. Returns when the last one arrived, and the latencies.
    ///
    /// It counts records, because listing the end offsets would add to the brokers' CPU time.
    pub async fn receive(&self, records: u64) -> Result<(Option<Instant>, Option<Latency>)> {
        let expected = records * self.tasks.len() as u64;
        wait::until_zero("records are not consumed", || {
            self.check()?;
            Ok(expected.saturating_sub(self.progress.lock().latency.count()))
        })
        .await?;
        let mut progress = self.progress.lock();
        let latency = std::mem::take(&mut progress.latency).summary();
        Ok((progress.last_arrival, latency))
    }

    /// Checks that each reader has read every record and is at the end. Returns the number of records.
    pub async fn finish(mut self, context: &LoadContext) -> Result<u64> {
        let end_offsets = context.topics.end_offsets().await?;
        self.stop.send_replace(());
        let mut records = 0;
        while let Some(reader) = self.tasks.join_next().await {
            self.check()?;
            let verifier = reader?.verifier;
            verifier.check_complete(&context.deliveries.lock().acknowledged)?;
            let extra = verifier.lag(&end_offsets);
            ensure!(
                extra == 0,
                "verification failed: {extra} more records are stored than were sent"
            );
            records = verifier.records();
        }
        Ok(records)
    }
}

struct Reader {
    context: Arc<LoadContext>,
    progress: Arc<Mutex<Progress>>,
    uses_sessions: bool,
    /// Also holds the fetch positions.
    verifier: Verifier,
    topic_ids: Vec<Uuid>,
    leaders: Vec<Leader>,
}

/// A reader's connection to one broker, and its fetch session there.
struct Leader {
    id: i32,
    connection: RawConnection,
    session_id: i32,
    session_epoch: i32,
    /// The partitions that the next request names, numbered across the topics.
    to_send: Vec<usize>,
}

impl Reader {
    async fn run(mut self, mut stop: watch::Receiver<()>) -> Self {
        let outcome = tokio::select! {
            outcome = self.read() => outcome,
            _ = stop.changed() => Ok(()),
        };
        if let Err(error) = outcome.and(self.disconnect().await) {
            self.progress.lock().failure.get_or_insert(error);
        }
        self
    }

    /// Starts over whenever a leader has moved or a session is lost. Returns only on failure.
    async fn read(&mut self) -> Result<()> {
        loop {
            self.fetch_until_refused().await?;
            tokio::time::sleep(RECONNECT_DELAY).await;
            self.connect().await?;
        }
    }

    async fn connect(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            self.disconnect().await?;
            match self.try_connect().await? {
                ErrorCode::None => return Ok(()),
                code => ensure!(started.elapsed() < TIMEOUT, "cannot fetch: {code}"),
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Finds the leaders and sends a first request to each. Returns a retriable error code, or `None`.
    async fn try_connect(&mut self) -> Result<ErrorCode> {
        let topics = self.context.topics.clone();
        let names: Vec<_> = topics.names.iter().map(String::as_str).collect();
        let metadata = raw::metadata(&topics.client, Some(&names)).await?;
        let mut led = BTreeMap::<i32, Vec<usize>>::new();
        self.topic_ids.clear();
        for name in names {
            let mut listed = metadata.topics.iter();
            let topic = listed.find(|topic| topic.name.as_deref() == Some(name));
            let topic = topic.with_context(|| format!("the metadata lacks {name}"))?;
            self.topic_ids.push(topic.topic_id);
            for partition in &topic.partitions {
                let index = topics.index_of(name, partition.partition_index);
                led.entry(partition.leader_id).or_default().push(index);
            }
        }
        if led.contains_key(&-1) || led.values().flatten().count() < topics.partition_count() {
            return Ok(ErrorCode::LeaderNotAvailable);
        }
        for (id, to_send) in led {
            let nth = self.leaders.len();
            self.leaders.push(Leader {
                id,
                connection: RawConnection::open(&topics.client, id).await?,
                session_id: 0,
                session_epoch: if self.uses_sessions { 0 } else { FINAL_EPOCH },
                to_send,
            });
            let request = self.request(nth, 0);
            let response = self.leaders[nth].connection.call(&request, FETCH_VERSION);
            let response = response.await?;
            match self.accept(nth, response)? {
                ErrorCode::None => {}
                code => return Ok(code),
            }
        }
        Ok(ErrorCode::None)
    }

    /// Closes the sessions, so that they neither fill the brokers' caches nor cost anything in later trials.
    async fn disconnect(&mut self) -> Result<()> {
        for leader in std::mem::take(&mut self.leaders) {
            if leader.session_id != 0 {
                let request = message!(FetchRequest {
                    session_id: leader.session_id,
                    session_epoch: FINAL_EPOCH,
                });
                // On the old connection, this request would wait behind the last fetch.
                let client = &self.context.topics.client;
                let connection = RawConnection::open(client, leader.id).await?;
                connection.call(&request, FETCH_VERSION).await?;
            }
        }
        Ok(())
    }

    /// Keeps one request in flight to each leader, until a response has a retriable error.
    async fn fetch_until_refused(&mut self) -> Result<()> {
        let mut in_flight = JoinSet::new();
        let mut idle: Vec<_> = (0..self.leaders.len()).collect();
        loop {
            while let Some(nth) = idle.pop() {
                let request = self.request(nth, MAX_WAIT_MS);
                let connection = &self.leaders[nth].connection;
                let response = connection.start(&request, FETCH_VERSION).await?;
                in_flight.spawn(async move { (nth, response.await) });
            }
            let (nth, response) = in_flight.join_next().await.context("no leader")??;
            if self.accept(nth, response?)? != ErrorCode::None {
                return Ok(());
            }
            idle.push(nth);
        }
    }

    fn request(&self, nth: usize, max_wait_ms: i32) -> FetchRequest {
        let (leader, topics) = (&self.leaders[nth], &self.context.topics);
        let per_topic = topics.partition_count() / topics.names.len();
        let partition = |&index: &usize| {
            message!(FetchPartition {
                partition: (index % per_topic) as i32,
                fetch_offset: self.verifier.next_offset(index),
                partition_max_bytes: PARTITION_BYTES,
            })
        };
        let topic = |indexes: &[usize]| {
            message!(FetchTopic {
                topic: topics.names[indexes[0] / per_topic].as_str().into(),
                topic_id: self.topic_ids[indexes[0] / per_topic],
                partitions: indexes.iter().map(partition).collect(),
            })
        };
        let by_topic = leader
            .to_send
            .chunk_by(|a, b| a / per_topic == b / per_topic);
        message!(FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            session_id: leader.session_id,
            session_epoch: leader.session_epoch,
            topics: by_topic.map(topic).collect(),
        })
    }

    /// Verifies a response's records and advances the session. Returns a retriable error code, or `None`.
    fn accept(&mut self, nth: usize, response: FetchResponse) -> Result<ErrorCode> {
        let (context, leader) = (&*self.context, &mut self.leaders[nth]);
        if self.uses_sessions && response.error_code == 0 {
            ensure!(
                response.session_id != 0,
                "the broker grants no fetch session"
            );
            leader.session_id = response.session_id;
            leader.session_epoch += 1;
            leader.to_send.clear();
        }
        let partitions = response.responses.iter().flat_map(|t| &t.partitions);
        let mut codes = partitions
            .map(|partition| partition.error_code)
            .chain([response.error_code]);
        if let Some(code) = codes.find(|&code| code != 0).map(ErrorCode::from_code) {
            ensure!(code.is_retriable(), "a fetch failed: {code}");
            return Ok(code);
        }

        let now = Instant::now();
        let (mut latencies, mut headers) = (Vec::new(), Vec::new());
        for topic in response.responses {
            // Before version 13 a response has the name, and no id.
            let mut known = context.topics.names.iter().zip(&self.topic_ids);
            let (name, _) = known
                .find(|(name, id)| **id == topic.topic_id || ***name == *topic.topic)
                .context("a response has a topic that was not requested")?;
            for partition in topic.partitions {
                let Some(bytes) = partition.records.filter(|bytes| !bytes.is_empty()) else {
                    continue;
                };
                let index = context.topics.index_of(name, partition.partition_index);
                for batch in batches(bytes) {
                    let (header, bytes) = batch?;
                    headers.push(header);
                    for record in &Records::open(&bytes, RESPONSE_BYTES as usize)? {
                        let record = record?;
                        let value = record.value.unwrap_or_default();
                        let stamp = context.payloads.decode(record.key, value);
                        if let Some(stamp) = self.verifier.observe(index, record.offset, stamp)? {
                            latencies.push(now - (context.epoch + stamp.intended));
                        }
                    }
                }
                if self.uses_sessions {
                    leader.to_send.push(index);
                }
            }
        }
        context.timeline.record(now, &latencies);
        self.progress.lock().record(now, &latencies, &headers);
        Ok(ErrorCode::None)
    }
}
