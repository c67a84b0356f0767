//! A follower and a state machine for the tests of Raft groups.

use super::group::{GroupLinks, GroupSpec, RaftGroup};
use super::router::GroupRouter;
use super::state_machine::{CommittedEntry, StateMachine};
use super::throttle::Throttle;
use super::transport::NoTransport;
use super::types::{DiskId, ElectionTimers, unstamped};
use bytes::Bytes;
use logd_proto::rpc::peer::{GroupMessage, group_message};
use logd_storage::{EntryId, Log};
use std::io;
use std::sync::Arc;

const FOLLOWER: DiskId = 5;

/// A replica of partition 0 of the topic `[7; 16]` that waits for a leader.
pub(super) async fn follower(router: &GroupRouter, log: Log) -> RaftGroup<NoopStateMachine> {
    RaftGroup::open(follower_spec(router), log, NoopStateMachine)
        .await
        .expect("the group opens")
}

pub(super) fn follower_spec(router: &GroupRouter) -> GroupSpec {
    GroupSpec {
        name: "follower".into(),
        replica: FOLLOWER,
        bootstrap_voters: None,
        stamp: Arc::new(unstamped),
        timers: ElectionTimers::None,
        floor: 0,
        generation: 0,
        recovery_term: 0,
        client_data: true,
        links: GroupLinks {
            transport: Arc::new(NoTransport),
            router: router.clone(),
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
pub(crate) struct NoopStateMachine;

impl StateMachine for NoopStateMachine {
    fn apply(&mut self, _: CommittedEntry<'_>) -> io::Result<Bytes> {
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
