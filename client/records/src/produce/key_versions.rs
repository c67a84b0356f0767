//! Refuses a tombstone whose key is stored with another version of its schema, which it would not delete.

use std::time::Duration;

use logctl_common::output::Out;
use logd_client_core::{Admin, Record, TopicInfo};
use logd_client_tools::inspect::schema_keys::SchemaKeys;

const REMAINS: &str =
    "does not delete the same key with other schema IDs; repeat it with each --key-subject-version";
const NOT_FOUND: &str = "has a key that is not in the searched part of the topic; it deletes the key only if that \
                         was written with the same --key-subject-version";

pub(super) struct KeyVersionCheck<'a> {
    admin: Admin,
    topic: &'a TopicInfo,
    /// Whether the user has selected the version.
    is_selected: bool,
    timeout: Duration,
    out: Out,
    /// Read for the first tombstone. The inner value is `None` if that has failed.
    keys: Option<Option<SchemaKeys>>,
}

impl<'a> KeyVersionCheck<'a> {
    pub fn new(
        admin: Admin,
        topic: &'a TopicInfo,
        is_selected: bool,
        timeout: Duration,
        out: Out,
    ) -> Self {
        KeyVersionCheck {
            admin,
            topic,
            is_selected,
            timeout,
            out,
            keys: None,
        }
    }

    /// Returns a warning that continues the record's origin, or the reason to refuse the record.
    pub async fn run(&mut self, record: &Record) -> Result<Option<&'static str>, String> {
        let (Some(key), None) = (record.key_bytes(), record.value_bytes()) else {
            return Ok(None);
        };
        if self.keys.is_none() {
            let keys = SchemaKeys::read(&self.admin, self.topic, self.timeout).await;
            if let Err(error) = &keys {
                self.out.warn(&format!(
                    "cannot check that the topic's keys have the same schema version as the tombstones: {error}\n  \
                     hint: --key-subject-version selects the version"
                ));
            }
            self.keys = Some(keys.ok());
        }
        let (Some(Some(keys)), Some(own)) = (&self.keys, logd_schemas::schema_id(key)) else {
            return Ok(None);
        };
        let ids = keys.schema_ids(key);
        // A key that is stored with several versions can be deleted only one version at a time.
        let may_delete = ids.contains(&own) || !keys.is_complete();
        match ids.iter().find(|id| **id != own) {
            None => Ok((ids.is_empty() && may_delete).then_some(NOT_FOUND)),
            Some(_) if self.is_selected && may_delete => Ok(Some(REMAINS)),
            Some(other) => Err(format!(
                "the key is stored with schema {other}, so a tombstone with schema {own} would not delete it; pass \
                 --key-subject-version with the version that has the ID {other}"
            )),
        }
    }
}
