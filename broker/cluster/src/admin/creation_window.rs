//! Limits how many partitions of one CreateTopics request elect their first leaders at the same time.
//!
//! Thousands of concurrent elections take more CPU time each, and other partitions' appends queue behind them. The window
//! only delays topics: each one is created, whether or not those before it get leaders.

use logd_proto::Uuid;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const ELECTING_PARTITIONS_MAX: i32 = 500;

/// A topic that takes longer probably lacks brokers. The request then waits for no other.
const TOPIC_WAIT_MAX: Duration = Duration::from_secs(3);

/// All waits together take at most this long, and at most half of the request's timeout.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(30);

/// With a shorter timeout, a wait in vain could make the request time out.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(15);

pub(super) struct CreationWindow {
    /// Topics with their numbers of partitions, oldest first.
    electing: VecDeque<(Uuid, i32)>,
    request_timeout: Duration,
    waited: Duration,
    has_given_up: bool,
}

impl CreationWindow {
    pub fn new(request_timeout: Duration) -> Self {
        Self {
            electing: VecDeque::new(),
            request_timeout,
            waited: Duration::ZERO,
            has_given_up: request_timeout < REQUEST_TIMEOUT_MIN,
        }
    }

    /// Records a created topic, and waits until the next may follow. `serving` resolves when all partitions of a topic have
    /// leaders.
    pub async fn add<F: Future>(
        &mut self,
        topic: Uuid,
        partitions: i32,
        serving: impl Fn(Uuid, i32) -> F,
    ) {
        self.electing.push_back((topic, partitions));
        while !self.has_given_up
            && self.electing.iter().map(|(_, count)| count).sum::<i32>() > ELECTING_PARTITIONS_MAX
            && let Some((oldest, count)) = self.electing.pop_front()
        {
            let limit = REQUEST_WAIT_MAX.min(self.request_timeout / 2);
            let (began, left) = (Instant::now(), limit.saturating_sub(self.waited));
            let wait = timeout(left.min(TOPIC_WAIT_MAX), serving(oldest, count));
            self.has_given_up = wait.await.is_err();
            self.waited += began.elapsed();
        }
    }

    /// What the waits have left of the request's timeout.
    pub fn time_left(&self) -> Duration {
        self.request_timeout.saturating_sub(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that a request waits between 20 topics, if each topic that is waited for takes `election_seconds`.
    async fn waited(partitions: i32, election_seconds: u64, timeout_seconds: u64) -> u64 {
        let (began, timeout) = (Instant::now(), Duration::from_secs(timeout_seconds));
        let mut window = CreationWindow::new(timeout);
        for n in 0..20 {
            let serving = |_, _| tokio::time::sleep(Duration::from_secs(election_seconds));
            window
                .add(Uuid::from_bytes([n; 16]), partitions, serving)
                .await;
        }
        assert_eq!(window.time_left(), timeout - began.elapsed());
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn only_topics_beyond_the_window_wait() {
        assert_eq!(waited(25, 1, 60).await, 0);
        assert_eq!(waited(100, 1, 60).await, 15);
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_topic_without_leaders_nor_a_short_timeout_holds_up_the_rest() {
        assert_eq!(waited(100, 1_000, 60).await, 3);
        assert_eq!(waited(100, 1, 20).await, 10);
        assert_eq!(waited(500, 2, 600).await, 30);
        assert_eq!(waited(100, 1, 10).await, 0);
        assert_eq!(waited(100, 1, 0).await, 0);
    }
}
