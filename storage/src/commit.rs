//! Group commit: one thread drains what is queued, writes one group, completes every waiter in order.
//!
//! Promise: operations are durable in the order they were queued, and a waiter is told right after the
//! write that carried its operation. There is no timer: the write under way is the batching delay.
//! Not here: files (see `wal`), bytes (see `wal::group`), what goes to segments afterwards (see `copier`).

use crate::commit_queue::{CLOSED, Staged, fail};
use crate::copy_queue::Job;
use crate::engine::{Engine, Step};
use crate::segment::Copy;
use crate::types::BLOCK_BYTES;
use crate::vfs::is_shortage;
use crate::wal::group::{self, Operation};
use crate::wal::{Aligned, Wal};
use crate::{DiskOptions, EntryId, Pump, place};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A larger group gains nothing: 1 MiB at a time already wrote 906 MB/s, and waiters wait for the
/// whole group.
const GROUP_BYTES_MAX: usize = 4 << 20;
/// What is taken at once when large writes go straight to their segments: no more than the former of it is in the group.
const TAKEN_BYTES_MAX: usize = 16 << 20;
/// How long to wait before looking for free space again.
const NO_SPACE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Committer {
    wal: Wal,
    /// No longer than `group_bytes_max`: an operation that is larger goes through it in pieces.
    buffer: Aligned,
    group_bytes_max: usize,
    /// A group that found no space; nothing of it was written.
    held: Option<(u64, Vec<Staged>)>,
    pace: Pace,
}

/// Whether the disk is busy: then writing less gains time, and waiting for one more sync costs none. On a disk that syncs at
/// once, such as one with a battery, waiting never costs any, and it counts as busy too.
#[derive(Default)]
struct Pace {
    ended: Option<Instant>,
    is_busy: bool,
}

/// A disk that takes a group within this time syncs at once.
const AT_ONCE: Duration = Duration::from_micros(50);
const AT_ONCE_BYTES_PER_SECOND: f64 = 1e9;

impl Pace {
    /// A group of so many bytes was written between these times.
    fn note(&mut self, began: Instant, ended: Instant, bytes: usize) {
        let took = ended.saturating_duration_since(began);
        let paused = self
            .ended
            .map(|ended| began.saturating_duration_since(ended));
        let at_once = AT_ONCE + Duration::from_secs_f64(bytes as f64 / AT_ONCE_BYTES_PER_SECOND);
        self.is_busy = took < at_once || paused.is_some_and(|pause| pause < took);
        self.ended = Some(ended);
    }
}

impl Committer {
    pub fn new(wal: Wal, options: &DiskOptions) -> Self {
        let blocks = options.wal_file_bytes as usize / BLOCK_BYTES;
        Self {
            wal,
            buffer: Aligned::default(),
            group_bytes_max: GROUP_BYTES_MAX.min((blocks - 1) * BLOCK_BYTES),
            held: None,
            pace: Pace::default(),
        }
    }

    /// Writes one group, if anything is queued.
    pub fn step(&mut self, engine: &Engine) -> Step {
        if engine.is_poisoned() {
            self.abandon(&engine.poison_reason().unwrap_or_default());
            return Step::Idle;
        }
        let places = engine.places() && self.is_busy(engine);
        let (first_op, mut staged) = match self.held.take() {
            Some(held) => held,
            None if places => engine.queue.take(TAKEN_BYTES_MAX),
            None => engine.queue.take(self.group_bytes_max),
        };
        if staged.is_empty() {
            return Step::Idle;
        }
        let began = Instant::now();
        let bytes = staged.iter().map(|s| s.operation.weight()).sum();
        if places && let Err(e) = self.place(engine, &mut staged) {
            self.give_up(engine, staged, "segments", &e);
            return Step::Idle;
        }
        let weight: usize = staged.iter().map(|s| s.operation.weight()).sum();
        let len = group::group_bytes(weight);
        match self.wal.make_room(len, &engine.shelf) {
            Ok(()) => engine.committer_full.store(false, Ordering::Release),
            Err(e) if is_shortage(&e) => {
                self.held = Some((first_op, staged));
                engine.committer_full.store(true, Ordering::Release);
                return Step::NoSpace;
            }
            Err(e) => {
                self.give_up(engine, staged, "the write-ahead log", &e);
                return Step::Idle;
            }
        }
        self.write(engine, first_op, staged, len);
        self.pace.note(began, Instant::now(), bytes);
        Step::Moved
    }

    fn is_busy(&self, engine: &Engine) -> bool {
        match engine.options.pump {
            Pump::Threads => self.pace.is_busy,
            // Without a clock, so that a simulation can be repeated.
            Pump::Manual => !self.wal.sequence.is_multiple_of(3),
        }
    }

    /// Writes what is large enough straight to its segment. What is left must fit into one group.
    fn place(&self, engine: &Engine, staged: &mut Vec<Staged>) -> io::Result<()> {
        let bytes_min = engine.options.placed_bytes_min;
        let mut stretches = place::stretches(staged, bytes_min);
        let count = place::fitting(staged, &stretches, self.group_bytes_max);
        if count < staged.len() {
            engine.queue.put_back(staged.split_off(count));
            stretches = place::stretches(staged, bytes_min);
        }
        match stretches.is_empty() {
            true => Ok(()),
            false => place::place(engine, staged, stretches),
        }
    }

    fn write(&mut self, engine: &Engine, first_op: u64, staged: Vec<Staged>, len: usize) {
        let buffer = self.buffer.get(len.min(self.group_bytes_max));
        let operations = staged.iter().map(|s| (s.log.key, &s.operation));
        let (seed, sequence) = (self.wal.seed(), self.wal.sequence);
        let mut took = Duration::ZERO;
        let write = |piece: &[u8]| {
            let began = Instant::now();
            self.wal.write(piece)?;
            let time = began.elapsed();
            took += time;
            if let Some(tell) = engine.on_sync.get() {
                tell(time, piece.len() as u64);
            }
            Ok(())
        };
        if let Err(e) = group::encode(buffer, seed, sequence, first_op, operations, write) {
            self.give_up(engine, staged, "the write-ahead log", &e);
            return;
        }
        if staged.iter().any(|s| s.operation.is_of_format_2()) {
            engine.note_format_2(sequence);
        }
        self.wal.end_group();
        let payload: usize = staged.iter().map(|s| s.operation.payload_len()).sum();
        let count = staged.len() as u64;
        engine.stats.synced(took, count, payload as u64, len as u64);
        *engine.position.lock() = self.wal.position();
        engine
            .durable_op
            .store(first_op + count - 1, Ordering::Release);
        complete(engine, first_op, staged);
        self.keep_ahead(engine);
        engine.progressed();
    }

    pub fn holds_back(&self) -> bool {
        self.held.is_some()
    }

    /// Fails a group that waits for space.
    fn abandon(&mut self, reason: &str) {
        let held = self.held.take().into_iter().flat_map(|(_, staged)| staged);
        held.for_each(|s| fail(s.done, reason));
    }

    fn keep_ahead(&self, engine: &Engine) {
        let (used, wants) = {
            let shelf = engine.shelf.lock();
            (shelf.used_bytes(), shelf.wants_preparing())
        };
        let before = engine.stats.wal_used_bytes.swap(used, Ordering::Relaxed);
        let is_urgent = used > before && engine.is_checkpoint_urgent();
        if wants || is_urgent || engine.has_placed_much() {
            engine.call_keeper();
        }
    }

    fn give_up(&self, engine: &Engine, staged: Vec<Staged>, what: &str, e: &io::Error) {
        let reason = format!("writing {what} in {}: {e}", engine.root.display());
        engine.poison(reason.clone());
        staged.into_iter().for_each(|s| fail(s.done, &reason));
    }
}

/// Tells the logs, then the waiters, in order; then hands entries on to the copier.
fn complete(engine: &Engine, first_op: u64, staged: Vec<Staged>) {
    note_durable(first_op, &staged);
    let mut jobs = Vec::with_capacity(staged.len());
    for mut one in staged {
        if let Some(done) = one.done.take() {
            done(Ok(()));
        }
        add_jobs(&mut jobs, one);
    }
    engine.copies.push(jobs);
}

fn note_durable(first_op: u64, staged: &[Staged]) {
    let id_of = |s: &Staged| -> Option<EntryId> {
        match &s.operation {
            Operation::Entry { row, .. } => Some(row.id()),
            _ => None,
        }
    };
    for (at, one) in staged.iter().enumerate() {
        // Locks a log's state only once per run of its entries.
        let next = staged.get(at + 1);
        let same = next.is_some_and(|n| Arc::ptr_eq(&n.log, &one.log) && id_of(n).is_some());
        if let (Some(id), false) = (id_of(one), same) {
            one.log
                .state
                .lock()
                .became_durable(id, first_op + at as u64);
        }
    }
}

fn add_jobs(jobs: &mut Vec<Job>, staged: Staged) {
    let drops = staged.dropped.into_iter().map(Job::Drop);
    match (staged.operation, staged.segment) {
        (
            Operation::Entry {
                row, head, body, ..
            },
            Some(segment),
        ) => {
            let copy = Copy {
                segment,
                row,
                head: if row.length > 0 {
                    head
                } else {
                    Default::default()
                },
                body: if row.length > 0 {
                    body
                } else {
                    Default::default()
                },
            };
            jobs.push(Job::Copy(staged.log, copy));
        }
        (Operation::Delete, _) => jobs.extend(drops.chain([Job::Trash(staged.log)])),
        _ => jobs.extend(drops),
    }
}

/// The committer's thread.
pub(crate) fn run(engine: &Engine, committer: &Mutex<Committer>) {
    let _guard = engine.poison_on_panic("committer");
    let mut held = false;
    while !engine.is_closed() {
        if !held {
            engine
                .queue
                .wait(|| engine.is_closed() || engine.is_poisoned());
        }
        let (step, holds_back) = {
            let mut committer = committer.lock();
            (committer.step(engine), committer.holds_back())
        };
        held = holds_back;
        match step {
            // Others may free space, and nobody tells us.
            Step::NoSpace => std::thread::sleep(NO_SPACE_PAUSE),
            Step::Idle if engine.is_poisoned() => return,
            Step::Idle | Step::Moved => {}
        }
    }
    committer.lock().abandon(CLOSED);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_busy_without_pauses_and_when_it_takes_all_at_once() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut pace = Pace::default();
        pace.note(at(0), at(3), 1_000_000);
        assert!(!pace.is_busy, "nothing came before");
        pace.note(at(4), at(7), 1_000_000);
        assert!(pace.is_busy, "one after the other");
        pace.note(at(17), at(20), 1_000_000);
        assert!(!pace.is_busy, "with a long pause");
        pace.note(at(100), at(101), 1_000_000);
        assert!(pace.is_busy, "at a gigabyte a second");
    }
}
