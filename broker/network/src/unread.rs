//! Limits the memory of responses that clients leave unread.
//!
//! When the total of all connections exceeds the limit, the connection with the largest product of
//! unread bytes and waiting time is closed. Its client can repeat the requests.
//!
//! A client that reads fast enough is not counted, however much is queued for it. That is a
//! consumer that catches up, and most of what it reads is in the kernel's page cache.
//!
//! `deadlines` limits how long a client may read nothing while the total is below the limit.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A client's read rate is measured over windows of this length.
const SPAN: Duration = Duration::from_secs(5);

/// A client keeps up if, at the rate of its last window, it would read everything within this many
/// windows.
const SPANS_MAX: usize = 60;

/// What one client leaves unread.
#[derive(Debug)]
struct Backlog {
    bytes: usize,
    since: Instant,
    /// Notified when the connection must close.
    shed: Arc<Notify>,
}

#[derive(Debug)]
struct Backlogs {
    bytes_max: usize,
    bytes: usize,
    /// By connection; only of clients that do not keep up.
    backlogs: HashMap<u64, Backlog>,
    last: u64,
}

impl Backlogs {
    fn remove(&mut self, connection: u64) -> Option<Backlog> {
        let backlog = self.backlogs.remove(&connection)?;
        self.bytes -= backlog.bytes;
        Some(backlog)
    }

    fn enforce_limit(&mut self, now: Instant) {
        while self.bytes > self.bytes_max {
            let weight = |backlog: &Backlog| {
                let waited = now.saturating_duration_since(backlog.since);
                (backlog.bytes as u128 * waited.as_millis(), backlog.bytes)
            };
            let heaviest = self
                .backlogs
                .iter()
                .max_by_key(|(_, backlog)| weight(backlog));
            let Some(connection) = heaviest.map(|(connection, _)| *connection) else {
                return;
            };
            if let Some(backlog) = self.remove(connection) {
                backlog.shed.notify_one();
            }
        }
    }
}

/// Shared by all connections.
#[derive(Debug, Clone)]
pub(super) struct Unread(Arc<Mutex<Backlogs>>);

impl Default for Unread {
    /// There is no bound until one is set.
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Backlogs {
            bytes_max: usize::MAX,
            bytes: 0,
            backlogs: HashMap::new(),
            last: 0,
        })))
    }
}

impl Unread {
    pub fn set_bytes_max(&self, bytes: usize) {
        let mut backlogs = self.0.lock();
        backlogs.bytes_max = bytes;
        backlogs.enforce_limit(Instant::now());
    }

    /// Starts tracking how fast a connection's client reads.
    pub fn watch(&self) -> ReadProgress {
        let mut backlogs = self.0.lock();
        backlogs.last += 1;
        ReadProgress {
            connection: backlogs.last,
            unread: self.clone(),
            span: None,
            lags: false,
            shed: Arc::default(),
        }
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

/// Tracks how fast one client reads its responses.
#[derive(Debug)]
pub struct ReadProgress {
    connection: u64,
    unread: Unread,
    /// The start of the current window, and the bytes read since. `None` while nothing is unread.
    span: Option<(Instant, usize)>,
    /// Whether the client did not keep up in the last window.
    lags: bool,
    shed: Arc<Notify>,
}

impl ReadProgress {
    pub fn took(&mut self, bytes: usize) {
        if let Some((_, taken)) = &mut self.span {
            *taken += bytes;
        }
    }

    /// Reports how many bytes are unread now.
    pub fn waits(&mut self, now: Instant, bytes: usize) {
        if bytes == 0 {
            self.span = None;
            self.keeps_up();
            return;
        }
        let (since, taken) = *self.span.get_or_insert((now, 0));
        if now.saturating_duration_since(since) >= SPAN {
            self.span = Some((now, 0));
            match taken.saturating_mul(SPANS_MAX) < bytes {
                true => self.falls_behind(since),
                false => self.keeps_up(),
            }
        }
        if self.lags {
            self.leaves(now, bytes);
        }
    }

    /// When [`ReadProgress::set_unread`] must be called next, at the latest.
    pub fn next(&self) -> Option<Instant> {
        self.span.map(|(since, _)| since + SPAN)
    }

    /// Resolves when the connection must close to free memory.
    pub async fn shed(&self) {
        match self.lags {
            true => self.shed.notified().await,
            false => std::future::pending().await,
        }
    }

    fn keeps_up(&mut self) {
        if std::mem::take(&mut self.lags) {
            self.unread.0.lock().remove(self.connection);
        }
    }

    fn falls_behind(&mut self, since: Instant) {
        if !std::mem::replace(&mut self.lags, true) {
            let backlog = Backlog {
                bytes: 0,
                since,
                shed: self.shed.clone(),
            };
            self.unread
                .0
                .lock()
                .backlogs
                .insert(self.connection, backlog);
        }
    }

    fn leaves(&self, now: Instant, bytes: usize) {
        let backlogs = &mut *self.unread.0.lock();
        // A connection that was told to close is no longer counted.
        if let Some(backlog) = backlogs.backlogs.get_mut(&self.connection) {
            backlogs.bytes = backlogs.bytes - backlog.bytes + bytes;
            backlog.bytes = bytes;
            backlogs.enforce_limit(now);
        }
    }
}

impl Drop for ReadProgress {
    fn drop(&mut self) {
        self.keeps_up();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MB: usize = 1 << 20;

    fn within(bytes_max: usize) -> (Unread, Instant) {
        let unread = Unread::default();
        unread.set_bytes_max(bytes_max);
        (unread, Instant::now())
    }

    /// Clients that each got these numbers of bytes, a second apart, and have read nothing.
    fn left(unread: &Unread, begun: Instant, bytes: &[usize]) -> Vec<ReadProgress> {
        let mut readings: Vec<_> = bytes.iter().map(|_| unread.watch()).collect();
        for (seconds, (reading, bytes)) in (0..).zip(readings.iter_mut().zip(bytes)) {
            reading.waits(begun + Duration::from_secs(seconds), *bytes);
        }
        readings
    }

    fn shed(readings: &[ReadProgress]) -> Vec<bool> {
        let shed = readings.iter().map(|r| r.shed().now_or_never().is_some());
        shed.collect()
    }

    #[test]
    fn who_has_left_most_for_longest_goes_first() {
        let (unread, begun) = within(10 * MB);
        let sizes = [MB, 6 * MB, 2 * MB, 3 * MB];
        let mut readings = left(&unread, begun, &sizes);
        let later = begun + Duration::from_secs(60);
        for (reading, bytes) in readings.iter_mut().zip(sizes) {
            reading.waits(later, bytes);
        }
        assert_eq!(shed(&readings), [false, true, false, false]);
        assert_eq!(unread.bytes(), 6 * MB);
        unread.set_bytes_max(5 * MB);
        assert_eq!(shed(&readings), [false, false, false, true]);
        drop(readings);
        assert_eq!(unread.bytes(), 0);
    }

    #[test]
    fn who_reads_is_not_counted_however_much_is_on_its_way() {
        let (unread, begun) = within(MB);
        let mut reading = unread.watch();
        reading.waits(begun, 60 * MB);
        for span in 1..100 {
            reading.took(MB);
            reading.waits(begun + SPAN * span, 60 * MB);
            assert_eq!((unread.bytes(), reading.shed().now_or_never()), (0, None));
        }
        reading.took(MB - 1);
        reading.waits(begun + SPAN * 100, 60 * MB);
        assert!(reading.shed().now_or_never().is_some(), "it only drips");
    }

    #[test]
    fn who_reads_again_is_forgiven() {
        let (unread, begun) = within(MB);
        let mut reading = unread.watch();
        reading.waits(begun, 1000);
        reading.waits(begun + SPAN, 1000);
        assert_eq!(unread.bytes(), 1000);
        reading.took(1000);
        reading.waits(begun + SPAN, 0);
        assert_eq!((unread.bytes(), reading.next()), (0, None));
    }
}
