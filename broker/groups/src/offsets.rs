//! The offsets of one group: committed, being written, or pending in a transaction. `commit`
//! validates and writes them.
//!
//! An offset becomes visible only when its record is applied, and a group's records are applied in
//! log order. A transactional offset is ordered by the position of its record, not of its marker,
//! so it does not replace an offset that was committed after it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::event::{FetchedOffsets, Millis, Name, OffsetSelection, Producer, WriteToken};
use crate::record::{CommittedOffset, Record, TopicId};
use logd_proto::collect::CollectBTree;

/// A topic's name and a partition index.
pub(super) type PartitionKey = (Name, i32);

/// One write: the new offset of each partition, or `None` to delete it.
pub(super) type Change = Vec<(PartitionKey, Option<CommittedOffset>)>;

/// Counts a store's offsets by the id of their topic.
#[derive(Debug, Default)]
struct TopicCounts {
    /// No count is zero.
    counts: BTreeMap<TopicId, usize>,
    /// The topics that got their first offset (true) or lost their last (false), in that order.
    changes: Vec<(TopicId, bool)>,
}

impl TopicCounts {
    fn add(&mut self, offset: &CommittedOffset) {
        let count = self.counts.entry(offset.topic_id).or_default();
        *count += 1;
        if *count == 1 {
            self.changes.push((offset.topic_id, true));
        }
    }

    fn remove(&mut self, offset: &CommittedOffset) {
        match self.counts.get_mut(&offset.topic_id) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.counts.remove(&offset.topic_id);
                self.changes.push((offset.topic_id, false));
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct OffsetStore {
    committed: BTreeMap<PartitionKey, CommittedOffset>,
    /// The offsets of open transactions with their producers, in log order. No list is empty.
    transactional: BTreeMap<PartitionKey, Vec<(Producer, CommittedOffset)>>,
    /// The writes in flight, with the producer if they are transactional.
    in_flight: BTreeMap<WriteToken, (Option<Producer>, Change)>,
    /// Counts the offsets of all three maps.
    topics: TopicCounts,
}

impl OffsetStore {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.transactional.is_empty() && self.in_flight.is_empty()
    }

    /// The topics that got their first offset (true) or lost their last (false) since the previous
    /// call, oldest first. Offsets in flight and in transactions count.
    pub(super) fn take_topic_changes(&mut self) -> Vec<(TopicId, bool)> {
        std::mem::take(&mut self.topics.changes)
    }

    /// Registers a write as in flight, and returns its records.
    pub(super) fn begin(
        &mut self,
        token: WriteToken,
        change: Change,
        transaction: Option<Producer>,
    ) -> Vec<Record> {
        let records = change
            .iter()
            .map(|((topic, partition), value)| Record::Offset {
                topic: topic.clone(),
                partition: *partition,
                value: value.clone(),
            })
            .collect();
        for offset in change.iter().filter_map(|(_, value)| value.as_ref()) {
            self.topics.add(offset);
        }
        self.in_flight.insert(token, (transaction, change));
        records
    }

    /// Like [`Self::begin`], for deleting the offsets of these partitions.
    pub(super) fn begin_deletion(
        &mut self,
        token: WriteToken,
        partitions: Vec<PartitionKey>,
    ) -> Vec<Record> {
        let change = partitions.into_iter().map(|key| (key, None)).collect();
        self.begin(token, change, None)
    }

    /// Applies a committed write. Ignores the tokens of writes that are not offsets.
    pub(super) fn finish(&mut self, token: WriteToken) {
        if let Some((transaction, change)) = self.in_flight.remove(&token) {
            for (key, value) in change {
                self.apply_counted(key, value, transaction);
            }
        }
    }

    /// Applies the producer's transactional offsets if it `commits`, and discards them otherwise.
    pub(super) fn end_transaction(&mut self, producer: i64, commits: bool) {
        self.transactional.retain(|key, staged| {
            let last = staged.iter().rposition(|((by, _), _)| *by == producer);
            match last {
                Some(last) if commits => {
                    // It supersedes the offsets that other transactions wrote before it.
                    for (_, offset) in staged.drain(..=last) {
                        if let Some(superseded) = self.committed.insert(key.clone(), offset) {
                            self.topics.remove(&superseded);
                        }
                    }
                }
                _ => {
                    for (_, aborted) in staged.extract_if(.., |((by, _), _)| *by == producer) {
                        self.topics.remove(&aborted);
                    }
                }
            }
            !staged.is_empty()
        });
    }

    /// Discards a write that failed.
    pub(super) fn abandon(&mut self, token: WriteToken) {
        if let Some((_, change)) = self.in_flight.remove(&token) {
            for offset in change.iter().filter_map(|(_, value)| value.as_ref()) {
                self.topics.remove(offset);
            }
        }
    }

    pub(super) fn committed(&self) -> impl Iterator<Item = (&PartitionKey, &CommittedOffset)> {
        self.committed.iter()
    }

    pub(super) fn fetch(&self, selection: OffsetSelection) -> FetchedOffsets {
        let pending = self.in_flight.values();
        let pending = pending.filter(|(transaction, _)| transaction.is_some());
        let pending = pending.flat_map(|(_, change)| change.iter().map(|(key, _)| key));
        let mut unstable: BTreeSet<PartitionKey> = self
            .transactional
            .keys()
            .chain(pending)
            .cloned()
            .collect_btree();
        if let OffsetSelection::Partitions(partitions) = &selection
            && !unstable.is_empty()
        {
            let partitions: HashSet<&PartitionKey> = partitions.iter().collect();
            unstable.retain(|key| partitions.contains(key));
        }
        let offsets = match selection {
            OffsetSelection::All => self
                .committed
                .iter()
                .map(|((topic, partition), offset)| {
                    (topic.clone(), *partition, Some(offset.clone()))
                })
                .collect(),
            OffsetSelection::Partitions(partitions) => partitions
                .into_iter()
                .map(|key| {
                    let offset = self.committed.get(&key).cloned();
                    (key.0, key.1, offset)
                })
                .collect(),
        };
        FetchedOffsets { offsets, unstable }
    }

    /// All partitions that have an offset, for deleting the group. Includes those in flight, whose
    /// records precede the tombstones in the log.
    pub(super) fn all(&self) -> Vec<PartitionKey> {
        let pending = self.in_flight_offsets().map(|(key, _)| key);
        let known = self.committed.keys().chain(self.transactional.keys());
        let mut all: Vec<PartitionKey> = known.chain(pending).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// The partitions whose latest offset, including one in flight, belongs to a topic in
    /// `deleted`.
    pub(super) fn of_topics(&self, deleted: &BTreeSet<TopicId>) -> Vec<PartitionKey> {
        let committed = self
            .committed
            .iter()
            .map(|(key, offset)| (key, Some(offset)));
        let staged = self.transactional.iter();
        let staged = staged.filter_map(|(key, all)| Some((key, Some(&all.last()?.1))));
        let pending = self.in_flight_offsets();
        let pending = pending.map(|(key, offset)| (key, offset.as_ref()));
        let latest: BTreeMap<&PartitionKey, Option<&CommittedOffset>> =
            committed.chain(staged).chain(pending).collect_btree();
        let is_deleted = |offset: Option<&CommittedOffset>| {
            offset.is_some_and(|offset| deleted.contains(&offset.topic_id))
        };
        latest
            .into_iter()
            .filter(|(_, offset)| is_deleted(*offset))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// The partitions whose offsets have expired at `now`. `base` returns the time from which an
    /// offset's retention counts, or `None` if it is in use. An offset does not expire while a
    /// newer one is in flight or in a transaction.
    pub(super) fn expired(
        &self,
        now: Millis,
        retention: Millis,
        base: impl Fn(&Name, &CommittedOffset) -> Option<Millis>,
    ) -> Vec<PartitionKey> {
        self.committed
            .iter()
            .filter(|((topic, _), offset)| {
                base(topic, offset).is_some_and(|base| {
                    now >= offset.expire_time.unwrap_or(base.saturating_add(retention))
                })
            })
            .map(|(key, _)| key.clone())
            .filter(|key| !self.has_pending_offset(key))
            .collect()
    }

    fn in_flight_offsets(&self) -> impl Iterator<Item = &(PartitionKey, Option<CommittedOffset>)> {
        self.in_flight.values().flat_map(|(_, change)| change)
    }

    fn has_pending_offset(&self, key: &PartitionKey) -> bool {
        self.transactional.contains_key(key)
            || self.in_flight_offsets().any(|(pending, _)| pending == key)
    }

    /// Applies the next record of the log.
    pub(super) fn apply(
        &mut self,
        key: PartitionKey,
        value: Option<CommittedOffset>,
        transaction: Option<Producer>,
    ) {
        if let Some(offset) = &value {
            self.topics.add(offset);
        }
        self.apply_counted(key, value, transaction);
    }

    /// Like [`Self::apply`], for an offset that `topics` already counts.
    fn apply_counted(
        &mut self,
        key: PartitionKey,
        value: Option<CommittedOffset>,
        transaction: Option<Producer>,
    ) {
        if let (Some(producer), Some(offset)) = (transaction, &value) {
            let staged = self.transactional.entry(key).or_default();
            staged.push((producer, offset.clone()));
            return;
        }
        for (_, superseded) in self.transactional.remove(&key).unwrap_or_default() {
            self.topics.remove(&superseded);
        }
        let replaced = match value {
            Some(offset) => self.committed.insert(key, offset),
            None => self.committed.remove(&key),
        };
        if let Some(replaced) = replaced {
            self.topics.remove(&replaced);
        }
    }
}

/// The topics a group consumes, as far as its broker can tell.
pub(super) enum TopicsInUse {
    Nothing,
    Topics(BTreeSet<Name>),
    Unknown,
}

impl TopicsInUse {
    pub fn may_contain(&self, topic: &Name) -> bool {
        match self {
            Self::Nothing => false,
            Self::Topics(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn offset_of(topic: u8) -> CommittedOffset {
        CommittedOffset {
            offset: 0,
            leader_epoch: 0,
            metadata: Name::default(),
            commit_time: 0,
            expire_time: None,
            topic_id: [topic; 16],
        }
    }

    fn scan_topics(store: &OffsetStore) -> BTreeSet<TopicId> {
        let staged = store.transactional.values().flatten();
        let staged = staged.map(|(_, offset)| offset);
        let pending = store.in_flight_offsets();
        let pending = pending.filter_map(|(_, value)| value.as_ref());
        let all = store.committed.values().chain(staged).chain(pending);
        all.map(|offset| offset.topic_id).collect_btree()
    }

    /// An action, a partition, a topic's id and a producer.
    type Step = (u8, i32, Option<u8>, Option<i64>);

    fn check_topic_changes(steps: Vec<Step>) {
        let (mut store, mut reported) = (OffsetStore::default(), BTreeSet::new());
        for (token, (action, partition, topic, producer)) in (1..).zip(steps) {
            let (key, value) = ((Name::from("t"), partition), topic.map(offset_of));
            let transaction: Option<Producer> = producer.map(|id| (id, 0));
            let oldest = store.in_flight.keys().next().copied().unwrap_or(0);
            match action {
                0 => drop(store.begin(token, vec![(key, value)], transaction)),
                1 => store.finish(oldest),
                2 => store.abandon(oldest),
                3 => store.apply(key, value, transaction),
                _ => store.end_transaction(producer.unwrap_or(0), action == 4),
            }
            for (id, has_offsets) in store.take_topic_changes() {
                let is_change = match has_offsets {
                    true => reported.insert(id),
                    false => reported.remove(&id),
                };
                assert!(is_change);
            }
            assert_eq!(reported, scan_topics(&store));
        }
    }

    proptest! {
        #[test]
        fn the_reported_topics_are_those_that_have_offsets(
            steps in prop::collection::vec((0..6u8, 0..2i32, prop::option::of(0..3u8), prop::option::of(0..2i64)), 0..80)
        ) {
            check_topic_changes(steps);
        }
    }
}
