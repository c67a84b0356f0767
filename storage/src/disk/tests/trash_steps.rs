//! The space of large files is freed in steps, and never by the copier.

use super::*;

const MIB: u64 = 1 << 20;

fn large_wal_options() -> DiskOptions {
    DiskOptions {
        wal_file_bytes: MIB,
        wal_budget_bytes: 64 * MIB,
        ..options()
    }
}

/// A sealed segment of 10 MiB with the offsets 0 to 19, and one more record. Returns the segment's last entry.
fn with_large_segment(fs: &SimFs, bypasses_wal: bool) -> (Disk, EntryId) {
    let disk = open(fs, large_wal_options());
    if bypasses_wal {
        disk.enable_wal_bypass().unwrap();
    }
    let log = log_of(&disk, 0);
    for _ in 0..20 {
        append(&log, MIB as usize / 2);
        while disk.pump() {}
    }
    let last = log.bounds().last.unwrap();
    log.roll();
    append(&log, 100);
    while disk.pump() {}
    (disk, last)
}

fn purge(disk: &Disk, upto: EntryId) {
    log_of(disk, 0).purge_to(upto, Box::new(|_| {})).unwrap();
    while disk.pump() {}
}

fn used_bytes(fs: &SimFs) -> u64 {
    let (free, total) = fs.free_space("/data".as_ref()).unwrap();
    total - free
}

/// The whole MiB that `delete` frees, and then each round of the maintenance thread that frees any.
fn freed_mib(fs: &SimFs, disk: &Disk, delete: impl FnOnce()) -> Vec<u64> {
    let mut used = vec![used_bytes(fs)];
    delete();
    for _ in 0..10 {
        used.push(used_bytes(fs));
        trash::free_round(&disk.0.engine, Duration::MAX);
    }
    assert!(fs.read_dir("/data/trash".as_ref()).unwrap().is_empty());
    assert_eq!(disk.0.engine.trash.lock().bytes, 0);
    let freed = used.windows(2).map(|w| w[0].saturating_sub(w[1]) / MIB);
    let freed = freed.enumerate().filter(|(at, mib)| *at == 0 || *mib > 0);
    freed.map(|(_, mib)| mib).collect()
}

#[test]
fn a_large_segment_is_freed_in_steps() {
    for deletes_log in [false, true] {
        let fs = SimFs::new(1);
        let (disk, last) = with_large_segment(&fs, false);
        let delete = || match deletes_log {
            true => {
                disk.delete_log(log_of(&disk, 0).key()).unwrap();
                while disk.pump() {}
            }
            false => purge(&disk, last),
        };
        assert_eq!(freed_mib(&fs, &disk, delete), [0, 4, 4, 2]);
    }
}

#[test]
fn an_open_file_is_waited_for_but_not_forever() {
    for closes in [true, false] {
        let fs = SimFs::new(1);
        let (disk, last) = with_large_segment(&fs, false);
        let is_large = |path: &std::path::PathBuf| fs.file_len(path).unwrap() > MIB;
        let path = fs.files().into_iter().find(is_large).unwrap();
        let reader = fs.open(&path, crate::vfs::OpenFlags::default()).unwrap();
        purge(&disk, last);
        let round = |_: &u32| trash::free_round(&disk.0.engine, Duration::MAX);
        assert_eq!((0..10).take_while(round).count(), 10);
        if closes {
            drop(reader);
            assert_eq!(freed_mib(&fs, &disk, || {}), [0, 4, 4, 2]);
        } else {
            assert!((0..100).take_while(round).count() < 100);
            assert_eq!(reader.len().unwrap(), 10 * MIB);
        }
    }
}

#[test]
fn a_disk_that_is_short_of_space_frees_a_segment_at_once() {
    let fs = SimFs::new(1);
    let (disk, last) = with_large_segment(&fs, false);
    fs.inject(Fault::Space(used_bytes(&fs) + 30 * MIB));
    assert_eq!(freed_mib(&fs, &disk, || purge(&disk, last)), [10]);
}

#[test]
fn the_wal_file_of_a_large_entry_is_freed_in_steps() {
    let fs = SimFs::new(1);
    let disk = open(&fs, large_wal_options());
    append(&log_of(&disk, 0), 10 * MIB as usize);
    while disk.pump() {}
    let checkpoint = || disk.checkpoint().unwrap();
    assert_eq!(freed_mib(&fs, &disk, checkpoint), [0, 4, 4, 2]);
}

#[test]
fn a_power_cut_while_a_segment_is_freed_leaves_the_rest_of_its_log() {
    for (seed, steps) in (0..12).zip((0..4).cycle()) {
        let fs = SimFs::new(seed);
        let (disk, last) = with_large_segment(&fs.process(), seed % 3 != 0);
        if seed % 2 == 0 {
            disk.checkpoint().unwrap();
        }
        purge(&disk, last);
        let mut left = 0..steps;
        trash::free_while(&disk.0.engine, |_| left.next().is_some());
        fs.reboot();
        drop(disk);

        let disk = open(&fs, large_wal_options());
        let log = log_of(&disk, 0);
        disk.checkpoint().unwrap();
        assert!(log.fenced().is_none(), "seed {seed}: {:?}", log.fenced());
        assert_eq!(log.bounds().purged, Some(last));
        let entries = log.entries(20, 21, usize::MAX).unwrap();
        assert_eq!(entries[0].body[..], [20; 100]);
        trash::free_while(&disk.0.engine, |_| true);
        assert!(fs.read_dir("/data/trash".as_ref()).unwrap().is_empty());
        let mut files = fs.files();
        files.retain(|path| path.starts_with("/data/logs"));
        assert_eq!(files.len(), 2, "seed {seed}: {files:?}");
    }
}
