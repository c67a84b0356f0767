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
struct Pile {
    bytes: usize,
    since: Instant,
    /// Told when the connection is to end.
    shed: Arc<Notify>,
}

#[derive(Debug)]
struct Piles {
    bytes_max: usize,
    bytes: usize,
    /// By connection; only of clients that do not keep up.
    piles: HashMap<u64, Pile>,
    last: u64,
}

impl Piles {
    fn remove(&mut self, connection: u64) -> Option<Pile> {
        let pile = self.piles.remove(&connection)?;
        self.bytes -= pile.bytes;
        Some(pile)
    }

    fn make_room(&mut self, now: Instant) {
        while self.bytes > self.bytes_max {
            let weight = |pile: &Pile| {
                let waited = now.saturating_duration_since(pile.since);
                (pile.bytes as u128 * waited.as_millis(), pile.bytes)
            };
            let heaviest = self.piles.iter().max_by_key(|(_, pile)| weight(pile));
            let Some(connection) = heaviest.map(|(connection, _)| *connection) else {
                return;
            };
            if let Some(pile) = self.remove(connection) {
                pile.shed.notify_one();
            }
        }
    }
}

/// Shared by all connections.
#[derive(Debug, Clone)]
pub(super) struct Unread(Arc<Mutex<Piles>>);

impl Default for Unread {
    /// There is no bound until one is set.
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Piles {
            bytes_max: usize::MAX,
            bytes: 0,
            piles: HashMap::new(),
            last: 0,
        })))
    }
}

impl Unread {
    pub fn set_bytes_max(&self, bytes: usize) {
        let mut piles = self.0.lock();
        piles.bytes_max = bytes;
        piles.make_room(Instant::now());
    }

    /// Watches how one more connection's client reads.
    pub fn watch(&self) -> Reading {
        let mut piles = self.0.lock();
        piles.last += 1;
        Reading {
            connection: piles.last,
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
pub struct Reading {
    connection: u64,
    unread: Unread,
    /// Since when it is watched, and how much it has read since. `None` while nothing waits for it.
    span: Option<(Instant, usize)>,
    /// It did not keep up in the last span.
    lags: bool,
    shed: Arc<Notify>,
}

impl Reading {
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

    /// When [`Reading::waits`] is to be called again, whatever happens.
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
            let pile = Pile {
                bytes: 0,
                since,
                shed: self.shed.clone(),
            };
            self.unread.0.lock().piles.insert(self.connection, pile);
        }
    }

    fn leaves(&self, now: Instant, bytes: usize) {
        let piles = &mut *self.unread.0.lock();
        // A connection that has to make room is not counted any more.
        if let Some(pile) = piles.piles.get_mut(&self.connection) {
            piles.bytes = piles.bytes - pile.bytes + bytes;
            pile.bytes = bytes;
            piles.make_room(now);
        }
    }
}

impl Drop for Reading {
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
    fn left(unread: &Unread, begun: Instant, bytes: &[usize]) -> Vec<Reading> {
        let mut readings: Vec<_> = bytes.iter().map(|_| unread.watch()).collect();
        for (seconds, (reading, bytes)) in (0..).zip(readings.iter_mut().zip(bytes)) {
            reading.waits(begun + Duration::from_secs(seconds), *bytes);
        }
        readings
    }

    fn shed(readings: &[Reading]) -> Vec<bool> {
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
