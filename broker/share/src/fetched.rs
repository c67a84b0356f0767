//! The partitions of a share session, and which of them the next fetch must look at.
//!
//! A partition stops being *due* when a fetch has found it idle. It is due again when the client names it, when it reports a
//! change, or in a full scan.

use crate::PartitionId;
use logd_replication::partition::{ReadConditions, ReadyQueue, ScanSchedule};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// In a session of up to so many partitions, all are always due. Such partitions may have hundreds of members, of which new
/// records should wake only one. A report would wake them all.
const NARROW_PARTITIONS_MAX: usize = 16;

pub(crate) struct FetchedPartitions {
    tokens: BTreeMap<PartitionId, u64>,
    by_token: BTreeMap<u64, PartitionId>,
    last_token: u64,
    due: BTreeSet<PartitionId>,
    pub ready: Arc<ReadyQueue>,
    scans: ScanSchedule,
    /// The number of the latest request. An earlier one that still runs changes nothing.
    request: u64,
}

impl FetchedPartitions {
    pub fn new() -> Self {
        Self {
            tokens: BTreeMap::new(),
            by_token: BTreeMap::new(),
            last_token: 0,
            due: BTreeSet::new(),
            ready: ReadyQueue::new(),
            scans: ScanSchedule::default(),
            request: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    pub fn is_wide(&self) -> bool {
        self.len() > NARROW_PARTITIONS_MAX
    }

    pub fn token(&self, id: &PartitionId) -> Option<u64> {
        self.tokens.get(id).copied()
    }

    pub fn add(&mut self, id: PartitionId) {
        self.tokens.entry(id).or_insert_with(|| {
            self.last_token += 1;
            self.by_token.insert(self.last_token, id);
            self.last_token
        });
        self.due.insert(id);
    }

    pub fn forget(&mut self, id: &PartitionId) {
        if let Some(token) = self.tokens.remove(id) {
            self.by_token.remove(&token);
            self.due.remove(id);
        }
    }

    pub fn clear(&mut self) {
        self.tokens.clear();
        self.by_token.clear();
        self.due.clear();
    }

    /// Returns the new request's number, and whether it looks at all partitions.
    pub fn begin_request(&mut self, conditions: ReadConditions, now: Instant) -> (u64, bool) {
        self.request += 1;
        let is_scan = !self.is_wide() || self.scans.begin_if_due(conditions, self.len(), now);
        if is_scan {
            self.due.extend(self.tokens.keys());
        }
        self.collect_ready(self.request);
        (self.request, is_scan)
    }

    pub fn due(&self) -> Vec<PartitionId> {
        self.due.iter().copied().collect()
    }

    /// Makes the partitions due that have changed, and returns those that were not due before. `None` if a later request has come.
    pub fn collect_ready(&mut self, request: u64) -> Option<Vec<PartitionId>> {
        (request == self.request).then(|| {
            let changed = self.ready.take().into_iter();
            let changed = changed.filter_map(|token| self.by_token.get(&token).copied());
            changed.filter(|id| self.due.insert(*id)).collect()
        })
    }

    /// The request has subscribed to these partitions after its last [`Self::collect_ready`], and then found them idle.
    pub fn set_idle(&mut self, request: u64, idle: impl Iterator<Item = PartitionId>) {
        for id in idle.filter(|_| request == self.request) {
            self.due.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::Uuid;
    use std::time::Duration;

    fn id(index: i32) -> PartitionId {
        (Uuid::ZERO, index)
    }

    fn all_idle(count: i32, now: Instant) -> FetchedPartitions {
        let mut partitions = FetchedPartitions::new();
        (0..count).for_each(|index| partitions.add(id(index)));
        let (request, _) = partitions.begin_request(ReadConditions::default(), now);
        assert_eq!(partitions.due().len(), count as usize);
        partitions.set_idle(request, (0..count).map(id));
        partitions
    }

    #[test]
    fn a_fetch_looks_at_what_has_changed_or_is_named_among_ten_thousand_partitions() {
        let (now, same) = (Instant::now(), ReadConditions::default());
        let mut partitions = all_idle(10_000, now);
        for index in [7, 8] {
            partitions.ready.push(partitions.token(&id(index)).unwrap());
        }
        partitions.forget(&id(8));
        partitions.add(id(9));
        let (request, _) = partitions.begin_request(same, now);
        assert_eq!(partitions.due(), [id(7), id(9)]);
        for index in [7, 500] {
            partitions.ready.push(partitions.token(&id(index)).unwrap());
        }
        assert_eq!(partitions.collect_ready(request), Some(vec![id(500)]));
    }

    #[test]
    fn all_are_due_in_a_narrow_session_after_a_change_of_conditions_and_at_intervals() {
        let (now, same) = (Instant::now(), ReadConditions::default());
        let changed = ReadConditions {
            metadata: (0, 1),
            ..same
        };
        for (count, conditions, seconds) in [(16, same, 0), (100, changed, 0), (100, same, 1)] {
            let mut partitions = all_idle(count, now);
            partitions.begin_request(conditions, now + Duration::from_secs(seconds));
            assert_eq!(partitions.due().len(), count as usize);
        }
    }

    #[test]
    fn a_superseded_request_neither_takes_a_change_nor_marks_a_partition_idle() {
        let (now, same) = (Instant::now(), ReadConditions::default());
        let mut partitions = all_idle(100, now);
        partitions.add(id(1));
        let [(old, _), (new, _)] = [(); 2].map(|()| partitions.begin_request(same, now));
        partitions.ready.push(partitions.token(&id(2)).unwrap());
        assert_eq!(partitions.collect_ready(old), None);
        partitions.set_idle(old, [id(1)].into_iter());
        assert_eq!(partitions.collect_ready(new), Some(vec![id(2)]));
        assert_eq!(partitions.due(), [id(1), id(2)]);
    }
}
