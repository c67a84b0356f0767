//! One assigned partition, shared by the background task, the application's stream and its messages.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use logd_proto::Uuid;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until};

use super::window::{AckWindow, DeliveredRecord};
use crate::consumer::options::PartitionKey;
use crate::record::ConsumedRecord;
use crate::retry::RetryPolicy;
use crate::telemetry;

/// A partition is not fetched while its queue holds records of this many fetches. That leaves memory for the others.
const QUEUED_FETCHES_MAX: usize = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ownership {
    #[default]
    Assigned,
    /// Delivers nothing more, but acknowledgements still count.
    Revoking,
    Released,
    Lost,
}

#[derive(Debug, Default)]
pub(super) struct QueueState {
    pub window: AckWindow,
    pub ownership: Ownership,
    /// The topic that the window's offsets belong to.
    pub topic_id: Option<Uuid>,
    /// Nothing is delivered before the group has an offset for the partition. Without one, the next owner could start
    /// at the end and skip unfinished records.
    pub has_committed_offset: bool,
    pub is_fetch_paused: bool,
    redeliver_at: Option<Instant>,
    waker: Option<Waker>,
}

impl QueueState {
    /// Also frees the queued records, because the application may keep the stream or a message.
    pub fn release(&mut self, ownership: Ownership) {
        self.ownership = ownership;
        self.window.clear();
    }

    pub fn is_backlogged(&self) -> bool {
        self.window.queued_fetches() >= QUEUED_FETCHES_MAX
    }
}

#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub key: PartitionKey,
    pub max_pending: usize,
    retry: RetryPolicy,
    /// Tells the background task that it can resume or release the partition.
    progress: Arc<Notify>,
    state: Mutex<QueueState>,
}

impl PartitionQueue {
    pub fn new(
        key: PartitionKey,
        max_pending: usize,
        retry: RetryPolicy,
        progress: Arc<Notify>,
    ) -> PartitionQueue {
        PartitionQueue {
            key,
            max_pending,
            retry,
            progress,
            state: Mutex::default(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state and wakes the stream.
    pub fn update<T>(&self, change: impl FnOnce(&mut QueueState) -> T) -> T {
        let mut state = self.state();
        let (result, waker) = (change(&mut state), state.waker.take());
        drop(state);
        waker.inspect(|waker| waker.wake_by_ref());
        result
    }

    fn finish(&self, delivered: &DeliveredRecord, is_acknowledged: bool) {
        let mut state = self.state();
        let was_full = state.window.is_full(self.max_pending);
        if is_acknowledged {
            state.window.acknowledge(delivered.sequence);
        } else {
            state.window.requeue(delivered.clone());
            state.redeliver_at = Some(Instant::now() + self.retry.backoff(delivered.attempt));
        }
        if state.ownership == Ownership::Revoking && state.window.in_flight() == 0 {
            self.progress.notify_one();
        }
        let waker = state.waker.take_if(|_| was_full || !is_acknowledged);
        drop(state);
        waker.inspect(|waker| waker.wake_by_ref());
    }
}

/// A record that must be acknowledged. Dereferences to its [`ConsumedRecord`].
///
/// A message that is dropped without [`ack`](Message::ack), for example by a panic or an early return, is delivered
/// again. Its partition first waits for the backoff of the client's [`RetryPolicy`].
#[derive(Debug)]
#[must_use = "a message that is not acknowledged is delivered again"]
pub struct Message {
    delivered: DeliveredRecord,
    queue: Arc<PartitionQueue>,
    is_acknowledged: bool,
}

impl Message {
    /// Marks the record as processed. Its offset is committed once all earlier records of its partition are, too.
    pub fn ack(mut self) {
        self.is_acknowledged = true;
    }

    /// Counts the deliveries of this record since its partition was assigned, from 1. Use it to give up on a record,
    /// for example by sending it to a dead-letter topic and acknowledging it.
    pub fn attempt(&self) -> u32 {
        self.delivered.attempt
    }

    /// Whether this member has given up the partition. The next owner then gets the record again, and an
    /// acknowledgement has no effect.
    pub fn is_stale(&self) -> bool {
        matches!(
            self.queue.state().ownership,
            Ownership::Released | Ownership::Lost
        )
    }
}

impl Deref for Message {
    type Target = ConsumedRecord;

    fn deref(&self) -> &ConsumedRecord {
        &self.delivered.record
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        self.queue.finish(&self.delivered, self.is_acknowledged);
    }
}

/// The messages of one partition, in order. Ends when the partition is revoked or lost, or the consumer closes.
///
/// To pause the partition, stop polling: the others continue. Dropping the stream pauses it until it is reassigned.
#[derive(Debug)]
#[must_use = "the partition is consumed only while its stream is polled"]
pub struct PartitionStream {
    pub(super) queue: Arc<PartitionQueue>,
    backoff: Option<Pin<Box<Sleep>>>,
}

impl PartitionStream {
    pub(super) fn new(queue: Arc<PartitionQueue>) -> PartitionStream {
        PartitionStream {
            queue,
            backoff: None,
        }
    }

    /// Returns the topic.
    pub fn topic(&self) -> &str {
        &self.queue.key.0
    }

    /// Returns the partition index.
    pub fn partition(&self) -> i32 {
        self.queue.key.1
    }

    /// Whether the membership was lost. If the stream has ended and this is `false`, the partition is being revoked,
    /// and messages that are acknowledged within the drain timeout are still committed.
    pub fn is_lost(&self) -> bool {
        self.queue.state().ownership == Ownership::Lost
    }
}

impl Stream for PartitionStream {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Message>> {
        // A stream that is always ready must still let its task yield.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let PartitionStream { queue, backoff } = &mut *self;
        let mut state = queue.state();
        if state.ownership != Ownership::Assigned {
            return Poll::Ready(None);
        }
        if let Some(at) = state.redeliver_at.take() {
            // Later failures do not extend the wait, or a steady trickle of them would stop the partition.
            backoff.get_or_insert_with(|| Box::pin(sleep_until(at)));
        }
        backoff.take_if(|timer| timer.as_mut().poll(context).is_ready());
        let may_deliver = backoff.is_none() && state.has_committed_offset;
        let Some(delivered) = may_deliver
            .then(|| state.window.take(queue.max_pending))
            .flatten()
        else {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        if state.is_fetch_paused && !state.is_backlogged() {
            queue.progress.notify_one();
        }
        drop(state);
        if delivered.attempt > 1 {
            telemetry::redelivered(&queue.key.0);
        }
        budget.made_progress();
        Poll::Ready(Some(Message {
            delivered,
            queue: Arc::clone(queue),
            is_acknowledged: false,
        }))
    }
}
