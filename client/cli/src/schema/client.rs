//! Requests to the registry's REST API, with retries, and its errors as failures of a command.

use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use logctl_common::registry::failure;
use logd_schemas::{
    Error, HttpTransport, RegistryResponse, RegistrySettings, RegistrySource, escape_subject,
};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Enough for the names of 100,000 subjects.
const RESPONSE_MIB_MAX: usize = 64;

pub const FORBIDDEN: u32 = 40301;
pub const SUBJECT_NOT_FOUND: u32 = 40401;
pub const VERSION_NOT_FOUND: u32 = 40402;
pub const SCHEMA_NOT_FOUND: u32 = 40403;
pub const SUBJECT_SOFT_DELETED: u32 = 40404;
pub const VERSION_SOFT_DELETED: u32 = 40406;
pub const NO_SUBJECT_COMPATIBILITY: u32 = 40408;
pub const NO_SUBJECT_MODE: u32 = 40409;
pub const INVALID_SCHEMA: u32 = 42201;
pub const NOT_PERMITTED: u32 = 42205;
const STILL_REFERENCED: u32 = 42206;

pub fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", escape_subject(subject))
}

pub struct RegistryClient {
    transport: HttpTransport,
    timeout: Duration,
}

impl RegistryClient {
    pub fn new(settings: &RegistrySettings) -> Result<Self, Failure> {
        let transport = HttpTransport::new(settings);
        Ok(Self {
            transport: transport.map_err(|error| Failure::usage(error.to_string()))?,
            timeout: settings.timeout,
        })
    }

    pub async fn get(&self, path: &str) -> Result<RegistryReply, Failure> {
        self.send("GET", path, "").await
    }

    /// Retries while the registry is unreachable, so the request must be safe to repeat.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<RegistryReply, Failure> {
        let (url, limit) = (self.transport.url(), self.timeout);
        let mut last =
            format!("cannot reach the schema registry at {url}: no response within {limit:?}");
        let retrying = async {
            loop {
                match self
                    .transport
                    .send(method, path, body, RESPONSE_MIB_MAX)
                    .await
                {
                    Err(Error::Unreachable(why)) => last = why,
                    response => return response,
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let response = timeout(limit, retrying).await;
        Ok(RegistryReply {
            response: response
                .unwrap_or(Err(Error::Unreachable(last)))
                .map_err(failure)?,
            url: format!("{}{path}", self.transport.url()),
        })
    }

    /// Like [`RegistryClient::send`], for a request that changes something.
    pub async fn change(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<RegistryReply, Failure> {
        let reply = self.send(method, path, body).await;
        reply.map_err(|failure| match failure.exit() {
            Exit::Unreachable => {
                failure.hint("the change may have been made; it is safe to repeat the command")
            }
            _ => failure,
        })
    }

    /// A subject's version numbers, in ascending order. Empty if there is no such subject.
    pub async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<u32>, Failure> {
        let path = format!("{}/versions?deleted={with_deleted}", subject_path(subject));
        let reply = self.get(&path).await?;
        match reply.has_code(&[SUBJECT_NOT_FOUND]) {
            true => Ok(Vec::new()),
            false => reply.json(),
        }
    }
}

pub struct RegistryReply {
    response: RegistryResponse,
    url: String,
}

impl RegistryReply {
    /// Whether it is an error with one of these codes.
    pub fn has_code(&self, codes: &[u32]) -> bool {
        !self.response.status.is_success()
            && self
                .response
                .error()
                .is_some_and(|error| codes.contains(&error.error_code))
    }

    pub fn is_not_found(&self) -> bool {
        self.response.status.as_u16() == 404
    }

    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        self.check()?;
        serde_json::from_slice(&self.response.body).map_err(|_| self.unexpected())
    }

    pub fn unexpected(&self) -> Failure {
        let message = format!(
            "unexpected response from {} (HTTP {})",
            self.url, self.response.status
        );
        Failure::new(Exit::Failed, message)
            .hint("check --schema-registry; `status` and `adopt` need logd's own registry")
    }

    pub fn check(&self) -> Result<(), Failure> {
        let status = self.response.status;
        if status.is_success() {
            return Ok(());
        }
        let error = self.response.error().ok_or_else(|| self.unexpected())?;
        let (code, why) = (
            error.error_code,
            error.message.unwrap_or_else(|| status.to_string()),
        );
        let message = format!("{why} (error {code})");
        let (exit, hint) = match (status.as_u16(), code) {
            (_, 404) => return Err(self.unexpected()),
            (_, SUBJECT_NOT_FOUND) => (Exit::NotFound, LIST_SUBJECTS),
            (_, VERSION_NOT_FOUND) => (Exit::NotFound, LIST_VERSIONS),
            (_, SCHEMA_NOT_FOUND) => (
                Exit::NotFound,
                "`logctl schema status` says whether schemas may have been lost",
            ),
            (403, _) => (
                Exit::Failed,
                "an ACL is missing: an operator's `logctl security denied` shows the command that grants it",
            ),
            (409, _) => (
                Exit::Failed,
                "change the schema, or the level that `logctl schema compatibility SUBJECT` shows",
            ),
            (_, INVALID_SCHEMA) => (
                Exit::Failed,
                "--type selects the format, and each schema that this one uses needs a --reference",
            ),
            (_, NOT_PERMITTED) => (
                Exit::Failed,
                "`logctl schema mode` shows the mode, and `logctl schema status` the limits",
            ),
            (_, STILL_REFERENCED) => (Exit::Failed, "first delete the schemas that refer to it"),
            _ => return Err(Failure::new(Exit::Failed, message)),
        };
        Err(Failure::new(exit, message).hint(hint))
    }
}

const LIST_SUBJECTS: &str = "`logctl schema list --deleted` shows all subjects";
pub const LIST_VERSIONS: &str = "`logctl schema versions SUBJECT --deleted` shows all versions";

pub fn no_subject(subject: &str) -> Failure {
    Failure::not_found(format!("the registry has no subject {subject:?}")).hint(LIST_SUBJECTS)
}
