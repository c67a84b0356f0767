//! Decides whether a batch or a transaction marker may be proposed now.
//!
//! - A success means that the batch and its predecessors are stored, unless the partition may have forgotten the producer,
//!   or has refused its first batch for good.
//! - A producer's batches are checked in the order of their arrival. One that overtook a deferred batch would look like a
//!   gap, and clients treat a gap that they did not cause as fatal.
//! - A transaction's first batch needs the coordinator's verification, which holds for that transaction and term only.
//! - A marker follows its producer's in-flight batches, and that producer's next batch waits for the marker's outcome.

use super::entry::BatchMetadata;
use super::gaps::{GapDecision, RetryBehavior, SequenceGaps};
use super::in_flight::InFlightBatches;
use super::marker::{MarkerDecision, MarkerRequest};
use super::non_idempotent::{BatchOrigin, NonIdempotentOrder};
use super::state::{BatchSequence, ProducerStates, SequenceMatch};
use super::transaction_tracker::{ANY_TRANSACTION, TransactionTracker};
use super::transactions::TransactionStates;
use crate::partition::append_error::{AppendError, VerificationError};
use crate::raft::{DiskId, ProposalStatus, Role};
use logd_proto::record_batch::Marker;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use tokio::time::Instant;

/// The replicated state of a partition at one applied index.
#[derive(Clone, Copy)]
pub struct CommittedState<'a> {
    pub producers: &'a ProducerStates,
    pub transactions: &'a TransactionStates,
    /// From the metadata: any other producer's history may be lost without a record.
    pub tracked_ids: &'a dyn Fn() -> Range<i64>,
}

impl CommittedState<'_> {
    fn may_have_forgotten(&self, producer_id: i64) -> bool {
        self.producers.forgotten.contains(producer_id)
            || !(self.tracked_ids)().contains(&producer_id)
    }

    /// The epoch of a producer that has an open transaction.
    fn transaction_epoch(&self, producer_id: i64) -> Option<i16> {
        let is_open = self.transactions.has_open(producer_id);
        self.producers.epoch_of(producer_id).filter(|_| is_open)
    }
}

/// What orders a batch after the earlier ones of its sender.
#[derive(Debug, Clone, Copy)]
pub enum BatchSource {
    Idempotent(BatchSequence),
    NonIdempotent(BatchOrigin),
    /// The broker's own batch, without sequence numbers.
    Internal,
}

/// The coordinator's confirmation that the partition belongs to a transaction.
#[derive(Debug, Clone, Copy)]
pub struct VerifiedTransaction {
    /// The term in which the leader asked.
    pub term: u64,
    pub number: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct VerificationState {
    /// The producer has a new epoch in each transaction (KIP-890), so the first sequence is 0.
    pub bumps_epoch: bool,
    pub verified: Option<VerifiedTransaction>,
}

/// A deferred batch's position in its producer's wait queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitTicket {
    producer_id: i64,
    arrival: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct SequenceRequest {
    pub sequence: BatchSequence,
    pub retry_behavior: RetryBehavior,
    /// `None` for the broker's own batches, which need no verification.
    pub verification: Option<VerificationState>,
    /// `None` until the batch is deferred.
    pub ticket: Option<WaitTicket>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SequenceCheck {
    /// Propose the batch, and call [`ProducerSequencer::on_proposed`] before the next check.
    Append,
    Duplicate(BatchMetadata),
    /// Check again after a commit or, if `verify` is set, with the coordinator's verification. The producer's later batches
    /// are deferred too, until the ticket is [released](ProducerSequencer::release).
    Defer {
        ticket: WaitTicket,
        verify: bool,
    },
    Reject(AppendError),
    /// Respond with this retriable error, but not before the given time.
    RejectAt(Instant, AppendError),
    /// A duplicate if an earlier term's log has the same batch. Otherwise respond with this error.
    SearchLog(AppendError),
}

#[derive(Debug)]
pub enum MarkerCheck {
    Append(Marker),
    /// The transaction is not open in this partition.
    NotNeeded,
    /// The producer has batches in flight.
    Defer,
    Reject(AppendError),
}

#[derive(Debug, Default)]
pub struct ProducerSequencer {
    in_flight: InFlightBatches,
    deferred: BTreeSet<WaitTicket>,
    arrivals: u64,
    gaps: SequenceGaps,
    non_idempotent: NonIdempotentOrder,
    transactions: TransactionTracker,
    /// The producers whose marker is being written.
    pending_markers: HashSet<i64>,
}

impl ProducerSequencer {
    /// Checks an idempotent producer's batch, for the leader that serves in `term`.
    pub fn check(
        &mut self,
        request: &SequenceRequest,
        term: u64,
        committed: CommittedState<'_>,
        now: Instant,
    ) -> SequenceCheck {
        let batch = &request.sequence;
        let producer_id = batch.producer_id;
        if self.first_deferred(producer_id) != request.ticket {
            return self.defer(request, false, now);
        }
        let found = self.in_flight.check(term, committed.producers, batch);
        // Their connection may poll them, and so call `on_rejected`, only after this batch is queued.
        for lost in self.in_flight.take_lost() {
            self.gaps.on_failed(&lost, now);
        }
        match found {
            SequenceMatch::Next => {
                self.gaps.on_expected(producer_id);
                self.check_admission(request, term, committed, now)
            }
            SequenceMatch::UnknownProducer if self.may_resume(request, committed) => {
                let is_tracked = (committed.tracked_ids)().contains(&producer_id);
                let behavior = request.retry_behavior;
                match self
                    .gaps
                    .check_forgotten(batch, behavior, is_tracked, term, now)
                {
                    GapDecision::RetryAt(at) => retry_in_order(batch, 0, at, now),
                    GapDecision::Confirmed => self.check_admission(request, term, committed, now),
                }
            }
            SequenceMatch::UnknownProducer => self.reject_gap(batch, 0, term, now),
            SequenceMatch::Ahead { expected } => self.reject_gap(batch, expected, term, now),
            SequenceMatch::Behind { expected } => {
                SequenceCheck::SearchLog(out_of_order(batch, expected))
            }
            SequenceMatch::Undecided => self.defer(request, false, now),
            SequenceMatch::Duplicate(original) => {
                self.gaps.on_accepted(batch);
                SequenceCheck::Duplicate(original)
            }
            SequenceMatch::Fenced { current } => {
                SequenceCheck::Reject(AppendError::InvalidProducerEpoch {
                    producer_id,
                    found: batch.epoch,
                    current,
                })
            }
        }
    }

    /// Whether an unknown producer may begin above sequence 0.
    fn may_resume(&self, request: &SequenceRequest, committed: CommittedState<'_>) -> bool {
        let batch = &request.sequence;
        // With a new epoch in each transaction, no producer continues one that the partition has forgotten.
        let bumps_epoch = request.verification.is_some_and(|v| v.bumps_epoch);
        !bumps_epoch
            && (committed.may_have_forgotten(batch.producer_id)
                || self.gaps.is_invalid(batch, 0)
                || request.retry_behavior == RetryBehavior::KeepsEpoch)
    }

    fn reject_gap(
        &mut self,
        batch: &BatchSequence,
        expected: i32,
        term: u64,
        now: Instant,
    ) -> SequenceCheck {
        match self.gaps.check(batch, expected, term, now) {
            GapDecision::RetryAt(at) => retry_in_order(batch, expected, at, now),
            GapDecision::Confirmed => SequenceCheck::Reject(out_of_order(batch, expected)),
        }
    }

    /// Checks a batch whose sequence is correct against the limit of producers, and against its producer's transaction.
    fn check_admission(
        &mut self,
        request: &SequenceRequest,
        term: u64,
        committed: CommittedState<'_>,
        now: Instant,
    ) -> SequenceCheck {
        let batch = &request.sequence;
        let producer_id = batch.producer_id;
        if !committed
            .producers
            .admits(producer_id, committed.transactions)
        {
            return SequenceCheck::Reject(AppendError::TooManyProducers);
        }
        if !batch.transactional && !committed.transactions.has_had_transactions() {
            return SequenceCheck::Append;
        }
        self.transactions.set_term(term);
        if self.pending_markers.contains(&producer_id) {
            return self.defer(request, false, now);
        }
        let open_epoch = self.in_flight.transaction_epoch(producer_id);
        let open_epoch = open_epoch.or(committed.transaction_epoch(producer_id));
        if !batch.transactional && open_epoch.is_some() {
            return SequenceCheck::Reject(AppendError::OutsideTransaction { producer_id });
        }
        let begins_transaction = batch.transactional && open_epoch != Some(batch.epoch);
        let Some(verification) = request.verification.filter(|_| begins_transaction) else {
            return SequenceCheck::Append;
        };
        if verification.bumps_epoch && batch.first != 0 {
            return SequenceCheck::Reject(out_of_order(batch, 0));
        }
        match verification
            .verified
            .filter(|verified| verified.term == term)
        {
            None => self.defer(request, true, now),
            Some(verified) if self.transactions.has_ended(producer_id, verified.number) => {
                SequenceCheck::Reject(VerificationError::NotAdded.into())
            }
            Some(verified) => {
                self.transactions.began(producer_id, verified.number);
                SequenceCheck::Append
            }
        }
    }

    pub fn check_non_idempotent(&mut self, batch: &BatchOrigin) -> SequenceCheck {
        match self.non_idempotent.overtakes(batch) {
            true => SequenceCheck::Reject(AppendError::RetryInOrder {
                producer_id: -1,
                missing: -1,
            }),
            false => SequenceCheck::Append,
        }
    }

    fn defer(&mut self, request: &SequenceRequest, verify: bool, now: Instant) -> SequenceCheck {
        let ticket = request.ticket.unwrap_or_else(|| {
            self.gaps.on_deferred(&request.sequence, now);
            self.arrivals += 1;
            WaitTicket {
                producer_id: request.sequence.producer_id,
                arrival: self.arrivals,
            }
        });
        self.deferred.insert(ticket);
        SequenceCheck::Defer { ticket, verify }
    }

    fn first_deferred(&self, producer_id: i64) -> Option<WaitTicket> {
        let start = WaitTicket {
            producer_id,
            arrival: 0,
        };
        let first = self.deferred.range(start..).next().copied();
        first.filter(|ticket| ticket.producer_id == producer_id)
    }

    /// Whether no earlier batch of the ticket's producer is deferred.
    pub fn is_first(&self, ticket: WaitTicket) -> bool {
        self.first_deferred(ticket.producer_id) == Some(ticket)
    }

    /// A deferred batch was proposed, or never will be.
    pub fn release(&mut self, ticket: WaitTicket) {
        self.deferred.remove(&ticket);
    }

    /// Returns whether a possibly forgotten producer resumes with this batch.
    pub fn on_proposed(&mut self, batch: BatchSequence, status: ProposalStatus) -> bool {
        self.in_flight.insert(batch, status);
        self.gaps.on_accepted(&batch)
    }

    /// A batch failed with a retriable error: those that its producer has sent since must not overtake the retry.
    /// Not for an idempotent batch that [`Self::check`] rejected for its sequence.
    pub fn on_rejected(&mut self, source: BatchSource, now: Instant) {
        match source {
            BatchSource::Idempotent(batch) => self.gaps.on_failed(&batch, now),
            BatchSource::NonIdempotent(batch) => self.non_idempotent.on_rejected(&batch, now),
            BatchSource::Internal => {}
        }
    }

    /// As [`Self::on_rejected`], for a batch that nothing more is known of.
    pub fn on_unrecorded(&mut self, at: Instant) {
        self.gaps.on_unrecorded(at);
    }

    /// The partition is new, and has replicas on other brokers.
    pub fn on_created(&mut self, now: Instant) {
        self.gaps.on_created(now);
    }

    /// A batch failed its validation with an error that is not retriable.
    pub fn on_invalid(&mut self, batch: &BatchSequence) {
        self.gaps.on_invalid(batch);
    }

    pub fn on_role_change(&mut self, replica: DiskId, role: Role, now: Instant) {
        self.gaps.on_role_change(replica, role, now);
    }

    /// Defers the producer's batches until [`Self::finish_marker`]. False if another of its markers is being written.
    pub fn begin_marker(&mut self, producer_id: i64) -> bool {
        self.pending_markers.insert(producer_id)
    }

    pub fn finish_marker(&mut self, producer_id: i64) {
        self.pending_markers.remove(&producer_id);
    }

    pub fn check_marker(
        &mut self,
        request: &MarkerRequest,
        term: u64,
        committed: CommittedState<'_>,
        now: Instant,
    ) -> MarkerCheck {
        let (producer_id, number) = (request.producer_id, request.transaction_number);
        let in_flight = self
            .in_flight
            .latest(term, committed.producers, producer_id);
        if in_flight.is_some() {
            return MarkerCheck::Defer;
        }
        self.transactions.set_term(term);
        let open_epoch = committed.transaction_epoch(producer_id);
        let transaction = committed.transactions.of(producer_id);
        match request.decide(open_epoch, transaction, &self.transactions) {
            MarkerDecision::Write => {
                self.transactions.ended(producer_id, number, now);
                MarkerCheck::Append(Marker {
                    commits: request.commits,
                    coordinator_epoch: match number {
                        // An operator may give any epoch, and a high one would fence the real coordinator.
                        ANY_TRANSACTION => transaction.coordinator_epoch.max(0),
                        _ => request.coordinator_epoch,
                    },
                })
            }
            MarkerDecision::NotOpen => {
                // Rejects a batch of this transaction that is still being verified.
                if open_epoch.is_none() && number != ANY_TRANSACTION {
                    self.transactions.ended(producer_id, number, now);
                }
                MarkerCheck::NotNeeded
            }
            MarkerDecision::ProducerFenced { current } => {
                MarkerCheck::Reject(AppendError::InvalidProducerEpoch {
                    producer_id,
                    found: request.epoch,
                    current,
                })
            }
            MarkerDecision::CoordinatorFenced { current } => {
                MarkerCheck::Reject(AppendError::OutdatedCoordinator {
                    found: request.coordinator_epoch,
                    current,
                })
            }
        }
    }
}

fn retry_in_order(batch: &BatchSequence, missing: i32, at: Instant, now: Instant) -> SequenceCheck {
    let error = AppendError::RetryInOrder {
        producer_id: batch.producer_id,
        missing,
    };
    match at > now {
        true => SequenceCheck::RejectAt(at, error),
        false => SequenceCheck::Reject(error),
    }
}

fn out_of_order(batch: &BatchSequence, expected: i32) -> AppendError {
    AppendError::OutOfOrderSequence {
        producer_id: batch.producer_id,
        found: batch.first,
        expected,
    }
}
