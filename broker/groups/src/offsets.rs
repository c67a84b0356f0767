//! The offsets of one group: committed, being written, or pending in a transaction. `commit`
//! validates and writes them.
//!
//! An offset becomes visible only when its record is applied, and a group's records are applied in
//! log order. A transactional offset is ordered by the position of its record, not of its marker,
//! so it does not replace an offset that was committed after it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::event::{Fetched, Millis, Name, Producer, Token, Wanted};
use crate::record::{CommittedOffset, Record, TopicId};
use logd_proto::collect::CollectBTree;

/// A topic's name and a partition index.
pub(super) type Place = (Name, i32);

/// One write: the new offset of each partition, or `None` to delete it.
pub(super) type Change = Vec<(Place, Option<CommittedOffset>)>;

#[derive(Debug, Default)]
pub(super) struct Offsets {
    committed: BTreeMap<Place, CommittedOffset>,
    /// The offsets of open transactions with their producers, in log order. No list is empty.
    staged: BTreeMap<Place, Vec<(Producer, CommittedOffset)>>,
    /// The writes in flight, with the producer if they are transactional.
    on_their_way: BTreeMap<Token, (Option<Producer>, Change)>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.staged.is_empty() && self.on_their_way.is_empty()
    }

    /// Registers a write as in flight, and returns its records.
    pub(super) fn begin(
        &mut self,
        token: Token,
        change: Change,
        staged_by: Option<Producer>,
    ) -> Vec<Record> {
        let records = change
            .iter()
            .map(|((topic, partition), value)| Record::Offset {
                topic: topic.clone(),
                partition: *partition,
                value: value.clone(),
            })
            .collect();
        self.on_their_way.insert(token, (staged_by, change));
        records
    }

    /// Like [`Self::begin`], for deleting the offsets of these partitions.
    pub(super) fn begin_forgetting(&mut self, token: Token, places: Vec<Place>) -> Vec<Record> {
        let change = places.into_iter().map(|place| (place, None)).collect();
        self.begin(token, change, None)
    }

    /// Applies a committed write. Ignores the tokens of writes that are not offsets.
    pub(super) fn finish(&mut self, token: Token) {
        if let Some((staged_by, change)) = self.on_their_way.remove(&token) {
            for (place, value) in change {
                self.enter(place, value, staged_by);
            }
        }
    }

    /// Applies the producer's transactional offsets if it `commits`, and discards them otherwise.
    pub(super) fn ended(&mut self, producer: i64, commits: bool) {
        self.staged.retain(|place, staged| {
            let last = staged.iter().rposition(|((by, _), _)| *by == producer);
            match last {
                Some(last) if commits => {
                    // It supersedes the offsets that other transactions wrote before it.
                    let counts = staged.drain(..=last).next_back();
                    let counts = counts.map(|(_, offset)| (place.clone(), offset));
                    self.committed.extend(counts);
                }
                _ => staged.retain(|((by, _), _)| *by != producer),
            }
            !staged.is_empty()
        });
    }

    /// Discards a write that failed.
    pub(super) fn abandon(&mut self, token: Token) {
        self.on_their_way.remove(&token);
    }

    pub(super) fn committed(&self) -> impl Iterator<Item = (&Place, &CommittedOffset)> {
        self.committed.iter()
    }

    pub(super) fn fetch(&self, wanted: Wanted) -> Fetched {
        let coming = self.on_their_way.values();
        let coming = coming.filter(|(staged_by, _)| staged_by.is_some());
        let coming = coming.flat_map(|(_, change)| change.iter().map(|(place, _)| place));
        let mut unstable: BTreeSet<Place> =
            self.staged.keys().chain(coming).cloned().collect_btree();
        if let Wanted::These(places) = &wanted
            && !unstable.is_empty()
        {
            let places: HashSet<&Place> = places.iter().collect();
            unstable.retain(|place| places.contains(place));
        }
        let offsets = match wanted {
            Wanted::All => self
                .committed
                .iter()
                .map(|((topic, partition), offset)| {
                    (topic.clone(), *partition, Some(offset.clone()))
                })
                .collect(),
            Wanted::These(places) => places
                .into_iter()
                .map(|place| {
                    let offset = self.committed.get(&place).cloned();
                    (place.0, place.1, offset)
                })
                .collect(),
        };
        Fetched { offsets, unstable }
    }

    /// All partitions that have an offset, for deleting the group. Includes those in flight, whose
    /// records precede the tombstones in the log.
    pub(super) fn all(&self) -> Vec<Place> {
        let coming = self.coming().map(|(place, _)| place);
        let known = self.committed.keys().chain(self.staged.keys());
        let mut all: Vec<Place> = known.chain(coming).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// The partitions whose latest offset, including one in flight, belongs to a topic in
    /// `deleted`.
    pub(super) fn of_topics(&self, gone: &BTreeSet<TopicId>) -> Vec<Place> {
        let committed = self
            .committed
            .iter()
            .map(|(place, offset)| (place, Some(offset)));
        let staged = self.staged.iter();
        let staged = staged.filter_map(|(place, all)| Some((place, Some(&all.last()?.1))));
        let coming = self.coming();
        let coming = coming.map(|(place, offset)| (place, offset.as_ref()));
        let latest: BTreeMap<&Place, Option<&CommittedOffset>> =
            committed.chain(staged).chain(coming).collect_btree();
        let is_gone = |offset: Option<&CommittedOffset>| {
            offset.is_some_and(|offset| gone.contains(&offset.topic_id))
        };
        latest
            .into_iter()
            .filter(|(_, offset)| is_gone(*offset))
            .map(|(place, _)| place.clone())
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
    ) -> Vec<Place> {
        self.committed
            .iter()
            .filter(|((topic, _), offset)| {
                base(topic, offset).is_some_and(|base| {
                    now >= offset.expire_time.unwrap_or(base.saturating_add(retention))
                })
            })
            .map(|(place, _)| place.clone())
            .filter(|place| !self.is_on_its_way(place))
            .collect()
    }

    fn coming(&self) -> impl Iterator<Item = &(Place, Option<CommittedOffset>)> {
        self.on_their_way.values().flat_map(|(_, change)| change)
    }

    fn is_on_its_way(&self, place: &Place) -> bool {
        self.staged.contains_key(place) || self.coming().any(|(coming, _)| coming == place)
    }

    /// Applies the next record of the log.
    pub(super) fn enter(
        &mut self,
        place: Place,
        value: Option<CommittedOffset>,
        staged_by: Option<Producer>,
    ) {
        if let (Some(producer), Some(offset)) = (staged_by, &value) {
            let staged = self.staged.entry(place).or_default();
            staged.push((producer, offset.clone()));
            return;
        }
        self.staged.remove(&place);
        match value {
            Some(offset) => self.committed.insert(place, offset),
            None => self.committed.remove(&place),
        };
    }
}

/// The topics a group consumes, as far as its broker can tell.
pub(super) enum InUse {
    Nothing,
    These(BTreeSet<Name>),
    Unknown,
}

impl InUse {
    pub fn may_have(&self, topic: &Name) -> bool {
        match self {
            Self::Nothing => false,
            Self::These(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }
}
