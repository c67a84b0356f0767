//! The WAL bypass: large appends are written to their segments by a pool of threads, beside the group commit.
//!
//! Such an append waits in its log's [`Backlog`] instead of the commit queue, so other logs' groups overtake it. It enters
//! the queue, and gets its operation numbers, once its payload is durable in the segment or must go through the WAL after all.
//!
//! - An entry is marked as placed only after its payload is durable, so a payload that does not match its entry is corruption.
//! - An extent is written only while all earlier operations of its log are durable. The WAL then has the partial block that
//!   the write shares with its predecessor and may tear.
//! - Any other operation first moves the backlog into the queue, which keeps the log's order. If it removes files, its
//!   group waits for the extent in flight, which could otherwise recreate them.
//!
//! Lock order: a log's `extent_write`, its state, then this module's lists or the commit queue.

mod backlog;
mod extent;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use backlog::{Backlog, LastOperation};
pub(crate) use window::{WRITERS_MAX, WalWrite, WindowController, WriteWindow};

use crate::commit_queue::Staged;
use crate::engine::Engine;
use crate::log::inner::LogInner;
use crate::log::state::State;
use backlog::Route;
use extent::Extent;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The logs that have a backlog. Each is in one of the lists, or with the committer while it dispatches.
#[derive(Default)]
pub(crate) struct BypassQueue {
    lists: Mutex<BypassLists>,
    has_ready: Condvar,
    /// A log was added to `waiting` since the committer last looked.
    has_news: AtomicBool,
}

#[derive(Default)]
struct BypassLists {
    /// For the committer's decision.
    waiting: Vec<Arc<LogInner>>,
    /// For a writer. Logs take turns, one extent each.
    ready: VecDeque<Arc<LogInner>>,
    /// With a writer, oldest first, beside the number of the next operation when the write began.
    writing: Vec<(Arc<LogInner>, u64)>,
    window: WriteWindow,
    is_closed: bool,
}

impl BypassLists {
    fn can_start(&self) -> bool {
        !self.ready.is_empty() && self.writing.len() < self.window.extents()
    }
}

impl BypassQueue {
    pub fn has_news(&self) -> bool {
        self.has_news.load(Ordering::Acquire)
    }

    /// The number of extents that are being written or wait for a writer.
    pub fn active_extents(&self) -> usize {
        let lists = self.lists.lock();
        lists.ready.len() + lists.writing.len()
    }

    /// A number that stays the same until the oldest extent in flight is written.
    pub fn oldest_write(&self) -> Option<u64> {
        self.lists.lock().writing.first().map(|(_, op)| *op)
    }

    /// Adds a log with a backlog to a list. On a disk that has failed or closed, its entries go to the commit queue, which fails them.
    fn list(&self, log: &Arc<LogInner>, state: &mut State, is_ready: bool) {
        let mut lists = self.lists.lock();
        if lists.is_closed {
            drop(lists);
            return release_all(log, state);
        }
        if is_ready {
            lists.ready.push_back(log.clone());
            if lists.can_start() {
                self.has_ready.notify_one();
            }
        } else {
            lists.waiting.push(log.clone());
        }
    }

    /// Fails all backlogs and ends the writers. The commit queue must refuse operations already.
    pub fn close(&self) {
        let mut lists = self.lists.lock();
        lists.is_closed = true;
        let mut logs = std::mem::take(&mut lists.waiting);
        logs.extend(lists.ready.drain(..));
        logs.extend(lists.writing.iter().map(|(log, _)| log.clone()));
        drop(lists);
        self.has_ready.notify_all();
        for log in logs {
            release_all(&log, &mut log.state.lock());
        }
    }
}

/// Queues an append of `bytes` of payload: for the next group, or in the backlog if it may become part of an extent.
pub(crate) fn enqueue(log: &Arc<LogInner>, state: &mut State, staged: Vec<Staged>, bytes: u64) {
    let engine = &log.engine;
    let is_idle = is_durable(engine, state);
    let is_large = state.backlog.count_bytes(bytes, is_idle) >= engine.options.placed_bytes_min;
    if state.backlog.is_empty() && !(is_large && engine.places()) {
        return state.number(engine.queue.push(staged));
    }
    state.unsaved = true;
    state.backlog.extend(staged);
    if !std::mem::replace(&mut state.backlog.is_listed, true) {
        engine.bypass.list(log, state, false);
        engine.bypass.has_news.store(true, Ordering::Release);
        engine.queue.wake();
    }
}

/// Moves the whole backlog into the commit queue, with its payloads.
pub(crate) fn release_all(log: &LogInner, state: &mut State) {
    release(log, state, state.backlog.len());
}

fn release(log: &LogInner, state: &mut State, count: usize) {
    if let Some(op) = state.backlog.release(count, &log.engine.queue) {
        state.last_op = op;
    }
}

fn is_durable(engine: &Engine, state: &State) -> bool {
    state.last_op <= engine.durable_op.load(Ordering::Acquire)
}

/// Decides for each waiting log whether its next entries go through the WAL or to a writer. Only the committer calls it,
/// before each group.
pub(crate) fn dispatch(engine: &Engine, may_bypass: bool, window: WriteWindow) {
    engine.bypass.has_news.store(false, Ordering::Release);
    let mut lists = engine.bypass.lists.lock();
    lists.window = window;
    if lists.can_start() {
        engine.bypass.has_ready.notify_one();
    }
    let waiting = std::mem::take(&mut lists.waiting);
    drop(lists);
    for log in waiting {
        let mut state = log.state.lock();
        loop {
            match state.backlog.route(&engine.options, window) {
                None => break state.backlog.is_listed = false,
                Some(Route::Extent(_)) if may_bypass => {
                    let is_ready = is_durable(engine, &state);
                    break engine.bypass.list(&log, &mut state, is_ready);
                }
                // This makes the disk busy, so the rest is decided after the group.
                Some(Route::Extent(count)) => {
                    release(&log, &mut state, count);
                    break engine.bypass.list(&log, &mut state, false);
                }
                Some(Route::Wal(count)) => release(&log, &mut state, count),
            }
        }
    }
}

/// Writes the next extent that is ready. False if there is none, or the window is full.
pub(crate) fn write_next(engine: &Engine) -> bool {
    let Some(log) = take_ready(engine) else {
        return false;
    };
    let writing = log.extent_write.lock();
    let written = begin_write(&log).map(|extent| (extent.write(&log), extent));
    drop(writing);
    end_write(&log, written);
    true
}

fn take_ready(engine: &Engine) -> Option<Arc<LogInner>> {
    let next_op = engine.queue.last_op() + 1;
    let mut lists = engine.bypass.lists.lock();
    let log = lists.can_start().then(|| lists.ready.pop_front())??;
    lists.writing.push((log.clone(), next_op));
    Some(log)
}

/// `None` if another operation has emptied the backlog since the log became ready.
fn begin_write(log: &LogInner) -> Option<Extent> {
    let window = log.engine.bypass.lists.lock().window;
    let state = log.state.lock();
    match state.backlog.route(&log.engine.options, window)? {
        Route::Extent(count) if is_durable(&log.engine, &state) => state.backlog.extent(count),
        _ => None,
    }
}

fn end_write(log: &Arc<LogInner>, written: Option<(io::Result<bool>, Extent)>) {
    let engine = &log.engine;
    if let Some((Err(error), _)) = &written {
        engine.poison(format!(
            "writing segments in {}: {error}",
            engine.root.display()
        ));
    }
    let mut state = log.state.lock();
    if let Some((outcome, extent)) = written.filter(|(_, e)| state.backlog.begins_with(e)) {
        if matches!(outcome, Ok(true)) {
            state.backlog.mark_placed(&extent);
            let placed = &engine.stats.placed_bytes;
            placed.fetch_add(extent.bytes(), Ordering::Relaxed);
        }
        release(log, &mut state, extent.operations);
    }
    let mut lists = engine.bypass.lists.lock();
    lists.writing.retain(|(other, _)| !Arc::ptr_eq(other, log));
    drop(lists);
    engine.bypass.list(log, &mut state, false);
    drop(state);
    engine.bypass.has_news.store(true, Ordering::Release);
    engine.queue.wake();
}

/// A writer's thread.
pub(crate) fn run(engine: &Engine) {
    let _guard = engine.poison_on_panic("segment writer");
    loop {
        let mut lists = engine.bypass.lists.lock();
        let is_idle = |lists: &mut BypassLists| !lists.can_start() && !lists.is_closed;
        engine.bypass.has_ready.wait_while(&mut lists, is_idle);
        if lists.is_closed {
            return;
        }
        drop(lists);
        write_next(engine);
    }
}
