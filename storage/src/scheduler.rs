//! Limits the bulk I/O that a light log's WAL write can find ahead of it on the device.
//!
//! Extents always share a window of bytes in flight. While light logs are active, writeback and cold reads share it too,
//! and a WAL group takes little from heavy logs. The window admits in order of arrival, so nothing starves.
//!
//! The scheduler only delays I/O: no durability rule depends on it. Its lock is the last in the lock order.

pub(crate) mod window;

use crate::Pump;
use crate::locks::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use window::{SMALL_GROUP_BYTES_MAX, WalWrite, WindowController, WriteWindow};

/// Light logs count as active for this long after an append.
const PROTECT_FOR: Duration = Duration::from_secs(1);

/// What a WAL group takes from backlogs while light logs are active, and otherwise.
const PROTECTED_QUOTA_BYTES: usize = 512 << 10;
const QUOTA_BYTES: usize = 4 << 20;

/// The kernel does not say when writeback ends. It counts as in flight until the next WAL flush, or for this long.
const WRITEBACK_TIME: Duration = Duration::from_millis(4);

/// I/O starts after this long even if the window is full, so that one hung read does not stop the writes.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// An extent waits for the light logs' WAL write in flight, and for the one that is queued behind it, but no longer than this.
const YIELD_GROUPS_MAX: usize = 2;
const YIELD_MAX: Duration = Duration::from_millis(10);

/// After a larger group, the WAL counts as busy for this long.
const BUSY_GROUP_BYTES: usize = 128 << 10;
const BUSY_FOR: Duration = Duration::from_millis(250);

/// Where even a small WAL write takes this long, groups grow while they wait, without using the device's bandwidth.
const SLOW_FLUSH: Duration = Duration::from_millis(5);
const SLOW_FLUSH_GROUP_BYTES_MAX: usize = 1 << 20;

/// Times are those of [`DiskScheduler::now`].
#[derive(Default)]
struct SchedulerState {
    controller: WindowController,
    protects_until: Duration,
    wal_busy_until: Duration,
    /// The WAL group in flight has entries of light logs.
    is_light_group: bool,
    permit_bytes: u64,
    writeback_bytes: u64,
    writeback_until: Duration,
    /// The threads that wait for the window, oldest first.
    waiters: VecDeque<Waiter>,
    next_ticket: u64,
}

struct Waiter {
    ticket: u64,
    request: Request,
    thread: Thread,
}

#[derive(Clone, Copy)]
struct Request {
    bytes: u64,
    is_writeback: bool,
}

impl SchedulerState {
    fn may_start(&self, request: Request, is_first: bool, now: Duration) -> bool {
        request.is_writeback && self.fits_writeback_share(request.bytes, now)
            || is_first && self.admits(request.bytes, now)
    }

    /// When the request may become able to start although nobody wakes it.
    fn retry_at(&self, request: Request, is_first: bool, now: Duration) -> Option<Duration> {
        Some(self.writeback_until).filter(|at| (is_first || request.is_writeback) && now < *at)
    }

    /// The waiters that can start, or must set a timer. The others would only take a core from an acknowledgement.
    fn waiters_to_wake(&self, now: Duration) -> impl Iterator<Item = &Waiter> {
        let is_affected = move |(at, waiter): &(usize, &Waiter)| {
            self.may_start(waiter.request, *at == 0, now)
                || self.retry_at(waiter.request, *at == 0, now).is_some()
        };
        let waiters = self.waiters.iter().enumerate();
        waiters.filter(is_affected).map(|(_, waiter)| waiter)
    }

    fn wake_waiters(&self, now: Duration) {
        self.waiters_to_wake(now)
            .for_each(|waiter| waiter.thread.unpark());
    }

    fn writeback_in_flight(&self, now: Duration) -> u64 {
        self.writeback_bytes * u64::from(now < self.writeback_until)
    }

    fn in_flight(&self, now: Duration) -> u64 {
        self.permit_bytes + self.writeback_in_flight(now)
    }

    fn admits(&self, bytes: u64, now: Duration) -> bool {
        let in_flight = self.in_flight(now);
        // Extents slightly exceed their nominal size. That must not cost a writer unless light logs are active.
        let needed = if now < self.protects_until {
            bytes
        } else {
            bytes / 2
        };
        // Writeback can renew its share without a pause, so nobody waits for that to end.
        let is_free = self.permit_bytes == 0 && self.fits_writeback_share(0, now);
        is_free || in_flight + needed <= self.controller.window().bytes()
    }

    /// A quarter of the window needs no turn: one thread starts many short writebacks, and each would wait for every
    /// extent and read.
    fn fits_writeback_share(&self, bytes: u64, now: Duration) -> bool {
        self.writeback_in_flight(now) + bytes <= self.controller.window().bytes() / 4
    }

    /// Whether an extent lets the next WAL write finish first. A window with room for several extents shows that the device
    /// is fast enough without that.
    fn extents_yield(&self, is_light_queued: bool, now: Duration) -> bool {
        let window = self.controller.window();
        let is_narrow = window.bytes() < 2 * window.extent_bytes();
        is_narrow && now < self.protects_until && (self.is_light_group || is_light_queued)
    }

    fn add_writeback(&mut self, bytes: u64, now: Duration) {
        if now >= self.writeback_until {
            (self.writeback_bytes, self.writeback_until) = (0, now + WRITEBACK_TIME);
        }
        self.writeback_bytes += bytes;
    }

    /// Whether a group is large because of the load. One that took about as long as a small group on a slow device is not.
    fn is_busy_group(&self, write: &WalWrite) -> bool {
        let is_latency_bound = |idle: Duration| idle >= SLOW_FLUSH && write.took <= idle * 3;
        match self.controller.idle_latency().is_some_and(is_latency_bound) {
            true => write.bytes > SLOW_FLUSH_GROUP_BYTES_MAX,
            false => write.bytes > BUSY_GROUP_BYTES,
        }
    }

    fn record(&mut self, write: &WalWrite, now: Duration) {
        match write.light_bytes {
            1..=SMALL_GROUP_BYTES_MAX => self.protects_until = now + PROTECT_FOR,
            // The light logs together are the bulk load, and would only wait for their own writeback.
            PROTECTED_QUOTA_BYTES.. => self.protects_until = now,
            _ => {}
        }
        if self.is_busy_group(write) {
            self.wal_busy_until = now + BUSY_FOR;
        }
        self.writeback_until = now;
        self.is_light_group = false;
        self.controller.record(write, now < self.protects_until);
    }
}

/// With [`Pump::Manual`] it never waits and depends on no real time, so that a simulation can be repeated.
pub(crate) struct DiskScheduler {
    pump: Pump,
    opened: Instant,
    groups: AtomicU64,
    state: Mutex<SchedulerState>,
    group_ended: Condvar,
}

/// Bytes of the window, until it is dropped.
pub(crate) struct IoPermit<'a> {
    scheduler: &'a DiskScheduler,
    bytes: u64,
}

impl IoPermit<'_> {
    pub fn resize(&mut self, bytes: u64) {
        let mut state = self.scheduler.state.lock();
        state.permit_bytes = state.permit_bytes - self.bytes + bytes;
        if std::mem::replace(&mut self.bytes, bytes) > bytes {
            state.wake_waiters(self.scheduler.now());
        }
    }
}

impl Drop for IoPermit<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl DiskScheduler {
    pub fn new(pump: Pump) -> Self {
        Self {
            pump,
            opened: Instant::now(),
            groups: AtomicU64::new(0),
            state: Mutex::default(),
            group_ended: Condvar::default(),
        }
    }

    /// The time since the disk was opened. Without threads, each WAL group counts as a millisecond.
    pub fn now(&self) -> Duration {
        match self.pump {
            Pump::Threads => self.opened.elapsed(),
            Pump::Manual => Duration::from_millis(self.groups.load(Ordering::Relaxed)),
        }
    }

    /// A WAL write with entries of light logs begins. [`Self::record`] ends it.
    pub fn begin_light_group(&self) {
        self.state.lock().is_light_group = true;
    }

    /// Waits for such writes. Each takes two or three requests to the device, and every one could queue behind an extent.
    pub fn yield_to_light_groups(&self, is_light_queued: impl Fn() -> bool) {
        if self.pump == Pump::Manual || !self.protects() {
            return;
        }
        let deadline = self.now() + YIELD_MAX;
        for _ in 0..YIELD_GROUPS_MAX {
            let (group, is_queued) = (self.groups.load(Ordering::Relaxed), is_light_queued());
            let (state, now) = (self.state.lock(), self.now());
            if !state.extents_yield(is_queued, now) {
                return;
            }
            let is_unfinished = |_: &mut _| self.groups.load(Ordering::Relaxed) == group;
            let left = deadline.saturating_sub(now);
            drop(self.group_ended.wait_while(state, left, is_unfinished));
        }
    }

    pub fn record(&self, write: &WalWrite) {
        self.groups.fetch_add(1, Ordering::Relaxed);
        let (mut state, now) = (self.state.lock(), self.now());
        state.record(write, now);
        state.wake_waiters(now);
        drop(state);
        self.group_ended.notify_all();
    }

    /// Whether light logs are active.
    pub fn protects(&self) -> bool {
        self.now() < self.state.lock().protects_until
    }

    pub fn has_bulk_in_flight(&self) -> bool {
        self.state.lock().in_flight(self.now()) > 0
    }

    /// The bytes that the next WAL group takes from backlogs.
    pub fn group_quota(&self) -> usize {
        match self.protects() {
            true => PROTECTED_QUOTA_BYTES,
            false => QUOTA_BYTES,
        }
    }

    pub fn window(&self) -> WriteWindow {
        match self.pump {
            Pump::Threads => self.state.lock().controller.window(),
            Pump::Manual if self.protects() => WriteWindow::MIN,
            Pump::Manual => WriteWindow::default(),
        }
    }

    /// Blocks until a synchronous write may start.
    pub fn admit_write(&self, bytes: u64) -> IoPermit<'_> {
        self.enter_window(Request {
            bytes,
            is_writeback: false,
        });
        IoPermit {
            scheduler: self,
            bytes,
        }
    }

    /// Blocks until a piece of a new WAL file may be zeroed. `None` while the WAL is busy: zeros speed up small groups,
    /// but double the cost of large ones.
    pub fn admit_zeroing(&self, bytes: u64) -> Option<IoPermit<'_>> {
        let is_idle = self.now() >= self.state.lock().wal_busy_until;
        is_idle.then(|| self.admit_write(bytes))
    }

    /// Blocks until a read may start. However long it is, it takes at most half the window.
    pub fn admit_read(&self, bytes: u64) -> Option<IoPermit<'_>> {
        self.protects()
            .then(|| self.admit_write(bytes.min(self.window().bytes() / 2)))
    }

    /// Blocks until writeback may be started.
    pub fn admit_writeback(&self, bytes: u64) {
        if bytes > 0 && self.protects() {
            self.enter_window(Request {
                bytes,
                is_writeback: true,
            });
        }
    }

    /// The number of requests that have entered the window.
    #[cfg(test)]
    pub fn admissions(&self) -> u64 {
        self.state.lock().next_ticket
    }

    /// Waits for the request's turn, and counts its bytes as in flight.
    fn enter_window(&self, request: Request) {
        let (mut state, mut now) = (self.state.lock(), self.now());
        let (ticket, deadline) = (state.next_ticket, now + WAIT_MAX);
        state.next_ticket += 1;
        state.waiters.push_back(Waiter {
            ticket,
            request,
            thread: thread::current(),
        });
        while self.pump == Pump::Threads && now < deadline {
            let is_first = state.waiters.front().is_some_and(|w| w.ticket == ticket);
            if state.may_start(request, is_first, now) {
                break;
            }
            let until = state.retry_at(request, is_first, now).unwrap_or(deadline);
            drop(state);
            thread::park_timeout(until.saturating_sub(now));
            (state, now) = (self.state.lock(), self.now());
        }
        state.waiters.retain(|waiter| waiter.ticket != ticket);
        match request.is_writeback {
            true => state.add_writeback(request.bytes, now),
            false => state.permit_bytes += request.bytes,
        }
        state.wake_waiters(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow_write(light_bytes: usize) -> WalWrite {
        WalWrite {
            took: Duration::from_secs(1),
            bytes: 4_096,
            light_bytes,
            beside_bulk: true,
        }
    }

    #[test]
    fn extents_and_writeback_share_the_window_until_a_flush_or_a_timeout() {
        let (mut state, now) = (SchedulerState::default(), Duration::ZERO);
        (0..20).for_each(|_| state.record(&slow_write(100), now));
        assert!(
            state.admits(99 << 20, now),
            "an empty window takes anything"
        );
        state.add_writeback(200_000, now);
        assert!(state.admits(99 << 20, now));
        state.permit_bytes = 500_000;
        for flushes in [true, false] {
            state.add_writeback(500_000, now);
            assert!(!state.admits(100_000, now) && !state.fits_writeback_share(1, now));
            if flushes {
                state.record(&slow_write(100), now);
            }
            let later = now + WRITEBACK_TIME * u32::from(!flushes);
            assert!(state.fits_writeback_share(100_000, later));
            assert!(state.admits(100_000, later) && !state.admits(600_000, later));
        }
    }

    #[test]
    fn only_waiters_that_can_start_or_need_a_timer_are_woken() {
        let (mut state, now) = (SchedulerState::default(), Duration::ZERO);
        (0..20).for_each(|_| state.record(&slow_write(100), now));
        let requests = [
            (1 << 20, false),
            (1 << 20, false),
            (300_000, true),
            (1 << 20, false),
        ];
        for (ticket, (bytes, is_writeback)) in (0..).zip(requests) {
            state.waiters.push_back(Waiter {
                ticket,
                request: Request {
                    bytes,
                    is_writeback,
                },
                thread: thread::current(),
            });
        }
        let woken = |state: &SchedulerState| -> Vec<u64> {
            state.waiters_to_wake(now).map(|w| w.ticket).collect()
        };
        assert_eq!(woken(&state), [0], "the window is empty");
        state.permit_bytes = 1 << 20;
        assert!(
            woken(&state).is_empty(),
            "a WAL write ends beside an extent"
        );
        state.add_writeback(400_000, now);
        assert_eq!(woken(&state), [0, 2], "nobody says when writeback ends");
    }

    #[test]
    fn extents_yield_to_written_and_queued_light_entries_only_while_the_window_is_narrow() {
        let (mut state, now) = (SchedulerState::default(), Duration::ZERO);
        for (took, yields) in [(WAIT_MAX, true), (Duration::ZERO, false)] {
            let write = WalWrite {
                took,
                ..slow_write(100)
            };
            (0..50).for_each(|_| state.record(&write, now));
            assert!(!state.extents_yield(false, now));
            assert_eq!(state.extents_yield(true, now), yields);
            state.is_light_group = true;
            assert_eq!(state.extents_yield(false, now), yields);
            assert!(!state.extents_yield(true, now + PROTECT_FOR));
        }
    }

    #[test]
    fn zeroing_goes_on_beside_groups_that_are_large_only_because_flushes_are_slow() {
        for (idle_ms, kib, took_ms, is_zeroed) in [
            (1, 100, 1, true),
            (1, 300, 2, false),
            (30, 300, 72, true),
            (30, 300, 200, false),
            (30, 4_000, 72, false),
        ] {
            let scheduler = DiskScheduler::new(Pump::Manual);
            for (bytes, ms) in [(4_096, idle_ms), (kib << 10, took_ms)] {
                scheduler.record(&WalWrite {
                    took: Duration::from_millis(ms),
                    bytes,
                    light_bytes: 0,
                    beside_bulk: false,
                });
            }
            assert_eq!(
                scheduler.admit_zeroing(1).is_some(),
                is_zeroed,
                "{kib} KiB in {took_ms} ms"
            );
        }
    }

    #[test]
    fn only_a_modest_light_load_is_protected() {
        let scheduler = DiskScheduler::new(Pump::Manual);
        for (light_bytes, groups, protects) in [
            (0, 1, false),
            (100, 1, true),
            (0, 999, true),
            (0, 1, false),
            (100, 1, true),
            (1 << 20, 1, false),
        ] {
            (0..groups).for_each(|_| scheduler.record(&slow_write(light_bytes)));
            assert_eq!(scheduler.protects(), protects);
        }
    }
}
