//! The task that owns the shard of one replica: it loads on election, serves, and unloads.
//!
//! Messages are handled in the order they were sent. Writes that queue up behind the in-flight
//! append share the next one.

use super::error::CoordinatorError;
use super::load::{LoadError, load};
use super::log::{AppendError, Lease, ReadError, StateLog};
use super::shard::{LogPosition, MessageOf, Shard, ShardFactory, Write, WriteError};
use super::spec::{RefusalPolicy, ServiceSpec};
use super::write_queue::pop_batch;
use crate::partition::Clock;
use futures_util::future::{BoxFuture, OptionFuture};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The messages handled in a row before writes are flushed.
const BURST: usize = 256;

/// Requests wait this long for a load, which spares most clients their retry back-off.
const LOAD_GRACE: Duration = Duration::from_millis(200);

/// The pauses before another load: without a lease, after a failed read, after a corrupt record.
const LEASE_RETRY: Duration = Duration::from_millis(200);
const READ_RETRY: Duration = Duration::from_secs(1);
const CORRUPTION_RETRY: Duration = Duration::from_secs(30);

/// A replica that fails sends no notification, so waits for the end of a leadership also poll.
const LEADERSHIP_POLL: Duration = Duration::from_secs(1);

/// Requests wait this long for an append. Then their outcome is unknown.
const APPEND_TIMEOUT: Duration = Duration::from_secs(35);

/// The leader epoch of the shard that got a message, or why no shard did. The worker sets it
/// before the message's responder can be used or dropped.
pub(super) type Receipt = Arc<OnceLock<Result<i32, CoordinatorError>>>;

pub(super) struct Envelope<M> {
    pub message: M,
    pub receipt: Receipt,
}

impl<M> Envelope<M> {
    fn open(self, delivery: Result<i32, CoordinatorError>) -> M {
        self.receipt.get_or_init(|| delivery);
        self.message
    }
}

/// The service or the replica is gone, and the worker ends.
struct MailboxClosed;

pub(super) struct Worker<F: ShardFactory> {
    pub spec: ServiceSpec,
    pub partition: i32,
    pub log: Arc<dyn StateLog>,
    /// For record timestamps.
    pub clock: Clock,
    pub factory: F,
    pub mailbox: mpsc::Receiver<Envelope<MessageOf<F>>>,
}

impl<F: ShardFactory> Worker<F> {
    pub(super) async fn run(mut self) {
        let mut changes = self.log.leadership_changes();
        loop {
            changes.mark_unchanged();
            let outcome = match self.log.leader_epoch() {
                Some(epoch) => {
                    let log = self.log.clone();
                    self.lead(Lease { log, epoch }).await
                }
                None => {
                    let elected = changed(&mut changes);
                    self.reject_until(CoordinatorError::NotCoordinator, elected)
                        .await
                }
            };
            if let Err(MailboxClosed) = outcome {
                return;
            }
        }
    }

    /// Loads a shard and serves it, or waits until the next attempt is due.
    async fn lead(&mut self, lease: Lease) -> Result<(), MailboxClosed> {
        let (topic, partition) = (self.spec.topic, self.partition);
        let loading = load(&lease, self.factory.create(), self.spec.on_corrupt_record);
        let mut loading = Box::pin(while_leading(&lease, loading));
        let loaded = match timeout(LOAD_GRACE, &mut loading).await {
            Ok(loaded) => loaded,
            Err(_) => {
                self.reject_until(CoordinatorError::Loading, loading)
                    .await?
            }
        };
        let (error, pause) = match loaded {
            None => return Ok(()),
            Some(Ok(shard)) => return self.serve(&lease, shard).await,
            // Another broker may lead by now, so clients must look for it.
            Some(Err(LoadError::Read(ReadError::NotLeader))) => {
                (CoordinatorError::NotCoordinator, LEASE_RETRY)
            }
            Some(Err(why @ LoadError::Corrupt { .. })) => {
                tracing::error!(topic, partition, %why, "a coordinator refuses to load its log");
                (CoordinatorError::CorruptLog, CORRUPTION_RETRY)
            }
            Some(Err(why)) => {
                tracing::warn!(topic, partition, %why, "a coordinator's log could not be read");
                (CoordinatorError::Loading, READ_RETRY)
            }
        };
        self.reject_until(error, while_leading(&lease, sleep(pause)))
            .await
            .map(drop)
    }

    async fn serve(&mut self, lease: &Lease, mut shard: F::Shard) -> Result<(), MailboxClosed> {
        self.factory.activate(&mut shard, lease.epoch);
        let mut active = ActiveShard {
            worker: self,
            lease,
            shard,
            queue: VecDeque::new(),
            in_flight: None,
            unflushed_messages: 0,
            tasks: JoinSet::new(),
        };
        let why = active.run().await?;
        let unresolved = active.in_flight.take().map(|append| append.outcome);
        drop(active);
        tracing::debug!(topic = self.spec.topic, partition = self.partition, %why, "shard unloaded");
        // A timed-out append must not reach the log behind a new load in the same epoch.
        let resolved = while_leading(lease, OptionFuture::from(unresolved));
        self.reject_until(CoordinatorError::NotCoordinator, resolved)
            .await
            .map(drop)
    }

    async fn reject_until<T>(
        &mut self,
        error: CoordinatorError,
        until: impl Future<Output = T>,
    ) -> Result<T, MailboxClosed> {
        let mut until = std::pin::pin!(until);
        loop {
            tokio::select! {
                biased;
                done = &mut until => return Ok(done),
                envelope = self.mailbox.recv() => self.reject(envelope.ok_or(MailboxClosed)?, error),
            }
        }
    }

    fn reject(&mut self, envelope: Envelope<MessageOf<F>>, error: CoordinatorError) {
        self.factory.on_rejected(envelope.open(Err(error)));
    }
}

async fn changed(changes: &mut watch::Receiver<()>) {
    if changes.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Runs `work`, unless the leadership ends first.
async fn while_leading<T>(lease: &Lease, work: impl Future<Output = T>) -> Option<T> {
    let mut changes = lease.log.leadership_changes();
    let ended = async {
        while !lease.has_ended() {
            drop(timeout(LEADERSHIP_POLL, changed(&mut changes)).await);
        }
    };
    tokio::select! {
        biased;
        () = ended => None,
        done = work => Some(done),
    }
}

type TokenOf<F> = <<F as ShardFactory>::Shard as Shard>::Token;

struct InFlightAppend<'a, T> {
    tokens: Vec<(T, i64)>,
    outcome: BoxFuture<'a, Result<i64, AppendError>>,
    deadline: Instant,
}

#[derive(Debug, thiserror::Error)]
enum UnloadReason {
    #[error("leadership ended")]
    LeadershipEnded,
    #[error("the outcome of an append is unknown")]
    UnknownOutcome,
    #[error("a background task failed: {0}")]
    TaskFailed(tokio::task::JoinError),
}

/// A loaded shard while it serves.
struct ActiveShard<'w, 'l, F: ShardFactory> {
    worker: &'w mut Worker<F>,
    lease: &'l Lease,
    shard: F::Shard,
    queue: VecDeque<Write<TokenOf<F>>>,
    in_flight: Option<InFlightAppend<'l, TokenOf<F>>>,
    /// The messages handled since the shard's writes were last taken.
    unflushed_messages: usize,
    tasks: JoinSet<MessageOf<F>>,
}

impl<F: ShardFactory> ActiveShard<'_, '_, F> {
    async fn run(&mut self) -> Result<UnloadReason, MailboxClosed> {
        let mut changes = self.lease.log.leadership_changes();
        while !self.lease.has_ended() {
            // Checked on every round, so that a steady stream of messages cannot starve timeouts.
            // Timers pause with the mailbox, which may hold the heartbeats that they wait for.
            if self.has_capacity() && self.shard.until_deadline() <= 0 {
                self.shard.on_deadline();
            }
            self.flush();
            for task in self.worker.factory.take_tasks(&mut self.shard, self.lease) {
                self.tasks.spawn(task);
            }
            // One more, as the shard's milliseconds and the timer's need not be aligned.
            let idle_ms = self.shard.until_deadline().max(0).unsigned_abs() + 1;
            let has_capacity = self.has_capacity();
            let append = self.in_flight.as_mut();
            let append = append.map(|append| timeout_at(append.deadline, &mut append.outcome));
            tokio::select! {
                biased;
                () = changed(&mut changes) => {}
                Some(outcome) = OptionFuture::from(append) => {
                    let outcome = outcome.map_err(|_| UnloadReason::UnknownOutcome);
                    if let Err(why) = outcome.and_then(|outcome| self.complete_append(outcome)) {
                        return Ok(why);
                    }
                }
                Some(finished) = self.tasks.join_next() => match finished {
                    Ok(message) => self.shard.handle(message),
                    Err(error) => return Ok(UnloadReason::TaskFailed(error)),
                },
                envelope = self.worker.mailbox.recv(), if has_capacity => {
                    self.handle_burst(envelope.ok_or(MailboxClosed)?);
                }
                () = sleep(Duration::from_millis(idle_ms)), if has_capacity => {}
            }
        }
        Ok(UnloadReason::LeadershipEnded)
    }

    fn has_capacity(&self) -> bool {
        self.queue.len() + self.unflushed_messages < self.worker.spec.backlog_max
    }

    fn handle_burst(&mut self, first: Envelope<MessageOf<F>>) {
        if self.lease.has_ended() {
            return self.worker.reject(first, CoordinatorError::NotCoordinator);
        }
        self.handle(first);
        for _ in 1..BURST {
            if !self.has_capacity() {
                break;
            }
            let Ok(next) = self.worker.mailbox.try_recv() else {
                break;
            };
            self.handle(next);
        }
    }

    fn handle(&mut self, envelope: Envelope<MessageOf<F>>) {
        self.unflushed_messages += 1;
        self.shard.handle(envelope.open(Ok(self.lease.epoch)));
    }

    /// Starts the next append if none is in flight. Writes are taken no earlier, so that the shard
    /// can merge changes to one key.
    fn flush(&mut self) {
        let Lease { log, epoch } = self.lease;
        while self.in_flight.is_none() {
            self.queue.extend(self.shard.take_writes());
            self.unflushed_messages = 0;
            let now = (self.worker.clock)();
            let Some(batch) = pop_batch(&mut self.queue, now, log.batch_bytes_max()) else {
                return;
            };
            match batch.bytes {
                Ok(bytes) => {
                    self.in_flight = Some(InFlightAppend {
                        tokens: batch.tokens,
                        outcome: log.append(*epoch, bytes, batch.class),
                        deadline: Instant::now() + APPEND_TIMEOUT,
                    });
                }
                Err(why) => {
                    tracing::warn!(%why, "a coordinator's batch could not be built");
                    self.fail_writes(batch.tokens, WriteError::TooLarge);
                }
            }
        }
    }

    fn complete_append(&mut self, outcome: Result<i64, AppendError>) -> Result<(), UnloadReason> {
        let tokens = self.in_flight.take().map(|append| append.tokens);
        let tokens = tokens.unwrap_or_default();
        match outcome {
            Ok(base_offset) => {
                for (token, delta) in tokens {
                    let position = LogPosition {
                        offset: base_offset + delta,
                        leader_epoch: self.lease.epoch,
                    };
                    self.shard.on_written(token, Ok(position));
                }
            }
            Err(AppendError::Refused) => self.fail_writes(tokens, WriteError::Unavailable),
            Err(AppendError::NotLeader) => return Err(UnloadReason::LeadershipEnded),
            Err(AppendError::Unknown) => return Err(UnloadReason::UnknownOutcome),
        }
        Ok(())
    }

    fn fail_writes(&mut self, tokens: Vec<(TokenOf<F>, i64)>, error: WriteError) {
        let dependent = match self.worker.spec.on_refused_write {
            RefusalPolicy::FailBatch => Vec::new(),
            RefusalPolicy::FailAllPending => self
                .queue
                .drain(..)
                .chain(self.shard.take_writes())
                .collect(),
        };
        for (token, _) in tokens {
            self.shard.on_written(token, Err(error));
        }
        for write in dependent {
            self.shard
                .on_written(write.token, Err(WriteError::Unavailable));
        }
    }
}
