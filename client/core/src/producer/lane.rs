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
use super::parts::{parts, renumbered};

/// Brokers remember the last five batches of a producer to recognise duplicates, no more.
pub(crate) const IN_FLIGHT_MAX: usize = 5;

/// The producer id and epoch under which records are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub id: i64,
    pub epoch: i16,
}

/// A batch that awaits a response or a retry.
#[derive(Debug)]
pub(crate) struct Flight {
    /// Unique among all batches in flight, including the parts of a split batch.
    pub id: u64,
    /// The ID of the accumulator's batch that the records came from.
    pub batch: u64,
    pub bytes: Bytes,
    pub deliveries: PendingDeliveries,
    pub permits: usize,
    pub born: Instant,
    pub sent: bool,
    /// An earlier batch with the same producer id was rejected.
    pub follows_gap: bool,
}

#[derive(Debug)]
pub(crate) struct Lane {
    flights: VecDeque<Flight>,
    identity: Option<Identity>,
    /// The producer id under which the partition has stored a batch.
    known_as: Option<i64>,
    /// The producer ID and epoch that a failed batch has made unusable for this partition.
    spent: Option<Identity>,
    next_sequence: i32,
    /// No batch in flight can be stored with its present sequence numbers.
    is_gap_confirmed: bool,
    not_before: Option<Instant>,
    failures: u32,
    pub last_error: String,
}

/// What to do with a batch, given the error code of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The batch is in the log, from this attempt or an earlier one.
    Stored,
    /// Send it again.
    Again,
    /// Send it again in smaller batches.
    TooLarge,
    /// Send it again with a new producer id.
    Renumber,
    /// It will never be in the log.
    Refused,
}

impl Lane {
    pub fn new() -> Lane {
        Lane {
            flights: VecDeque::new(),
            identity: None,
            known_as: None,
            spent: None,
            next_sequence: 0,
            is_gap_confirmed: false,
            not_before: None,
            failures: 0,
            last_error: String::from("the broker has not responded"),
        }
    }

    /// The accumulator ID of the oldest batch that has records in flight.
    pub fn oldest(&self) -> Option<u64> {
        self.flights.front().map(|flight| flight.batch)
    }

    /// Until the partition knows the producer's sequence, a retry could reorder two batches.
    fn in_flight_max(&self) -> usize {
        match self.identity {
            Some(Identity { id, .. }) if self.known_as == Some(id) => IN_FLIGHT_MAX,
            _ => 1,
        }
    }

    /// The end of the backoff after a failure, if it is still running.
    pub fn rests_until(&self, now: Instant) -> Option<Instant> {
        self.not_before.filter(|at| *at > now)
    }

    /// Whether a new batch may be sent.
    pub fn has_room(&self) -> bool {
        self.flights.len() < self.in_flight_max() && self.flights.iter().all(|flight| flight.sent)
    }

    /// Reserves sequence numbers for `count` records, and returns the first. Returns `None` if
    /// `current` is unusable for this partition, or while batches of an earlier producer ID or
    /// epoch are in flight.
    pub fn number(&mut self, current: Identity, count: usize) -> Option<i32> {
        if self.spent == Some(current) {
            return None;
        }
        if self.identity != Some(current) {
            if !self.flights.is_empty() {
                return None;
            }
            self.identity = Some(current);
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
    pub fn needs_other_than(&self, current: Identity) -> bool {
        self.spent == Some(current)
    }

    /// Adds a batch that is being sent.
    pub fn launch(&mut self, flight: Flight) {
        self.flights.push_back(flight);
    }

    /// Returns the first batch that awaits a retry and marks it as sent, unless a later batch still
    /// awaits a response.
    pub fn relaunch(&mut self, now: Instant) -> Option<&Flight> {
        if self.is_gap_confirmed || self.rests_until(now).is_some() {
            return None;
        }
        let first = self.flights.iter().position(|flight| !flight.sent)?;
        if first >= self.in_flight_max() || self.flights.range(first..).any(|flight| flight.sent) {
            return None;
        }
        let flight = self.flights.get_mut(first)?;
        flight.sent = true;
        Some(flight)
    }

    /// Decides what to do with a batch, given the error code of its response.
    pub fn judge(&self, id: u64, code: ErrorCode) -> Verdict {
        match code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => Verdict::Stored,
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                if self.flights.iter().any(|f| f.id == id && f.follows_gap) =>
            {
                Verdict::Renumber
            }
            // An earlier batch is missing, and awaits its retry.
            ErrorCode::OutOfOrderSequenceNumber if self.place_of(id) != Some(0) => Verdict::Again,
            ErrorCode::MessageTooLarge if self.holds_more_than(id, 1) => Verdict::TooLarge,
            code if code.is_retriable() => Verdict::Again,
            _ => Verdict::Refused,
        }
    }

    fn place_of(&self, id: u64) -> Option<usize> {
        self.flights.iter().position(|flight| flight.id == id)
    }

    pub fn holds_more_than(&self, id: u64, records: usize) -> bool {
        let flight = self.place_of(id).and_then(|at| self.flights.get(at));
        flight.is_some_and(|flight| flight.deliveries.len() > records)
    }

    /// Removes a batch that was stored.
    pub fn stored(&mut self, id: u64) -> Option<Flight> {
        let at = self.place_of(id)?;
        self.failures = 0;
        self.not_before = None;
        self.known_as = self.identity.map(|identity| identity.id);
        self.flights.remove(at)
    }

    /// Replaces a batch with parts that are sent in order. Before compression, each part has at
    /// most `bytes_max` and at most half of the batch. Their IDs start at `first`. Returns the
    /// number of parts and the size limit that was used.
    pub fn divide(
        &mut self,
        id: u64,
        first: u64,
        bytes_max: usize,
    ) -> Result<(usize, usize), Arc<str>> {
        let at = self.place_of(id).ok_or("the batch is gone")?;
        let whole = self.flights.get(at).ok_or("the batch is gone")?;
        let divided = parts(&whole.bytes, bytes_max).map_err(|error| error.to_string());
        let (parts, bytes_max) = divided?;
        let mut behind = self.flights.split_off(at);
        let whole = behind.pop_front().ok_or("the batch is gone")?;
        let (count, mut deliveries) = (parts.len(), whole.deliveries);
        for ((part, id), place) in parts.into_iter().zip(first..).zip(1..) {
            self.flights.push_back(Flight {
                id,
                batch: whole.batch,
                bytes: part.bytes,
                deliveries: deliveries.split_to(part.records),
                // The last part releases the buffer memory.
                permits: if place == count { whole.permits } else { 0 },
                born: whole.born,
                sent: false,
                follows_gap: whole.follows_gap,
            });
        }
        self.flights.append(&mut behind);
        Ok((count, bytes_max))
    }

    /// Marks a batch for a retry, and returns the number of consecutive failures.
    pub fn again(&mut self, id: u64, why: String) -> Option<u32> {
        let flight = self.flights.iter_mut().find(|flight| flight.id == id)?;
        flight.sent = false;
        self.last_error = why;
        self.failures = self.failures.saturating_add(1);
        Some(self.failures)
    }

    pub fn rest(&mut self, now: Instant, wait: Duration) {
        self.not_before = Some(now + wait);
    }

    /// Removes a rejected batch, and keeps the later ones.
    pub fn skip(&mut self, id: u64) -> Option<Flight> {
        let at = self.place_of(id)?;
        self.flights
            .range_mut(at..)
            .for_each(|flight| flight.follows_gap = true);
        self.spend();
        self.flights.remove(at)
    }

    /// Applies [`BatchAction::Renumber`].
    pub fn confirm_gap(&mut self, id: u64) {
        self.is_gap_confirmed |= self.place_of(id) == Some(0);
        if let Some(flight) = self.flights.iter_mut().find(|flight| flight.id == id) {
            flight.sent = false;
        }
    }

    /// The ID of the first batch, if all batches wait for [`renumber`](Self::renumber).
    pub fn awaiting_identity(&self) -> Option<u64> {
        let is_ready = self.is_gap_confirmed && self.flights.iter().all(|flight| !flight.sent);
        Some(self.flights.front().filter(|_| is_ready)?.id)
    }

    /// Numbers all batches from 0, with a producer ID that this partition has not seen.
    pub fn renumber(&mut self, fresh: Identity) -> Result<(), Arc<str>> {
        (self.identity, self.next_sequence, self.is_gap_confirmed) = (Some(fresh), 0, false);
        let mut flights = std::mem::take(&mut self.flights);
        let outcome = flights.iter_mut().try_for_each(|flight| {
            let first = self.advance(flight.deliveries.len());
            flight.follows_gap = false;
            renumbered(&flight.bytes, fresh.id, fresh.epoch, first)
                .map(|bytes| flight.bytes = bytes)
        });
        self.flights = flights;
        outcome.map_err(|error| error.to_string().into())
    }

    /// Removes a rejected batch and all later ones, whose sequence numbers now follow a gap.
    pub fn refused(&mut self, id: u64) -> Option<(Flight, Vec<Flight>)> {
        let at = self.place_of(id)?;
        let mut failed = self.flights.split_off(at);
        let first = failed.pop_front()?;
        self.is_gap_confirmed &= at > 0;
        self.spend();
        Some((first, failed.into()))
    }

    /// Removes all batches if the first was created at or before `oldest`. It may still be stored,
    /// and so may the later ones.
    pub fn expire(&mut self, oldest: Instant) -> Vec<Flight> {
        if self.oldest_born().is_none_or(|born| born > oldest) {
            return Vec::new();
        }
        self.spend();
        self.failures = 0;
        self.not_before = None;
        self.is_gap_confirmed = false;
        self.flights.drain(..).collect()
    }

    /// Returns all batches, whatever their state.
    pub fn into_flights(self) -> VecDeque<Flight> {
        self.flights
    }

    /// When the oldest batch was created.
    pub fn oldest_born(&self) -> Option<Instant> {
        self.flights.front().map(|flight| flight.born)
    }

    /// Whether the oldest batch awaits a retry.
    pub fn has_retry(&self) -> bool {
        self.flights.front().is_some_and(|flight| !flight.sent)
    }

    /// Stops using the producer ID and epoch, because a batch that will never be stored has used
    /// their sequence numbers.
    pub fn spend(&mut self) {
        if self.identity.is_some() {
            self.spent = self.identity.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, BatchHeader};

    const US: Identity = Identity { id: 7, epoch: 0 };

    fn flight(id: u64, records: usize) -> Flight {
        let mut deliveries = PendingDeliveries::default();
        (0..records).for_each(|_| drop(deliveries.push()));
        Flight {
            id,
            batch: id,
            bytes: Bytes::new(),
            deliveries,
            permits: 0,
            born: Instant::now(),
            sent: true,
            follows_gap: false,
        }
    }

    fn fly(lane: &mut Lane, id: u64) {
        lane.launch(flight(id, 0));
    }

    /// The state of a partition that already knows the producer.
    fn lane_with(flights: u64) -> Lane {
        let mut lane = Lane::new();
        lane.number(US, 0).unwrap();
        fly(&mut lane, u64::MAX);
        lane.stored(u64::MAX).unwrap();
        for id in 0..flights {
            lane.number(US, 10).unwrap();
            fly(&mut lane, id);
        }
        lane
    }

    fn relaunched(lane: &mut Lane) -> Option<u64> {
        lane.relaunch(Instant::now()).map(|flight| flight.id)
    }

    #[test]
    fn five_are_under_way_and_no_more() {
        let mut lane = lane_with(4);
        assert!(lane.has_room());
        fly(&mut lane, 4);
        assert!(!lane.has_room());
        assert_eq!(lane.number(US, 1), Some(40));
    }

    #[test]
    fn the_first_batch_goes_alone_until_the_partition_knows_the_producer() {
        let mut lane = Lane::new();
        assert!(lane.has_room());
        lane.number(US, 1).unwrap();
        fly(&mut lane, 0);
        assert!(!lane.has_room(), "the second one could come first");
        lane.again(0, "lost".into());
        assert_eq!(relaunched(&mut lane), Some(0));
        lane.stored(0).unwrap();
        fly(&mut lane, 1);
        assert!(lane.has_room());
        lane.refused(1).unwrap();
        lane.number(Identity { id: 8, epoch: 0 }, 1).unwrap();
        fly(&mut lane, 2);
        assert!(!lane.has_room(), "another producer id");
    }

    #[test]
    fn the_parts_of_a_batch_stay_in_its_place() {
        let mut lane = lane_with(1);
        let mut batch = BatchBuilder::new();
        for _ in 0..3 {
            batch.push(0, None, Some(b"one of three"), &[]).unwrap();
        }
        lane.launch(Flight {
            bytes: batch.build().unwrap(),
            permits: 7,
            ..flight(1, 3)
        });
        fly(&mut lane, 2);
        assert_eq!(lane.judge(1, ErrorCode::MessageTooLarge), Verdict::TooLarge);
        assert_eq!(lane.divide(1, 7, usize::MAX).unwrap().0, 3);
        assert_eq!(lane.judge(7, ErrorCode::MessageTooLarge), Verdict::Refused);
        lane.stored(0).unwrap();
        assert_eq!(lane.oldest(), Some(1), "whoever flushes waits for all");
        lane.again(2, "a gap".into());
        let order: Vec<u64> = std::iter::from_fn(|| relaunched(&mut lane)).collect();
        assert_eq!(order, [7, 8, 9, 2]);
        let parts = [7, 8, 9].map(|id| lane.stored(id).unwrap());
        let held = parts.map(|part| (part.deliveries.len(), part.permits));
        assert_eq!(held, [(1, 0), (1, 0), (1, 7)]);
    }

    #[test]
    fn numbers_go_on_at_zero_behind_the_largest() {
        let mut lane = lane_with(0);
        lane.number(US, i32::MAX as usize);
        assert_eq!(lane.number(US, 2), Some(i32::MAX));
        assert_eq!(lane.number(US, 1), Some(1));
    }

    #[test]
    fn repeats_wait_for_what_is_behind_and_keep_their_order() {
        let mut lane = lane_with(3);
        lane.again(0, "no leader".into());
        assert_eq!(relaunched(&mut lane), None, "1 and 2 are still under way");
        assert!(!lane.has_room(), "nothing new overtakes");
        assert_eq!(
            lane.judge(1, ErrorCode::OutOfOrderSequenceNumber),
            Verdict::Again
        );
        lane.again(1, String::new());
        lane.again(2, String::new());
        let order: Vec<u64> = std::iter::from_fn(|| relaunched(&mut lane)).collect();
        assert_eq!(order, [0, 1, 2]);
        assert!(lane.has_room());
    }

    #[test]
    fn a_refused_batch_takes_those_behind_it_along_and_the_identity() {
        let mut lane = lane_with(3);
        let (first, behind) = lane.refused(1).unwrap();
        assert_eq!((first.id, behind.len()), (1, 1));
        assert_eq!(lane.oldest(), Some(0), "the one before is unharmed");
        assert!(lane.needs_other_than(US));
        let fresh = Identity { id: 8, epoch: 0 };
        assert_eq!(
            lane.number(fresh, 1),
            None,
            "the old numbers are still on the wire"
        );
        lane.stored(0).unwrap();
        assert_eq!(lane.number(US, 1), None);
        assert_eq!(lane.number(fresh, 1), Some(0));
    }

    #[test]
    fn a_gap_at_the_front_is_nobodys_to_fill() {
        let lane = lane_with(2);
        assert_eq!(
            lane.judge(0, ErrorCode::OutOfOrderSequenceNumber),
            Verdict::Refused
        );
        assert_eq!(
            lane.judge(0, ErrorCode::DuplicateSequenceNumber),
            Verdict::Stored
        );
        assert_eq!(
            lane.judge(0, ErrorCode::NotLeaderOrFollower),
            Verdict::Again
        );
        assert_eq!(lane.judge(1, ErrorCode::MessageTooLarge), Verdict::Refused);
    }

    #[test]
    fn batches_expire_without_a_response() {
        let earlier = Instant::now() - Duration::from_secs(1);
        let mut lane = lane_with(2);
        let later = Instant::now();
        assert!(lane.expire(earlier).is_empty());
        assert_eq!(lane.expire(later).len(), 2);
        assert!(lane.needs_other_than(US));
    }

    #[test]
    fn a_lane_rests_after_a_failure() {
        let (mut lane, now) = (lane_with(1), Instant::now());
        assert_eq!(lane.again(0, String::new()), Some(1));
        lane.rest(now, Duration::from_secs(60));
        assert_eq!(relaunched(&mut lane), None);
        assert!(lane.rests_until(now).is_some());
    }

    #[test]
    fn batches_behind_a_gap_are_renumbered_only_when_none_can_be_stored() {
        let mut lane = lane_with(1);
        for id in [1, 2] {
            let mut batch = BatchBuilder::new().producer(US.id, 0, lane.number(US, 1).unwrap());
            batch.push(0, None, None, &[]).unwrap();
            lane.launch(Flight {
                bytes: batch.build().unwrap(),
                ..flight(id, 1)
            });
        }
        let resent = |lane: &mut Lane| {
            let header = BatchHeader::parse(&lane.relaunch(Instant::now())?.bytes).unwrap();
            Some((header.producer_id, header.base_sequence))
        };
        lane.skip(0).unwrap();
        lane.again(1, "the response was lost".into());
        lane.confirm_gap(2);
        assert_eq!(lane.awaiting_identity(), None, "1 may be stored");
        assert_eq!(resent(&mut lane), Some((US.id, 10)));
        assert_eq!(
            lane.judge(1, ErrorCode::OutOfOrderSequenceNumber),
            Verdict::Renumber
        );
        lane.confirm_gap(1);
        assert_eq!(
            (resent(&mut lane), lane.awaiting_identity()),
            (None, Some(1))
        );
        let fresh = Identity { id: 8, epoch: 0 };
        lane.renumber(fresh).unwrap();
        assert_eq!([resent(&mut lane), resent(&mut lane)], [Some((8, 0)), None]);
        lane.stored(1).unwrap();
        assert_eq!(
            (resent(&mut lane), lane.number(fresh, 1)),
            (Some((8, 1)), Some(2))
        );
    }
}
