//! The copier's jobs, and when its next round is due. The jobs of one log keep their order.

use crate::LogKey;
use crate::backpressure::WriteBudget;
use crate::copy_runs::{CopyRun, OpenRuns};
use crate::locks::{Condvar, Mutex};
use crate::log::inner::LogInner;
use crate::segment::{PendingCopy, SegmentFile};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// How long a copy waits for others. A round costs two system calls per segment, however few its entries are.
const COPY_LINGER: Duration = Duration::from_millis(500);
/// With many open runs, they wait this long for each one, which limits the rate of short writes.
const LINGER_PER_RUN: Duration = Duration::from_millis(2);
/// How long a job waits that frees space, or completes a segment that a purge may need.
const CLEANUP_LINGER: Duration = Duration::from_millis(50);
/// The most jobs in one round: enough for long writes, and few enough that memory is released soon.
const ROUND_JOBS_MAX: usize = 1_024;
/// A lingering copier checks the memory use this many times per tail budget of queued payloads.
const MEMORY_CHECKS_PER_BUDGET: usize = 16;

pub(crate) type LogRun = CopyRun<Arc<LogInner>>;

pub(crate) enum CopierJob {
    Copy(LogRun),
    Seal(Arc<SegmentFile>),
    Drop(Arc<SegmentFile>),
    /// The files of a deleted log.
    Trash(Arc<LogInner>),
    /// A barrier. Its flag is set when all jobs before it are done.
    Barrier(Arc<AtomicBool>),
}

impl CopierJob {
    /// Whether the job frees disk space and needs none.
    pub fn frees_space(&self) -> bool {
        !matches!(self, CopierJob::Copy(..) | CopierJob::Barrier(_))
    }

    fn linger(&self) -> Duration {
        match self {
            CopierJob::Copy(..) => COPY_LINGER,
            CopierJob::Seal(_) | CopierJob::Drop(_) | CopierJob::Trash(_) => CLEANUP_LINGER,
            CopierJob::Barrier(_) => Duration::ZERO,
        }
    }

    /// The log whose entries must be copied first. `None` stands for all logs.
    fn log(&self) -> Option<LogKey> {
        match self {
            CopierJob::Copy(CopyRun { log, .. }) | CopierJob::Trash(log) => Some(log.key),
            CopierJob::Seal(segment) | CopierJob::Drop(segment) => Some(segment.key),
            CopierJob::Barrier(_) => None,
        }
    }
}

#[derive(Default)]
struct PendingJobs {
    jobs: VecDeque<CopierJob>,
    /// When the next round starts at the latest. Meaningless without jobs.
    jobs_due: Option<Instant>,
    /// The memory of the runs that were closed since the last round began.
    closed_bytes: usize,
    runs: OpenRuns<Arc<LogInner>>,
    /// Since when there have been open runs. Meaningless without any.
    runs_since: Option<Instant>,
    /// Open runs are not closed because of their age.
    defers_runs: bool,
    /// Payload queued since the copier's last memory check.
    unchecked_bytes: usize,
}

impl PendingJobs {
    /// Queues a job behind the entries that it depends on.
    fn add(&mut self, job: CopierJob, now: Instant) {
        match job.log() {
            Some(key) => {
                let run = self.runs.close(key);
                self.add_runs(run, now);
            }
            None => self.close_runs(0, now),
        }
        self.enqueue(job, now);
    }

    fn add_runs(&mut self, runs: impl IntoIterator<Item = LogRun>, now: Instant) {
        for run in runs {
            self.closed_bytes += run.memory_bytes();
            self.enqueue(CopierJob::Copy(run), now);
        }
    }

    /// Makes the longest runs due at once, until the others take at most `bytes`.
    fn close_runs(&mut self, bytes: usize, now: Instant) {
        if self.runs.memory_bytes() > bytes {
            let runs = self.runs.shrink_to(bytes);
            self.add_runs(runs, now);
            self.jobs_due = Some(now);
        }
    }

    fn enqueue(&mut self, job: CopierJob, now: Instant) {
        let due = now + job.linger();
        self.jobs_due = Some(self.jobs_due().map_or(due, |before| before.min(due)));
        self.jobs.push_back(job);
    }

    fn jobs_due(&self) -> Option<Instant> {
        self.jobs_due.filter(|_| !self.jobs.is_empty())
    }

    fn runs_due(&self) -> Option<Instant> {
        let since = self
            .runs_since
            .filter(|_| self.runs.count() > 0 && !self.defers_runs)?;
        Some(since + COPY_LINGER.max(LINGER_PER_RUN * self.runs.count() as u32))
    }

    fn due(&self) -> Option<Instant> {
        self.jobs_due().into_iter().chain(self.runs_due()).min()
    }
}

pub(crate) struct CopyQueue {
    pending: Mutex<PendingJobs>,
    changed: Condvar,
    unchecked_bytes_max: usize,
    /// What the open runs may take of the tail budget, and the closed ones before a round starts.
    share_bytes: usize,
    bytes_per_log: usize,
}

/// See [`CopyQueue::defer_short_runs`].
pub(crate) struct DeferredRuns<'a>(&'a CopyQueue);

impl Drop for DeferredRuns<'_> {
    fn drop(&mut self) {
        self.0.update(|pending, _| pending.defers_runs = false);
    }
}

impl CopyQueue {
    pub fn new(tail_budget_bytes: usize, bytes_per_log: usize) -> Self {
        Self {
            pending: Mutex::default(),
            changed: Condvar::default(),
            unchecked_bytes_max: tail_budget_bytes / MEMORY_CHECKS_PER_BUDGET,
            share_bytes: tail_budget_bytes / 4,
            bytes_per_log,
        }
    }

    /// Wakes the copier if the change makes a round or a memory check due earlier.
    fn update(&self, change: impl FnOnce(&mut PendingJobs, Instant)) {
        let mut pending = self.pending.lock();
        let before = pending.due();
        change(&mut pending, Instant::now());
        if before.is_none()
            || pending.due() < before
            || pending.unchecked_bytes > self.unchecked_bytes_max
        {
            drop(pending);
            self.changed.notify_one();
        }
    }

    pub fn push(&self, jobs: Vec<CopierJob>) {
        if !jobs.is_empty() {
            self.update(|pending, now| jobs.into_iter().for_each(|job| pending.add(job, now)));
        }
    }

    /// Adds durable entries to their runs. Open runs alone never saturate `budget`.
    pub fn push_entries(
        &self,
        entries: impl IntoIterator<Item = (Arc<LogInner>, PendingCopy)>,
        budget: &WriteBudget,
    ) {
        self.update(|pending, now| {
            if pending.runs.count() == 0 {
                pending.runs_since = Some(now);
            }
            let mut closed = Vec::new();
            for (log, copy) in entries {
                pending.unchecked_bytes += copy.index_entry.length as usize;
                pending.runs.add(log, copy, &mut closed);
            }
            pending.add_runs(closed, now);
            if pending.closed_bytes > self.share_bytes {
                pending.jobs_due = Some(now);
            }
            let allowance = self
                .bytes_per_log
                .saturating_mul(pending.runs.active_logs());
            budget.set_allowance(allowance);
            let limit = self.share_bytes.saturating_add(allowance);
            if pending.runs.memory_bytes() > limit {
                pending.close_runs(limit - limit / 16, now);
            }
        });
    }

    /// Turns all open runs into jobs.
    pub fn close_runs(&self) {
        self.update(|pending, now| pending.close_runs(0, now));
    }

    /// While the guard lives, runs are not closed because of their age. Their size and the memory limit still close them.
    pub fn defer_short_runs(&self) -> DeferredRuns<'_> {
        self.pending.lock().defers_runs = true;
        DeferredRuns(self)
    }

    /// Called once per checkpoint.
    pub fn forget_idle_logs(&self) {
        self.pending.lock().runs.forget_idle();
    }

    /// Starts a round at once. The flag is set when all jobs that are queued now are done; counting
    /// jobs would not tell, because a later one may be done first.
    pub fn push_barrier(&self) -> Arc<AtomicBool> {
        self.close_runs();
        // On a full disk, the previous caller's barrier may still be queued.
        if let Some(CopierJob::Barrier(reached)) = self.pending.lock().jobs.back() {
            return reached.clone();
        }
        let reached = Arc::new(AtomicBool::new(false));
        self.push(vec![CopierJob::Barrier(reached.clone())]);
        reached
    }

    /// The queued jobs that need no space, also from behind others.
    pub fn take_freeing(&self) -> Vec<CopierJob> {
        let mut pending = self.pending.lock();
        let jobs = std::mem::take(&mut pending.jobs);
        let (freeing, rest): (Vec<CopierJob>, Vec<CopierJob>) =
            jobs.into_iter().partition(CopierJob::frees_space);
        pending.jobs = rest.into();
        freeing
    }

    /// The jobs of one round.
    pub fn take(&self) -> Vec<CopierJob> {
        let mut pending = self.pending.lock();
        (pending.unchecked_bytes, pending.closed_bytes) = (0, 0);
        let count = pending.jobs.len().min(ROUND_JOBS_MAX);
        pending.jobs.drain(..count).collect()
    }

    /// Sleeps until a round is due, which it is at once if there are jobs and it `is_urgent`. Returns false before that
    /// if the copier should check the memory, at the deadline, or if it `is_stopped`.
    pub fn wait_for_round(
        &self,
        deadline: Option<Instant>,
        is_urgent: impl Fn() -> bool,
        is_stopped: impl Fn() -> bool,
    ) -> bool {
        let mut pending = self.pending.lock();
        loop {
            let now = Instant::now();
            let has_passed = |at: Option<Instant>| at.is_some_and(|at| at <= now);
            if has_passed(pending.runs_due()) {
                pending.close_runs(0, now);
            }
            if pending
                .jobs_due()
                .is_some_and(|due| due <= now || is_urgent())
            {
                return true;
            }
            if pending.unchecked_bytes > self.unchecked_bytes_max
                || has_passed(deadline)
                || is_stopped()
            {
                pending.unchecked_bytes = 0;
                return false;
            }
            let until = pending.due().into_iter().chain(deadline).min();
            let timeout = until.map_or(Duration::MAX, |at| at.saturating_duration_since(now));
            pending = self.changed.wait(pending, timeout);
        }
    }

    pub fn wake(&self) {
        drop(self.pending.lock());
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::SimFs;
    use crate::{Disk, DiskOptions, Entry, EntryId, Log, LogEntryKind, LogKey, LogOptions, Pump};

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
            kind: LogEntryKind::Data,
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
        let segment = log.0.engine.new_segment(log.key(), 0, 0);
        for (job, linger) in [
            (CopierJob::Seal(segment.clone()), CLEANUP_LINGER),
            (CopierJob::Drop(segment), CLEANUP_LINGER),
            (CopierJob::Trash(log.0.clone()), CLEANUP_LINGER),
            (CopierJob::Barrier(Arc::default()), Duration::ZERO),
        ] {
            queue_copy(&disk, &log);
            let mut pending = log.0.engine.copies.pending.lock();
            let now = pending.runs_since.unwrap();
            assert_eq!(pending.due(), Some(now + COPY_LINGER));
            pending.add(job, now);
            assert_eq!(pending.due(), Some(now + linger));
            assert!(matches!(
                pending.jobs.make_contiguous(),
                [CopierJob::Copy(_), _]
            ));
            pending.jobs.clear();
        }
    }

    #[test]
    fn queued_payloads_make_a_lingering_copier_check_the_memory() {
        let (disk, log) = open();
        queue_copy(&disk, &log);
        let queue = &log.0.engine.copies;
        queue.pending.lock().runs_since = Some(Instant::now() + Duration::from_secs(60));
        assert!(!queue.wait_for_round(None, || true, || false));
        queue.pending.lock().runs_since = Instant::now().checked_sub(COPY_LINGER);
        assert!(queue.wait_for_round(None, || false, || false));
    }

    #[test]
    fn a_snapshot_of_uncopied_entries_starts_a_round() {
        let (disk, log) = open();
        let last = queue_copy(&disk, &log);
        assert!(log.outgoing(last, 1).is_err());
        let jobs = log.0.engine.copies.take();
        assert_eq!(
            jobs.iter().map(CopierJob::linger).min(),
            Some(Duration::ZERO)
        );
    }
}
