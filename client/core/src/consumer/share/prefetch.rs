//! Decides how many records each leader may lock, and holds them until the application takes them.
//!
//! A broker counts a delivery for every lock, also if the application never sees the record. So all leaders share one
//! window, which starts at a single record and grows only while the application keeps up. The time is an argument.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use logd_proto::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use logd_proto::{ErrorCode, Uuid, message};
use tokio::time::Instant;

use super::record::{Confirmation, ShareRecord};
use super::unpack::Unpacked;

/// How long a fetch waits for records if no other leader needs its part of the window.
pub(super) const IDLE_WAIT: Duration = Duration::from_millis(500);

/// The wait while leaders take turns, if all are empty and if one may have records.
const TURN_WAIT: Duration = Duration::from_millis(100);
const PROBE_WAIT: Duration = Duration::from_millis(1);

/// Locks are not renewed for an application that has taken no record for this long, like `max.poll.interval.ms`.
const RENEW_FOR: Duration = Duration::from_secs(300);

/// A lock is renewed after this fraction of its duration, so the application gets most of it.
const RENEWALS_PER_LOCK: u32 = 4;

/// What one fetch may ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FetchGrant {
    pub records: usize,
    pub max_wait: Duration,
}

#[derive(Debug)]
enum Renewal {
    Idle,
    Sent(Instant, Confirmation),
    /// The group may forbid renewals, so the lock can still be valid.
    Refused,
}

#[derive(Debug)]
struct BufferedRecord {
    broker: i32,
    record: ShareRecord,
    fetched_at: Instant,
    locked_at: Instant,
    lock_duration: Duration,
    renewal: Renewal,
}

impl BufferedRecord {
    fn renewal_interval(&self) -> Duration {
        self.lock_duration / RENEWALS_PER_LOCK
    }

    /// Applies the outcome of a renewal, and returns whether the lock still holds.
    fn check_lock(&mut self, now: Instant) -> bool {
        if let Renewal::Sent(at, confirmation) = &mut self.renewal {
            match confirmation.outcome() {
                Some(ErrorCode::None) => (self.locked_at, self.renewal) = (*at, Renewal::Idle),
                // An earlier renewal succeeded, so the group allows them.
                Some(ErrorCode::InvalidRecordState) if self.locked_at > self.fetched_at => {
                    self.record.session = None
                }
                Some(_) => self.renewal = Renewal::Refused,
                None => {}
            }
        }
        if now >= self.locked_at + self.lock_duration {
            // A release could hit a later delivery of this record to the same member.
            self.record.session = None;
        }
        self.record.is_locked()
    }
}

#[derive(Debug)]
pub(super) struct Prefetch {
    /// The number of brokers that lead assigned partitions.
    pub leaders: usize,
    /// Whether the application has found the buffer empty.
    pub has_demand: bool,
    /// How many more records the application will take.
    pub remaining: usize,
    max_records: usize,
    /// The limit for buffered and granted records together.
    window: usize,
    buffered: VecDeque<BufferedRecord>,
    /// The number of records granted to each broker's fetch in flight.
    granted: BTreeMap<i32, usize>,
    /// The brokers that wait for a grant, in order.
    waiting: VecDeque<i32>,
    empty_fetches: usize,
    polled_at: Instant,
    /// The renewal interval of the record that the latest poll returned.
    returned: Option<Duration>,
}

impl Prefetch {
    pub fn new(max_records: usize, limit: usize, now: Instant) -> Prefetch {
        Prefetch {
            leaders: 1,
            has_demand: false,
            remaining: limit,
            max_records,
            window: 1,
            buffered: VecDeque::new(),
            granted: BTreeMap::new(),
            waiting: VecDeque::new(),
            empty_fetches: 0,
            polled_at: now,
            returned: None,
        }
    }

    /// Gives a broker its part of the window, or queues it until it asks again or [withdraws](Self::withdraw).
    pub fn grant(&mut self, broker: i32) -> Option<FetchGrant> {
        let ahead = self.waiting.iter().take_while(|id| **id != broker).count();
        if ahead == self.waiting.len() {
            self.waiting.push_back(broker);
        }
        let window = self.window.min(self.remaining);
        let part = (window / self.leaders.max(1)).max(1);
        let taken = self.buffered.len() + self.granted.values().sum::<usize>() + ahead * part;
        let records = window.saturating_sub(taken).min(part);
        if !self.has_demand || records == 0 {
            return None;
        }
        self.waiting.remove(ahead);
        self.granted.insert(broker, records);
        let is_scarce = window < self.leaders || self.remaining < self.max_records;
        let max_wait = match is_scarce && self.leaders > 1 {
            true if self.empty_fetches < self.leaders => PROBE_WAIT,
            true => TURN_WAIT,
            false => IDLE_WAIT,
        };
        Some(FetchGrant { records, max_wait })
    }

    /// Gives up a broker's grant or its place in the queue. Returns whether it had either.
    pub fn withdraw(&mut self, broker: i32) -> bool {
        let was_waiting = self.waiting.contains(&broker);
        self.waiting.retain(|id| *id != broker);
        self.granted.remove(&broker).is_some() || was_waiting
    }

    pub fn on_fetched(
        &mut self,
        broker: i32,
        records: Vec<ShareRecord>,
        lock_duration: Duration,
        now: Instant,
    ) {
        let was_granted = self.granted.remove(&broker).is_some();
        if records.is_empty() {
            self.empty_fetches = self.empty_fetches.saturating_add(was_granted.into());
            return;
        }
        (self.has_demand, self.empty_fetches) = (false, 0);
        self.buffered
            .extend(records.into_iter().map(|record| BufferedRecord {
                broker,
                record,
                fetched_at: now,
                locked_at: now,
                lock_duration,
                renewal: Renewal::Idle,
            }));
    }

    /// Drops the records of a partition whose locks have ended with a change of its leader.
    pub fn forget(&mut self, broker: i32, partition: (Uuid, i32)) {
        for held in &mut self.buffered {
            if held.broker == broker && (held.record.topic_id, held.record.partition) == partition {
                held.record.session = None;
            }
        }
    }

    /// How many records at the front are in the same deferred batch.
    fn deferred_len(&self) -> usize {
        let batch = |held: &BufferedRecord| Some(held.record.deferred_batch.as_ref()?.as_ptr());
        let first = self.buffered.front().and_then(batch);
        let records = self.buffered.iter();
        records
            .take_while(|held| first.is_some() && batch(held) == first)
            .count()
    }

    /// The batch to decompress before the next record can be taken, and its topic.
    pub fn deferred(&self) -> Option<(PartitionData, Arc<str>)> {
        let first = &self.buffered.front()?.record;
        let records = first.deferred_batch.clone()?;
        let last = &self.buffered.get(self.deferred_len() - 1)?.record;
        let acquired = message!(AcquiredRecords {
            first_offset: first.offset,
            last_offset: last.offset
        });
        let data = message!(PartitionData {
            partition_index: first.partition,
            records,
            acquired_records: vec![acquired]
        });
        Some((data, first.topic.clone()))
    }

    /// Fills in the records of the [deferred](Self::deferred) batch. Nothing may be taken between the two calls.
    pub fn on_unpacked(&mut self, unpacked: &mut Unpacked, now: Instant) {
        let count = self.deferred_len();
        for held in self.buffered.iter_mut().take(count) {
            held.record.deferred_batch = None;
            if let Some(record) = unpacked.records.remove(&held.record.offset) {
                held.record.record = record;
            } else if held.check_lock(now) {
                drop(held.record.finish(unpacked.missing()));
            }
        }
    }

    /// Returns the next record that is still locked, unless it is deferred. Without any, fetching begins.
    pub fn take(&mut self, now: Instant) -> Option<ShareRecord> {
        if let Some(interval) = self.returned.take() {
            // Jobs that this application cannot start soon are left to other members.
            let work = now.duration_since(self.polled_at);
            let affordable = interval.as_micros() / work.as_micros().max(1);
            self.window = affordable.clamp(1, self.window as u128) as usize;
        }
        self.polled_at = now;
        let is_ready = |held: &mut BufferedRecord| {
            held.record.deferred_batch.is_none() || !held.check_lock(now)
        };
        while let Some(mut next) = self.buffered.pop_front_if(is_ready) {
            self.window = match now < next.fetched_at + next.renewal_interval() {
                true => (self.window + 1).min(self.max_records),
                false => (self.window / 2).max(1),
            };
            if next.check_lock(now) {
                self.remaining = self.remaining.saturating_sub(1);
                self.returned = Some(next.renewal_interval());
                return Some(next.record);
            }
        }
        self.has_demand = self.buffered.is_empty();
        None
    }

    /// Renews the locks that are due. Returns how soon to call it again, unless no lock needs that.
    pub fn renew(&mut self, now: Instant) -> Option<Duration> {
        let is_polled = now < self.polled_at + RENEW_FOR;
        let intervals = self.buffered.iter_mut().filter_map(|held| {
            let interval = held.check_lock(now).then(|| held.renewal_interval())?;
            if is_polled
                && matches!(held.renewal, Renewal::Idle)
                && now >= held.locked_at + interval
            {
                held.renewal = Renewal::Sent(now, held.record.renew());
            }
            Some(interval / 4)
        });
        intervals.min()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::consumer::share::record::{AcknowledgeType, Acknowledgement};

    const LOCK: Duration = Duration::from_secs(30);

    fn records(count: usize, session: &UnboundedSender<Acknowledgement>) -> Vec<ShareRecord> {
        let record = |offset| ShareRecord {
            record: crate::consumer::tests::record(offset),
            deferred_batch: None,
            topic_id: Uuid::default(),
            delivery_count: 1,
            session: Some(session.clone()),
        };
        (0..count as i64).map(record).collect()
    }

    proptest! {
        #[test]
        fn no_more_is_locked_than_the_application_will_take(
            max in 1..9usize, limit in 1..30usize, steps in vec((0..4i32, 0..9usize), 0..200)
        ) {
            let (now, (session, _open)) = (Instant::now(), unbounded_channel());
            let mut prefetch = Prefetch { leaders: 3, ..Prefetch::new(max, limit, now) };
            let (mut in_flight, mut locked, mut taken) = (BTreeMap::new(), 0, 0);
            // In the end only one leader has records, and it must get its turns.
            let drain = [(3, 0), (0, 0), (1, 0), (2, 9)].into_iter().cycle().take(1000);
            for (broker, available) in steps.into_iter().chain(drain) {
                if broker == 3 {
                    taken += usize::from(prefetch.take(now).is_some());
                } else if let Some(granted) = in_flight.remove(&broker) {
                    locked += available.min(granted);
                    prefetch.on_fetched(broker, records(available.min(granted), &session), LOCK, now);
                } else if let Some(grant) = prefetch.grant(broker) {
                    in_flight.insert(broker, grant.records);
                }
                prop_assert!(locked <= limit && locked - taken <= max.min(taken + 1));
            }
            prop_assert_eq!(taken, limit);
        }
    }

    #[test]
    fn a_buffered_record_is_returned_only_while_its_lock_holds() {
        for (code, waited, is_returned) in [
            (ErrorCode::None, LOCK * 5, true),
            (ErrorCode::None, RENEW_FOR + LOCK, false),
            (ErrorCode::InvalidRecordState, LOCK / 2, true),
            (ErrorCode::InvalidRecordState, LOCK, false),
        ] {
            let (start, (session, mut sent)) = (Instant::now(), unbounded_channel());
            let mut prefetch = Prefetch {
                window: 8,
                ..Prefetch::new(8, usize::MAX, start)
            };
            prefetch.on_fetched(1, records(1, &session), LOCK, start);
            for second in 0..waited.as_secs() {
                prefetch.renew(start + Duration::from_secs(second));
                if let Ok(renewal) = sent.try_recv() {
                    assert_eq!(renewal.kind, AcknowledgeType::Renew);
                    renewal.confirm.unwrap().send(code).unwrap();
                }
            }
            let record = prefetch.take(start + waited);
            assert_eq!(record.is_some(), is_returned, "{code:?} {waited:?}");
            assert!(sent.is_empty(), "an expired record is not released");
            assert_eq!(prefetch.window, 4, "a slow application locks less");
        }
    }

    #[test]
    fn a_slow_worker_locks_one_job_however_promptly_it_took_the_earlier_ones() {
        let (mut now, (session, _open)) = (Instant::now(), unbounded_channel());
        let mut prefetch = Prefetch::new(100, usize::MAX, now);
        for _ in 0..10 {
            assert!(prefetch.take(now).is_none());
            assert_eq!(prefetch.grant(1).unwrap().records, 1);
            prefetch.on_fetched(1, records(1, &session), LOCK, now);
            assert!(prefetch.take(now).is_some());
            now += LOCK;
        }
    }

    #[test]
    fn records_of_a_former_leader_are_not_returned() {
        let (now, (session, _open)) = (Instant::now(), unbounded_channel());
        let mut prefetch = Prefetch::new(100, usize::MAX, now);
        prefetch.on_fetched(1, records(3, &session), LOCK, now);
        prefetch.on_fetched(2, records(1, &session), LOCK, now);
        prefetch.forget(1, (Uuid::default(), 0));
        assert_eq!(std::iter::from_fn(|| prefetch.take(now)).count(), 1);
    }

    #[test]
    fn deferred_records_are_returned_only_once_they_are_unpacked() {
        let (now, (session, mut sent)) = (Instant::now(), unbounded_channel());
        let mut prefetch = Prefetch::new(100, usize::MAX, now);
        let mut fetched = records(3, &session);
        let batches = bytes::Bytes::from_static(b"ab");
        for (record, start) in fetched.iter_mut().zip([0, 0, 1]) {
            record.deferred_batch = Some(batches.slice(start..));
        }
        prefetch.on_fetched(1, fetched, LOCK, now);
        assert!(prefetch.take(now).is_none() && prefetch.grant(1).is_none());
        assert_eq!(
            prefetch.deferred().unwrap().0.acquired_records[0].last_offset,
            1
        );
        let mut unpacked = Unpacked::default();
        unpacked
            .records
            .insert(1, crate::consumer::tests::record(1));
        prefetch.on_unpacked(&mut unpacked, now);
        let compacted = sent.try_recv().unwrap();
        assert_eq!(
            (compacted.offset, compacted.kind),
            (0, AcknowledgeType::Gap)
        );
        assert_eq!(prefetch.take(now).unwrap().offset, 1);
        assert!(prefetch.take(now).is_none() && !prefetch.has_demand);
        assert!(prefetch.take(now + LOCK).is_none() && prefetch.has_demand);
    }
}
