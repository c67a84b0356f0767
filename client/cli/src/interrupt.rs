//! Runs changes that the user may interrupt.
//!
//! Ctrl-C ends the wait immediately. The failure says that the change may still have been applied,
//! because a broker that has received the request continues.

use std::future::Future;

use logctl_common::failure::{Exit, Failure};
use logctl_common::signals::Signals;

/// While this exists, a signal ends the change in progress instead of the process.
pub struct Interruptible {
    signals: Signals,
}

impl Interruptible {
    pub fn new() -> Interruptible {
        Interruptible {
            signals: Signals::listen(),
        }
    }

    /// # Errors
    /// If the change fails or is interrupted. `check_command` is the command that shows the
    /// change's outcome.
    pub async fn run<T>(
        &mut self,
        what: &str,
        check_command: &str,
        change: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        run_unless_interrupted(self.signals.next(), what, check_command, change).await
    }
}

/// Waits for a change, unless `interrupted` completes first.
///
/// # Errors
/// As [`Interruptible::run`].
pub async fn run_unless_interrupted<T>(
    interrupted: impl Future<Output = Exit>,
    what: &str,
    check_command: &str,
    change: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        done = change => done,
        exit = interrupted => {
            let message = format!("{what}: interrupted; the change may still have been applied");
            Err(Failure::new(exit, message).hint(format!("`{check_command}` shows it")))
        }
    }
}

/// Whether a failure is an interruption, which must end the whole command.
pub fn is_interruption(failure: &Failure) -> bool {
    matches!(failure.exit(), Exit::Interrupted | Exit::Terminated)
}
