//! Large writes go straight to their segment. What one group of the write-ahead log would carry for one segment is a
//! *stretch*: if it is long, it is written there and synced, and the group gets rows without payloads.
//!
//! Promise: an operation says that its payload is placed only after that payload is durable in its segment. So recovery
//! judges the write-ahead log as ever, and a row that does not fit its bytes is always damage.
//! Not here: when it pays (see `commit`), and how files are written (see `segment`).

use crate::LogKey;
use crate::commit_queue::Staged;
use crate::engine::Engine;
use crate::log::inner::LogInner;
use crate::segment::SegmentFile;
use crate::segment::ledger::Row;
use crate::types::BLOCK_BYTES;
use crate::vfs::is_shortage;
use crate::wal::group::{DESCRIPTOR_BYTES, HEADER_BYTES, Operation, close_edge};
use bytes::Bytes;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;

/// Written at a time: more of them gain nothing.
const AT_ONCE: usize = 8;
/// Of one group.
const STRETCHES_MAX: usize = 256;

/// What one group has for one segment.
pub(crate) struct Stretch {
    log: Arc<LogInner>,
    segment: Arc<SegmentFile>,
    /// Which operations.
    pub members: Vec<usize>,
    bytes: u64,
    first: Row,
    last: Row,
    payloads: Vec<[Bytes; 2]>,
}

/// The stretches of at least `bytes_min`. A log of which anything but entries is in the group has none: what happens to
/// it must happen in one order.
pub(crate) fn stretches(staged: &[Staged], bytes_min: u64) -> Vec<Stretch> {
    let mut found: BTreeMap<u64, Stretch> = BTreeMap::new();
    let mut mixed: HashSet<LogKey> = HashSet::new();
    for (at, one) in staged.iter().enumerate() {
        match (&one.operation, &one.segment) {
            (
                Operation::Entry {
                    row,
                    head,
                    body,
                    placed: None,
                    ..
                },
                Some(segment),
            ) => {
                if row.length == 0 || !segment.is_named() || segment.is_dropped() {
                    continue;
                }
                let stretch = found.entry(segment.id).or_insert_with(|| Stretch {
                    log: one.log.clone(),
                    segment: segment.clone(),
                    members: Vec::new(),
                    bytes: 0,
                    first: *row,
                    last: *row,
                    payloads: Vec::new(),
                });
                stretch.members.push(at);
                stretch.bytes += u64::from(row.length);
                stretch.last = *row;
                stretch.payloads.push([head.clone(), body.clone()]);
            }
            (Operation::Begin { .. }, _) => {}
            _ => drop(mixed.insert(one.log.key)),
        }
    }
    let mut found: Vec<Stretch> = found.into_values().collect();
    found.retain(|s| s.bytes >= bytes_min && !mixed.contains(&s.log.key));
    found.truncate(STRETCHES_MAX);
    found
}

/// How many operations a group takes whose own bytes must not exceed `bytes_max`. What is placed has its descriptor there.
pub(crate) fn fitting(staged: &[Staged], stretches: &[Stretch], bytes_max: usize) -> usize {
    let placed: HashSet<usize> = stretches.iter().flat_map(|s| &s.members).copied().collect();
    let mut weight = HEADER_BYTES;
    let mut fits = |at: usize, one: &Staged| {
        weight += match placed.contains(&at) {
            true => DESCRIPTOR_BYTES,
            false => one.operation.weight(),
        };
        weight <= bytes_max
    };
    let count = staged
        .iter()
        .enumerate()
        .take_while(|(at, one)| fits(*at, one));
    count.count().max(1)
}

/// Writes stretches to their segments, and says so in their operations. What finds no room there stays as it is.
///
/// # Errors
/// Those of writes and syncs, which are final.
pub(crate) fn place(
    engine: &Engine,
    staged: &mut [Staged],
    stretches: Vec<Stretch>,
) -> io::Result<()> {
    let share = match engine.options.pump {
        crate::Pump::Manual => stretches.len(),
        crate::Pump::Threads => stretches.len().div_ceil(AT_ONCE),
    };
    let write_all = |some: &[Stretch]| -> io::Result<Vec<bool>> {
        some.iter().map(|s| s.write(engine)).collect()
    };
    let written = if stretches.len() <= share {
        write_all(&stretches)?
    } else {
        std::thread::scope(|scope| {
            let shares = stretches.chunks(share);
            let workers: Vec<_> = shares.map(|s| scope.spawn(|| write_all(s))).collect();
            let joined = workers.into_iter().map(|worker| {
                let crashed = |_| Err(io::Error::other("a thread that writes a segment panicked"));
                worker.join().unwrap_or_else(crashed)
            });
            joined.collect::<io::Result<Vec<_>>>()
        })?
        .concat()
    };
    let written = stretches.iter().zip(written).filter(|(_, is)| *is);
    for (stretch, _) in written {
        let stats = &engine.stats.placed_bytes;
        stats.fetch_add(stretch.bytes, std::sync::atomic::Ordering::Relaxed);
        for at in &stretch.members {
            if let Operation::Entry { row, placed, .. } = &mut staged[*at].operation {
                let is_last = row.index == stretch.last.index;
                *placed = Some(if is_last {
                    stretch.edge()
                } else {
                    Bytes::new()
                });
            }
        }
    }
    Ok(())
}

impl Stretch {
    /// False if it did not find room, or the file has a gap before it.
    fn write(&self, engine: &Engine) -> io::Result<bool> {
        // While a deleted log's files move away, nobody makes new ones.
        let _making = (!self.segment.is_listed()).then(|| engine.making.lock());
        let missing = |stored| self.missing(stored);
        match self.segment.place(&self.payloads, &self.last, missing) {
            // Somebody else has removed them: the copier finds that out, and fences the log.
            Err(e) if is_shortage(&e) || e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) if e.kind() == io::ErrorKind::Unsupported => {
                engine.stop_placing();
                Ok(false)
            }
            outcome => outcome,
        }
    }

    /// Payloads between the file's end and the stretch: earlier groups have them, and the copier has not got to them.
    fn missing(&self, stored: u64) -> Option<Vec<[Bytes; 2]>> {
        let state = self.log.state.lock();
        let (mut end, mut missing) = (stored, Vec::new());
        let ours = |t: &&crate::log::state::TailEntry| {
            Arc::ptr_eq(&t.file, &self.segment) && t.row.length > 0 && t.row.position >= stored
        };
        let before = |t: &&crate::log::state::TailEntry| t.row.position < self.first.position;
        let first_uncopied = self.segment.base_index + self.segment.written_rows();
        let cached = state.tail.partition_point(|t| t.row.index < first_uncopied);
        for entry in state.tail.range(cached..).filter(ours).take_while(before) {
            if entry.row.position != end {
                return None;
            }
            end = entry.row.end_position();
            missing.push([entry.head.clone(), entry.body.clone()]);
        }
        (end == self.first.position).then_some(missing)
    }

    /// Its bytes in the block that the next write shares.
    fn edge(&self) -> Bytes {
        let shared = self.last.end_position() % BLOCK_BYTES as u64;
        let mut left = shared.min(self.bytes) as usize;
        let mut parts: Vec<&[u8]> = Vec::new();
        for part in self
            .payloads
            .iter()
            .rev()
            .flat_map(|[head, body]| [body, head])
        {
            let (_, end) = part.split_at(part.len() - left.min(part.len()));
            left -= end.len();
            parts.push(end);
            if left == 0 {
                break;
            }
        }
        parts.reverse();
        close_edge(parts.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::{Fault, SimFs, Vfs};
    use crate::{Disk, DiskOptions, Entry, EntryId, Kind, Log, LogOptions, Pump};
    use std::path::Path;

    const KEY: LogKey = LogKey {
        topic: [1; 16],
        partition: 0,
    };

    fn open(fs: &SimFs) -> (Disk, Log) {
        let options = DiskOptions {
            wal_file_bytes: 256 << 10,
            reserve_bytes: 0,
            placed_bytes_min: 600,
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
            kind: Kind::Data,
            base_offset: index as i64,
            records: 1,
            max_timestamp: 1,
            head: vec![index as u8; 30].into(),
            body: vec![index as u8; length].into(),
        }
    }

    /// The copier is late, as it always is a little: what it has not brought yet goes along with a stretch.
    #[test]
    fn a_file_never_has_a_gap_and_a_power_cut_takes_nothing_acknowledged() {
        for (power, late) in (1..90).flat_map(|power| [(power, 3), (power, 7)]) {
            let fs = SimFs::new(power);
            let (disk, log) = open(&fs);
            disk.write_once().unwrap();
            fs.inject(Fault::RuinedBlocks(true));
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
            let sound = |e: &Entry| e.body.iter().all(|b| *b == e.id.index as u8);
            assert!(entries.iter().all(sound), "{when}");
        }
    }

    #[test]
    fn a_group_takes_as_much_as_it_can_carry() {
        let fs = SimFs::new(1);
        let (disk, log) = open(&fs);
        disk.write_once().unwrap();
        for index in 0..400 {
            append(&log, index);
        }
        let engine = log.0.engine.clone();
        let mut committer = disk.0.workers.committer.lock();
        let mut groups = 0;
        while committer.step(&engine).moved() {
            groups += 1;
        }
        drop(committer);
        let stats = disk.stats();
        assert_eq!(stats.operations, 401, "with the segment's beginning");
        assert!(
            groups < 4 && stats.placed_bytes > 400_000,
            "{groups} {stats:?}"
        );
        while disk.pump() {}
        assert_eq!(log.entries(0, 400, usize::MAX).unwrap().len(), 400);
    }

    #[test]
    fn nothing_is_placed_where_no_space_can_be_reserved() {
        let fs = SimFs::new(1);
        fs.reserve_nothing();
        let (disk, log) = open(&fs);
        disk.write_once().unwrap();
        for index in 0..50 {
            append(&log, index);
            disk.pump();
        }
        while disk.pump() {}
        assert_eq!(
            (disk.stats().placed_bytes, disk.space().poisoned),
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
        disk.write_once().unwrap();
        let entries = (0..ENTRIES).map(|index| entry(index, 10)).collect();
        log.append(entries, Box::new(|_| {})).unwrap();
        while disk.pump() {}
        assert_eq!(log.bounds().durable.map(|id| id.index + 1), Some(ENTRIES));
        let stats = disk.stats();
        assert!(stats.placed_bytes > 300_000, "{stats:?}");
        let found = log.entries(0, ENTRIES, usize::MAX).unwrap();
        assert_eq!(found.len() as u64, ENTRIES);
    }
}
