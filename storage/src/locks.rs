//! The standard library's mutex and condition variable without poisoning, for the locks on an append's path.
//!
//! `parking_lot` calls `sched_yield` up to seven times before it sleeps. On a busy machine each call can cost a time
//! slice, which delayed group commits by tens of milliseconds. These sleep on a futex, and run when the lock is released.
//! They are not fair, so they do not suit a lock that one thread holds nearly all the time.

pub(crate) use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes no system call without waiters. A notifier must have held the mutex since the condition changed.
#[derive(Default)]
pub(crate) struct Condvar {
    inner: std::sync::Condvar,
    waiters: AtomicUsize,
}

impl Condvar {
    pub fn notify_one(&self) {
        if self.waiters.load(Ordering::Relaxed) > 0 {
            self.inner.notify_one();
        }
    }

    pub fn notify_all(&self) {
        if self.waiters.load(Ordering::Relaxed) > 0 {
            self.inner.notify_all();
        }
    }

    /// Can return early without a notification.
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        let mut is_first = true;
        self.wait_while(guard, timeout, |_| std::mem::take(&mut is_first))
    }

    /// [`Duration::MAX`] waits without a timeout.
    pub fn wait_while<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
        condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let result = self.inner.wait_timeout_while(guard, timeout, condition);
        self.waiters.fetch_sub(1, Ordering::Relaxed);
        result.unwrap_or_else(PoisonError::into_inner).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_threads_that_take_turns_lose_no_notification() {
        let (turn, changed) = (&Mutex::new(0), &Condvar::default());
        std::thread::scope(|scope| {
            for parity in [0, 1] {
                scope.spawn(move || {
                    for _ in 0..500 {
                        *changed.wait_while(turn.lock(), Duration::MAX, |n| *n % 2 != parity) += 1;
                        changed.notify_one();
                    }
                });
            }
        });
        assert_eq!(*turn.lock(), 1_000);
    }
}
