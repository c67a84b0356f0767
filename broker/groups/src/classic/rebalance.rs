//! How one generation ends and the next begins.
//!
//! Invariant: a generation's number rises by one each time, is written before anybody learns it,
//! and a new one is proposed only when every known member has asked to join, or its time is up.
//!
//! Not here: who may join (`join`) and what the leader decides (`sync`).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::member::elect_protocol;
use super::metadata::Replacement;
use super::state::{ClassicGroup, Phase};
use crate::event::{JoinReply, Millis, Name, Parked, Refusal, WriteError};
use crate::outbox::Outbox;
use logd_base::text::plural;

/// How soon a group whose last member is gone tries again to write that down.
const EMPTYING_RETRY_MS: Millis = 1_000;

/// How long a group waits at least for static members of which none came, whatever they asked for.
const STATICS_WAIT_MS: Millis = 1_000;

/// An empty group's first wait.
#[derive(Debug)]
pub(super) struct Initial {
    /// How much longer newcomers may extend the wait.
    left: Millis,
    /// Somebody came since the wait began.
    pub(super) newcomer: bool,
}

/// A change of the membership that becomes real when its record is applied.
#[derive(Debug)]
pub(super) enum Change {
    /// The next generation, with members.
    Generation {
        generation: i32,
        protocol: Name,
        leader: Name,
        since: Millis,
    },
    /// The next generation, without members; the leave that caused it is answered then.
    Emptied {
        generation: i32,
        since: Millis,
        leaver: Option<Parked>,
    },
    /// The leader's decision.
    Assignment {
        shares: BTreeMap<Name, Bytes>,
        since: Millis,
    },
    /// A static member came back under a new id, and nothing else changes.
    Replacement(Box<Replacement>),
}

impl ClassicGroup {
    /// Calls for a rebalance, or, if one is under way, sees whether it can complete.
    pub(super) fn rebalance(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        match self.phase {
            Phase::Preparing { .. } => self.complete_join_if_all_came(now, out),
            Phase::Empty | Phase::Completing | Phase::Stable => {
                self.prepare_rebalance(now, reason, out);
            }
        }
    }

    /// A member left or fell silent.
    pub(super) fn membership_shrank(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        if !matches!(self.phase, Phase::Empty) {
            self.rebalance(now, reason, out);
        }
    }

    fn prepare_rebalance(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        self.metadata
            .dismiss_syncs(now, Refusal::RebalanceInProgress, out);
        self.sync_deadline = None;
        out.log(format!(
            "rebalances after generation {}: {reason}",
            self.metadata.generation
        ));
        let timeout = self.metadata.rebalance_timeout();
        if matches!(self.phase, Phase::Empty) {
            let delay = self.limits.initial_rebalance_delay_ms;
            let left = timeout.saturating_sub(delay).max(0);
            let initial = Some(Initial {
                left,
                newcomer: false,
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
            self.complete_join_if_all_came(now, out);
        }
    }

    /// An empty group's first wait is never cut short: more members are expected.
    pub(super) fn complete_join_if_all_came(&mut self, now: Millis, out: &mut Outbox) {
        let all_came = self
            .metadata
            .members
            .values()
            .all(|member| member.awaiting_join.is_some());
        let waits_for_all = matches!(self.phase, Phase::Preparing { initial: None, .. });
        if waits_for_all && all_came && self.metadata.pending.is_empty() {
            self.complete_join(now, out);
        }
    }

    /// The time to join is up.
    pub(super) fn on_join_deadline(&mut self, now: Millis, out: &mut Outbox) {
        let delay = self.limits.initial_rebalance_delay_ms;
        if let Phase::Preparing {
            deadline,
            initial: Some(initial),
        } = &mut self.phase
            && initial.newcomer
            && initial.left > 0
        {
            let wait = delay.min(initial.left);
            initial.left -= wait;
            initial.newcomer = false;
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
            // Only static members are left and none came back yet: keep their seats.
            let wait = self.metadata.rebalance_timeout().max(STATICS_WAIT_MS);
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
        let change = Change::Emptied {
            generation,
            since,
            leaver: None,
        };
        self.write(change, vec![record], out);
    }

    fn write_generation(&mut self, since: Millis, generation: i32, leader: Name, out: &mut Outbox) {
        let offers = self
            .metadata
            .members
            .values()
            .map(|member| &*member.protocols);
        // Joins without a protocol in common were refused, so there is one.
        let protocol = elect_protocol(offers).unwrap_or_default();
        let record = self.metadata.record(
            generation,
            Some(protocol.clone()),
            Some(leader.clone()),
            since,
            // No shares yet: that is how a reader of the log knows that the leader's decision
            // is still to come.
            |_| Bytes::new(),
        );
        let change = Change::Generation {
            generation,
            protocol,
            leader,
            since,
        };
        self.write(change, vec![record], out);
    }

    /// The record is applied, so the change takes effect.
    pub(super) fn apply(&mut self, now: Millis, change: Change, out: &mut Outbox) {
        match change {
            Change::Generation {
                generation,
                protocol,
                leader,
                since,
            } => {
                self.metadata.protocol = Some(protocol);
                self.metadata.leader = Some(leader);
                self.begin_generation(now, generation, since, out);
            }
            Change::Emptied {
                generation,
                since,
                leaver,
            } => {
                self.phase = Phase::Empty;
                self.metadata.generation = generation;
                self.metadata.protocol = None;
                self.metadata.leader = None;
                self.metadata.state_since = Some(since);
                out.log(format!("empty at generation {generation}"));
                if let Some((ticket, verdicts)) = leaver {
                    out.reply(ticket.accept(Ok(verdicts)));
                }
            }
            Change::Assignment { shares, since } => self.assign(now, shares, since, out),
            Change::Replacement(replacement) => self.metadata.replace(now, *replacement, out),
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
        let seats: Vec<Name> = self.metadata.members.keys().cloned().collect();
        for id in seats {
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

    /// The record will never be applied. Nobody was told of the change, so the group stays as it
    /// was.
    pub(super) fn undo(&mut self, now: Millis, change: Change, why: WriteError, out: &mut Outbox) {
        let refusal = match why {
            WriteError::Unavailable | WriteError::Overloaded => Refusal::NotAvailable,
            WriteError::TooLarge => Refusal::GroupTooLarge,
        };
        out.log(format!("a change was not written: {why}"));
        match change {
            Change::Generation { .. } => self.send_joiners_back(now, refusal, out),
            Change::Emptied { leaver, .. } => {
                let deadline = now.saturating_add(EMPTYING_RETRY_MS);
                self.phase = Phase::Preparing {
                    deadline,
                    initial: None,
                };
                if let Some((ticket, _)) = leaver {
                    out.reply(ticket.accept(Err(refusal)));
                }
            }
            Change::Assignment { .. } => {
                self.metadata.dismiss_syncs(now, refusal, out);
                self.rebalance(now, "the assignment could not be written", out);
            }
            Change::Replacement(replacement) => {
                out.reply(replacement.ticket.accept(JoinReply::Refused(refusal)));
            }
        }
    }

    /// The members keep their seats for one more rebalance timeout, so that they can ask again.
    pub(super) fn send_joiners_back(&mut self, now: Millis, refusal: Refusal, out: &mut Outbox) {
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
