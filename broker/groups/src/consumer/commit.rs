//! Decides who may commit and fetch the offsets of a consumer group, and which topics the group
//! uses.

use super::state::ConsumerGroup;
use crate::catalog::Catalog;
use crate::event::{CommitRequest, GroupError, GroupResult, Name, OffsetToCommit};
use crate::offsets::TopicsInUse;
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use std::collections::BTreeSet;

impl ConsumerGroup {
    pub fn check_commit(&self, commit: &CommitRequest, transactional: bool) -> GroupResult {
        let epoch = commit.generation;
        // Producers before KIP-447 do not name a member.
        let is_anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
        if epoch < 0 && (self.members.is_empty() || (transactional && is_anonymous)) {
            return Ok(());
        }
        let member = self.member(&commit.member_id, None)?;
        if !transactional && !member.is_classic() && !commit.supports_member_epoch {
            return Err(GroupError::CommitVersionTooOld);
        }
        let current = &member.state.current;
        // A commit can cross the heartbeat that raises the epoch. It is valid for the partitions
        // that the member has held ever since (KIP-1251).
        let is_held_since = |offset: &OffsetToCommit| {
            let partition = (Uuid::from_bytes(offset.topic_id), offset.partition);
            let since = current
                .assigned
                .get(&partition)
                .or(current.revoking.get(&partition));
            since.is_some_and(|since| (*since..current.epoch).contains(&epoch))
        };
        if epoch >= 0 && (epoch == current.epoch || commit.offsets.iter().all(is_held_since)) {
            Ok(())
        } else if member.is_classic() {
            Err(GroupError::IllegalGeneration)
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// The positions of those offsets in a commit that may belong to a deleted topic.
    ///
    /// A commit by name resolves to a recreated topic's new ID. While the member still holds the old topic's partition, its
    /// offset may be from either, because clients fetch from the new topic before they are assigned it. Storing an old offset would
    /// skip records. Only a leader epoch above the old topic's shows that the offset is a new one.
    pub fn offsets_of_deleted_topics(
        &self,
        commit: &CommitRequest,
        catalog: &Catalog,
    ) -> BTreeSet<usize> {
        let Ok(member) = self.member(&commit.member_id, None) else {
            return BTreeSet::new();
        };
        let current = &member.state.current;
        let is_unproven = |offset: &OffsetToCommit| {
            let partition = (Uuid::from_bytes(offset.topic_id), offset.partition);
            let is_held = current.assigned.contains_key(&partition)
                || current.revoking.contains_key(&partition);
            !is_held && offset.leader_epoch <= catalog.deleted_epoch_max(&partition.0)
        };
        let offsets = commit.offsets.iter().enumerate();
        let unproven: Vec<_> = offsets.filter(|(_, offset)| is_unproven(offset)).collect();
        if unproven.is_empty() {
            return BTreeSet::new();
        }
        let held = current.assigned.keys().chain(current.revoking.keys());
        let deleted = held.filter(|(topic, _)| catalog.name_of(topic).is_none());
        let indexes: BTreeSet<i32> = deleted.map(|(_, index)| *index).collect_btree();
        let refused = unproven.into_iter();
        let refused = refused.filter(|(_, offset)| indexes.contains(&offset.partition));
        refused.map(|(position, _)| position).collect_btree()
    }

    pub fn check_fetch(&self, id: &Name, epoch: i32) -> GroupResult {
        match self.member(id, None)? {
            member if member.state.current.epoch == epoch => Ok(()),
            member if member.is_classic() => Err(GroupError::IllegalGeneration),
            _ => Err(GroupError::StaleMemberEpoch),
        }
    }

    pub fn topics_in_use(&self, catalog: &Catalog) -> TopicsInUse {
        let (mut names, mut matched) = (BTreeSet::new(), BTreeSet::new());
        for member in self.members.values().map(|member| &member.state) {
            if member.metadata.regex.is_some() && self.epoch > self.assignment_epoch {
                return TopicsInUse::Unknown;
            }
            names.extend(member.metadata.topics.iter().cloned());
            if member.metadata.regex.is_some() {
                matched.extend(member.target.iter().map(|(topic, _)| topic));
            }
        }
        names.extend(
            matched
                .into_iter()
                .filter_map(|id| catalog.name_of(id))
                .map(Name::from),
        );
        TopicsInUse::Topics(names)
    }
}
