//! Encodes the key and the value of the produce form with the topic's subjects. Plain text in such a topic would stop its
//! consumers, so whatever prevents the encoding also refuses the record.

use std::sync::Arc;

use http::StatusCode;
use logd_schemas::{Error, Registry, Schema};
use tokio::time::timeout;

use super::scan;
use crate::Viewer;
use crate::pages::forms::FormError;
use crate::render::SOURCE_TIMEOUT;

pub(super) struct TopicSchemas<'a> {
    viewer: &'a Viewer,
    topic: &'a str,
    registry: Arc<Registry>,
}

impl<'a> TopicSchemas<'a> {
    /// `None` without a registry. The viewer must be allowed to write to the topic.
    pub fn new(viewer: &'a Viewer, topic: &'a str) -> Option<Self> {
        let local = || viewer.local_decoders(SOURCE_TIMEOUT).map(Arc::new);
        let registry = viewer.external_registry().cloned().or_else(local)?;
        Some(Self {
            viewer,
            topic,
            registry,
        })
    }

    /// The registry, for `logctl --schema-registry`.
    pub fn option(&self) -> &str {
        self.viewer
            .external_registry()
            .map_or("cluster", |registry| registry.url())
    }

    /// The subject of `part`, which is `key` or `value`, if it exists.
    pub async fn subject(&self, part: &str) -> Result<Option<String>, Error> {
        let subject = format!("{}-{part}", self.topic);
        let exists = async {
            match (
                self.viewer.external_registry(),
                self.viewer.local_registry(),
            ) {
                // The topic's writers learn this without an ACL on the subject, so that they need none for a plain topic.
                (None, Some(local)) => {
                    let exists = local.has_subject(&subject).await;
                    exists.map_err(|error| Error::Unreachable(error.to_string()))
                }
                _ => self.registry.has_subject_now(&subject).await,
            }
        };
        let exists = timeout(SOURCE_TIMEOUT, exists).await;
        let exists = exists.map_err(|_| self.registry.timed_out(SOURCE_TIMEOUT))??;
        Ok(exists.then_some(subject))
    }

    /// `message` names a Protobuf message. Without a subject, the text stays as it is.
    pub async fn encode(
        &self,
        part: &'static str,
        text: String,
        message: Option<String>,
    ) -> Result<Vec<u8>, FormError> {
        let refusal = |status: StatusCode, why: &str| {
            let text = format!(
                "The record was not produced, because its {part} {}. To store text without a schema, select “Raw {part}”.",
                why.trim_end_matches('.')
            );
            FormError {
                field: (status == StatusCode::BAD_REQUEST).then_some(part),
                ..FormError::new(status, text)
            }
        };
        let schema = match self.latest_schema(part).await {
            Ok(None) if message.is_none() => return Ok(text.into_bytes()),
            Ok(None) => {
                return Err(refusal(
                    StatusCode::BAD_REQUEST,
                    "has a message name, but the topic has no schema for it",
                ));
            }
            Ok(Some((schema, false))) => schema,
            Ok(Some((_, true))) => {
                let why =
                    "has a schema with rules, such as encryption, which only a serializer applies";
                return Err(refusal(StatusCode::CONFLICT, why));
            }
            Err(error) => {
                let status = match error {
                    Error::Forbidden(_) => StatusCode::FORBIDDEN,
                    Error::Unreachable(_) => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::CONFLICT,
                };
                return Err(refusal(status, &format!("may need a schema, and {error}")));
            }
        };
        let busy = || {
            FormError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "The record was not produced, because the console is busy. Try again.",
            )
        };
        let permit = scan::reader_permit().await.ok_or_else(busy)?;
        let encoded = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            logd_schemas::encode_bounded(&schema, message.as_deref(), text.as_bytes())
        });
        let encoded = encoded
            .await
            .unwrap_or_else(|error| Err(format!("cannot be encoded: {error}")));
        encoded.map_err(|why| refusal(StatusCode::BAD_REQUEST, &why))
    }

    async fn latest_schema(&self, part: &str) -> Result<Option<(Schema, bool)>, Error> {
        let Some(subject) = self.subject(part).await? else {
            return Ok(None);
        };
        let loaded = timeout(
            SOURCE_TIMEOUT,
            self.registry.subject_with_rules(&subject, None),
        )
        .await;
        loaded
            .map_err(|_| self.registry.timed_out(SOURCE_TIMEOUT))?
            .map(Some)
    }
}
