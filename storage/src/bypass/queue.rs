//! The logs that have a backlog. Each waits for the committer's decision, is ready for a writer, or is being written.

use crate::locks::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) struct BypassQueue<L> {
    lists: Mutex<BypassLists<L>>,
    can_start: Condvar,
    /// Set until the committer has seen a newly waiting log.
    pub has_new_waiter: AtomicBool,
}

struct BypassLists<L> {
    waiting: Vec<Arc<L>>,
    /// Logs take turns, one extent each.
    ready: VecDeque<Arc<L>>,
    /// Oldest first, each with the number of the next operation when its write began.
    writing: Vec<(Arc<L>, u64)>,
    is_closed: bool,
}

impl<L> BypassQueue<L> {
    pub fn new() -> Self {
        Self {
            lists: Mutex::new(BypassLists {
                waiting: Vec::new(),
                ready: VecDeque::new(),
                writing: Vec::new(),
                is_closed: false,
            }),
            can_start: Condvar::default(),
            has_new_waiter: AtomicBool::new(false),
        }
    }

    /// The number of extents that are being written or wait for a writer.
    pub fn active_extents(&self) -> usize {
        let lists = self.lists.lock();
        lists.ready.len() + lists.writing.len()
    }

    /// Whether a log waits for the committer or for a writer.
    pub fn has_unstarted(&self) -> bool {
        let lists = self.lists.lock();
        !lists.waiting.is_empty() || !lists.ready.is_empty()
    }

    /// A number that stays the same until the oldest extent in flight is written.
    pub fn oldest_write(&self) -> Option<u64> {
        self.lists.lock().writing.first().map(|(_, op)| *op)
    }

    /// Lists a log as ready or waiting, which ends its write if it had one. False if the queue is closed.
    pub(super) fn push(&self, log: &Arc<L>, is_ready: bool) -> bool {
        let mut lists = self.lists.lock();
        lists.writing.retain(|(other, _)| !Arc::ptr_eq(other, log));
        if lists.is_closed {
            return false;
        }
        if is_ready {
            lists.ready.push_back(log.clone());
            drop(lists);
            self.can_start.notify_one();
        } else {
            lists.waiting.push(log.clone());
        }
        true
    }

    /// Hands the waiting logs to the committer.
    pub(super) fn take_waiting(&self) -> Vec<Arc<L>> {
        self.has_new_waiter.store(false, Ordering::Release);
        std::mem::take(&mut self.lists.lock().waiting)
    }

    /// Hands the next ready log to a writer.
    pub(super) fn take_ready(&self, next_op: u64) -> Option<Arc<L>> {
        let mut lists = self.lists.lock();
        let log = lists.ready.pop_front()?;
        lists.writing.push((log.clone(), next_op));
        Some(log)
    }

    /// Sleeps until an extent can start. False if the queue is closed.
    pub(super) fn wait_ready(&self) -> bool {
        let is_idle = |lists: &mut BypassLists<L>| lists.ready.is_empty() && !lists.is_closed;
        let lists = self
            .can_start
            .wait_while(self.lists.lock(), Duration::MAX, is_idle);
        !lists.is_closed
    }

    /// Ends the writers, and returns all listed logs.
    pub fn close(&self) -> Vec<Arc<L>> {
        let mut lists = self.lists.lock();
        lists.is_closed = true;
        self.can_start.notify_all();
        let mut logs = std::mem::take(&mut lists.waiting);
        logs.extend(lists.ready.drain(..));
        logs.extend(lists.writing.iter().map(|(log, _)| log.clone()));
        logs
    }
}
