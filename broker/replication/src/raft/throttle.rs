//! Limits the rate of replication to learners, so that copying a replica does not slow down
//! clients.
//!
//! The rate covers all groups of a broker. Senders collect a message's bytes in short grants before they send it, so together they
//! are never ahead by more than one grant. Voters are never held back: the group waits for them, and one that falls behind could
//! not catch up.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const GRANTS_PER_SECOND: u64 = 10;

/// Clones share the rate.
#[derive(Debug, Clone)]
pub struct Throttle(Arc<Rate>);

#[derive(Debug)]
struct Rate {
    /// 0: no limit.
    bytes_per_second: AtomicU64,
    /// The time at which the bytes granted so far are paid for.
    free_at: Mutex<Instant>,
    changed: Notify,
    /// Held by the one background grant that is in the queue.
    background: tokio::sync::Mutex<()>,
}

/// The time reserved for a waiting grant, which is returned if the wait is cancelled.
struct Reservation<'a> {
    rate: &'a Rate,
    unused: Duration,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut free_at = self.rate.free_at.lock();
        *free_at = free_at.checked_sub(self.unused).unwrap_or(*free_at);
    }
}

impl Throttle {
    /// 0: no limit.
    pub fn new(bytes_per_second: u64) -> Self {
        Self(Arc::new(Rate {
            bytes_per_second: bytes_per_second.into(),
            free_at: Mutex::new(Instant::now()),
            changed: Notify::new(),
            background: tokio::sync::Mutex::new(()),
        }))
    }

    /// Changes the rate; 0 means no limit. Waiting grants are released immediately, because they
    /// might wait long at the old rate.
    pub fn set(&self, bytes_per_second: u64) {
        let rate = &self.0.bytes_per_second;
        if rate.swap(bytes_per_second, Ordering::Relaxed) == bytes_per_second {
            return;
        }
        *self.0.free_at.lock() = Instant::now();
        self.0.changed.notify_waiters();
    }

    /// The most that a sender should take at once. At a low rate, a whole message would hold up all others for minutes.
    pub(super) fn grant_bytes_max(&self) -> u64 {
        match self.0.bytes_per_second.load(Ordering::Relaxed) {
            0 => u64::MAX,
            rate => rate.div_ceil(GRANTS_PER_SECOND),
        }
    }

    /// As [`Throttle::take`], but all callers of this method together get the share of one other caller.
    pub async fn take_in_background(&self, bytes: u64) {
        let _guard = self.0.background.lock().await;
        self.take(bytes).await;
    }

    /// Waits until `bytes` may be sent. Callers are served in order of arrival. A cancelled wait
    /// returns its time.
    pub async fn take(&self, bytes: u64) {
        let changed = self.0.changed.notified();
        let rate = self.0.bytes_per_second.load(Ordering::Relaxed);
        if rate == 0 {
            return;
        }
        let time = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let turn = {
            let mut free_at = self.0.free_at.lock();
            let turn = (*free_at).max(Instant::now());
            *free_at = turn + time;
            turn
        };
        let mut reservation = Reservation {
            rate: &self.0,
            unused: time,
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(turn) => {}
            () = changed => {}
        }
        reservation.unused = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_repair_does_not_queue_behind_every_move() {
        let (throttle, started) = (Throttle::new(1_000), Instant::now());
        let moves =
            futures_util::future::join_all((0..16).map(|_| throttle.take_in_background(1_000)));
        let repair = async {
            throttle.take(1_000).await;
            started.elapsed().as_secs()
        };
        assert_eq!(futures_util::future::join(moves, repair).await.1, 2);
        assert_eq!(started.elapsed().as_secs(), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn pieces_of_all_who_share_a_rate_take_their_time() {
        let throttle = Throttle::new(1_000);
        let started = Instant::now();
        let other = throttle.clone();
        throttle.take(500).await;
        assert_eq!(started.elapsed(), Duration::ZERO, "nobody was before");
        other.take(500).await;
        throttle.take(1).await;
        assert_eq!(started.elapsed().as_millis(), 1_000);
    }

    #[tokio::test(start_paused = true)]
    async fn time_that_nobody_used_is_not_saved_up() {
        let throttle = Throttle::new(1_000);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let started = Instant::now();
        throttle.take(2_000).await;
        throttle.take(1).await;
        assert_eq!(started.elapsed().as_secs(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_changes_for_all_who_share_it() {
        let throttle = Throttle::new(0);
        let other = throttle.clone();
        throttle.set(1_000);
        let started = Instant::now();
        other.take(500).await;
        other.take(500).await;
        assert_eq!(started.elapsed().as_millis(), 500);
        throttle.set(0);
        other.take(1 << 40).await;
        assert_eq!(started.elapsed().as_millis(), 500);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_rate_nobody_waits() {
        let started = Instant::now();
        Throttle::new(0).take(u64::MAX).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
