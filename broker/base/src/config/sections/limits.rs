//! `[limits]`: connections, requests and their memory.

use crate::config::convert::millis;
use crate::config::described::Kind;
use crate::config::setting::{YEAR_MS, settings};
use std::time::Duration;

settings! {
    [limits] RawLimits => LimitsConfig {
        /// The operator chose `requests_in_flight`, even if it equals the default.
        requests_in_flight_is_set: bool,
    };

    /// Maximum number of client connections; lowering it does not close existing ones.
    max_connections: usize = 10_000, range 1..=1 << 20, alias "max.connections", dynamic,
        dynamic_min 10;

    /// Maximum number of connections per IP address; lowering it does not close existing ones.
    max_connections_per_address: usize = 2_000, min 1, alias "max.connections.per.ip", dynamic;

    /// Maximum request size.
    max_frame_bytes: usize = 100 << 20, range 1024..=1 << 30, alias "socket.request.max.bytes",
        dynamic;

    /// Total memory for in-flight requests. Requests of up to 16 KiB count only beyond a
    /// connection's limits.requests_in_flight.
    in_flight_bytes: usize = 128 << 20, alias "queued.max.request.bytes", kind Kind::Long, dynamic;

    /// Total memory for responses that clients have not read; above it, the connection with the
    /// most unread data for the longest time is closed.
    unread_bytes: usize = 256 << 20, range 1 << 20..=1 << 50, kind Kind::Long, dynamic;

    /// Requests processed concurrently per connection; three times as many for Produce requests
    /// above 16 KiB, which mostly wait for the disk. See also limits.produce_requests_in_flight.
    requests_in_flight: usize = 5, range 1..=1_000, dynamic;

    /// Produce requests that a connection without a quota may have in flight beyond
    /// limits.requests_in_flight, while they total at most 4 MiB and fit into
    /// limits.in_flight_bytes. -1: 1024, or none if limits.requests_in_flight is set.
    produce_requests_in_flight: i32 = -1, range -1..=100_000;

    /// Maximum number of cached fetch sessions; lowering it does not evict existing ones.
    fetch_sessions: usize = 1_000, range 0..=1 << 20,
        alias "max.incremental.fetch.session.cache.slots", dynamic;

    /// Maximum total number of partitions in cached fetch sessions.
    fetch_session_partitions: usize = 200_000, range 0..=1 << 30, dynamic;

    /// Maximum number of consumer lag series that the broker exports.
    group_lag_series: usize = 1_000, range 0..=100_000, dynamic;

    /// A connection is closed if its client sends nothing, or reads none of its responses, for this
    /// long.
    idle_timeout_ms: u64 = 600_000, range 1..=YEAR_MS, alias "connections.max.idle.ms", dynamic,
        dynamic_min 1_000 => (idle_timeout: Duration = millis);

    /// A new connection must begin its TLS handshake, login, PROXY header or ZooKeeper session within
    /// this time, if it needs one.
    handshake_timeout_ms: u64 = 60_000, range 1..=YEAR_MS, dynamic, dynamic_min 1_000
        => (handshake_timeout: Duration = millis);

    /// A partially received request must make progress within this time.
    stalled_timeout_ms: u64 = 30_000, range 1..=YEAR_MS, dynamic, dynamic_min 1_000
        => (stalled_timeout: Duration = millis);

    /// Minimum average transfer rate of a partially received request, measured over each stall
    /// timeout.
    min_frame_bytes_per_second: u64 = 1_024, range 0..=1 << 30, dynamic;
}

impl LimitsConfig {
    /// How many Produce requests a connection may have in flight beyond `requests_in_flight`.
    pub fn produce_requests_in_flight(&self) -> usize {
        let automatic = if self.requests_in_flight_is_set {
            0
        } else {
            1_024
        };
        usize::try_from(self.produce_requests_in_flight).unwrap_or(automatic)
    }
}
