//! Entries stay in memory after their copy to a segment, within the tail budget and for a limited time.

use crate::common::{ROOT, append_one, disk_options, key, log_options, open, read};
use logd_storage::vfs::{Fault, SimFs};
use logd_storage::{Disk, DiskOptions, Log, Pump};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Six such entries fit into the tail budget.
const ENTRY_BYTES: usize = 10_000;

fn two_logs(disk: &Disk) -> [Log; 2] {
    [0, 1].map(|n| disk.open_log(key(n), log_options()).unwrap())
}

fn append_and_pump(disk: &Disk, log: &Log, count: usize, bytes: usize) {
    for _ in 0..count {
        append_one(log, 1, bytes);
        disk.pump();
    }
}

fn entries_in_memory(log: &Log) -> usize {
    let indexes = 0..log.bounds().end_offset as u64;
    indexes.filter(|index| log.is_in_memory(*index)).count()
}

#[test]
fn copied_entries_are_read_from_memory() {
    let disk = open(&SimFs::new(1)).unwrap();
    let [log, _] = two_logs(&disk);
    append_and_pump(&disk, &log, 5, ENTRY_BYTES);
    assert_eq!((disk.stats().tail_bytes, entries_in_memory(&log)), (0, 5));
    let contents = || (read(&log).unwrap(), log.index_entries(1, 3, 9).unwrap());
    let cached = contents();
    assert!(!disk.pump());
    assert_eq!(entries_in_memory(&log), 0);
    assert_eq!(contents(), cached);
}

#[test]
fn logs_share_the_budget_and_the_oldest_entries_are_evicted() {
    let disk = open(&SimFs::new(1)).unwrap();
    let logs = two_logs(&disk);
    for log in &logs {
        append_and_pump(&disk, log, 5, ENTRY_BYTES);
    }
    assert_eq!(logs.each_ref().map(entries_in_memory), [1, 5]);
    assert!(!disk.is_saturated());
}

#[test]
fn small_entries_are_charged_for_their_overhead() {
    let disk = open(&SimFs::new(1)).unwrap();
    let [log, _] = two_logs(&disk);
    append_and_pump(&disk, &log, 250, 100);
    assert!((1..250).contains(&entries_in_memory(&log)));
}

#[test]
fn cached_entries_yield_to_entries_that_cannot_be_copied() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let logs = two_logs(&disk);
    append_and_pump(&disk, &logs[0], 6, ENTRY_BYTES);
    fs.inject(Fault::Space(0));
    append_and_pump(&disk, &logs[1], 4, ENTRY_BYTES);
    assert_eq!(logs.each_ref().map(entries_in_memory), [2, 4]);
}

#[test]
fn evicting_truncated_entries_keeps_their_uncopied_replacements() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let [log, _] = two_logs(&disk);
    append_and_pump(&disk, &log, 3, 100);
    log.truncate_after(Some(0), Box::new(|_| {})).unwrap();
    fs.inject(Fault::Space(0));
    append_and_pump(&disk, &log, 7, ENTRY_BYTES);
    assert_eq!(entries_in_memory(&log), 7);
    assert_eq!(read(&log).unwrap().entries[&1].3.len(), ENTRY_BYTES);
}

#[test]
fn cached_entries_expire_on_an_idle_disk_and_on_a_full_one() {
    for full in [false, true] {
        let fs = SimFs::new(1);
        let options = DiskOptions {
            pump: Pump::Threads,
            ..disk_options()
        };
        let disk = Disk::open(Arc::new(fs.clone()), Path::new(ROOT), options, &|_| {}).unwrap();
        let [log, other] = two_logs(&disk);
        append_one(&log, 1, 100);
        disk.checkpoint().unwrap();
        if full {
            fs.inject(Fault::Space(0));
            append_one(&other, 1, 100);
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while log.is_in_memory(0) {
            assert!(Instant::now() < deadline, "still cached, full: {full}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
