//! The messages to the tree's shard.

use super::client::{Client, Identity};
use super::outbox::Outbox;
use super::report::{Report, ReportKind};
use bytes::Bytes;
use logd_coordinator::Responder;
use logd_proto::zookeeper::ConnectRequest;
use std::collections::VecDeque;
use tokio::sync::OwnedSemaphorePermit;

/// The topic's only partition.
pub(super) const PARTITION: i32 = 0;

/// What a request counts towards flow control besides its frame, which bounds the number of small ones.
pub(super) const REQUEST_OVERHEAD: usize = 256;

/// Never reused by a broker, so a message from an earlier leadership finds no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ConnectionId(pub u64);

pub(super) enum Message {
    Connect {
        id: ConnectionId,
        request: ConnectRequest,
        client: Box<Client>,
        outbox: Outbox,
        accepted: Responder<()>,
    },
    Input(ConnectionId, Input),
    /// The connection's responses were taken, so its paused requests can run.
    Resume(ConnectionId),
    EndSession(ConnectionId),
    Disconnect(ConnectionId),
    Report(ReportKind, Responder<Report>),
}

/// What a connection executes in order.
pub(super) enum Input {
    Requests {
        frames: VecDeque<Bytes>,
        /// Frees the sender's window when all frames have been executed.
        _permit: Option<OwnedSemaphorePermit>,
    },
    /// In place of the `addauth` frame with this xid. `None` if the password was wrong.
    Login {
        xid: i32,
        identity: Option<Box<Identity>>,
        _permit: Option<OwnedSemaphorePermit>,
    },
}
