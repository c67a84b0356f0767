//! The phases and deadlines of a classic group.
//!
//! A generation, leader or assignment takes effect only when its record is committed, so a crash
//! cannot undo what a client was told. At most one such change is in flight; until it completes,
//! the caller holds back requests that could cause another.

use super::metadata::ClassicMetadata;
use super::rebalance::{InitialDelay, MembershipChange};
use crate::event::{
    ClassicDescription, ClassicHeartbeat, GroupError, MemberDescription, Millis, Name, WriteError,
    WriteToken,
};
use crate::limits::GroupLimits;
use crate::outbox::Outbox;
use crate::record::Record;
use logd_base::text::plural;

/// Stored as the state's timestamp when a stable group has only empty assignments. This tells it
/// apart from a generation that still waits for its leader's assignment, whose record has a real
/// timestamp.
pub(super) const STABLE_WITHOUT_ASSIGNMENTS: Millis = -1;

#[derive(Debug)]
pub(super) enum Phase {
    /// No members.
    Empty,
    /// Waiting for the members to rejoin.
    Preparing {
        /// Members that have not joined by then are removed.
        deadline: Millis,
        /// Set while a group that was empty waits for more members.
        initial: Option<InitialDelay>,
    },
    /// A generation has begun; its leader computes the assignment.
    Completing,
    /// Every member can get its assignment.
    Stable,
}

/// A change of the membership that is being written.
#[derive(Debug)]
pub(super) struct PendingChange {
    pub(super) token: WriteToken,
    pub(super) change: MembershipChange,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub limits: GroupLimits,
    pub(super) phase: Phase,
    pub metadata: ClassicMetadata,
    /// Members of this generation that have not asked for their assignment by then are removed.
    pub(super) sync_deadline: Option<Millis>,
    pub(super) writing: Option<PendingChange>,
}

impl ClassicGroup {
    /// A group in which nothing has happened yet.
    pub fn new(limits: GroupLimits) -> ClassicGroup {
        ClassicGroup {
            limits,
            phase: Phase::Empty,
            metadata: ClassicMetadata::default(),
            sync_deadline: None,
            writing: None,
        }
    }

    /// Starts the timers of a group that was loaded from the log.
    pub fn activate(&mut self, now: Millis, out: &mut Outbox) {
        for member in self.metadata.members.values_mut() {
            member.renew_session(now);
        }
        let is_assigned = self.metadata.state_since == Some(STABLE_WITHOUT_ASSIGNMENTS)
            || self
                .metadata
                .members
                .values()
                .any(|m| !m.assignment.is_empty());
        if self.metadata.members.is_empty() {
            self.phase = Phase::Empty;
        } else if self.metadata.leader.is_none() {
            // Only a conversion from a consumer group writes members without a leader.
            self.phase = Phase::Stable;
            self.rebalance(now, "converted from the consumer protocol", out);
        } else if !is_assigned {
            // The generation was written when it began; its assignment never was. Its members
            // are still about to ask for it.
            self.begin_assignment(now);
        } else {
            self.phase = Phase::Stable;
        }
        self.metadata.update_next_timeout();
    }

    /// When the next tick is due, which may be before anything expires. Timers are suspended while
    /// a write is in flight.
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.writing.is_some() {
            return None;
        }
        let joining = match self.phase {
            Phase::Preparing { deadline, .. } => Some(deadline),
            Phase::Empty | Phase::Completing | Phase::Stable => None,
        };
        let deadlines = [self.metadata.next_timeout, joining, self.sync_deadline];
        deadlines.into_iter().flatten().min()
    }

    /// Whether the group has no members and no stored state, and so can be dropped.
    pub fn is_vacant(&self) -> bool {
        matches!(self.phase, Phase::Empty)
            && self.metadata.generation == 0
            && self.metadata.pending.is_empty()
            && self.writing.is_none()
    }

    pub fn is_empty(&self) -> bool {
        matches!(self.phase, Phase::Empty)
    }

    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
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

    /// Tells the members that wait in JoinGroup or SyncGroup to rejoin.
    pub fn fail_waiting_requests(&mut self, now: Millis, out: &mut Outbox) {
        self.metadata
            .fail_waiting_syncs(now, GroupError::RebalanceInProgress, out);
        self.fail_waiting_joins(now, GroupError::RebalanceInProgress, out);
        self.metadata.update_next_timeout();
    }

    pub fn describe(&self) -> ClassicDescription {
        let stable = matches!(self.phase, Phase::Stable);
        let protocol = self
            .metadata
            .protocol
            .clone()
            .filter(|_| stable)
            .unwrap_or_default();
        let members = self
            .metadata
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
        ClassicDescription {
            state: self.state_name(),
            protocol_type: self.metadata.protocol_type.clone().unwrap_or_default(),
            protocol,
            members,
        }
    }

    pub fn on_heartbeat(
        &mut self,
        now: Millis,
        heartbeat: &ClassicHeartbeat,
    ) -> Result<(), GroupError> {
        self.metadata.check_member(
            &heartbeat.member_id,
            heartbeat.instance_id.as_ref(),
            heartbeat.generation,
        )?;
        self.metadata.renew_session(now, &heartbeat.member_id);
        match self.phase {
            Phase::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            Phase::Completing | Phase::Stable => Ok(()),
            Phase::Empty => Err(GroupError::UnknownMember),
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
        self.metadata.update_next_timeout();
    }

    fn expire_members(&mut self, now: Millis, out: &mut Outbox) {
        let pending_before = self.metadata.pending.len();
        self.metadata.pending.retain(|_, deadline| *deadline > now);
        let expired: Vec<Name> = self
            .metadata
            .members
            .values()
            .filter(|member| member.expires_at().is_some_and(|deadline| deadline <= now))
            .map(|member| member.id.clone())
            .collect();
        for id in &expired {
            self.metadata.remove_member(id, out);
        }
        if let Some(first) = expired.first() {
            let reason = format!(
                "the session of {} timed out, first {first}",
                plural(expired.len(), "member")
            );
            self.membership_shrank(now, &reason, out);
        } else if self.metadata.pending.len() < pending_before {
            self.try_complete_join(now, out);
        }
    }

    /// Sends a change of the membership to the log.
    pub(super) fn write(
        &mut self,
        change: MembershipChange,
        records: Vec<Record>,
        out: &mut Outbox,
    ) {
        let token = out.token();
        assert!(
            self.writing.is_none(),
            "a second change of the membership is being written"
        );
        self.writing = Some(PendingChange { token, change });
        out.persist(token, records, None);
    }

    pub fn on_written(
        &mut self,
        now: Millis,
        token: WriteToken,
        outcome: Result<(), WriteError>,
        out: &mut Outbox,
    ) {
        if let Some(writing) = self.writing.take_if(|writing| writing.token == token) {
            match outcome {
                Ok(()) => self.apply(now, writing.change, out),
                Err(why) => self.on_write_failed(now, writing.change, why, out),
            }
            self.metadata.update_next_timeout();
        }
    }
}
