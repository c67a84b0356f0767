//! The members and generation of a classic group.
//!
//! A generation, leader or assignment takes effect only when its record is committed, so a crash
//! cannot undo what a client was told. At most one such change is in flight; until it completes,
//! the caller holds back requests that could cause another.

use std::collections::BTreeMap;

use super::member::Member;
use super::rebalance::{Change, Initial};
use crate::event::{
    Description, Heartbeat, MemberDescription, Millis, Name, Protocol, Refusal, Token, WriteError,
};
use crate::limits::Limits;
use crate::outbox::Outbox;
use crate::record::{GroupRecord, MemberRecord, Record};

/// Stands for the time since which a group is stable, if nobody got a share. The record of a generation that still waits for
/// its leader has no shares either, but a real time.
pub(super) const STABLE_WITHOUT_SHARES: Millis = -1;

/// Where a group is in its life.
#[derive(Debug)]
pub(super) enum Phase {
    /// No members.
    Empty,
    /// Members are called to join the next generation.
    Preparing {
        /// Members that have not joined by then are removed.
        deadline: Millis,
        /// Set while a group that was empty waits for more members.
        initial: Option<Initial>,
    },
    /// A generation has begun; its leader computes the assignment.
    Completing,
    /// Every member can get its assignment.
    Stable,
}

/// A change of the membership on its way into the log.
#[derive(Debug)]
pub(super) struct Writing {
    pub(super) token: Token,
    pub(super) change: Change,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub limits: Limits,
    pub(super) phase: Phase,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<Name>,
    pub(super) protocol: Option<Name>,
    pub(super) leader: Option<Name>,
    pub(super) state_since: Option<Millis>,
    pub(super) members: BTreeMap<Name, Member>,
    /// Instance id to member id.
    pub(super) statics: BTreeMap<Name, Name>,
    /// Ids given out but not yet used, with the time they lapse.
    pub(super) pending: BTreeMap<Name, Millis>,
    /// Members of this generation that have not asked for their assignment by then are removed.
    pub(super) sync_deadline: Option<Millis>,
    pub(super) writing: Option<Writing>,
    next_seniority: u64,
}

impl ClassicGroup {
    /// A group in which nothing has happened yet.
    pub fn new(limits: Limits) -> ClassicGroup {
        ClassicGroup {
            limits,
            phase: Phase::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            state_since: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            pending: BTreeMap::new(),
            sync_deadline: None,
            writing: None,
            next_seniority: 0,
        }
    }

    pub fn restore_generation(&mut self, now: Millis, record: GroupRecord) {
        self.generation = record.generation;
        self.protocol_type = Some(record.protocol_type);
        self.protocol = record.protocol;
        self.leader = record.leader;
        self.state_since = Some(record.state_since);
        let protocol = self.protocol.clone().unwrap_or_default();
        for member in record.members {
            if let Some(instance) = &member.instance_id {
                self.statics
                    .insert(instance.clone(), member.member_id.clone());
            }
            let seniority = self.seniority();
            let member = Member::restore(member, &protocol, seniority, now);
            self.members.insert(member.id.clone(), member);
        }
    }

    /// Starts the clocks of a group that was read from the log.
    pub fn wake(&mut self, now: Millis, out: &mut Outbox) {
        for member in self.members.values_mut() {
            member.renew_session(now);
        }
        let is_dealt = self.state_since == Some(STABLE_WITHOUT_SHARES)
            || self.members.values().any(|m| !m.assignment.is_empty());
        if self.members.is_empty() {
            self.phase = Phase::Empty;
        } else if self.leader.is_none() {
            // Only a conversion from a consumer group writes members without a leader.
            self.phase = Phase::Stable;
            self.rebalance(now, "converted from the consumer protocol", out);
        } else if !is_dealt {
            // The generation was written when it began; its assignment never was. Its members
            // are still about to ask for it.
            self.begin_assignment(now);
        } else {
            self.phase = Phase::Stable;
        }
    }

    /// When a tick is due next. None while a write is on its way: its outcome comes first.
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.writing.is_some() {
            return None;
        }
        let joining = match self.phase {
            Phase::Preparing { deadline, .. } => Some(deadline),
            Phase::Empty | Phase::Completing | Phase::Stable => None,
        };
        let sessions = self.members.values().filter_map(Member::expires_at);
        sessions
            .chain(self.pending.values().copied())
            .chain(joining)
            .chain(self.sync_deadline)
            .min()
    }

    /// Whether nothing would be lost by dropping the group: nobody in it, nothing remembered.
    pub fn is_vacant(&self) -> bool {
        matches!(self.phase, Phase::Empty)
            && self.generation == 0
            && self.pending.is_empty()
            && self.writing.is_none()
    }

    pub fn is_empty(&self) -> bool {
        matches!(self.phase, Phase::Empty)
    }

    /// Whether a member id was issued that is still to be used.
    pub fn has_pending_members(&self) -> bool {
        !self.pending.is_empty()
    }

    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub fn state_since(&self) -> Option<Millis> {
        self.state_since
    }

    /// Members of this generation, and those who come to the next.
    pub fn members_count(&self) -> usize {
        self.members.len()
    }

    /// One of Kafka's names for a group's state.
    pub fn state_name(&self) -> &'static str {
        match self.phase {
            Phase::Empty => "Empty",
            Phase::Preparing { .. } => "PreparingRebalance",
            Phase::Completing => "CompletingRebalance",
            Phase::Stable => "Stable",
        }
    }

    /// Such as `consumer`; `None` for a group that only stores offsets.
    pub fn protocol_type(&self) -> Option<&Name> {
        self.protocol_type.as_ref()
    }

    /// The current generation; 0 before the first.
    pub fn generation(&self) -> i32 {
        self.generation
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

    /// Tells the members that wait in JoinGroup or SyncGroup to rejoin.
    pub fn dismiss_waiting(&mut self, now: Millis, out: &mut Outbox) {
        self.dismiss_syncs(now, Refusal::RebalanceInProgress, out);
        self.send_joiners_back(now, Refusal::RebalanceInProgress, out);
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

    pub fn describe(&self) -> Description {
        let stable = matches!(self.phase, Phase::Stable);
        let protocol = self.protocol.clone().filter(|_| stable).unwrap_or_default();
        let members = self
            .members
            .values()
            .map(|member| MemberDescription {
                member_id: member.id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                // Between generations these would describe something that is about to end.
                metadata: if stable {
                    member.metadata(&protocol)
                } else {
                    Default::default()
                },
                assignment: if stable {
                    member.assignment.clone()
                } else {
                    Default::default()
                },
            })
            .collect();
        Description {
            state: self.state_name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol,
            members,
        }
    }

    pub fn on_heartbeat(&mut self, now: Millis, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        self.check_member(
            &heartbeat.member_id,
            heartbeat.instance_id.as_ref(),
            heartbeat.generation,
        )?;
        self.renew_session(now, &heartbeat.member_id);
        match self.phase {
            Phase::Preparing { .. } => Err(Refusal::RebalanceInProgress),
            Phase::Completing | Phase::Stable => Ok(()),
            Phase::Empty => Err(Refusal::UnknownMember),
        }
    }

    pub fn on_tick(&mut self, now: Millis, out: &mut Outbox) {
        if self.writing.is_none() {
            self.expire_members(now, out);
        }
        if self.writing.is_none()
            && let Phase::Preparing { deadline, .. } = self.phase
            && deadline <= now
        {
            self.on_join_deadline(now, out);
        }
        if self.writing.is_none() && self.sync_deadline.is_some_and(|deadline| deadline <= now) {
            self.on_sync_deadline(now, out);
        }
    }

    fn expire_members(&mut self, now: Millis, out: &mut Outbox) {
        let pending_before = self.pending.len();
        self.pending.retain(|_, deadline| *deadline > now);
        let silent: Vec<Name> = self
            .members
            .values()
            .filter(|member| member.expires_at().is_some_and(|deadline| deadline <= now))
            .map(|member| member.id.clone())
            .collect();
        for id in &silent {
            self.remove_member(id, out);
        }
        if let Some(first) = silent.first() {
            let reason = format!(
                "the session of {} member(s) timed out, first {first}",
                silent.len()
            );
            self.membership_shrank(now, &reason, out);
        } else if self.pending.len() < pending_before {
            self.complete_join_if_all_came(now, out);
        }
    }

    /// Whether the sender may speak for this member in this generation.
    pub(super) fn check_member(
        &self,
        member_id: &Name,
        instance_id: Option<&Name>,
        generation: i32,
    ) -> Result<(), Refusal> {
        self.check_identity(member_id, instance_id)?;
        if generation == self.generation {
            Ok(())
        } else {
            Err(Refusal::IllegalGeneration)
        }
    }

    /// Whether the sender is this member, and not a process that was replaced.
    pub(super) fn check_identity(
        &self,
        member_id: &Name,
        instance_id: Option<&Name>,
    ) -> Result<(), Refusal> {
        if let Some(instance) = instance_id {
            match self.statics.get(instance) {
                None => return Err(Refusal::UnknownMember),
                Some(holder) if holder != member_id => return Err(Refusal::FencedInstance),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) {
            Ok(())
        } else {
            Err(Refusal::UnknownMember)
        }
    }

    pub fn renew_session(&mut self, now: Millis, member_id: &Name) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.renew_session(now);
        }
    }

    pub(super) fn seniority(&mut self) -> u64 {
        self.next_seniority += 1;
        self.next_seniority
    }

    /// Sends a change of the membership to the log.
    pub(super) fn write(&mut self, change: Change, records: Vec<Record>, out: &mut Outbox) {
        let token = out.token();
        assert!(
            self.writing.is_none(),
            "a second change of the membership is being written"
        );
        self.writing = Some(Writing { token, change });
        out.persist(token, records, None);
    }

    pub fn on_written(
        &mut self,
        now: Millis,
        token: Token,
        outcome: Result<(), WriteError>,
        out: &mut Outbox,
    ) {
        if let Some(writing) = self.writing.take_if(|writing| writing.token == token) {
            match outcome {
                Ok(()) => self.apply(now, writing.change, out),
                Err(why) => self.undo(now, writing.change, why, out),
            }
        }
    }
}
