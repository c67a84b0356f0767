//! One partition's batches in flight: their order, their sequence numbers, and which may be sent
//! next. Pure.
//!
//! - Batches are numbered and sent in order. A batch is retried only when no later one is still
//!   awaiting a response, and no new batch overtakes it.
//! - The first batch of a producer ID is sent alone, because a partition that does not know the ID
//!   accepts any sequence.
//! - A rejected batch leaves a gap in the sequence. The later batches get a new producer ID, but
//!   only after the broker has rejected the first of them for that gap, which proves that none is
//!   stored.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logd_proto::ErrorCode;
use tokio::time::Instant;

use super::delivery::PendingDeliveries;
use super::split::{renumbered, split_batch};

/// Brokers remember the last five batches of a producer to recognise duplicates, no more.
pub(crate) const IN_FLIGHT_MAX: usize = 5;

/// The producer id and epoch under which records are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdAndEpoch {
    pub id: i64,
    pub epoch: i16,
}

/// A batch that awaits a response or a retry.
#[derive(Debug)]
pub(crate) struct InFlightBatch {
    /// Unique among all batches in flight, including the parts of a split batch.
    pub id: u64,
    /// The ID of the accumulator's batch that the records came from.
    pub batch: u64,
    pub bytes: Bytes,
    pub deliveries: PendingDeliveries,
    pub permits: usize,
    pub created_at: Instant,
    pub sent: bool,
    /// An earlier batch with the same producer id was rejected.
    pub follows_gap: bool,
}

#[derive(Debug)]
pub(crate) struct InFlightBatches {
    batches: VecDeque<InFlightBatch>,
    producer: Option<ProducerIdAndEpoch>,
    /// The producer id under which the partition has stored a batch.
    confirmed_producer_id: Option<i64>,
    /// The producer ID and epoch that a failed batch has made unusable for this partition.
    invalidated: Option<ProducerIdAndEpoch>,
    next_sequence: i32,
    /// No batch in flight can be stored with its present sequence numbers.
    is_gap_confirmed: bool,
    not_before: Option<Instant>,
    failures: u32,
    pub last_error: String,
}

/// What to do with a batch, given the error code of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchAction {
    /// The batch is in the log, from this attempt or an earlier one.
    Complete,
    /// Send it again.
    Retry,
    /// Send it again in smaller batches.
    Split,
    /// Send it again with a new producer id.
    Renumber,
    /// It will never be in the log.
    Fail,
}

impl InFlightBatches {
    pub fn new() -> InFlightBatches {
        InFlightBatches {
            batches: VecDeque::new(),
            producer: None,
            confirmed_producer_id: None,
            invalidated: None,
            next_sequence: 0,
            is_gap_confirmed: false,
            not_before: None,
            failures: 0,
            last_error: String::from("the broker has not responded"),
        }
    }

    /// The accumulator ID of the oldest batch that has records in flight.
    pub fn oldest(&self) -> Option<u64> {
        self.batches.front().map(|in_flight| in_flight.batch)
    }

    /// Until the partition knows the producer's sequence, a retry could reorder two batches.
    fn in_flight_max(&self) -> usize {
        match self.producer {
            Some(ProducerIdAndEpoch { id, .. }) if self.confirmed_producer_id == Some(id) => {
                IN_FLIGHT_MAX
            }
            _ => 1,
        }
    }

    /// The end of the backoff after a failure, if it is still running.
    pub fn backoff_until(&self, now: Instant) -> Option<Instant> {
        self.not_before.filter(|at| *at > now)
    }

    /// Whether a new batch may be sent.
    pub fn has_capacity(&self) -> bool {
        self.batches.len() < self.in_flight_max()
            && self.batches.iter().all(|in_flight| in_flight.sent)
    }

    /// Reserves sequence numbers for `count` records, and returns the first. Returns `None` if
    /// `current` is unusable for this partition, or while batches of an earlier producer ID or
    /// epoch are in flight.
    pub fn reserve_sequence(&mut self, current: ProducerIdAndEpoch, count: usize) -> Option<i32> {
        if self.invalidated == Some(current) {
            return None;
        }
        if self.producer != Some(current) {
            if !self.batches.is_empty() {
                return None;
            }
            self.producer = Some(current);
            self.next_sequence = 0;
        }
        Some(self.advance(count))
    }

    fn advance(&mut self, count: usize) -> i32 {
        let first = self.next_sequence;
        // Sequence numbers wrap around to 0.
        let next = (i64::from(first) + count as i64) % (i64::from(i32::MAX) + 1);
        self.next_sequence = next as i32;
        first
    }

    /// Whether `current` is unusable for this partition.
    pub fn has_invalidated(&self, current: ProducerIdAndEpoch) -> bool {
        self.invalidated == Some(current)
    }

    /// Adds a batch that is being sent.
    pub fn push(&mut self, in_flight: InFlightBatch) {
        self.batches.push_back(in_flight);
    }

    /// Returns the first batch that awaits a retry and marks it as sent, unless a later batch still
    /// awaits a response.
    pub fn next_retry(&mut self, now: Instant) -> Option<&InFlightBatch> {
        if self.is_gap_confirmed || self.backoff_until(now).is_some() {
            return None;
        }
        let first = self.batches.iter().position(|in_flight| !in_flight.sent)?;
        if first >= self.in_flight_max()
            || self.batches.range(first..).any(|in_flight| in_flight.sent)
        {
            return None;
        }
        let in_flight = self.batches.get_mut(first)?;
        in_flight.sent = true;
        Some(in_flight)
    }

    /// Decides what to do with a batch, given the error code of its response.
    pub fn classify(&self, id: u64, code: ErrorCode) -> BatchAction {
        match code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => BatchAction::Complete,
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                if self.batches.iter().any(|f| f.id == id && f.follows_gap) =>
            {
                BatchAction::Renumber
            }
            // An earlier batch is missing, and awaits its retry.
            ErrorCode::OutOfOrderSequenceNumber if self.index_of(id) != Some(0) => {
                BatchAction::Retry
            }
            ErrorCode::MessageTooLarge if self.has_more_records_than(id, 1) => BatchAction::Split,
            code if code.is_retriable() => BatchAction::Retry,
            _ => BatchAction::Fail,
        }
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        self.batches.iter().position(|in_flight| in_flight.id == id)
    }

    pub fn has_more_records_than(&self, id: u64, records: usize) -> bool {
        let in_flight = self.index_of(id).and_then(|at| self.batches.get(at));
        in_flight.is_some_and(|in_flight| in_flight.deliveries.len() > records)
    }

    /// Removes a batch that was stored.
    pub fn stored(&mut self, id: u64) -> Option<InFlightBatch> {
        let at = self.index_of(id)?;
        self.failures = 0;
        self.not_before = None;
        self.confirmed_producer_id = self.producer.map(|producer| producer.id);
        self.batches.remove(at)
    }

    /// Replaces a batch with parts that are sent in order. Before compression, each part has at
    /// most `bytes_max` and at most half of the batch. Their IDs start at `first`. Returns the
    /// number of parts and the size limit that was used.
    pub fn split(
        &mut self,
        id: u64,
        first: u64,
        bytes_max: usize,
    ) -> Result<(usize, usize), Arc<str>> {
        let at = self.index_of(id).ok_or("the batch is gone")?;
        let whole = self.batches.get(at).ok_or("the batch is gone")?;
        let divided = split_batch(&whole.bytes, bytes_max).map_err(|error| error.to_string());
        let (parts, bytes_max) = divided?;
        let mut later = self.batches.split_off(at);
        let whole = later.pop_front().ok_or("the batch is gone")?;
        let (count, mut deliveries) = (parts.len(), whole.deliveries);
        for ((part, id), part_number) in parts.into_iter().zip(first..).zip(1..) {
            self.batches.push_back(InFlightBatch {
                id,
                batch: whole.batch,
                bytes: part.bytes,
                deliveries: deliveries.split_to(part.records),
                // The last part releases the buffer memory.
                permits: if part_number == count {
                    whole.permits
                } else {
                    0
                },
                created_at: whole.created_at,
                sent: false,
                follows_gap: whole.follows_gap,
            });
        }
        self.batches.append(&mut later);
        Ok((count, bytes_max))
    }

    /// Marks a batch for a retry, and returns the number of consecutive failures.
    pub fn mark_for_retry(&mut self, id: u64, why: String) -> Option<u32> {
        let in_flight = self
            .batches
            .iter_mut()
            .find(|in_flight| in_flight.id == id)?;
        in_flight.sent = false;
        self.last_error = why;
        self.failures = self.failures.saturating_add(1);
        Some(self.failures)
    }

    pub fn back_off(&mut self, now: Instant, wait: Duration) {
        self.not_before = Some(now + wait);
    }

    /// Removes a rejected batch, and keeps the later ones.
    pub fn remove_rejected(&mut self, id: u64) -> Option<InFlightBatch> {
        let at = self.index_of(id)?;
        self.batches
            .range_mut(at..)
            .for_each(|in_flight| in_flight.follows_gap = true);
        self.invalidate_producer_id();
        self.batches.remove(at)
    }

    /// Applies [`BatchAction::Renumber`].
    pub fn confirm_gap(&mut self, id: u64) {
        self.is_gap_confirmed |= self.index_of(id) == Some(0);
        if let Some(in_flight) = self.batches.iter_mut().find(|in_flight| in_flight.id == id) {
            in_flight.sent = false;
        }
    }

    /// The ID of the first batch, if all batches wait for [`renumber`](Self::renumber).
    pub fn awaiting_producer_id(&self) -> Option<u64> {
        let is_ready =
            self.is_gap_confirmed && self.batches.iter().all(|in_flight| !in_flight.sent);
        Some(self.batches.front().filter(|_| is_ready)?.id)
    }

    /// Numbers all batches from 0, with a producer ID that this partition has not seen.
    pub fn renumber(&mut self, fresh: ProducerIdAndEpoch) -> Result<(), Arc<str>> {
        (self.producer, self.next_sequence, self.is_gap_confirmed) = (Some(fresh), 0, false);
        let mut batches = std::mem::take(&mut self.batches);
        let outcome = batches.iter_mut().try_for_each(|in_flight| {
            let first = self.advance(in_flight.deliveries.len());
            in_flight.follows_gap = false;
            renumbered(&in_flight.bytes, fresh.id, fresh.epoch, first)
                .map(|bytes| in_flight.bytes = bytes)
        });
        self.batches = batches;
        outcome.map_err(|error| error.to_string().into())
    }

    /// Removes a rejected batch and all later ones, whose sequence numbers now follow a gap.
    pub fn remove_with_later(&mut self, id: u64) -> Option<(InFlightBatch, Vec<InFlightBatch>)> {
        let at = self.index_of(id)?;
        let mut failed = self.batches.split_off(at);
        let first = failed.pop_front()?;
        self.is_gap_confirmed &= at > 0;
        self.invalidate_producer_id();
        Some((first, failed.into()))
    }

    /// Removes all batches if the first was created at or before `oldest`. It may still be stored,
    /// and so may the later ones.
    pub fn expire(&mut self, oldest: Instant) -> Vec<InFlightBatch> {
        if self
            .oldest_created_at()
            .is_none_or(|created_at| created_at > oldest)
        {
            return Vec::new();
        }
        self.invalidate_producer_id();
        self.failures = 0;
        self.not_before = None;
        self.is_gap_confirmed = false;
        self.batches.drain(..).collect()
    }

    /// Returns all batches, whatever their state.
    pub fn into_batches(self) -> VecDeque<InFlightBatch> {
        self.batches
    }

    /// When the oldest batch was created.
    pub fn oldest_created_at(&self) -> Option<Instant> {
        self.batches.front().map(|in_flight| in_flight.created_at)
    }

    /// Whether the oldest batch awaits a retry.
    pub fn has_retry(&self) -> bool {
        self.batches
            .front()
            .is_some_and(|in_flight| !in_flight.sent)
    }

    /// Stops using the producer ID and epoch, because a batch that will never be stored has used
    /// their sequence numbers.
    pub fn invalidate_producer_id(&mut self) {
        if self.producer.is_some() {
            self.invalidated = self.producer.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, BatchHeader};

    const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: 7, epoch: 0 };

    fn in_flight_batch(id: u64, records: usize) -> InFlightBatch {
        let mut deliveries = PendingDeliveries::default();
        (0..records).for_each(|_| drop(deliveries.push()));
        InFlightBatch {
            id,
            batch: id,
            bytes: Bytes::new(),
            deliveries,
            permits: 0,
            created_at: Instant::now(),
            sent: true,
            follows_gap: false,
        }
    }

    fn send_batch(partition: &mut InFlightBatches, id: u64) {
        partition.push(in_flight_batch(id, 0));
    }

    /// The state of a partition that already knows the producer.
    fn with_batches(batches: u64) -> InFlightBatches {
        let mut partition = InFlightBatches::new();
        partition.reserve_sequence(PRODUCER, 0).unwrap();
        send_batch(&mut partition, u64::MAX);
        partition.stored(u64::MAX).unwrap();
        for id in 0..batches {
            partition.reserve_sequence(PRODUCER, 10).unwrap();
            send_batch(&mut partition, id);
        }
        partition
    }

    fn next_retry_id(partition: &mut InFlightBatches) -> Option<u64> {
        partition
            .next_retry(Instant::now())
            .map(|in_flight| in_flight.id)
    }

    #[test]
    fn at_most_five_batches_are_in_flight() {
        let mut partition = with_batches(4);
        assert!(partition.has_capacity());
        send_batch(&mut partition, 4);
        assert!(!partition.has_capacity());
        assert_eq!(partition.reserve_sequence(PRODUCER, 1), Some(40));
    }

    #[test]
    fn the_first_batch_goes_alone_until_the_partition_knows_the_producer() {
        let mut partition = InFlightBatches::new();
        assert!(partition.has_capacity());
        partition.reserve_sequence(PRODUCER, 1).unwrap();
        send_batch(&mut partition, 0);
        assert!(!partition.has_capacity(), "the second one could come first");
        partition.mark_for_retry(0, "lost".into());
        assert_eq!(next_retry_id(&mut partition), Some(0));
        partition.stored(0).unwrap();
        send_batch(&mut partition, 1);
        assert!(partition.has_capacity());
        partition.remove_with_later(1).unwrap();
        partition
            .reserve_sequence(ProducerIdAndEpoch { id: 8, epoch: 0 }, 1)
            .unwrap();
        send_batch(&mut partition, 2);
        assert!(!partition.has_capacity(), "another producer id");
    }

    #[test]
    fn the_parts_of_a_batch_stay_in_its_place() {
        let mut partition = with_batches(1);
        let mut batch = BatchBuilder::new();
        for _ in 0..3 {
            batch.push(0, None, Some(b"one of three"), &[]).unwrap();
        }
        partition.push(InFlightBatch {
            bytes: batch.build().unwrap(),
            permits: 7,
            ..in_flight_batch(1, 3)
        });
        send_batch(&mut partition, 2);
        assert_eq!(
            partition.classify(1, ErrorCode::MessageTooLarge),
            BatchAction::Split
        );
        assert_eq!(partition.split(1, 7, usize::MAX).unwrap().0, 3);
        assert_eq!(
            partition.classify(7, ErrorCode::MessageTooLarge),
            BatchAction::Fail
        );
        partition.stored(0).unwrap();
        assert_eq!(partition.oldest(), Some(1), "whoever flushes waits for all");
        partition.mark_for_retry(2, "a gap".into());
        let order: Vec<u64> = std::iter::from_fn(|| next_retry_id(&mut partition)).collect();
        assert_eq!(order, [7, 8, 9, 2]);
        let parts = [7, 8, 9].map(|id| partition.stored(id).unwrap());
        let held = parts.map(|part| (part.deliveries.len(), part.permits));
        assert_eq!(held, [(1, 0), (1, 0), (1, 7)]);
    }

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        let mut partition = with_batches(0);
        partition.reserve_sequence(PRODUCER, i32::MAX as usize);
        assert_eq!(partition.reserve_sequence(PRODUCER, 2), Some(i32::MAX));
        assert_eq!(partition.reserve_sequence(PRODUCER, 1), Some(1));
    }

    #[test]
    fn retries_wait_for_later_batches_and_keep_their_order() {
        let mut partition = with_batches(3);
        partition.mark_for_retry(0, "no leader".into());
        assert_eq!(
            next_retry_id(&mut partition),
            None,
            "1 and 2 are still under way"
        );
        assert!(!partition.has_capacity(), "nothing new overtakes");
        assert_eq!(
            partition.classify(1, ErrorCode::OutOfOrderSequenceNumber),
            BatchAction::Retry
        );
        partition.mark_for_retry(1, String::new());
        partition.mark_for_retry(2, String::new());
        let order: Vec<u64> = std::iter::from_fn(|| next_retry_id(&mut partition)).collect();
        assert_eq!(order, [0, 1, 2]);
        assert!(partition.has_capacity());
    }

    #[test]
    fn a_failed_batch_fails_later_ones_and_invalidates_the_producer_id() {
        let mut partition = with_batches(3);
        let (first, later) = partition.remove_with_later(1).unwrap();
        assert_eq!((first.id, later.len()), (1, 1));
        assert_eq!(partition.oldest(), Some(0), "the one before is unharmed");
        assert!(partition.has_invalidated(PRODUCER));
        let fresh = ProducerIdAndEpoch { id: 8, epoch: 0 };
        assert_eq!(
            partition.reserve_sequence(fresh, 1),
            None,
            "the old numbers are still on the wire"
        );
        partition.stored(0).unwrap();
        assert_eq!(partition.reserve_sequence(PRODUCER, 1), None);
        assert_eq!(partition.reserve_sequence(fresh, 1), Some(0));
    }

    #[test]
    fn a_gap_before_the_first_batch_is_fatal() {
        let partition = with_batches(2);
        assert_eq!(
            partition.classify(0, ErrorCode::OutOfOrderSequenceNumber),
            BatchAction::Fail
        );
        assert_eq!(
            partition.classify(0, ErrorCode::DuplicateSequenceNumber),
            BatchAction::Complete
        );
        assert_eq!(
            partition.classify(0, ErrorCode::NotLeaderOrFollower),
            BatchAction::Retry
        );
        assert_eq!(
            partition.classify(1, ErrorCode::MessageTooLarge),
            BatchAction::Fail
        );
    }

    #[test]
    fn batches_expire_without_a_response() {
        let earlier = Instant::now() - Duration::from_secs(1);
        let mut partition = with_batches(2);
        let later = Instant::now();
        assert!(partition.expire(earlier).is_empty());
        assert_eq!(partition.expire(later).len(), 2);
        assert!(partition.has_invalidated(PRODUCER));
    }

    #[test]
    fn a_partition_backs_off_after_a_failure() {
        let (mut partition, now) = (with_batches(1), Instant::now());
        assert_eq!(partition.mark_for_retry(0, String::new()), Some(1));
        partition.back_off(now, Duration::from_secs(60));
        assert_eq!(next_retry_id(&mut partition), None);
        assert!(partition.backoff_until(now).is_some());
    }

    #[test]
    fn batches_behind_a_gap_are_renumbered_only_when_none_can_be_stored() {
        let mut partition = with_batches(1);
        for id in [1, 2] {
            let mut batch = BatchBuilder::new().producer(
                PRODUCER.id,
                0,
                partition.reserve_sequence(PRODUCER, 1).unwrap(),
            );
            batch.push(0, None, None, &[]).unwrap();
            partition.push(InFlightBatch {
                bytes: batch.build().unwrap(),
                ..in_flight_batch(id, 1)
            });
        }
        let resent = |partition: &mut InFlightBatches| {
            let header = BatchHeader::parse(&partition.next_retry(Instant::now())?.bytes).unwrap();
            Some((header.producer_id, header.base_sequence))
        };
        partition.remove_rejected(0).unwrap();
        partition.mark_for_retry(1, "the response was lost".into());
        partition.confirm_gap(2);
        assert_eq!(partition.awaiting_producer_id(), None, "1 may be stored");
        assert_eq!(resent(&mut partition), Some((PRODUCER.id, 10)));
        assert_eq!(
            partition.classify(1, ErrorCode::OutOfOrderSequenceNumber),
            BatchAction::Renumber
        );
        partition.confirm_gap(1);
        assert_eq!(
            (resent(&mut partition), partition.awaiting_producer_id()),
            (None, Some(1))
        );
        let fresh = ProducerIdAndEpoch { id: 8, epoch: 0 };
        partition.renumber(fresh).unwrap();
        assert_eq!(
            [resent(&mut partition), resent(&mut partition)],
            [Some((8, 0)), None]
        );
        partition.stored(1).unwrap();
        assert_eq!(
            (resent(&mut partition), partition.reserve_sequence(fresh, 1)),
            (Some((8, 1)), Some(2))
        );
    }
}
