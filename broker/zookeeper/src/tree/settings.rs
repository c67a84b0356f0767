//! The tree's limits and clocks.

use logd_coordinator::Millis;
use logd_replication::partition::Clock;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    /// Sessions outlive their connections, so connection limits do not bound them.
    pub max_sessions: usize,
    /// The estimated memory of all nodes. Writes that would add to it beyond this are refused.
    pub max_tree_bytes: u64,
    /// The estimated memory of all watches.
    pub max_watch_bytes: u64,
    /// The output of all connections that waits for a commit or for its client.
    pub max_unread_bytes: usize,
    /// How often empty containers and expired TTL nodes are deleted.
    pub container_check_interval_ms: Millis,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 4_000,
            max_session_timeout_ms: 40_000,
            max_sessions: 250_000,
            max_tree_bytes: 1 << 30,
            max_watch_bytes: 256 << 20,
            max_unread_bytes: 256 << 20,
            container_check_interval_ms: 60_000,
        }
    }
}

#[derive(Clone)]
pub struct TreeSettings {
    /// The current limits; called once for each batch of requests.
    pub limits: Arc<dyn Fn() -> Limits + Send + Sync>,
    /// A monotonic clock, for sessions.
    pub clock: Clock,
    /// For the times of nodes, and their TTLs.
    pub wall_clock: Clock,
}

impl std::fmt::Debug for TreeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (self.limits)().fmt(f)
    }
}
