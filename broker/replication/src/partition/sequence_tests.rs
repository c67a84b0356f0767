//! Late retries and missing first batches, against real logs and leader changes.

use super::tests::{idempotent_batch, produce, produce_with_retries, valid};
use super::*;
use crate::test_support::trio::Trio;
use crate::test_support::{disk_at, open, open_on};
use logd_proto::record_batch::{BatchBuilder, with_log_append_time};

fn is_out_of_order(outcome: &Result<Appended, AppendError>) -> bool {
    matches!(outcome, Err(AppendError::OutOfOrderSequence { .. }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_recognizes_a_late_retry_by_its_content() {
    let trio = Trio::open().await;
    let stamped = |now_ms| valid(with_log_append_time(&idempotent_batch(9, 1).bytes, now_ms));
    for batch in [idempotent_batch(9, 0), stamped(70), idempotent_batch(8, 0)] {
        produce(&trio.leader, batch).await.unwrap();
    }
    while trio.leader.raft().members().lag(2) > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let leader = trio.transfer_to_second().await;
    for first in 2..8 {
        produce(leader, idempotent_batch(9, first)).await.unwrap();
    }
    for (retry, original) in [
        (idempotent_batch(9, 0), (0, Some(5))),
        (stamped(90), (1, Some(70))),
    ] {
        let found = produce(leader, retry).await.unwrap();
        assert_eq!((found.base_offset, found.duplicate_of), original);
    }
    for (timestamp, value) in [(5, b"other"), (6, b"value")] {
        let mut batch = BatchBuilder::new().producer(9, 0, 0);
        batch.push(timestamp, None, Some(value), &[]).unwrap();
        assert!(is_out_of_order(
            &produce(leader, valid(batch.build().unwrap())).await
        ));
    }
    assert_eq!(leader.offsets().log_end, 9);
}

/// The search widens its steps over the large batches, and narrows them again over the small ones.
#[tokio::test]
async fn an_original_is_found_in_the_segments_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let disk = disk_at(dir.path());
    let partition = open_on(disk.clone(), Arc::new(|| 0)).await;
    for first in 0..5_000 {
        partition
            .writer()
            .append(idempotent_batch(9, first))
            .await
            .unwrap();
    }
    let mut large = BatchBuilder::new();
    (0..9_000).for_each(|_| large.push(5, None, None, &[]).unwrap());
    let large = valid(large.build().unwrap());
    for _ in 0..8 {
        produce(&partition, large.clone()).await.unwrap();
    }
    partition.raft().close().await;
    drop(partition);
    disk.close().unwrap();
    let partition = open_on(disk_at(dir.path()), Arc::new(|| 0)).await;
    for first in [0, 2_500, 4_990] {
        let found = produce(&partition, idempotent_batch(9, first))
            .await
            .unwrap();
        assert_eq!(found.base_offset, i64::from(first));
    }
}

#[tokio::test]
async fn deleting_records_excuses_no_gap() {
    let (_dir, partition) = open().await;
    produce(&partition, idempotent_batch(9, 0)).await.unwrap();
    assert_eq!(
        partition.delete_records(1, &Default::default()).await,
        Ok(1)
    );
    for (producer_id, next) in [(9, 1), (8, 0)] {
        let (retries, early) =
            produce_with_retries(&partition, idempotent_batch(producer_id, next + 1)).await;
        assert!(
            retries == 5 && is_out_of_order(&early),
            "{retries}: {early:?}"
        );
        produce(&partition, idempotent_batch(producer_id, next))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_gap_that_a_forced_recovery_leaves_is_reported() {
    let trio = Trio::open().await;
    let survivor = &trio.others[1].1;
    produce(&trio.leader, idempotent_batch(9, 0)).await.unwrap();
    while survivor.offsets().log_end < 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    trio.network.unreachable.write().insert(3);
    survivor.raft().close().await;
    produce(&trio.leader, idempotent_batch(9, 1)).await.unwrap();
    crate::raft::force_single_voter(&survivor.replica.log, 3, 1_000)
        .await
        .unwrap();
    let alone =
        crate::test_support::trio::open_on(survivor.replica.disk.clone(), 3, &trio.network).await;
    alone
        .raft()
        .wait_until_serving(Duration::from_secs(20))
        .await
        .unwrap();
    assert!(is_out_of_order(
        &produce_with_retries(&alone, idempotent_batch(9, 2)).await.1
    ));
}
