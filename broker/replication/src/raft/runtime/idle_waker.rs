//! Wakes an idle tokio runtime from another thread, such as the WAL's committer, with one thread instead of two.
//!
//! A tokio worker that is woken for a task wakes a second one, in case there are more. A worker that is woken by I/O does not.
//! So while all workers are parked, the wake-up goes through a pipe. Busy workers poll for I/O only now and then, so
//! otherwise the caller wakes its task directly.
//!
//! A worker that wakes two tasks also wakes a second worker. So the only worker that is awake passes the second task through
//! the pipe, and runs it itself after the first.

use logd_base::wakeups::hold_pair;
use parking_lot::Mutex;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::{Receiver, pipe};
use tokio::runtime::{Handle, RuntimeMetrics};

pub(super) struct IdleWaker {
    pipe: File,
    /// A byte is on its way.
    is_pending: AtomicBool,
    /// The task that the next byte wakes.
    postponed: Mutex<Option<Waker>>,
    runtime: RuntimeMetrics,
}

impl IdleWaker {
    /// `None` if the current runtime has one worker, or no descriptor is left.
    pub fn new() -> Option<(Self, Receiver)> {
        let runtime = Some(Handle::current().metrics()).filter(|m| m.num_workers() > 1)?;
        let (sender, receiver) = pipe().ok()?;
        let waker = Self {
            pipe: sender.into_nonblocking_fd().ok()?.into(),
            is_pending: AtomicBool::new(false),
            postponed: Mutex::default(),
            runtime,
        };
        Some((waker, receiver))
    }

    /// True if [`Self::relay`] will call its function after this call. Otherwise the caller must wake its task.
    pub fn wake_if_idle(&self) -> bool {
        // A worker counts as parked while it runs the wakers of sockets and timers.
        if Handle::try_current().is_ok() {
            return false;
        }
        self.is_pending.load(Ordering::SeqCst) || self.awake_workers() == 0 && self.send_byte()
    }

    /// Runs `work` on a worker. If that wakes two connections while the other workers are parked, they stay parked.
    pub fn run_sparing_workers(&self, work: impl FnOnce()) {
        if self.awake_workers() > 1 {
            return work();
        }
        let mut held = hold_pair(work);
        if held.second.is_none() {
            return;
        }
        // Wakers run without the lock. The earlier task has waited long enough.
        let earlier = std::mem::replace(&mut *self.postponed.lock(), held.second.take());
        earlier.into_iter().for_each(Waker::wake);
        if !self.is_pending.load(Ordering::SeqCst) && !self.send_byte() {
            self.wake_postponed();
        }
    }

    /// Counts up to two.
    fn awake_workers(&self) -> usize {
        let is_awake = |worker: &usize| {
            let parks_and_unparks = self.runtime.worker_park_unpark_count(*worker);
            parks_and_unparks.is_multiple_of(2)
        };
        let workers = 0..self.runtime.num_workers();
        workers.filter(is_awake).take(2).count()
    }

    fn send_byte(&self) -> bool {
        self.is_pending.store(true, Ordering::SeqCst);
        let is_sent = (&self.pipe).write_all(&[1]).is_ok();
        if !is_sent {
            self.is_pending.store(false, Ordering::SeqCst);
        }
        is_sent
    }

    fn wake_postponed(&self) {
        let task = self.postponed.lock().take();
        task.into_iter().for_each(Waker::wake);
    }

    /// Calls `wake` for each wake-up, until the runtime shuts down.
    pub async fn relay(&self, receiver: Receiver, wake: impl Fn()) {
        /// The runtime can outlive the scheduler, and nothing else wakes a postponed task.
        struct Flush<'a>(&'a IdleWaker);
        impl Drop for Flush<'_> {
            fn drop(&mut self) {
                self.0.is_pending.store(false, Ordering::SeqCst);
                self.0.wake_postponed();
            }
        }
        let _flush = Flush(self);
        // Declared later, so that the pipe is closed before the flush.
        let mut receiver = receiver;
        // A read that does not fill the buffer tells tokio that the pipe is empty.
        while let Ok(1..) = receiver.read(&mut [0; 16]).await {
            self.is_pending.store(false, Ordering::SeqCst);
            self.wake_postponed();
            wake();
        }
    }
}
