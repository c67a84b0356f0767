//! Power cuts during the recovery from a power cut, while the WAL file with the torn group is recycled.

use crate::common::damage::{Files, disk_of, files_of};
use crate::common::{ROOT, Rng, entry, key, log_options, open, overwrite, read};
use logd_storage::vfs::{Fault, SimFs, Vfs};
use logd_storage::{Disk, Entry, OpenError};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

const BLOCK_BYTES: usize = 4_096;

fn wal_path(number: u64) -> PathBuf {
    Path::new(ROOT).join(format!("wal/{number:020}.wal"))
}

/// Appends an entry that spans several sectors. Returns the log's length if the entry was acknowledged.
fn append(disk: &Disk) -> Option<usize> {
    let log = disk.open_log(key(0), log_options()).ok()?;
    let index = log.bounds().end_offset as u64;
    let entry = Entry {
        body: vec![index as u8 + 1; 1_000].into(),
        ..entry(index)
    };
    let (sender, result) = mpsc::channel();
    let done = Box::new(move |written| drop(sender.send(written)));
    log.append(vec![entry], done).ok()?;
    disk.pump_wal();
    result.try_recv().ok()?.ok()?;
    Some(index as usize + 1)
}

/// WAL file 1 holds one acknowledged entry, followed by a torn group with a valid header.
fn with_torn_group(seed: u64) -> SimFs {
    let fs = SimFs::new(seed);
    let disk = open(&fs).unwrap();
    assert_eq!([append(&disk), append(&disk)], [Some(1), Some(2)]);
    drop(disk);
    let mut wal = fs.contents(&wal_path(1)).unwrap();
    wal[2 * BLOCK_BYTES + 512..][..512].fill(0);
    overwrite(&fs, &wal_path(1), &wal);
    fs
}

/// Recovers and appends, until the power fails. The checkpoint makes the append recycle a WAL file.
fn recover_and_append(fs: &SimFs, checkpoint: bool, when: &str) -> Option<usize> {
    let disk = open(fs).inspect_err(|e| assert!(!fs.has_power(), "{when}: {e}"));
    let disk = disk.ok()?;
    if checkpoint {
        disk.checkpoint().ok()?;
    }
    append(&disk)
}

#[test]
fn power_cuts_during_recovery_and_the_next_write_lose_nothing() {
    let uncut = with_torn_group(0);
    let before = uncut.operations();
    recover_and_append(&uncut, true, "uncut").unwrap();
    let steps = uncut.operations() - before;
    for first in 1..=steps {
        for second in 1..=steps {
            let seed = first * 1_000 + second;
            let (fs, mut rng) = (with_torn_group(seed), Rng(seed));
            let when = format!("power cuts at steps {first} and {second}");
            let mut acknowledged = 1;
            for step in [first, second, 1 + rng.next() % steps] {
                fs.inject(Fault::PowerAfter(step));
                let appended = recover_and_append(&fs, rng.below(4) > 0, &when);
                assert!(appended.is_none_or(|len| len > acknowledged), "{when}");
                acknowledged = appended.unwrap_or(acknowledged);
                fs.reboot();
            }
            let disk = open(&fs).unwrap_or_else(|e| panic!("{when}: {e}"));
            let entries = read(&disk.log(key(0)).unwrap()).unwrap().entries;
            assert!(entries.len() >= acknowledged, "{when}");
        }
    }
}

/// The files after WAL file 1 was recycled as file 2 and got an acknowledged entry, and file 1's former contents.
fn recycled() -> (Files, Vec<u8>) {
    let fs = with_torn_group(1);
    let former = fs.contents(&wal_path(1)).unwrap();
    recover_and_append(&fs, true, "uncut").unwrap();
    assert!(!fs.exists(&wal_path(1)));
    (files_of(&fs), former)
}

#[test]
fn a_half_recycled_file_with_a_torn_group_is_accepted() {
    let (mut files, former) = recycled();
    let new = files.remove(&wal_path(2)).unwrap();
    // A file is recorded as the active one only once it is recycled completely.
    files.remove(&Path::new(ROOT).join("wal-active")).unwrap();
    let with_new_header = [&new[..BLOCK_BYTES], &former[BLOCK_BYTES..]].concat();
    for (number, contents) in [(2, former), (1, with_new_header)] {
        let mut files = files.clone();
        files.insert(wal_path(number), contents);
        assert_eq!(append(&open(&disk_of(&files)).unwrap()), Some(2));
    }
}

#[test]
fn an_acknowledged_group_under_a_wrong_name_or_header_is_corruption() {
    let (mut files, former) = recycled();
    let new = files.remove(&wal_path(2)).unwrap();
    let with_header = |header: &[u8]| [&header[..BLOCK_BYTES], &new[BLOCK_BYTES..]].concat();
    for (number, contents) in [
        (2, with_header(&former)),
        (2, with_header(&[0; BLOCK_BYTES])),
        (1, new.clone()),
        (3, new.clone()),
    ] {
        let mut files = files.clone();
        files.insert(wal_path(number), contents);
        let error = open(&disk_of(&files)).unwrap_err();
        assert!(
            matches!(&error, OpenError::Corrupt { path, .. } if *path == wal_path(number)),
            "{error}"
        );
    }
}
