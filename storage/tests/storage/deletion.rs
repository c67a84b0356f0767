//! A deleted log is recreated under the same key, as when a replica moves away and back, or a
//! corrupt one is rebuilt. Its new data must survive, whenever the old files are removed and
//! however often a restart repeats the deletion.

use crate::common::transfer::Transfer;
use crate::common::{ROOT, append_one, key, log_options, open, overwrite};
use logd_storage::vfs::{Fault, SimFs, Vfs};
use logd_storage::{Disk, DoneCallback, Log, LogEntryKind, LogKey};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

fn ignore_result() -> DoneCallback {
    Box::new(|_| {})
}

fn pump(disk: &Disk) {
    while disk.pump() {}
}

/// Stands in for the maintenance thread, which does not run here.
fn empty_trash(fs: &SimFs) {
    fs.remove_dir_all(&Path::new(ROOT).join("trash")).unwrap();
}

fn log(disk: &Disk) -> Log {
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.set_floor(0);
    log
}

fn records(log: &Log) -> Vec<u8> {
    let bounds = log.bounds();
    let plan = log.read(bounds.start_offset, bounds.end_offset, usize::MAX, true);
    let plan = plan.unwrap();
    plan.warm().unwrap();
    plan.slices.concat()
}

fn files_of_log(fs: &SimFs) -> Vec<PathBuf> {
    let folder = Path::new(ROOT).join("logs").join(key(0).to_string());
    let all = fs.files().into_iter();
    all.filter(|f| f.starts_with(&folder)).collect()
}

/// Returns the records after a restart, and checks that a second restart finds the same.
fn restarts(fs: &SimFs, when: &str) -> Vec<u8> {
    let found = [(); 2].map(|()| {
        let disk = open(fs).unwrap_or_else(|e| panic!("{when}: {e}"));
        pump(&disk);
        empty_trash(fs);
        let log = disk.open_log(key(0), log_options());
        let found = records(&log.unwrap_or_else(|e| panic!("{when}: {e}")));
        assert_eq!(disk.space().poisoned, None, "{when}");
        found
    });
    assert_eq!(
        found[0], found[1],
        "{when}: a second restart changed something"
    );
    let [found, _] = found;
    found
}

/// Makes the deletion durable while its job stays queued behind a copy: the old files are still there.
fn delete_behind_other_work(fs: &SimFs, disk: &Disk) {
    let [retried, queued] = [1, 2].map(|n| disk.open_log(key(n), log_options()).unwrap());
    append_one(&retried, 1, 8);
    while disk.pump_wal() {}
    // The retry of this failed copy takes up the one round that `delete_log` runs.
    fs.inject(Fault::Descriptors(true));
    pump(disk);
    fs.inject(Fault::Descriptors(false));
    append_one(&queued, 1, 8);
    let old = files_of_log(fs);
    disk.delete_log(key(0)).unwrap();
    assert_eq!(files_of_log(fs), old);
}

/// The copier removes the old files before this chunk of the new ones arrives.
fn old_files_go_before(turn: usize, checkpoint: bool, damaged: bool) -> bool {
    let when = format!("before piece {turn}, checkpoint {checkpoint}, damaged {damaged}");
    let fs = SimFs::new(turn as u64 + 1);
    let transfer = Transfer::sample(0, 2);
    let mut disk = open(&fs).unwrap();
    (0..30).for_each(|_| append_one(&log(&disk), 1, 700));
    disk.checkpoint().unwrap();
    if damaged {
        drop(disk);
        let cut = files_of_log(&fs).remove(0);
        overwrite(&fs, &cut, b"");
        disk = open(&fs).unwrap();
        assert!(disk.open_log(key(0), log_options()).is_err(), "fenced");
    }
    delete_behind_other_work(&fs, &disk);
    let old = files_of_log(&fs);
    assert!(!old.is_empty(), "{when}: they are gone already");
    let again = log(&disk);
    let mut came = false;
    let files = transfer.copy(&again, |chunk| {
        if chunk == turn {
            pump(&disk);
            came = true;
        }
    });
    let files = files.unwrap_or_else(|e| panic!("{when}: {e}"));
    transfer.install(&again, files, ignore_result()).unwrap();
    pump(&disk);
    assert_eq!(again.bounds().purged, Some(transfer.upto), "{when}");
    let left = files_of_log(&fs);
    assert!(old.iter().all(|f| !left.contains(f)), "{when}: {left:?}");
    if checkpoint {
        disk.checkpoint().unwrap();
    }
    let held = records(&again);
    assert_eq!(held.len(), 24 * 700, "{when}");
    drop((again, disk));
    empty_trash(&fs);
    assert_eq!(restarts(&fs, &when), held, "{when}");
    came
}

#[test]
fn files_that_arrive_while_the_old_ones_go_stay() {
    for (checkpoint, damaged) in [(false, false), (true, false), (false, true), (true, true)] {
        let turns = (0..).take_while(|turn| old_files_go_before(*turn, checkpoint, damaged));
        assert!(turns.count() > 5, "a copy has several pieces");
    }
}

/// The log's contents after each submitted operation, and how many operations are acknowledged.
#[derive(Default)]
struct History {
    states: Vec<Vec<u8>>,
    acknowledged: Arc<AtomicUsize>,
}

impl History {
    fn submit(&mut self, state: Vec<u8>) -> DoneCallback {
        self.states.push(state);
        let (number, acknowledged) = (self.states.len(), self.acknowledged.clone());
        Box::new(move |result| {
            if result.is_ok() {
                acknowledged.fetch_max(number, Ordering::SeqCst);
            }
        })
    }

    fn allows(&self, found: &Vec<u8>) -> bool {
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        let empty = (acknowledged == 0).then(Vec::new);
        let since = &self.states[acknowledged.saturating_sub(1)..];
        empty.iter().chain(since).any(|state| state == found)
    }
}

/// Leaves every second entry of the base; the log holds `left` then.
fn compact(log: &Log, left: Vec<u8>, history: &mut History) -> Option<()> {
    let group = log.base_segments();
    let mut rewriter = log.rewriter(&group).ok()?;
    for segment in &group {
        for entry in segment.entries().ok()? {
            let (index_entry, bytes) = entry.ok()?;
            if index_entry.kind == LogEntryKind::Data && index_entry.index % 2 == 0 {
                rewriter
                    .push(&index_entry, &bytes, index_entry.max_timestamp)
                    .ok()?;
            }
        }
    }
    rewriter.swap(true, history.submit(left)).ok()
}

/// Deletes a log three times, and recreates it from a leader's files or from entries that are then
/// compacted. Returns `None` if the power failed. The seed decides when a checkpoint is taken.
fn delete_and_recreate(
    disk: &Disk,
    seed: u64,
    transfers: &[Transfer],
    history: &mut History,
) -> Option<()> {
    let mut moment = 0;
    let mut perhaps_checkpoint = || {
        moment += 1;
        (moment != seed || disk.checkpoint().is_ok()).then_some(())
    };
    for (incarnation, transfer) in transfers.iter().enumerate() {
        let deleted = history.submit(Vec::new());
        disk.delete_log(key(0)).ok()?;
        deleted(Ok(()));
        perhaps_checkpoint()?;
        let log = disk.open_log(key(0), log_options()).ok()?;
        log.set_floor(0);
        let whole = |step: usize| -> Vec<u8> {
            let kept = (0..24u64).step_by(step);
            kept.flat_map(|i| vec![((incarnation as u64 + 2) * 16 + i) as u8; 700])
                .collect()
        };
        if incarnation % 2 == 0 {
            let files = transfer.copy(&log, |_| {}).ok()?;
            transfer
                .install(&log, files, history.submit(whole(1)))
                .ok()?;
        } else {
            let entries = transfer.entries.clone();
            log.append(entries, history.submit(whole(1))).ok()?;
            log.roll();
            pump(disk);
            log.purge_to(transfer.upto, history.submit(whole(1))).ok()?;
        }
        perhaps_checkpoint()?;
        compact(&log, whole(2), history)?;
        disk.pump();
        perhaps_checkpoint()?;
    }
    Some(())
}

#[test]
fn power_may_go_at_any_step_of_a_log_that_is_deleted_again_and_again() {
    let transfers: Vec<Transfer> = (2..5).map(|term| Transfer::sample(0, term)).collect();
    for seed in 0..10 {
        for n in 1.. {
            let when = format!("checkpoint {seed}, power cut at {n}");
            let fs = SimFs::new(seed * 1_000 + n);
            let mut history = History::default();
            let disk = open(&fs).unwrap();
            append_one(&log(&disk), 1, 700);
            disk.checkpoint().unwrap();
            history.submit(records(&log(&disk)))(Ok(()));
            fs.inject(Fault::PowerAfter(n));
            let done = delete_and_recreate(&disk, seed, &transfers, &mut history).is_some()
                && fs.has_power();
            drop(disk);
            fs.reboot();
            let found = restarts(&fs, &when);
            assert!(
                history.allows(&found),
                "{when}: {} bytes are none of what may be there",
                found.len()
            );
            if done {
                assert!(n > 100, "its steps reach the disk");
                break;
            }
        }
    }
}

#[test]
fn what_a_deleted_log_had_goes_although_a_restart_came_first() {
    for made_again in [false, true] {
        let fs = SimFs::new(1);
        let disk = open(&fs).unwrap();
        (0..30).for_each(|_| append_one(&log(&disk), 1, 700));
        disk.checkpoint().unwrap();
        delete_behind_other_work(&fs, &disk);
        if made_again {
            append_one(&log(&disk), 2, 10);
            disk.pump_wal();
        }
        drop(disk);
        let old = files_of_log(&fs);
        assert!(!old.is_empty());
        let disk = open(&fs).unwrap();
        pump(&disk);
        let left = files_of_log(&fs);
        assert!(old.iter().all(|f| !left.contains(f)), "{left:?}");
        assert_eq!(disk.log(key(0)).is_some(), made_again);
    }
}

#[test]
fn without_descriptors_the_old_files_wait_and_go_later() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    (0..30).for_each(|_| append_one(&log(&disk), 1, 700));
    disk.checkpoint().unwrap();
    fs.inject(Fault::Descriptors(true));
    disk.delete_log(key(0)).unwrap();
    pump(&disk);
    assert!(!files_of_log(&fs).is_empty(), "nobody can look at them");
    assert!(disk.checkpoint().is_err(), "it would forget the deletion");
    fs.inject(Fault::Descriptors(false));
    pump(&disk);
    assert_eq!(files_of_log(&fs), Vec::<PathBuf>::new());
    disk.checkpoint().unwrap();
}

#[test]
fn on_a_full_disk_the_old_files_go_from_between_the_new_ones() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    (0..30).for_each(|_| append_one(&log(&disk), 1, 700));
    disk.checkpoint().unwrap();
    delete_behind_other_work(&fs, &disk);
    let transfer = Transfer::sample(0, 2);
    let again = log(&disk);
    let files = transfer.copy(&again, |_| {}).unwrap();
    let old = files_of_log(&fs).len();
    fs.inject(Fault::Space(0));
    pump(&disk);
    assert!(files_of_log(&fs).len() < old, "they gave their space back");
    fs.inject(Fault::Space(1 << 30));
    transfer.install(&again, files, ignore_result()).unwrap();
    pump(&disk);
    assert_eq!(records(&again).len(), 24 * 700);
}

#[test]
fn a_topic_lists_its_own_logs_until_they_are_deleted() {
    let disk = open(&SimFs::new(1)).unwrap();
    let keys = [(1, u32::MAX), (2, 0), (2, u32::MAX), (3, 0)].map(|(topic, partition)| LogKey {
        topic: [topic; 16],
        partition,
    });
    let _logs = keys.map(|key| disk.open_log(key, log_options()).unwrap());
    assert_eq!(disk.logs_of([2; 16]), [keys[1], keys[2]]);
    disk.delete_log(keys[1]).unwrap();
    assert_eq!(disk.logs_of([2; 16]), [keys[2]]);
}
