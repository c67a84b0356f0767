//! Compaction of a log whose segments DeleteRecords or retention removes before or during the run.

use super::super::transactions_tests::{PLAIN, end, read_all, records};
use super::*;
use crate::config::topic::{TopicConfig, TopicDefaults};
use crate::partition::blockage::NORMAL_WAIT;
use crate::test_support::open;

pub(super) const SETTINGS: Settings = Settings {
    interval: Duration::ZERO,
    map_bytes: 1 << 20,
    bytes_per_second: 0,
    hash_seeds: [1, 2],
};

pub(super) const DIRTY_RANGE: DirtyRange = DirtyRange {
    from: 0,
    to: 6,
    bytes: 1,
    ratio: 1.0,
    due: true,
};

/// Two sealed segments of three offsets, each with a transaction on one key, and an active segment.
async fn dirty_partition() -> (tempfile::TempDir, Arc<Partition>) {
    let (dir, partition) = open().await;
    for (sequence, numbers) in [(0, [0, 4]), (2, [8, 12])] {
        records(&partition, 7, sequence, &numbers).await;
        end(&partition, 7, true).await;
        partition.replica.log.roll();
    }
    assert_eq!(records(&partition, PLAIN, -1, &[1]).await, DIRTY_RANGE.to);
    (dir, partition)
}

#[tokio::test]
async fn compaction_succeeds_after_delete_records() {
    for (start, left) in [(1, &[12, 1][..]), (3, &[12, 1]), (6, &[1]), (7, &[])] {
        let (_dir, partition) = dirty_partition().await;
        partition
            .delete_records(start, &Default::default())
            .await
            .unwrap();
        partition
            .cleaner()
            .move_snapshot(DIRTY_RANGE.to)
            .await
            .unwrap();
        partition
            .cleaner()
            .compact(DIRTY_RANGE, SETTINGS, 0, &|| true)
            .await
            .unwrap();
        assert_eq!(
            read_all(&partition, start, 1 << 20).await.0,
            left,
            "from {start}"
        );
    }
}

#[tokio::test]
async fn compaction_stays_below_a_replay_cursor_and_delete_records_clears_it() {
    let (_dir, partition) = dirty_partition().await;
    let compacted = [("cleanup.policy".to_owned(), "compact,delete".to_owned())].into();
    let compacted = TopicConfig::parse(&compacted).unwrap();
    partition.reconfigure(&compacted, &TopicDefaults::default());
    let planned = || {
        partition
            .cleaner()
            .dirty_range(WaitFor::Nobody, 0)
            .map(|range| range.to)
    };
    partition
        .cleaner()
        .move_snapshot(DIRTY_RANGE.to)
        .await
        .unwrap();
    assert_eq!(planned(), Some(DIRTY_RANGE.to));

    let cursor = partition.cursors().open(false);
    cursor.rewind();
    assert_eq!(planned(), None);
    cursor.advance(DIRTY_RANGE.to - 1);
    assert_eq!(planned(), Some(3));

    // A run that was planned before the replay began.
    let registry = Arc::new(PartitionRegistry::default());
    registry.insert(partition.clone());
    let outcome = compact(
        &registry,
        &partition,
        DIRTY_RANGE,
        &watch::channel(SETTINGS).1,
        0,
    )
    .await;
    assert!(matches!(outcome, Err(RunError::Stopped)), "{outcome:?}");

    partition
        .delete_records(1, &Default::default())
        .await
        .unwrap();
    assert_eq!(cursor.position(), None);
}

#[tokio::test]
async fn deleting_a_segment_during_compaction_stops_the_run_without_failing_it() {
    let (_dir, partition) = dirty_partition().await;
    partition
        .cleaner()
        .move_snapshot(DIRTY_RANGE.to)
        .await
        .unwrap();
    partition
        .delete_records(3, &Default::default())
        .await
        .unwrap();
    let delete_files = || {
        partition
            .replica
            .log
            .drop_below_floor(Box::new(|_| {}))
            .is_ok()
    };
    let outcome = partition
        .cleaner()
        .compact(DIRTY_RANGE, SETTINGS, 0, &delete_files)
        .await;
    assert!(matches!(outcome, Err(RunError::Stopped)), "{outcome:?}");
    partition
        .cleaner()
        .compact(DIRTY_RANGE, SETTINGS, 0, &|| true)
        .await
        .unwrap();
    assert_eq!(read_all(&partition, 3, 1 << 20).await.0, [12, 1]);
}

#[tokio::test]
async fn a_later_marker_is_not_taken_for_one_that_was_deleted_during_a_fetch() {
    let (_dir, partition) = dirty_partition().await;
    partition
        .delete_records(3, &Default::default())
        .await
        .unwrap();
    partition
        .cleaner()
        .move_snapshot(DIRTY_RANGE.to)
        .await
        .unwrap();
    let lookup = partition
        .reader()
        .find_markers(&HashSet::from([7]), 2..7, usize::MAX)
        .await;
    assert_eq!(lookup.unwrap().commits(7), None);
}

#[tokio::test]
async fn a_round_reports_what_holds_compaction_back() {
    let (_dir, partition) = open().await;
    records(&partition, 7, 0, &[0]).await;
    partition.replica.log.roll();
    records(&partition, PLAIN, -1, &[1]).await;
    let settings = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "1"),
    ];
    let settings = settings.map(|(name, value)| (name.into(), value.into()));
    let config = TopicConfig::parse(&settings.into()).unwrap();
    partition.reconfigure(&config, &TopicDefaults::default());
    let registry = PartitionRegistry::default();
    registry.insert(partition.clone());
    let lasting_cause = async || {
        tokio::time::pause();
        due_partitions(&registry, &mut HashMap::new(), 10);
        tokio::time::advance(NORMAL_WAIT).await;
        due_partitions(&registry, &mut HashMap::new(), 10);
        tokio::time::resume();
        let mut reported = partition.replica.blockages.reported(Instant::now());
        reported.pop().map(|(_, blockage)| blockage.cause)
    };
    assert_eq!(lasting_cause().await, Some(BlockageCause::OpenTransaction));
    end(&partition, 7, true).await;
    let cursor = partition.cursors().pause_compaction();
    assert_eq!(lasting_cause().await, Some(BlockageCause::Reader));
    drop(cursor);
    assert_eq!(lasting_cause().await, None);
}
