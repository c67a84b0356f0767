//! Runs the validation and recompression of large batches on the blocking pool, with bounded
//! concurrency. Clients control how many batches arrive, and each may be large when decompressed.
//!
//! Long jobs have their own permits, so a job of milliseconds never waits behind one of seconds. A
//! job only computes, and can check whether its result is still awaited.

use std::sync::Arc;
use tokio::sync::Semaphore;

/// How long a job is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// Some milliseconds.
    Short,
    /// Perhaps seconds.
    Long,
}

#[derive(Debug)]
pub struct Repacking {
    short: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker is shutting down and has not validated the batch")]
pub struct Stopped;

impl Repacking {
    /// Short jobs may use all processors, and long jobs half of them.
    pub fn new(processors: usize) -> Self {
        let turns = |count: usize| Arc::new(Semaphore::new(count.max(1)));
        Self {
            short: turns(processors),
            long: turns(processors / 2),
        }
    }

    /// Runs `work` on the blocking pool once a permit is free. Its argument tells it whether the
    /// result is still awaited.
    ///
    /// # Errors
    /// If the runtime ends first.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        turn: Turn,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let turns = match turn {
            Turn::Short => &self.short,
            Turn::Long => &self.long,
        };
        let turn = turns.clone().acquire_owned().await;
        let turn = turn.map_err(|_| Stopped)?;
        let waiting = Arc::new(());
        let waits = Arc::downgrade(&waiting);
        let work = move || {
            let _until_done = turn;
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

    const TURNS: usize = 2;
    const CALLERS: usize = 10;
    const PATIENCE: Duration = Duration::from_secs(20);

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
            let told = until.lock().recv_timeout(PATIENCE);
            self.now.fetch_sub(1, SeqCst);
            told.expect("it is told to end");
        }

        async fn are(&self, count: usize) {
            let reached = async {
                while self.now.load(SeqCst) != count {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let reached = tokio::time::timeout(PATIENCE, reached).await;
            reached.unwrap_or_else(|_| panic!("{self:?} instead of {count} now"));
        }
    }

    #[tokio::test]
    async fn no_more_batches_are_packed_at_once_than_there_are_turns() {
        let (repacking, workers) = (Repacking::new(TURNS), Arc::new(Workers::default()));
        let (end, until) = mpsc::channel();
        let until = Arc::new(parking_lot::Mutex::new(until));
        let work = |n: usize| {
            let (workers, until) = (workers.clone(), until.clone());
            repacking.work(Turn::Short, move |_| {
                workers.work(&until);
                n
            })
        };
        let given_up = tokio::time::timeout(Duration::from_millis(1), work(99)).await;
        assert!(given_up.is_err(), "it works until it is told to end");
        let all = join_all((0..CALLERS).map(work));
        let ending = async {
            // The first job was abandoned, but it keeps its permit.
            workers.are(TURNS).await;
            for _ in 0..=CALLERS {
                end.send(()).expect("somebody works");
            }
        };
        let (done, ()) = tokio::join!(all, ending);
        let expected: Vec<_> = (0..CALLERS).map(Ok).collect();
        assert_eq!(done, expected);
        assert_eq!(workers.most.load(SeqCst), TURNS);
    }

    #[tokio::test]
    async fn long_work_hears_that_nobody_waits_and_short_work_goes_by_meanwhile() {
        let repacking = Repacking::new(1);
        let (heard, hears) = tokio::sync::oneshot::channel();
        let (begun, begins) = tokio::sync::oneshot::channel();
        let long = repacking.work(Turn::Long, move |wanted| {
            begun.send(()).expect("somebody waits");
            while wanted() {
                std::thread::sleep(Duration::from_millis(1));
            }
            heard.send(()).expect("somebody waits");
        });
        let mut long = Box::pin(long);
        tokio::select! {
            _ = &mut long => panic!("it works for as long as it is wanted"),
            began = begins => began.expect("it begins"),
        }
        assert_eq!(repacking.work(Turn::Short, |_| 7).await, Ok(7));
        drop(long);
        let heard = tokio::time::timeout(PATIENCE, hears).await;
        heard.expect("it ends").expect("it was told");
    }
}
