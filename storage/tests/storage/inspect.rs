//! The offline inspector: it writes nothing, finds whatever recovery or a read would refuse, and shows what is
//! there.

use crate::common::damage::{Files, SEEDS, apply, damage, disk_of, files_of, fixture};
use crate::common::{ROOT, Workload, append_one, key, log_options, open, read};
use logd_storage::inspect::{
    DataDirectory, Finding, IfRunning, LogChange, PayloadSource, Severity, VerifyStats,
};
use logd_storage::vfs::{SimFs, Vfs};
use logd_storage::{Disk, Entry, EntryId, LogEntryKind, OpenError};
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

fn directory(fs: &SimFs) -> DataDirectory {
    let fs: Arc<dyn Vfs> = Arc::new(fs.clone());
    DataDirectory::open(fs, Path::new(ROOT), IfRunning::Refuse).unwrap()
}

fn verify(fs: &SimFs) -> (VerifyStats, Vec<Finding>) {
    let mut findings = Vec::new();
    let done = directory(fs).verify(&mut |_| None, &mut |f| findings.push(f));
    (done, findings)
}

fn damages(findings: &[Finding]) -> Vec<&Finding> {
    let all = findings.iter();
    all.filter(|f| f.severity == Severity::Damage).collect()
}

#[test]
fn what_nobody_damaged_has_no_findings_and_nothing_is_written() {
    for n in 0..SEEDS {
        let fs = disk_of(&fixture(n).files);
        let before = fs.operations();
        let (done, findings) = verify(&fs);
        assert!(damages(&findings).is_empty(), "workload {n}: {findings:#?}");
        assert!(
            done.logs > 0 && done.entry_count > 10 && done.segments > 3,
            "{done:?}"
        );
        assert_eq!(fs.operations(), before, "nothing is written");
        assert!(fixture(n).files == files_of(&fs));
    }
}

#[test]
fn a_log_is_read_as_recovery_would_open_it() {
    let mut compared = 0;
    for n in 0..SEEDS {
        let (untouched, recovered) = (disk_of(&fixture(n).files), disk_of(&fixture(n).files));
        let disk = Workload::default().open(&recovered).unwrap();
        for key in disk.logs() {
            let log = disk.open_log(key, log_options()).unwrap();
            let contents = directory(&untouched).read_log(key).unwrap();
            let (bounds, captured) = (log.bounds(), log.recovered_state());
            assert_eq!(contents.captured, captured, "workload {n}");
            let first = bounds
                .first_index
                .max(captured.map_or(0, |c| c.applied.index + 1));
            let end = bounds.last.map_or(0, |id| id.index + 1);
            let entries =
                (first..end).flat_map(|index| log.entries(index, index + 1, usize::MAX).unwrap());
            let entries = entries.filter(|entry| entry.kind == LogEntryKind::Data);
            let expected: Vec<_> = entries.map(|e| (e.id, [e.head, e.body].concat())).collect();
            let read = contents
                .entries
                .range(first..)
                .map(|(_, (index_entry, payload))| (index_entry.id(), payload.to_vec()));
            assert!(
                read.eq(expected.iter().cloned()),
                "workload {n}, log {}",
                key
            );
            compared += expected.len();
        }
    }
    assert!(compared > 20, "{compared}");
}

#[test]
fn a_directory_in_use_is_refused_unless_the_caller_insists() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let shared: Arc<dyn Vfs> = Arc::new(fs.clone());
    let refused = DataDirectory::open(shared.clone(), Path::new(ROOT), IfRunning::Refuse);
    assert!(matches!(refused, Err(OpenError::Locked { .. })));
    let anyway = DataDirectory::open(shared, Path::new(ROOT), IfRunning::ReadAnyway).unwrap();
    assert!(anyway.is_running());
    drop(disk);
    assert!(!directory(&fs).is_running());
}

#[test]
fn on_a_real_disk_a_lock_is_seen_and_not_made() {
    let dir = tempfile::tempdir().unwrap();
    let fs: Arc<dyn Vfs> = Arc::new(logd_storage::vfs::RealFs);
    let open_directory = || DataDirectory::open(fs.clone(), dir.path(), IfRunning::Refuse);
    assert!(open_directory().is_ok());
    assert!(!dir.path().join("LOCK").exists());
    let disk = Disk::open(
        fs.clone(),
        dir.path(),
        crate::common::disk_options(),
        &|_| {},
    )
    .unwrap();
    assert!(matches!(open_directory(), Err(OpenError::Locked { .. })));
    drop(disk);
    assert!(open_directory().is_ok());
}

#[test]
fn a_dump_tells_what_was_written() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let log = disk.open_log(key(0), log_options()).unwrap();
    for _ in 0..3 {
        append_one(&log, 2, 100);
    }
    while disk.pump() {}
    disk.checkpoint().unwrap();
    append_one(&log, 2, 100);
    log.truncate_after(Some(1), Box::new(|_| {})).unwrap();
    while disk.pump() {}
    drop((log, disk));
    let dir = directory(&fs);
    assert_eq!(dir.format(), Ok(1));
    assert_eq!(dir.identity().unwrap().start, 1);
    let checkpoint = dir.checkpoint().unwrap().unwrap();
    let logs: Vec<_> = checkpoint.logs().collect::<Result<_, _>>().unwrap();
    assert_eq!((logs[0].key, logs[0].end_offset), (key(0), 3));
    let mut changes = Vec::new();
    dir.groups(&mut |group| {
        let operations = group.operations.unwrap().into_iter();
        changes.extend(operations.map(|o| (group.needed, o.change)));
    })
    .unwrap();
    assert!(matches!(
        changes[..],
        [
            (false, LogChange::Entry { .. }),
            (false, LogChange::Entry { .. }),
            (false, LogChange::Entry { .. }),
            (true, LogChange::Entry { .. }),
            (
                true,
                LogChange::Truncate {
                    keep: Some(1),
                    end_offset: Some(2)
                }
            ),
        ]
    ));
    assert_eq!(dir.log_folders().unwrap(), [key(0)]);
    let segments = dir.segments(key(0)).unwrap();
    let segment = dir.segment(&segments[0].with_extension("log")).unwrap();
    let indexes: Vec<u64> = segment
        .valid_index_entries()
        .map(|r| r.index_entry.index)
        .collect();
    assert_eq!(indexes, [0, 1, 2, 3], "what was cut is still in the file");
    let index_entry = segment.valid_index_entries().nth(2).unwrap().index_entry;
    assert_eq!(segment.payload(&index_entry).unwrap(), vec![3; 100]);
}

#[test]
fn a_complaint_of_the_caller_is_a_finding_at_the_payload() {
    let fs = disk_of(&fixture(1).files);
    let (mut findings, mut seen) = (Vec::new(), 0);
    directory(&fs).verify(
        &mut |payload| {
            seen += 1;
            (payload.source == PayloadSource::Segment && payload.index_entry.position == 0)
                .then(|| "not a batch".to_owned())
        },
        &mut |f| findings.push(f),
    );
    assert!(seen > findings.len() && !findings.is_empty());
    assert!(
        findings
            .iter()
            .all(|f| f.what == "not a batch" && f.position == 0)
    );
}

#[test]
fn a_damaged_payload_is_found_by_file_and_position() {
    let fs = disk_of(&fixture(1).files);
    let mut files = fs.files().into_iter();
    let log = files
        .find(|f| f.to_string_lossy().ends_with(".log"))
        .unwrap();
    fs.flip_bit(&log, 0, 0);
    let (_, findings) = verify(&fs);
    let found = damages(&findings);
    assert_eq!((&found[0].path, found[0].position), (&log, 0));
}

/// True if the disk opens and every log can be read to its end.
fn reads_whole(files: &Files) -> bool {
    let Ok(disk) = open(&disk_of(files)) else {
        return false;
    };
    while disk.pump() {}
    disk.logs().into_iter().all(|key| {
        let log = disk.open_log(key, log_options());
        log.is_ok_and(|log| read(&log).is_ok())
    })
}

/// Each run begins a WAL file, and the last file has no later group that would reveal its absence.
#[test]
fn every_missing_wal_file_with_acknowledged_groups_is_damage() {
    for is_first_run_closed in [false, true] {
        let fs = SimFs::new(1);
        let (mut written, mut seen) = (Vec::new(), Vec::new());
        for run in 0..3 {
            let disk = open(&fs).unwrap();
            append_one(&disk.open_log(key(0), log_options()).unwrap(), 1, 100);
            while disk.pump() {}
            let mut new = fs.files();
            new.retain(|file| file.extension().is_some_and(|e| e == "wal") && !seen.contains(file));
            seen.extend(new.clone());
            match run == 0 && is_first_run_closed {
                true => disk.close().unwrap(),
                false => written.push(new[0].clone()),
            }
        }
        let files = files_of(&fs);
        assert_eq!(damages(&verify(&disk_of(&files)).1).len(), 0);
        for path in written {
            let (mut missing, mut cut) = (files.clone(), files.clone());
            missing.remove(&path);
            cut.get_mut(&path).unwrap().truncate(4_096);
            for fs in [disk_of(&missing), disk_of(&cut)] {
                assert_eq!(damages(&verify(&fs).1).len(), 1, "{path:?}");
                for _ in 0..2 {
                    assert!(
                        matches!(open(&fs), Err(OpenError::Corrupt { .. })),
                        "{path:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_missing_log_file_of_a_segment_without_records_is_found() {
    let fs = SimFs::new(1);
    let disk = open(&fs).unwrap();
    let blank = Entry {
        id: EntryId { term: 1, index: 0 },
        kind: LogEntryKind::Control(0),
        base_offset: 0,
        records: 0,
        max_timestamp: -1,
        head: Default::default(),
        body: Default::default(),
    };
    let log = disk.open_log(key(0), log_options()).unwrap();
    log.append(vec![blank], Box::new(|_| {})).unwrap();
    disk.close().unwrap();
    let mut files = files_of(&fs);
    assert!(damages(&verify(&disk_of(&files)).1).is_empty());
    files.retain(|path, _| path.extension() != Some("log".as_ref()));
    assert!(!reads_whole(&files));
    let (_, findings) = verify(&disk_of(&files));
    assert_eq!(damages(&findings).len(), 1, "{findings:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn whatever_is_refused_is_found_before(
        made_by in 0..SEEDS,
        damages_made in prop::collection::vec((any::<prop::sample::Index>(), damage()), 1..3),
    ) {
        let mut files = fixture(made_by).files.clone();
        for (which, damage) in &damages_made {
            apply(&mut files, which.index(1 << 20), damage);
        }
        let (_, findings) = verify(&disk_of(&files));
        prop_assert!(!damages(&findings).is_empty() || reads_whole(&files));
    }
}
