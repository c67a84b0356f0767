//! Handles JoinGroup for a classic group. `rebalance` decides when a generation begins.
//!
//! An instance id belongs to one member id at a time. Its previous holder is fenced.

use bytes::Bytes;

use super::member::{Member, NEW_MEMBER_TIMEOUT, elect_protocol};
use super::metadata::Replacement;
use super::rebalance::MembershipChange;
use super::state::{ClassicGroup, Phase};
use crate::event::{ClassicJoinRequest, GroupError, JoinReply, Millis, Name, Protocol, Ticket};
use crate::outbox::Outbox;

impl ClassicGroup {
    pub fn on_join(
        &mut self,
        now: Millis,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        match self.admit(&join) {
            Err(refusal) => out.reply(ticket.accept(JoinReply::Refused(refusal))),
            Ok(()) if !join.member_id.is_empty() => self.join_known(now, ticket, join, out),
            Ok(()) if join.instance_id.is_some() => self.join_static(now, ticket, join, out),
            Ok(()) => self.join_new_member(now, ticket, join, out),
        }
        self.metadata.update_next_timeout();
    }

    fn admit(&self, join: &ClassicJoinRequest) -> Result<(), GroupError> {
        let limits = &self.limits;
        let allowed = limits.session_timeout_ms_min..=limits.session_timeout_ms_max;
        if !allowed.contains(&join.session_timeout) {
            Err(GroupError::InvalidSessionTimeout)
        } else if !self.has_capacity_for(join) {
            Err(GroupError::GroupFull)
        } else if !self.metadata.supports(join) {
            Err(GroupError::InconsistentProtocol)
        } else {
            Ok(())
        }
    }

    /// During a rebalance, the first members to rejoin count towards the size limit.
    fn has_capacity_for(&self, join: &ClassicJoinRequest) -> bool {
        let instance = join.instance_id.as_ref();
        let id = instance
            .and_then(|id| self.metadata.static_members.get(id))
            .unwrap_or(&join.member_id);
        let known = self.metadata.members.get(id);
        let members_max = self.limits.members_max;
        match self.phase {
            Phase::Empty => true,
            Phase::Preparing { .. } => {
                let taken = self
                    .metadata
                    .members
                    .values()
                    .filter(|member| member.awaiting_join.is_some());
                known.is_some_and(|member| member.awaiting_join.is_some())
                    || taken.count() < members_max
            }
            Phase::Completing | Phase::Stable => {
                known.is_some() || self.metadata.members.len() < members_max
            }
        }
    }

    /// A client that supports it must first repeat the join with its new id. A lost response then
    /// leaves no phantom member for the others to wait for.
    fn join_new_member(
        &mut self,
        now: Millis,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        let id = join.fresh_member_id.clone();
        if join.supports_member_id_required {
            let expires_at = now.saturating_add(join.session_timeout);
            self.metadata.pending.insert(id.clone(), expires_at);
            out.reply(ticket.accept(JoinReply::MemberIdRequired(id)));
        } else {
            self.add_member(now, id, ticket, join, out);
        }
    }

    fn join_static(
        &mut self,
        now: Millis,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        let held_by = join
            .instance_id
            .as_ref()
            .and_then(|id| self.metadata.static_members.get(id))
            .cloned();
        match held_by {
            None => self.add_member(now, join.fresh_member_id.clone(), ticket, join, out),
            Some(old_id) if self.keeps_protocol(&old_id, &join.protocols) => {
                self.write_replacement(
                    Replacement {
                        ticket,
                        join,
                        old_id,
                    },
                    out,
                );
            }
            Some(old_id) => {
                let new_id = join.fresh_member_id.clone();
                self.metadata.rename(&old_id, &new_id, out);
                self.update_member(now, &new_id, ticket, join, "a static member rejoined", out);
            }
        }
    }

    /// Whether the group is stable and would choose the same protocol if the member's protocols
    /// were replaced by `protocols`. If so, the member's restart needs no rebalance.
    fn keeps_protocol(&self, id: &Name, protocols: &[Protocol]) -> bool {
        let member_protocols = self.metadata.members.values().map(|member| {
            if member.id == *id {
                protocols
            } else {
                &*member.protocols
            }
        });
        matches!(self.phase, Phase::Stable)
            && elect_protocol(member_protocols) == self.metadata.protocol
    }

    fn write_replacement(&mut self, replacement: Replacement, out: &mut Outbox) {
        let record = self.metadata.record_with(&replacement);
        self.write(
            MembershipChange::Replacement(Box::new(replacement)),
            vec![record],
            out,
        );
    }

    fn join_known(
        &mut self,
        now: Millis,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        let id = join.member_id.clone();
        if join.instance_id.is_none() && self.metadata.pending.remove(&id).is_some() {
            self.add_member(now, id, ticket, join, out);
        } else if let Err(refusal) = self.metadata.check_identity(&id, join.instance_id.as_ref()) {
            out.reply(ticket.accept(JoinReply::Refused(refusal)));
        } else {
            self.rejoin(now, ticket, join, out);
        }
    }

    fn rejoin(
        &mut self,
        now: Millis,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        let id = join.member_id.clone();
        let leads = self.metadata.leader.as_ref() == Some(&id);
        let unchanged = self
            .metadata
            .members
            .get(&id)
            .is_some_and(|member| member.has_protocols(&join.protocols));
        match self.phase {
            // The previous response was lost, so it is repeated.
            Phase::Completing if unchanged => {
                self.metadata.repeat_join_response(now, &id, ticket, out)
            }
            Phase::Stable if unchanged && !leads => {
                self.metadata.repeat_join_response(now, &id, ticket, out)
            }
            Phase::Stable if unchanged => {
                self.update_member(now, &id, ticket, join, "the leader asked for it", out);
            }
            Phase::Empty | Phase::Preparing { .. } | Phase::Completing | Phase::Stable => {
                self.update_member(
                    now,
                    &id,
                    ticket,
                    join,
                    "a member's protocols or subscription changed",
                    out,
                );
            }
        }
    }

    fn add_member(
        &mut self,
        now: Millis,
        id: Name,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        out: &mut Outbox,
    ) {
        if self.metadata.members.is_empty() {
            self.metadata.protocol_type = Some(join.protocol_type.clone());
        }
        if let Phase::Preparing {
            initial: Some(initial),
            ..
        } = &mut self.phase
        {
            initial.has_new_member = true;
        }
        if let Some(instance) = &join.instance_id {
            self.metadata
                .static_members
                .insert(instance.clone(), id.clone());
        }
        let reason = format!("{id} joins{}", reason_suffix(join.reason.as_ref()));
        let join_order = self.metadata.next_join_order();
        let member = new_member(now, id.clone(), join_order, ticket, join);
        self.metadata.members.insert(id, member);
        self.rebalance(now, &reason, out);
    }

    fn update_member(
        &mut self,
        now: Millis,
        id: &Name,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        why: &str,
        out: &mut Outbox,
    ) {
        let Some(member) = self.metadata.members.get_mut(id) else {
            out.reply(ticket.accept(JoinReply::Refused(GroupError::UnknownMember)));
            return;
        };
        let reason = format!("{why}: {id}{}", reason_suffix(join.reason.as_ref()));
        member.update(join);
        if let Some(earlier) = member.awaiting_join.replace(ticket) {
            // The member has repeated its request, perhaps over a new connection. Only the latest
            // request waits.
            out.reply(earlier.accept(JoinReply::Refused(GroupError::RebalanceInProgress)));
        }
        self.rebalance(now, &reason, out);
    }
}

fn reason_suffix(reason: Option<&Name>) -> String {
    reason
        .map(|reason| format!(" ({reason})"))
        .unwrap_or_default()
}

fn new_member(
    now: Millis,
    id: Name,
    join_order: u64,
    ticket: Ticket<JoinReply>,
    join: ClassicJoinRequest,
) -> Member {
    Member {
        id,
        instance_id: join.instance_id,
        client_id: join.client_id,
        client_host: join.client_host,
        rebalance_timeout: join.rebalance_timeout,
        session_timeout: join.session_timeout,
        protocols: join.protocols,
        assignment: Bytes::new(),
        join_order,
        is_new: true,
        has_synced: false,
        awaiting_join: Some(ticket),
        awaiting_sync: None,
        session_deadline: now.saturating_add(NEW_MEMBER_TIMEOUT),
    }
}
