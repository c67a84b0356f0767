//! What Raft groups need from the connections between brokers.

use super::entry_chunks;
use super::lane::Lane;
use super::types::{CallError, DiskId};
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{CreditRequest, CreditResponse, GroupMessage};
use std::time::Duration;

pub type CreditFuture = BoxFuture<'static, Result<CreditResponse, CallError>>;

/// Carries messages to replicas on other brokers' disks.
pub trait Transport: Send + Sync + 'static {
    /// Sends a message and waits up to `timeout` for its response. Messages that are `in_order` are
    /// sent in the order of these calls, not of the futures' polls.
    fn call(
        &self,
        message: GroupMessage,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>>;

    /// As [`Transport::call`], for a pipelined append. Order is kept only within a lane.
    fn call_in_lane(
        &self,
        message: GroupMessage,
        _lane: Lane,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        self.call(message, timeout)
    }

    /// The longest payload that goes with its append. Longer ones go ahead of it, in chunks.
    fn inline_bytes_max(&self) -> usize {
        entry_chunks::INLINE_BYTES_MAX
    }

    /// The number of the current connection to a disk's broker; `None` while there is none.
    fn connection(&self, _to: DiskId) -> Option<u64> {
        Some(0)
    }

    /// Asks for credit to send catch-up traffic. `None` if this transport has no credits.
    fn request_credit(
        &self,
        _to: DiskId,
        _request: CreditRequest,
        _timeout: Duration,
    ) -> Option<CreditFuture> {
        None
    }
}

/// A transport that reaches no peer, for a single broker and for tests.
#[derive(Debug, Clone, Copy)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn call(
        &self,
        message: GroupMessage,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let why = "this broker has no connection to others".into();
        let to = message.to;
        Box::pin(std::future::ready(Err(CallError::Unreachable { to, why })))
    }
}
