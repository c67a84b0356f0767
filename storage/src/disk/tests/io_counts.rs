//! The writes and syncs that a workload costs.

use super::*;

/// A broker with 10,000 partitions, 20,000 descriptors and default budgets, at a scale of 1 to 40.
#[test]
fn many_logs_are_written_in_long_runs_and_synced_together() {
    const LOGS: usize = 250;
    /// They fill a quarter of the WAL's budget, which starts a checkpoint.
    const BATCHES: usize = 24 * LOGS;
    let options = DiskOptions {
        wal_file_bytes: 8 << 20,
        wal_budget_bytes: 1 << 30,
        tail_budget_bytes: (32 << 20) / 40,
        open_segments_max: LOGS / 2,
        ..options()
    };
    let tuning = DiskTuning {
        tail_bytes_per_log: 24 << 10,
        syncfs: true,
    };
    let fs = SimFs::new(1);
    let disk = Disk::open_tuned(
        Arc::new(fs.clone()),
        "/data".as_ref(),
        options,
        tuning,
        &|_| {},
    )
    .unwrap();
    run_until_idle(&disk);
    let before = fs.counts();
    for batch in 0..BATCHES {
        append(&log_of(&disk, (batch % LOGS) as u32), 1_024);
        if batch % 25 == 24 {
            assert!(disk.pump_wal() && !disk.is_saturated());
            disk.0.workers.copier.lock().round(&disk.0.engine);
        }
    }
    assert!(
        disk.stats().copied_bytes > 0,
        "the memory limit was reached"
    );
    let syncs = || {
        (
            fs.counts().file_syncs - before.file_syncs,
            fs.counts().file_system_syncs,
        )
    };
    assert_eq!(syncs(), (1, 0), "the record of the active WAL file");
    disk.checkpoint().unwrap();
    assert_eq!(
        syncs(),
        (2, 1),
        "also the checkpoint's file, and all others"
    );
    let writes = fs.counts().buffered_writes - before.buffered_writes;
    assert!(writes * 100 < BATCHES * 15, "{writes} writes");
    drop(disk);
    fs.reboot();
    let disk = open(&fs, super::options());
    for partition in 0..LOGS as u32 {
        let entries = log_of(&disk, partition).entries(0, 99, usize::MAX).unwrap();
        assert!(entries.iter().map(|entry| entry.body[0]).eq(0..24));
    }
}

#[test]
fn a_write_lost_while_its_segment_was_closed_fails_the_checkpoint() {
    let fs = SimFs::new(1);
    let options = DiskOptions {
        open_segments_max: 1,
        ..options()
    };
    let tuning = DiskTuning {
        syncfs: true,
        ..DiskTuning::default()
    };
    let disk = Disk::open_tuned(
        Arc::new(fs.clone()),
        "/data".as_ref(),
        options,
        tuning,
        &|_| {},
    )
    .unwrap();
    let log = log_of(&disk, 0);
    append(&log, 100);
    disk.pump();
    assert!(log.0.state.lock().segments[0].file.close_idle());
    fs.fail_writeback();
    append(&log, 100);
    disk.pump();
    assert!(disk.checkpoint().is_err() && disk.space().poisoned.is_some());
    assert!(disk.checkpoint().is_err());
    assert_eq!(fs.counts().file_system_syncs, 1, "it is not retried");
    drop(disk);
    fs.reboot();
    let disk = open(&fs, super::options());
    assert_eq!(log_of(&disk, 0).entries(0, 9, 999).unwrap().len(), 2);
}

fn open_for_bulk(fs: &SimFs) -> Disk {
    let options = DiskOptions {
        wal_file_bytes: 8 << 20,
        pump: Pump::Manual,
        ..DiskOptions::default()
    };
    open(fs, options)
}

#[test]
fn a_light_append_waits_for_little_and_heavy_logs_take_turns() {
    for (batch_bytes, bypasses_wal) in [
        (16 << 10, false),
        (16 << 10, true),
        (500 << 10, false),
        (500 << 10, true),
    ] {
        let fs = SimFs::new(1);
        let disk = open_for_bulk(&fs);
        if bypasses_wal {
            disk.enable_wal_bypass().unwrap();
        }
        let [light, heavy @ ..] = [0, 1, 2, 3, 4, 5, 6].map(|partition| log_of(&disk, partition));
        append(&light, 100);
        disk.pump();
        for log in &heavy {
            (0..(1 << 20) / batch_bytes).for_each(|_| append(log, batch_bytes));
        }
        let is_durable = |log: &Log| log.bounds().durable == log.bounds().last;
        for group in 0..14 {
            let before = fs.counts().written_bytes;
            append(&light, 100);
            assert!(disk.pump_wal() && is_durable(&light));
            let bytes = fs.counts().written_bytes - before;
            assert!(
                bytes <= 2 << 20,
                "{bytes} beside {batch_bytes}, {bypasses_wal}"
            );
            let turns = if bypasses_wal { 6 } else { 3 };
            assert!(group + 1 < turns || heavy.iter().all(|log| log.bounds().durable.is_some()));
        }
        assert!(heavy.iter().all(is_durable));
    }
}

#[test]
fn a_wal_file_is_zeroed_only_while_groups_are_small() {
    for (bytes, is_zeroed) in [(1_000, true), (200_000, false)] {
        let fs = SimFs::new(1);
        let disk = open_for_bulk(&fs);
        append(&log_of(&disk, 0), bytes);
        disk.pump_wal();
        prepare_ahead(&disk.0.engine);
        assert!(!disk.0.engine.wal_files.needs_prepared_file());
        assert_eq!(fs.counts().written_bytes > 1 << 20, is_zeroed);
    }
}

#[test]
fn without_syncfs_the_copier_syncs_only_if_maintenance_falls_behind() {
    let fs = SimFs::new(1);
    let options = DiskOptions {
        wal_file_bytes: 1 << 20,
        open_segments_max: 8,
        ..options()
    };
    let disk = open(&fs, options);
    let syncs_of_copy = |partition: u32| {
        append(&log_of(&disk, partition), 100);
        assert!(disk.pump_wal());
        let before = fs.counts().file_syncs;
        assert!(disk.pump());
        fs.counts().file_syncs - before
    };
    for (partition, maintenance_syncs) in [(0, 0), (1, 0), (2, 0), (3, 8)] {
        assert_eq!(syncs_of_copy(partition), 0);
        let before = fs.counts().file_syncs;
        copier::sync_if_due(&disk.0.engine);
        assert_eq!(fs.counts().file_syncs - before, maintenance_syncs);
    }
    assert_eq!([0, 1, 2, 3, 4, 5].map(syncs_of_copy), [0, 0, 0, 0, 0, 12]);
}

#[test]
fn a_read_by_index_enters_the_window_once_and_only_if_it_is_cold() {
    // Next to the test binary, because tmpfs evicts nothing.
    let program = std::env::current_exe().unwrap();
    let dir = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
    let disk = Disk::open(Arc::new(RealFs), dir.path(), options(), &|_| {}).unwrap();
    let log = log_of(&disk, 0);
    (0..4).for_each(|_| append(&log, 4_096));
    disk.checkpoint().unwrap();
    while disk.pump() {}
    let segment = log.0.state.lock().segments[0].file.clone();
    let flags = crate::vfs::OpenFlags {
        read: true,
        ..Default::default()
    };
    RealFs
        .open(&segment.log_path, flags)
        .unwrap()
        .evict(0..1 << 20);
    let is_cold = !segment.log(16_384).unwrap().resident(0..16_384);
    let scheduler = &disk.0.engine.scheduler;
    assert!(scheduler.protects() && !log.is_in_memory(0));
    for admissions in [u64::from(is_cold), 0] {
        let before = scheduler.admissions();
        assert_eq!(log.entries(0, 4, usize::MAX).unwrap().len(), 4);
        assert_eq!(scheduler.admissions() - before, admissions);
    }
}

#[test]
fn only_a_heavy_log_keeps_the_buffer_of_a_medium_batch() {
    let disk = open_for_bulk(&SimFs::new(1));
    for (partition, first_bytes) in [(0, 100), (1, 200_000)] {
        let log = log_of(&disk, partition);
        append(&log, first_bytes);
        let frame: bytes::Bytes = (0..=250u8).cycle().take(100_000).collect();
        let entry = Entry {
            head: frame.slice(..61),
            body: frame.slice(61..10_000),
            ..next_entry(&log, 0)
        };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
        assert_eq!(frame.is_unique(), partition == 0);
        let read = log.entries(1, 2, usize::MAX).unwrap();
        assert_eq!(read[0].head, frame.slice(..61));
        assert_eq!(read[0].body, frame.slice(61..10_000));
    }
}
