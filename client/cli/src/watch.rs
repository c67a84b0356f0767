//! Polls an operation that runs in the cluster, and reports its progress.
//!
//! A wait ends when the operation is done, at the timeout, or on an interrupt. Brokers that are
//! temporarily unreachable do not end it. Progress goes to stderr, once per change.

use std::future::Future;
use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use logctl_common::output::Out;
use logctl_common::signals::{Signals, reader_gone};
use logd_client_core::ErrorCode;
use tokio::time::{Instant, sleep, timeout_at};

/// Short enough for a user who watches the progress.
const PAUSE: Duration = Duration::from_millis(300);

/// The interval between two polls of [`print_changes`].
pub const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// The result of one poll.
#[derive(Debug)]
pub enum Step<T> {
    Over(T),
    /// Not done yet, with a progress message.
    Going(String),
}

/// # Errors
/// On a timeout, on an interrupt, or if a poll fails with an error that waiting cannot resolve.
pub async fn until_over<T>(
    out: Out,
    what: &str,
    limit: Duration,
    look: impl AsyncFnMut() -> Result<Step<T>, Failure>,
) -> Result<T, Failure> {
    let mut signals = Signals::listen();
    tokio::select! {
        over = looking(out, what, limit, look) => over,
        exit = signals.next() => Err(Failure::new(exit, format!("{what}: stopped waiting"))),
    }
}

async fn looking<T>(
    out: Out,
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Step<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + limit;
    let mut said = String::new();
    loop {
        let now = match timeout_at(deadline, look()).await {
            Ok(Ok(Step::Over(value))) => return Ok(value),
            Ok(Ok(Step::Going(now))) => now,
            // Waiting does not grant access.
            Ok(Err(failure)) if failure.has_code(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(failure);
            }
            Ok(Err(Failure::Told {
                exit: Exit::Unreachable,
                message,
                ..
            })) => message,
            Ok(Err(failure)) => return Err(failure),
            Err(_) => return Err(late(what, limit, &said)),
        };
        if now != said {
            out.note(&now);
            said = now;
        }
        if within(deadline, sleep(PAUSE)).await.is_none() {
            return Err(late(what, limit, &said));
        }
    }
}

/// Prints a value whenever it changes, until the user interrupts or stdout is closed. Temporarily
/// unreachable brokers do not end it, unless no poll has succeeded yet.
pub async fn changes<T: PartialEq>(
    out: Out,
    look: impl AsyncFnMut() -> Result<T, Failure>,
    show: impl FnMut(&T) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    let mut signals = Signals::listen();
    tokio::select! {
        failure = showing(out, look, show) => Err(failure),
        exit = signals.next() => Ok(exit),
        () = reader_gone() => Ok(Exit::Done),
    }
}

/// Returns why it ended.
async fn showing<T: PartialEq>(
    out: Out,
    mut look: impl AsyncFnMut() -> Result<T, Failure>,
    mut show: impl FnMut(&T) -> Result<(), Failure>,
) -> Failure {
    let (mut last, mut silent) = (None, false);
    loop {
        match look().await {
            Ok(now) => {
                silent = false;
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
                if !silent {
                    out.fail(&failure);
                }
                silent = true;
            }
        }
        sleep(BETWEEN_LOOKS).await;
    }
}

async fn within<T>(deadline: Instant, done: impl Future<Output = T>) -> Option<T> {
    timeout_at(deadline, done).await.ok()
}

fn late(what: &str, limit: Duration, last: &str) -> Failure {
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

    const OUT: Out = Out {
        format: Format::Table,
        quiet: true,
    };

    #[tokio::test]
    async fn a_broker_that_is_away_for_a_moment_does_not_end_a_wait() {
        let mut looks = 0;
        let over = until_over(OUT, "it", Duration::from_secs(60), async || {
            looks += 1;
            match looks {
                1 => Err(Failure::new(Exit::Unreachable, "away")),
                2 => Ok(Step::Going("half".to_owned())),
                _ => Ok(Step::Over(looks)),
            }
        });
        assert_eq!(over.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_wait_that_is_not_over_in_time_says_how_far_it_was() {
        let limit = Duration::from_millis(20);
        let over = until_over::<()>(OUT, "it", limit, async || {
            Ok(Step::Going("half".to_owned()))
        });
        let failure = over.await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Unreachable);
        assert!(format!("{failure:?}").contains("last seen: half"));
    }

    #[tokio::test]
    async fn a_refusal_ends_a_wait() {
        let over = until_over::<()>(OUT, "it", Duration::from_secs(60), async || {
            Err(Failure::not_found("gone"))
        });
        assert_eq!(over.await.unwrap_err().exit(), Exit::NotFound);
    }
}
