//! The shard's state. `sessions`, `pipeline` and `shard` implement its behaviour.

use super::acl::Credentials;
use super::commit_queue::{Command, CommitQueue};
use super::message::{ConnectionId, Input};
use super::node::{Session, SessionId};
use super::outbox::{Outbox, UnreadBytes};
use super::report::{ConnectionActivity, TreeStats};
use super::settings::{Limits, TreeSettings};
use super::store::Store;
use super::watches::Watches;
use logd_coordinator::{Millis, Timers};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

/// How many watches of closed connections are removed between two messages.
const WATCH_BURST: usize = 5_000;

/// A closed connection always gets a backlog up to this size, which may tell why it was closed.
const LAST_REPLIES_BYTES_MAX: usize = 4096;

pub(super) struct TreeShard {
    /// Includes the transactions in `queue`.
    pub store: Store,
    pub queue: CommitQueue,
    /// The partition's generation at the last load.
    pub generation: u64,
    pub leader: LeaderState,
    pub unread: UnreadBytes,

    pub settings: TreeSettings,
    /// The limits and both clocks, read once for each message.
    pub limits: Limits,
    pub now: Millis,
    pub wall_time: Millis,

    /// The totals since they were last added to `published`.
    pub unpublished: TreeStats,
    pub published: Arc<Mutex<TreeStats>>,
}

/// What exists only during a leadership.
#[derive(Default)]
pub(super) struct LeaderState {
    pub connections: HashMap<ConnectionId, Connection>,
    /// The sessions that are not ending.
    pub sessions: HashMap<SessionId, SessionLease>,
    pub watches: Watches,
    pub timers: Timers<Timer>,
    /// After a forced recovery, while clients may still believe in sessions that were lost.
    pub is_recovering: bool,
    /// The next path of a running check of containers and TTL nodes.
    pub expiry_cursor: String,
    /// The shard's own commands that the partition refused.
    pub retries: Vec<Command>,
    /// The connections whose paused requests may be able to run.
    pub runnable: Vec<ConnectionId>,
    /// The connections that wait for an overload to end, and since when it has lasted.
    pub throttled: VecDeque<ConnectionId>,
    pub overloaded_since: Option<Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    Session(SessionId),
    Login(ConnectionId),
    ExpireNodes,
    FreeWatches,
    Overload,
    Retry,
    EndRecovery,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SessionLease {
    pub deadline: Millis,
    /// The deadline has passed once, and been extended for requests that may be waiting.
    pub is_overdue: bool,
    /// Until then, connections that have not logged in yet may renew the session.
    pub login_deadline: Millis,
    pub connection: Option<ConnectionId>,
}

pub(super) enum ConnectionState {
    /// The client may only ping. A new session is not stored yet; a resumed one is not taken over yet.
    AwaitingLogin {
        new_session: Option<Session>,
    },
    Attached {
        may_log_in: bool,
    },
}

pub(super) struct Connection {
    pub session: SessionId,
    pub timeout_ms: i32,
    pub state: ConnectionState,
    pub credentials: Credentials,
    /// A step that closes the connection is queued, so no further request runs.
    pub is_closing: bool,
    pub is_throttled: bool,
    pub inputs: VecDeque<Input>,
    pub outbox: Outbox,
    /// The connection's steps in the commit queue, and the sum of their costs.
    pub queued_steps: usize,
    pub queued_cost: usize,

    pub address: SocketAddr,
    pub broker: i32,
    pub established: Millis,
    pub received: u64,
    pub sent: u64,
    pub activity: ConnectionActivity,
}

impl Connection {
    pub(super) fn is_attached(&self) -> bool {
        matches!(self.state, ConnectionState::Attached { .. })
    }
}

impl TreeShard {
    pub(super) fn new(
        settings: TreeSettings,
        published: Arc<Mutex<TreeStats>>,
        unread: UnreadBytes,
    ) -> Self {
        Self {
            store: Store::new(),
            queue: CommitQueue::default(),
            generation: 0,
            leader: LeaderState::default(),
            unread,
            settings,
            limits: Limits::default(),
            now: 0,
            wall_time: 0,
            unpublished: TreeStats::default(),
            published,
        }
    }

    /// Closes a connection at once. Its queued transactions still commit, and its session lives on.
    pub(super) fn disconnect(&mut self, id: ConnectionId) {
        let Some(connection) = self.leader.connections.remove(&id) else {
            return;
        };
        // The backlog of a closed connection can no longer be shed.
        if self.unread.get() > self.limits.max_unread_bytes / 2
            && connection.outbox.unread() > LAST_REPLIES_BYTES_MAX
        {
            connection.outbox.abort();
        }
        self.leader.watches.remove_connection(id);
        self.free_watches();
        if let Some(lease) = self.leader.sessions.get_mut(&connection.session) {
            lease.connection.take_if(|current| *current == id);
        }
    }

    /// In slices, as a connection can leave a million watches behind.
    pub(super) fn free_watches(&mut self) {
        if self.leader.watches.free_orphans(WATCH_BURST) {
            self.leader.timers.wake(&Timer::FreeWatches, self.now + 1);
        }
    }
}
