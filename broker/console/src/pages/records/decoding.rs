//! Decodes keys and values while a page scans records, with the configured schema registry or else the broker's own.

use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use logd_proto::record_batch::Record;
use logd_schemas::{Decoded, Error, Registry};
use tokio::runtime::Handle;

use super::super::payload::Format;
use crate::Viewer;
use crate::render::{Notices, SOURCE_TIMEOUT};

/// A scan checks its deadline only between batches, and each small record of a batch can expand to much JSON.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The JSON of a key or value, or why there is none. `None` if no attempt was made.
pub(super) type Attempt = Option<Result<Decoded, String>>;

pub(super) struct Attempts {
    pub key: Attempt,
    pub value: Attempt,
}

impl Attempts {
    pub fn json(&self) -> impl Iterator<Item = &[u8]> {
        let decoded = self.key.iter().chain(&self.value).flatten();
        decoded.map(|decoded| decoded.json.as_slice())
    }
}

/// Lives for one page.
pub(super) struct Decoding {
    registry: Option<Arc<Registry>>,
    is_local: bool,
    key_subject: String,
    value_subject: String,
    runtime: Handle,
    /// Set by the first key or value with a prefix.
    deadline: OnceLock<Instant>,
    /// Why schemas are missing. Once it is set, this page sends no further request.
    trouble: OnceLock<String>,
}

impl Decoding {
    /// The formats Text and Hex show the stored bytes.
    pub fn new(viewer: &Viewer, topic: &str, format: Format) -> Arc<Decoding> {
        let decodes = matches!(format, Format::Auto | Format::Json);
        let external = viewer.external_registry();
        // It gives up before the page does, so that the page can show the registry's reason.
        let local = || viewer.local_decoders(SOURCE_TIMEOUT * 9 / 10).map(Arc::new);
        Arc::new(Decoding {
            registry: external.cloned().or_else(local).filter(|_| decodes),
            is_local: external.is_none(),
            key_subject: format!("{topic}-key"),
            value_subject: format!("{topic}-value"),
            runtime: Handle::current(),
            deadline: OnceLock::new(),
            trouble: OnceLock::new(),
        })
    }

    /// Blocks while a schema is fetched, so it belongs on a scan's thread.
    pub fn decode(&self, record: &Record<'_>) -> Attempts {
        Attempts {
            key: record.key.and_then(|key| self.attempt_key(key)),
            value: record
                .value
                .and_then(|value| self.attempt(value, &self.value_subject)),
        }
    }

    fn attempt(&self, bytes: &[u8], subject: &str) -> Attempt {
        let (registry, id) = (self.registry.as_ref()?, logd_schemas::schema_id(bytes)?);
        if Instant::now() > *self.deadline.get_or_init(|| Instant::now() + TIME_MAX) {
            let why = format!("decoding took more than {} s", TIME_MAX.as_secs());
            self.trouble.get_or_init(|| why.clone());
            return Some(Err(why));
        }
        let decoder = match registry.cached(id, subject) {
            Some(known) => known.map_err(|error| error.to_string()),
            None => {
                let (shared, subject) = (registry.clone(), subject.to_owned());
                let request = async move { shared.decoder(id, &subject).await };
                self.fetch(registry, &format!("schema {id}"), request)
            }
        };
        Some(decoder.and_then(|decoder| decoder.decode(bytes)))
    }

    fn attempt_key(&self, key: &[u8]) -> Attempt {
        let registry = self.registry.as_ref()?;
        if logd_schemas::schema_id(key).is_none() || !logd_schemas::may_be_long(key) {
            return self.attempt(key, &self.key_subject);
        }
        let has_subject = match registry.cached_subject(&self.key_subject) {
            Some(known) => known.map_err(|error| error.to_string()),
            None => {
                let (shared, subject) = (registry.clone(), self.key_subject.clone());
                let request = async move { shared.has_subject(&subject).await };
                self.fetch(
                    registry,
                    &format!("subject {:?}", self.key_subject),
                    request,
                )
            }
        };
        match has_subject {
            Ok(true) => self.attempt(key, &self.key_subject),
            Ok(false) => None,
            Err(why) => Some(Err(why)),
        }
    }

    /// A fetch that outlasts the page goes on until the registry's own timeout, for the benefit of the next page.
    fn fetch<T: Send + 'static>(
        &self,
        registry: &Registry,
        what: &str,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, String> {
        if self.trouble.get().is_none() {
            let (sender, receiver) = mpsc::sync_channel(1);
            let timed_out = registry.timed_out(SOURCE_TIMEOUT);
            let fetching = async move { sender.send(request.await).ok() };
            self.runtime.spawn(fetching);
            match receiver
                .recv_timeout(SOURCE_TIMEOUT)
                .unwrap_or(Err(timed_out))
            {
                Ok(fetched) => return Ok(fetched),
                Err(error) if error.concerns_one_schema() => return Err(error.to_string()),
                Err(error) => self.trouble.get_or_init(|| error.to_string()),
            };
        }
        Err(format!("{what} could not be loaded"))
    }

    /// For the page's `logctl` command. `None` unless a record has needed the registry.
    pub fn registry_url(&self) -> Option<&str> {
        self.deadline
            .get()
            .and(self.registry.as_deref())
            .map(|registry| {
                if self.is_local {
                    "cluster"
                } else {
                    registry.url()
                }
            })
    }

    pub fn report(&self, notices: &Notices) {
        if let Some(why) = self.trouble.get() {
            notices.warn(format!(
                "Could not read some records with their schemas, so they are shown and searched as bytes: {why}."
            ));
        }
    }
}
