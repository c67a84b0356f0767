//! Runs the openraft tasks of all partitions on a few tokio tasks.
//!
//! One append passes through up to five tasks of its group. A task that another one wakes runs next, on the same
//! thread, while the group's state is still cached. Tasks woken from outside wait in one FIFO queue.
//!
//! The workers yield to tokio after a few groups. So sockets and heartbeats never wait behind thousands of groups, and
//! a busy broker accepts more requests before a group's next turn, which then handles them as one batch.
//!
//! The queues are bounded by the number of tasks, because a task is queued at most once.

use super::idle_waker::IdleWaker;
use crate::metrics;
use async_task::{Runnable, Task};
use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Tasks that a worker takes from the shared queue before it yields: a few hundred microseconds of work.
const TASKS_PER_TURN: usize = 64;

/// Tasks that may run ahead of the shared queue because they woke each other.
const CHAIN_MAX: usize = 16;

/// The scheduler is busy if its tasks took one part in `BUSY_DIVISOR` of the workers' time during the last `LOAD_WINDOW`.
/// They take about a quarter when small batches saturate a broker.
const BUSY_DIVISOR: u32 = 16;
const LOAD_WINDOW: Duration = Duration::from_millis(50);

/// Resolves to a task's output, or fails if the task panicked or its runtime has shut down. Dropping it detaches the task.
pub type JoinHandle<T> = oneshot::Receiver<T>;

/// Dropping it, or the tokio runtime of its first use, cancels its tasks.
#[derive(Default)]
pub struct Scheduler {
    shared: Arc<Shared>,
    workers: OnceLock<JoinSet<()>>,
}

#[derive(Default)]
struct Shared {
    ready: Mutex<ReadyQueue>,
    live: Mutex<LiveTasks>,
    load: Mutex<LoadWindow>,
    /// Whether a full turn was queued during this window. With fewer active groups, collecting only delays their batches.
    had_backlog: AtomicBool,
    is_busy: AtomicBool,
    idle_waker: OnceLock<IdleWaker>,
}

#[derive(Default)]
struct LoadWindow {
    since: Option<Instant>,
    worked: Duration,
}

impl LoadWindow {
    /// If the turn ends the window, returns whether that was busy.
    fn add_turn(&mut self, started: Instant, ended: Instant, workers: u32) -> Option<bool> {
        self.worked += ended - started;
        let length = ended - *self.since.get_or_insert(started);
        (length >= LOAD_WINDOW).then(|| {
            self.since = Some(ended);
            std::mem::take(&mut self.worked) * BUSY_DIVISOR >= length * workers
        })
    }
}

#[derive(Default)]
struct ReadyQueue {
    tasks: VecDeque<Runnable>,
    awake_workers: usize,
    idle_workers: Vec<Arc<Notify>>,
}

/// A waiting task owns the channel that owns its waker, so it must be cancelled to be freed.
#[derive(Default)]
struct LiveTasks {
    by_id: BTreeMap<u64, Task<()>>,
    next_id: u64,
    closed: bool,
}

/// The scheduler that this thread has entered, and the tasks that were woken since.
struct Entered {
    shared: Arc<Shared>,
    woken: VecDeque<Runnable>,
}

thread_local! {
    static ENTERED: RefCell<Option<Entered>> = const { RefCell::new(None) };
}

impl Scheduler {
    /// Tasks that `start` spawns run on this scheduler, and so do the tasks that they spawn.
    pub fn enter(&self, start: impl FnOnce()) {
        self.workers.get_or_init(|| {
            let count = tokio::runtime::Handle::current().metrics().num_workers();
            self.shared.ready.lock().awake_workers = count;
            let pool = Arc::new(WorkerPool(self.shared.clone()));
            let workers = (0..count).map(|_| pool.clone().work(count as u32));
            let mut tasks: JoinSet<()> = workers.collect();
            if let Some((waker, receiver)) = IdleWaker::new() {
                let shared = self.shared.clone();
                tasks.spawn(async move {
                    let waker = shared.idle_waker.get_or_init(|| waker);
                    let wake = || Shared::wake_worker(shared.ready.lock());
                    waker.relay(receiver, wake).await;
                });
            }
            tasks
        });
        let _entered = self.shared.enter();
        start();
    }

    /// Spawns a detached task.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.enter(|| drop(spawn(task)));
    }

    /// Whether saving Raft rounds is worth some latency.
    pub fn is_busy(&self) -> bool {
        // Simulated work takes no time, so the seed decides. Its parity changes with every draw.
        match super::SEED.get() {
            Some(seed) => seed.is_multiple_of(2),
            None => self.shared.is_busy.load(Ordering::Relaxed),
        }
    }
}

/// Spawns a task on the scheduler that this thread has entered, or else on tokio.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let (sender, handle) = oneshot::channel();
    // Combinators, because an async block would hold the future twice.
    let task = AssertUnwindSafe(future).catch_unwind().map(|result| {
        if let Ok(output) = result {
            drop(sender.send(output));
        }
    });
    match ENTERED.with_borrow(|entered| entered.as_ref().map(|e| e.shared.clone())) {
        Some(shared) => shared.spawn(task),
        None => drop(tokio::spawn(task)),
    }
    handle
}

impl Shared {
    fn enter(self: &Arc<Self>) -> EnterGuard {
        let entered = Entered {
            shared: self.clone(),
            woken: VecDeque::new(),
        };
        EnterGuard(ENTERED.replace(Some(entered)))
    }

    fn spawn(self: &Arc<Self>, future: impl Future<Output = ()> + Send + 'static) {
        let mut live = self.live.lock();
        if live.closed {
            return;
        }
        let id = live.next_id;
        live.next_id += 1;
        let (owner, scheduler) = (self.clone(), self.clone());
        let future = future.map(move |()| drop(owner.live.lock().by_id.remove(&id)));
        let (runnable, task) = async_task::spawn(future, move |task| scheduler.schedule(task));
        live.by_id.insert(id, task);
        runnable.schedule();
    }

    fn schedule(self: &Arc<Self>, task: Runnable) {
        ENTERED.with_borrow_mut(|entered| match entered {
            Some(entered) if Arc::ptr_eq(&entered.shared, self) => entered.woken.push_back(task),
            _ => self.enqueue(task),
        });
    }

    fn enqueue(&self, task: Runnable) {
        let mut ready = self.ready.lock();
        ready.tasks.push_back(task);
        if ready.awake_workers == 0 {
            drop(ready);
            if self.idle_waker.get().is_some_and(IdleWaker::wake_if_idle) {
                return;
            }
            ready = self.ready.lock();
        }
        Self::wake_worker(ready);
    }

    /// Wakes another worker only if those that are awake have a full turn each.
    fn wake_worker(mut ready: MutexGuard<'_, ReadyQueue>) {
        if ready.tasks.len() > ready.awake_workers * TASKS_PER_TURN
            && let Some(worker) = ready.idle_workers.pop()
        {
            ready.awake_workers += 1;
            drop(ready);
            worker.notify_one();
        }
    }

    fn end_load_window(&self, was_busy: bool) {
        let had_backlog = self.had_backlog.swap(false, Ordering::Relaxed);
        self.is_busy
            .store(was_busy && had_backlog, Ordering::Relaxed);
    }

    fn next_turn(&self, turn: &mut Vec<Runnable>) {
        let mut ready = self.ready.lock();
        let count = ready.tasks.len().min(TASKS_PER_TURN);
        if count == TASKS_PER_TURN {
            self.had_backlog.store(true, Ordering::Relaxed);
        }
        turn.extend(ready.tasks.drain(..count));
    }

    /// Counts the worker as idle, unless tasks are queued.
    fn try_idle(&self, worker: &Arc<Notify>) -> bool {
        let mut ready = self.ready.lock();
        if ready.tasks.is_empty() {
            ready.awake_workers -= 1;
            ready.idle_workers.push(worker.clone());
        }
        ready.tasks.is_empty()
    }

    fn run_turn(self: &Arc<Self>, buffers: &mut TurnBuffers) {
        let _entered = self.enter();
        swap_woken(&mut buffers.woken);
        self.next_turn(&mut buffers.tasks);
        for task in buffers.tasks.drain(..) {
            task.run();
            for (nth, task) in std::iter::from_fn(next_woken).enumerate() {
                if nth < CHAIN_MAX {
                    task.run();
                } else {
                    self.enqueue(task);
                }
            }
        }
        swap_woken(&mut buffers.woken);
    }
}

/// Empty between a worker's turns; kept for their capacity.
#[derive(Default)]
struct TurnBuffers {
    tasks: Vec<Runnable>,
    woken: VecDeque<Runnable>,
}

fn swap_woken(other: &mut VecDeque<Runnable>) {
    ENTERED.with_borrow_mut(|entered| {
        if let Some(entered) = entered {
            std::mem::swap(&mut entered.woken, other);
        }
    });
}

fn next_woken() -> Option<Runnable> {
    ENTERED.with_borrow_mut(|entered| entered.as_mut()?.woken.pop_front())
}

/// Restores the thread's previous scheduler.
struct EnterGuard(Option<Entered>);

impl Drop for EnterGuard {
    fn drop(&mut self) {
        if let Some(Entered { shared, woken }) = ENTERED.replace(self.0.take()) {
            woken.into_iter().for_each(|task| shared.enqueue(task));
        }
    }
}

/// Shared by the workers, and dropped with the last of them.
struct WorkerPool(Arc<Shared>);

impl WorkerPool {
    async fn work(self: Arc<Self>, workers: u32) {
        let wake = Arc::new(Notify::new());
        let mut buffers = TurnBuffers::default();
        loop {
            let started = Instant::now();
            // tokio's budget is meant for one task; a turn has a limit of its own.
            let turn = async {
                match self.0.idle_waker.get() {
                    Some(waker) => waker.run_sparing_workers(|| self.0.run_turn(&mut buffers)),
                    None => self.0.run_turn(&mut buffers),
                }
            };
            tokio::task::coop::unconstrained(turn).await;
            let ended = Instant::now();
            metrics::add_busy_time(metrics::Worker::Raft, ended - started);
            if let Some(is_busy) = self.0.load.lock().add_turn(started, ended, workers) {
                self.0.end_load_window(is_busy);
            }
            if self.0.try_idle(&wake) {
                wake.notified().await;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        let closed = LiveTasks {
            closed: true,
            ..LiveTasks::default()
        };
        // A cancelled task is queued once more, and its future is dropped with the queue.
        let live = std::mem::replace(&mut *self.0.live.lock(), closed);
        drop(live);
        let cancelled = std::mem::take(&mut self.0.ready.lock().tasks);
        drop(cancelled);
    }
}

#[cfg(test)]
#[path = "scheduler_tests.rs"]
mod tests;
