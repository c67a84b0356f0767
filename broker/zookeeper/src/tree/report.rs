//! What the tree reports for metrics and four-letter commands.

use logd_coordinator::Millis;
use std::net::SocketAddr;

/// This broker's figures. Every replica knows the stored state; only the leader has connections and
/// watches. Totals count since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeStats {
    pub zxid: i64,
    pub nodes: u64,
    pub ephemerals: u64,
    pub sessions: u64,
    pub tree_bytes: u64,
    /// The paths and data alone, which ZooKeeper calls the approximate data size.
    pub data_bytes: u64,
    pub connections: u64,
    pub watches: u64,
    pub watch_bytes: u64,
    /// Requests that have been executed and wait for a commit.
    pub outstanding_requests: u64,
    pub reads_total: u64,
    pub writes_total: u64,
    /// Writes refused by a memory limit, a full disk or too few in-sync replicas.
    pub refused_writes_total: u64,
    pub notifications_total: u64,
    pub expired_sessions_total: u64,
    /// Clients disconnected because they did not read their responses.
    pub slow_clients_total: u64,
}

impl TreeStats {
    /// The totals, with every other figure zero.
    pub(super) fn totals(self) -> Self {
        Self {
            reads_total: self.reads_total,
            writes_total: self.writes_total,
            refused_writes_total: self.refused_writes_total,
            notifications_total: self.notifications_total,
            expired_sessions_total: self.expired_sessions_total,
            slow_clients_total: self.slow_clients_total,
            ..Self::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportKind {
    /// No list: only proves that the leader serves.
    Empty,
    Connections,
    Watches,
    Sessions,
}

/// The leader's lists. Only the requested one is filled, with about a mebibyte of paths at most.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub connections: Vec<ConnectionReport>,
    /// Sorted by path.
    pub watches: Vec<WatchReport>,
    pub sessions: Vec<SessionReport>,
    /// Whether the list is incomplete.
    pub truncated: bool,
}

#[derive(Clone, Debug)]
pub struct ConnectionReport {
    pub address: SocketAddr,
    pub broker: i32,
    /// `None` until the client has logged in.
    pub principal: Option<String>,
    pub session_id: i64,
    pub timeout_ms: i32,
    /// Milliseconds since the Unix epoch.
    pub established: Millis,
    pub received: u64,
    pub sent: u64,
    /// Requests that wait for a commit.
    pub queued: u64,
    pub watches: u64,
    pub activity: ConnectionActivity,
}

/// A connection's latest request and reply, and its latencies at the leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionActivity {
    /// `None` before the first request.
    pub last_opcode: Option<i32>,
    /// The last xid that the client chose; the negative ones are fixed.
    pub last_xid: i32,
    pub last_zxid: i64,
    /// Milliseconds since the Unix epoch.
    pub last_response: Millis,
    pub last_latency_ms: Millis,
    pub min_latency_ms: Millis,
    pub max_latency_ms: Millis,
    total_latency_ms: Millis,
    samples: i64,
    /// The xid and start of the request that is being timed: one at a time.
    timed: Option<(i32, Millis)>,
}

impl ConnectionActivity {
    pub(super) fn on_request(&mut self, xid: i32, opcode: i32, now: Millis) {
        self.last_opcode = Some(opcode);
        self.timed.get_or_insert((xid, now));
    }

    pub(super) fn on_reply(&mut self, xid: i32, zxid: i64, now: Millis, wall_time: Millis) {
        (self.last_zxid, self.last_response) = (zxid, wall_time);
        if xid >= 0 {
            self.last_xid = xid;
        }
        if let Some((_, start)) = self.timed.take_if(|(timed, _)| *timed == xid) {
            let latency = now - start;
            if self.samples == 0 || latency < self.min_latency_ms {
                self.min_latency_ms = latency;
            }
            self.max_latency_ms = self.max_latency_ms.max(latency);
            self.last_latency_ms = latency;
            self.total_latency_ms += latency;
            self.samples += 1;
        }
    }

    pub fn mean_latency_ms(&self) -> Millis {
        self.total_latency_ms / self.samples.max(1)
    }
}

#[derive(Clone, Debug)]
pub struct WatchReport {
    pub path: String,
    pub session_id: i64,
}

#[derive(Clone, Debug)]
pub struct SessionReport {
    pub session_id: i64,
    pub timeout_ms: i32,
    pub expires_in_ms: Millis,
    pub ephemerals: Vec<String>,
}
