//! Paced checkpoints: their rate of writes, and what may happen during their pauses.

use super::*;

const INTERVAL: Duration = Duration::from_secs(10);

fn with_written_logs(fs: &SimFs, logs: u32) -> Disk {
    let options = DiskOptions {
        wal_file_bytes: 1 << 20,
        wal_budget_bytes: 16 << 20,
        checkpoint_every: INTERVAL,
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
    );
    let disk = disk.unwrap();
    (0..logs).for_each(|partition| append(&log_of(&disk, partition), 100));
    while disk.pump() {}
    disk
}

fn unstarted_segments(disk: &Disk) -> usize {
    disk.0.engine.dirty.awaiting_writeback().len()
}

#[test]
fn a_checkpoint_makes_at_most_a_thousand_writes_per_second_and_leaves_few_to_its_sync() {
    for (logs, seconds) in [(30, 0), (100, 1), (1_000, 5), (2_400, 6)] {
        let disk = with_written_logs(&SimFs::new(1), logs);
        let (mut left, mut paused) = (logs as usize, Duration::ZERO);
        let mut pause = |time: Duration| {
            let started = std::mem::replace(&mut left, unstarted_segments(&disk)) - left;
            assert!(2.0 * started as f64 / time.as_secs_f64() <= 1_000.0);
            paused += time;
            true
        };
        assert!(disk.0.reclaim_wal(INTERVAL, Some(&mut pause)));
        assert!(left <= 32, "{left} of {logs}");
        assert_eq!((paused.as_secs(), disk.stats().checkpoints), (seconds, 1));
    }
}

#[test]
fn segments_that_are_written_during_a_pass_get_another_unless_that_would_not_end() {
    for (rewritten, rewrites_always, expected_pauses) in [(80, false, 25 + 10), (200, true, 25)] {
        let (disk, mut pauses) = (with_written_logs(&SimFs::new(1), 200), 0);
        let mut pause = |_| {
            pauses += 1;
            if pauses == 25 || rewrites_always {
                (0..rewritten).for_each(|partition| append(&log_of(&disk, partition), 10));
                while disk.pump() {}
            }
            true
        };
        assert!(disk.0.reclaim_wal(INTERVAL, Some(&mut pause)));
        assert_eq!((pauses, disk.stats().checkpoints), (expected_pauses, 1));
    }
}

#[test]
fn a_checkpoint_is_not_paced_if_the_wal_or_the_disk_is_short_of_space() {
    for fills_wal in [true, false] {
        let fs = SimFs::new(1);
        let disk = with_written_logs(&fs, 100);
        assert!(disk.0.may_pace());
        match fills_wal {
            true => (0..50).for_each(|_| append(&log_of(&disk, 0), 100_000)),
            false => {
                let (free, total) = fs.free_space("/data".as_ref()).unwrap();
                fs.inject(Fault::Space(total - free + (1 << 19)));
            }
        }
        while disk.pump() {}
        let mut pause = |_| -> bool { unreachable!("it must not pause") };
        assert!(disk.0.reclaim_wal(INTERVAL, Some(&mut pause)));
        assert_eq!(disk.stats().checkpoints, 1);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn what_is_acknowledged_during_the_pauses_survives_a_power_cut(
        seed in any::<u64>(),
        steps in prop::collection::vec((1..80u32, any::<bool>()), 1..10),
        finishes in any::<bool>(),
    ) {
        let fs = SimFs::new(seed);
        let disk = with_written_logs(&fs.process(), 80);
        let (mut counts, mut steps) = ([1; 80], steps.into_iter());
        let mut pause = |_| {
            let Some((partition, copies)) = steps.next() else {
                if !finishes {
                    fs.reboot();
                }
                return false;
            };
            append(&log_of(&disk, partition), 100);
            counts[partition as usize] += 1;
            while if copies { disk.pump() } else { disk.pump_wal() } {}
            disk.delete_log(LogKey { topic: [1; 16], partition: 0 }).unwrap();
            disk.pump_wal();
            trash::free_while(&disk.0.engine, |_| true);
            prepare_ahead(&disk.0.engine);
            true
        };
        disk.0.reclaim_wal(INTERVAL, Some(&mut pause));
        prop_assert_eq!(disk.stats().checkpoints, u64::from(finishes));
        drop(disk);
        fs.reboot();
        let disk = open(&fs, DiskOptions { wal_file_bytes: 1 << 20, ..options() });
        prop_assert_eq!(disk.logs().len(), 79);
        for partition in 1..80 {
            let entries = log_of(&disk, partition).entries(0, 99, usize::MAX).unwrap();
            prop_assert!(entries.iter().map(|entry| entry.body[0]).eq(0..counts[partition as usize]));
        }
    }
}
