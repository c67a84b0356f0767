//! The deadline that all of a request's waits for leaders share.
//!
//! A request visits its partitions in turn, so separate timeouts would add up. Waits for replication and for records have
//! their own deadlines.

use futures_util::FutureExt;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a request waits for this broker to win elections and start serving.
const ELECTION_WAIT: Duration = Duration::from_millis(500);

/// How long it waits for a late heartbeat, or for a majority to confirm a leader.
const LEASE_WAIT: Duration = Duration::from_secs(1);

const TOTAL_WAIT: Duration = ELECTION_WAIT.saturating_add(LEASE_WAIT);

/// Create one for each request, and pass it to the calls for all its partitions. Its time runs from the first wait.
#[derive(Debug, Default)]
pub struct LeaderWait {
    began: OnceLock<Instant>,
    needed_confirmation: AtomicBool,
}

impl LeaderWait {
    /// Whether a majority had to be asked. The request should then call `begin_confirmation` for its other partitions.
    pub fn has_needed_confirmation(&self) -> bool {
        self.needed_confirmation.load(Ordering::Relaxed)
    }

    pub(super) async fn for_election(&self, elected: impl Future<Output = ()>) {
        self.wait(ELECTION_WAIT, elected).await;
    }

    pub(super) async fn for_renewal(&self, renewed: impl Future<Output = ()>) {
        self.wait(TOTAL_WAIT, renewed).await;
    }

    /// A confirmation that arrives in time does not start the clock: each leader needs one round trip in each term.
    pub(super) async fn for_confirmation<T>(
        &self,
        confirmed: impl Future<Output = T>,
    ) -> Option<T> {
        self.needed_confirmation.store(true, Ordering::Relaxed);
        let now = Instant::now();
        let deadline = (now + LEASE_WAIT).min(*self.began.get().unwrap_or(&now) + TOTAL_WAIT);
        let outcome = match now < deadline {
            true => timeout_at(deadline, confirmed).await.ok(),
            false => confirmed.now_or_never(),
        };
        if outcome.is_none() {
            self.began.get_or_init(|| now);
        }
        outcome
    }

    async fn wait(&self, limit: Duration, event: impl Future<Output = ()>) {
        let mut event = pin!(event);
        if event.as_mut().now_or_never().is_some() {
            return;
        }
        let deadline = *self.began.get_or_init(Instant::now) + limit;
        // A timer that is due still takes a millisecond, and a request can name thousands of partitions.
        if Instant::now() < deadline {
            drop(timeout_at(deadline, event).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn the_waits_of_many_partitions_do_not_add_up() {
        let (wait, began) = (LeaderWait::default(), Instant::now());
        for _ in 0..100 {
            wait.for_election(pending()).await;
        }
        assert_eq!(began.elapsed(), ELECTION_WAIT);
        for _ in 0..100 {
            assert_eq!(wait.for_confirmation(pending::<()>()).await, None);
            wait.for_renewal(pending()).await;
        }
        assert_eq!(began.elapsed(), TOTAL_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_partitions_do_not_use_up_the_time() {
        let wait = LeaderWait::default();
        for _ in 0..100 {
            wait.for_election(ready(())).await;
            assert!(
                wait.for_confirmation(sleep(LEASE_WAIT / 10))
                    .await
                    .is_some()
            );
        }
        let began = Instant::now();
        for _ in 0..100 {
            wait.for_confirmation(pending::<()>()).await;
        }
        assert_eq!(began.elapsed(), TOTAL_WAIT);
    }
}
