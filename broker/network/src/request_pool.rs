//! Runs requests whose cost grows with the cluster on a bounded number of threads, outside the broker's runtime.
//!
//! tokio has no priorities, and a busy worker polls its sockets and timers only after every 61 tasks. So on the runtime, a
//! heartbeat would wait for all requests that are ready, and for the whole of each.
//!
//! A request has a thread for one poll, its *turn*, and none while it waits for anything else. The threads are not those of
//! the runtime's blocking pool, which a hung disk can fill.

use futures_util::future::BoxFuture;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore, oneshot};

/// Only its blocking pool is used, which starts threads on demand and ends idle ones.
static THREADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.thread_name("logd-requests").build().ok()
});

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker panicked while it handled a request")]
pub struct RequestPanicked;

/// Limits how many requests have their turn at once.
#[derive(Debug)]
pub struct RequestPool(Arc<Semaphore>);

impl RequestPool {
    /// The pool has at least one thread.
    pub fn new(threads: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads.max(1))))
    }

    /// Adds a queue. The queues of a pool take turns, so a burst in one hardly delays the others.
    pub fn queue(&self) -> RequestQueue {
        RequestQueue {
            threads: self.0.clone(),
            head: Arc::default(),
        }
    }
}

/// Requests that begin in the order of their arrival. Clones share the queue.
#[derive(Debug, Clone)]
pub struct RequestQueue {
    threads: Arc<Semaphore>,
    /// Only its holder waits for a first turn. Later turns bypass it, so a request waits behind a burst only once.
    head: Arc<Mutex<()>>,
}

impl RequestQueue {
    /// Polls `work` on the pool, with the timers, sockets and tasks of the caller's runtime. Dropping the result cancels the
    /// work before its next turn. Until then the caller must keep polling it, because it may have been given a thread.
    ///
    /// # Errors
    /// If the work panics.
    pub async fn run<T: Send + 'static>(
        &self,
        mut work: BoxFuture<'static, T>,
    ) -> Result<T, RequestPanicked> {
        let wakeup = Arc::new(Wakeup::default());
        let head = self.head.lock().await;
        let mut thread = self.acquire_thread().await?;
        drop(head);
        loop {
            match poll_once(work, Waker::from(wakeup.clone()), thread).await? {
                ControlFlow::Break(output) => return Ok(output),
                ControlFlow::Continue(pending) => work = pending,
            }
            wakeup.0.notified().await;
            thread = self.acquire_thread().await?;
        }
    }

    async fn acquire_thread(&self) -> Result<OwnedSemaphorePermit, RequestPanicked> {
        // The semaphore is never closed.
        let permit = self.threads.clone().acquire_owned().await;
        permit.map_err(|_| RequestPanicked)
    }
}

/// Remembers a wake-up until it is awaited.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Returns the output, or the work if it is pending.
async fn poll_once<T: Send + 'static>(
    mut work: BoxFuture<'static, T>,
    waker: Waker,
    thread: OwnedSemaphorePermit,
) -> Result<ControlFlow<T, BoxFuture<'static, T>>, RequestPanicked> {
    // A runtime without sockets and worker threads cannot fail to start.
    let threads = THREADS.as_ref().ok_or(RequestPanicked)?;
    let (runtime, (sender, receiver)) = (Handle::current(), oneshot::channel());
    threads.spawn_blocking(move || {
        let _context = runtime.enter();
        // `block_on` never waits here. It gives the poll a task's budget, without which `consume_budget` would not yield.
        let turn = async { work.as_mut().poll(&mut Context::from_waker(&waker)) };
        let polled = runtime.block_on(turn);
        let step = match polled {
            Poll::Ready(output) => ControlFlow::Break(output),
            Poll::Pending => ControlFlow::Continue(work),
        };
        // Cancelled work is dropped here, where its destructors find the caller's runtime.
        drop(sender.send(step));
        drop(thread);
    });
    receiver.await.map_err(|_| RequestPanicked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::sync::mpsc;
    use std::time::Duration;

    type Log = Arc<parking_lot::Mutex<Vec<&'static str>>>;
    type Running = BoxFuture<'static, Result<(), RequestPanicked>>;

    /// Puts `work` into the queue.
    fn enqueue(queue: &RequestQueue, work: impl Future<Output = ()> + Send + 'static) -> Running {
        let queue = queue.clone();
        let mut running = async move { queue.run(work.boxed()).await }.boxed();
        match running.as_mut().now_or_never() {
            Some(result) => std::future::ready(result).boxed(),
            None => running,
        }
    }

    fn enqueue_logging(queue: &RequestQueue, log: &Log, name: &'static str) -> Running {
        let log = log.clone();
        enqueue(queue, async move { log.lock().push(name) })
    }

    /// Takes a free thread until the result is dropped. The request itself is cancelled at once.
    fn occupy(pool: &RequestPool) -> mpsc::Sender<()> {
        let (release, released) = mpsc::channel();
        let blocking = async move { while released.recv().is_ok() {} };
        drop(enqueue(&pool.queue(), blocking));
        release
    }

    #[tokio::test]
    async fn the_runtime_goes_on_while_all_threads_are_busy_and_a_cancelled_request_never_runs() {
        let (pool, log) = (RequestPool::new(2), Log::default());
        let (queue, busy) = (pool.queue(), [occupy(&pool), occupy(&pool)]);
        let cancelled = enqueue_logging(&queue, &log, "cancelled");
        let waiting = enqueue_logging(&queue, &log, "waiting");
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(log.lock().is_empty());
        drop((cancelled, busy));
        waiting.await.unwrap();
        assert_eq!(*log.lock(), ["waiting"]);
    }

    #[tokio::test]
    async fn a_burst_delays_neither_another_queue_nor_a_request_that_has_begun() {
        let (pool, log) = (RequestPool::new(1), Log::default());
        let (queue, (reply, replied)) = (pool.queue(), oneshot::channel());
        let own_log = log.clone();
        let mut begun = enqueue(&queue, async move {
            replied.await.unwrap();
            own_log.lock().push("begun");
        });
        // The only thread is free while that request waits for its reply.
        let busy = queue.acquire_thread().await.unwrap();
        let mut all = Vec::from_iter((0..20).map(|_| enqueue_logging(&queue, &log, "burst")));
        all.push(enqueue_logging(&pool.queue(), &log, "other"));
        reply.send(()).unwrap();
        assert!(begun.as_mut().now_or_never().is_none());
        all.push(begun);
        drop(busy);
        assert!(join_all(all).await.iter().all(Result::is_ok));
        assert_eq!(log.lock()[..4], ["burst", "other", "begun", "burst"]);
    }

    #[tokio::test]
    async fn a_turn_ends_when_its_budget_is_used_up() {
        let mut long = Box::pin(async {
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
        });
        let mut turns = 0_usize;
        let counting = std::future::poll_fn(move |cx| {
            turns += 1;
            long.as_mut().poll(cx).map(|()| turns)
        });
        let queue = RequestPool::new(1).queue();
        assert!(queue.run(counting.boxed()).await.unwrap() > 1);
    }

    #[tokio::test]
    async fn a_panic_frees_the_thread_and_work_can_use_the_callers_runtime() {
        let queue = RequestPool::new(1).queue();
        let panicking = enqueue(&queue, async { panic!("expected") });
        assert_eq!(panicking.await, Err(RequestPanicked));
        let work = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::spawn(async { 7 }).await.unwrap()
        };
        assert_eq!(queue.run(work.boxed()).await, Ok(7));
    }
}
