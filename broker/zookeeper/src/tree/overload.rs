//! Bounds the output of all connections together. Each has its own limits, but their sum is too large.
//!
//! Above the bound, requests other than pings wait. That is enough when many clients read a large node
//! at once. If it lasts, some clients do not read, and those with the largest backlogs are disconnected.

use super::message::ConnectionId;
use super::state::{Timer, TreeShard};
use logd_coordinator::Millis;
use std::cmp::Reverse;

const CHECK_INTERVAL_MS: Millis = 10;

/// How long unread output may stay above its limit.
pub(super) const OVERLOAD_MS_MAX: Millis = 1_000;

impl TreeShard {
    /// Counts the steps that wait for a commit too, since they become output.
    pub(super) fn is_overloaded(&self) -> bool {
        self.unread.get() + self.queue.cost() > self.limits.max_unread_bytes
    }

    /// Makes a connection's requests wait until the overload is over.
    pub(super) fn throttle(&mut self, id: ConnectionId) {
        if let Some(connection) = self.leader.connections.get_mut(&id)
            && !std::mem::replace(&mut connection.is_throttled, true)
        {
            self.leader.throttled.push_back(id);
            self.leader
                .timers
                .wake(&Timer::Overload, self.now + CHECK_INTERVAL_MS);
        }
    }

    pub(super) fn on_overload_timer(&mut self) {
        if self.unread.get() <= self.limits.max_unread_bytes / 2 || !self.is_overloaded() {
            self.leader.overloaded_since = None;
        } else if self.now - *self.leader.overloaded_since.get_or_insert(self.now)
            >= OVERLOAD_MS_MAX
        {
            self.shed_slow_clients();
        }
        self.run_throttled();
        if self.leader.throttled.is_empty() {
            self.leader.overloaded_since = None;
        } else {
            self.leader
                .timers
                .wake(&Timer::Overload, self.now + CHECK_INTERVAL_MS);
        }
    }

    pub(super) fn run_throttled(&mut self) {
        while !self.is_overloaded()
            && let Some(id) = self.leader.throttled.pop_front()
        {
            if let Some(connection) = self.leader.connections.get_mut(&id) {
                connection.is_throttled = false;
                self.run_inputs(id);
            }
        }
    }

    /// Notifications cannot wait, so far above the limit clients are shed at once.
    pub(super) fn enforce_output_limit(&mut self) {
        if self.unread.get() / 2 > self.limits.max_unread_bytes {
            self.shed_slow_clients();
        }
    }

    /// Frees half of the limit.
    fn shed_slow_clients(&mut self) {
        self.leader.overloaded_since = None;
        let connections = self.leader.connections.iter();
        let mut backlogs: Vec<_> = connections
            .map(|(id, c)| (Reverse(c.outbox.unread()), *id))
            .collect();
        backlogs.sort_unstable();
        let mut unread: usize = backlogs.iter().map(|(Reverse(bytes), _)| bytes).sum();
        for (Reverse(bytes), id) in backlogs {
            if unread <= self.limits.max_unread_bytes / 2 {
                break;
            }
            unread -= bytes;
            self.abort_slow_client(id);
        }
    }

    pub(super) fn abort_slow_client(&mut self, id: ConnectionId) {
        if let Some(connection) = self.leader.connections.get(&id) {
            tracing::warn!(client = %connection.address, "disconnected a ZooKeeper client that does not read its responses");
            connection.outbox.abort();
            self.unpublished.slow_clients_total += 1;
        }
        self.disconnect(id);
    }
}
