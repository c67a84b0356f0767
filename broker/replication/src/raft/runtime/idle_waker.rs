//! Wakes an idle tokio runtime from another thread, such as the WAL's committer, with one thread instead of two.
//!
//! A tokio worker that is woken for a task wakes a second one, in case there are more. A worker that is woken by I/O does not.
//! So while all workers are parked, the wake-up goes through a pipe. Busy workers poll for I/O only now and then, so
//! otherwise the caller wakes its task directly.

use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::{Receiver, pipe};
use tokio::runtime::{Handle, RuntimeMetrics};

pub(super) struct IdleWaker {
    pipe: File,
    /// A byte is on its way.
    is_pending: AtomicBool,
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
        if self.is_pending.load(Ordering::SeqCst) {
            return true;
        }
        let is_parked = |worker| self.runtime.worker_park_unpark_count(worker) % 2 == 1;
        if !(0..self.runtime.num_workers()).all(is_parked) {
            return false;
        }
        self.is_pending.store(true, Ordering::SeqCst);
        let is_sent = (&self.pipe).write_all(&[1]).is_ok();
        if !is_sent {
            self.is_pending.store(false, Ordering::SeqCst);
        }
        is_sent
    }

    /// Calls `wake` for each wake-up, until the runtime shuts down.
    pub async fn relay(&self, mut receiver: Receiver, wake: impl Fn()) {
        // A read that does not fill the buffer tells tokio that the pipe is empty.
        while let Ok(1..) = receiver.read(&mut [0; 16]).await {
            self.is_pending.store(false, Ordering::SeqCst);
            wake();
        }
    }
}
