//! Polls an operation that runs in the cluster, and reports its progress.
//!
//! A wait ends when the operation is done, at the timeout, or on an interrupt. Brokers that are
//! temporarily unreachable do not end it. Progress goes to stderr, once per change.

use std::future::Future;
use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use logctl_common::output::OutputWriter;
use logctl_common::signals::{Signals, reader_gone};
use logd_client_core::ErrorCode;
use tokio::time::{Instant, sleep, timeout_at};

/// Short enough for a user who watches the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The interval between two polls of [`print_changes`].
pub const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The result of one poll.
#[derive(Debug)]
pub enum PollStatus<T> {
    Done(T),
    /// Not done yet, with a progress message.
    Pending(String),
}

/// # Errors
/// On a timeout, on an interrupt, or if a poll fails with an error that waiting cannot resolve.
pub async fn poll_until_done<T>(
    out: OutputWriter,
    what: &str,
    limit: Duration,
    poll: impl AsyncFnMut() -> Result<PollStatus<T>, Failure>,
) -> Result<T, Failure> {
    let mut signals = Signals::listen();
    tokio::select! {
        over = poll_loop(out, what, limit, poll) => over,
        exit = signals.next() => Err(Failure::new(exit, format!("{what}: stopped waiting"))),
    }
}

async fn poll_loop<T>(
    out: OutputWriter,
    what: &str,
    limit: Duration,
    mut poll: impl AsyncFnMut() -> Result<PollStatus<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + limit;
    let mut last_progress = String::new();
    loop {
        let now = match timeout_at(deadline, poll()).await {
            Ok(Ok(PollStatus::Done(value))) => return Ok(value),
            Ok(Ok(PollStatus::Pending(now))) => now,
            // Waiting does not grant access.
            Ok(Err(failure)) if failure.has_code(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(failure);
            }
            Ok(Err(Failure::Reported {
                exit: Exit::Unreachable,
                message,
                ..
            })) => message,
            Ok(Err(failure)) => return Err(failure),
            Err(_) => return Err(timeout_failure(what, limit, &last_progress)),
        };
        if now != last_progress {
            out.note(&now);
            last_progress = now;
        }
        if before_deadline(deadline, sleep(POLL_INTERVAL))
            .await
            .is_none()
        {
            return Err(timeout_failure(what, limit, &last_progress));
        }
    }
}

/// Prints a value whenever it changes, until the user interrupts or stdout is closed. Temporarily
/// unreachable brokers do not end it, unless no poll has succeeded yet.
pub async fn print_changes<T: PartialEq>(
    out: OutputWriter,
    poll: impl AsyncFnMut() -> Result<T, Failure>,
    show: impl FnMut(&T) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    let mut signals = Signals::listen();
    tokio::select! {
        failure = print_loop(out, poll, show) => Err(failure),
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Ok(Exit::Done),
    }
}

/// Returns why it ended.
async fn print_loop<T: PartialEq>(
    out: OutputWriter,
    mut poll: impl AsyncFnMut() -> Result<T, Failure>,
    mut show: impl FnMut(&T) -> Result<(), Failure>,
) -> Failure {
    let (mut last, mut is_unreachable) = (None, false);
    loop {
        match poll().await {
            Ok(now) => {
                is_unreachable = false;
                if last.as_ref() != Some(&now)
                    && let Err(failure) = show(&now)
                {
                    return failure;
                }
                last = Some(now);
            }
            Err(failure) if last.is_none() || failure.exit() != Exit::Unreachable => {
                return failure;
            }
            Err(failure) => {
                if !is_unreachable {
                    out.fail(&failure);
                }
                is_unreachable = true;
            }
        }
        sleep(WATCH_INTERVAL).await;
    }
}

async fn before_deadline<T>(deadline: Instant, done: impl Future<Output = T>) -> Option<T> {
    timeout_at(deadline, done).await.ok()
}

fn timeout_failure(what: &str, limit: Duration, last: &str) -> Failure {
    let last = match last {
        "" => "no broker responded",
        last => last,
    };
    let message = format!("{what}: timed out after {limit:?}; last seen: {last}");
    Failure::new(Exit::Unreachable, message)
        .hint("increase --timeout to wait longer; the operation continues in the cluster")
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::Format;

    const OUT: OutputWriter = OutputWriter {
        format: Format::Table,
        quiet: true,
    };

    #[tokio::test]
    async fn a_briefly_unreachable_broker_does_not_end_a_wait() {
        let mut polls = 0;
        let over = poll_until_done(OUT, "it", Duration::from_secs(60), async || {
            polls += 1;
            match polls {
                1 => Err(Failure::new(Exit::Unreachable, "away")),
                2 => Ok(PollStatus::Pending("half".to_owned())),
                _ => Ok(PollStatus::Done(polls)),
            }
        });
        assert_eq!(over.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_timeout_reports_the_last_progress() {
        let limit = Duration::from_millis(20);
        let over = poll_until_done::<()>(OUT, "it", limit, async || {
            Ok(PollStatus::Pending("half".to_owned()))
        });
        let failure = over.await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Unreachable);
        assert!(format!("{failure:?}").contains("last seen: half"));
    }

    #[tokio::test]
    async fn a_refusal_ends_a_wait() {
        let over = poll_until_done::<()>(OUT, "it", Duration::from_secs(60), async || {
            Err(Failure::not_found("gone"))
        });
        assert_eq!(over.await.unwrap_err().exit(), Exit::NotFound);
    }
}
