//! Handles SyncGroup: distributes the assignment that the group's leader computed.
//!
//! A member gets an assignment only for the generation that it names, and only after the assignment
//! is committed.

use std::collections::BTreeMap;

use bytes::Bytes;
use logd_proto::collect::CollectBTree;

use super::rebalance::MembershipChange;
use super::state::{ClassicGroup, Phase, STABLE_WITHOUT_ASSIGNMENTS};
use crate::event::{
    ClassicSyncRequest, ClassicSyncResponse, GroupError, Millis, Name, SyncReply, Ticket,
};
use crate::outbox::Outbox;
use logd_base::text::plural;

impl ClassicGroup {
    pub fn on_sync(
        &mut self,
        now: Millis,
        ticket: Ticket<SyncReply>,
        sync: ClassicSyncRequest,
        out: &mut Outbox,
    ) {
        if let Err(refusal) = self.check_sync(&sync) {
            out.reply(ticket.accept(Err(refusal)));
        } else if matches!(self.phase, Phase::Completing) {
            self.metadata.delay_sync(&sync.member_id, ticket, out);
            if self.metadata.leader.as_ref() == Some(&sync.member_id) {
                self.write_assignment(now, sync.assignments, out);
            }
        } else {
            let response = self.sync_member(now, &sync.member_id);
            out.reply(ticket.accept(response));
        }
        self.metadata.update_next_timeout();
    }

    fn check_sync(&self, sync: &ClassicSyncRequest) -> Result<(), GroupError> {
        self.metadata
            .check_member(&sync.member_id, sync.instance_id.as_ref(), sync.generation)?;
        let differs =
            |reported: &Option<Name>, ours: &Option<Name>| reported.is_some() && reported != ours;
        if differs(&sync.protocol_type, &self.metadata.protocol_type)
            || differs(&sync.protocol, &self.metadata.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        match self.phase {
            Phase::Completing | Phase::Stable => Ok(()),
            Phase::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            Phase::Empty => Err(GroupError::UnknownMember),
        }
    }

    fn write_assignment(&mut self, now: Millis, assignments: Vec<(Name, Bytes)>, out: &mut Outbox) {
        let by_member: BTreeMap<Name, Bytes> = assignments.into_iter().collect_btree();
        let has_assignment = |id| {
            by_member
                .get(id)
                .is_some_and(|assignment| !assignment.is_empty())
        };
        let since = match self.metadata.members.keys().any(has_assignment) {
            true => out.timestamp(now),
            false => STABLE_WITHOUT_ASSIGNMENTS,
        };
        let record = self.metadata.record(
            self.metadata.generation,
            self.metadata.protocol.clone(),
            self.metadata.leader.clone(),
            since,
            // A member that the leader left out gets an empty assignment.
            |member| by_member.get(&member.id).cloned().unwrap_or_default(),
        );
        self.write(
            MembershipChange::Assignment {
                assignments: by_member,
                since,
            },
            vec![record],
            out,
        );
    }

    /// Applies a committed assignment, and responds to the waiting members.
    pub(super) fn assign(
        &mut self,
        now: Millis,
        mut by_member: BTreeMap<Name, Bytes>,
        since: Millis,
        out: &mut Outbox,
    ) {
        for member in self.metadata.members.values_mut() {
            member.assignment = by_member.remove(&member.id).unwrap_or_default();
        }
        self.phase = Phase::Stable;
        self.metadata.state_since = Some(since);
        out.log(format!("stable at generation {}", self.metadata.generation));
        let ids: Vec<Name> = self.metadata.members.keys().cloned().collect();
        for id in ids {
            let ticket = self
                .metadata
                .members
                .get_mut(&id)
                .and_then(|member| member.awaiting_sync.take());
            if let Some(ticket) = ticket {
                let response = self.sync_member(now, &id);
                out.reply(ticket.accept(response));
            }
        }
        self.clear_sync_deadline_if_all_synced();
    }

    fn sync_member(&mut self, now: Millis, id: &Name) -> SyncReply {
        let protocol_type = self.metadata.protocol_type.clone().unwrap_or_default();
        let protocol = self.metadata.protocol.clone().unwrap_or_default();
        let member = self
            .metadata
            .members
            .get_mut(id)
            .ok_or(GroupError::UnknownMember)?;
        member.has_synced = true;
        member.renew_session(now);
        let assignment = member.assignment.clone();
        self.clear_sync_deadline_if_all_synced();
        Ok(ClassicSyncResponse {
            protocol_type,
            protocol,
            assignment,
        })
    }

    fn clear_sync_deadline_if_all_synced(&mut self) {
        let stable = matches!(self.phase, Phase::Stable);
        if stable
            && self
                .metadata
                .members
                .values()
                .all(|member| member.has_synced)
        {
            self.sync_deadline = None;
        }
    }

    /// Removes the members that joined but never synced, because nobody reads their partitions.
    pub(super) fn on_sync_deadline(&mut self, now: Millis, out: &mut Outbox) {
        self.sync_deadline = None;
        let missing: Vec<Name> = self
            .metadata
            .members
            .values()
            .filter(|member| !member.has_synced)
            .map(|member| member.id.clone())
            .collect();
        for id in &missing {
            self.metadata.remove_member(id, out);
        }
        if let Some(first) = missing.first() {
            let reason = format!(
                "{} never synced, first {first}",
                plural(missing.len(), "member")
            );
            self.membership_shrank(now, &reason, out);
        }
    }
}
