//! Polling with a deadline.

use anyhow::{Context, Result};
use std::time::{Duration, Instant};

/// How long a cluster may make no progress before its trial fails.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Retries `attempt` until it succeeds. After [`TIMEOUT`], returns its last error.
pub async fn until<T>(goal: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        let outcome = attempt().await;
        if outcome.is_ok() || started.elapsed() > TIMEOUT {
            return outcome.with_context(|| format!("waited {TIMEOUT:?} for {goal}"));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until `remaining` returns zero. Fails if it reaches no new minimum for [`TIMEOUT`].
pub async fn until_zero(subject: &str, remaining: impl Fn() -> Result<u64>) -> Result<()> {
    let (mut lowest, mut lowest_at) = (u64::MAX, Instant::now());
    loop {
        match remaining()? {
            0 => return Ok(()),
            now if now < lowest => (lowest, lowest_at) = (now, Instant::now()),
            now => anyhow::ensure!(
                lowest_at.elapsed() < TIMEOUT,
                "{now} {subject}, and no progress for {TIMEOUT:?}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
