//! Loading a page's data with a deadline, and telling the user what is missing.

use std::fmt::Display;
use std::time::Duration;

use logd_client_core::ErrorCode;
use logd_client_core::error::{AdminError, ConsumeError};
use parking_lot::Mutex;
use serde::{Serialize, Serializer};

use crate::{BackendError, Fetched, format};

/// How long a page waits for one source of data.
pub(crate) const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);

/// An error from a source of data.
pub(crate) trait SourceError: Display {
    /// Whether the user lacks a permission.
    fn is_denied(&self) -> bool;
}

fn is_authorization_failure(code: Option<ErrorCode>) -> bool {
    code.is_some_and(|code| code.name().ends_with("_AUTHORIZATION_FAILED"))
}

impl SourceError for AdminError {
    fn is_denied(&self) -> bool {
        is_authorization_failure(self.kafka_code())
    }
}

impl SourceError for ConsumeError {
    fn is_denied(&self) -> bool {
        is_authorization_failure(self.kafka_code())
    }
}

impl SourceError for BackendError {
    fn is_denied(&self) -> bool {
        matches!(self, BackendError::Denied(_))
    }
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Notice {
    kind: &'static str,
    text: String,
}

/// The notices at the top of a page, which has them in its context as `notices`. Concurrent loads can share them.
#[derive(Debug, Default)]
pub(crate) struct Notices(Mutex<Vec<Notice>>);

impl Notices {
    /// Waits for a source. If it fails or takes too long, adds a notice about `what`, such as "the topic's offsets".
    pub(crate) async fn load<T, E: SourceError>(
        &self,
        what: &str,
        source: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        match tokio::time::timeout(SOURCE_TIMEOUT, source).await {
            Ok(result) => self.check(what, result),
            Err(_) => {
                let seconds = SOURCE_TIMEOUT.as_secs();
                self.warn(format!(
                    "Could not load {what}: no answer within {seconds} s."
                ));
                None
            }
        }
    }

    /// Like [`Notices::load`] for the backend's shared answers, which have their own deadline and may be stale.
    pub(crate) async fn fetch<T>(
        &self,
        what: &str,
        source: impl Future<Output = Result<Fetched<T>, BackendError>>,
    ) -> Option<Fetched<T>> {
        let fetched = self.check(what, source.await)?;
        if let Some(age) = fetched.stale {
            let age = format::duration(age.as_secs().max(1).saturating_mul(1000));
            self.warn(format!(
                "Showing {what} as of {age} ago: the cluster has not answered since."
            ));
        }
        Some(fetched)
    }

    /// Turns an error into a notice about `what`.
    pub(crate) fn check<T, E: SourceError>(&self, what: &str, result: Result<T, E>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(error) if error.is_denied() => {
                self.denied(format!(
                    "You do not have permission to see {what}: {error}."
                ));
            }
            Err(error) => self.warn(format!("Could not load {what}: {error}.")),
        }
        None
    }

    /// Says that the user lacks a permission.
    pub(crate) fn denied(&self, text: impl Into<String>) {
        self.add("denied", text.into());
    }

    /// Says that something on the page is unknown or stale.
    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.add("warn", text.into());
    }

    /// Says what the page leaves out on purpose.
    pub(crate) fn info(&self, text: impl Into<String>) {
        self.add("info", text.into());
    }

    /// Confirms an action.
    pub(crate) fn success(&self, text: impl Into<String>) {
        self.add("ok", text.into());
    }

    fn add(&self, kind: &'static str, text: String) {
        let notice = Notice { kind, text };
        let mut notices = self.0.lock();
        // Sorted, so that notices keep their places when a live page updates.
        let order = |other: &Notice| (other.kind, &other.text).cmp(&(kind, &notice.text));
        if let Err(index) = notices.binary_search_by(order) {
            notices.insert(index, notice);
        }
    }
}

impl Serialize for Notices {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.lock().serialize(serializer)
    }
}
