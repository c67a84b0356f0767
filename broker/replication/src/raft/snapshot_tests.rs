//! Tests of what a snapshot covers and contains, on a real log, with a state machine that chooses
//! where it ends.

use super::codec::encode_membership;
use super::group::RaftGroup;
use super::log_store::LogStore;
use super::role::RoleTracker;
use super::router::GroupRouter;
use super::snapshot_files::SnapshotEnvelope;
use super::state_machine::{CommittedEntry, StateMachine, StateMachineAdapter, StateMachineHandle};
use super::test_entries::{NoopStateMachine, follower, to_follower};
use super::types::{
    Membership, Payload, Proposal, RaftEntry, StoredMembership, TypeConfig, log_id, unstamped,
};
use crate::test_support::disk_options;
use bytes::Bytes;
use futures_util::future::FutureExt as _;
use logd_proto::rpc::peer::{self as rpc, append_response::Outcome, group_message::Kind};
use logd_storage::vfs::{RealFs, SimFs};
use logd_storage::{Disk, DiskOptions, EntryId, Log, LogKey, LogOptions, Pump};
use openraft::RaftLogReader as _;
use openraft::alias::SnapshotMetaOf;
use openraft::entry::RaftEntry as _;
use openraft::impls::BasicNode;
use openraft::storage::{RaftLogStorageExt as _, RaftSnapshotBuilder as _, RaftStateMachine};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A state machine whose snapshots end with the entry `point`.
struct FixedPoint {
    point: Option<u64>,
    restored: Bytes,
}

impl StateMachine for FixedPoint {
    fn apply(&mut self, _entry: CommittedEntry<'_>) -> io::Result<Bytes> {
        Ok(Bytes::new())
    }

    fn term_began(&mut self, _term: u64, _end_offset: i64) {}

    fn capture(&self) -> Bytes {
        Bytes::from_static(b"as of now")
    }

    fn restore(&mut self, state: Bytes, _applied: Option<EntryId>) -> io::Result<()> {
        self.restored = state;
        Ok(())
    }

    fn snapshot_point(&self) -> Option<EntryId> {
        self.point.map(|index| EntryId { term: 1, index })
    }

    fn snapshot_at(&self, point: EntryId) -> Bytes {
        format!("as of {}", point.index).into()
    }
}

fn open(dir: &std::path::Path, point: Option<u64>) -> (Disk, Log, StateMachineAdapter) {
    let disk = Disk::open(Arc::new(RealFs), dir, disk_options(), &|_| {}).unwrap();
    let (log, machine, _) = open_on(&disk, point);
    (disk, log, machine)
}

fn open_on(
    disk: &Disk,
    point: Option<u64>,
) -> (Log, StateMachineAdapter, StateMachineHandle<FixedPoint>) {
    let key = LogKey {
        topic: [7; 16],
        partition: 0,
    };
    let log = disk.open_log(key, LogOptions::default()).unwrap();
    let role = Arc::new(RoleTracker::new(0, 0, 0, Arc::new(|_| {})));
    let restored = Bytes::new();
    let (machine, handle) =
        StateMachineAdapter::open(FixedPoint { point, restored }, log.clone(), role).unwrap();
    (log, machine, handle)
}

fn members(of: &[u64]) -> Membership {
    let nodes: BTreeMap<u64, BasicNode> = of.iter().map(|n| (*n, BasicNode::default())).collect();
    Membership::new(vec![of.iter().copied().collect()], nodes).unwrap()
}

/// Ten entries: the members are 1 from entry 0 on, 1 and 2 from entry 6 on; the rest is data.
async fn fill(log: &Log, machine: &mut StateMachineAdapter) {
    let role = Arc::new(RoleTracker::new(0, 0, 0, Arc::new(|_| {})));
    let mut store = LogStore::new(log.clone(), Arc::new(unstamped), role).unwrap();
    let payload = |index| match index {
        0 => Payload::Membership(members(&[1])),
        6 => Payload::Membership(members(&[1, 2])),
        _ => Payload::Normal(Proposal::data(Bytes::from_static(b"batch"), 1, -1)),
    };
    let entries = || (0..10).map(|index| RaftEntry::new(log_id(1, index), payload(index)));
    store.blocking_append(entries()).await.unwrap();
    let committed = entries().map(|entry| Ok((entry, None)));
    let committed = futures_util::stream::iter(committed);
    machine.apply(committed).await.unwrap();
}

async fn snapshot(machine: &mut StateMachineAdapter) -> (u64, StoredMembership, SnapshotEnvelope) {
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let envelope = SnapshotEnvelope::decode(&snapshot.snapshot).unwrap();
    let last = snapshot.meta.last_log_id.unwrap().index();
    (last, snapshot.meta.last_membership, envelope)
}

#[tokio::test]
async fn members_that_came_later_do_not_move_the_point_of_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, log, mut machine) = open(dir.path(), Some(3));
    fill(&log, &mut machine).await;
    let mut builder = machine.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    let (last, membership, envelope) = snapshot(&mut machine).await;
    assert_eq!(last, 3, "a replica that gets it lacks nothing behind it");
    assert_eq!(*membership.membership(), members(&[1]));
    assert_eq!(
        (envelope.next_offset, &envelope.state[..]),
        (3, &b"as of 3"[..])
    );

    let upto = EntryId { term: 1, index: 3 };
    super::log_store::durable(|done| log.purge_to(upto, done).map_err(io::Error::other))
        .await
        .unwrap();
    disk.checkpoint().unwrap();
    drop((machine, log));
    disk.close().unwrap();
    let (_disk, _log, mut machine) = open(dir.path(), None);
    let (last, membership, _) = snapshot(&mut machine).await;
    assert_eq!(last, 3, "after a restart, too");
    assert_eq!(*membership.membership(), members(&[1]));
}

#[tokio::test]
async fn what_is_purged_is_nothing_to_send_and_no_failure_of_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, log, mut machine) = open(dir.path(), Some(3));
    fill(&log, &mut machine).await;
    let upto = EntryId { term: 1, index: 3 };
    super::log_store::durable(|done| log.purge_to(upto, done).map_err(io::Error::other))
        .await
        .unwrap();
    let role = Arc::new(RoleTracker::new(0, 0, 0, Arc::new(|_| {})));
    let mut store = LogStore::new(log, Arc::new(unstamped), role).unwrap();
    assert!(
        store
            .limited_get_log_entries(2, 10)
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(store.limited_get_log_entries(4, 10).await.unwrap().len(), 6);
}

#[test]
fn a_snapshot_reads_no_cold_index_on_the_runtime() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder
        .enable_time()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    runtime.block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let (disk, log, mut machine) = open(dir.path(), None);
        fill(&log, &mut machine).await;
        log.roll();
        let mut next = crate::test_support::records(1, 10..11);
        next[0].base_offset = log.bounds().end_offset;
        super::log_store::durable(|done| log.append(next, done).map_err(io::Error::other))
            .await
            .unwrap();
        disk.checkpoint().unwrap();
        drop((machine, log));
        disk.close().unwrap();

        let (_disk, log, mut machine) = open(dir.path(), Some(3));
        let (release, released) = std::sync::mpsc::channel::<()>();
        let _only_blocking_thread = tokio::task::spawn_blocking(move || released.recv());
        let mut build = Box::pin(machine.build_snapshot());
        assert!(build.as_mut().now_or_never().is_none());
        assert!(!log.is_index_cached(4), "the runtime has read the index");
        drop(release);
        let built = build.await.unwrap();
        assert_eq!(
            SnapshotEnvelope::decode(&built.snapshot)
                .unwrap()
                .next_offset,
            3
        );
        assert_eq!(*built.meta.last_membership.membership(), members(&[1]));
    });
}

#[tokio::test]
async fn a_later_point_has_the_members_of_its_time() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, log, mut machine) = open(dir.path(), Some(7));
    fill(&log, &mut machine).await;
    let mut builder = machine.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    let (last, membership, _) = snapshot(&mut machine).await;
    assert_eq!(last, 7);
    assert_eq!(*membership.membership(), members(&[1, 2]));
    let membership_index = membership.log_id().as_ref().map(|id| id.index());
    assert_eq!(membership_index, Some(6));
}

#[tokio::test]
async fn a_snapshot_beyond_the_saved_state_saves_it_again() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, log, mut machine) = open(dir.path(), Some(10));
    fill(&log, &mut machine).await;
    machine.save_state().unwrap();
    let saved = || log.recovered_state().unwrap().applied.index;
    assert_eq!(saved(), 9);

    let role = Arc::new(RoleTracker::new(0, 0, 0, Arc::new(|_| {})));
    let mut store = LogStore::new(log.clone(), Arc::new(unstamped), role).unwrap();
    let entry = || RaftEntry::new(log_id(1, 10), Payload::Blank);
    store.blocking_append([entry()]).await.unwrap();
    let committed = futures_util::stream::iter([Ok((entry(), None))]);
    machine.apply(committed).await.unwrap();
    let built = machine.build_snapshot().await.unwrap();
    assert_eq!((built.meta.last_log_id, saved()), (Some(log_id(1, 10)), 10));
}

#[tokio::test]
async fn the_members_as_of_a_snapshot_are_saved_before_their_entry_is_purged() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, log, mut machine) = open(dir.path(), Some(3));
    fill(&log, &mut machine).await;
    machine.save_state().unwrap();
    machine.build_snapshot().await.unwrap();
    let saved = super::codec::decode_checkpoint(log.recovered_state().unwrap().state).unwrap();
    assert_eq!(*saved.snapshot_membership.membership(), members(&[1]));
}

/// Otherwise a follower would show a compacted log only up to an older high watermark: less than it
/// had.
#[tokio::test]
async fn an_installed_log_and_its_state_are_visible_together_before_they_are_durable() {
    let options = DiskOptions {
        pump: Pump::Manual,
        ..disk_options()
    };
    let root = std::path::Path::new("/data");
    let disk = Disk::open(Arc::new(SimFs::new(1)), root, options, &|_| {}).unwrap();
    let (log, mut machine, handle) = open_on(&disk, None);
    let envelope = SnapshotEnvelope {
        with_files: false,
        next_offset: 40,
        state: Bytes::from_static(b"as of 9"),
    };
    let named = StoredMembership::new(Some(log_id(1, 0)), members(&[1]));
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(log_id(2, 9)),
        last_membership: named,
    };
    let reader = machine.clone();
    let mut install = std::pin::pin!(machine.install_snapshot(&meta, envelope.encode()));
    let early = install.as_mut().now_or_never();
    assert!(early.is_none(), "the disk has done nothing yet");
    assert_eq!(log.bounds().end_offset, 40);
    let restored = handle.with(|handle| handle.restored.clone());
    assert_eq!(restored, envelope.state);
    assert_eq!(
        reader.last_durable(),
        None,
        "a replica is not whole by it yet"
    );
    while disk.pump() {}
    let late = install.as_mut().now_or_never();
    late.expect("it is durable").unwrap();
    assert_eq!(reader.last_durable(), Some(EntryId { term: 2, index: 9 }));
}

/// A follower on a real disk, driven by the messages of disk 9.
struct Follower {
    _dir: tempfile::TempDir,
    disk: Disk,
    log: Log,
    router: GroupRouter,
    group: RaftGroup<NoopStateMachine>,
}

fn leader_vote(term: u64) -> Option<rpc::Vote> {
    Some(rpc::Vote {
        term,
        voted_for: 9,
        committed: true,
    })
}

fn id(term: u64, index: u64) -> Option<rpc::LogId> {
    Some(rpc::LogId { term, index })
}

impl Follower {
    async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(Arc::new(RealFs), dir.path(), disk_options(), &|_| {}).unwrap();
        let key = LogKey {
            topic: [7; 16],
            partition: 0,
        };
        let log = disk.open_log(key, LogOptions::default()).unwrap();
        let router = GroupRouter::new(
            Arc::new(|_| false),
            Arc::new(|| true),
            Arc::new(Default::default),
        );
        let group = follower(&router, log.clone()).await;
        Self {
            _dir: dir,
            disk,
            log,
            router,
            group,
        }
    }

    /// The leader of `term` appends `count` entries after `previous`.
    async fn append(&self, term: u64, previous: Option<rpc::LogId>, count: u64) {
        let entry = |index| rpc::Entry {
            term,
            index,
            records: 1,
            body: Bytes::from_static(b"batch"),
            ..rpc::Entry::default()
        };
        let first = previous.map_or(0, |id| id.index + 1);
        let request = Kind::Append(rpc::AppendRequest {
            vote: leader_vote(term),
            previous,
            committed: None,
            entries: (first..first + count).map(entry).collect(),
        });
        let response = self.router.deliver(to_follower(request)).await;
        let outcome = Some(Outcome::Success(true));
        assert_eq!(response, Kind::Appended(rpc::AppendResponse { outcome }));
    }

    /// The leader of `term` sends a snapshot. Returns the vote in the response.
    async fn snapshot(&self, term: u64, last: Option<rpc::LogId>) -> Option<rpc::Vote> {
        let envelope = SnapshotEnvelope {
            with_files: false,
            next_offset: last.unwrap().index as i64 + 1,
            state: Bytes::new(),
        };
        let request = Kind::Snapshot(rpc::SnapshotRequest {
            vote: leader_vote(term),
            last,
            membership_at: id(1, 0),
            membership: encode_membership(&members(&[5, 9])).unwrap(),
            state: envelope.encode(),
        });
        match self.router.deliver(to_follower(request)).await {
            Kind::SnapshotTaken(response) => response.vote,
            other => panic!("{other:?}"),
        }
    }

    /// The last purged index and the end offset.
    async fn close(self) -> (Option<u64>, i64) {
        let bounds = self.log.bounds();
        self.group.close().await;
        self.disk.close().unwrap();
        (bounds.purged.map(|id| id.index), bounds.end_offset)
    }
}

/// The leader missed the acknowledgements of entries 0 to 5, and has purged its log up to entry 3.
#[tokio::test]
async fn a_snapshot_that_ends_inside_the_log_leaves_the_later_entries_usable() {
    let follower = Follower::open().await;
    follower.append(1, None, 6).await;
    assert_eq!(follower.snapshot(1, id(1, 3)).await, leader_vote(1));
    follower.append(1, id(1, 5), 1).await;
    assert_eq!(follower.close().await, (None, 7));
}

/// Entries 3 and later of term 3 were never committed: the leader of term 4 has entries of term 2 there.
#[tokio::test]
async fn a_snapshot_replaces_uncommitted_entries_of_a_later_term() {
    for uncommitted in [1, 6, 7, 12] {
        let follower = Follower::open().await;
        follower.append(1, None, 3).await;
        follower.append(3, id(1, 2), uncommitted).await;
        assert_eq!(follower.snapshot(4, id(2, 9)).await, leader_vote(4));
        follower.append(4, id(2, 9), 2).await;
        assert_eq!(follower.close().await, (Some(9), 12), "{uncommitted}");
    }
}

#[tokio::test]
async fn a_late_snapshot_truncates_nothing() {
    let follower = Follower::open().await;
    follower.append(1, None, 3).await;
    follower.append(3, id(1, 2), 4).await;
    assert_eq!(follower.snapshot(2, id(2, 9)).await, leader_vote(3));
    assert_eq!(follower.snapshot(3, id(1, 2)).await, leader_vote(3));
    assert_eq!(follower.close().await, (None, 7));
}
