//! Appending: check leadership and sequence, propose in order, answer when applied.
//!
//! Invariant: the queue's lock is held from the time a producer's sequence is judged until its
//! batch is proposed. So the order in the log is the order in which sequences were judged. The lock
//! is fair: callers append in the order they came. A fair lock is given to the next in line even if
//! nobody polls that future; so nobody waits for it in a future that its owner may stop polling
//! (see [`Waiting`]).

pub use super::append_error::AppendError;
use super::joining::{Answered, InTransaction, NotPart};
use super::line::Place;
use super::producers::{Flights, Sequence, Verdict};
use super::unnumbered::Origin;
use super::write_activity::{WaitingWrite, WriteStage};
use super::{Leadership, Partition};
use crate::metrics;
use crate::raft::{Pending, Proposal, ProposeError};
use bytes::Bytes;
use logd_proto::record_batch::BatchHeader;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// How long a batch may wait for earlier batches in flight, and an entry for its commit. After that
/// the outcome is unknown, and clients try again.
pub(super) const OUTCOME_DEADLINE: Duration = Duration::from_secs(30);

/// A batch that passed validation, with its header read once.
#[derive(Debug, Clone)]
pub struct ValidBatch {
    pub bytes: Bytes,
    pub header: BatchHeader,
}

impl ValidBatch {
    pub(super) fn records(&self) -> u32 {
        // Validation has checked that the last delta is the count less one, and not negative.
        self.header.last_offset_delta as u32 + 1
    }

    /// Who sent the batch. `connection` is the one by which it came, if a client sent it.
    pub(super) fn sender(&self, connection: Option<SocketAddr>) -> Sender {
        match (sequence_of(&self.header), connection) {
            (Some(sequence), _) => Sender::Numbered(sequence),
            (None, Some(connection)) => Sender::Unnumbered(Origin {
                connection,
                crc: self.header.crc,
                arrived: Instant::now(),
            }),
            (None, None) => Sender::Unknown,
        }
    }
}

/// The sequence numbers of an idempotent producer's batch.
pub(super) fn sequence_of(h: &BatchHeader) -> Option<Sequence> {
    let records = u32::try_from(h.last_offset_delta).ok()? + 1;
    (h.producer_id >= 0 && h.base_sequence >= 0).then(|| Sequence {
        transactional: h.attributes.is_transactional(),
        ..Sequence::new(h.producer_id, h.producer_epoch, h.base_sequence, records)
    })
}

/// A batch to append, and on what terms. Passed in a box, because each nested future would hold a copy.
struct Offered {
    batch: ValidBatch,
    sender: Sender,
    for_all: bool,
    /// Absent for what this broker itself writes: it need not be checked.
    transaction: Option<InTransaction>,
}

/// What tells that a batch comes after another one of the same sender.
#[derive(Debug, Clone, Copy)]
pub(super) enum Sender {
    Numbered(Sequence),
    Unnumbered(Origin),
    Unknown,
}

/// The client that sent a batch, and what it waits for.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    pub connection: SocketAddr,
    /// It waits for the replicas that `min.insync.replicas` asks for, not for a majority alone.
    pub waits_for_all: bool,
}

/// Where a batch is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: i64,
    pub log_start: i64,
    /// Set if the batch was already in the log: the timestamp of the copy there, to which the
    /// offset belongs too.
    pub duplicate_of: Option<i64>,
}

/// How long an append waits for a leader that is just taking over, before its client is sent to look for one.
const TAKEOVER_PATIENCE: Duration = Duration::from_millis(500);

/// The longest wait for a leader that was not heard for a moment.
const UNHEARD_PATIENCE: Duration = Duration::from_secs(1);

/// How often a leader that was not heard for a moment looks whether it is heard again.
const LISTEN_EVERY: Duration = Duration::from_millis(10);

/// Serialises judging and proposing.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) flights: Flights,
}

/// A batch on its way. Dropping it does not take the batch back.
pub struct Appending(State);

enum State {
    Ready(Option<Result<Appended, AppendError>>),
    Flying {
        partition: Arc<Partition>,
        sender: Sender,
        pending: Pending,
        aborted: WaitingWrite,
    },
    Waiting(Waiting),
}

/// A batch that waits for earlier ones in flight, on a task of its own. Its owner may be a
/// connection that is handing over its next request and polls nothing else. If that request waited
/// for the queue, and it was this batch's turn to have the queue, neither would ever move.
struct Waiting(JoinHandle<Result<Appended, AppendError>>);

impl Drop for Waiting {
    fn drop(&mut self) {
        // Nobody waits for the answer any more. A batch that is proposed already may still be
        // committed.
        self.0.abort();
    }
}

impl std::fmt::Debug for Appending {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Appending")
    }
}

impl Future for Appending {
    type Output = Result<Appended, AppendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            State::Ready(result) => Poll::Ready(result.take().unwrap_or(Err(AppendError::Unknown))),
            // The task only fails when the broker stops.
            State::Waiting(waiting) => Pin::new(&mut waiting.0)
                .poll(cx)
                .map(|ended| ended.unwrap_or(Err(AppendError::Unknown))),
            State::Flying {
                partition,
                sender,
                pending,
                aborted,
            } => {
                let outcome = match Pin::new(pending).poll(cx) {
                    Poll::Ready(outcome) => outcome,
                    Poll::Pending => {
                        ready!(Pin::new(aborted).poll(cx));
                        Err(ProposeError::Unknown)
                    }
                };
                Poll::Ready(match outcome {
                    Ok(outcome) => Ok(partition.appended(outcome.base_offset, None)),
                    Err(error) => {
                        let error = partition.append_failed(error);
                        partition.note_refusal(*sender, &error);
                        partition.lines.wake();
                        Err(error)
                    }
                })
            }
        }
    }
}

impl Partition {
    /// Queues a batch. Calls made in order append in order; the answer comes from [`Appending`].
    ///
    /// # Errors
    /// What is known before the proposal: leadership, room, and the producer's sequence.
    pub fn append(
        self: &Arc<Self>,
        batch: ValidBatch,
    ) -> impl Future<Output = Result<Appending, AppendError>> {
        let sender = batch.sender(None);
        self.queue_batch(Box::new(Offered {
            batch,
            sender,
            for_all: false,
            transaction: None,
        }))
    }

    /// The same for a client. Its batches keep their order when some are refused, even without
    /// sequence numbers.
    ///
    /// # Errors
    /// As [`Partition::append`], and too few replicas that keep up, if the client waits for them.
    pub fn append_from(
        self: &Arc<Self>,
        batch: ValidBatch,
        client: Client,
        transaction: Option<InTransaction>,
    ) -> impl Future<Output = Result<Appending, AppendError>> {
        let sender = batch.sender(Some(client.connection));
        self.queue_batch(Box::new(Offered {
            batch,
            sender,
            for_all: client.waits_for_all,
            transaction,
        }))
    }

    async fn queue_batch(
        self: &Arc<Self>,
        offered: Box<Offered>,
    ) -> Result<Appending, AppendError> {
        let sender = offered.sender;
        let queued = tokio::select! {
            biased;
            queued = self.try_queue_batch(offered) => queued,
            // Proposing is the last step, so a batch that is given up here was not proposed.
            () = self.writes_aborted() => Err(not_leader(self.leadership())),
        };
        queued.inspect_err(|error| self.note_refusal(sender, error))
    }

    /// Refuses every write to a partition that is alone after a failover, once its topic has withdrawn the permission.
    pub(super) fn check_copies(&self) -> Result<(), AppendError> {
        match self.single_copy_forbidden.load(Ordering::Acquire) && self.is_alone() {
            true => Err(AppendError::SingleCopyForbidden),
            false => Ok(()),
        }
    }

    /// Refuses user data on a full disk, and holds it back while the disk is saturated.
    pub(super) async fn check_capacity(&self) -> Result<(), AppendError> {
        if !self.disk.space().accepting || self.group.lacks_room() {
            return Err(AppendError::DiskFull);
        }
        self.relieved().await
    }

    /// Notes a refused batch that its client will send again: what the client sent after it must
    /// not be taken first.
    pub(super) fn note_refusal(&self, sender: Sender, error: &AppendError) {
        if !error.sends_back() {
            return;
        }
        let now = Instant::now();
        match sender {
            Sender::Numbered(sequence) => self.sent_back.note(&sequence, now),
            Sender::Unnumbered(origin) => self.unnumbered.note(&origin, now),
            Sender::Unknown => {}
        }
    }

    /// Waits while more data is staged than the disk keeps up with. The caller's connection reads
    /// no requests meanwhile, which slows its client down.
    async fn relieved(&self) -> Result<(), AppendError> {
        if !self.disk.is_saturated() {
            return Ok(());
        }
        let (tell, told) = tokio::sync::oneshot::channel();
        self.disk.when_relieved(Box::new(move || {
            // Whoever waited may have given up.
            let _ = tell.send(());
        }));
        // A dropped sender means that the disk is gone; the proposal will say so.
        match tokio::time::timeout(OUTCOME_DEADLINE, told).await {
            Ok(_) => Ok(()),
            Err(_) => Err(AppendError::Overloaded),
        }
    }

    async fn try_queue_batch(
        self: &Arc<Self>,
        offered: Box<Offered>,
    ) -> Result<Appending, AppendError> {
        self.check_capacity().await?;
        // `try_lock` overtakes no waiter, and does not make a wide request yield halfway.
        let mut queue = match self.queue.clone().try_lock_owned() {
            Ok(queue) => queue,
            Err(_) => self.queue.clone().lock_owned().await,
        };
        let leadership = self.lead().await?;
        self.check_copies()?;
        if offered.for_all {
            self.check_in_sync()?;
        }
        self.propose_in_order(&mut queue, leadership, offered).await
    }

    /// Proposes the batch, unless its sender's earlier batches make it a duplicate, a gap or too early.
    async fn propose_in_order(
        self: &Arc<Self>,
        queue: &mut Queue,
        leadership: Leadership,
        offered: Box<Offered>,
    ) -> Result<Appending, AppendError> {
        let sequence = match offered.sender {
            Sender::Numbered(sequence) => sequence,
            Sender::Unnumbered(origin) if self.unnumbered.is_behind(&origin) => {
                return Err(AppendError::Behind {
                    producer_id: -1,
                    missing: -1,
                });
            }
            Sender::Unnumbered(_) | Sender::Unknown => {
                let pending = self.propose(offered.batch, leadership).await?;
                return Ok(self.flying(pending, offered.sender));
            }
        };
        let verdict = if self.lines.has(sequence.producer_id) {
            Verdict::Wait
        } else {
            let transaction = offered.transaction.as_ref();
            match self.judge(queue, leadership, &sequence) {
                Verdict::Append => {
                    self.admit(&queue.flights, leadership, &sequence, transaction, None)
                }
                verdict => verdict,
            }
        };
        match verdict {
            Verdict::Append => {
                self.take_off(queue, leadership, offered.batch, sequence)
                    .await
            }
            Verdict::Wait | Verdict::Ask => {
                // The client may give this batch up while it waits. The note then keeps the next
                // ones from being taken first.
                self.sent_back.note(&sequence, Instant::now());
                let place = self.lines.join(sequence.producer_id);
                let waiting = tokio::spawn(self.clone().after_flights(offered, sequence, place));
                Ok(Appending(State::Waiting(Waiting(waiting))))
            }
            verdict => self.settle(verdict, &sequence),
        }
    }

    /// The leadership to append under. Waits a moment if this replica was just elected, or was not
    /// heard for a moment: otherwise clients would look for another leader, and their batches could
    /// change their order.
    pub(super) async fn lead(&self) -> Result<Leadership, AppendError> {
        let leadership = self.leadership();
        if self.is_heard() {
            return Ok(leadership);
        }
        // However these waits end, the leadership is checked again below.
        drop(tokio::time::timeout(TAKEOVER_PATIENCE, self.taken_over()).await);
        drop(tokio::time::timeout(UNHEARD_PATIENCE, self.heard_again()).await);
        let leadership = self.leadership();
        if self.is_heard() {
            Ok(leadership)
        } else {
            Err(not_leader(leadership))
        }
    }

    /// Waits while this replica is expected to lead, but does not serve yet.
    async fn taken_over(&self) {
        let mut changes = self.leadership_changes();
        loop {
            changes.mark_unchanged();
            let role = self.group.role();
            let is_next = role.expected == Some(self.replica);
            if role.serving || !is_next || changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits while this replica believes that it leads, and a majority has heard it lately, but not
    /// a moment ago. That ends for all partitions at once, so a client's connection waits for it
    /// only once.
    async fn heard_again(&self) {
        while self.leadership().serving && !self.is_heard() && self.can_lead() {
            tokio::time::sleep(LISTEN_EVERY).await;
        }
    }

    pub(super) fn judge(
        &self,
        queue: &mut Queue,
        leadership: Leadership,
        sequence: &Sequence,
    ) -> Verdict {
        let verdict = self.group.with_owner(|replica| {
            queue
                .flights
                .judge(leadership.epoch as u64, replica.producers(), sequence)
        });
        let now = Instant::now();
        // Their connection may be handing over this very batch, and look at its answers only then.
        for refused in queue.flights.take_refused() {
            self.sent_back.note(&refused, now);
        }
        let end = self.progress.high_watermark();
        let verdict = self.takeover_grace.weigh(verdict, sequence, end, now);
        self.sent_back.weigh(verdict, sequence, now)
    }

    /// Proposes the batch, and only then counts it as in flight. So a caller that gives up before
    /// that leaves nothing in flight that never lands, and that the producer's later batches would
    /// wait for.
    async fn take_off(
        self: &Arc<Self>,
        queue: &mut Queue,
        leadership: Leadership,
        batch: ValidBatch,
        sequence: Sequence,
    ) -> Result<Appending, AppendError> {
        let pending = self.propose(batch, leadership).await?;
        queue.flights.took_off(sequence, pending.refusal());
        self.sent_back.taken(&sequence);
        Ok(self.flying(pending, Sender::Numbered(sequence)))
    }

    /// Proposes the batch in the term in which its sequence was checked. In a later term, the batch before it may be lost.
    pub(super) async fn propose(
        &self,
        batch: ValidBatch,
        leadership: Leadership,
    ) -> Result<Pending, AppendError> {
        let records = batch.records();
        let proposal = Proposal::data(batch.bytes, records, batch.header.max_timestamp);
        let proposed = self.group.propose_in_term(proposal, leadership.term).await;
        proposed.map_err(|e| self.append_failed(e))
    }

    fn flying(self: &Arc<Self>, pending: Pending, sender: Sender) -> Appending {
        Appending(State::Flying {
            partition: self.clone(),
            sender,
            pending,
            aborted: self.activity.waiting_write(WriteStage::Proposed),
        })
    }

    /// Waits in the producer's line, proposes the batch, and waits for its commit.
    async fn after_flights(
        self: Arc<Self>,
        offered: Box<Offered>,
        sequence: Sequence,
        place: Place,
    ) -> Result<Appended, AppendError> {
        let deadline = Instant::now() + OUTCOME_DEADLINE;
        let flying = timeout_at(deadline, self.turn(offered, sequence, &place)).await;
        // The batch is proposed, or never will be: the next in line may look.
        drop(place);
        let flying = flying.unwrap_or(Err(AppendError::Overloaded))?;
        let landed = timeout_at(deadline, flying).await;
        landed.unwrap_or(Err(AppendError::Unknown))
    }

    /// Judges again whenever something was committed, until the flights before the batch have landed and
    /// it is the producer's first in line. The first batch of a transaction keeps that place while its coordinator is asked.
    async fn turn(
        self: &Arc<Self>,
        offered: Box<Offered>,
        sequence: Sequence,
        place: &Place,
    ) -> Result<Appending, AppendError> {
        let transaction = offered.transaction.as_ref();
        let mut answered: Option<Answered> = None;
        loop {
            let moved = place.moved();
            if place.is_first() {
                let mut queue = self.queue.lock().await;
                let leadership = self.leadership();
                if !leadership.serving || !self.can_lead() {
                    return Err(not_leader(leadership));
                }
                let verdict = match self.judge(&mut queue, leadership, &sequence) {
                    Verdict::Append => {
                        self.admit(&queue.flights, leadership, &sequence, transaction, answered)
                    }
                    verdict => verdict,
                };
                match (verdict, transaction) {
                    (Verdict::Append, _) => {
                        let batch = offered.batch;
                        return self.take_off(&mut queue, leadership, batch, sequence).await;
                    }
                    (Verdict::Ask, Some(transaction)) => {
                        drop(queue);
                        answered = Some(transaction.answer(leadership.term).await?);
                        continue;
                    }
                    (Verdict::Wait, _) => {}
                    (verdict, _) => return self.settle(verdict, &sequence),
                }
            }
            moved.await;
        }
    }

    /// The answer to a batch that need not be proposed.
    fn settle(&self, verdict: Verdict, sequence: &Sequence) -> Result<Appending, AppendError> {
        match verdict {
            Verdict::Duplicate(mark) => {
                self.sent_back.taken(sequence);
                let there = self.appended(mark.base_offset, Some(mark.timestamp));
                Ok(Appending(State::Ready(Some(Ok(there)))))
            }
            Verdict::OutOfOrder { expected } => {
                metrics::sequence_refused(sequence.is_before(expected));
                Err(AppendError::OutOfOrderSequence {
                    producer_id: sequence.producer_id,
                    found: sequence.first,
                    expected,
                })
            }
            Verdict::Behind { missing } => Err(AppendError::Behind {
                producer_id: sequence.producer_id,
                missing,
            }),
            Verdict::Fenced { current } => Err(AppendError::InvalidProducerEpoch {
                producer_id: sequence.producer_id,
                found: sequence.epoch,
                current,
            }),
            Verdict::Over => Err(NotPart::NotAdded.into()),
            Verdict::Outside => Err(AppendError::OutsideTransaction {
                producer_id: sequence.producer_id,
            }),
            // The callers handle Append, Wait and Ask themselves, and `weigh` has replaced Midway.
            Verdict::Append | Verdict::Midway | Verdict::Wait | Verdict::Ask => {
                Err(AppendError::Unknown)
            }
        }
    }

    fn appended(&self, base_offset: i64, duplicate_of: Option<i64>) -> Appended {
        Appended {
            base_offset,
            log_start: self.progress.log_start(),
            duplicate_of,
        }
    }

    pub(super) fn append_failed(&self, error: ProposeError) -> AppendError {
        match error {
            ProposeError::NotLeader { .. } => not_leader(self.leadership()),
            ProposeError::LeaseExpired => AppendError::Overloaded,
            ProposeError::Unknown | ProposeError::ChangeRefused(_) => AppendError::Unknown,
            ProposeError::Stopped(why) => AppendError::Stopped(why),
        }
    }
}

pub(super) fn not_leader(leadership: Leadership) -> AppendError {
    AppendError::NotLeader {
        leader: leadership.leader,
        epoch: leadership.epoch,
    }
}
