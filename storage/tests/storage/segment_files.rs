//! What other programs see in a segment's `.log` file.

use crate::common::{append_one, disk_options, key, log_options};
use logd_storage::vfs::RealFs;
use logd_storage::{Disk, Entry, EntryId, LogEntryKind};
use std::sync::Arc;

#[test]
fn a_growing_log_file_holds_exactly_the_bytes_that_a_read_returns() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::open(Arc::new(RealFs), dir.path(), disk_options(), &|_| {}).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    for round in 1..=3 {
        append_one(&log, 1, 700);
        let control = Entry {
            id: EntryId {
                term: 1,
                index: log.bounds().last.unwrap().index + 1,
            },
            kind: LogEntryKind::Control(0),
            base_offset: round,
            records: 0,
            max_timestamp: -1,
            head: Default::default(),
            body: "not a record".into(),
        };
        log.append(vec![control], Box::new(|_| {})).unwrap();
        disk.checkpoint().unwrap();

        let folder = dir.path().join("logs").join(key(0).to_string());
        let mut paths = folder.read_dir().unwrap().map(|file| file.unwrap().path());
        let path = paths.find(|path| path.extension() == Some("log".as_ref()));
        let stored = std::fs::read(path.unwrap()).unwrap();
        assert_eq!(stored.len() as i64, round * 700);
        let read = log.read(0, round, usize::MAX, true).unwrap();
        assert_eq!(stored, read.slices.concat());
    }
}
