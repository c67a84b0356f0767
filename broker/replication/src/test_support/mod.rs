//! Partitions for the unit tests of this crate and, with the feature `test-support`, of the broker.

#![allow(clippy::unwrap_used, reason = "a failed setup fails its test")]

pub mod trio;

use crate::config::topic::TopicConfig;
use crate::partition::{Clock, Partition, PartitionSpec};
use crate::raft::{ElectionTimers, GroupLinks};
use bytes::Bytes;
use logd_proto::Uuid;
use logd_storage::vfs::{RealFs, SimFs};
use logd_storage::{Disk, DiskOptions, Entry, EntryId, LogEntryKind, LogKey, Pump};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// One record each, at the offset that is the entry's index.
pub fn records(term: u64, indexes: Range<u64>) -> Vec<Entry> {
    let record = |index| Entry {
        id: EntryId { term, index },
        kind: LogEntryKind::Data,
        base_offset: index as i64,
        records: 1,
        max_timestamp: -1,
        head: Bytes::new(),
        body: Bytes::from_static(b"record"),
    };
    indexes.map(record).collect()
}

/// A disk with a small write-ahead log: some tests leave theirs open, and it keeps its space until all of them have run.
pub fn disk_options() -> DiskOptions {
    DiskOptions {
        wal_file_bytes: 1 << 20,
        ..DiskOptions::default()
    }
}

/// Opens a data directory on the real file system.
pub fn disk_at(dir: &Path) -> Disk {
    Disk::open(Arc::new(RealFs), dir, disk_options(), &|_| {}).unwrap()
}

/// A partition that leads and serves, and the folder it lies in.
pub async fn open() -> (tempfile::TempDir, Arc<Partition>) {
    open_at(Arc::new(|| 0)).await
}

/// A leading partition whose committed batches stay in memory, as the copier never runs.
pub async fn open_without_copier() -> Arc<Partition> {
    let options = DiskOptions {
        pump: Pump::Manual,
        ..disk_options()
    };
    let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
    let pumped = disk.clone();
    tokio::spawn(async move {
        loop {
            pumped.pump_wal();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    open_on(disk, Arc::new(|| 0)).await
}

pub async fn open_at(clock: Clock) -> (tempfile::TempDir, Arc<Partition>) {
    let dir = tempfile::tempdir().unwrap();
    let disk = disk_at(dir.path());
    (dir, open_on(disk, clock).await)
}

pub async fn open_on(disk: Disk, clock: Clock) -> Arc<Partition> {
    let partition = opened_on(disk, clock).await;
    partition.raft().wait_until_serving(TIMEOUT).await.unwrap();
    partition
}

/// An opened partition, which may not serve yet.
pub async fn opened_on(disk: Disk, clock: Clock) -> Arc<Partition> {
    open_spec(disk, spec(clock)).await
}

async fn open_spec(disk: Disk, spec: PartitionSpec) -> Arc<Partition> {
    let key = LogKey {
        topic: spec.topic_id.to_bytes(),
        partition: 0,
    };
    let log = disk.open_log(key, spec.config.log_options()).unwrap();
    Partition::open(spec, disk, log).await.unwrap()
}

/// The only replica of a partition.
fn spec(clock: Clock) -> PartitionSpec {
    PartitionSpec {
        topic_id: Uuid::from_bytes([7; 16]),
        topic: "t".into(),
        index: 0,
        replica: 1,
        node_of: Arc::new(|disk| i32::try_from(disk).ok()),
        initial_voters: BTreeSet::from([1]),
        bootstraps: true,
        floor: 0,
        generation: 0,
        recovery_term: 0,
        epochs_after: 0,
        internal: false,
        leases: Arc::new(trio::TestNetwork::default()),
        timers: ElectionTimers::None,
        links: GroupLinks {
            transport: Arc::new(crate::raft::NoTransport),
            throttle: crate::raft::Throttle::new(0),
            router: crate::raft::GroupRouter::new(
                Arc::new(|_| false),
                Arc::new(|| true),
                Arc::new(Default::default),
            ),
        },
        on_role: Arc::new(|_| {}),
        config: Arc::new(TopicConfig::default()),
        tracked_producer_ids: Arc::new(|| 0..i64::MAX),
        producer_expiration_ms: Arc::new(|| 1_000),
        clock,
    }
}
