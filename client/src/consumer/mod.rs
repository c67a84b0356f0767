//! Reads partitions, alone or as a member of a group.
//!
//! Promise: records of a partition come in order and without holes from where it was told to
//! start; at most one answer per leader is read ahead.
//!
//! Not here: who reads what in a group ([`group`]).

mod errands;
mod fetch;
mod seek;

mod generation;
mod group;
mod membership;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use logd_proto::ErrorCode;
use tokio::time::Instant;

use crate::cluster::{Cluster, TopicInfo};
use crate::error::{ConsumeError, MetadataError};
use crate::offsets::OffsetAt;
use crate::record::ConsumedRecord;
use crate::retry::bounded;
use errands::{Done, Errand, Errands};
use fetch::{Got, Taken, Trouble, Want, fetch};
pub use group::{GroupConsumer, GroupConsumerBuilder};
use seek::{Found, Sought, look_up};

pub(crate) type PartitionKey = (Arc<str>, i32);

/// The start position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The log start offset: the oldest retained record (`earliest`).
    Start,
    /// The end of the log: only new records are read (`latest`).
    End,
    /// A specific offset.
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch; the end of the log if there is
    /// none.
    Timestamp(i64),
}

/// Builds a [`Consumer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumerBuilder {
    cluster: Arc<Cluster>,
    options: FetchOptions,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchOptions {
    pub max_wait: Duration,
    pub min_bytes: i32,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
    pub reset: Option<OffsetAt>,
    pub committed_only: bool,
}

impl Default for FetchOptions {
    fn default() -> FetchOptions {
        FetchOptions {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            bytes_max: 16 << 20,
            partition_bytes_max: 1 << 20,
            reset: None,
            committed_only: false,
        }
    }
}

impl ConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> ConsumerBuilder {
        let options = FetchOptions::default();
        ConsumerBuilder { cluster, options }
    }

    /// Sets how long a broker may wait for records before it responds to a fetch (`fetch.max.wait.ms`). The default
    /// is 500 ms.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.options.max_wait = bounded(wait);
        self
    }

    /// Sets how many bytes make a broker respond before the maximum wait is over (`fetch.min.bytes`). The default is
    /// 1.
    pub fn min_bytes(mut self, bytes: i32) -> Self {
        self.options.min_bytes = bytes;
        self
    }

    /// Sets the maximum size of a fetch response (`fetch.max.bytes`). The default is 16 MiB.
    pub fn max_bytes(mut self, bytes: i32) -> Self {
        self.options.bytes_max = bytes;
        self
    }

    /// Sets the maximum bytes per partition in a fetch response (`max.partition.fetch.bytes`). The default is 1 MiB.
    pub fn max_partition_bytes(mut self, bytes: i32) -> Self {
        self.options.partition_bytes_max = bytes;
        self
    }

    /// Sets where to continue when the position is out of range (`auto.offset.reset`). The default is to return an
    /// error, like Kafka's `none`, because records were missed.
    pub fn on_out_of_range(mut self, reset: OffsetAt) -> Self {
        self.options.reset = Some(reset);
        self
    }

    /// Skips aborted transactions and waits for open ones to end (`isolation.level=read_committed`). The default is
    /// `read_uncommitted`, as in Kafka's Java client.
    pub fn read_committed(mut self) -> Self {
        self.options.committed_only = true;
        self
    }

    /// Builds a consumer with no assigned partitions.
    pub fn build(self) -> Consumer {
        Consumer {
            cluster: self.cluster,
            options: self.options,
            places: BTreeMap::new(),
            next_epoch: 0,
            ready: VecDeque::new(),
            errands: Errands::default(),
            stale: BTreeSet::new(),
            trouble: None,
        }
    }
}

/// A consumer with manually assigned partitions and no group. Dropping it cancels its fetches.
#[derive(Debug)]
pub struct Consumer {
    cluster: Arc<Cluster>,
    options: FetchOptions,
    places: BTreeMap<PartitionKey, Place>,
    next_epoch: u64,
    /// Fetched and not yet handed out.
    ready: VecDeque<(PartitionKey, u64, Taken)>,
    errands: Errands,
    /// Topics whose metadata proved wrong.
    stale: BTreeSet<Arc<str>>,
    /// What went wrong last, and is tried again.
    trouble: Option<(PartitionKey, ConsumeError)>,
}

#[derive(Debug)]
struct Place {
    /// Changes with every seek, so that answers to older questions are recognised.
    epoch: u64,
    /// What to fetch next, which runs ahead of what was handed out.
    position: Position,
    /// Where reading began, once that is known.
    began: Option<i64>,
    /// Behind the last record handed out.
    delivered: Option<i64>,
    high_watermark: Option<i64>,
    failing: Option<Failing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    At(i64),
    Sought(OffsetAt),
}

#[derive(Clone, Copy, Debug)]
struct Failing {
    since: Instant,
    times: u32,
    rest_until: Instant,
}

impl Consumer {
    /// Assigns a partition, starting at `start`. If the partition is already assigned, seeks to `start`.
    pub fn assign(&mut self, topic: &str, partition: i32, start: StartAt) {
        let position = match start {
            StartAt::Offset(offset) => Position::At(offset),
            StartAt::Start => Position::Sought(OffsetAt::Start),
            StartAt::End => Position::Sought(OffsetAt::End),
            StartAt::Timestamp(at) => Position::Sought(OffsetAt::Timestamp(at)),
        };
        let epoch = self.next_epoch;
        self.next_epoch += 1;
        let place = Place {
            epoch,
            position,
            began: match position {
                Position::At(offset) => Some(offset),
                Position::Sought(_) => None,
            },
            delivered: None,
            high_watermark: None,
            failing: None,
        };
        self.places.insert((topic.into(), partition), place);
    }

    /// Assigns all current partitions of a topic. Partitions that are added later are not assigned.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is assigned until the partitions are known.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn assign_topic(&mut self, topic: &str, start: StartAt) -> Result<(), ConsumeError> {
        let info = self.cluster.topic(topic).await?;
        for partition in &info.partitions {
            self.assign(topic, partition.index, start);
        }
        Ok(())
    }

    /// Changes the position in a partition. Equivalent to assigning it again.
    pub fn seek(&mut self, topic: &str, partition: i32, to: StartAt) {
        self.assign(topic, partition, to);
    }

    /// Removes a partition from the assignment.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        self.places.remove(&(topic.into(), partition));
    }

    /// Clears the assignment.
    pub fn unassign_all(&mut self) {
        self.places.clear();
        self.ready.clear();
    }

    /// Returns the currently assigned topics and partitions.
    pub fn assignment(&self) -> Vec<(String, i32)> {
        self.places
            .keys()
            .map(|(topic, partition)| (topic.to_string(), *partition))
            .collect()
    }

    /// Returns the offset after the last record returned from an assigned partition, or its start position if that
    /// is known.
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        let place = self.places.get(&(topic.into(), partition))?;
        place.delivered.or(place.began)
    }

    /// Returns the partition's high watermark from the latest fetch response.
    pub fn high_watermark(&self, topic: &str, partition: i32) -> Option<i64> {
        self.places.get(&(topic.into(), partition))?.high_watermark
    }

    /// Returns the fetch error that is currently being retried, if any. [`next_batch`](Consumer::next_batch) returns
    /// it when the client's retry policy is exhausted.
    pub fn trouble(&self) -> Option<&ConsumeError> {
        self.trouble.as_ref().map(|(_, error)| error)
    }

    /// Where a reader would go on, also in partitions of which nothing was handed out: who looked up their end
    /// again would miss what came since. Those whose beginning is not known yet are left out.
    pub(crate) fn positions(&self) -> BTreeMap<PartitionKey, i64> {
        let places = self.places.iter();
        places
            .filter_map(|(key, place)| Some((key.clone(), place.delivered.or(place.began)?)))
            .collect()
    }

    /// Where reading began, as far as that is known.
    pub(crate) fn beginnings(&self) -> BTreeMap<PartitionKey, i64> {
        let places = self.places.iter();
        places
            .filter_map(|(key, place)| Some((key.clone(), place.began?)))
            .collect()
    }

    /// Returns the next records of one partition, like Kafka's `poll`. Waits until records arrive, and forever if no
    /// partition is assigned.
    ///
    /// # Cancel safety
    /// Cancel safe: records that were not returned stay buffered for the next call.
    ///
    /// # Errors
    /// Fails if a partition cannot be fetched after retries or its position is out of range. The next call continues
    /// with the other partitions.
    pub async fn next_batch(&mut self) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        self.next_batch_of(usize::MAX).await
    }

    /// Like [`next_batch`](Consumer::next_batch), but returns at least one and at most `limit` records
    /// (`max.poll.records`). The rest stay buffered for the next call and do not advance the
    /// [`position`](Consumer::position).
    ///
    /// # Cancel safety
    /// Cancel safe, like `next_batch`.
    ///
    /// # Errors
    /// See `next_batch`.
    pub async fn next_batch_of(
        &mut self,
        limit: usize,
    ) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        loop {
            if let Some(records) = self.hand_out(limit) {
                // Fetch ahead while the caller works.
                self.launch();
                return Ok(records);
            }
            self.launch();
            let wake_at = self.next_attempt();
            tokio::select! {
                Some(done) = self.errands.next() => self.absorb(done)?,
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    fn hand_out(&mut self, limit: usize) -> Option<Vec<ConsumedRecord>> {
        while let Some((key, epoch, mut taken)) = self.ready.pop_front() {
            let Some(place) = self
                .places
                .get_mut(&key)
                .filter(|place| place.epoch == epoch)
            else {
                continue;
            };
            let rest = taken.split_off(limit.max(1));
            place.delivered = Some(taken.next_offset);
            if let Some(rest) = rest {
                self.ready.push_front((key, epoch, rest));
            }
            if !taken.records.is_empty() {
                return Some(taken.records);
            }
        }
        None
    }

    /// Asks every leader that is not being asked, and who leads where that is not known.
    fn launch(&mut self) {
        let now = Instant::now();
        let mut wants: BTreeMap<i32, Vec<Want>> = BTreeMap::new();
        let mut sought: BTreeMap<i32, Vec<Sought>> = BTreeMap::new();
        for (key, place) in &self.places {
            if let Some(failing) = place.failing
                && (failing.rest_until > now || self.is_refreshing(&key.0))
            {
                continue;
            }
            let Some(leader) = self.cluster.leader(&key.0, key.1) else {
                self.stale.insert(Arc::clone(&key.0));
                continue;
            };
            let epoch = place.epoch;
            match place.position {
                Position::At(offset) if !self.errands.has(&Errand::Fetch(leader)) => {
                    let key = key.clone();
                    let of_leader = wants.entry(leader).or_default();
                    of_leader.push(Want { key, offset, epoch });
                }
                Position::Sought(at) if !self.errands.has(&Errand::LookUp(leader)) => {
                    let key = key.clone();
                    let of_leader = sought.entry(leader).or_default();
                    of_leader.push(Sought { key, at, epoch });
                }
                _ => {}
            }
        }
        let options = self.options;
        for (leader, wants) in wants {
            let fetch = fetch(Arc::clone(&self.cluster), leader, wants, options);
            let fetch = async { Done::Fetched(fetch.await) };
            self.errands.begin(Errand::Fetch(leader), fetch);
        }
        for (leader, sought) in sought {
            let cluster = Arc::clone(&self.cluster);
            let look_up = look_up(cluster, leader, sought, options.committed_only);
            let look_up = async { Done::LookedUp(look_up.await) };
            self.errands.begin(Errand::LookUp(leader), look_up);
        }
        for topic in std::mem::take(&mut self.stale) {
            if !self.is_refreshing(&topic) {
                let (cluster, errand) = (Arc::clone(&self.cluster), Errand::Refresh(topic.clone()));
                let refresh = async move {
                    let refreshed = cluster.refresh(&topic).await;
                    Done::Refreshed(topic, refreshed)
                };
                self.errands.begin(errand, refresh);
            }
        }
    }

    fn is_refreshing(&self, topic: &Arc<str>) -> bool {
        self.errands.has(&Errand::Refresh(Arc::clone(topic)))
    }

    /// When a resting partition may be tried again; otherwise some time later.
    fn next_attempt(&self) -> Instant {
        let now = Instant::now();
        let rests = self.places.values().filter_map(|place| place.failing);
        let next = rests
            .map(|failing| failing.rest_until)
            .filter(|at| *at > now)
            .min();
        next.unwrap_or(now + Duration::from_secs(5))
    }

    /// Takes an answer. Of several errors the first is returned: the others come again.
    fn absorb(&mut self, done: Done) -> Result<(), ConsumeError> {
        let mut first_error = Ok(());
        match done {
            Done::Fetched(fetched) => match fetched.result {
                Ok(all) => {
                    for got in all {
                        first_error = first_error.and(self.take_records(got));
                    }
                }
                Err(error) => {
                    for want in fetched.wants {
                        let position = Position::At(want.offset);
                        if self.waiting(&want.key, want.epoch, position).is_some() {
                            let failed = self.leader_failed(&want.key, error.clone().into());
                            first_error = first_error.and(failed);
                        }
                    }
                }
            },
            Done::LookedUp(all) => {
                for found in all {
                    first_error = first_error.and(self.take_offset(found));
                }
            }
            Done::Refreshed(topic, refreshed) => {
                first_error = self.look_for_leaders(&topic, refreshed);
            }
        }
        first_error
    }

    /// The partition if it still needs this answer. While its leader changes, two brokers may be asked for the same.
    fn waiting(&mut self, key: &PartitionKey, epoch: u64, asked: Position) -> Option<&mut Place> {
        let place = self.places.get_mut(key);
        place.filter(|place| place.epoch == epoch && place.position == asked)
    }

    fn take_records(&mut self, got: Got) -> Result<(), ConsumeError> {
        let Got {
            key,
            epoch,
            offset,
            result,
        } = got;
        let reset = self.options.reset;
        let Some(place) = self.waiting(&key, epoch, Position::At(offset)) else {
            return Ok(());
        };
        let (topic, partition) = (Arc::clone(&key.0), key.1);
        match result {
            Ok(taken) => {
                place.position = Position::At(taken.next_offset);
                place.high_watermark = Some(taken.high_watermark);
                self.works(&key);
                if taken.next_offset > offset {
                    self.ready.push_back((key, epoch, taken));
                }
                Ok(())
            }
            Err(Trouble::Refused(ErrorCode::OffsetOutOfRange)) => match reset {
                Some(at) => {
                    tracing::warn!(%topic, partition, offset, "offset out of range; position reset");
                    place.position = Position::Sought(at);
                    Ok(())
                }
                None => Err(ConsumeError::OutOfRange {
                    topic,
                    partition,
                    offset,
                }),
            },
            Err(Trouble::Refused(code)) => {
                let error = ConsumeError::Refused {
                    topic,
                    partition,
                    code,
                };
                self.leader_failed(&key, error)
            }
            Err(Trouble::Corrupt(source)) => {
                let error = ConsumeError::Corrupt {
                    topic,
                    partition,
                    offset,
                    source: Arc::new(source),
                };
                self.fail(&key, error)
            }
        }
    }

    fn take_offset(&mut self, (sought, found): Found) -> Result<(), ConsumeError> {
        let Sought { key, at, epoch } = sought;
        let Some(place) = self.waiting(&key, epoch, Position::Sought(at)) else {
            return Ok(());
        };
        match found {
            Ok(Some(offset)) => {
                place.position = Position::At(offset);
                place.began = Some(offset);
                // After a jump, what was handed out before it says nothing any more.
                place.delivered = None;
                self.works(&key);
                Ok(())
            }
            // No record is as late.
            Ok(None) => {
                place.position = Position::Sought(OffsetAt::End);
                Ok(())
            }
            Err(error) => self.leader_failed(&key, error),
        }
    }

    /// A topic's metadata is new, or could not be had: partitions without a leader rest.
    fn look_for_leaders(
        &mut self,
        topic: &Arc<str>,
        refreshed: Result<Arc<TopicInfo>, MetadataError>,
    ) -> Result<(), ConsumeError> {
        let places = self.places.keys().filter(|key| key.0 == *topic);
        let led = |key: &&PartitionKey| self.cluster.leader(&key.0, key.1).is_some();
        let without: Vec<PartitionKey> = places.filter(|key| !led(key)).cloned().collect();
        let mut first_error = Ok(());
        for key in without {
            let leader = refreshed.clone().and_then(|info| info.leader_of(key.1));
            if let Err(error) = leader {
                first_error = first_error.and(self.fail(&key, error.into()));
            }
        }
        match refreshed {
            Err(error) if !error.is_retriable() => Err(error.into()),
            _ => first_error,
        }
    }

    /// Somebody else may lead the partition by now.
    fn leader_failed(
        &mut self,
        key: &PartitionKey,
        error: ConsumeError,
    ) -> Result<(), ConsumeError> {
        self.stale.insert(Arc::clone(&key.0));
        self.fail(key, error)
    }

    fn works(&mut self, key: &PartitionKey) {
        if let Some(place) = self.places.get_mut(key) {
            place.failing = None;
        }
        self.trouble.take_if(|(failed, _)| failed == key);
    }

    /// Lets a partition rest, or gives it up when it has failed for too long.
    fn fail(&mut self, key: &PartitionKey, error: ConsumeError) -> Result<(), ConsumeError> {
        let retry = self.cluster.retry;
        let Some(place) = self.places.get_mut(key) else {
            return Ok(());
        };
        let now = Instant::now();
        let failing = place.failing.get_or_insert(Failing {
            since: now,
            times: 0,
            rest_until: now,
        });
        failing.times = failing.times.saturating_add(1);
        failing.rest_until = now + retry.backoff(failing.times);
        if error.is_retriable() && now.duration_since(failing.since) < retry.give_up_after {
            tracing::debug!(%error, "will try again");
            self.trouble = Some((key.clone(), error));
            return Ok(());
        }
        // A later call begins afresh.
        place.failing = Some(Failing {
            since: now,
            times: 0,
            rest_until: failing.rest_until,
        });
        Err(error)
    }

    /// Checks that a topic exists, so that a misspelt one is an error and not a long silence.
    pub(crate) async fn require_topic(&self, topic: &str) -> Result<usize, MetadataError> {
        Ok(self.cluster.topic(topic).await?.partitions.len())
    }
}
