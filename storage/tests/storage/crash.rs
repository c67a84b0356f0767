//! Cuts the power during every write and sync of a workload, with torn and reordered sectors.
//! Everything acknowledged must survive byte for byte, nothing torn may be served, the result must
//! be a prefix of the submitted operations, and a second recovery must change nothing.

use crate::common::{ROOT, Rng, Workload, disk_options, open};
use logd_storage::vfs::{Fault, SimFs};
use std::path::Path;

/// Steps of one workload: enough to roll segments, wrap the write-ahead log's files and checkpoint.
const STEPS: usize = 60;

fn run(fs: &SimFs, seed: u64) -> Workload {
    run_in(Workload::default(), fs, seed)
}

/// Without and with the WAL bypass.
const WORKLOADS: [fn() -> Workload; 2] = [Workload::default, Workload::with_bypass];

fn run_in(mut world: Workload, fs: &SimFs, seed: u64) -> Workload {
    let Ok(disk) = world.open(fs) else {
        return world;
    };
    let mut rng = Rng(seed);
    for _ in 0..STEPS {
        if !world.step(&disk, &mut rng) {
            break;
        }
    }
    world
}

fn cut_everywhere(seed: u64, begin: fn() -> Workload) {
    let whole = SimFs::new(seed);
    run_in(begin(), &whole, seed);
    let operations = whole.operations();
    assert!(operations > 100, "the workload reaches the disk");
    std::thread::scope(|scope| {
        for first in [1, 2] {
            scope.spawn(move || {
                let every_other = (first..=operations).step_by(2);
                every_other.for_each(|n| cut_at(n, seed, begin));
            });
        }
    });
}

fn cut_at(n: u64, seed: u64, begin: fn() -> Workload) {
    let fs = SimFs::new(seed);
    fs.inject(Fault::PowerAfter(n));
    let world = run_in(begin(), &fs, seed);
    fs.reboot();
    let [first, second] = ["first", "second"].map(|start| {
        let when = format!("seed {seed}, power cut at {n}, {start} start");
        let disk = world.open(&fs).unwrap_or_else(|e| panic!("{when}: {e}"));
        world.check(&disk, &when)
    });
    assert_eq!(
        first, second,
        "seed {seed}, power cut at {n}: a second recovery changed something"
    );
}

#[test]
fn power_cut_at_every_operation_of_the_first_workload() {
    cut_everywhere(1, Workload::default);
}

#[test]
fn power_cut_at_every_operation_of_the_second_workload() {
    cut_everywhere(2, Workload::default);
}

#[test]
fn power_cut_at_every_operation_of_the_third_workload() {
    cut_everywhere(3, Workload::default);
}

#[test]
fn power_cut_at_every_operation_with_entries_larger_than_a_file() {
    for seed in [21, 22] {
        cut_everywhere(seed, Workload::with_large_entries);
    }
}

#[test]
fn power_cut_at_every_operation_while_large_writes_go_straight_to_their_segments() {
    for seed in [31, 32] {
        cut_everywhere(seed, Workload::with_bypass);
    }
}

#[test]
fn power_cut_at_every_operation_with_the_bypass_and_large_entries() {
    cut_everywhere(33, Workload::with_bypass_and_large_entries);
}

#[test]
fn power_cut_during_recovery_loses_nothing_either() {
    WORKLOADS.into_iter().for_each(cut_during_recovery);
}

fn cut_during_recovery(begin: fn() -> Workload) {
    let before = SimFs::new(9);
    let world = run_in(begin(), &before, 9);
    drop(before);
    for n in 1..200 {
        let fs = SimFs::new(9);
        let again = run_in(begin(), &fs, 9);
        assert_eq!(again.summary(), world.summary());
        fs.reboot();
        fs.inject(Fault::PowerAfter(n));
        let finished = again.open(&fs).is_ok() && fs.operations() < n;
        fs.reboot();
        let disk = open(&fs).unwrap_or_else(|e| panic!("second power cut at {n}: {e}"));
        again.check(&disk, &format!("second power cut at {n}"));
        if finished {
            return;
        }
    }
}

#[test]
fn after_a_failed_sync_nothing_is_acknowledged_and_nothing_acknowledged_is_lost() {
    let all = WORKLOADS
        .into_iter()
        .flat_map(|way| (1..40).map(move |n| (n, way)));
    for (n, begin) in all {
        let fs = SimFs::new(5);
        fs.inject(Fault::SyncErrorOnce(n));
        let mut world = begin();
        if let Ok(disk) = world.open(&fs) {
            let mut rng = Rng(5);
            let mut poisoned_at = None;
            for step in 0..STEPS {
                world.step(&disk, &mut rng);
                if disk.space().poisoned.is_some() && poisoned_at.is_none() {
                    poisoned_at = Some((step, world.acknowledged()));
                }
            }
            if let Some((step, acknowledged)) = poisoned_at {
                assert_eq!(
                    world.acknowledged(),
                    acknowledged,
                    "sync {n}: acknowledged after the disk was poisoned in step {step}"
                );
            }
        }
        fs.reboot();
        let disk = open(&fs).unwrap_or_else(|e| panic!("sync error at {n}: {e}"));
        world.check(&disk, &format!("sync error at {n}"));
    }
}

/// Later writes and the checkpoint would cover up for an acknowledgement that came too early.
#[test]
fn power_gone_right_after_a_failed_sync_takes_nothing_acknowledged_along() {
    let all = WORKLOADS
        .into_iter()
        .flat_map(|way| (1..40).map(move |n| (n, way)));
    for (n, begin) in all {
        let fs = SimFs::new(6);
        fs.inject(Fault::SyncErrorOnce(n));
        let mut world = begin();
        if let Ok(disk) = world.open(&fs) {
            let mut rng = Rng(6);
            for _ in 0..STEPS {
                world.step(&disk, &mut rng);
                if fs.has_failed_a_sync() {
                    break;
                }
            }
        }
        assert!(fs.has_failed_a_sync(), "the workload syncs {n} times");
        fs.reboot();
        let disk = open(&fs).unwrap_or_else(|e| panic!("sync error at {n}: {e}"));
        world.check(&disk, &format!("power cut after a sync error at {n}"));
    }
}

/// A write that failed may be read back by the next process all the same, from a cache of the kernel's or of
/// the disk's own. Once that process counts on it, the next power cut must not take it away.
#[test]
fn what_a_start_finds_after_a_failed_sync_survives_the_next_power_cut() {
    survives_a_failed_sync_and_a_power_cut(Workload::default);
}

#[test]
fn large_entries_found_after_a_failed_sync_survive_the_next_power_cut() {
    survives_a_failed_sync_and_a_power_cut(Workload::with_large_entries);
}

#[test]
fn bypassed_entries_found_after_a_failed_sync_survive_the_next_power_cut() {
    survives_a_failed_sync_and_a_power_cut(Workload::with_bypass);
}

fn survives_a_failed_sync_and_a_power_cut(begin: impl Fn() -> Workload) {
    for (n, steps) in (1..40).flat_map(|n| [(n, 0), (n, 8)]) {
        let when = format!("sync error at {n}, {steps} steps later");
        let fs = SimFs::new(8);
        fs.inject(Fault::SyncErrorOnce(n));
        let (mut world, mut rng) = (begin(), Rng(8));
        if let Ok(disk) = world.open(&fs) {
            for _ in 0..STEPS {
                world.step(&disk, &mut rng);
                if fs.has_failed_a_sync() {
                    break;
                }
            }
        }
        let disk = world
            .open(&fs)
            .unwrap_or_else(|e| panic!("{when}, first start: {e}"));
        world.adopt_recovered_state(&disk, &when);
        for _ in 0..steps {
            world.step(&disk, &mut rng);
        }
        drop(disk);
        fs.reboot();
        let disk = world.open(&fs).unwrap_or_else(|e| panic!("{when}: {e}"));
        world.check(&disk, &when);
    }
}

#[test]
fn a_full_disk_loses_nothing_and_resumes() {
    resumes_when_space_is_freed(Workload::default());
}

#[test]
fn a_full_disk_resumes_with_large_entries() {
    resumes_when_space_is_freed(Workload::with_large_entries());
}

#[test]
fn a_full_disk_resumes_with_the_bypass() {
    resumes_when_space_is_freed(Workload::with_bypass());
}

fn resumes_when_space_is_freed(mut world: Workload) {
    let fs = SimFs::new(4);
    let disk = world.open(&fs).unwrap();
    let mut rng = Rng(4);
    for _ in 0..20 {
        world.step(&disk, &mut rng);
    }
    let used: u64 = fs
        .files()
        .iter()
        .filter_map(|f| fs.contents(f))
        .map(|c| c.len() as u64)
        .sum();
    fs.inject(Fault::Space(used));
    for _ in 0..20 {
        world.step(&disk, &mut rng);
    }
    assert!(!disk.space().accepting, "the doors are told");
    fs.inject(Fault::Space(used * 100));
    for _ in 0..10 {
        world.step(&disk, &mut rng);
        disk.pump();
    }
    assert!(disk.space().accepting, "and told again when there is room");
    world.check(&disk, "with room again");
    drop(disk);
    fs.reboot();
    world.check(&open(&fs).unwrap(), "after a restart");
}

#[test]
fn a_file_that_one_entry_made_longer_goes_with_the_next_checkpoint() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk
        .open_log(crate::common::key(0), crate::common::log_options())
        .unwrap();
    let usual = disk_options().wal_file_bytes as usize;
    let longest = || {
        let files = fs
            .files()
            .into_iter()
            .filter(|f| f.starts_with(Path::new(ROOT).join("wal")));
        let lengths = files.filter_map(|f| fs.contents(&f)).map(|c| c.len());
        lengths.max().unwrap()
    };
    for bytes in [5 * usize::from(u16::MAX), 100, 5 * usize::from(u16::MAX)] {
        crate::common::append_one(&log, 1, bytes);
        while disk.pump() {}
    }
    assert!(longest() > 4 * usual);
    disk.checkpoint().unwrap();
    assert_eq!(longest(), usual);
    crate::common::append_one(&log, 1, 100);
    while disk.pump() {}
    drop((log, disk));
    fs.reboot();
    let disk = open(&fs).unwrap();
    assert_eq!(
        disk.log(crate::common::key(0)).unwrap().bounds().end_offset,
        4
    );
}

#[test]
fn a_flipped_bit_is_never_served_and_never_a_panic() {
    WORKLOADS.into_iter().for_each(flip_bits);
}

fn flip_bits(begin: fn() -> Workload) {
    let clean = SimFs::new(7);
    let world = run_in(begin(), &clean, 7);
    let files = clean.files();
    drop(clean);
    let mut rng = Rng(77);
    for round in 0..300 {
        let fs = SimFs::new(7);
        run_in(begin(), &fs, 7);
        fs.reboot();
        let file = &files[rng.below(files.len())];
        let Some(len) = fs.contents(file).map(|c| c.len()).filter(|l| *l > 0) else {
            continue;
        };
        fs.flip_bit(file, rng.below(len) as u64, rng.below(8) as u8);
        // Refusing to open or fencing a log is acceptable, but serving wrong bytes is not.
        if let Ok(disk) = open(&fs) {
            world.check_served_entries(
                &disk,
                &format!("round {round}, a bit of {} flipped", file.display()),
            );
        }
    }
}

#[test]
fn random_files_are_refused_and_never_a_panic() {
    let mut rng = Rng(13);
    for _ in 0..200 {
        let fs = SimFs::new(1);
        run(&fs, 1);
        fs.reboot();
        let files = fs.files();
        let file = &files[rng.below(files.len())];
        crate::common::corrupt_randomly(&fs, file, &mut rng);
        if let Ok(disk) = open(&fs) {
            for key in disk.logs() {
                crate::common::read_everything(&disk, key);
            }
        }
    }
}

#[test]
fn a_folder_of_another_kind_or_version_is_refused_with_what_to_do() {
    let fs = SimFs::new(1);
    drop(open(&fs).unwrap());
    crate::common::overwrite(
        &fs,
        &Path::new(ROOT).join("format"),
        b"logd data directory, format 999\n",
    );
    let error = logd_storage::Disk::open(
        std::sync::Arc::new(fs),
        Path::new(ROOT),
        disk_options(),
        &|_| {},
    )
    .unwrap_err()
    .to_string();
    assert!(error.contains("format"), "{error}");
}

/// The log's directory is in the trash when the checkpoint wants to sync it.
#[test]
fn a_log_deleted_before_the_checkpoint_does_not_stop_the_disk() {
    let fs = SimFs::new(3);
    let disk = open(&fs).unwrap();
    let mut world = Workload::default();
    let mut rng = Rng(3);
    for _ in 0..20 {
        world.step(&disk, &mut rng);
    }
    while disk.pump() {}
    for key in disk.logs() {
        disk.delete_log(key).unwrap();
    }
    while disk.pump() {}
    disk.checkpoint().unwrap();
    assert_eq!(disk.space().poisoned, None);
    drop(disk);
    fs.reboot();
    assert_eq!(open(&fs).unwrap().logs(), []);
}
