//! A disk that fills up and regains space. Nothing waits forever, and operations that free space
//! need none.

use crate::common::{ROOT, Rng, Workload, append_one, disk_options, key, log_options, open};
use logd_storage::vfs::{Fault, RealFs, SimFs, Vfs};
use logd_storage::{Disk, DiskOptions, EntryId, Log, Pump, ReadError, WriteError};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

/// Ends a hung test; says nothing about speed.
const DEADLINE: Duration = Duration::from_secs(120);

fn used(fs: &SimFs) -> u64 {
    let files = fs.files().into_iter();
    files
        .filter_map(|f| fs.contents(&f))
        .map(|c| c.len() as u64)
        .sum()
}

/// Waits until the background thread has allocated the next WAL file, after which disk usage is stable.
fn wait_for_next_wal_file(fs: &SimFs) {
    let wal = Path::new(ROOT).join("wal");
    let allocated = |file: &Path| {
        file.starts_with(&wal) && fs.contents(file).is_some_and(|bytes| !bytes.is_empty())
    };
    let began = std::time::Instant::now();
    while fs.files().iter().filter(|file| allocated(file)).count() < 2 {
        assert!(began.elapsed() < DEADLINE, "no second WAL file");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn with_threads(fs: &SimFs) -> Disk {
    let options = DiskOptions {
        pump: Pump::Threads,
        // Keeps the maintenance thread from freeing space with a checkpoint.
        checkpoint_every: Duration::from_secs(3_600),
        ..disk_options()
    };
    let fs: Arc<dyn Vfs> = Arc::new(fs.clone());
    Disk::open(fs, Path::new(ROOT), options, &|_| {}).unwrap()
}

#[test]
fn the_last_operation_on_a_full_disk_completes_when_space_is_freed() {
    let fs = SimFs::new(1);
    fs.inject(Fault::Space(1_000));
    let disk = with_threads(&fs);
    let log = disk.open_log(key(0), log_options()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |r: std::io::Result<()>| sender.send(r.is_ok()).unwrap());
    // A vote, because no copy follows it that would clear the disk's full flag.
    log.save_vote(b"vote".as_slice().into(), done).unwrap();
    assert!(receiver.recv_timeout(Duration::from_millis(300)).is_err());
    assert!(!disk.space().accepting);
    fs.inject(Fault::Space(1 << 30));
    assert_eq!(receiver.recv_timeout(DEADLINE), Ok(true));
    assert!(disk.space().accepting, "the doors are told");
}

fn leave_less_space_than_a_wal_file(fs: &SimFs) {
    let (free, total) = fs.free_space(Path::new(ROOT)).unwrap();
    let left = disk_options().wal_file_bytes * 3 / 4;
    fs.inject(Fault::Space(total - free + left));
}

/// A stopped disk with one record, and without space for another WAL file.
fn stopped_and_full(crashes: bool) -> SimFs {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    append_one(&log, 1, 1_000);
    while disk.pump() {}
    drop(log);
    if crashes {
        drop(disk);
        fs.reboot();
    } else {
        disk.close().unwrap();
    }
    leave_less_space_than_a_wal_file(&fs);
    fs
}

#[test]
fn the_first_write_after_a_start_needs_no_space_for_another_wal_file() {
    for crashes in [false, true] {
        let disk = open(&stopped_and_full(crashes)).unwrap();
        let log = disk.open_log(key(0), log_options()).unwrap();
        let (sender, receiver) = mpsc::channel();
        let done = Box::new(move |r: std::io::Result<()>| sender.send(r.is_ok()).unwrap());
        log.save_vote(b"vote".as_slice().into(), done).unwrap();
        disk.pump_maintenance(Duration::MAX);
        while disk.pump() {}
        assert_eq!(receiver.try_recv(), Ok(true), "after a crash: {crashes}");
        assert_eq!(log.bounds().end_offset, 1);
    }
}

/// The copies of replayed entries and the broker's other files can take that space.
#[test]
fn a_start_without_a_reserve_does_not_count_on_the_space_for_its_first_wal_file() {
    let fs = stopped_and_full(true);
    let (_, total) = fs.free_space(Path::new(ROOT)).unwrap();
    fs.inject(Fault::Space(total + disk_options().wal_file_bytes / 2));
    let disk = open(&fs).unwrap();
    leave_less_space_than_a_wal_file(&fs);
    let log = disk.open_log(key(0), log_options()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |r: std::io::Result<()>| sender.send(r.is_ok()).unwrap());
    log.save_vote(b"vote".as_slice().into(), done).unwrap();
    disk.pump_maintenance(Duration::MAX);
    while disk.pump() {}
    assert_eq!(receiver.try_recv(), Ok(true));
}

#[test]
fn a_start_with_threads_needs_no_space_for_another_wal_file_either() {
    for crashes in [false, true].repeat(10) {
        let disk = with_threads(&stopped_and_full(crashes));
        let log = disk.open_log(key(0), log_options()).unwrap();
        let (sender, receiver) = mpsc::channel();
        let done = Box::new(move |r: std::io::Result<()>| sender.send(r.is_ok()).unwrap());
        log.save_vote(b"vote".as_slice().into(), done).unwrap();
        let outcome = receiver.recv_timeout(DEADLINE);
        assert_eq!(outcome, Ok(true), "after a crash: {crashes}");
        assert_eq!(log.bounds().end_offset, 1);
    }
}

#[test]
fn a_power_cut_at_any_step_of_a_start_on_a_full_disk_loses_nothing() {
    let mut checkpoints = 0;
    for seed in 1..=4 {
        for step in 1.. {
            let when = format!("seed {seed}, step {step}");
            let (fs, mut rng, mut world) = (SimFs::new(seed), Rng(seed), Workload::default());
            let disk = open(&fs).unwrap();
            for _ in 0..30 {
                assert!(world.step(&disk, &mut rng), "{when}");
            }
            drop(disk);
            fs.reboot();
            leave_less_space_than_a_wal_file(&fs);
            fs.inject(Fault::PowerAfter(step));
            // The disk stays below this reserve when the start removes unsynced segments.
            let options = DiskOptions {
                reserve_bytes: 1 << 20,
                ..disk_options()
            };
            let opened = Disk::open(Arc::new(fs.clone()), Path::new(ROOT), options, &|_| {})
                .map(|disk| disk.stats().checkpoints);
            let has_started = fs.has_power();
            fs.reboot();
            fs.inject(Fault::Space(1 << 30));
            let disk = open(&fs).unwrap_or_else(|e| panic!("{when}: {e}"));
            world.check(&disk, &when);
            if has_started {
                checkpoints += opened.unwrap();
                break;
            }
        }
    }
    assert_eq!(checkpoints, 4, "each start took a checkpoint");
}

#[test]
fn the_last_copy_on_a_full_disk_completes_when_space_is_freed() {
    let fs = SimFs::new(1);
    let disk = with_threads(&fs);
    let log = disk.open_log(key(0), log_options()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |r: std::io::Result<()>| sender.send(r.is_ok()).unwrap());
    log.save_vote(b"vote".as_slice().into(), done).unwrap();
    receiver.recv_timeout(DEADLINE).unwrap();
    wait_for_next_wal_file(&fs);
    fs.inject(Fault::Space(used(&fs)));
    append_one(&log, 1, 1_000);
    let began = std::time::Instant::now();
    while disk.space().accepting {
        assert!(began.elapsed() < DEADLINE, "the disk is full");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(disk.checkpoint().is_err());
    fs.inject(Fault::Space(1 << 30));
    while disk.checkpoint().is_err() {
        assert!(
            began.elapsed() < DEADLINE,
            "copies go on when there is room"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn retention_and_deletion_give_space_back_to_copies_that_wait_for_it() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    let other = disk.open_log(key(1), log_options()).unwrap();
    for _ in 0..30 {
        append_one(&log, 1, 1_000);
        append_one(&other, 1, 1_000);
    }
    disk.checkpoint().unwrap();
    fs.inject(Fault::Space(used(&fs)));
    for _ in 0..12 {
        append_one(&log, 1, 2_000);
    }
    while disk.pump() {}
    assert!(!disk.space().accepting, "copies wait for space");
    let before = used(&fs);
    log.purge_to(EntryId { term: 1, index: 20 }, Box::new(|_| {}))
        .unwrap();
    while disk.pump() {}
    assert!(
        used(&fs) < before || disk.space().accepting,
        "the purge gave space back"
    );
    disk.delete_log(key(1)).unwrap();
    while disk.pump() {}
    assert!(
        fs.files()
            .iter()
            .all(|f| !f.to_string_lossy().contains(&format!("logs/{}", key(1)))),
        "the deleted log is in the trash"
    );
}

#[test]
fn a_deletion_on_a_full_disk_is_pending_until_it_is_durable() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    append_one(&log, 1, 1_000);
    disk.checkpoint().unwrap();
    drop((log, disk));
    // A start begins with a new file of the write-ahead log.
    let disk = open(&fs).unwrap();
    fs.inject(Fault::Space(used(&fs)));
    for _ in 0..2 {
        assert_eq!(disk.delete_log(key(0)), Err(WriteError::NoSpace));
        assert_eq!(
            (disk.logs(), disk.pending_deletions()),
            (vec![], vec![key(0)])
        );
    }
    fs.inject(Fault::Space(1 << 30));
    disk.delete_log(key(0)).unwrap();
    assert_eq!(disk.pending_deletions(), []);
    drop(disk);
    fs.reboot();
    assert_eq!(open(&fs).unwrap().logs(), []);
}

/// Client connections can use up all descriptors, which must not fail the disk.
#[test]
fn descriptors_that_run_out_for_a_while_end_nothing_and_lose_nothing() {
    for seed in 1..40 {
        let fs = SimFs::new(seed);
        let disk = open(&fs).unwrap();
        let mut rng = Rng(seed);
        let mut world = Workload::default();
        for step in 0..90 {
            // Gone for ten steps of every thirty, in which segments, files of the log and checkpoints come due.
            fs.inject(Fault::Descriptors(step % 30 >= 20));
            world.step(&disk, &mut rng);
            assert_eq!(disk.space().poisoned, None, "seed {seed}, step {step}");
        }
        fs.inject(Fault::Descriptors(false));
        while disk.pump() {}
        disk.checkpoint().unwrap();
        assert!(disk.space().accepting, "seed {seed}");
        world.check(&disk, &format!("seed {seed}, with descriptors again"));
        drop(disk);
        fs.reboot();
        world.check(
            &open(&fs).unwrap(),
            &format!("seed {seed}, after a power cut"),
        );
    }
}

/// Open files of this process below a folder.
fn open_below(dir: &Path) -> usize {
    let all = std::fs::read_dir("/proc/self/fd").unwrap();
    all.filter_map(|fd| std::fs::read_link(fd.unwrap().path()).ok())
        .filter(|file| file.starts_with(dir))
        .count()
}

/// A background task can hold a log for hours, and an open or mapped file keeps its blocks.
#[test]
fn a_deleted_log_releases_its_files_while_a_handle_remains() {
    let dir = tempfile::tempdir().unwrap();
    let descriptors_and_maps = || {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let folders = ["logs", "trash"].map(|name| dir.path().join(name));
        let mapped = |folder: &Path| maps.matches(folder.to_str().unwrap()).count();
        let descriptors: usize = folders.iter().map(|folder| open_below(folder)).sum();
        (descriptors, mapped(&folders[0]) + mapped(&folders[1]))
    };
    let disk = Disk::open(Arc::new(RealFs), dir.path(), disk_options(), &|_| {}).unwrap();
    let unused = descriptors_and_maps();
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.set_floor(0);
    for _ in 0..40 {
        append_one(&log, 1, 3_000);
        while disk.pump() {}
    }
    read_from_start(&log).unwrap();
    let used = descriptors_and_maps();
    assert!(used.0 > unused.0 && used.1 > unused.1, "{used:?}");

    disk.delete_log(key(0)).unwrap();
    while disk.pump() {}
    assert_eq!(descriptors_and_maps(), unused);
    let late = read_from_start(&log);
    assert!(matches!(late, Err(ReadError::Moved { .. })), "{late:?}");
    assert_eq!(log.fenced(), None);
}

/// If dirty segments held every descriptor, the checkpoint would wait for copies that cannot open
/// their files.
#[test]
fn segments_that_wait_for_their_sync_do_not_take_every_descriptor() {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions {
        open_segments_max: 8,
        ..disk_options()
    };
    let disk = Disk::open(Arc::new(RealFs), dir.path(), options, &|_| {}).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    for _ in 0..40 {
        append_one(&log, 1, 9_000);
        disk.pump();
    }
    let open = open_below(&dir.path().join("logs"));
    assert!(open <= 2 * 8, "{open} files of 40 segments are open");
    disk.checkpoint().unwrap();
}

/// What was compacted last is then in the write-ahead log alone.
#[test]
fn a_base_that_recovery_cannot_copy_is_readable_once_space_is_freed() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.set_floor(0);
    for _ in 0..30 {
        append_one(&log, 1, 1_000);
    }
    while disk.pump() {}
    let base = log.segments().first().unwrap().last;
    log.purge_to(base, Box::new(|_| {})).unwrap();
    while disk.pump() {}
    let before = read_from_start(&log).unwrap();
    assert!(!log.base_segments().is_empty());
    drop((log, disk));
    fs.reboot();
    // The start would remove these unsynced segments, and copy the base into their space.
    let segments = Path::new(ROOT).join("logs");
    for file in fs.files().iter().filter(|f| f.starts_with(&segments)) {
        fs.remove_file(file).unwrap();
    }
    // Space for the files that a start writes itself, and for nothing else.
    let full = used(&fs);
    let disk = (0..1_000).step_by(8).find_map(|extra| {
        fs.inject(Fault::Space(full + extra));
        open(&fs).ok()
    });
    let disk = disk.unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.set_floor(0);
    let early = read_from_start(&log);
    assert!(matches!(early, Err(ReadError::Moved { .. })), "{early:?}");
    assert_eq!(log.fenced(), None);
    fs.inject(Fault::Space(1 << 30));
    while disk.pump() {}
    assert_eq!(read_from_start(&log).unwrap(), before);
}

fn read_from_start(log: &Log) -> Result<Vec<u8>, ReadError> {
    let plan = log.read(0, log.bounds().end_offset, 1 << 20, true)?;
    plan.warm()?;
    Ok(plan.slices.concat())
}
