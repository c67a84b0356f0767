//! The offsets of one group: what is committed, what is on its way, what has outlived retention.
//!
//! Invariant: an offset is visible only once its record is applied, and the records of one group
//! are applied in the order of the log; so the visible offset is always the last one in the log. One that was committed in a
//! transaction has its place where it was written, not where the transaction ends: what was committed behind it stays.
//!
//! Not here: who may commit (see `commit`).

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::event::{Fetched, Millis, Name, Producer, Token, Wanted};
use crate::record::{CommittedOffset, Record, TopicId};
use logd_proto::collect::CollectBTree;

/// A topic's partition.
pub(super) type Place = (Name, i32);

/// One write on its way: each place with its new offset, or `None` to forget it.
pub(super) type Change = Vec<(Place, Option<CommittedOffset>)>;

/// What a group remembers.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    committed: BTreeMap<Place, CommittedOffset>,
    /// With the producer whose transaction each belongs to, in the order of the log. No empty list is kept.
    staged: BTreeMap<Place, Vec<(Producer, CommittedOffset)>>,
    /// With the producer, if a transaction is to have it.
    on_their_way: BTreeMap<Token, (Option<Producer>, Change)>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.staged.is_empty() && self.on_their_way.is_empty()
    }

    /// Remembers a change until the log has it, and says what to write.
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

    /// The same for places that are to be forgotten.
    pub(super) fn begin_forgetting(&mut self, token: Token, places: Vec<Place>) -> Vec<Record> {
        let change = places.into_iter().map(|place| (place, None)).collect();
        self.begin(token, change, None)
    }

    /// The change is in the log, if this write was one.
    pub(super) fn finish(&mut self, token: Token) {
        if let Some((staged_by, change)) = self.on_their_way.remove(&token) {
            for (place, value) in change {
                self.enter(place, value, staged_by);
            }
        }
    }

    /// A producer's transaction is over. Its offsets count from now on, or never will.
    pub(super) fn ended(&mut self, producer: i64, commits: bool) {
        self.staged.retain(|place, staged| {
            let last = staged.iter().rposition(|((by, _), _)| *by == producer);
            match last {
                Some(last) if commits => {
                    // What others have staged before it comes too late.
                    let counts = staged.drain(..=last).next_back();
                    let counts = counts.map(|(_, offset)| (place.clone(), offset));
                    self.committed.extend(counts);
                }
                _ => staged.retain(|((by, _), _)| *by != producer),
            }
            !staged.is_empty()
        });
    }

    /// The change will never be in the log.
    pub(super) fn abandon(&mut self, token: Token) {
        self.on_their_way.remove(&token);
    }

    /// Everything that is committed.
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

    /// All places, to delete them. Offsets on their way are included: their records come first in
    /// the log.
    pub(super) fn all(&self) -> Vec<Place> {
        let coming = self.coming().map(|(place, _)| place);
        let known = self.committed.keys().chain(self.staged.keys());
        let mut all: Vec<Place> = known.chain(coming).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// The places whose latest offset, also one on its way, was committed for a topic among `gone`.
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

    /// The places whose offsets have outlived retention at `now`. `base` gives the time from which
    /// an offset's retention counts, or `None` if it is in use. A place with a newer commit on its
    /// way, or in a transaction, is in use too.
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

    /// Takes what comes next in the log.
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
