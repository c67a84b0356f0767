//! Writes resume under any settings, and what a disk holds stays within its limits.

mod io_counts;
mod pacing;
mod trash_steps;

use super::maintenance::{SLEEP_MAX, SLEEP_MIN, prepare_ahead};
use super::*;
use crate::vfs::{Fault, RealFs, SimFs};
use crate::{Entry, EntryId, LogEntryKind, SegmentPart, TransferPosition};
use proptest::prelude::*;
use proptest::sample::select;

const FILE_BYTES: u64 = 32 << 10;

fn options() -> DiskOptions {
    DiskOptions {
        wal_file_bytes: FILE_BYTES,
        wal_budget_bytes: 2 * FILE_BYTES,
        checkpoint_every: Duration::MAX,
        reserve_bytes: 0,
        bypass_bytes_min: 4 << 10,
        pump: Pump::Manual,
        ..DiskOptions::default()
    }
}

fn open(fs: &SimFs, options: DiskOptions) -> Disk {
    Disk::open(Arc::new(fs.clone()), "/data".as_ref(), options, &|_| {}).unwrap()
}

fn log_of(disk: &Disk, partition: u32) -> Log {
    let topic = [1; 16];
    disk.open_log(LogKey { topic, partition }, LogOptions::default())
        .unwrap()
}

fn next_entry(log: &Log, bytes: usize) -> Entry {
    let base_offset = log.bounds().end_offset;
    Entry {
        id: EntryId {
            term: 1,
            index: base_offset as u64,
        },
        kind: LogEntryKind::Data,
        base_offset,
        records: 1,
        max_timestamp: 1,
        head: Default::default(),
        body: vec![base_offset as u8; bytes].into(),
    }
}

fn append(log: &Log, bytes: usize) {
    log.append(vec![next_entry(log, bytes)], Box::new(|_| {}))
        .unwrap();
}

/// Does the work of the disk's threads until none is left.
fn run_until_idle(disk: &Disk) {
    let has_worked = || {
        prepare_ahead(&disk.0.engine);
        let copy = || {
            disk.0
                .workers
                .copier
                .lock()
                .round(&disk.0.engine)
                .made_progress()
        };
        disk.pump_wal() || copy() || disk.0.reclaim_wal(SLEEP_MAX, None)
    };
    assert!((0..1_000).any(|_| !has_worked()), "the work never ends");
}

fn assert_writes_resume(disk: &Disk) {
    let (sender, unsaturated) = std::sync::mpsc::channel();
    disk.when_unsaturated(Box::new(move || sender.send(()).unwrap()));
    run_until_idle(disk);
    assert!(unsaturated.try_recv().is_ok(), "{:?}", disk.stats());
    assert!(!disk.is_saturated() && disk.space().accepting);
}

/// Leaves two WAL files in use, and no log unsaved.
fn fill_wal_during_checkpoint(disk: &Disk) {
    append(&log_of(disk, 0), 20_000);
    disk.pump();
    append(&log_of(disk, 0), 20_000);
    disk.checkpoint().unwrap();
    assert!(disk.is_saturated());
}

#[test]
fn a_wal_that_fills_during_a_checkpoint_is_freed_by_another() {
    let disk = open(&SimFs::new(1), options());
    fill_wal_during_checkpoint(&disk);
    assert_writes_resume(&disk);
}

#[test]
fn a_failing_checkpoint_is_reported_until_one_succeeds() {
    let fs = SimFs::new(1);
    let disk = open(&fs, options());
    fill_wal_during_checkpoint(&disk);
    disk.when_unsaturated(Box::new(|| {}));
    fs.inject(Fault::Descriptors(true));
    assert!(disk.0.reclaim_wal(Duration::ZERO, None));
    let health = disk.health();
    assert!(health.is_wal_full && disk.0.engine.budget.saturated_since().is_some());
    assert!(health.checkpoint_error.unwrap().contains("/data"));
    fs.inject(Fault::Descriptors(false));
    assert_writes_resume(&disk);
    assert_eq!(disk.health(), DiskHealth::default());
}

#[test]
fn an_old_wal_file_that_was_removed_counts_as_freed() {
    let fs = SimFs::new(1);
    let disk = open(&fs, options());
    fill_wal_during_checkpoint(&disk);
    let files = fs.files().into_iter();
    let oldest = files.filter(|path| path.starts_with("/data/wal")).min();
    fs.remove_file(&oldest.unwrap()).unwrap();
    assert_writes_resume(&disk);
}

#[test]
fn a_wal_budget_above_the_disk_size_does_not_fill_the_disk() {
    for reserve_bytes in [0, 4 * FILE_BYTES] {
        let fs = SimFs::new(1);
        fs.inject(Fault::Space(16 * FILE_BYTES));
        let options = DiskOptions {
            wal_budget_bytes: 1 << 40,
            reserve_bytes,
            ..options()
        };
        let disk = open(&fs, options);
        for _ in 0..200 {
            append(&log_of(&disk, 0), 1);
            assert_writes_resume(&disk);
        }
    }
}

#[test]
fn light_logs_are_refused_later_than_heavy_ones() {
    let options = DiskOptions {
        tail_budget_bytes: 20_000,
        ..options()
    };
    let disk = open(&SimFs::new(1), options);
    let logs = [0, 1].map(|partition| log_of(&disk, partition));
    let refused = || logs.each_ref().map(Log::should_refuse_append);
    append(&logs[0], 80_000);
    assert_eq!(logs.each_ref().map(Log::is_heavy), [true, false]);
    assert_eq!(refused(), [false, false]);
    append(&logs[1], 100);
    assert_eq!(refused(), [true, false]);
    append(&logs[0], 20_000);
    assert_eq!(refused(), [true, true]);
    run_until_idle(&disk);
    assert_eq!(refused(), [false, false]);
}

#[test]
fn a_segment_that_is_sealed_while_closed_frees_its_preallocated_space() {
    let disk = open(&SimFs::new(1), options());
    let log = log_of(&disk, 0);
    append(&log, 100);
    disk.checkpoint().unwrap();
    assert!(log.0.state.lock().segments[0].file.close_idle());
    let before = disk.space().free_bytes;
    log.roll();
    disk.pump();
    assert!(disk.space().free_bytes > before + 60_000);
}

/// Segments of one entry of one byte, which is its offset.
fn log_with_segments(disk: &Disk, count: usize) -> (Log, EntryId) {
    let log = log_of(disk, 0);
    for _ in 0..count {
        append(&log, 1);
        log.roll();
    }
    run_until_idle(disk);
    let last = log.bounds().last.unwrap();
    (log, last)
}

#[test]
fn maps_stay_within_their_limit_while_readers_hold_them() {
    const OPEN_MAX: usize = 12;
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions {
        open_segments_max: OPEN_MAX,
        ..options()
    };
    let disk = Disk::open(Arc::new(RealFs), dir.path(), options, &|_| {}).unwrap();
    let (log, last) = log_with_segments(&disk, 50);
    let maps = &disk.0.engine.open_files.maps;

    let _transfer = log.outgoing(last, 50).unwrap();
    for offset in (0..50).cycle().take(200) {
        log.read(offset, 50, 1, true).unwrap();
        assert!((1..=2 * OPEN_MAX).contains(&maps.live()), "{}", maps.live());
    }

    let fetched = log.read(0, 50, usize::MAX, true).unwrap();
    let replicated = log.entries(0, 50, usize::MAX).unwrap();
    // The open segments may all have been lent.
    assert!(maps.live() <= 4 * OPEN_MAX, "{}", maps.live());
    assert!(fetched.slices.concat().into_iter().eq(0..50));
    assert!(replicated.iter().map(|entry| entry.body[0]).eq(0..50));
}

#[test]
fn dropped_segments_stay_until_their_last_transfer_ends() {
    let fs = SimFs::new(1);
    let disk = open(&fs, options());
    let (log, last) = log_with_segments(&disk, 2);
    let transfers = [(); 2].map(|()| log.outgoing(last, 2).unwrap().unwrap());
    log.purge_to(last, Box::new(|_| {})).unwrap();
    for transfer in transfers {
        run_until_idle(&disk);
        let at = TransferPosition {
            segment: 1,
            part: SegmentPart::Log,
            position: 0,
        };
        assert_eq!(transfer.read_chunk(at, 10).unwrap()[..], [1]);
        assert!(disk.0.engine.removals.deferred_since().is_some());
    }
    run_until_idle(&disk);
    assert_eq!(disk.health(), DiskHealth::default());
    assert!(!fs.files().iter().any(|path| path.starts_with("/data/logs")));
}

#[test]
fn a_log_keeps_no_slice_of_a_receive_buffer_a_wal_group_or_a_checkpoint() {
    let fs = SimFs::new(1);
    let mut disk = open(&fs, options());
    let (log, buffer) = (log_of(&disk, 0), bytes::Bytes::from(vec![7; 1_000]));
    let command = Entry {
        kind: LogEntryKind::Control(2),
        body: buffer.slice(..8),
        ..next_entry(&log, 0)
    };
    let captured = crate::CapturedState {
        applied: command.id,
        state: "state".into(),
    };
    log.append(vec![command], Box::new(|_| {})).unwrap();
    log.save_vote("vote".into(), Box::new(|_| {})).unwrap();
    log.save_state(captured, Box::new(|_| {})).unwrap();
    while disk.pump() {}
    assert!(buffer.is_unique());

    for source in ["WAL", "checkpoint"] {
        drop(disk);
        disk = open(&fs, options());
        disk.checkpoint().unwrap();
        let log = log_of(&disk, 0);
        let state = log.0.state.lock();
        let captured = &state.captured.as_ref().unwrap().state;
        for kept in [&state.control[&0], state.vote.as_ref().unwrap(), captured] {
            assert!(kept.is_unique(), "{kept:?} from the {source}");
        }
    }
}

prop_compose! {
    fn any_options()(
        wal_budget_bytes in prop_oneof![9 => 0..8 * FILE_BYTES, 1 => Just(u64::MAX)],
        tail_budget_bytes in select(vec![0, 512, 16 << 10, usize::MAX]),
        checkpoint_every in select(vec![SLEEP_MIN, Duration::MAX]),
        reserve_bytes in select(vec![0, 4 * FILE_BYTES]),
        open_segments_max in select(vec![1, 2, 100]),
    ) -> DiskOptions {
        DiskOptions {
            wal_budget_bytes,
            tail_budget_bytes,
            checkpoint_every,
            reserve_bytes,
            open_segments_max,
            ..options()
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn writes_resume_under_any_settings(
        options in any_options(),
        bypasses_wal: bool,
        steps in prop::collection::vec((0..12u8, 0..3u32, 1..40_000usize), 1..30),
    ) {
        let fs = SimFs::new(1);
        let start = || {
            let disk = open(&fs, options.clone());
            if bypasses_wal {
                disk.enable_wal_bypass().unwrap();
            }
            disk
        };
        let mut disk = start();
        for (step, partition, bytes) in steps {
            let log = log_of(&disk, partition);
            match step {
                0 => _ = disk.pump_wal(),
                1 => disk.checkpoint().unwrap(),
                2 => log.roll(),
                3 => disk.delete_log(log.key()).unwrap(),
                4 => assert_writes_resume(&disk),
                5 => {
                    fs.inject(Fault::Descriptors(true));
                    disk.0.reclaim_wal(Duration::MAX, None);
                    fs.inject(Fault::Descriptors(false));
                }
                6 => {
                    drop(disk);
                    disk = start();
                }
                _ => append(&log, bytes),
            }
        }
        assert_writes_resume(&disk);
        for partition in 0..3 {
            let bounds = log_of(&disk, partition).bounds();
            prop_assert_eq!(bounds.durable, bounds.last);
        }
    }
}
