//! The working time of the broker's serial parts. The `metrics` crate counts only whole numbers, so it is rendered here.

use super::table::WORKER_BUSY_SECONDS;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Worker {
    Committer,
    Copier,
    Maintenance,
    Compaction,
    Raft,
}

const LABELS: [&str; 5] = ["committer", "copier", "maintenance", "compaction", "raft"];

static NANOSECONDS: [AtomicU64; LABELS.len()] = [const { AtomicU64::new(0) }; LABELS.len()];

/// The long jobs that are running, and up to when their time is counted.
static JOBS: Mutex<Vec<(Worker, Instant)>> = Mutex::new(Vec::new());

pub fn add_busy_time(worker: Worker, time: Duration) {
    NANOSECONDS[worker as usize].fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
}

/// For a worker that keeps its own total.
pub fn set_busy_time(worker: Worker, total: Duration) {
    NANOSECONDS[worker as usize].fetch_max(total.as_nanos() as u64, Ordering::Relaxed);
}

/// Counts a worker as busy until it is dropped. It is for jobs that outlast a scrape.
#[derive(Debug)]
pub struct BusyGuard(Worker);

impl BusyGuard {
    pub fn new(worker: Worker) -> Self {
        JOBS.lock().push((worker, Instant::now()));
        Self(worker)
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut jobs = JOBS.lock();
        count_running(&mut jobs);
        if let Some(at) = jobs.iter().position(|(worker, _)| *worker == self.0) {
            jobs.swap_remove(at);
        }
    }
}

fn count_running(jobs: &mut [(Worker, Instant)]) {
    let now = Instant::now();
    for (worker, since) in jobs {
        add_busy_time(*worker, now - std::mem::replace(since, now));
    }
}

pub(super) fn render(page: &mut String) {
    count_running(&mut JOBS.lock());
    let (name, help) = (WORKER_BUSY_SECONDS.name, WORKER_BUSY_SECONDS.help);
    page.push_str(&format!("# HELP {name} {help}\n# TYPE {name} counter\n"));
    for (label, nanoseconds) in LABELS.iter().zip(&NANOSECONDS) {
        let seconds = nanoseconds.load(Ordering::Relaxed) as f64 / 1e9;
        page.push_str(&format!("{name}{{worker=\"{label}\"}} {seconds}\n"));
    }
    page.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_job_is_counted_while_it_runs_and_not_afterwards() {
        let scrape = || {
            std::thread::sleep(Duration::from_millis(1));
            render(&mut String::new());
            NANOSECONDS[Worker::Compaction as usize].load(Ordering::Relaxed)
        };
        let job = BusyGuard::new(Worker::Compaction);
        assert!(scrape() < scrape());
        drop(job);
        assert_eq!(scrape(), scrape());
    }
}
