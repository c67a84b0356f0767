//! Group commit: one thread drains the commit queue, writes one WAL group, and completes its
//! operations in order.
//!
//! Operations become durable in the order in which they were queued, and each callback runs right
//! after the write that carried its operation. There is no batching timer: operations collect while
//! the previous write is in flight.
//!
//! Large appends reach the queue only after their payloads are in their segments (see `bypass`).
//! Other entries go to their segments afterwards (see `copier`).

use crate::bypass::backlog::LINGER;
use crate::commit_queue::{CLOSED, Staged, fail};
use crate::copy_queue::CopierJob;
use crate::engine::{Engine, StepResult};
use crate::health::DiskWorker;
use crate::scheduler::window::{WRITERS_MAX, WalWrite};
use crate::segment::PendingCopy;
use crate::vfs::is_shortage;
use crate::wal::DirectIoBuffer;
use crate::wal::group::{self, Operation};
use crate::wal::writer::WalWriter;
use crate::{DiskOptions, EntryId, Pump, bypass};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long to wait before retrying on a full disk.
const NO_SPACE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Committer {
    wal: WalWriter,
    /// No longer than `group_bytes_max`: an operation that is larger goes through it in pieces.
    buffer: DirectIoBuffer,
    group_bytes_max: usize,
    /// A group that found no space; nothing of it was written.
    held: Option<(u64, Vec<Staged>)>,
    busy: BusyDetector,
    /// Since when extents have been in flight without a group. That time counts towards the next group's.
    bypassing_since: Option<Instant>,
}

/// Decides whether the disk is busy. The WAL bypass then pays off, because it writes less, and its
/// additional sync adds no wait. A disk that syncs instantly, such as one with a battery-backed
/// cache, always counts as busy, because syncs cost nothing there.
#[derive(Default)]
struct BusyDetector {
    ended: Option<Instant>,
    is_busy: bool,
}

/// A sync counts as instant if it takes less than this, plus the transfer time at the rate below.
const INSTANT_SYNC: Duration = Duration::from_micros(50);
const INSTANT_SYNC_BYTES_PER_SECOND: f64 = 1e9;

impl BusyDetector {
    /// Records the write of a group.
    fn record(&mut self, began: Instant, ended: Instant, bytes: usize) {
        let took = ended.saturating_duration_since(began);
        let paused = self
            .ended
            .map(|ended| began.saturating_duration_since(ended));
        let instant_max =
            INSTANT_SYNC + Duration::from_secs_f64(bytes as f64 / INSTANT_SYNC_BYTES_PER_SECOND);
        self.is_busy = took < instant_max || paused.is_some_and(|pause| pause < took);
        self.ended = Some(ended);
    }
}

impl Committer {
    pub fn new(wal: WalWriter, options: &DiskOptions) -> Self {
        Self {
            wal,
            buffer: DirectIoBuffer::default(),
            group_bytes_max: options.group_bytes_max(),
            held: None,
            busy: BusyDetector::default(),
            bypassing_since: None,
        }
    }

    /// Dispatches the backlogs, and writes one group if anything is queued.
    pub fn step(&mut self, engine: &Engine) -> StepResult {
        if engine.status.is_poisoned() {
            self.fail_held_group(&engine.status.poison_reason().unwrap_or_default());
            return StepResult::Idle;
        }
        let dispatched = self.dispatch_backlogs(engine);
        let (first_op, staged) = match self.held.take() {
            Some(held) => held,
            None => engine.queue.take(self.group_bytes_max),
        };
        if staged.is_empty() {
            return dispatched;
        }
        let began = self.bypassing_since.take().unwrap_or_else(Instant::now);
        let mut bytes = 0;
        for one in &staged {
            if let Operation::Entry { index_entry, .. } = &one.operation {
                bytes += index_entry.length as usize;
            }
            // An extent that is still being written could recreate the files.
            if !one.dropped.is_empty() || matches!(one.operation, Operation::Delete) {
                drop(one.log.extent_write.lock());
            }
        }
        let encoded_bytes: usize = staged.iter().map(|s| s.operation.encoded_bytes()).sum();
        let len = group::group_bytes(encoded_bytes);
        match self.wal.ensure_space(len, &engine.wal_files) {
            Ok(()) => engine.status.set_lacks_space(DiskWorker::Committer, false),
            Err(e) if is_shortage(&e) => {
                self.held = Some((first_op, staged));
                engine.status.set_lacks_space(DiskWorker::Committer, true);
                return StepResult::NoSpace;
            }
            Err(e) => {
                self.poison_and_fail(engine, staged, &e);
                return StepResult::Idle;
            }
        }
        self.write(engine, first_op, staged, len);
        self.busy.record(began, Instant::now(), bytes);
        StepResult::Progressed
    }

    /// Without threads, it also writes one window of extents.
    fn dispatch_backlogs(&mut self, engine: &Engine) -> StepResult {
        let (window, mut step) = (engine.scheduler.window(), StepResult::Idle);
        let is_bypassing = || engine.bypass.active_extents() > 0;
        match engine.options.pump {
            Pump::Threads => {
                let is_busy = self.busy.is_busy || is_bypassing();
                bypass::dispatch(engine, engine.is_bypass_enabled() && is_busy, window);
                if is_bypassing() {
                    self.bypassing_since.get_or_insert_with(Instant::now);
                }
            }
            // Without a clock or threads, so that a simulation can be repeated.
            Pump::Manual => {
                let is_busy = !self.wal.sequence.is_multiple_of(3);
                bypass::dispatch(engine, engine.is_bypass_enabled() && is_busy, window);
                let mut written = 0;
                while written <= window.bytes() / 2
                    && let Some(bytes) = bypass::write_next(engine)
                {
                    (written, step) = (written + bytes, StepResult::Progressed);
                }
            }
        }
        step
    }

    fn write(&mut self, engine: &Engine, first_op: u64, staged: Vec<Staged>, len: usize) {
        let buffer = self.buffer.get(len.min(self.group_bytes_max));
        let operations = staged.iter().map(|s| (s.log.key, &s.operation));
        let (seed, sequence) = (self.wal.seed(), self.wal.sequence);
        let beside_bulk =
            engine.bypass.active_extents() > 0 || engine.scheduler.has_bulk_in_flight();
        let light = staged.iter().filter(|s| s.is_light_entry());
        let light_bytes: usize = light.map(|s| s.operation.encoded_bytes()).sum();
        if light_bytes > 0 {
            engine.scheduler.begin_light_group();
        }
        if self.wal.reaches_unwritten_blocks(len) {
            engine
                .stats
                .unwritten_groups
                .fetch_add(1, Ordering::Relaxed);
        }
        let mut took = Duration::ZERO;
        let write = |piece: &[u8]| {
            let began = Instant::now();
            self.wal.write(piece)?;
            let time = began.elapsed();
            took += time;
            if let Some(observer) = engine.on_sync.get() {
                observer(time, piece.len() as u64);
            }
            Ok(())
        };
        if let Err(e) = group::encode(buffer, seed, sequence, first_op, operations, write) {
            self.poison_and_fail(engine, staged, &e);
            return;
        }
        self.wal.end_group();
        let payload: usize = staged.iter().map(|s| s.operation.payload_len()).sum();
        let count = staged.len() as u64;
        engine.scheduler.record(&WalWrite {
            took,
            bytes: len,
            light_bytes,
            beside_bulk,
        });
        engine
            .stats
            .record_sync(took, count, payload as u64, len as u64);
        engine
            .wal
            .advance(self.wal.position(), first_op + count - 1);
        complete(engine, first_op, staged);
        self.wake_maintenance_if_needed(engine);
        engine.progress.notify();
    }

    /// Fails a group that waits for space.
    fn fail_held_group(&mut self, reason: &str) {
        let held = self.held.take().into_iter().flat_map(|(_, staged)| staged);
        held.for_each(|s| fail(s.done, reason));
    }

    fn wake_maintenance_if_needed(&self, engine: &Engine) {
        let is_urgent = engine.update_wal_used() && engine.is_checkpoint_urgent();
        if engine.wal_files.needs_prepared_file() || is_urgent || engine.is_over_bypass_limit() {
            engine.maintenance.notify();
        }
    }

    fn poison_and_fail(&self, engine: &Engine, staged: Vec<Staged>, e: &io::Error) {
        let root = engine.root.display();
        let reason = format!("writing the write-ahead log in {root}: {e}");
        engine.poison(reason.clone());
        staged.into_iter().for_each(|s| fail(s.done, &reason));
    }
}

/// Updates the logs' durable entries, runs the callbacks in order, and then queues the entries for
/// the copier.
fn complete(engine: &Engine, first_op: u64, staged: Vec<Staged>) {
    mark_durable(first_op, &staged);
    let mut entries = Vec::with_capacity(staged.len());
    for one in staged {
        if let Some(done) = one.done {
            done(Ok(()));
        }
        let mut removals: Vec<CopierJob> = one.dropped.into_iter().map(CopierJob::Drop).collect();
        match (one.operation, one.segment) {
            (
                Operation::Entry {
                    index_entry,
                    head,
                    body,
                    ..
                },
                Some(segment),
            ) => {
                // A control entry's payload is not stored in the segment.
                let (head, body) = match index_entry.length {
                    0 => Default::default(),
                    _ => (head, body),
                };
                entries.push((
                    one.log,
                    PendingCopy {
                        segment,
                        index_entry,
                        head,
                        body,
                    },
                ));
            }
            (Operation::Delete, _) => removals.push(CopierJob::Trash(one.log)),
            _ => {}
        }
        if !removals.is_empty() {
            engine
                .copies
                .push_entries(entries.drain(..), &engine.budget);
            engine.copies.push(removals);
        }
    }
    engine.copies.push_entries(entries, &engine.budget);
}

fn mark_durable(first_op: u64, staged: &[Staged]) {
    let id_of = |s: &Staged| -> Option<EntryId> {
        match &s.operation {
            Operation::Entry { index_entry, .. } => Some(index_entry.id()),
            _ => None,
        }
    };
    for (at, one) in staged.iter().enumerate() {
        // Locks a log's state only once per run of its entries.
        let next = staged.get(at + 1);
        let same = next.is_some_and(|n| Arc::ptr_eq(&n.log, &one.log) && id_of(n).is_some());
        if let (Some(id), false) = (id_of(one), same) {
            one.log.state.lock().mark_durable(id, first_op + at as u64);
        }
    }
}

/// The committer's thread. It ends after the segment writers that it has started.
pub(crate) fn run(engine: &Engine, committer: &Mutex<Committer>) {
    std::thread::scope(|scope| {
        // Inside the scope, because only a poisoned disk ends the writers.
        let _guard = engine.poison_on_panic("committer");
        let (mut step, mut writers) = (StepResult::Idle, 0);
        while !engine.status.is_closed() {
            // After a group, backlogs that waited for it can be dispatched.
            if step == StepResult::Idle {
                let has_work = || engine.bypass.has_new_waiter.load(Ordering::Acquire);
                let timeout = engine.bypass.has_unstarted().then_some(LINGER / 2);
                engine
                    .queue
                    .wait(timeout, || has_work() || engine.status.is_stopped());
            }
            let (stats, began) = (&engine.stats, Instant::now());
            let waited_before = stats.sync_time.total();
            step = committer.lock().step(engine);
            let waited = stats.sync_time.total() - waited_before;
            stats
                .committer_time
                .add(began.elapsed().saturating_sub(waited));
            while writers < WRITERS_MAX && writers < engine.bypass.active_extents() {
                let writer = std::thread::Builder::new().name("logd-writer".into());
                if writer.spawn_scoped(scope, || bypass::run(engine)).is_err() {
                    while writers == 0 && bypass::write_next(engine).is_some() {}
                    break;
                }
                writers += 1;
            }
            match step {
                // Nothing signals when another process frees space, so poll.
                StepResult::NoSpace => std::thread::sleep(NO_SPACE_PAUSE),
                StepResult::Idle if engine.status.is_poisoned() => return,
                StepResult::Idle | StepResult::Progressed => {}
            }
        }
        committer.lock().fail_held_group(CLOSED);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_busy_without_pauses_and_when_it_takes_all_at_once() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut busy = BusyDetector::default();
        busy.record(at(0), at(3), 1_000_000);
        assert!(!busy.is_busy, "nothing came before");
        busy.record(at(4), at(7), 1_000_000);
        assert!(busy.is_busy, "one after the other");
        busy.record(at(17), at(20), 1_000_000);
        assert!(!busy.is_busy, "with a long pause");
        busy.record(at(100), at(101), 1_000_000);
        assert!(busy.is_busy, "at a gigabyte a second");
    }
}
