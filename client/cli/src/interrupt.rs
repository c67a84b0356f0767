//! Changes that somebody may interrupt.
//!
//! Promise: Ctrl-C ends a change at once, and says that it may have been made all the same: a
//! broker that was asked goes on.

use std::future::Future;

use logctl_common::failure::{Exit, Failure};
use logctl_common::signals::Signals;

/// From its creation on, a signal ends the change that is under way instead of the process.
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
    /// Those of the change, or that it was interrupted. `look` is the command that shows what came
    /// of it.
    pub async fn run<T>(
        &mut self,
        what: &str,
        look: &str,
        change: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        unless(self.signals.next(), what, look, change).await
    }
}

/// Waits for a change, but no longer than until `interrupted`.
///
/// # Errors
/// As [`Interruptible::run`].
pub async fn unless<T>(
    interrupted: impl Future<Output = Exit>,
    what: &str,
    look: &str,
    change: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        done = change => done,
        exit = interrupted => {
            let message = format!("{what}: interrupted; the change may still have been applied");
            Err(Failure::new(exit, message).hint(format!("`{look}` shows it")))
        }
    }
}

/// Whether a failure is the end of the whole command.
pub fn ends_all(failure: &Failure) -> bool {
    matches!(failure.exit(), Exit::Interrupted | Exit::Terminated)
}
