//! The broker's own readers, on a segment that changes while the broker runs.

use super::tests::{produce, valid};
use super::{Partition, TimeQuery};
use crate::test_support::open;
use logd_proto::record_batch::{BatchBuilder, HEADER_BYTES};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// A partition whose only batch has left memory, and the file that holds it.
async fn with_segment() -> (TempDir, Arc<Partition>, PathBuf) {
    let (dir, partition) = open().await;
    let mut batch = BatchBuilder::new();
    batch.push(5, None, Some(b"value"), &[]).unwrap();
    produce(&partition, valid(batch.build().unwrap()))
        .await
        .unwrap();
    let last = partition.replica.log.bounds().last.unwrap().index;
    partition.replica.log.roll();
    let copied = async {
        while partition.replica.log.is_in_memory(last) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let copied = tokio::time::timeout(Duration::from_secs(60), copied);
    copied.await.expect("the batch leaves memory");
    let folder = dir.path().join("logs").join(partition.key().to_string());
    let mut files = folder.read_dir().unwrap().map(|file| file.unwrap().path());
    let has_batch =
        |path: &PathBuf| path.extension().unwrap() == "log" && path.metadata().unwrap().len() > 0;
    let segment = files.find(has_batch).unwrap();
    (dir, partition, segment)
}

#[tokio::test]
async fn lookups_find_a_batch_that_has_left_memory() {
    let (_dir, partition, _) = with_segment().await;
    let last = partition.replica.log.bounds().last.unwrap().index;
    let reader = partition.reader();
    assert_eq!(reader.end_of_entry(last), Some(1));
    assert_eq!(reader.end_of_entry(last - 1), Some(0), "a lower bound");
    assert_eq!(reader.next_stored_offset(0).await, Some(0));
    let epoch = partition.tier().epoch_at(0);
    assert_eq!(epoch, Some(partition.leadership().epoch));
}

#[tokio::test]
async fn damage_fails_a_read_and_fences_the_log() {
    // The base offset, which the batch's own CRC does not cover, and the record's value.
    for position in [7, HEADER_BYTES as u64 + 7] {
        for is_lookup in [false, true] {
            let (_dir, partition, segment) = with_segment().await;
            let is_readable = async || match is_lookup {
                true => partition
                    .reader()
                    .offset_for_time(TimeQuery::At(0))
                    .await
                    .is_ok(),
                false => partition.reader().read_local(0..1, 1).await.is_ok(),
            };
            assert!(is_readable().await);
            let file = std::fs::File::options().write(true).open(segment).unwrap();
            file.write_all_at(b"X", position).unwrap();
            assert!(!is_readable().await, "byte {position}");
            assert!(partition.is_damaged());
        }
    }
}

/// Clients seek to the end when no record is late enough.
#[tokio::test]
async fn an_unreadable_index_fails_a_lookup_by_time() {
    for query in [TimeQuery::At(0), TimeQuery::MaxTimestamp] {
        let (_dir, partition, segment) = with_segment().await;
        let index = segment.with_extension("idx");
        let file = std::fs::File::options().write(true).open(index).unwrap();
        let garbage = vec![0xff; file.metadata().unwrap().len() as usize];
        file.write_all_at(&garbage, 0).unwrap();
        let found = partition.reader().offset_for_time(query).await;
        assert!(found.is_err(), "{query:?}: {found:?}");
    }
}
