//! Writes a group's offsets: commits, deletions and expiry. Independent of the membership protocol.
//!
//! A request is answered only after its records are committed. Expiry never removes an offset for
//! which a newer commit is in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{
    Commit, Millis, Parked, Producer, Refusal, Ticket, Token, Verdict, Verdicts, WriteError,
};
use crate::limits::Limits;
use crate::offsets::{Change as OffsetChange, InUse, Offsets, Place};
use crate::outbox::Outbox;
use crate::record::{CommittedOffset, Record, TopicId};

/// Offsets are deleted in batches of about this size. A group may need several batches.
const TOMBSTONES_BYTES: usize = 256 << 10;

/// An upper bound for a tombstone's topic name and record overhead.
const TOMBSTONE_BYTES: usize = 300;

/// Why offsets are deleted.
#[derive(Debug)]
pub(super) enum Deletion {
    /// OffsetDelete.
    Offsets(Parked),
    /// DeleteGroups, or expiry. The group's tombstones follow the last offset.
    Group {
        ticket: Option<Ticket<Verdict>>,
        tombstones: Vec<Record>,
    },
}

#[derive(Debug)]
pub(super) struct OffsetManager {
    pub store: Offsets,
    tombstones_per_batch: usize,
    pending_commits: BTreeMap<Token, Parked>,
    /// The in-flight batch of a deletion, and the offsets that remain after it.
    deleting: Option<(Token, Deletion, Vec<Place>)>,
}

impl OffsetManager {
    pub fn new(group_id: &str) -> Self {
        Self {
            store: Offsets::default(),
            tombstones_per_batch: (TOMBSTONES_BYTES / (group_id.len() + TOMBSTONE_BYTES)).max(1),
            pending_commits: BTreeMap::new(),
            deleting: None,
        }
    }

    /// The membership must not change during a deletion, which was validated against it.
    pub fn is_deleting(&self) -> bool {
        self.deleting.is_some()
    }

    pub fn commit(
        &mut self,
        ticket: Ticket<Verdicts>,
        (verdicts, change): (Vec<Verdict>, OffsetChange),
        staged_by: Option<Producer>,
        out: &mut Outbox,
    ) {
        if change.is_empty() {
            return out.reply(ticket.accept(Ok(verdicts)));
        }
        let token = out.token();
        self.pending_commits.insert(token, (ticket, verdicts));
        out.persist(token, self.store.begin(token, change, staged_by), staged_by);
    }

    pub fn delete_unused(
        &mut self,
        ticket: Ticket<Verdicts>,
        mut places: Vec<Place>,
        in_use: &InUse,
        out: &mut Outbox,
    ) {
        let verdict = |(topic, _): &Place| match in_use.may_have(topic) {
            true => Err(Refusal::Subscribed),
            false => Ok(()),
        };
        let verdicts = places.iter().map(verdict).collect();
        places.retain(|(topic, _)| !in_use.may_have(topic));
        match places.is_empty() {
            true => out.reply(ticket.accept(Ok(verdicts))),
            false => self.delete(Deletion::Offsets((ticket, verdicts)), places, out),
        }
    }

    /// Writes the next batch of a deletion, which must have at least one record.
    pub fn delete(&mut self, mut deletion: Deletion, mut places: Vec<Place>, out: &mut Outbox) {
        let remaining = places.split_off(places.len().min(self.tombstones_per_batch));
        let token = out.token();
        let mut records = self.store.begin_forgetting(token, places);
        if let Deletion::Group { tombstones, .. } = &mut deletion
            && remaining.is_empty()
        {
            records.append(tombstones);
        }
        self.deleting = Some((token, deletion, remaining));
        out.persist(token, records, None);
    }

    /// Returns whether this write completed the deletion of the group.
    pub fn on_written(
        &mut self,
        token: Token,
        outcome: Result<(), WriteError>,
        out: &mut Outbox,
    ) -> bool {
        match outcome {
            Ok(()) => self.store.finish(token),
            Err(_) => self.store.abandon(token),
        }
        let verdict = |too_large| {
            outcome.map_err(|why| match why {
                WriteError::Unavailable | WriteError::Overloaded => Refusal::NotAvailable,
                WriteError::TooLarge => too_large,
            })
        };
        if let Some((ticket, verdicts)) = self.pending_commits.remove(&token) {
            out.reply(ticket.accept(verdict(Refusal::CommitTooLarge).map(|()| verdicts)));
        }
        let Some((_, deletion, remaining)) = self.deleting.take_if(|(of, ..)| *of == token) else {
            return false;
        };
        let verdict = verdict(Refusal::GroupTooLarge);
        match deletion {
            _ if verdict.is_ok() && !remaining.is_empty() => self.delete(deletion, remaining, out),
            Deletion::Offsets((ticket, verdicts)) => {
                out.reply(ticket.accept(verdict.map(|()| verdicts)))
            }
            Deletion::Group { ticket, .. } => {
                if let Some(ticket) = ticket {
                    out.reply(ticket.accept(verdict));
                }
                return verdict.is_ok();
            }
        }
        false
    }

    pub fn on_topics_deleted(&mut self, topics: &BTreeSet<TopicId>, out: &mut Outbox) {
        self.discard(&self.store.of_topics(topics), out);
    }

    /// Deletes offsets without a request that waits for it.
    pub fn discard(&mut self, places: &[Place], out: &mut Outbox) {
        for places in places.chunks(self.tombstones_per_batch) {
            let token = out.token();
            let records = self.store.begin_forgetting(token, places.to_vec());
            out.persist(token, records, None);
        }
    }

    /// Whether one batch of tombstones for `places` would leave no offset.
    pub fn is_last_batch(&self, places: &[Place]) -> bool {
        places.len() <= self.tombstones_per_batch && places == self.store.all()
    }

    /// Offsets of subscribed topics do not expire. For others, retention counts from the commit
    /// or from the time at which the group became empty, whichever is later.
    pub fn expired(
        &self,
        now: Millis,
        retention: Millis,
        in_use: &InUse,
        empty_since: Option<Millis>,
    ) -> Vec<Place> {
        self.store.expired(now, retention, |topic, offset| {
            let last_used = offset.commit_time.max(empty_since.unwrap_or(Millis::MIN));
            let used_now = in_use.may_have(topic);
            (!used_now).then_some(last_used)
        })
    }
}

/// Validates each offset, and collects the accepted ones. Those at the positions
/// `of_deleted_topics` are refused.
pub(super) fn validate_offsets(
    now: Millis,
    limits: &Limits,
    commit: Commit,
    of_deleted_topics: &BTreeSet<usize>,
) -> (Vec<Verdict>, OffsetChange) {
    let expire_time = commit
        .retention
        .map(|retention| now.saturating_add(retention));
    let mut change = OffsetChange::with_capacity(commit.offsets.len());
    let verdicts = commit
        .offsets
        .into_iter()
        .enumerate()
        .map(|(position, offset)| {
            if of_deleted_topics.contains(&position) {
                return Err(Refusal::TopicDeleted);
            }
            if offset.metadata.len() > limits.offset_metadata_bytes_max {
                return Err(Refusal::MetadataTooLarge);
            }
            let value = CommittedOffset {
                offset: offset.offset,
                leader_epoch: offset.leader_epoch,
                metadata: offset.metadata,
                commit_time: now,
                expire_time,
                topic_id: offset.topic_id,
            };
            change.push(((offset.topic, offset.partition), Some(value)));
            Ok(())
        })
        .collect();
    (verdicts, change)
}
