//! How the disk's threads wake each other.

use crate::locks::{Condvar, Mutex};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Wakes one thread. A notification before the wait is not lost.
#[derive(Default)]
pub(crate) struct WakeSignal {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl WakeSignal {
    pub fn notify(&self) {
        *self.is_set.lock() = true;
        self.changed.notify_one();
    }

    pub fn wait(&self, timeout: Duration) {
        let is_set = self.is_set.lock();
        *self.changed.wait_while(is_set, timeout, |is_set| !*is_set) = false;
    }
}

/// Wakes all threads that wait for a condition of their own. Takes no lock while there are none.
#[derive(Default)]
pub(crate) struct ProgressSignal {
    waiters: AtomicUsize,
    lock: Mutex<()>,
    changed: Condvar,
}

impl ProgressSignal {
    pub fn notify(&self) {
        if self.waiters.load(Ordering::SeqCst) > 0 {
            drop(self.lock.lock());
            self.changed.notify_all();
        }
    }

    pub fn wait_unless(&self, is_met: impl Fn() -> bool, timeout: Duration) {
        self.waiters.fetch_add(1, Ordering::SeqCst);
        let guard = self.lock.lock();
        if !is_met() {
            drop(self.changed.wait(guard, timeout));
        }
        self.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}
