//! Rebalances a classic group: ends one generation and begins the next.
//!
//! The generation increases by one each time, and is committed before any client learns it. A new
//! generation is proposed only when every known member has rejoined or the rebalance has timed out.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::member::elect_protocol;
use super::metadata::Replacement;
use super::state::{ClassicGroup, Phase};
use crate::event::{JoinReply, Millis, Name, Parked, Refusal, WriteError};
use crate::outbox::Outbox;
use logd_base::text::plural;

/// How soon a group that has lost its last member retries a failed write of that change.
const EMPTYING_RETRY_MS: Millis = 1_000;

/// The minimum wait for static members when none has rejoined, whatever their rebalance timeout.
const STATICS_WAIT_MS: Millis = 1_000;

/// The initial rebalance delay of a group that was empty.
#[derive(Debug)]
pub(super) struct Initial {
    /// How much longer new members may extend the delay.
    left: Millis,
    /// Whether a member has joined since the delay was last extended.
    pub(super) newcomer: bool,
}

/// A change of the membership that takes effect when its record is committed.
#[derive(Debug)]
pub(super) enum Change {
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
        leaver: Option<Parked>,
    },
    /// The assignment that the leader computed.
    Assignment {
        shares: BTreeMap<Name, Bytes>,
        since: Millis,
    },
    /// A static member came back under a new id, and nothing else changes.
    Replacement(Box<Replacement>),
}

impl ClassicGroup {
    /// Starts a rebalance, or tries to complete the one in progress.
    pub(super) fn rebalance(&mut self, now: Millis, reason: &str, out: &mut Outbox) {
        match self.phase {
            Phase::Preparing { .. } => self.complete_join_if_all_came(now, out),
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

    /// The initial rebalance delay is never cut short, because more members are expected.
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
            // Only static members are left, and none has rejoined yet. They stay in the group.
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
            // Empty assignments tell a reader of the log that the leader has not yet sent any.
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

    /// Applies a change whose record is committed.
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

    /// Handles a failed write. No client has learned of the change, so the group stays as it was.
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

    /// Fails the waiting JoinGroup requests. The members stay for one more rebalance timeout, so
    /// that they can retry.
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
