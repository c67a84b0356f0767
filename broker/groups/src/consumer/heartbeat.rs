//! ConsumerGroupHeartbeat: joining, staying in and leaving a group.

use super::journal::Sequence;
use super::messages::{
    ConsumerHeartbeat, HeartbeatResponse, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH,
};
use super::state::{ConsumerGroup, Context, Member};
use crate::event::{GroupError, GroupResult, Millis, Ticket};
use logd_proto::consumer_group_records::{CurrentAssignment, MemberMetadata};

/// A member that waits for partitions polls at this interval instead of the configured one.
const WAITING_INTERVAL_MS: Millis = 250;

/// Large groups poll more slowly: at most 500 such heartbeats per second.
const WAITING_INTERVAL_PER_MEMBER_MS: Millis = 2;

/// A response, and the change that must be committed before it is sent.
type Outcome = Result<(HeartbeatResponse, Sequence), GroupError>;

impl ConsumerGroup {
    pub fn on_heartbeat(
        &mut self,
        ticket: Ticket<Result<HeartbeatResponse, GroupError>>,
        request: ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let outcome = match request.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => self.leave(&request, cx),
            _ => self.heartbeat(&request, cx),
        };
        match outcome {
            Ok((response, change)) => cx.journal.respond_after(change, cx.out, |written| {
                ticket.accept(written.map(|()| response))
            }),
            Err(refusal) => cx.out.reply(ticket.accept(Err(refusal))),
        }
    }

    fn heartbeat(&mut self, request: &ConsumerHeartbeat, cx: &mut Context<'_>) -> Outcome {
        let (id, joins) = (&request.member_id, request.member_epoch == JOIN_EPOCH);
        let known = if joins {
            self.check_instance_released(request)?;
            MemberMetadata::default()
        } else {
            let member = self.member(id, request.instance_id.as_ref())?;
            check_epoch(&member.state.current, request)?;
            (*member.state.metadata).clone()
        };
        self.renew_session(id, cx.now, cx.limits);
        cx.journal.check_capacity()?;
        self.upsert(id, request.apply_to(known), cx)?;

        let assignment_epoch = self.assignment_epoch;
        let member = self.member_mut(id)?;
        if request.regex.is_some() {
            let is_needed =
                member.subscription_epoch > assignment_epoch && !member.state.target.is_empty();
            member.compiled_regex = request.compiled_regex.clone().filter(|_| is_needed);
        }
        let before = member.state.current.clone();
        if member.state.metadata.regex.is_some() && member.requester != request.requester {
            member.requester.clone_from(&request.requester);
            self.catalog_version = None;
        }
        self.update_target(cx);
        // The previous epoch means a lost response or a late request. The partitions that a late
        // request reports are outdated, so nothing is released because of them.
        let is_current = request.member_epoch == before.epoch;
        if joins || is_current {
            self.reconcile(id, request.owned.as_ref(), cx);
        }
        self.renew_session(id, cx.now, cx.limits);

        let member = self.member(id, None)?;
        let current = &member.state.current;
        let has_changed = *current != before && !current.assigned.keys().eq(before.assigned.keys());
        let sends_assignment = joins || !is_current || request.is_full() || has_changed;
        let response = HeartbeatResponse {
            member_epoch: current.epoch,
            heartbeat_interval_ms: self
                .heartbeat_interval(member, cx.limits.consumer.heartbeat_interval_ms),
            assignment: sends_assignment.then(|| current.assigned.keys().copied().collect()),
        };
        Ok((response, member.last_change))
    }

    fn heartbeat_interval(&self, member: &Member, configured: Millis) -> Millis {
        // A member reports a revocation without waiting for the interval.
        if member.is_reconciled_to(self.epoch) || !member.state.current.revoking.is_empty() {
            return configured;
        }
        let scaled = self.members.len() as Millis * WAITING_INTERVAL_PER_MEMBER_MS;
        configured.min(scaled.max(WAITING_INTERVAL_MS))
    }

    /// A classic static member stops without notice, so it can be replaced at any time.
    fn check_instance_released(&self, request: &ConsumerHeartbeat) -> GroupResult {
        let holder = request
            .instance_id
            .as_ref()
            .and_then(|instance| self.instances.get(instance));
        match holder
            .filter(|id| **id != request.member_id)
            .and_then(|id| self.members.get(id))
        {
            Some(holder)
                if !holder.is_classic() && holder.state.current.epoch != STATIC_LEAVE_EPOCH =>
            {
                Err(GroupError::UnreleasedInstance)
            }
            _ => Ok(()),
        }
    }

    fn leave(&mut self, request: &ConsumerHeartbeat, cx: &mut Context<'_>) -> Outcome {
        let id = &request.member_id;
        let member = self.member(id, request.instance_id.as_ref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            let mut current = (*member.state.current).clone();
            (current.epoch, current.previous_epoch) = (STATIC_LEAVE_EPOCH, STATIC_LEAVE_EPOCH);
            current.revoking.clear();
            self.set_current(id, current, cx);
        } else {
            self.remove(id, "it left", cx);
        }
        let response = HeartbeatResponse {
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        };
        Ok((response, cx.journal.last_sequence()))
    }
}

fn check_epoch(current: &CurrentAssignment, request: &ConsumerHeartbeat) -> GroupResult {
    let owns_only_assigned = || {
        request
            .owned
            .as_ref()
            .is_some_and(|owned| owned.iter().all(|p| current.assigned.contains_key(p)))
    };
    let is_valid = request.member_epoch == current.epoch
        || (request.member_epoch == current.previous_epoch && owns_only_assigned());
    is_valid.then_some(()).ok_or(GroupError::FencedMemberEpoch)
}
