//! The copier's jobs, and when its next round is due.

use crate::log::inner::LogInner;
use crate::segment::{Copy, SegmentFile};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// How long a copy waits for others. A round costs two system calls per segment, however few its entries are.
const COPY_LINGER: Duration = Duration::from_millis(500);
/// How long a job waits that frees space, or completes a segment that a purge may need.
const CLEANUP_LINGER: Duration = Duration::from_millis(50);
/// Jobs of one round: enough for long writes, few enough that memory is given back soon.
const ROUND_JOBS_MAX: usize = 32_768;
/// A lingering copier checks the memory use this many times per tail budget of queued payloads.
const MEMORY_CHECKS_PER_BUDGET: usize = 16;

pub(crate) enum Job {
    Copy(Arc<LogInner>, Copy),
    Seal(Arc<SegmentFile>),
    Drop(Arc<SegmentFile>),
    /// The files of a deleted log.
    Trash(Arc<LogInner>),
    /// Somebody waits until all jobs before it are done.
    Mark(Arc<AtomicBool>),
}

impl Job {
    /// Gives space back and needs none.
    pub fn frees(&self) -> bool {
        !matches!(self, Job::Copy(..) | Job::Mark(_))
    }

    fn linger(&self) -> Duration {
        match self {
            Job::Copy(..) => COPY_LINGER,
            Job::Seal(_) | Job::Drop(_) | Job::Trash(_) => CLEANUP_LINGER,
            Job::Mark(_) => Duration::ZERO,
        }
    }

    fn payload_bytes(&self) -> usize {
        match self {
            Job::Copy(_, copy) => copy.row.length as usize,
            _ => 0,
        }
    }
}

#[derive(Default)]
struct PendingJobs {
    jobs: VecDeque<Job>,
    /// When the next round starts at the latest. Meaningless without jobs.
    due: Option<Instant>,
    /// Payload queued since the copier's last memory check.
    unchecked_bytes: usize,
}

impl PendingJobs {
    /// Returns whether the next round is due earlier than before.
    fn add(&mut self, jobs: Vec<Job>, now: Instant) -> bool {
        let before = self.due();
        let mut linger = COPY_LINGER;
        for job in &jobs {
            linger = linger.min(job.linger());
            self.unchecked_bytes += job.payload_bytes();
        }
        self.jobs.extend(jobs);
        if self.jobs.len() >= ROUND_JOBS_MAX {
            linger = Duration::ZERO;
        }
        self.due = before.into_iter().chain([now + linger]).min();
        self.due != before
    }

    fn due(&self) -> Option<Instant> {
        self.due.filter(|_| !self.jobs.is_empty())
    }
}

pub(crate) struct CopyQueue {
    pending: Mutex<PendingJobs>,
    changed: Condvar,
    unchecked_bytes_max: usize,
}

impl CopyQueue {
    pub fn new(tail_budget_bytes: usize) -> Self {
        Self {
            pending: Mutex::default(),
            changed: Condvar::new(),
            unchecked_bytes_max: tail_budget_bytes / MEMORY_CHECKS_PER_BUDGET,
        }
    }

    pub fn push(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let mut pending = self.pending.lock();
        let is_earlier = pending.add(jobs, Instant::now());
        if is_earlier || pending.unchecked_bytes > self.unchecked_bytes_max {
            drop(pending);
            self.changed.notify_one();
        }
    }

    /// Starts a round at once. The flag is set when all jobs that are queued now are done; counting
    /// jobs would not tell, because a later one may be done first.
    pub fn mark(&self) -> Arc<AtomicBool> {
        // On a full disk, the previous caller's mark may still be queued.
        if let Some(Job::Mark(reached)) = self.pending.lock().jobs.back() {
            return reached.clone();
        }
        let reached = Arc::new(AtomicBool::new(false));
        self.push(vec![Job::Mark(reached.clone())]);
        reached
    }

    /// The queued jobs that need no space, also from behind others.
    pub fn take_freeing(&self) -> Vec<Job> {
        let mut pending = self.pending.lock();
        let jobs = std::mem::take(&mut pending.jobs);
        let (freeing, rest): (Vec<Job>, Vec<Job>) = jobs.into_iter().partition(Job::frees);
        pending.jobs = rest.into();
        freeing
    }

    /// The jobs of one round.
    pub fn take(&self) -> Vec<Job> {
        let mut pending = self.pending.lock();
        pending.unchecked_bytes = 0;
        let count = pending.jobs.len().min(ROUND_JOBS_MAX);
        pending.jobs.drain(..count).collect()
    }

    /// Sleeps until a job is queued, `over` or the deadline.
    pub fn wait(&self, deadline: Option<Instant>, over: impl Fn() -> bool) {
        let mut pending = self.pending.lock();
        let is_idle = |pending: &mut PendingJobs| pending.jobs.is_empty() && !over();
        match deadline {
            Some(at) => _ = self.changed.wait_while_until(&mut pending, is_idle, at),
            None => self.changed.wait_while(&mut pending, is_idle),
        }
    }

    /// Sleeps until the next round is due or `over`. Calls `check_memory`, without the queue's lock, as payloads arrive.
    pub fn linger(&self, over: impl Fn() -> bool, check_memory: impl Fn()) {
        let mut pending = self.pending.lock();
        while let Some(due) = pending.due().filter(|due| Instant::now() < *due && !over()) {
            if pending.unchecked_bytes > self.unchecked_bytes_max {
                pending.unchecked_bytes = 0;
                MutexGuard::unlocked(&mut pending, &check_memory);
            } else {
                self.changed.wait_until(&mut pending, due);
            }
        }
    }

    pub fn wake(&self) {
        let _pending = self.pending.lock();
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::SimFs;
    use crate::{Disk, DiskOptions, Entry, EntryId, Kind, Log, LogKey, LogOptions, Pump};
    use std::cell::Cell;

    fn open() -> (Disk, Log) {
        let options = DiskOptions {
            wal_file_bytes: 64 << 10,
            tail_budget_bytes: 64 << 10,
            pump: Pump::Manual,
            ..DiskOptions::default()
        };
        let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
        let key = LogKey {
            topic: [1; 16],
            partition: 0,
        };
        let log = disk.open_log(key, LogOptions::default()).unwrap();
        (disk, log)
    }

    fn queue_copy(disk: &Disk, log: &Log) -> EntryId {
        let base_offset = log.bounds().end_offset;
        let id = EntryId {
            term: 1,
            index: base_offset as u64,
        };
        let entry = Entry {
            id,
            kind: Kind::Data,
            base_offset,
            records: 1,
            max_timestamp: 1,
            head: vec![1; 61].into(),
            body: vec![2; 5_000].into(),
        };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
        assert!(disk.pump_wal());
        id
    }

    #[test]
    fn the_most_urgent_job_decides_when_a_round_is_due() {
        let (disk, log) = open();
        let copy = || {
            queue_copy(&disk, &log);
            log.0.engine.copies.take()
        };
        let segment = log.0.engine.new_segment(log.key(), 0, 0);
        let seal = || Job::Seal(segment.clone());
        let (mut pending, now) = (PendingJobs::default(), Instant::now());
        for (jobs, linger) in [
            (vec![seal()], CLEANUP_LINGER),
            (vec![Job::Drop(segment.clone())], CLEANUP_LINGER),
            (vec![Job::Trash(log.0.clone())], CLEANUP_LINGER),
            (vec![Job::Mark(Arc::default())], Duration::ZERO),
            (
                (1..ROUND_JOBS_MAX).map(|_| seal()).collect(),
                Duration::ZERO,
            ),
        ] {
            assert!(pending.add(copy(), now));
            assert_eq!(pending.due(), Some(now + COPY_LINGER));
            assert!(pending.add(jobs, now));
            assert!(!pending.add(copy(), now + CLEANUP_LINGER));
            assert_eq!(pending.due(), Some(now + linger));
            pending.jobs.clear();
        }
    }

    #[test]
    fn queued_payloads_make_a_lingering_copier_check_the_memory() {
        let (disk, log) = open();
        queue_copy(&disk, &log);
        let (queue, checked) = (&log.0.engine.copies, Cell::new(false));
        queue.pending.lock().due = Some(Instant::now() + Duration::from_secs(60));
        queue.linger(|| checked.get(), || checked.set(true));
        assert!(checked.get());
    }

    #[test]
    fn a_snapshot_of_uncopied_entries_starts_a_round() {
        let (disk, log) = open();
        let last = queue_copy(&disk, &log);
        assert!(log.outgoing(last, 1).is_err());
        let jobs = log.0.engine.copies.take();
        assert_eq!(jobs.iter().map(Job::linger).min(), Some(Duration::ZERO));
    }
}
