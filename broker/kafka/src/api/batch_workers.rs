//! Runs the validation and recompression of large batches on the blocking pool, with bounded
//! concurrency. Clients control how many batches arrive, and each may be large when decompressed.
//!
//! Long jobs have their own permits, so a job of milliseconds never waits behind one of seconds. A
//! job only computes, and can check whether its result is still awaited.

use std::sync::Arc;
use tokio::sync::Semaphore;

/// How long a job is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobClass {
    /// Some milliseconds.
    Short,
    /// Perhaps seconds.
    Long,
}

#[derive(Debug)]
pub struct BatchWorkers {
    short: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker is shutting down and has not validated the batch")]
pub struct Stopped;

impl BatchWorkers {
    /// Short jobs may use all processors, and long jobs half of them.
    pub fn new(processors: usize) -> Self {
        let permits = |count: usize| Arc::new(Semaphore::new(count.max(1)));
        Self {
            short: permits(processors),
            long: permits(processors / 2),
        }
    }

    /// Runs `work` on the blocking pool once a permit is free. Its argument tells it whether the
    /// result is still awaited.
    ///
    /// # Errors
    /// If the runtime ends first.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        class: JobClass,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let permits = match class {
            JobClass::Short => &self.short,
            JobClass::Long => &self.long,
        };
        let permit = permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Stopped)?;
        let waiting = Arc::new(());
        let waits = Arc::downgrade(&waiting);
        let work = move || {
            let _until_done = permit;
            work(&|| waits.strong_count() > 0)
        };
        let done = tokio::task::spawn_blocking(work).await;
        drop(waiting);
        done.map_err(|_| Stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::sync::mpsc;
    use std::time::Duration;

    const PERMITS: usize = 2;
    const CALLERS: usize = 10;
    const TIMEOUT: Duration = Duration::from_secs(20);

    /// The number of running jobs, and its peak.
    #[derive(Debug, Default)]
    struct Workers {
        now: AtomicUsize,
        most: AtomicUsize,
    }

    impl Workers {
        fn work(&self, until: &parking_lot::Mutex<mpsc::Receiver<()>>) {
            let now = self.now.fetch_add(1, SeqCst) + 1;
            self.most.fetch_max(now, SeqCst);
            let released = until.lock().recv_timeout(TIMEOUT);
            self.now.fetch_sub(1, SeqCst);
            released.expect("it is told to end");
        }

        async fn wait_for_count(&self, count: usize) {
            let reached = async {
                while self.now.load(SeqCst) != count {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let reached = tokio::time::timeout(TIMEOUT, reached).await;
            reached.unwrap_or_else(|_| panic!("{self:?} instead of {count} now"));
        }
    }

    #[tokio::test]
    async fn concurrent_jobs_are_limited_by_the_permits() {
        let (pool, workers) = (BatchWorkers::new(PERMITS), Arc::new(Workers::default()));
        let (end, until) = mpsc::channel();
        let until = Arc::new(parking_lot::Mutex::new(until));
        let work = |n: usize| {
            let (workers, until) = (workers.clone(), until.clone());
            pool.run(JobClass::Short, move |_| {
                workers.work(&until);
                n
            })
        };
        let given_up = tokio::time::timeout(Duration::from_millis(1), work(99)).await;
        assert!(given_up.is_err(), "it works until it is told to end");
        let all = join_all((0..CALLERS).map(work));
        let ending = async {
            // The first job was abandoned, but it keeps its permit.
            workers.wait_for_count(PERMITS).await;
            for _ in 0..=CALLERS {
                end.send(()).expect("somebody works");
            }
        };
        let (done, ()) = tokio::join!(all, ending);
        let expected: Vec<_> = (0..CALLERS).map(Ok).collect();
        assert_eq!(done, expected);
        assert_eq!(workers.most.load(SeqCst), PERMITS);
    }

    #[tokio::test]
    async fn a_long_job_notices_cancellation_and_does_not_block_short_jobs() {
        let pool = BatchWorkers::new(1);
        let (cancelled, cancellation) = tokio::sync::oneshot::channel();
        let (begun, begins) = tokio::sync::oneshot::channel();
        let long = pool.run(JobClass::Long, move |is_awaited| {
            begun.send(()).expect("somebody waits");
            while is_awaited() {
                std::thread::sleep(Duration::from_millis(1));
            }
            cancelled.send(()).expect("somebody waits");
        });
        let mut long = Box::pin(long);
        tokio::select! {
            _ = &mut long => panic!("it works for as long as it is wanted"),
            began = begins => began.expect("it begins"),
        }
        assert_eq!(pool.run(JobClass::Short, |_| 7).await, Ok(7));
        drop(long);
        let cancelled = tokio::time::timeout(TIMEOUT, cancellation).await;
        cancelled.expect("it ends").expect("it was told");
    }
}
