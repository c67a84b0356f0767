//! Refuses a tombstone or an update whose key is stored with another version of its schema, which it would not replace.

use std::time::Duration;

use logd_client_core::{Admin, Record, TopicInfo};
use logd_client_tools::inspect::schema_keys::SchemaKeys;

const REMAINS: &str = "does not replace or delete the same key with other schema IDs; delete it with each --key-subject-version";
const NOT_FOUND: &str = "the key is not in the searched part of the topic, which has keys with other schema IDs; pass \
                         --key-subject-version with the version that the key was written with";

pub(super) struct KeyVersionCheck<'a> {
    admin: Admin,
    topic: &'a TopicInfo,
    /// Whether the user has selected the version.
    is_selected: bool,
    is_compacted: bool,
    timeout: Duration,
    /// Read for the first record that is meant to replace or delete its key.
    keys: Option<Result<SchemaKeys, String>>,
}

impl<'a> KeyVersionCheck<'a> {
    pub fn new(
        admin: Admin,
        topic: &'a TopicInfo,
        is_selected: bool,
        is_compacted: bool,
        timeout: Duration,
    ) -> Self {
        KeyVersionCheck {
            admin,
            topic,
            is_selected,
            is_compacted,
            timeout,
            keys: None,
        }
    }

    /// Returns a warning, which is printed after the record's origin, or the reason to refuse the
    /// record.
    pub async fn run(&mut self, record: &Record) -> Result<Option<&'static str>, String> {
        let is_tombstone = record.value_bytes().is_none();
        let key = record
            .key_bytes()
            .filter(|_| is_tombstone || self.is_compacted);
        let Some((key, own)) = key.and_then(|key| Some((key, logd_schemas::schema_id(key)?)))
        else {
            return Ok(None);
        };
        if self.keys.is_none() {
            let keys = SchemaKeys::read(&self.admin, self.topic, self.timeout).await;
            self.keys = Some(keys.map_err(|error| error.to_string()));
        }
        let keys = match &self.keys {
            Some(Ok(keys)) => keys,
            Some(Err(error)) if is_tombstone && !self.is_selected => {
                return Err(format!(
                    "cannot find the schema version of the stored key: {error}; pass --key-subject-version"
                ));
            }
            // Producing needs no permission to read.
            _ => return Ok(None),
        };
        let ids = keys.schema_ids(key);
        let may_be_missed = ids.is_empty() && !keys.is_complete() && keys.has_other_schema(own);
        // A key that is stored with several versions can be deleted only one version at a time.
        let has_effect = !is_tombstone || ids.contains(&own) || !keys.is_complete();
        match ids.iter().find(|id| **id != own) {
            None if may_be_missed && is_tombstone && !self.is_selected => Err(NOT_FOUND.to_owned()),
            None => Ok(None),
            Some(_) if self.is_selected && has_effect => Ok(Some(REMAINS)),
            Some(other) => Err(format!(
                "the key is stored with schema {other}, so a record with schema {own} would not replace or delete it; pass \
                 --key-subject-version with the version that has the ID {other}"
            )),
        }
    }
}
