//! Limits the answers that clients leave unread.
//!
//! Promise: unread answers of all connections together hold no more than a set number of bytes.
//! Beyond that, the connection ends whose client has left most for longest: bytes times time. The
//! client can ask for its answers again.
//! A client that reads at a fair pace is not counted, however much is on its way to it: that is a
//! consumer that catches up, and most of what it reads is in the kernel's memory, not ours.
//! Not here: how long a client may read nothing while there is room (`deadlines`).

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Whether a client keeps up is judged over such spans.
const SPAN: Duration = Duration::from_secs(5);

/// A client keeps up if, at the pace of its last span, it would have read everything after this
/// many spans.
const SPANS_MAX: usize = 60;

/// What one client leaves unread.
#[derive(Debug)]
struct Backlog {
    bytes: usize,
    since: Instant,
    /// Told when the connection is to end.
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

    /// Watches how one more connection's client reads.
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

/// How one client reads its answers.
#[derive(Debug)]
pub struct ReadProgress {
    connection: u64,
    unread: Unread,
    /// Since when it is watched, and how much it has read since. `None` while nothing waits for it.
    span: Option<(Instant, usize)>,
    /// It did not keep up in the last span.
    lags: bool,
    shed: Arc<Notify>,
}

impl ReadProgress {
    /// The client took so many bytes.
    pub fn took(&mut self, bytes: usize) {
        if let Some((_, taken)) = &mut self.span {
            *taken += bytes;
        }
    }

    /// So much waits for the client now.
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

    /// When [`ReadProgress::waits`] is to be called again, whatever happens.
    pub fn next(&self) -> Option<Instant> {
        self.span.map(|(since, _)| since + SPAN)
    }

    /// Resolves when the connection has to end to make room.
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
        // A connection that has to make room is not counted any more.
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

    /// Clients that were each left so many bytes, one second after the other, and have taken none since.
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
