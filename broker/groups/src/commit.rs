//! Writes a group's offsets: commits, deletions and expiry. Independent of the membership protocol.
//!
//! A request is answered only after its records are committed. Expiry never removes an offset for
//! which a newer commit is in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{
    CommitRequest, DelayedReply, GroupError, GroupResult, ItemResults, Millis, Producer, Ticket,
    WriteError, WriteToken,
};
use crate::limits::GroupLimits;
use crate::offsets::{Change as OffsetChange, OffsetStore, PartitionKey, TopicsInUse};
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
    Offsets(DelayedReply),
    /// DeleteGroups, or expiry. The group's tombstones follow the last offset.
    Group {
        ticket: Option<Ticket<GroupResult>>,
        tombstones: Vec<Record>,
    },
}

#[derive(Debug)]
pub(super) struct OffsetManager {
    pub store: OffsetStore,
    tombstones_per_batch: usize,
    pending_commits: BTreeMap<WriteToken, DelayedReply>,
    /// The in-flight batch of a deletion, and the offsets that remain after it.
    deleting: Option<(WriteToken, Deletion, Vec<PartitionKey>)>,
}

impl OffsetManager {
    pub fn new(group_id: &str) -> Self {
        Self {
            store: OffsetStore::default(),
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
        ticket: Ticket<ItemResults>,
        (results, change): (Vec<GroupResult>, OffsetChange),
        producer: Option<Producer>,
        out: &mut Outbox,
    ) {
        if change.is_empty() {
            return out.reply(ticket.accept(Ok(results)));
        }
        let token = out.token();
        self.pending_commits.insert(token, (ticket, results));
        out.persist(token, self.store.begin(token, change, producer), producer);
    }

    pub fn delete_unused(
        &mut self,
        ticket: Ticket<ItemResults>,
        mut partitions: Vec<PartitionKey>,
        in_use: &TopicsInUse,
        out: &mut Outbox,
    ) {
        let result = |(topic, _): &PartitionKey| match in_use.may_contain(topic) {
            true => Err(GroupError::Subscribed),
            false => Ok(()),
        };
        let results = partitions.iter().map(result).collect();
        partitions.retain(|(topic, _)| !in_use.may_contain(topic));
        match partitions.is_empty() {
            true => out.reply(ticket.accept(Ok(results))),
            false => self.delete(Deletion::Offsets((ticket, results)), partitions, out),
        }
    }

    /// Writes the next batch of a deletion, which must have at least one record.
    pub fn delete(
        &mut self,
        mut deletion: Deletion,
        mut partitions: Vec<PartitionKey>,
        out: &mut Outbox,
    ) {
        let remaining = partitions.split_off(partitions.len().min(self.tombstones_per_batch));
        let token = out.token();
        let mut records = self.store.begin_deletion(token, partitions);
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
        token: WriteToken,
        outcome: Result<(), WriteError>,
        out: &mut Outbox,
    ) -> bool {
        match outcome {
            Ok(()) => self.store.finish(token),
            Err(_) => self.store.abandon(token),
        }
        let result = |too_large| {
            outcome.map_err(|why| match why {
                WriteError::Unavailable | WriteError::Overloaded => GroupError::NotAvailable,
                WriteError::TooLarge => too_large,
            })
        };
        if let Some((ticket, results)) = self.pending_commits.remove(&token) {
            out.reply(ticket.accept(result(GroupError::CommitTooLarge).map(|()| results)));
        }
        let Some((_, deletion, remaining)) = self.deleting.take_if(|(of, ..)| *of == token) else {
            return false;
        };
        let result = result(GroupError::GroupTooLarge);
        match deletion {
            _ if result.is_ok() && !remaining.is_empty() => self.delete(deletion, remaining, out),
            Deletion::Offsets((ticket, results)) => {
                out.reply(ticket.accept(result.map(|()| results)))
            }
            Deletion::Group { ticket, .. } => {
                if let Some(ticket) = ticket {
                    out.reply(ticket.accept(result));
                }
                return result.is_ok();
            }
        }
        false
    }

    pub fn on_topics_deleted(&mut self, topics: &BTreeSet<TopicId>, out: &mut Outbox) {
        self.discard(&self.store.of_topics(topics), out);
    }

    /// Deletes offsets without a request that waits for it.
    pub fn discard(&mut self, partitions: &[PartitionKey], out: &mut Outbox) {
        for partitions in partitions.chunks(self.tombstones_per_batch) {
            let token = out.token();
            let records = self.store.begin_deletion(token, partitions.to_vec());
            out.persist(token, records, None);
        }
    }

    /// Whether one batch of tombstones for `places` would leave no offset.
    pub fn is_last_batch(&self, partitions: &[PartitionKey]) -> bool {
        partitions.len() <= self.tombstones_per_batch && partitions == self.store.all()
    }

    /// Offsets of subscribed topics do not expire. For others, retention counts from the commit
    /// or from the time at which the group became empty, whichever is later.
    pub fn expired(
        &self,
        now: Millis,
        retention: Millis,
        in_use: &TopicsInUse,
        empty_since: Option<Millis>,
    ) -> Vec<PartitionKey> {
        self.store.expired(now, retention, |topic, offset| {
            let last_used = offset.commit_time.max(empty_since.unwrap_or(Millis::MIN));
            let used_now = in_use.may_contain(topic);
            (!used_now).then_some(last_used)
        })
    }
}

/// Validates each offset, and collects the accepted ones. Those at the positions
/// `of_deleted_topics` are refused.
pub(super) fn validate_offsets(
    now: Millis,
    limits: &GroupLimits,
    commit: CommitRequest,
    of_deleted_topics: &BTreeSet<usize>,
) -> (Vec<GroupResult>, OffsetChange) {
    let expire_time = commit
        .retention
        .map(|retention| now.saturating_add(retention));
    let mut change = OffsetChange::with_capacity(commit.offsets.len());
    let results = commit
        .offsets
        .into_iter()
        .enumerate()
        .map(|(position, offset)| {
            if of_deleted_topics.contains(&position) {
                return Err(GroupError::TopicDeleted);
            }
            if offset.metadata.len() > limits.offset_metadata_bytes_max {
                return Err(GroupError::MetadataTooLarge);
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
    (results, change)
}
