//! The tree's shard. Not implemented yet: it closes every connection.
#![allow(dead_code)]

use super::channel::Outbox;
use super::{Client, Identity, Report, ReportKind, TreeSettings, TreeStats};
use crate::coordinators::{
    LogPosition, LogRecord, Responder, Shard, ShardFactory, Write, WriteError,
};
use bytes::Bytes;
use logd_proto::zookeeper::ConnectRequest;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConnectionId(pub u64);

pub(super) enum Input {
    Requests(Vec<Bytes>, Option<OwnedSemaphorePermit>),
    LoggedIn(Box<Identity>),
    LoginFailed,
    EndSession,
    Resume,
    Disconnect,
}

pub(super) enum Message {
    Connect {
        id: ConnectionId,
        request: ConnectRequest,
        client: Box<Client>,
        outbox: Outbox,
        accepted: Responder<()>,
    },
    Input(ConnectionId, Input),
    Report(ReportKind, Responder<Report>),
}

pub(super) struct TreeFactory;

impl TreeFactory {
    pub(super) fn new(_: TreeSettings, _: Arc<Mutex<TreeStats>>) -> Self {
        Self
    }
}

impl ShardFactory for TreeFactory {
    type Shard = Self;

    fn create(&self) -> Self {
        Self
    }
}

impl Shard for TreeFactory {
    type Message = Message;
    type Token = ();

    fn replay(&mut self, _: LogRecord) -> Result<(), String> {
        Ok(())
    }

    fn handle(&mut self, _: Message) {}

    fn take_writes(&mut self) -> Vec<Write<()>> {
        Vec::new()
    }

    fn on_written(&mut self, (): (), _: Result<LogPosition, WriteError>) {}
}
