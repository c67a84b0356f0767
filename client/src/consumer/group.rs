//! A member of a consumer group, by the classic protocol with eager range assignment.
//!
//! Promise: a member reads only what it was assigned in the current generation, and begins where the
//! group committed. Heartbeats go on in the background while the caller works, so a caller that never
//! comes back keeps its partitions until the next rebalance. What the coordinator is asked goes on when the caller stops
//! waiting, and the next call finds the answer.
//!
//! Not here: joining ([`super::generation`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use logd_proto::ErrorCode;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::generation::{Entered, Heartbeat, Joiner};
use super::membership::{Coordinator, Member};
use super::{Consumer, ConsumerBuilder, PartitionKey, StartAt};
use crate::cluster::Cluster;
use crate::error::ConsumeError;
use crate::offsets::OffsetAt;
use crate::record::ConsumedRecord;
use crate::retry::bounded;

/// Lower bound for the auto-commit timer, so that an interval of zero does not spin on an idle topic.
const COMMIT_TIMER_MIN: Duration = Duration::from_millis(10);

/// Builds a [`GroupConsumer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct GroupConsumerBuilder {
    cluster: Arc<Cluster>,
    group: String,
    topics: Vec<String>,
    start: OffsetAt,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    commit_interval: Option<Duration>,
    max_wait: Option<Duration>,
    committed_only: bool,
}

impl GroupConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>, group: String) -> GroupConsumerBuilder {
        GroupConsumerBuilder {
            cluster,
            group,
            topics: Vec::new(),
            start: OffsetAt::End,
            session_timeout: Duration::from_secs(30),
            rebalance_timeout: Duration::from_secs(60),
            commit_interval: None,
            max_wait: None,
            committed_only: false,
        }
    }

    /// Sets the topics to subscribe to.
    pub fn subscribe<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the start position for partitions whose committed offset is missing or out of range
    /// (`auto.offset.reset`). The default is [`OffsetAt::End`], which is Kafka's `latest`.
    pub fn start_at(mut self, start: OffsetAt) -> Self {
        self.start = start;
        self
    }

    /// Sets how long the coordinator waits for a heartbeat before it removes this member (`session.timeout.ms`). The
    /// default is 30 seconds.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = bounded(timeout);
        self
    }

    /// Sets how long a rebalance waits for this member to finish processing and rejoin. The default is 60 seconds.
    /// Java uses `max.poll.interval.ms` for this; unlike Java, this client keeps its partitions between rebalances
    /// even if it stops polling.
    pub fn rebalance_timeout(mut self, timeout: Duration) -> Self {
        self.rebalance_timeout = bounded(timeout);
        self
    }

    /// Enables automatic offset commits at this interval (`enable.auto.commit`, `auto.commit.interval.ms`). By
    /// default only [`commit`](GroupConsumer::commit) commits.
    ///
    /// Periodic commits start only inside [`next_batch`](GroupConsumer::next_batch), including while it waits on an
    /// idle topic. Calling it marks all previously returned records as processed, so finish processing them first.
    pub fn auto_commit(mut self, every: Duration) -> Self {
        self.commit_interval = Some(bounded(every));
        self
    }

    /// Sets how long a broker may wait for records before it responds to a fetch (`fetch.max.wait.ms`). The default
    /// is 500 ms.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = Some(wait);
        self
    }

    /// Skips aborted transactions and waits for open ones to end, including those with pending offset commits
    /// (`isolation.level=read_committed`). Requires Kafka 2.5 or later. The default is `read_uncommitted`.
    pub fn read_committed(mut self) -> Self {
        self.committed_only = true;
        self
    }

    /// Checks that the topics exist and builds the consumer. The first [`next_batch`](GroupConsumer::next_batch)
    /// joins the group.
    ///
    /// # Errors
    /// Fails if a topic does not exist or no broker responds.
    pub async fn build(self) -> Result<GroupConsumer, ConsumeError> {
        let mut consumer =
            ConsumerBuilder::new(Arc::clone(&self.cluster)).on_out_of_range(self.start);
        if let Some(wait) = self.max_wait {
            consumer = consumer.max_wait(wait);
        }
        if self.committed_only {
            consumer = consumer.read_committed();
        }
        let consumer = consumer.build();
        for topic in &self.topics {
            consumer.require_topic(topic).await?;
        }
        let coordinator = Coordinator {
            cluster: self.cluster,
            group: self.group.into(),
            session_timeout: self.session_timeout,
            rebalance_timeout: self.rebalance_timeout,
            committed_only: self.committed_only,
            addr: Arc::default(),
        };
        Ok(GroupConsumer {
            consumer,
            joiner: Joiner::new(coordinator, self.topics),
            joining: JoinSet::new(),
            start: self.start,
            commit_interval: self.commit_interval,
            last_commit: Instant::now(),
            committing: JoinSet::new(),
            committed: BTreeMap::new(),
            began: BTreeMap::new(),
            rewinds: false,
            unsettled: AtomicBool::new(false),
            torn: false,
            member: Member {
                id: String::new(),
                generation: -1,
            },
            heartbeat: None,
        })
    }
}

/// Positions, and whether the group has taken them.
type Commit = (BTreeMap<PartitionKey, i64>, Result<(), ConsumeError>);

/// A member of a consumer group.
///
/// If it is dropped without [`close`](GroupConsumer::close), the group waits for the session timeout before it
/// reassigns the partitions.
#[derive(Debug)]
pub struct GroupConsumer {
    consumer: Consumer,
    joiner: Joiner,
    /// One at most.
    joining: JoinSet<Result<Entered, ConsumeError>>,
    start: OffsetAt,
    commit_interval: Option<Duration>,
    last_commit: Instant,
    /// One at most, of this generation.
    committing: JoinSet<Commit>,
    committed: BTreeMap<PartitionKey, i64>,
    /// Where this member first began, also in earlier generations.
    began: BTreeMap<PartitionKey, i64>,
    /// Until it has got records it begins there again in partitions that have no commit: their end lies elsewhere by now.
    rewinds: bool,
    /// Records were handed out since the last commit.
    unsettled: AtomicBool,
    /// A generation ended like that: its records come again, here or elsewhere.
    torn: bool,
    member: Member,
    /// While we are in a generation.
    heartbeat: Option<Heartbeat>,
}

impl GroupConsumer {
    /// Returns the next records of one assigned partition, like Kafka's `poll`. Joins the group first if necessary.
    ///
    /// # Cancel safety
    /// Cancel safe: no records are lost, and the next call resumes an interrupted join.
    ///
    /// # Errors
    /// Fails if the coordinator rejects this member, an automatic commit fails, or a partition cannot be fetched.
    pub async fn next_batch(&mut self) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        self.next_batch_of(usize::MAX).await
    }

    /// Like [`next_batch`](GroupConsumer::next_batch), but returns at least one and at most `limit` records
    /// (`max.poll.records`). The rest stay buffered for the next call and are not committed.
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
            self.commit_if_due().await?;
            self.join().await?;
            let Some(heartbeat) = &mut self.heartbeat else {
                continue;
            };
            let interval = self.commit_interval.unwrap_or_default();
            let next_commit = self.last_commit + interval.max(COMMIT_TIMER_MIN);
            tokio::select! {
                biased;
                code = heartbeat.ended() => self.generation_over(code).await,
                batch = self.consumer.next_batch_of(limit) => {
                    self.unsettled.fetch_or(batch.is_ok(), Ordering::Relaxed);
                    self.rewinds &= batch.is_err();
                    return batch;
                }
                // The timer lives in this call only: between calls the caller is still processing records.
                () = tokio::time::sleep_until(next_commit), if self.commit_interval.is_some() => {}
            }
        }
    }

    /// Joins the group unless already a member. [`next_batch`](GroupConsumer::next_batch) does this automatically;
    /// call it to learn the [`assignment`](GroupConsumer::assignment) first.
    ///
    /// # Cancel safety
    /// Cancel safe: the next call resumes an interrupted join.
    ///
    /// # Errors
    /// Fails if the coordinator rejects this member.
    pub async fn join(&mut self) -> Result<(), ConsumeError> {
        if self.heartbeat.is_none() {
            if self.joining.is_empty() {
                self.joining.spawn(self.joiner.clone().enter());
            }
            let entered = result_of(&mut self.joining).await?;
            self.member = entered.member;
            self.read_from(entered.mine, &entered.committed);
            self.last_commit = Instant::now();
            self.heartbeat = Some(entered.heartbeat);
        }
        Ok(())
    }

    /// Commits the offsets after all records that [`next_batch`](GroupConsumer::next_batch) has returned, like
    /// Kafka's `commitSync`. For a partition that has returned no records, commits the start position.
    ///
    /// # Cancel safety
    /// If cancelled, the change may or may not have been applied.
    ///
    /// # Errors
    /// Fails if the group has rebalanced: other members may already consume these partitions from the last commit.
    pub async fn commit(&mut self) -> Result<(), ConsumeError> {
        self.last_commit = Instant::now();
        let earlier = self.finish_commit().await;
        let mut offsets = self.consumer.positions();
        offsets.retain(|key, offset| self.committed.get(key) != Some(offset));
        match earlier {
            // It was cut off, and nothing was handed out since.
            Some((tried, Err(error))) if tried == offsets => return Err(error),
            _ if offsets.is_empty() => {}
            _ => {
                let (coordinator, member) = (self.joiner.coordinator.clone(), self.member.clone());
                self.committing.spawn(async move {
                    let commit = || coordinator.commit(&member, &offsets);
                    let result = coordinator.cluster.retrying(commit).await;
                    (offsets, result)
                });
                if let Some((_, result)) = self.finish_commit().await {
                    result?;
                }
            }
        }
        *self.unsettled.get_mut() = false;
        Ok(())
    }

    /// Whether a transaction has anything to hear from this member: offsets, or that it must not be committed.
    pub(crate) fn has_a_say(&self) -> bool {
        self.torn || !self.consumer.positions().is_empty()
    }

    /// Waits for the commit that is under way, if there is one.
    async fn finish_commit(&mut self) -> Option<Commit> {
        if self.committing.is_empty() {
            return None;
        }
        let (offsets, result) = result_of(&mut self.committing).await;
        if result.is_ok() {
            self.committed.extend(offsets.clone());
        }
        Some((offsets, result))
    }

    /// As [`commit`](GroupConsumer::commit), if and when a transaction is committed.
    pub(crate) async fn commit_within(
        &self,
        transactional_id: &str,
        producer: (i64, i16),
    ) -> Result<(), ConsumeError> {
        let (coordinator, member) = (&self.joiner.coordinator, &self.member);
        if self.torn {
            // The transaction may hold what came of records that are no longer counted here.
            return Err(coordinator.refused(ErrorCode::IllegalGeneration));
        }
        // If this fails, the transaction can only be aborted, and what was read for it does not count either.
        self.unsettled.store(false, Ordering::Relaxed);
        let offsets = self.consumer.positions();
        if !offsets.is_empty() {
            let commit = || coordinator.commit_within(transactional_id, producer, member, &offsets);
            coordinator.cluster.retrying(commit).await?;
        }
        Ok(())
    }

    /// Seeks back to the committed offsets, or to this member's start position where there are none, so that
    /// uncommitted records are delivered again. Call it after a transaction was not committed, including because of
    /// a rebalance.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing changes until the committed offsets are known.
    ///
    /// # Errors
    /// Fails if the group coordinator does not respond or rejects the request.
    pub async fn rewind(&mut self) -> Result<(), ConsumeError> {
        self.finish_commit().await;
        let mine = self.consumer.assignment();
        let committed = self.joiner.coordinator.committed(&mine).await?;
        self.rewinds = true;
        // Otherwise the next generation does it.
        if self.heartbeat.is_some() {
            self.read_from(mine, &committed);
        }
        *self.unsettled.get_mut() = false;
        self.torn = false;
        Ok(())
    }

    /// Returns the currently assigned topics and partitions.
    pub fn assignment(&self) -> Vec<(String, i32)> {
        self.consumer.assignment()
    }

    /// Returns the offset after the last record returned from an assigned partition, or its start position if that
    /// is known.
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.consumer.position(topic, partition)
    }

    /// Returns the fetch error that is currently being retried, if any.
    pub fn trouble(&self) -> Option<&ConsumeError> {
        self.consumer.trouble()
    }

    /// Commits offsets if auto-commit is enabled, then leaves the group.
    ///
    /// # Cancel safety
    /// If cancelled, the remaining steps are skipped and the member is removed after its session timeout.
    ///
    /// # Errors
    /// Fails if the commit or the `LeaveGroup` request fails.
    pub async fn close(mut self) -> Result<(), ConsumeError> {
        let committed = match self.commit_interval {
            Some(_) if self.heartbeat.is_some() => self.commit().await,
            _ => Ok(()),
        };
        self.leave().await?;
        committed
    }

    /// Leaves the group without committing. Records returned since the last commit are delivered again to the next
    /// member.
    ///
    /// # Cancel safety
    /// If cancelled, the member may remain until its session timeout.
    ///
    /// # Errors
    /// Fails if the `LeaveGroup` request fails.
    pub async fn leave(mut self) -> Result<(), ConsumeError> {
        self.heartbeat = None;
        self.committing.shutdown().await;
        // Also between generations and in the middle of a join.
        self.joining.shutdown().await;
        let id = self.joiner.id().clone();
        if id.is_empty() {
            return Ok(());
        }
        match self.joiner.coordinator.leave(&id).await {
            Err(error) if error.kafka_code() == Some(ErrorCode::UnknownMemberId) => Ok(()),
            result => result,
        }
    }

    async fn commit_if_due(&mut self) -> Result<(), ConsumeError> {
        let due = self
            .commit_interval
            .is_some_and(|every| self.last_commit.elapsed() >= every);
        if !due || self.heartbeat.is_none() {
            return Ok(());
        }
        match self.commit().await {
            // The next lines of the caller find out about the rebalance by themselves.
            Err(error) if is_generation_over(&error) => Ok(()),
            result => result,
        }
    }

    /// Gives the partitions up; commits first while the group still lets us.
    async fn generation_over(&mut self, code: ErrorCode) {
        tracing::debug!(group = %self.joiner.coordinator.group, code = code.name(), "rebalance");
        if code == ErrorCode::RebalanceInProgress && self.commit_interval.is_some() {
            if let Err(error) = self.commit().await {
                tracing::warn!(%error, "offsets were not committed before the rebalance; records will be redelivered");
            }
        } else if code != ErrorCode::RebalanceInProgress {
            self.joiner.id().clear();
        }
        self.heartbeat = None;
        self.torn |= std::mem::take(self.unsettled.get_mut());
        self.unassign();
    }

    fn unassign(&mut self) {
        for (key, began) in self.consumer.beginnings() {
            self.began.entry(key).or_insert(began);
        }
        self.consumer.unassign_all();
        self.committing = JoinSet::new();
        self.committed.clear();
    }

    fn read_from(&mut self, mine: Vec<(String, i32)>, committed: &BTreeMap<(String, i32), i64>) {
        self.unassign();
        let committed = committed.iter();
        self.committed = committed
            .map(|((topic, partition), offset)| ((topic.as_str().into(), *partition), *offset))
            .collect();
        for (topic, partition) in mine {
            let key = (topic.as_str().into(), partition);
            let began = self.began.get(&key).filter(|_| self.rewinds);
            let known = self.committed.get(&key).or(began);
            let start = match (known, self.start) {
                (Some(offset), _) => StartAt::Offset(*offset),
                (None, OffsetAt::Start) => StartAt::Start,
                (None, OffsetAt::End) => StartAt::End,
                (None, OffsetAt::Timestamp(at)) => StartAt::Timestamp(at),
            };
            self.consumer.assign(&topic, partition, start);
        }
    }
}

/// What the one task does that was begun.
async fn result_of<T: 'static>(tasks: &mut JoinSet<T>) -> T {
    let done = tasks.join_next().await;
    match done.map(|done| done.map_err(JoinError::try_into_panic)) {
        Some(Ok(done)) => done,
        Some(Err(Ok(panic))) => std::panic::resume_unwind(panic),
        // The runtime ends, and the caller with it.
        Some(Err(Err(_))) | None => std::future::pending().await,
    }
}

fn is_generation_over(error: &ConsumeError) -> bool {
    matches!(
        error.kafka_code(),
        Some(
            ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration
                | ErrorCode::UnknownMemberId
                | ErrorCode::FencedInstanceId
        )
    )
}
