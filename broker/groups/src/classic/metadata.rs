//! The generation and members of a classic group: what its record stores, and the members' waiting
//! requests.
//!
//! Knows nothing of the group's phase. `ClassicGroup` decides when these change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::member::{Member, subscribed_topics};
use crate::event::{
    ClassicJoinRequest, ClassicJoinResponse, GroupError, JoinReply, JoinedMember, LeavingMember,
    Millis, Name, Protocol, SyncReply, Ticket,
};
use crate::offsets::TopicsInUse;
use crate::outbox::Outbox;
use crate::record::{GroupRecord, MemberRecord, Record};

/// A static member that came back under a new id while the group is stable.
#[derive(Debug)]
pub(super) struct Replacement {
    pub(super) ticket: Ticket<JoinReply>,
    pub(super) join: ClassicJoinRequest,
    pub(super) old_id: Name,
}

#[derive(Debug, Default)]
pub(crate) struct ClassicMetadata {
    pub(super) generation: i32,
    pub(super) protocol_type: Option<Name>,
    pub(super) protocol: Option<Name>,
    pub(super) leader: Option<Name>,
    pub(super) state_since: Option<Millis>,
    pub(super) members: BTreeMap<Name, Member>,
    /// Instance id to member id.
    pub(super) static_members: BTreeMap<Name, Name>,
    /// Member ids that were issued but not yet used, with their expiry times.
    pub(super) pending: BTreeMap<Name, Millis>,
    /// No session or pending member id expires earlier. Heartbeats do not keep it exact, because
    /// that takes a scan of the members.
    pub(super) next_timeout: Option<Millis>,
    last_join_order: u64,
}

impl ClassicMetadata {
    pub fn restore_generation(&mut self, now: Millis, record: GroupRecord) {
        self.generation = record.generation;
        self.protocol_type = Some(record.protocol_type);
        self.protocol = record.protocol;
        self.leader = record.leader;
        self.state_since = Some(record.state_since);
        let protocol = self.protocol.clone().unwrap_or_default();
        for member in record.members {
            if let Some(instance) = &member.instance_id {
                self.static_members
                    .insert(instance.clone(), member.member_id.clone());
            }
            let join_order = self.next_join_order();
            let member = Member::restore(member, &protocol, join_order, now);
            self.members.insert(member.id.clone(), member);
        }
    }

    /// The current generation; 0 before the first.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// Such as `consumer`; `None` for a group that only stores offsets.
    pub fn protocol_type(&self) -> Option<&Name> {
        self.protocol_type.as_ref()
    }

    pub fn state_since(&self) -> Option<Millis> {
        self.state_since
    }

    /// Counts the members of this generation and those that are joining the next.
    pub fn members_count(&self) -> usize {
        self.members.len()
    }

    /// Whether a member id was issued that is still to be used.
    pub fn has_pending_members(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The members of the current generation, with the protocols that they support.
    pub fn export_members(&self) -> Vec<(MemberRecord, Vec<Protocol>)> {
        let protocol = self.protocol.clone().unwrap_or_default();
        let members = self.members.values().filter(|member| !member.is_new);
        members
            .map(|m| {
                (
                    m.record(&protocol, m.assignment.clone()),
                    m.protocols.clone(),
                )
            })
            .collect()
    }

    #[cfg(test)]
    pub fn generation_record(&self) -> GroupRecord {
        let protocol = self.protocol.clone().unwrap_or_default();
        GroupRecord {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_since: self.state_since.unwrap_or_default(),
            members: self
                .members
                .values()
                .map(|member| member.record(&protocol, member.assignment.clone()))
                .collect(),
        }
    }

    /// Checks the sender's identity and generation.
    pub(super) fn check_member(
        &self,
        member_id: &Name,
        instance_id: Option<&Name>,
        generation: i32,
    ) -> Result<(), GroupError> {
        self.check_identity(member_id, instance_id)?;
        if generation == self.generation {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Whether the sender is this member, and not a process that was replaced.
    pub(super) fn check_identity(
        &self,
        member_id: &Name,
        instance_id: Option<&Name>,
    ) -> Result<(), GroupError> {
        if let Some(instance) = instance_id {
            match self.static_members.get(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(holder) if holder != member_id => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) {
            Ok(())
        } else {
            Err(GroupError::UnknownMember)
        }
    }

    pub fn renew_session(&mut self, now: Millis, member_id: &Name) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.renew_session(now);
            // The new deadline is the earlier one if the member is new, or has shortened its timeout.
            let timeouts = self.next_timeout.into_iter().chain(member.expires_at());
            self.next_timeout = timeouts.min();
        }
    }

    /// When the first session or pending member id expires. Visits every member.
    pub fn earliest_timeout(&self) -> Option<Millis> {
        let sessions = self.members.values().filter_map(Member::expires_at);
        sessions.chain(self.pending.values().copied()).min()
    }

    /// Must follow every change of the members, except for [`Self::renew_session`].
    pub(super) fn update_next_timeout(&mut self) {
        self.next_timeout = self.earliest_timeout();
    }

    pub(super) fn next_join_order(&mut self) -> u64 {
        self.last_join_order += 1;
        self.last_join_order
    }

    pub(super) fn subscriptions(&self) -> TopicsInUse {
        let protocol = self.protocol.clone().unwrap_or_default();
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            match subscribed_topics(&member.metadata(&protocol)) {
                Some(more) => topics.extend(more),
                None => return TopicsInUse::Unknown,
            }
        }
        TopicsInUse::Topics(topics)
    }

    pub(super) fn supports(&self, join: &ClassicJoinRequest) -> bool {
        let has_protocols = !join.protocol_type.is_empty() && !join.protocols.is_empty();
        let same_type = self.protocol_type.as_ref() == Some(&join.protocol_type);
        // This runs for every join of a rebalance, so it must not compare all pairs of members.
        let is_common =
            |offered: &Protocol| self.members.values().all(|m| m.supports(&offered.name));
        let in_common = || join.protocols.iter().any(is_common);
        has_protocols && (self.members.is_empty() || (same_type && in_common()))
    }

    /// The group's record as it will be after the static member is replaced.
    pub(super) fn record_with(&self, replacement: &Replacement) -> Record {
        let Replacement { join, old_id, .. } = replacement;
        let new_id = &join.fresh_member_id;
        let leader = self
            .leader
            .clone()
            .map(|id| if id == *old_id { new_id.clone() } else { id });
        let record = self.record(
            self.generation,
            self.protocol.clone(),
            leader,
            self.state_since.unwrap_or_default(),
            |member| member.assignment.clone(),
        );
        let Record::Group(Some(mut group)) = record else {
            return record;
        };
        let protocol = self.protocol.clone().unwrap_or_default();
        substitute(&mut group, old_id, join, &protocol);
        Record::Group(Some(group))
    }

    /// Applies a replacement whose record is committed.
    pub(super) fn replace(&mut self, now: Millis, replacement: Replacement, out: &mut Outbox) {
        let Replacement {
            ticket,
            join,
            old_id,
        } = replacement;
        let new_id = join.fresh_member_id.clone();
        let leader_before = self.leader.clone().unwrap_or_default();
        self.rename(&old_id, &new_id, out);
        let supports_skip_assignment = join.supports_skip_assignment;
        if let Some(member) = self.members.get_mut(&new_id) {
            member.update(join);
            member.renew_session(now);
        }
        let joined = self.join_response(&new_id);
        let response = if supports_skip_assignment {
            // The leader sees the members, so it can notice that their topics changed.
            ClassicJoinResponse {
                skip_assignment: !joined.members.is_empty(),
                ..joined
            }
        } else {
            // An old client that learns that it leads would compute a new assignment. Given the
            // former leader's id, it fetches its assignment like any other member.
            ClassicJoinResponse {
                leader: leader_before,
                members: Vec::new(),
                ..joined
            }
        };
        out.reply(ticket.accept(JoinReply::Joined(response)));
    }

    /// Gives a member a new id. Waiting requests of the old id are fenced.
    pub(super) fn rename(&mut self, old_id: &Name, new_id: &Name, out: &mut Outbox) {
        let Some(mut member) = self.members.remove(old_id) else {
            return;
        };
        if let Some(ticket) = member.awaiting_join.take() {
            out.reply(ticket.accept(JoinReply::Refused(GroupError::FencedInstance)));
        }
        if let Some(ticket) = member.awaiting_sync.take() {
            out.reply(ticket.accept(Err(GroupError::FencedInstance)));
        }
        if let Some(instance) = &member.instance_id {
            out.log(format!("{new_id} replaces {old_id} as {instance}"));
            self.static_members.insert(instance.clone(), new_id.clone());
        }
        if self.leader.as_ref() == Some(old_id) {
            self.leader = Some(new_id.clone());
        }
        member.id = new_id.clone();
        self.members.insert(new_id.clone(), member);
    }

    pub(super) fn repeat_join_response(
        &mut self,
        now: Millis,
        id: &Name,
        ticket: Ticket<JoinReply>,
        out: &mut Outbox,
    ) {
        self.renew_session(now, id);
        out.reply(ticket.accept(JoinReply::Joined(self.join_response(id))));
    }

    /// Removes a member and fails its waiting requests.
    pub(super) fn remove_member(&mut self, id: &Name, out: &mut Outbox) {
        let Some(mut member) = self.members.remove(id) else {
            return;
        };
        if let Some(ticket) = member.awaiting_join.take() {
            out.reply(ticket.accept(JoinReply::Refused(GroupError::UnknownMember)));
        }
        if let Some(ticket) = member.awaiting_sync.take() {
            out.reply(ticket.accept(Err(GroupError::UnknownMember)));
        }
        if let Some(instance) = &member.instance_id {
            self.static_members.remove(instance);
        }
        if self.leader.as_ref() == Some(id) {
            self.leader = None;
        }
    }

    pub(super) fn leave(
        &mut self,
        leaving: &LeavingMember,
        out: &mut Outbox,
    ) -> Result<(), GroupError> {
        let LeavingMember {
            member_id,
            instance_id,
            ..
        } = leaving;
        if instance_id.is_none() && self.pending.remove(member_id).is_some() {
            return Ok(());
        }
        let held_by = instance_id
            .as_ref()
            .and_then(|instance| self.static_members.get(instance));
        let id = match held_by {
            // An administrator removes a static member by its instance id alone.
            Some(holder) if member_id.is_empty() => holder.clone(),
            _ => member_id.clone(),
        };
        self.check_identity(&id, instance_id.as_ref())?;
        self.remove_member(&id, out);
        Ok(())
    }

    pub(super) fn delay_sync(&mut self, id: &Name, ticket: Ticket<SyncReply>, out: &mut Outbox) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.has_synced = true;
        if let Some(earlier) = member.awaiting_sync.replace(ticket) {
            out.reply(earlier.accept(Err(GroupError::RebalanceInProgress)));
        }
    }

    /// Fails every waiting SyncGroup request.
    pub(super) fn fail_waiting_syncs(
        &mut self,
        now: Millis,
        refusal: GroupError,
        out: &mut Outbox,
    ) {
        for member in self.members.values_mut() {
            if let Some(ticket) = member.awaiting_sync.take() {
                member.renew_session(now);
                out.reply(ticket.accept(Err(refusal)));
            }
        }
    }

    /// The longest rebalance timeout of any member. A record from the log may hold a negative one.
    pub(super) fn rebalance_timeout(&self) -> Millis {
        let timeouts = self.members.values().map(|member| member.rebalance_timeout);
        timeouts.max().unwrap_or(0).max(0)
    }

    /// Removes the members that have not rejoined. A static member stays until its session expires.
    pub(super) fn drop_absent_members(&mut self, out: &mut Outbox) {
        let absent: Vec<Name> = self
            .members
            .values()
            .filter(|member| member.awaiting_join.is_none() && member.instance_id.is_none())
            .map(|member| member.id.clone())
            .collect();
        for id in absent {
            out.log(format!("member {id} did not rejoin in time"));
            self.remove_member(&id, out);
        }
    }

    /// Keeps the leader if it has rejoined. Otherwise picks the oldest member that has.
    pub(super) fn elect_leader(&self) -> Option<Name> {
        let has_rejoined = |member: &&Member| member.awaiting_join.is_some();
        let incumbent = self
            .leader
            .as_ref()
            .and_then(|id| self.members.get(id))
            .filter(has_rejoined);
        incumbent
            .or_else(|| {
                self.members
                    .values()
                    .filter(has_rejoined)
                    .min_by_key(|member| member.join_order)
            })
            .map(|member| member.id.clone())
    }

    /// Builds the group's record for a change that is not yet applied.
    pub(super) fn record(
        &self,
        generation: i32,
        protocol: Option<Name>,
        leader: Option<Name>,
        state_since: Millis,
        assignment_of: impl Fn(&Member) -> Bytes,
    ) -> Record {
        let name = protocol.clone().unwrap_or_default();
        let members = self
            .members
            .values()
            .map(|member| member.record(&name, assignment_of(member)))
            .collect();
        Record::Group(Some(GroupRecord {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation,
            protocol,
            leader,
            state_since,
            members,
        }))
    }

    /// A member's JoinGroup response for the current generation. The leader's lists all members.
    pub(super) fn join_response(&self, member_id: &Name) -> ClassicJoinResponse {
        let leads = self.leader.as_ref() == Some(member_id);
        ClassicJoinResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: self.protocol.clone().unwrap_or_default(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.clone(),
            members: if leads {
                self.joined_members()
            } else {
                Vec::new()
            },
            skip_assignment: false,
        }
    }

    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.clone().unwrap_or_default();
        self.members
            .values()
            .map(|member| JoinedMember {
                member_id: member.id.clone(),
                instance_id: member.instance_id.clone(),
                metadata: member.metadata(&protocol),
            })
            .collect()
    }
}

fn substitute(group: &mut GroupRecord, old_id: &Name, join: &ClassicJoinRequest, protocol: &Name) {
    for member in group
        .members
        .iter_mut()
        .filter(|member| member.member_id == *old_id)
    {
        member.member_id = join.fresh_member_id.clone();
        member.client_id = join.client_id.clone();
        member.client_host = join.client_host.clone();
        member.rebalance_timeout = join.rebalance_timeout;
        member.session_timeout = join.session_timeout;
        member.subscription = super::member::metadata_of(&join.protocols, protocol);
    }
    group.members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
}
