//! One contract for [`StateLog`], checked against the test double and against real partitions.

use crate::test_log::{LogFault, MemoryLog, real_log};
use crate::*;
use bytes::Bytes;
use futures_util::FutureExt;
use logd_proto::record_batch::{BatchBuilder, HEADER_BYTES};
use logd_replication::test_support::disk_options;
use logd_replication::test_support::trio::Trio;
use logd_replication::test_support::{open, open_on, open_without_copier};
use logd_storage::vfs::{Fault, SimFs};
use logd_storage::{Disk, DiskOptions};
use std::sync::Arc;

fn batch(records: usize, value_bytes: usize) -> Bytes {
    let (mut batch, value) = (BatchBuilder::new(), vec![2; value_bytes]);
    for _ in 0..records {
        batch.push(0, Some(b"key"), Some(&value), &[]).unwrap();
    }
    batch.build().unwrap()
}

async fn append_one(log: &dyn StateLog, epoch: i32) -> Result<i64, AppendError> {
    log.append(epoch, batch(1, 1), WriteClass::Essential).await
}

async fn check_healthy_leader(log: &dyn StateLog) {
    let epoch = log.leader_epoch().unwrap();
    assert!(log.has_quorum() && log.holds_lease(epoch).await);
    for other in [epoch - 1, epoch + 1] {
        assert!(!log.holds_lease(other).await);
        assert_eq!(append_one(log, other).await, Err(AppendError::NotLeader));
    }
    assert_eq!(log.settled_end().await, Ok(0));

    // More than one read's worth, in batches of many sizes.
    let (mut written, mut end) = (Vec::new(), 0);
    for n in 0..30 {
        let records = n % 4 + 1;
        let bytes = batch(records, n * n * 60 + n);
        let appended = log.append(epoch, bytes.clone(), WriteClass::UserData).await;
        assert_eq!(appended, Ok(end));
        written.push((end, epoch, bytes.slice(HEADER_BYTES..)));
        end += records as i64;
        assert_eq!(log.settled_end().await, Ok(end));
        assert_eq!(log.committed_beyond(end - 1).await, end);
        let newest = log.read(end - 1).await.unwrap();
        assert_eq!((newest.batches.len(), newest.next_offset), (1, end));
    }

    let several: Vec<_> = (1..=3)
        .map(|records| (batch(records, 9), WriteClass::UserData))
        .collect();
    let appended = log.append_all(epoch, several.clone()).await;
    assert_eq!(appended, [Ok(end), Ok(end + 1), Ok(end + 3)]);
    for (records, (bytes, _)) in (1..).zip(several) {
        written.push((end, epoch, bytes.slice(HEADER_BYTES..)));
        end += records;
    }

    let (mut read, mut next) = (Vec::new(), 0);
    while next < end {
        let chunk = log.read(next).await.unwrap();
        assert!(chunk.next_offset > next);
        next = chunk.next_offset;
        for (header, bytes) in chunk.batches {
            read.push((
                header.base_offset,
                header.partition_leader_epoch,
                bytes.slice(HEADER_BYTES..),
            ));
        }
    }
    assert!(
        read == written,
        "the batches read differ from those written"
    );
    let at_end = log.read(end).await.unwrap();
    assert_eq!((at_end.batches.len(), at_end.next_offset), (0, end));
}

async fn check_full_disk(log: &dyn StateLog) {
    let epoch = log.leader_epoch().unwrap();
    let refused = log.append(epoch, batch(1, 1), WriteClass::UserData).await;
    assert_eq!(refused, Err(AppendError::Refused));
    assert_eq!(append_one(log, epoch).await, Ok(0));
}

async fn check_isolated_leader(log: &dyn StateLog) {
    let epoch = log.leader_epoch().expect("it has not stepped down");
    assert!(!log.has_quorum() && !log.holds_lease(epoch).await);
    assert_eq!(append_one(log, epoch).await, Err(AppendError::NotLeader));
    assert!(log.read(0).await.is_ok(), "reads need no lease");
}

/// `commit` makes the leader commit a batch to the empty log.
async fn check_follower(log: &dyn StateLog, commit: impl AsyncFn(Bytes)) {
    assert_eq!((log.leader_epoch(), log.generation()), (None, 0));
    let mut waiting = log.committed_beyond(0);
    assert!((&mut waiting).now_or_never().is_none());
    assert_eq!(log.read(0).await.unwrap().next_offset, 0);
    commit(batch(3, 1)).await;
    assert_eq!(waiting.await, 3);
    assert!(log.committed_beyond(3).now_or_never().is_none());
    let chunk = log.read(1).await.unwrap();
    assert_eq!((chunk.batches[0].0.base_offset, chunk.next_offset), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn the_memory_log() {
    let with = |fault| {
        let log = MemoryLog::leading();
        *log.fault.lock() = fault;
        log
    };
    check_healthy_leader(&*with(LogFault::None)).await;
    check_full_disk(&*with(LogFault::DiskFull)).await;
    check_isolated_leader(&*with(LogFault::Isolated)).await;
    let follower = MemoryLog::default();
    check_follower(&follower, async |batch| follower.commit(1, &batch)).await;
}

#[tokio::test]
async fn a_partition_that_follows() {
    let trio = Trio::open().await;
    let (leader, follower) = (real_log(&trio.leader).0, real_log(&trio.others[0].1).0);
    let epoch = leader.leader_epoch().unwrap();
    let commit = async |batch| {
        let appended = leader.append(epoch, batch, WriteClass::Essential).await;
        assert_eq!(appended, Ok(0));
    };
    check_follower(&*follower, commit).await;
}

#[tokio::test]
async fn a_partition_on_a_real_disk() {
    let (_dir, partition) = open().await;
    check_healthy_leader(&*real_log(&partition).0).await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_whose_batches_are_still_in_memory() {
    check_healthy_leader(&*real_log(&open_without_copier().await).0).await;
}

#[tokio::test]
async fn a_partition_on_a_full_disk() {
    let options = DiskOptions {
        reserve_bytes: u64::MAX / 2,
        ..disk_options()
    };
    let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
    check_full_disk(&*real_log(&open_on(disk, Arc::new(|| 0)).await).0).await;
}

#[tokio::test]
async fn a_failed_disk_is_not_reported_as_full() {
    let fs = Arc::new(SimFs::new(1));
    let disk = Disk::open(fs.clone(), "/data".as_ref(), disk_options(), &|_| {}).unwrap();
    let (log, _) = real_log(&open_on(disk, Arc::new(|| 0)).await);
    let epoch = log.leader_epoch().unwrap();
    fs.inject(Fault::PowerAfter(1));
    for _ in 0..2 {
        let failed = log.append(epoch, batch(1, 1), WriteClass::UserData).await;
        assert!(
            matches!(failed, Err(AppendError::Unknown | AppendError::NotLeader)),
            "{failed:?}"
        );
    }
}

#[tokio::test]
async fn a_partition_that_loses_its_followers() {
    let trio = Trio::open().await;
    let (log, _) = real_log(&trio.leader);
    trio.set_min_insync_replicas("3");
    trio.isolate(3);
    // Below min.insync.replicas the same writes are refused as on a full disk.
    check_full_disk(&*log).await;
    trio.isolate(2);
    check_isolated_leader(&*log).await;
}
