//! The members and epochs of a consumer group, and the changes that all requests are built from.

use super::job::{AssignmentJob, JobId};
use super::journal::{Journal, Sequence};
use super::messages::{ConsumerDescription, JOIN_EPOCH, MemberState};
use crate::catalog::{Catalog, Requester};
use crate::event::{GroupError, GroupResult, Millis, Name};
use crate::limits::GroupLimits;
use crate::outbox::Outbox;
use crate::record::Record;
use logd_proto::assignor::Assignor;
use logd_proto::consumer_group_records::{
    ConsumerRecord, CurrentAssignment, MemberMetadata, PartitionId, Partitions,
};
use regex::bytes::Regex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// With the limit on a member's assignment, these keep all of its records within one batch.
const IDS_BYTES_MAX: usize = 8 << 10;
const METADATA_BYTES_MAX: usize = 256 << 10;

/// The inputs and outputs of one step.
pub(crate) struct Context<'a> {
    pub now: Millis,
    pub limits: &'a GroupLimits,
    pub catalog: &'a Catalog,
    pub journal: &'a mut Journal,
    pub out: &'a mut Outbox,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub state: MemberState,
    /// Unknown from a failover until the member's next heartbeat.
    pub requester: Option<Requester>,
    /// The target follows the subscription once the assignment epoch has reached this group epoch.
    pub subscription_epoch: i32,
    /// The member's pattern, kept only while its target may be that of an earlier one.
    pub compiled_regex: Option<Regex>,
    pub session_deadline: Millis,
    /// The deadline for revoking partitions or, for a classic member, for its next JoinGroup or SyncGroup.
    pub rebalance_deadline: Option<Millis>,
    /// Responses to the member wait for this change.
    pub last_change: Sequence,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.state.metadata.classic.is_some()
    }

    pub fn is_reconciled_to(&self, epoch: i32) -> bool {
        let current = &self.state.current;
        current.epoch == epoch && current.revoking.is_empty() && !current.awaits_release
    }

    pub fn start_rebalance_timer(&mut self, now: Millis) {
        let timeout = self.state.metadata.rebalance_timeout_ms.max(0);
        self.rebalance_deadline
            .get_or_insert(now.saturating_add(timeout.into()));
    }

    fn deadline(&self) -> Millis {
        self.session_deadline
            .min(self.rebalance_deadline.unwrap_or(Millis::MAX))
    }
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    /// Increases when members, subscriptions or topics change.
    pub(super) epoch: i32,
    /// The group epoch that the members' targets were computed for.
    pub(super) assignment_epoch: i32,
    pub(super) assignment_time: Millis,
    pub(super) members: BTreeMap<Name, Member>,
    /// Member ids by instance id.
    pub(super) instances: BTreeMap<Name, Name>,
    /// The partitions that some member has been assigned and has not released.
    pub(super) held: Partitions,
    /// The catalog version that the targets were computed from.
    pub(super) catalog_version: Option<u64>,
    pub(super) running_job: Option<JobId>,
    pub(super) unstarted_job: Option<Box<AssignmentJob>>,
    pub(super) last_job_time: Option<Millis>,
    /// No member times out earlier. Heartbeats need not keep it exact.
    next_timeout: Millis,
}

fn held_by(current: &CurrentAssignment) -> impl Iterator<Item = &PartitionId> {
    current.assigned.keys().chain(current.revoking.keys())
}

/// A member's records, or their tombstones.
pub(super) fn member_records(id: &Name, state: Option<&MemberState>) -> [ConsumerRecord; 3] {
    let mut records = [
        ConsumerRecord::Member(id.clone(), state.map(|s| s.metadata.clone())),
        ConsumerRecord::Target(id.clone(), state.map(|s| s.target.clone())),
        ConsumerRecord::Current(id.clone(), state.map(|s| s.current.clone())),
    ];
    if state.is_none() {
        records.reverse();
    }
    records
}

pub(super) fn check_size(
    id: &Name,
    metadata: &Arc<MemberMetadata>,
    journal: &Journal,
) -> GroupResult {
    let optional = [&metadata.instance_id, &metadata.rack_id]
        .into_iter()
        .flatten();
    if journal.group_id().len() + id.len() + optional.map(|id| id.len()).sum::<usize>()
        > IDS_BYTES_MAX
    {
        return Err(GroupError::InvalidRequest(
            "the group, member, instance and rack ids exceed 8 KiB together",
        ));
    }
    let record = ConsumerRecord::Member(id.clone(), Some(metadata.clone()));
    if journal.size_of(&[record.into()]) > METADATA_BYTES_MAX {
        return Err(GroupError::InvalidRequest(
            "the subscription exceeds 256 KiB; use a regular expression",
        ));
    }
    Ok(())
}

impl ConsumerGroup {
    pub(super) fn new(epoch: i32, assignment_epoch: i32, assignment_time: Millis) -> Self {
        Self {
            epoch,
            assignment_epoch,
            assignment_time,
            next_timeout: Millis::MAX,
            ..Self::default()
        }
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    pub fn members_count(&self) -> usize {
        self.members.len()
    }

    pub fn empty_since(&self) -> Option<Millis> {
        self.members.is_empty().then_some(self.assignment_time)
    }

    pub fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self
            .members
            .values()
            .all(|m| m.is_reconciled_to(self.epoch))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(super) fn assignor(&self) -> Assignor {
        Assignor::elect(
            self.members
                .values()
                .filter_map(|m| m.state.metadata.assignor.as_deref()),
        )
    }

    pub fn describe(&self) -> ConsumerDescription {
        ConsumerDescription {
            state: self.state_name(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor(),
            members: self
                .members
                .iter()
                .map(|(id, m)| (id.clone(), m.state.clone()))
                .collect(),
        }
    }

    pub fn tombstones(&self) -> Vec<Record> {
        let members = self.members.keys().flat_map(|id| member_records(id, None));
        let epochs = [
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::GroupEpoch(None),
        ];
        members.chain(epochs).map(Record::from).collect()
    }

    pub(super) fn epoch_records(&self) -> [ConsumerRecord; 2] {
        [
            ConsumerRecord::GroupEpoch(Some(self.epoch)),
            ConsumerRecord::TargetEpoch(Some((self.assignment_epoch, self.assignment_time))),
        ]
    }

    pub(super) fn member(
        &self,
        id: &Name,
        instance_id: Option<&Name>,
    ) -> Result<&Member, GroupError> {
        match instance_id.map(|instance| self.instances.get(instance)) {
            Some(None) => Err(GroupError::UnknownMember),
            Some(Some(holder)) if holder != id => Err(GroupError::FencedInstance),
            _ => self.members.get(id).ok_or(GroupError::UnknownMember),
        }
    }

    pub(super) fn member_mut(&mut self, id: &Name) -> Result<&mut Member, GroupError> {
        self.members.get_mut(id).ok_or(GroupError::UnknownMember)
    }

    /// Adds a member in memory, and starts its timers.
    pub(super) fn insert(
        &mut self,
        id: &Name,
        state: MemberState,
        now: Millis,
        limits: &GroupLimits,
    ) {
        self.held.extend(held_by(&state.current));
        self.instances.extend(
            state
                .metadata
                .instance_id
                .clone()
                .map(|instance| (instance, id.clone())),
        );
        self.members.insert(
            id.clone(),
            Member {
                state,
                subscription_epoch: self.epoch,
                ..Member::default()
            },
        );
        self.renew_session(id, now, limits);
    }

    fn take(&mut self, id: &Name) -> Option<MemberState> {
        let state = self.members.remove(id)?.state;
        for partition in held_by(&state.current) {
            self.held.remove(partition);
        }
        if let Some(instance) = &state.metadata.instance_id {
            self.instances.remove(instance);
        }
        Some(state)
    }

    /// Also schedules the member's rebalance deadline, so call it after changing that.
    pub(super) fn renew_session(&mut self, id: &Name, now: Millis, limits: &GroupLimits) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let timeout = match &member.state.metadata.classic {
            Some(classic) => classic.session_timeout_ms.into(),
            None => limits.consumer.session_timeout_ms,
        };
        member.session_deadline = now.saturating_add(timeout);
        if !member.state.current.revoking.is_empty() {
            member.start_rebalance_timer(now);
        }
        self.next_timeout = self.next_timeout.min(member.deadline());
    }

    pub(super) fn check_size_limit(
        &self,
        id: &Name,
        instance_id: Option<&Name>,
        limits: &GroupLimits,
    ) -> GroupResult {
        let is_known = self.members.contains_key(id)
            || instance_id.is_some_and(|instance| self.instances.contains_key(instance));
        (is_known || self.members.len() < limits.members_max)
            .then_some(())
            .ok_or(GroupError::GroupFull)
    }

    /// Adds or updates a member. A new static member inherits the partitions of its predecessor.
    pub(super) fn upsert(
        &mut self,
        id: &Name,
        metadata: MemberMetadata,
        cx: &mut Context<'_>,
    ) -> GroupResult {
        match self.members.get(id).map(|member| &*member.state.metadata) {
            Some(known) if *known == metadata => return Ok(()),
            Some(known) if known.instance_id != metadata.instance_id => {
                return Err(GroupError::FencedInstance);
            }
            _ => {}
        }
        let metadata = Arc::new(metadata);
        self.check_size_limit(id, metadata.instance_id.as_ref(), cx.limits)?;
        check_size(id, &metadata, cx.journal)?;

        let mut records = Vec::new();
        let holder = metadata
            .instance_id
            .as_ref()
            .and_then(|instance| self.instances.get(instance))
            .cloned();
        let before = if let Some(member) = self.members.get_mut(id) {
            records.push(ConsumerRecord::Member(id.clone(), Some(metadata.clone())));
            Some(std::mem::replace(
                &mut member.state.metadata,
                metadata.clone(),
            ))
        } else if let Some(holder) = holder
            && let Some(mut state) = self.take(&holder)
        {
            cx.out
                .log(format!("member {id:?} replaces static member {holder:?}"));
            let current = Arc::make_mut(&mut state.current);
            (current.epoch, current.previous_epoch) = (JOIN_EPOCH, JOIN_EPOCH);
            let before = std::mem::replace(&mut state.metadata, metadata.clone());
            records.extend(member_records(&holder, None));
            records.extend(member_records(id, Some(&state)));
            self.insert(id, state, cx.now, cx.limits);
            Some(before)
        } else {
            cx.out.log(format!(
                "member {id:?} joined from {}",
                metadata.client_host
            ));
            records.push(ConsumerRecord::Member(id.clone(), Some(metadata.clone())));
            let state = MemberState {
                metadata: metadata.clone(),
                ..MemberState::default()
            };
            self.insert(id, state, cx.now, cx.limits);
            None
        };
        let inputs = |m: &MemberMetadata| (m.topics.clone(), m.regex.clone(), m.assignor.clone());
        if before.is_none_or(|before| inputs(&before) != inputs(&metadata)) {
            self.epoch = self.epoch.saturating_add(1);
            self.member_mut(id)?.subscription_epoch = self.epoch;
            records.push(ConsumerRecord::GroupEpoch(Some(self.epoch)));
        }
        self.member_mut(id)?.last_change = cx.journal.append(records);
        Ok(())
    }

    pub(super) fn set_current(
        &mut self,
        id: &Name,
        current: CurrentAssignment,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self
            .members
            .get_mut(id)
            .filter(|m| *m.state.current != current)
        else {
            return;
        };
        for partition in held_by(&member.state.current) {
            self.held.remove(partition);
        }
        self.held.extend(held_by(&current));
        member.rebalance_deadline = None;
        member.state.current = Arc::new(current);
        member.last_change = cx.journal.append([ConsumerRecord::Current(
            id.clone(),
            Some(member.state.current.clone()),
        )]);
    }

    pub(super) fn remove(&mut self, id: &Name, reason: &str, cx: &mut Context<'_>) {
        self.take(id);
        cx.out.log(format!("member {id:?} removed: {reason}"));
        self.epoch = self.epoch.saturating_add(1);
        if self.members.is_empty() {
            *self = Self::new(self.epoch, self.epoch, cx.out.timestamp(cx.now));
        }
        cx.journal.append(
            member_records(id, None)
                .into_iter()
                .chain(self.epoch_records()),
        );
    }

    pub fn next_deadline(&self, limits: &GroupLimits) -> Option<Millis> {
        let assignment = self.next_job_time(limits).unwrap_or(Millis::MAX);
        (!self.members.is_empty()).then_some(self.next_timeout.min(assignment))
    }

    pub fn on_tick(&mut self, cx: &mut Context<'_>) {
        let expired = self
            .members
            .iter()
            .filter(|(_, member)| member.deadline() <= cx.now);
        let expired = expired.map(|(id, member)| match member.session_deadline <= cx.now {
            true => (id.clone(), "its session timed out"),
            false => (
                id.clone(),
                "it did not complete a rebalance within max.poll.interval.ms",
            ),
        });
        for (id, reason) in expired.collect::<Vec<_>>() {
            self.remove(&id, reason, cx);
        }
        self.next_timeout = self
            .members
            .values()
            .map(Member::deadline)
            .min()
            .unwrap_or(Millis::MAX);
        self.update_target(cx);
    }
}
