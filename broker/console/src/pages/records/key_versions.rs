//! Refuses a tombstone or an update whose key is stored with another version of its schema. The schema ID is part of a
//! key, and the form encodes only with the latest version.

use http::StatusCode;
use logd_client_core::{Record, TopicInfo};
use logd_client_tools::inspect::schema_keys::SchemaKeys;

use super::placement::{CHECK_TIMEOUT, may_read, may_replace_keys};
use super::scan;
use crate::Viewer;
use crate::pages::forms::FormError;

pub(super) async fn check(
    viewer: &Viewer,
    topic: &TopicInfo,
    record: &Record,
) -> Result<(), FormError> {
    let key = record.key_bytes();
    let Some((key, own)) = key.and_then(|key| Some((key, logd_schemas::schema_id(key)?))) else {
        return Ok(());
    };
    let is_tombstone = record.value_bytes().is_none();
    // `None` if the topic cannot be read.
    let may_miss = async {
        // Producing needs no permission to read.
        let is_checked =
            is_tombstone || (may_read(viewer, topic) && may_replace_keys(viewer, topic).await?);
        if !is_checked {
            return Some(false);
        }
        let (admin, _permit) = (viewer.client().admin(), scan::reader_permit().await?);
        let keys = SchemaKeys::read(&admin, topic, CHECK_TIMEOUT).await.ok()?;
        let ids = keys.schema_ids(key);
        Some(match ids.is_empty() {
            true => is_tombstone && !keys.is_complete() && keys.has_other_schema(own),
            false => ids != [own],
        })
    };
    let may_miss = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(may_miss)).await;
    let problem = match may_miss.ok().flatten() {
        Some(false) => return Ok(()),
        Some(true) => {
            "the topic has keys with another version of their schema, and the latest version would not replace or delete this one"
        }
        None => "the topic could not be read to find the version of the key's schema",
    };
    let text = format!(
        "The record was not produced, because {problem}. Use logctl produce with --key-subject-version."
    );
    Err(FormError::new(StatusCode::CONFLICT, text).at("key"))
}
