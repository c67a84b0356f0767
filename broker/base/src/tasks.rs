//! Supervises the broker's background tasks, so that a panic does not silently end one.
//!
//! A task that returns is finished, whatever its policy: most return when the broker stops and their channels close.

use crate::backoff::Backoff;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::error;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

type TaskFuture = BoxFuture<'static, ()>;
type TaskFactory = Box<dyn Fn() -> TaskFuture + Send>;

/// What follows a task's panic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PanicPolicy {
    Restart,
    StopBroker,
    RunOnce,
}

#[derive(Debug)]
pub struct SupervisedTask {
    pub name: &'static str,
    pub policy: PanicPolicy,
    restarts: AtomicU32,
    has_returned: AtomicBool,
    injected_panic: Notify,
}

impl SupervisedTask {
    pub fn restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    pub fn has_returned(&self) -> bool {
        self.has_returned.load(Ordering::Relaxed)
    }

    /// For tests: unwinds the task where it is waiting.
    pub fn inject_panic(&self) {
        self.injected_panic.notify_one();
    }

    async fn run(&self, future: TaskFuture) {
        // Inside the `select`, so that the task's state is dropped during the unwinding, as in a real panic.
        let injected = async {
            self.injected_panic.notified().await;
            resume_unwind(Box::new("injected"));
        };
        tokio::select! {
            biased;
            () = future => self.has_returned.store(true, Ordering::Relaxed),
            () = injected => {}
        }
    }
}

/// Restarts a loop whose owner, such as a peer's link, keeps the task's handle itself.
#[derive(Debug)]
pub struct PanicRestart {
    name: &'static str,
    backoff: Backoff,
}

impl PanicRestart {
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
        }
    }

    /// Runs the loop once. After a panic, waits for the backoff and returns true.
    pub async fn must_repeat(&mut self, run: impl Future<Output = ()>) -> bool {
        let started = Instant::now();
        if AssertUnwindSafe(run).catch_unwind().await.is_ok() {
            return false;
        }
        if started.elapsed() > BACKOFF_MAX {
            self.backoff.reset();
        }
        let backoff = self.backoff.advance();
        error!(
            task = self.name,
            ?backoff,
            "a background task panicked, and is restarted"
        );
        sleep(backoff).await;
        true
    }
}

/// Dropping it aborts its tasks.
#[derive(Debug, Default)]
pub struct TaskSupervisor {
    running: JoinSet<()>,
    tasks: Vec<Arc<SupervisedTask>>,
    failed: watch::Sender<Option<&'static str>>,
}

impl TaskSupervisor {
    /// After a panic, calls `run` again with another clone of `state`. Prefer this policy: a record or a command that causes
    /// a panic reaches every replica, and must not stop all their brokers.
    pub fn spawn<S, F>(
        &mut self,
        name: &'static str,
        state: &S,
        run: impl Fn(S) -> F + Send + 'static,
    ) where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        self.start_restarting(name, Box::new(move || Box::pin(run(state.clone()))));
    }

    /// For a task that the broker needs, and whose state only a new process can rebuild. A panic resolves [`Self::failed`].
    pub fn spawn_critical(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.start(name, PanicPolicy::StopBroker, Box::pin(task));
    }

    /// For a job that the broker can serve without. A panic is only reported.
    pub fn spawn_once(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.start(name, PanicPolicy::RunOnce, Box::pin(task));
    }

    pub fn tasks(&self) -> &[Arc<SupervisedTask>] {
        &self.tasks
    }

    /// Resolves to the name of the last critical task that has panicked.
    pub async fn failed(&self) -> &'static str {
        let mut failed = self.failed.subscribe();
        let name = failed.wait_for(Option::is_some).await;
        name.ok().and_then(|name| *name).unwrap_or_default()
    }

    /// Aborts all tasks, and waits until they are dropped.
    pub async fn shutdown(&mut self) {
        self.running.shutdown().await;
    }

    fn register(&mut self, name: &'static str, policy: PanicPolicy) -> Arc<SupervisedTask> {
        let task = Arc::new(SupervisedTask {
            name,
            policy,
            restarts: AtomicU32::new(0),
            has_returned: AtomicBool::new(false),
            injected_panic: Notify::new(),
        });
        self.tasks.push(task.clone());
        task
    }

    fn start(&mut self, name: &'static str, policy: PanicPolicy, future: TaskFuture) {
        let (task, failed) = (self.register(name, policy), self.failed.clone());
        self.running.spawn(async move {
            if AssertUnwindSafe(task.run(future))
                .catch_unwind()
                .await
                .is_err()
            {
                error!(
                    task = name,
                    "a background task panicked, and runs again only after a restart of the broker"
                );
                if policy == PanicPolicy::StopBroker {
                    failed.send_replace(Some(name));
                }
            }
        });
    }

    fn start_restarting(&mut self, name: &'static str, factory: TaskFactory) {
        let (task, mut future) = (self.register(name, PanicPolicy::Restart), factory());
        self.running.spawn(async move {
            let mut restart = PanicRestart::new(name);
            while restart.must_repeat(task.run(future)).await {
                future = std::panic::catch_unwind(AssertUnwindSafe(&factory))
                    .unwrap_or_else(|panic| Box::pin(async move { resume_unwind(panic) }));
                task.restarts.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}
