//! Which records of one partition a share group has not finished, and who has locked them.
//!
//! Only unfinished offsets are stored, as ranges. An offset below `end` that is in no range was accepted or archived, or never
//! had a record. So one slow record occupies one lock, and does not hold back the records behind it.

use crate::error::ShareError;
use crate::format::{FailureCause, Snapshot, StoredRange};
use logd_base::config::start::ShareSettings;
use logd_base::metrics::DiscardedRecords;
use logd_coordinator::Millis;
use logd_proto::ErrorCode;
use std::collections::BTreeMap;
use std::ops::Range;

/// Identifies one session's use of a partition.
pub type Owner = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub kind: AcknowledgeType,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: Range<i64>,
    /// Includes this delivery.
    pub deliveries: i16,
}

/// Records that wait for their dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRange {
    pub offsets: Range<i64>,
    pub deliveries: i16,
    pub cause: FailureCause,
}

/// What one fetch may still acquire, in all of its partitions.
#[derive(Clone, Copy, Debug)]
pub struct RecordBudget {
    pub records: i64,
    /// Otherwise the last batch is acquired whole.
    pub is_exact: bool,
    pub has_acquired: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordState {
    Available,
    Acquired { owner: Owner, deadline: Millis },
    Failed(FailureCause),
}

/// Consecutive offsets in one state. The first is its key in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordRange {
    end: i64,
    deliveries: i16,
    state: RecordState,
}

impl RecordRange {
    fn with(self, state: RecordState) -> Option<Self> {
        Some(Self { state, ..self })
    }

    fn is_held_by(&self, holder: Owner) -> bool {
        matches!(self.state, RecordState::Acquired { owner, .. } if owner == holder)
    }

    fn failed(self, cause: FailureCause, settings: &ShareSettings) -> Option<Self> {
        let has_dead_letters = settings.dead_letter_topic.is_some();
        self.with(RecordState::Failed(cause))
            .filter(|_| has_dead_letters)
    }

    fn released(self, settings: &ShareSettings) -> Option<Self> {
        match self.deliveries < settings.delivery_limit {
            true => self.with(RecordState::Available),
            false => self.failed(FailureCause::DeliveryLimit, settings),
        }
    }
}

#[derive(Debug, Default)]
pub struct DeliveryState {
    /// The first offset that was never delivered.
    end: i64,
    ranges: BTreeMap<i64, RecordRange>,
    /// The number of offsets in `ranges`: below twice `ShareSettings::locks_max`.
    unfinished: i64,
    /// Counts the changes that must be saved.
    changes: u64,
    discarded: DiscardedRecords,
}

impl DeliveryState {
    /// Ignores the offsets from `log_end` on, which a forced recovery has given to other records.
    pub fn restore(snapshot: &Snapshot, log_end: i64) -> Self {
        let mut state = Self {
            end: snapshot.end_offset.min(log_end),
            ..Self::default()
        };
        for stored in &snapshot.unfinished {
            let range = RecordRange {
                end: (stored.first_offset + stored.count).min(state.end),
                deliveries: stored.deliveries.try_into().unwrap_or(i16::MAX),
                state: match stored.failure {
                    Some(_) => RecordState::Failed(stored.failure()),
                    None => RecordState::Available,
                },
            };
            if stored.first_offset < range.end {
                state.unfinished += range.end - stored.first_offset;
                state.insert(stored.first_offset, range);
            }
        }
        state
    }

    /// A delivery in progress is not counted: if the leader fails, its consumer had no chance to acknowledge.
    pub fn snapshot(&self, leader_epoch: i32) -> Snapshot {
        let mut unfinished: Vec<StoredRange> = Vec::new();
        for (&first_offset, range) in &self.ranges {
            let (deliveries, failure) = match range.state {
                RecordState::Available => (range.deliveries, None),
                RecordState::Acquired { .. } => (range.deliveries - 1, None),
                RecordState::Failed(cause) => (range.deliveries, Some(cause.into())),
            };
            let (count, deliveries) = (range.end - first_offset, deliveries.into());
            match unfinished.last_mut() {
                Some(last)
                    if last.first_offset + last.count == first_offset
                        && (last.deliveries, last.failure) == (deliveries, failure) =>
                {
                    last.count += count;
                }
                _ => unfinished.push(StoredRange {
                    first_offset,
                    count,
                    deliveries,
                    failure,
                }),
            }
        }
        Snapshot {
            end_offset: self.end,
            unfinished,
            leader_epoch: Some(leader_epoch),
        }
    }

    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// What was discarded since the last call.
    pub fn take_discarded(&mut self) -> DiscardedRecords {
        std::mem::take(&mut self.discarded)
    }

    /// The first offset at or after `from` that could be acquired, if the log has it.
    pub fn next_offset(&self, from: i64, settings: &ShareSettings) -> Option<i64> {
        let mut ranges = self.overlapping(from..i64::MAX);
        let available = ranges.find(|(_, range)| range.state == RecordState::Available);
        let has_room = from <= self.end && self.unfinished < settings.locks_max;
        (available.map(|(offsets, _)| offsets.start)).or(has_room.then_some(self.end))
    }

    /// Finishes offsets that have no record to deliver. Locked and failed ones are left to their consumer or dead letter.
    pub fn skip(&mut self, offsets: Range<i64>) {
        let before = (self.end, self.unfinished);
        if offsets.contains(&self.end) {
            self.end = offsets.end;
        }
        self.update(offsets, |range| {
            Some(range).filter(|range| range.state != RecordState::Available)
        });
        self.changes += u64::from(before != (self.end, self.unfinished));
    }

    /// Skips the offsets that the log no longer has.
    pub fn discard_deleted(&mut self, log_start: i64) {
        let finished = self.end - self.unfinished;
        self.skip(0..log_start);
        self.discarded.deleted += self.end - self.unfinished - finished;
    }

    /// Locks the available records of one batch.
    pub fn acquire(
        &mut self,
        batch: Range<i64>,
        (owner, now): (Owner, Millis),
        budget: &mut RecordBudget,
        settings: &ShareSettings,
    ) -> Vec<AcquiredRange> {
        if batch.contains(&self.end) && self.unfinished < settings.locks_max {
            let range = RecordRange {
                end: batch.end.min(self.end + settings.locks_max),
                deliveries: 0,
                state: RecordState::Available,
            };
            self.unfinished += range.end - self.end;
            self.insert(self.end, range);
            self.end = range.end;
        }
        let ranges = self.overlapping(batch);
        let available: Vec<_> = ranges
            .filter(|(_, range)| range.state == RecordState::Available)
            .collect();
        let deadline = now + settings.lock_duration_ms;
        let mut acquired = Vec::new();
        for (offsets, range) in available {
            let mut count = offsets.end - offsets.start;
            let isolated = isolated_count(range.deliveries, count, settings);
            if budget.is_exact {
                count = count.min(budget.records);
            }
            if let Some(at_most) = isolated {
                count = if budget.has_acquired {
                    0
                } else {
                    count.min(at_most)
                };
            }
            if count > 0 {
                let offsets = offsets.start..offsets.start + count;
                let deliveries = range.deliveries.saturating_add(1);
                self.update(offsets.clone(), |range| {
                    RecordRange {
                        deliveries,
                        ..range
                    }
                    .with(RecordState::Acquired { owner, deadline })
                });
                acquired.push(AcquiredRange {
                    offsets,
                    deliveries,
                });
                (budget.records, budget.has_acquired) = (budget.records - count, true);
            }
            if isolated.is_some() {
                budget.records = 0;
                break;
            }
        }
        acquired
    }

    /// Undoes [`Self::acquire`]. Nothing needs saving, because a snapshot does not count a delivery in progress.
    pub fn cancel(&mut self, acquired: &[AcquiredRange], owner: Owner) {
        for AcquiredRange { offsets, .. } in acquired {
            self.update(offsets.clone(), |mut range| {
                if range.is_held_by(owner) {
                    (range.state, range.deliveries) =
                        (RecordState::Available, range.deliveries - 1);
                }
                Some(range)
            });
        }
    }

    /// Applies all acknowledgements or none. They must not overlap.
    ///
    /// # Errors
    /// If one of them names a record that `owner` has not locked.
    pub fn acknowledge(
        &mut self,
        acknowledgements: &[Acknowledgement],
        (owner, now): (Owner, Millis),
        settings: &ShareSettings,
    ) -> Result<(), ShareError> {
        for Acknowledgement { offsets, kind } in acknowledgements {
            if *kind == AcknowledgeType::Renew && !settings.allows_renewal {
                let why = "the group has share.renew.acknowledge.enable=false";
                return Err(ShareError::of(ErrorCode::InvalidRecordState, why));
            }
            self.check_held(offsets, owner)?;
        }
        let deadline = now + settings.lock_duration_ms;
        for Acknowledgement { offsets, kind } in acknowledgements {
            let finished = self.update(offsets.clone(), |range| match kind {
                AcknowledgeType::Gap | AcknowledgeType::Accept => None,
                AcknowledgeType::Release => range.released(settings),
                AcknowledgeType::Reject => range.failed(FailureCause::Rejected, settings),
                AcknowledgeType::Renew => range.with(RecordState::Acquired { owner, deadline }),
            });
            match kind {
                AcknowledgeType::Release => self.discarded.delivery_limit += finished,
                AcknowledgeType::Reject => self.discarded.rejected += finished,
                _ => {}
            }
            self.changes += u64::from(*kind != AcknowledgeType::Renew);
        }
        Ok(())
    }

    fn check_held(&self, offsets: &Range<i64>, owner: Owner) -> Result<(), ShareError> {
        let mut next = offsets.start;
        for (found, range) in self.overlapping(offsets.clone()) {
            if found.start == next && range.is_held_by(owner) {
                next = found.end;
            }
        }
        if next == offsets.end {
            return Ok(());
        }
        Err(match offsets.end > self.end && !self.ranges.is_empty() {
            true => ShareError::new(
                ErrorCode::InvalidRequest,
                format!("offset {} has not been delivered", offsets.end - 1),
            ),
            false => ShareError::new(
                ErrorCode::InvalidRecordState,
                format!("this member has no lock on offset {next}; the lock may have expired"),
            ),
        })
    }

    pub fn locked(&self) -> i64 {
        let all = self.ranges.iter();
        let locked = all.filter(|(_, range)| matches!(range.state, RecordState::Acquired { .. }));
        locked.map(|(first, range)| range.end - first).sum()
    }

    pub fn holds_locks(&self, owner: Owner) -> bool {
        self.ranges.values().any(|range| range.is_held_by(owner))
    }

    /// Releases the locks of a session that has ended.
    pub fn release_all(&mut self, owner: Owner, settings: &ShareSettings) {
        self.release_if(settings, |range| range.is_held_by(owner));
    }

    /// Releases the locks that have expired, and returns their number.
    pub fn expire(&mut self, now: Millis, settings: &ShareSettings) -> i64 {
        self.release_if(
            settings,
            |range| matches!(range.state, RecordState::Acquired { deadline, .. } if deadline <= now),
        )
    }

    pub fn next_deadline(&self) -> Option<Millis> {
        let deadlines = self.ranges.values().filter_map(|range| match range.state {
            RecordState::Acquired { deadline, .. } => Some(deadline),
            _ => None,
        });
        deadlines.min()
    }

    fn release_if(&mut self, settings: &ShareSettings, ends: impl Fn(&RecordRange) -> bool) -> i64 {
        let all = self.overlapping(i64::MIN..i64::MAX);
        let ended: Vec<_> = all.filter(|(_, range)| ends(range)).collect();
        let mut count = 0;
        for (offsets, _) in ended {
            count += offsets.end - offsets.start;
            self.discarded.delivery_limit += self.update(offsets, |range| range.released(settings));
            self.changes += 1;
        }
        count
    }

    /// The records that wait for their dead letters, in order.
    pub fn failed(&self) -> impl Iterator<Item = FailedRange> {
        let all = self.overlapping(i64::MIN..i64::MAX);
        all.filter_map(|(offsets, range)| match range.state {
            RecordState::Failed(cause) => Some(FailedRange {
                offsets,
                deliveries: range.deliveries,
                cause,
            }),
            _ => None,
        })
    }

    /// Finishes the failed records among `offsets`, whose dead letters are written.
    pub fn archive(&mut self, offsets: Range<i64>) {
        self.update(offsets, |range| {
            Some(range).filter(|range| !matches!(range.state, RecordState::Failed(_)))
        });
        self.changes += 1;
    }

    /// Finishes all failed records without dead letters.
    pub fn discard_failed(&mut self) {
        for FailedRange { offsets, cause, .. } in self.failed().collect::<Vec<_>>() {
            let count = offsets.end - offsets.start;
            match cause {
                FailureCause::Rejected => self.discarded.rejected += count,
                FailureCause::DeliveryLimit => self.discarded.delivery_limit += count,
            }
            self.archive(offsets);
        }
    }

    /// The ranges that overlap `offsets`, each with the overlap.
    fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, RecordRange)> {
        let before = self.ranges.range(..=offsets.start).next_back();
        let from = before.map_or(offsets.start, |(first, _)| *first);
        let ranges = self.ranges.range(from..offsets.end.max(from));
        ranges
            .map(move |(first, range)| {
                (
                    offsets.start.max(*first)..offsets.end.min(range.end),
                    *range,
                )
            })
            .filter(|(overlap, _)| !overlap.is_empty())
    }

    /// Replaces the state of the unfinished records among `offsets`. `None` finishes them, and their number is returned.
    fn update(
        &mut self,
        offsets: Range<i64>,
        change: impl Fn(RecordRange) -> Option<RecordRange>,
    ) -> i64 {
        let before = self.unfinished;
        let affected: Vec<_> = self.overlapping(offsets).collect();
        for (overlap, _) in affected {
            self.split_at(overlap.start);
            self.split_at(overlap.end);
            match self.ranges.remove(&overlap.start).and_then(&change) {
                Some(range) => self.insert(overlap.start, range),
                None => self.unfinished -= overlap.end - overlap.start,
            }
        }
        before - self.unfinished
    }

    fn split_at(&mut self, offset: i64) {
        if let Some((_, range)) = self.ranges.range_mut(..offset).next_back()
            && range.end > offset
        {
            let upper = *range;
            range.end = offset;
            self.ranges.insert(offset, upper);
        }
    }

    fn insert(&mut self, first: i64, range: RecordRange) {
        self.ranges.insert(first, range);
        self.merge_at(range.end);
        self.merge_at(first);
    }

    fn merge_at(&mut self, offset: i64) {
        if let Some(&upper) = self.ranges.get(&offset)
            && let Some((_, lower)) = self.ranges.range_mut(..offset).next_back()
            && *lower
                == (RecordRange {
                    end: offset,
                    ..upper
                })
        {
            *lower = upper;
            self.ranges.remove(&offset);
        }
    }
}

/// Records that have used half of their deliveries come in smaller groups, and each has its last delivery alone. So a record
/// that crashes its consumer does not take the rest of its batch with it. `None` before that.
fn isolated_count(deliveries: i16, count: i64, settings: &ShareSettings) -> Option<i64> {
    let limit = settings.delivery_limit;
    let is_last = deliveries >= limit - 1;
    (deliveries >= ((limit + 1) / 2).max(2)).then_some(if is_last { 1 } else { (count + 1) / 2 })
}
