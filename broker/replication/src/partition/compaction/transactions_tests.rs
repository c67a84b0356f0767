//! Compaction of a log with transactions in it: readers of committed data get the last committed record of each key.

use super::super::transactions_tests::{
    History, PLAIN, Step, end, key_of, read_all, records, steps, write,
};
use super::deletion_tests::{DIRTY_RANGE, SETTINGS};
use super::*;
use crate::test_support::open;
use logd_proto::record_batch::{BatchBuilder, batches};
use proptest::prelude::*;
use std::collections::BTreeMap;

const DAY_MS: i64 = 86_400_000;

/// Compacts all that was written, up to a new segment with one record in it.
async fn compact(partition: &Arc<Partition>, now_ms: i64) {
    partition.replica.log.roll();
    let to = records(partition, PLAIN, -1, &[u32::MAX]).await;
    let range = DirtyRange { to, ..DIRTY_RANGE };
    partition.cleaner().move_snapshot(to).await.unwrap();
    let done = partition
        .cleaner()
        .compact(range, SETTINGS, now_ms, &|| true)
        .await;
    done.unwrap();
}

/// The number of stored batches, and how many of them are markers.
async fn batches_of(partition: &Partition) -> (usize, usize) {
    let end = partition.offsets().high_watermark;
    let (slices, _) = partition
        .reader()
        .verified_slices(0, end, usize::MAX)
        .await
        .unwrap();
    let all = batches(slices.concat().into());
    let headers: Vec<_> = all.map(|batch| batch.unwrap().0).collect();
    let markers = headers.iter().filter(|h| h.attributes.is_control());
    (headers.len(), markers.count())
}

async fn check_steps(steps: Vec<Step>) {
    let (_dir, partition) = open().await;
    let mut history = History::default();
    for (n, step) in steps.into_iter().enumerate() {
        if n % 16 == 15 {
            partition.replica.log.roll();
        }
        history.apply(&partition, step).await;
    }
    for producer in 5..8 {
        history
            .apply(&partition, Step::End(producer, producer != 6))
            .await;
    }
    let last = history.committed(0..i64::MAX).into_iter();
    let last: BTreeMap<_, u32> = last.map(|number| (key_of(number), number)).collect();
    let mut expected: Vec<u32> = last.into_values().collect();
    expected.sort_by_key(|number| {
        history
            .log
            .iter()
            .find(|(_, (n, _))| n == number)
            .map(|(o, _)| *o)
    });
    for now_ms in [0, 9 * DAY_MS] {
        compact(&partition, now_ms).await;
        let (mut found, _) = read_all(&partition, 0, 200).await;
        found.retain(|number| *number != u32::MAX);
        assert_eq!(found, expected);
    }
    assert_eq!(
        batches_of(&partition).await.1,
        0,
        "nobody needs markers any more"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    fn the_last_committed_record_of_each_key_stays(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(check_steps(steps));
    }
}

#[tokio::test]
async fn a_key_that_was_deleted_does_not_come_back_from_a_transaction() {
    let (_dir, partition) = open().await;
    records(&partition, 7, 0, &[4]).await;
    end(&partition, 7, true).await;
    let mut tombstone = BatchBuilder::new();
    tombstone.push(0, Some(&key_of(4)), None, &[]).unwrap();
    write(&partition, tombstone.build().unwrap()).await;
    compact(&partition, 0).await;
    compact(&partition, 9 * DAY_MS).await;
    // The producer's batch stays without its record, as a retry may come.
    let (numbers, _) = read_all(&partition, 0, 1 << 20).await;
    assert!(
        numbers.iter().all(|number| *number == u32::MAX),
        "{numbers:?}"
    );
}

#[tokio::test]
async fn readers_come_to_the_end_of_a_compacted_log_that_ends_with_a_marker() {
    let (_dir, partition) = open().await;
    records(&partition, 7, 0, &[1, 2]).await;
    end(&partition, 7, true).await;
    compact(&partition, 0).await;
    records(&partition, 7, 2, &[5]).await;
    end(&partition, 7, false).await;
    compact(&partition, 9 * DAY_MS).await;
    records(&partition, 7, 3, &[6]).await;
    end(&partition, 7, false).await;
    let (_, at) = read_all(&partition, 0, 1).await;
    assert_eq!(at, partition.offsets().high_watermark);
}

#[tokio::test]
async fn more_aborted_transactions_than_fit_into_memory_are_compacted_in_parts() {
    let (_dir, partition) = open().await;
    for number in 0..40 {
        if number % 10 == 0 {
            partition.replica.log.roll();
        }
        records(&partition, 7, number, &[0]).await;
        end(&partition, 7, false).await;
    }
    let to = partition.offsets().high_watermark;
    let range = DirtyRange { to, ..DIRTY_RANGE };
    let cleaner = partition.cleaner();
    let aborted_within = |transactions| cleaner.aborted_in(&range, transactions * ABORTED_BYTES);
    assert_eq!(aborted_within(41).await.unwrap().0, to);
    let (part, aborted) = aborted_within(25).await.unwrap();
    assert!(
        (20..to).contains(&part) && part % 20 == 0,
        "some segments: {part}"
    );
    assert!(aborted.contains(7, part - 2));
    assert!(matches!(
        aborted_within(5).await,
        Err(RunError::KeyMapTooSmall(0))
    ));
}
