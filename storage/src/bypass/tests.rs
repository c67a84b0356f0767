use super::*;
use crate::vfs::{Fault, SimFs, Vfs};
use crate::wal::group::DESCRIPTOR_BYTES;
use crate::{Disk, DiskOptions, Entry, EntryId, Log, LogEntryKind, LogKey, LogOptions, Pump};
use proptest::prelude::*;
use std::collections::VecDeque;
use std::path::Path;

const KEY: LogKey = LogKey {
    topic: [1; 16],
    partition: 0,
};

fn open(fs: &SimFs) -> (Disk, Log) {
    let options = DiskOptions {
        wal_file_bytes: 256 << 10,
        reserve_bytes: 0,
        bypass_bytes_min: 600,
        pump: Pump::Manual,
        ..DiskOptions::default()
    };
    let fs: Arc<dyn Vfs> = Arc::new(fs.clone());
    let disk = Disk::open(fs, Path::new("/data"), options, &|_| {}).unwrap();
    let log = disk.open_log(KEY, LogOptions::default()).unwrap();
    (disk, log)
}

fn append(log: &Log, index: u64) {
    let length = [100, 900, 300, 5_000, 40][index as usize % 5];
    // The disk may have lost its power.
    let _ = log.append(vec![entry(index, length)], Box::new(|_| {}));
}

fn entry(index: u64, length: usize) -> Entry {
    Entry {
        id: EntryId { term: 1, index },
        kind: LogEntryKind::Data,
        base_offset: index as i64,
        records: 1,
        max_timestamp: 1,
        head: vec![index as u8; 30].into(),
        body: vec![index as u8; length].into(),
    }
}

/// The copier lags, as it always does a little, so an extent also carries the payloads that were
/// not yet copied.
#[test]
fn a_file_never_has_a_gap_and_a_power_cut_takes_nothing_acknowledged() {
    for (power, late) in (1..90).flat_map(|power| [(power, 3), (power, 7)]) {
        let fs = SimFs::new(power);
        let (disk, log) = open(&fs);
        disk.enable_wal_bypass().unwrap();
        fs.inject(Fault::TornBlocks(true));
        fs.inject(Fault::PowerAfter(power));
        let engine = log.0.engine.clone();
        for index in 0..30 {
            append(&log, index);
            disk.0.workers.committer.lock().step(&engine);
            if index % late == 0 {
                disk.0.workers.copier.lock().step(&engine);
            }
        }
        let durable = log.bounds().durable.map_or(0, |id| id.index + 1);
        drop((disk, log, engine));
        fs.reboot();
        let (_disk, log) = open(&fs);
        let entries = log.entries(0, 100, usize::MAX).unwrap();
        let when = format!("power cut at {power}, {durable} of {}", entries.len());
        assert!(entries.len() as u64 >= durable, "{when}");
        let is_valid = |e: &Entry| e.body.iter().all(|b| *b == e.id.index as u8);
        assert!(entries.iter().all(is_valid), "{when}");
    }
}

#[test]
fn a_group_takes_as_much_as_it_can_carry() {
    let fs = SimFs::new(1);
    let (disk, log) = open(&fs);
    disk.enable_wal_bypass().unwrap();
    for index in 0..400 {
        append(&log, index);
    }
    let engine = log.0.engine.clone();
    let mut committer = disk.0.workers.committer.lock();
    let mut groups = 0;
    while committer.step(&engine).made_progress() {
        groups += 1;
    }
    drop(committer);
    let stats = disk.stats();
    assert_eq!(stats.operations, 401, "with the segment's beginning");
    assert!(
        groups < 4 && stats.bypassed_bytes > 400_000,
        "{groups} {stats:?}"
    );
    while disk.pump() {}
    assert_eq!(log.entries(0, 400, usize::MAX).unwrap().len(), 400);
}

#[test]
fn the_wal_is_not_bypassed_where_no_space_can_be_reserved() {
    let fs = SimFs::new(1);
    fs.reserve_nothing();
    let (disk, log) = open(&fs);
    disk.enable_wal_bypass().unwrap();
    for index in 0..50 {
        append(&log, index);
        disk.pump();
    }
    while disk.pump() {}
    assert_eq!(
        (disk.stats().bypassed_bytes, disk.space().poisoned),
        (0, None)
    );
    assert_eq!(log.entries(0, 50, usize::MAX).unwrap().len(), 50);
}

/// Their descriptors alone are longer than a group: a follower that catches up sends so many at once.
#[test]
fn more_small_entries_than_a_group_describes_go_in_several() {
    const ENTRIES: u64 = 10_000;
    let fs = SimFs::new(1);
    let (disk, log) = open(&fs);
    disk.enable_wal_bypass().unwrap();
    let entries = (0..ENTRIES).map(|index| entry(index, 10)).collect();
    log.append(entries, Box::new(|_| {})).unwrap();
    while disk.pump() {}
    assert_eq!(log.bounds().durable.map(|id| id.index + 1), Some(ENTRIES));
    let stats = disk.stats();
    let descriptor_bytes = stats.bypassed_bytes as usize / 40 * DESCRIPTOR_BYTES;
    let group_bytes = log.0.engine.options.group_bytes_max();
    assert!(descriptor_bytes > group_bytes, "{stats:?}");
    let found = log.entries(0, ENTRIES, usize::MAX).unwrap();
    assert_eq!(found.len() as u64, ENTRIES);
}

const OTHER: LogKey = LogKey {
    topic: [1; 16],
    partition: 1,
};

fn append_sized(log: &Log, length: usize) {
    let index = log.bounds().end_offset as u64;
    let _ = log.append(vec![entry(index, length)], Box::new(|_| {}));
}

fn durable_entries(log: &Log) -> u64 {
    log.bounds().durable.map_or(0, |id| id.index + 1)
}

/// Takes the first ready log as a writer does, and stops before the write.
fn start_extent(engine: &Engine) -> Option<(Arc<LogInner>, Option<Extent>)> {
    dispatch(engine, true, WriteWindow::default());
    let log = take_ready(engine)?;
    let extent = begin_write(&log);
    Some((log, extent))
}

fn finish_extent((log, extent): (Arc<LogInner>, Option<Extent>)) {
    end_write(
        &log,
        extent.map(|extent| (write_extent(&extent, &log), extent)),
    );
}

#[test]
fn a_small_append_is_durable_while_an_earlier_extent_is_in_flight() {
    let (disk, bulk) = open(&SimFs::new(1));
    disk.enable_wal_bypass().unwrap();
    let light = disk.open_log(OTHER, LogOptions::default()).unwrap();
    append_sized(&bulk, 100_000);
    assert_eq!(disk.oldest_pending_write(), Some(1), "a backlog counts");
    let in_flight = start_extent(&bulk.0.engine).unwrap();
    let oldest = disk.oldest_pending_write();
    for count in 1..=3 {
        append_sized(&light, 100);
        append_sized(&bulk, 100);
        assert!(disk.pump());
        assert_eq!(
            (durable_entries(&light), durable_entries(&bulk)),
            (count, 0)
        );
        assert!(oldest.is_some() && disk.oldest_pending_write() == oldest);
    }
    finish_extent(in_flight);
    while disk.pump() {}
    assert_eq!(
        (durable_entries(&bulk), disk.oldest_pending_write()),
        (4, None)
    );
    assert_eq!(disk.stats().bypassed_bytes, 100_030);
}

#[test]
fn a_short_heavy_backlog_waits_to_grow_only_beside_an_extent_and_not_for_long() {
    let (disk, bulk) = open(&SimFs::new(1));
    disk.enable_wal_bypass().unwrap();
    let (engine, log) = (
        &bulk.0.engine,
        disk.open_log(OTHER, LogOptions::default()).unwrap(),
    );
    append_sized(&log, 100_000);
    while disk.pump() {}
    let is_held = || {
        append_sized(&log, 400);
        assert!(start_extent(engine).is_none());
        !log.0.state.lock().backlog.is_empty()
    };
    assert!(!is_held());
    while disk.pump() {}
    append_sized(&bulk, 100_000);
    let _in_flight = start_extent(engine).unwrap();
    assert!(is_held());
    let later = engine.scheduler.now() + std::time::Duration::from_millis(10);
    assert!(!log.0.state.lock().backlog.should_linger(1, later));
    append_sized(&log, 400);
    assert_eq!(start_extent(engine).unwrap().1.unwrap().operations, 2);
}

#[test]
fn an_extent_waits_until_the_wal_has_the_block_that_it_shares() {
    let (disk, log) = open(&SimFs::new(1));
    disk.enable_wal_bypass().unwrap();
    let engine = &log.0.engine;
    append_sized(&log, 5_000);
    finish_extent(start_extent(engine).unwrap());
    append_sized(&log, 5_000);
    assert!(start_extent(engine).is_none());
    while disk.pump() {}
    assert_eq!(durable_entries(&log), 2);
}

#[test]
fn a_group_never_ends_inside_an_extent() {
    let (disk, log) = open(&SimFs::new(1));
    disk.enable_wal_bypass().unwrap();
    let engine = &log.0.engine;
    (0..10).for_each(|_| append_sized(&log, 700));
    finish_extent(start_extent(engine).unwrap());
    let group_sizes = [(); 2].map(|()| engine.queue.take(200).1.len());
    assert_eq!(group_sizes, [11, 0], "with the segment's beginning");
}

#[test]
fn a_disk_that_fails_or_closes_fails_the_backlog() {
    for fails in [false, true] {
        let (disk, log) = open(&SimFs::new(1));
        disk.enable_wal_bypass().unwrap();
        let (sender, outcome) = std::sync::mpsc::channel();
        let done = move |result: io::Result<()>| sender.send(result.is_ok()).unwrap();
        log.append(vec![entry(0, 5_000)], Box::new(done)).unwrap();
        match fails {
            true => log.0.engine.poison("a test".into()),
            false => drop(disk),
        }
        assert_eq!(outcome.try_recv(), Ok(false));
    }
}

/// Otherwise a concurrent checkpoint would drop the WAL's copy of entries that never reached the disk.
#[test]
fn a_segment_does_not_sync_after_an_extent_received_the_writeback_error() {
    let fs = SimFs::new(1);
    let (disk, log) = open(&fs);
    disk.enable_wal_bypass().unwrap();
    append_sized(&log, 100);
    while disk.pump() {}
    append_sized(&log, 5_000);
    let (log, extent) = start_extent(&log.0.engine).unwrap();
    let extent = extent.unwrap();
    assert!(extent.segment.is_dirty());
    fs.inject(Fault::SyncErrorOnce(1));
    assert!(write_extent(&extent, &log).is_err());
    assert!(extent.segment.sync().is_err());
}

#[test]
fn a_saturated_disk_holds_back_only_the_logs_that_fill_it() {
    let (disk, bulk) = open(&SimFs::new(1));
    let light = disk.open_log(OTHER, LogOptions::default()).unwrap();
    let budget = bulk.0.engine.options.tail_budget_bytes;
    for _ in 0..2 {
        assert!(bulk.try_admit(budget));
        append_sized(&bulk, budget);
        assert!(!bulk.try_admit(100) && !light.try_admit(100_000));
        let admitted = (0..budget).take_while(|_| light.try_admit(1_024)).count();
        assert_eq!(
            admitted * 1_024,
            budget / 4,
            "then the large appends get their turn"
        );
        while disk.pump() {}
    }
}

#[test]
fn writer_threads_keep_every_log_moving_across_truncations_and_checkpoints() {
    const LOGS: u32 = 12;
    const ENTRIES: u64 = 150;
    let fs = SimFs::new(1);
    let options = DiskOptions {
        wal_file_bytes: 256 << 10,
        reserve_bytes: 0,
        bypass_bytes_min: 600,
        ..DiskOptions::default()
    };
    let start = || {
        Disk::open(
            Arc::new(fs.clone()),
            "/data".as_ref(),
            options.clone(),
            &|_| {},
        )
    };
    let log_of = |disk: &Disk, partition| {
        let small_segments = LogOptions {
            segment_bytes: 50_000,
            segment_ms: None,
        };
        disk.open_log(LogKey { partition, ..KEY }, small_segments)
            .unwrap()
    };
    let length = |index: u64| [4_000, 100, 9_000, 700][index as usize % 4];
    let disk = start().unwrap();
    disk.enable_wal_bypass().unwrap();
    let fill = |log: Log| {
        let (sender, outcomes) = std::sync::mpsc::sync_channel(ENTRIES as usize);
        for index in 0..ENTRIES {
            if index % 40 == 39 {
                append_sized(&log, 60_000);
                log.truncate_after(Some(index - 1), Box::new(|_| {}))
                    .unwrap();
            }
            let sender = sender.clone();
            let done = move |result: io::Result<()>| sender.send(result.map(|()| index)).unwrap();
            log.append(vec![entry(index, length(index))], Box::new(done))
                .unwrap();
            if let Some(oldest) = index.checked_sub(4) {
                assert_eq!(outcomes.recv().unwrap().unwrap(), oldest);
            }
        }
        drop(sender);
        assert_eq!(outcomes.iter().flatten().count(), 4);
    };
    std::thread::scope(|scope| {
        let logs = (0..LOGS).map(|partition| log_of(&disk, partition));
        let appenders: Vec<_> = logs.map(|log| scope.spawn(|| fill(log))).collect();
        while !appenders.iter().all(|thread| thread.is_finished()) {
            disk.checkpoint().unwrap();
        }
    });
    drop(disk);
    fs.reboot();
    let disk = start().unwrap();
    for partition in 0..LOGS {
        let entries = log_of(&disk, partition)
            .entries(0, ENTRIES + 1, usize::MAX)
            .unwrap();
        let payload = |e: &Entry| [&e.head[..], &e.body[..]].concat();
        let expected = (0..ENTRIES).map(|index| payload(&entry(index, length(index))));
        assert!(entries.iter().map(payload).eq(expected), "log {partition}");
    }
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Append { log: usize, length: usize },
    Vote { log: usize },
    StartExtent,
    FinishExtent,
    Commit,
    Copy,
    Checkpoint,
}

fn action() -> impl Strategy<Value = Action> {
    let length = prop_oneof![1..500usize, 600..9_000usize];
    prop_oneof![
        8 => (0..2usize, length).prop_map(|(log, length)| Action::Append { log, length }),
        1 => (0..2usize).prop_map(|log| Action::Vote { log }),
        4 => Just(Action::StartExtent),
        3 => Just(Action::FinishExtent),
        4 => Just(Action::Commit),
        1 => Just(Action::Copy),
        1 => Just(Action::Checkpoint),
    ]
}

proptest! {
    /// Extents stay in flight across other logs' groups, and checkpoints find backlogs.
    #[test]
    fn no_interleaving_loses_an_acknowledged_entry(
        actions in prop::collection::vec(action(), 1..80),
        power in 1..150u64,
    ) {
        let fs = SimFs::new(power);
        let (disk, first) = open(&fs);
        disk.enable_wal_bypass().unwrap();
        let small_segments = LogOptions { segment_bytes: 20_000, segment_ms: None };
        let logs = [first, disk.open_log(OTHER, small_segments).unwrap()];
        let engine = logs[0].0.engine.clone();
        fs.inject(Fault::TornBlocks(true));
        fs.inject(Fault::PowerAfter(power));
        let (mut in_flight, mut has_checkpoint) = (VecDeque::new(), false);
        for action in actions {
            match action {
                Action::Append { log, length } => append_sized(&logs[log], length),
                Action::Vote { log } => drop(logs[log].save_vote("vote".into(), Box::new(|_| {}))),
                Action::StartExtent => in_flight.extend(start_extent(&engine)),
                Action::FinishExtent => in_flight.pop_front().into_iter().for_each(finish_extent),
                Action::Commit => drop(disk.pump_wal()),
                Action::Copy => drop(disk.0.workers.copier.lock().step(&engine)),
                Action::Checkpoint => {
                    in_flight.drain(..).for_each(finish_extent);
                    // A checkpoint drops the partial blocks, so only torn sectors are survived after it.
                    fs.inject(Fault::TornBlocks(false));
                    has_checkpoint |= disk.checkpoint().is_ok();
                }
            }
        }
        let acknowledged = logs.each_ref().map(durable_entries);
        drop((in_flight, disk, logs, engine));
        fs.reboot();
        let (disk, first) = open(&fs);
        let logs = [first, disk.open_log(OTHER, small_segments).unwrap()];
        for (log, acknowledged) in logs.iter().zip(acknowledged) {
            let entries = log.entries(0, 100, usize::MAX).unwrap();
            prop_assert!(entries.len() as u64 >= acknowledged, "checkpoint: {has_checkpoint}");
            prop_assert!(entries.iter().all(|e| e.body.iter().all(|b| *b == e.id.index as u8)));
        }
    }
}
