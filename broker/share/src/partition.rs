//! One group's use of one partition during one leadership: the record locks, and the tasks that save and expire them.
//!
//! An acknowledgement changes the state in memory at once and is never rolled back. It is confirmed when a snapshot that
//! includes it is committed, which the coordinator refuses after another leader's load.

mod load;

use crate::batches::{self, Batch};
use crate::budget::FetchBudget;
use crate::context::ShareHost;
use crate::coordinator::ShareCoordinator;
use crate::dead_letters::DeadLetterSink;
use crate::delivery::{AcknowledgeType, Acknowledgement, AcquiredRange, DeliveryState, Owner};
use crate::discards::DiscardCounts;
use crate::error::ShareError;
use crate::format::PartitionValue;
use crate::{Name, PartitionId};
use bytes::Bytes;
use logd_base::config::start::ShareSettings;
use logd_base::metrics::{self, DiscardedRecords, ShareEvent};
use logd_proto::ErrorCode;
use logd_replication::partition::{
    LeaderWait, Partition, PendingDownload, ReadError, ReadyQueue, Subscribers,
};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How often the leadership is checked. Also the shortest lock duration, so no new lock expires between two checks.
const CHECK_INTERVAL_MS: i64 = 1_000;

const DISCARD_LOG_INTERVAL: Duration = Duration::from_secs(60);

const STATE_RETRY: Duration = Duration::from_millis(100);
const DEAD_LETTER_RETRY: Duration = Duration::from_secs(2);

/// One round of dead letters covers at most so many ranges.
const DEAD_LETTER_RANGES_MAX: usize = 500;

/// An idle partition repeats its last save this often, to learn of a reset or deletion. The coordinator writes nothing for it.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// One turn reads so often at most. Aborted batches use none of a fetch's budget, and there can be millions.
const READS_PER_TURN: usize = 64;

/// Covers a coordinator failover, and is well below the request timeout of clients.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// The services that all share partitions of a broker use.
pub struct PartitionServices {
    pub broker: Arc<dyn ShareHost>,
    pub coordinator: ShareCoordinator,
    pub dead_letters: Arc<dyn DeadLetterSink>,
    pub discards: DiscardCounts,
}

#[derive(Default)]
struct PartitionState {
    /// `None` until it is loaded.
    records: Option<DeliveryState>,
    /// Rises with each change that must be saved, and with each new consumer.
    version: u64,
    consumers: usize,
    /// The load chooses the start offset. It continues without consumers, because a later load would find a later end.
    chooses_start: bool,
    /// Why it serves no more.
    closed: Option<ShareError>,
    discard_logged_at: Option<Instant>,
}

pub struct SharePartition {
    group: Name,
    topic: Name,
    id: PartitionId,
    leader_epoch: i32,
    /// Weak, so that an idle session does not keep a deleted replica's files open.
    source: Weak<Partition>,
    services: Arc<PartitionServices>,
    state: Mutex<PartitionState>,
    /// The version that is committed. Also notifies when the partition closes.
    saved: watch::Sender<u64>,
    /// Fetches read one after the other, or they would all read the same batch.
    reading: tokio::sync::Mutex<()>,
    /// Wakes one waiting fetch, which wakes the next if it leaves records behind.
    has_records: Notify,
    /// The wide sessions that have found it idle.
    subscribers: Subscribers,
    has_changes: Notify,
    has_failures: Notify,
}

/// What one fetch has acquired in one partition.
#[derive(Debug, Default)]
pub struct AcquiredRecords {
    /// The slices of whole batches, which can include records that were not acquired.
    pub batches: Vec<Bytes>,
    pub ranges: Vec<AcquiredRange>,
    /// The offset behind the batches that were considered. Batches must be in order, and none may be sent twice.
    cursor: i64,
}

impl SharePartition {
    pub fn new(
        group: Name,
        source: &Arc<Partition>,
        leader_epoch: i32,
        services: Arc<PartitionServices>,
    ) -> Self {
        Self {
            group,
            topic: source.topic().into(),
            id: (source.topic_id(), source.index()),
            leader_epoch,
            source: Arc::downgrade(source),
            services,
            state: Mutex::default(),
            saved: watch::Sender::new(0),
            reading: tokio::sync::Mutex::new(()),
            has_records: Notify::new(),
            subscribers: Subscribers::default(),
            has_changes: Notify::new(),
            has_failures: Notify::new(),
        }
    }

    /// The replica, while it leads in this epoch.
    fn source(&self) -> Result<Arc<Partition>, ShareError> {
        let source = self.source.upgrade().filter(|source| {
            let leadership = source.leadership();
            leadership.serving && leadership.epoch == self.leader_epoch
        });
        source.ok_or(ShareError::NOT_LEADER)
    }

    fn serves(&self, source: &Arc<Partition>) -> bool {
        let is_same = self.source().is_ok_and(|own| Arc::ptr_eq(&own, source));
        is_same && self.is_open()
    }

    pub fn locked_records(&self) -> i64 {
        self.update(|records| records.locked())
            .map_or(0, |(locked, _)| locked)
    }

    pub fn is_open(&self) -> bool {
        self.state.lock().closed.is_none()
    }

    /// `None` if the partition has closed, or belongs to an earlier leadership.
    pub fn add_consumer(self: &Arc<Self>, source: &Arc<Partition>) -> Option<PartitionConsumer> {
        if !self.serves(source) {
            return None;
        }
        let mut state = self.state.lock();
        state.closed.is_none().then(|| {
            (state.consumers, state.version) = (state.consumers + 1, state.version + 1);
            self.has_changes.notify_one();
            PartitionConsumer {
                partition: self.clone(),
                id: state.version,
            }
        })
    }

    fn settings(&self) -> ShareSettings {
        self.services.broker.settings(&self.group)
    }

    /// Changes the delivery state, and returns the version that includes the change.
    fn update<T>(
        &self,
        change: impl FnOnce(&mut DeliveryState) -> T,
    ) -> Result<(T, u64), ShareError> {
        let state = &mut *self.state.lock();
        if let Some(error) = &state.closed {
            return Err(error.clone());
        }
        let no_locks = ShareError::of(
            ErrorCode::InvalidRecordState,
            "this leader has not delivered any records yet",
        );
        let records = state.records.as_mut().ok_or(no_locks)?;
        let before = records.changes();
        let output = change(records);
        if records.changes() != before {
            state.version += 1;
            self.has_changes.notify_one();
        }
        let discarded = records.take_discarded();
        if discarded != DiscardedRecords::default() {
            self.report_discarded(discarded, &mut state.discard_logged_at);
        }
        Ok((output, state.version))
    }

    /// Rejections are only counted, because the application knows of them.
    fn report_discarded(&self, discarded: DiscardedRecords, logged_at: &mut Option<Instant>) {
        metrics::share_records_discarded(discarded);
        let (at_delivery_limit, deleted) = (discarded.delivery_limit, discarded.deleted);
        let total = discarded.rejected + at_delivery_limit + deleted;
        self.services.discards.add(&self.group, total);
        let is_due = logged_at.is_none_or(|at| at.elapsed() >= DISCARD_LOG_INTERVAL);
        if at_delivery_limit + deleted > 0 && is_due {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                group = ?self.group, topic = &*self.topic, partition = self.id.1, at_delivery_limit, deleted,
                "a share group discarded records without dead letters; this is logged once a minute"
            );
        }
    }

    fn wake_next_fetch(&self, settings: &ShareSettings) {
        let next = self.update(|records| records.next_offset(0, settings));
        if let (Ok((Some(next), _)), Some(source)) = (next, self.source.upgrade())
            && next < source.readable_end(settings.read_committed)
        {
            self.has_records.notify_one();
            self.subscribers.notify();
        }
    }

    /// Serves until the leadership ends, the coordinator fences the state, or nothing is left to do.
    pub async fn run(&self) {
        let serve = async {
            let token = self.load().await?;
            tokio::select! {
                biased;
                error = self.save_changes(token) => Err(error),
                stopped = self.write_dead_letters() => stopped,
            }
        };
        let Err(error) = tokio::select! {
            biased;
            stopped = serve => stopped,
            stopped = self.monitor() => stopped,
        };
        self.state.lock().closed.get_or_insert(error);
        self.saved.send_modify(|_| {});
        self.has_records.notify_waiters();
        self.subscribers.set_closed(true);
    }

    /// Pauses after an error of the coordinator that may pass, and returns any other in the form that clients expect.
    async fn back_off(&self, error: ShareError) -> Result<(), ShareError> {
        match error.code {
            ErrorCode::CoordinatorNotAvailable => {
                tracing::debug!(group = ?self.group, %error, "cannot reach a share group's state");
                sleep(STATE_RETRY).await;
                Ok(())
            }
            ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition => Err(ShareError {
                code: ErrorCode::UnknownTopicOrPartition,
                ..error
            }),
            _ => Err(ShareError::NOT_LEADER),
        }
    }

    /// One snapshot is in flight at a time, and the next has all changes since.
    async fn save_changes(&self, token: Option<u64>) -> ShareError {
        loop {
            let saved = *self.saved.borrow();
            let is_saved = self.state.lock().version == saved;
            if is_saved
                && timeout(TOKEN_CHECK_INTERVAL, self.has_changes.notified())
                    .await
                    .is_ok()
            {
                continue;
            }
            let value = match self.update(|records| records.snapshot(self.leader_epoch)) {
                Ok((snapshot, version)) => PartitionValue {
                    token,
                    leader_epoch: self.leader_epoch,
                    version,
                    snapshot: Some(snapshot),
                },
                Err(closed) => return closed,
            };
            let version = value.version;
            match self
                .services
                .coordinator
                .save(&self.group, self.id, value)
                .await
            {
                Ok(()) => {
                    self.saved.send_replace(version);
                    self.has_failures.notify_one();
                }
                Err(error) => {
                    if let Err(error) = self.back_off(error).await {
                        return error;
                    }
                }
            }
        }
    }

    async fn write_dead_letters(&self) -> Result<Infallible, ShareError> {
        let mut last_error = None;
        loop {
            let (failed, _): (Vec<_>, _) =
                self.update(|records| records.failed().take(DEAD_LETTER_RANGES_MAX).collect())?;
            if failed.is_empty() {
                self.has_failures.notified().await;
                continue;
            }
            let (source, settings) = (self.source()?, self.settings());
            // A dead letter that fails in its turn would otherwise cause another one, without end.
            let topic = settings.dead_letter_topic.as_deref();
            let Some(topic) = topic.filter(|topic| *topic != source.topic()) else {
                // An earlier leader may have known of a topic that this broker has yet to learn of.
                if topic.is_none() && self.services.broker.read_barrier().await.is_err() {
                    sleep(DEAD_LETTER_RETRY).await;
                } else if self.settings().dead_letter_topic == settings.dead_letter_topic {
                    self.update(DeliveryState::discard_failed)?;
                    self.wake_next_fetch(&settings);
                }
                continue;
            };
            let writer = &self.services.dead_letters;
            let (written, outcome) = writer
                .write(topic, &self.group, &source, &failed, &settings)
                .await;
            drop(source);
            self.update(|records| {
                written
                    .into_iter()
                    .for_each(|offsets| records.archive(offsets))
            })?;
            self.wake_next_fetch(&settings);
            let error = outcome.err();
            if let Some(error) = &error {
                metrics::dead_letter_failed();
                if last_error.as_ref() != Some(error) {
                    tracing::warn!(group = ?self.group, %error, "cannot write dead letters; their records stay locked");
                }
                sleep(DEAD_LETTER_RETRY).await;
            }
            last_error = error;
        }
    }

    /// Wakes a fetch for new records, and expires locks.
    async fn monitor(&self) -> Result<Infallible, ShareError> {
        let mut high_watermark = self.source()?.watch_high_watermark();
        let mut pause_ms = CHECK_INTERVAL_MS;
        loop {
            let follow = async {
                while high_watermark.changed().await.is_ok() {
                    self.has_records.notify_one();
                }
            };
            if timeout(Duration::from_millis(pause_ms.unsigned_abs()), follow)
                .await
                .is_ok()
            {
                return Err(ShareError::NOT_LEADER);
            }
            self.source()?;
            self.close_if_unused()?;
            let (now, settings) = (self.services.broker.now(), self.settings());
            let expired =
                self.update(|records| (records.expire(now, &settings), records.next_deadline()));
            let (expired, next) = expired.map(|(expired, _)| expired).unwrap_or_default();
            metrics::share_records(ShareEvent::Expired, expired);
            self.wake_next_fetch(&settings);
            pause_ms = next.map_or(CHECK_INTERVAL_MS, |at| {
                (at - now).clamp(1, CHECK_INTERVAL_MS)
            });
        }
    }

    fn close_if_unused(&self) -> Result<(), ShareError> {
        let saved = *self.saved.borrow();
        let mut state = self.state.lock();
        let is_done =
            |records: &DeliveryState| state.version == saved && records.failed().next().is_none();
        if state.consumers == 0 && state.records.as_ref().map_or(!state.chooses_start, is_done) {
            return Err(state.closed.insert(ShareError::NOT_LEADER).clone());
        }
        Ok(())
    }

    /// Waits until `version` is committed.
    async fn until_saved(&self, version: u64) -> Result<(), ShareError> {
        let mut saved = self.saved.subscribe();
        loop {
            if *saved.borrow_and_update() >= version {
                return Ok(());
            }
            self.state.lock().closed.clone().map_or(Ok(()), Err)?;
            saved.changed().await.map_err(|_| ShareError::NOT_LEADER)?;
        }
    }
}

/// Why an attempt to acquire records has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcquireOutcome {
    /// The partition's state is not ready.
    Loading,
    /// No further record is available.
    Exhausted,
    /// There may be more, but the budget is spent or a read takes long.
    Interrupted,
}

/// One session's use of a partition. Dropping it releases its locks.
pub struct PartitionConsumer {
    partition: Arc<SharePartition>,
    /// Also the version that must be saved before it gets records. That makes the start offset durable, and shows whether the
    /// state in memory was reset since it was loaded.
    id: Owner,
}

impl PartitionConsumer {
    pub(crate) fn serves(&self, source: &Arc<Partition>) -> bool {
        self.partition.serves(source)
    }

    pub(crate) fn holds_locks(&self) -> bool {
        let holds = self
            .partition
            .update(|records| records.holds_locks(self.id));
        holds.is_ok_and(|(holds, _)| holds)
    }

    /// Applies the acknowledgements at once. The future resolves when they are durable.
    pub fn acknowledge(
        &self,
        acknowledgements: &[Acknowledgement],
        settings: &ShareSettings,
    ) -> impl Future<Output = Result<(), ShareError>> + Send + use<> {
        let partition = self.partition.clone();
        let by = (self.id, partition.services.broker.now());
        let applied =
            partition.update(|records| records.acknowledge(acknowledgements, by, settings));
        let version = applied.and_then(|(applied, version)| applied.map(|()| version));
        if version.is_ok() {
            count_acknowledged(acknowledgements);
            partition.wake_next_fetch(settings);
        }
        async move {
            let why = "the acknowledgement is not durable yet, because the group's coordinator does not respond";
            let confirmed = timeout(CONFIRM_TIMEOUT, partition.until_saved(version?)).await;
            confirmed.unwrap_or(Err(ShareError::of(ErrorCode::RequestTimedOut, why)))
        }
    }

    fn is_ready(&self) -> bool {
        *self.partition.saved.borrow() >= self.id
    }

    /// Waits until another attempt to acquire may have a different result.
    pub(crate) async fn changed(&self, was_ready: bool) {
        let notified = self.partition.has_records.notified();
        if !was_ready {
            drop(self.partition.until_saved(self.id).await);
        } else if self.partition.is_open() {
            notified.await;
        }
    }

    /// Passes the turn on, for a fetch that may have been woken for this partition.
    pub(crate) fn wake_next_fetch(&self, settings: &ShareSettings) {
        self.partition.wake_next_fetch(settings);
    }

    /// Takes back records that were never sent.
    pub(crate) fn cancel(&self, ranges: &[AcquiredRange]) {
        let cancel = |records: &mut DeliveryState| records.cancel(ranges, self.id);
        drop(self.partition.update(cancel));
        if !ranges.is_empty() {
            self.partition.subscribers.notify();
        }
    }

    /// Adds records to `acquired` until the budget or the partition is exhausted. A `subscription`'s token is put into its
    /// queue when further records may have become available.
    pub(crate) async fn acquire(
        &self,
        subscription: Option<(&Arc<ReadyQueue>, u64)>,
        acquired: &mut AcquiredRecords,
        budget: &mut FetchBudget,
        settings: &ShareSettings,
    ) -> Result<AcquireOutcome, ShareError> {
        let partition = &*self.partition;
        let source = partition.source()?;
        let reader = source.reader();
        if let Some((queue, token)) = subscription {
            partition.subscribers.subscribe(queue, token);
            // A removed replica keeps its role, and would wake this fetch again and again.
            if !reader.subscribe(queue, token) {
                return Err(ShareError::NOT_LEADER);
            }
        }
        // The budget is the request's deadline.
        let wait = LeaderWait::default();
        let confirming = reader.check_epoch(partition.leader_epoch, &wait);
        if budget.await_read(confirming).await?.is_none() {
            return Ok(AcquireOutcome::Interrupted);
        }
        if !self.is_ready() {
            return partition
                .state
                .lock()
                .closed
                .clone()
                .map_or(Ok(AcquireOutcome::Loading), Err);
        }
        let Ok(_reading) = timeout_at(budget.deadline, partition.reading.lock()).await else {
            return Ok(AcquireOutcome::Interrupted);
        };
        if acquired.batches.is_empty() {
            // It has only skipped offsets so far, and records below them may have been released since.
            acquired.cursor = 0;
        }
        for _ in 0..READS_PER_TURN {
            if !budget.allows_read() {
                return Ok(AcquireOutcome::Interrupted);
            }
            let (log_start, end) = (
                source.offsets().log_start,
                source.readable_end(settings.read_committed),
            );
            let (next, _) = partition.update(|records| {
                records.discard_deleted(log_start);
                records.next_offset(acquired.cursor, settings)
            })?;
            let Some(from) = next.filter(|next| *next < end) else {
                return Ok(AcquireOutcome::Exhausted);
            };
            let lookup = async { Ok(reader.next_stored_offset(from).await) };
            let Some(stored) = budget.await_read(lookup).await? else {
                return Ok(AcquireOutcome::Interrupted);
            };
            if let Some(stored) = stored.filter(|stored| *stored > from) {
                partition.update(|records| records.skip(from..stored.min(end)))?;
                continue;
            }
            let is_postponed =
                budget.downloads.len() >= budget.downloads_max && reader.is_remote(from);
            // The fetch may have begun before this broker had the group's settings.
            if is_postponed || partition.settings().read_committed != settings.read_committed {
                return Ok(AcquireOutcome::Interrupted);
            }
            let offsets = from..end.min(from.saturating_add(budget.records.records));
            let reading = read_batches(&source, offsets, budget.bytes, settings.read_committed);
            let (batches, download) = budget
                .await_read(Box::pin(reading))
                .await?
                .unwrap_or_default();
            budget.downloads.extend(download);
            if batches.is_empty() {
                return Ok(AcquireOutcome::Interrupted);
            }
            acquired.cursor = from;
            let by = (self.id, partition.services.broker.now());
            partition.update(|records| {
                acquire_batches(records, batches, by, acquired, budget, settings)
            })?;
        }
        partition.has_records.notify_one();
        Ok(AcquireOutcome::Interrupted)
    }
}

impl Drop for PartitionConsumer {
    fn drop(&mut self) {
        let settings = self.partition.settings();
        // Locks that end with the leadership do not count as deliveries.
        if self.partition.source().is_ok() {
            drop(
                self.partition
                    .update(|records| records.release_all(self.id, &settings)),
            );
        }
        self.partition.state.lock().consumers -= 1;
        self.partition.wake_next_fetch(&settings);
    }
}

async fn read_batches(
    source: &Partition,
    offsets: Range<i64>,
    max_bytes: usize,
    committed_only: bool,
) -> Result<(Vec<Batch>, Option<PendingDownload>), ReadError> {
    let reader = source.reader();
    let reading = reader.try_read_verified(offsets, max_bytes, committed_only);
    let (batches, aborted, download) = reading.await?;
    let mut batches = batches::classify(batches, aborted)?;
    if batches.iter().any(|batch| batch.is_sparse) {
        let decoding = tokio::task::spawn_blocking(move || {
            batches.iter_mut().for_each(Batch::exclude_gaps);
            batches
        });
        batches = decoding.await.map_err(|_| ReadError::Interrupted)?;
    }
    Ok((batches, download))
}

/// `batches` are all that the log has from `acquired.cursor` on, up to the last of them.
fn acquire_batches(
    records: &mut DeliveryState,
    batches: Vec<Batch>,
    by: (Owner, i64),
    acquired: &mut AcquiredRecords,
    budget: &mut FetchBudget,
    settings: &ShareSettings,
) {
    for batch in batches {
        let size: usize = batch.slices.iter().map(Bytes::len).sum();
        if budget.records.has_acquired && size > budget.bytes {
            budget.bytes = 0;
        }
        if budget.is_spent() {
            return;
        }
        let mut ranges = Vec::new();
        for present in batch.present {
            records.skip(acquired.cursor..present.start);
            acquired.cursor = present.end;
            if !budget.is_spent() {
                ranges.extend(records.acquire(present, by, &mut budget.records, settings));
            }
        }
        records.skip(acquired.cursor..batch.offsets.end);
        acquired.cursor = batch.offsets.end;
        if !ranges.is_empty() {
            budget.bytes = budget.bytes.saturating_sub(size);
            acquired.batches.extend(batch.slices);
        }
        for range in ranges {
            match acquired.ranges.last_mut() {
                Some(last)
                    if (last.offsets.end, last.deliveries)
                        == (range.offsets.start, range.deliveries) =>
                {
                    last.offsets.end = range.offsets.end;
                }
                _ => acquired.ranges.push(range),
            }
        }
    }
}

fn count_acknowledged(acknowledgements: &[Acknowledgement]) {
    for (kind, event) in [
        (AcknowledgeType::Accept, ShareEvent::Accepted),
        (AcknowledgeType::Release, ShareEvent::Released),
        (AcknowledgeType::Reject, ShareEvent::Rejected),
    ] {
        let matching = acknowledgements.iter().filter(|a| a.kind == kind);
        metrics::share_records(
            event,
            matching.map(|a| a.offsets.end - a.offsets.start).sum(),
        );
    }
}
