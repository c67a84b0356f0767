//! Rebalances a classic group: ends one generation and begins the next.
//!
//! The generation increases by one each time, and is committed before any client learns it. A new
//! generation is proposed only when every known member has rejoined or the rebalance has timed out.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::member::elect_protocol;
use super::metadata::Replacement;
use super::state::{ClassicGroup, Phase};
use crate::event::{DelayedReply, GroupError, JoinReply, Millis, Name, WriteError};
use crate::outbox::Outbox;
use logd_base::text::plural;

/// How soon a group that has lost its last member retries a failed write of that change.
const EMPTYING_RETRY_MS: Millis = 1_000;

/// The minimum wait for static members when none has rejoined, whatever their rebalance timeout.
const STATIC_MEMBERS_WAIT_MS: Millis = 1_000;

/// The initial rebalance delay of a group that was empty.
#[derive(Debug)]
pub(super) struct InitialDelay {
    /// How much longer new members may extend the delay.
    remaining: Millis,
    /// Whether a member has joined since the delay was last extended.
    pub(super) has_new_member: bool,
}

/// A change of the membership that takes effect when its record is committed.
#[derive(Debug)]
pub(super) enum MembershipChange {
    /// The next generation, with members.
    Generation {
        generation: i32,
        protocol: Name,
        leader: Name,
        since: Millis,
    },
    /// The next generation, without members. `leave_reply` is sent when it is committed.
    Emptied {
        generation: i32,
        since: Millis,
        leave_reply: Option<DelayedReply>,
    },
    /// The assignment that the leader computed.
    Assignment {
        assignments: BTreeMap<Name, Bytes>,
        since: Millis,
    },
    /// A static member came back under a new id, and nothing else changes.
    Replacement(Box<Replacement>),
}

impl ClassicGroup {
    /// Starts a rebalance, or tries to complete the one in progress.
    pub(super) fn rebalance(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        match self.phase {
            Phase::Preparing { .. } => self.try_complete_join(now, out),
            Phase::Empty | Phase::Completing | Phase::Stable => {
                self.prepare_rebalance(now, reason, out);
            }
        }
    }

    /// Call this after a member has left or timed out.
    pub(super) fn membership_shrank(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        if !matches!(self.phase, Phase::Empty) {
            self.rebalance(now, reason, out);
        }
    }

    fn prepare_rebalance(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        self.metadata
            .fail_waiting_syncs(now, GroupError::RebalanceInProgress, out);
        self.sync_deadline = None;
        out.log(format!(
            "rebalances after generation {}: {reason}",
            self.metadata.generation
        ));
        let timeout = self.metadata.rebalance_timeout();
        if matches!(self.phase, Phase::Empty) {
            let delay = self.limits.initial_rebalance_delay_ms;
            let remaining = timeout.saturating_sub(delay).max(0);
            let initial = Some(InitialDelay {
                remaining,
                has_new_member: false,
            });
            self.phase = Phase::Preparing {
                deadline: now.saturating_add(delay),
                initial,
            };
            if delay == 0 {
                self.on_join_deadline(now, out);
            }
        } else {
            self.phase = Phase::Preparing {
                deadline: now.saturating_add(timeout),
                initial: None,
            };
            self.try_complete_join(now, out);
        }
    }

    /// The initial rebalance delay is never cut short, because more members are expected.
    pub(super) fn try_complete_join(&mut self, now: Millis, out: &mut Outbox) {
        let all_rejoined = self
            .metadata
            .members
            .values()
            .all(|member| member.awaiting_join.is_some());
        let waits_for_all = matches!(self.phase, Phase::Preparing { initial: None, .. });
        if waits_for_all && all_rejoined && self.metadata.pending.is_empty() {
            self.complete_join(now, out);
        }
    }

    pub(super) fn on_join_deadline(&mut self, now: Millis, out: &mut Outbox) {
        let delay = self.limits.initial_rebalance_delay_ms;
        if let Phase::Preparing {
            deadline,
            initial: Some(initial),
        } = &mut self.phase
            && initial.has_new_member
            && initial.remaining > 0
        {
            let wait = delay.min(initial.remaining);
            initial.remaining -= wait;
            initial.has_new_member = false;
            *deadline = now.saturating_add(wait);
        } else {
            self.complete_join(now, out);
        }
    }

    fn complete_join(&mut self, now: Millis, out: &mut Outbox) {
        self.metadata.drop_absent_members(out);
        let generation = self.metadata.generation.checked_add(1).unwrap_or(1);
        if self.metadata.members.is_empty() {
            self.write_emptied(out.timestamp(now), generation, out);
        } else if let Some(leader) = self.metadata.elect_leader() {
            self.write_generation(out.timestamp(now), generation, leader, out);
        } else {
            // Only static members are left, and none has rejoined yet. They stay in the group.
            let wait = self
                .metadata
                .rebalance_timeout()
                .max(STATIC_MEMBERS_WAIT_MS);
            self.phase = Phase::Preparing {
                deadline: now.saturating_add(wait),
                initial: None,
            };
        }
    }

    fn write_emptied(&mut self, since: Millis, generation: i32, out: &mut Outbox) {
        let record = self
            .metadata
            .record(generation, None, None, since, |_| Bytes::new());
        let change = MembershipChange::Emptied {
            generation,
            since,
            leave_reply: None,
        };
        self.write(change, vec![record], out);
    }

    fn write_generation(&mut self, since: Millis, generation: i32, leader: Name, out: &mut Outbox) {
        let member_protocols = self
            .metadata
            .members
            .values()
            .map(|member| &*member.protocols);
        // Joins without a protocol in common were refused, so there is one.
        let protocol = elect_protocol(member_protocols).unwrap_or_default();
        let record = self.metadata.record(
            generation,
            Some(protocol.clone()),
            Some(leader.clone()),
            since,
            // Empty assignments tell a reader of the log that the leader has not yet sent any.
            |_| Bytes::new(),
        );
        let change = MembershipChange::Generation {
            generation,
            protocol,
            leader,
            since,
        };
        self.write(change, vec![record], out);
    }

    /// Applies a change whose record is committed.
    pub(super) fn apply(&mut self, now: Millis, change: MembershipChange, out: &mut Outbox) {
        match change {
            MembershipChange::Generation {
                generation,
                protocol,
                leader,
                since,
            } => {
                self.metadata.protocol = Some(protocol);
                self.metadata.leader = Some(leader);
                self.begin_generation(now, generation, since, out);
            }
            MembershipChange::Emptied {
                generation,
                since,
                leave_reply,
            } => {
                self.phase = Phase::Empty;
                self.metadata.generation = generation;
                self.metadata.protocol = None;
                self.metadata.leader = None;
                self.metadata.state_since = Some(since);
                out.log(format!("empty at generation {generation}"));
                if let Some((ticket, results)) = leave_reply {
                    out.reply(ticket.accept(Ok(results)));
                }
            }
            MembershipChange::Assignment { assignments, since } => {
                self.assign(now, assignments, since, out)
            }
            MembershipChange::Replacement(replacement) => {
                self.metadata.replace(now, *replacement, out)
            }
        }
    }

    fn begin_generation(&mut self, now: Millis, generation: i32, since: Millis, out: &mut Outbox) {
        self.metadata.generation = generation;
        self.metadata.state_since = Some(since);
        out.log(format!(
            "begins generation {generation} with {}, protocol {}",
            plural(self.metadata.members.len(), "member"),
            self.metadata.protocol.as_deref().unwrap_or("none"),
        ));
        for member in self.metadata.members.values_mut() {
            member.assignment = Bytes::new();
            member.is_new = false;
            member.renew_session(now);
        }
        self.begin_assignment(now);
        let member_ids: Vec<Name> = self.metadata.members.keys().cloned().collect();
        for id in member_ids {
            let ticket = self
                .metadata
                .members
                .get_mut(&id)
                .and_then(|member| member.awaiting_join.take());
            if let Some(ticket) = ticket {
                out.reply(ticket.accept(JoinReply::Joined(self.metadata.join_response(&id))));
            }
        }
    }

    /// The members of a generation have one rebalance timeout to ask for their assignment.
    pub(super) fn begin_assignment(&mut self, now: Millis) {
        for member in self.metadata.members.values_mut() {
            member.has_synced = false;
        }
        self.phase = Phase::Completing;
        self.sync_deadline = Some(now.saturating_add(self.metadata.rebalance_timeout()));
    }

    /// Handles a failed write. No client has learned of the change, so the group stays as it was.
    pub(super) fn on_write_failed(
        &mut self,
        now: Millis,
        change: MembershipChange,
        why: WriteError,
        out: &mut Outbox,
    ) {
        let refusal = match why {
            WriteError::Unavailable | WriteError::Overloaded => GroupError::NotAvailable,
            WriteError::TooLarge => GroupError::GroupTooLarge,
        };
        out.log(format!("a change was not written: {why}"));
        match change {
            MembershipChange::Generation { .. } => self.fail_waiting_joins(now, refusal, out),
            MembershipChange::Emptied { leave_reply, .. } => {
                let deadline = now.saturating_add(EMPTYING_RETRY_MS);
                self.phase = Phase::Preparing {
                    deadline,
                    initial: None,
                };
                if let Some((ticket, _)) = leave_reply {
                    out.reply(ticket.accept(Err(refusal)));
                }
            }
            MembershipChange::Assignment { .. } => {
                self.metadata.fail_waiting_syncs(now, refusal, out);
                self.rebalance(now, "the assignment could not be written", out);
            }
            MembershipChange::Replacement(replacement) => {
                out.reply(replacement.ticket.accept(JoinReply::Refused(refusal)));
            }
        }
    }

    /// Fails the waiting JoinGroup requests. The members stay for one more rebalance timeout, so
    /// that they can retry.
    pub(super) fn fail_waiting_joins(
        &mut self,
        now: Millis,
        refusal: GroupError,
        out: &mut Outbox,
    ) {
        for member in self.metadata.members.values_mut() {
            if let Some(ticket) = member.awaiting_join.take() {
                member.is_new = false;
                member.renew_session(now);
                out.reply(ticket.accept(JoinReply::Refused(refusal)));
            }
        }
        let deadline = now.saturating_add(self.metadata.rebalance_timeout());
        self.phase = Phase::Preparing {
            deadline,
            initial: None,
        };
    }
}
