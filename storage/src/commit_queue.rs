//! Operations that wait for a group commit, numbered in the order in which they become durable.

use crate::DoneCallback;
use crate::locks::{Condvar, Mutex};
use crate::log::inner::LogInner;
use crate::staged::StagedOperation;
use crate::wal::group::{HEADER_BYTES, Operation};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The error message for operations that were not written before the disk closed.
pub(crate) const CLOSED: &str = "the disk was closed";

/// One operation that waits for its group.
pub(crate) type Staged = StagedOperation<Arc<LogInner>>;

impl Staged {
    /// Whether it is an entry of a light log, with its payload.
    pub fn is_light_entry(&self) -> bool {
        matches!(self.operation, Operation::Entry { bypassed: None, .. }) && !self.log.is_heavy()
    }
}

struct Queue {
    staged: VecDeque<Staged>,
    next_op: u64,
    failure: Option<String>,
}

pub(crate) struct CommitQueue {
    queue: Mutex<Queue>,
    filled: Condvar,
}

impl CommitQueue {
    pub fn new(next_op: u64) -> Self {
        Self {
            queue: Mutex::new(Queue {
                staged: VecDeque::new(),
                next_op,
                failure: None,
            }),
            filled: Condvar::default(),
        }
    }

    /// Queues consecutive operations, and returns the number of the last one. If the disk has
    /// failed meanwhile, their callbacks get the error.
    pub fn push(&self, staged: impl IntoIterator<Item = Staged>) -> u64 {
        let mut queue = self.queue.lock();
        if let Some(reason) = queue.failure.clone() {
            let last = queue.next_op;
            drop(queue);
            staged.into_iter().for_each(|s| fail(s.done, &reason));
            return last;
        }
        let was_empty = queue.staged.is_empty();
        for one in staged {
            queue.staged.push_back(one);
            queue.next_op += 1;
        }
        let last = queue.next_op - 1;
        drop(queue);
        if was_empty {
            self.filled.notify_one();
        }
        last
    }

    /// The number of the last operation queued.
    pub fn last_op(&self) -> u64 {
        self.queue.lock().next_op - 1
    }

    pub fn has_light_entry(&self) -> bool {
        self.queue.lock().staged.iter().any(Staged::is_light_entry)
    }

    /// Takes as many operations as fit into one group, but at least one. Also returns the number of
    /// the first.
    pub fn take(&self, bytes_max: usize) -> (u64, Vec<Staged>) {
        let mut queue = self.queue.lock();
        let first_op = queue.next_op - queue.staged.len() as u64;
        let mut encoded_bytes = HEADER_BYTES;
        let mut count = 0;
        for (at, one) in queue.staged.iter().enumerate() {
            encoded_bytes += one.operation.encoded_bytes();
            if count > 0 && encoded_bytes > bytes_max {
                break;
            }
            if !one.shares_group_with_next {
                count = at + 1;
            }
        }
        (first_op, queue.staged.drain(..count).collect())
    }

    /// Sleeps until something is queued, `should_wake` returns true, or the timeout expires.
    pub fn wait(&self, timeout: Option<Duration>, should_wake: impl Fn() -> bool) {
        let is_idle = |queue: &mut Queue| queue.staged.is_empty() && !should_wake();
        let timeout = timeout.unwrap_or(Duration::MAX);
        drop(self.filled.wait_while(self.queue.lock(), timeout, is_idle));
    }

    pub fn wake(&self) {
        drop(self.queue.lock());
        self.filled.notify_all();
    }

    /// Fails all operations that wait, and all that are queued later.
    pub fn fail_all(&self, reason: &str) {
        let waiting = {
            let mut queue = self.queue.lock();
            queue.failure = Some(reason.to_owned());
            std::mem::take(&mut queue.staged)
        };
        waiting.into_iter().for_each(|s| fail(s.done, reason));
    }
}

pub(crate) fn fail(done: Option<DoneCallback>, reason: &str) {
    if let Some(done) = done {
        done(Err(io::Error::other(reason.to_owned())));
    }
}
