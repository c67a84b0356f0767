//! A follower and a state machine for the tests of Raft groups.

use super::exchange::Exchange;
use super::group::{Group, GroupSpec, Links};
use super::state_machine::{Apply, Committed};
use super::throttle::Throttle;
use super::transport::Alone;
use super::types::{DiskId, Timers, unstamped};
use bytes::Bytes;
use logd_proto::rpc::peer::{GroupMessage, group_message};
use logd_storage::{EntryId, Log};
use std::io;
use std::sync::Arc;

const FOLLOWER: DiskId = 5;

/// A replica of partition 0 of the topic `[7; 16]` that waits for a leader.
pub(super) async fn follower(exchange: &Exchange, log: Log) -> Group<Deaf> {
    Group::open(follower_spec(exchange), log, Deaf)
        .await
        .expect("the group opens")
}

pub(super) fn follower_spec(exchange: &Exchange) -> GroupSpec {
    GroupSpec {
        name: "follower".into(),
        replica: FOLLOWER,
        founders: None,
        stamp: Arc::new(unstamped),
        timers: Timers::None,
        floor: 0,
        generation: 0,
        begins: 0,
        client_data: true,
        links: Links {
            transport: Arc::new(Alone),
            exchange: exchange.clone(),
            throttle: Throttle::new(0),
        },
        on_role: Arc::new(|_| {}),
    }
}

pub(super) fn to_follower(kind: group_message::Kind) -> GroupMessage {
    GroupMessage {
        topic_id: vec![7; 16].into(),
        to: FOLLOWER,
        kind: Some(kind),
        ..GroupMessage::default()
    }
}

/// Ignores everything.
pub(crate) struct Deaf;

impl Apply for Deaf {
    fn apply(&mut self, _: Committed<'_>) -> io::Result<Bytes> {
        Ok(Bytes::new())
    }

    fn term_began(&mut self, _: u64, _: i64) {}

    fn capture(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes, _: Option<EntryId>) -> io::Result<()> {
        Ok(())
    }

    fn snapshot_point(&self) -> Option<EntryId> {
        None
    }

    fn snapshot_at(&self, _: EntryId) -> Bytes {
        Bytes::new()
    }
}
