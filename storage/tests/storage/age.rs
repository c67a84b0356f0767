//! Segments whose records have no timestamps are as old as their last write, despite copies,
//! restarts and clock changes.

use crate::common::transfer::Transfer;
use crate::common::{disk_options, entry, key, log_options, open};
use logd_storage::retention::{RetentionPolicy, expired};
use logd_storage::vfs::{RealFs, SimFs};
use logd_storage::{Disk, DoneCallback, Log};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

const NOW_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

fn ignore_result() -> DoneCallback {
    Box::new(|_| {})
}

fn open_folder(folder: &Path) -> Disk {
    Disk::open(Arc::new(RealFs), folder, disk_options(), &|_| {}).unwrap()
}

fn log(disk: &Disk) -> Log {
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.set_floor(0);
    log
}

/// Writes entries without timestamps into two segments, of which the second is active.
fn write(log: &Log, disk: &Disk) {
    log.append((0..10).map(entry).collect(), ignore_result())
        .unwrap();
    log.roll();
    log.append((10..20).map(entry).collect(), ignore_result())
        .unwrap();
    disk.checkpoint().unwrap();
}

fn ages(log: &Log) -> Vec<i64> {
    log.segments().iter().map(|s| s.max_timestamp).collect()
}

fn later(at: Instant, ms: i64) -> Instant {
    at + Duration::from_millis(ms as u64)
}

fn older_than(log: &Log, age_ms: i64, now_ms: i64) -> Option<i64> {
    let policy = RetentionPolicy {
        max_age_ms: Some(age_ms),
        max_bytes: None,
    };
    expired(&log.segments(), policy, now_ms)
}

#[test]
fn a_segment_is_as_old_as_its_last_write() {
    let (disk, at) = (open(&SimFs::new(1)).unwrap(), Instant::now());
    let log = log(&disk);
    write(&log, &disk);
    assert_eq!(ages(&log), [-1, -1], "nobody has looked");
    assert_eq!(older_than(&log, 1, i64::MAX), None);
    log.update_segment_ages(NOW_MS, at);
    // Clock drift must not make two manifests of the same files differ.
    log.update_segment_ages(NOW_MS + HOUR_MS + 20, later(at, HOUR_MS));
    assert_eq!(ages(&log), [NOW_MS, NOW_MS]);
    assert_eq!(older_than(&log, HOUR_MS, NOW_MS + HOUR_MS + 1), Some(20));
    log.append(vec![entry(20)], ignore_result()).unwrap();
    assert_eq!(older_than(&log, HOUR_MS, NOW_MS + HOUR_MS + 1), Some(10));
    log.update_segment_ages(NOW_MS + 2 * HOUR_MS, later(at, 2 * HOUR_MS));
    assert_eq!(ages(&log), [NOW_MS, NOW_MS + 2 * HOUR_MS]);
}

#[test]
fn a_clock_that_jumps_makes_nothing_older() {
    let (disk, at) = (open(&SimFs::new(1)).unwrap(), Instant::now());
    let log = log(&disk);
    write(&log, &disk);
    // The clock had not been set at the first update.
    log.update_segment_ages(0, at);
    for (now_ms, seconds) in [(NOW_MS, 1), (NOW_MS + YEAR_MS, 2), (NOW_MS, 3)] {
        log.update_segment_ages(now_ms, later(at, seconds * 1_000));
        assert_eq!(ages(&log), [now_ms - seconds * 1_000; 2]);
        assert_eq!(older_than(&log, HOUR_MS, now_ms), None);
    }
}

/// Sets the modification time of every index file in the directory.
fn date_files(folder: &Path, ms: i64) {
    let logs = folder.join("logs").join(key(0).to_string());
    for file in std::fs::read_dir(logs).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|e| e == "idx") {
            let file = File::options().write(true).open(path).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_millis(ms as u64))
                .unwrap();
        }
    }
}

#[test]
fn a_restart_makes_nothing_younger_and_a_file_from_the_future_is_new() {
    let (folder, at) = (tempfile::tempdir().unwrap(), Instant::now());
    let disk = open_folder(folder.path());
    write(&log(&disk), &disk);
    disk.close().unwrap();
    for (written_ms, age_ms) in [(NOW_MS - YEAR_MS, YEAR_MS), (NOW_MS + YEAR_MS, 0)] {
        date_files(folder.path(), written_ms);
        let disk = open_folder(folder.path());
        let log = log(&disk);
        log.update_segment_ages(NOW_MS, at);
        assert_eq!(ages(&log), [NOW_MS - age_ms; 2]);
        log.update_segment_ages(NOW_MS + HOUR_MS, later(at, HOUR_MS));
        assert_eq!(ages(&log), [NOW_MS - age_ms; 2]);
    }
}

#[test]
fn what_is_compacted_or_copied_is_as_old_as_before() {
    let (fs, at) = (SimFs::new(1), Instant::now());
    let disk = open(&fs).unwrap();
    let first = log(&disk);
    write(&first, &disk);
    first.update_segment_ages(NOW_MS, at);
    first.purge_to(entry(9).id, ignore_result()).unwrap();
    let group = first.base_segments();
    let mut rewriter = first.rewriter(&group).unwrap();
    let (index_entry, bytes) = group[0].entries().unwrap().next().unwrap().unwrap();
    rewriter
        .push(&index_entry, &bytes, index_entry.max_timestamp)
        .unwrap();
    rewriter.swap(true, ignore_result()).unwrap();
    disk.checkpoint().unwrap();
    assert_eq!(ages(&first), [NOW_MS; 2]);

    let out = first.outgoing(entry(9).id, 10).unwrap().unwrap();
    let there = open(&SimFs::new(2)).unwrap();
    let copy = log(&there);
    let transfer = Transfer::from(out, entry(9).id, 10);
    let files = transfer.copy(&copy, |_| {}).unwrap();
    transfer.install(&copy, files, ignore_result()).unwrap();
    copy.update_segment_ages(NOW_MS + HOUR_MS, later(at, HOUR_MS));
    assert_eq!(ages(&copy), [NOW_MS]);

    drop((first, group, disk));
    let disk = open(&fs).unwrap();
    assert_eq!(ages(&log(&disk))[0], NOW_MS);
}
