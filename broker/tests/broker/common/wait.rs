//! Polling with a deadline.

use super::PATIENCE;
use std::time::{Duration, Instant};

/// Waits until something is so.
pub fn until(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < PATIENCE, "waited for: {what}");
        std::thread::sleep(poll_interval(begun.elapsed()));
    }
}

/// Waits until what is looked at is so; says what it was last if it never is.
pub async fn until_seen<T: std::fmt::Debug>(
    what: &str,
    mut look: impl AsyncFnMut() -> T,
    so: impl Fn(&T) -> bool,
) -> T {
    let begun = Instant::now();
    loop {
        let seen = look().await;
        if so(&seen) {
            return seen;
        }
        let pause = next_poll(what, begun, &seen);
        pause.await;
    }
}

/// The part of [`until_seen`] that is not compiled again for each of its callers. Short waits end promptly, and long
/// ones put little load on the brokers.
fn next_poll(what: &str, begun: Instant, seen: &dyn std::fmt::Debug) -> tokio::time::Sleep {
    let waited = begun.elapsed();
    assert!(waited < PATIENCE, "waited for: {what}; last seen {seen:?}");
    tokio::time::sleep(poll_interval(waited))
}

fn poll_interval(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(30), Duration::from_millis(250))
}
