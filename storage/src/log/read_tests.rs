//! Which reads can be planned without the disk.

use crate::vfs::SimFs;
use crate::{Disk, DiskOptions, Entry, EntryId, Kind, LogKey, LogOptions, Pump};
use bytes::Bytes;
use std::sync::Arc;

#[test]
fn a_plan_needs_io_until_every_index_that_it_searches_is_in_memory() {
    let fs = SimFs::new(1);
    let open = || {
        let options = DiskOptions {
            wal_file_bytes: 64 << 10,
            reserve_bytes: 0,
            pump: Pump::Manual,
            ..DiskOptions::default()
        };
        let disk = Disk::open(Arc::new(fs.clone()), "/data".as_ref(), options, &|_| {}).unwrap();
        let key = LogKey {
            topic: [1; 16],
            partition: 0,
        };
        let options = LogOptions {
            segment_bytes: 8 << 10,
            ..LogOptions::default()
        };
        (disk.open_log(key, options).unwrap(), disk)
    };
    let entry = |index: u64| Entry {
        id: EntryId { term: 1, index },
        kind: Kind::Data,
        base_offset: index as i64,
        records: 1,
        max_timestamp: 0,
        head: Bytes::new(),
        body: vec![7; 1_000].into(),
    };
    let (log, disk) = open();
    log.append((0..30).map(entry).collect(), Box::new(|_| {}))
        .unwrap();
    assert!(log.can_plan_without_io(0, usize::MAX), "the tail has all");
    while disk.pump() {}
    disk.close().unwrap();
    drop(log);

    let (log, _disk) = open();
    log.append(vec![entry(30)], Box::new(|_| {})).unwrap();
    assert!(
        log.can_plan_without_io(30, usize::MAX),
        "the tail begins here"
    );
    for max_bytes in [2_000, 10_000] {
        assert!(!log.can_plan_without_io(2, max_bytes));
        assert_eq!(log.read(2, 30, max_bytes, true).unwrap().bytes, max_bytes);
        assert!(log.can_plan_without_io(2, max_bytes));
    }
}
