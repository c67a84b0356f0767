//! Limits the bulk I/O that a light log's WAL write can find ahead of it on the device.
//!
//! Extents always share a window of bytes in flight. While light logs are active, writeback and cold reads share it too,
//! and a WAL group takes little from heavy logs. The window admits in order of arrival, so nothing starves.
//!
//! The scheduler only delays I/O: no durability rule depends on it. Its lock is the last in the lock order.

pub(crate) mod window;

use crate::Pump;
use crate::locks::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use window::{SMALL_GROUP_BYTES_MAX, WalWrite, WindowController, WriteWindow};

/// Light logs count as active for so long after an append.
const PROTECT_FOR: Duration = Duration::from_secs(1);

/// What a WAL group takes from backlogs while light logs are active, and otherwise.
const PROTECTED_QUOTA_BYTES: usize = 512 << 10;
const QUOTA_BYTES: usize = 4 << 20;

/// The kernel does not say when writeback ends. It counts as in flight until the next WAL flush, or for this long.
const WRITEBACK_TIME: Duration = Duration::from_millis(4);

/// I/O starts after this long even if the window is full, so that one hung read does not stop the writes.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How long an extent waits for a light log's WAL write to end.
const YIELD_MAX: Duration = Duration::from_millis(4);

/// After a larger group, the WAL counts as busy for so long.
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
    /// The number of the WAL group in flight, if it has entries of light logs.
    light_group: Option<u64>,
    permit_bytes: u64,
    writeback_bytes: u64,
    writeback_until: Duration,
    /// The tickets of the threads that wait for the window, oldest first.
    waiters: VecDeque<u64>,
    next_ticket: u64,
}

impl SchedulerState {
    fn in_flight(&mut self, now: Duration) -> u64 {
        if now >= self.writeback_until {
            self.writeback_bytes = 0;
        }
        self.permit_bytes + self.writeback_bytes
    }

    fn admits(&mut self, bytes: u64, now: Duration) -> bool {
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
        let started = self.writeback_bytes * u64::from(now < self.writeback_until);
        started + bytes <= self.controller.window().bytes() / 4
    }

    /// The group that an extent lets finish first. A window with room for several extents shows that the device is fast
    /// enough without that.
    fn group_to_yield_to(&self, now: Duration) -> Option<u64> {
        let window = self.controller.window();
        let is_narrow = window.bytes() < 2 * window.extent_bytes();
        self.light_group
            .filter(|_| is_narrow && now < self.protects_until)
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
        self.light_group = None;
        self.controller.record(write, now < self.protects_until);
    }
}

/// With [`Pump::Manual`] it never waits and depends on no real time, so that a simulation can be repeated.
pub(crate) struct DiskScheduler {
    pump: Pump,
    opened: Instant,
    groups: AtomicU64,
    state: Mutex<SchedulerState>,
    changed: Condvar,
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
        self.bytes = bytes;
    }
}

impl Drop for IoPermit<'_> {
    fn drop(&mut self) {
        self.resize(0);
        self.scheduler.changed.notify_all();
    }
}

impl DiskScheduler {
    pub fn new(pump: Pump) -> Self {
        Self {
            pump,
            opened: Instant::now(),
            groups: AtomicU64::new(0),
            state: Mutex::default(),
            changed: Condvar::default(),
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
        self.state.lock().light_group = Some(self.groups.load(Ordering::Relaxed));
    }

    /// Waits for at most one such write. It takes two requests, data and flush, and each could queue behind an extent.
    pub fn yield_to_light_group(&self) {
        let state = self.state.lock();
        if let Some(group) = state.group_to_yield_to(self.now())
            && self.pump == Pump::Threads
        {
            let is_in_flight = |state: &mut SchedulerState| state.light_group == Some(group);
            drop(self.changed.wait_while(state, YIELD_MAX, is_in_flight));
        }
    }

    pub fn record(&self, write: &WalWrite) {
        self.groups.fetch_add(1, Ordering::Relaxed);
        self.state.lock().record(write, self.now());
        self.changed.notify_all();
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
        self.wait_for_window(bytes, false).permit_bytes += bytes;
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
            self.wait_for_window(bytes, true)
                .add_writeback(bytes, self.now());
        }
    }

    /// How often the window was asked for.
    #[cfg(test)]
    pub fn admissions(&self) -> u64 {
        self.state.lock().next_ticket
    }

    fn wait_for_window(&self, bytes: u64, is_writeback: bool) -> MutexGuard<'_, SchedulerState> {
        let mut state = self.state.lock();
        let (ticket, deadline) = (state.next_ticket, self.now() + WAIT_MAX);
        state.next_ticket += 1;
        if self.pump == Pump::Manual {
            return state;
        }
        state.waiters.push_back(ticket);
        loop {
            let (now, is_first) = (self.now(), state.waiters.front() == Some(&ticket));
            let has_share = is_writeback && state.fits_writeback_share(bytes, now);
            if has_share || now >= deadline || (is_first && state.admits(bytes, now)) {
                break;
            }
            let until = match (is_first || is_writeback) && now < state.writeback_until {
                true => state.writeback_until,
                false => deadline,
            };
            state = self.changed.wait(state, until.saturating_sub(now));
        }
        state.waiters.retain(|other| *other != ticket);
        self.changed.notify_all();
        state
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
    fn extents_yield_to_a_light_group_only_while_the_window_is_narrow() {
        let (mut state, now) = (SchedulerState::default(), Duration::ZERO);
        for (took, group) in [(WAIT_MAX, Some(7)), (Duration::ZERO, None)] {
            let write = WalWrite {
                took,
                ..slow_write(100)
            };
            (0..50).for_each(|_| state.record(&write, now));
            assert_eq!(state.light_group.replace(7), None);
            assert_eq!(state.group_to_yield_to(now), group);
            assert_eq!(state.group_to_yield_to(now + PROTECT_FOR), None);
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
