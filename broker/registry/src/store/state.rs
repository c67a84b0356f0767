//! The versions and settings that the committed records describe, and their indexes.

use super::ids::{IdCounter, LogOrigin};
use super::records::{FINGERPRINT_FIELD, RecordKey};
use crate::definition::{SchemaDefinition, integer, parse_object, stored_guid};
use crate::limits::{TOTAL_BYTES_MAX, VERSIONS_MAX};
use crate::messages::{IndexKey, SchemaVersion};
use crate::settings::{Compatibility, Mode, Settings};
use bytes::Bytes;
use logd_base::metrics::SchemaRegistryUsage;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// An index (`None` has all versions), a subject and a version.
type IndexEntry = (Option<IndexKey>, Arc<str>, i32);

type Versions<'a> = Box<dyn DoubleEndedIterator<Item = &'a SchemaVersion> + 'a>;

#[derive(Default)]
pub struct RegistryState {
    versions: BTreeMap<IndexEntry, Arc<SchemaVersion>>,
    /// For each subject, the XOR of its versions' checksums.
    checksums: HashMap<Arc<str>, u64>,
    /// `None` has the global ones.
    settings: HashMap<Option<String>, Settings>,
    counter: Option<IdCounter>,
    highest_seen: Option<i32>,
    usage: SchemaRegistryUsage,
    /// For the keys that logd writes, the other spellings that have a value in the log.
    spellings: HashMap<Bytes, Vec<Bytes>>,
    /// The keys whose last value is unreadable, and why.
    corrupt: HashMap<Bytes, String>,
    /// By subject and version: why some clients cannot read it.
    unreadable: BTreeMap<(String, i32), String>,
}

impl RegistryState {
    /// Applies a committed record.
    pub fn apply(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let Ok(parsed) = RecordKey::parse(key) else {
            return;
        };
        let canonical = parsed.encode();
        if canonical != key {
            let spellings = self.spellings.entry(canonical).or_default();
            spellings.retain(|known| known != key);
            spellings.extend(value.map(|_| key.clone()));
        }
        // Karapace deletes with an empty value.
        match self.apply_value(parsed, value.filter(|value| !value.is_empty())) {
            Ok(()) => self.corrupt.remove(key),
            Err(why) => self.corrupt.insert(key.clone(), why),
        };
    }

    fn apply_value(&mut self, key: RecordKey, value: Option<&Bytes>) -> Result<(), String> {
        let json = value.map_or(Ok(Value::Null), |value| parse_object(value))?;
        match (key, value) {
            (RecordKey::Schema(subject, version), Some(value)) => {
                let id = integer(&json["id"]).ok_or("it has no ID")?;
                let definition = SchemaDefinition::from_json(&json)?;
                let (indexes, is_deleted) =
                    (index_keys(id, &json, &definition), json["deleted"] == true);
                self.highest_seen = self.highest_seen.max(Some(id));
                self.remove(&subject, version)?;
                if !is_deleted && let Err(why) = definition.check_readable() {
                    self.unreadable.insert((subject.clone(), version), why);
                }
                self.insert(
                    SchemaVersion {
                        subject,
                        version,
                        id,
                        is_deleted,
                        value: value.clone(),
                    },
                    indexes,
                );
            }
            (RecordKey::Schema(subject, version), None) => {
                self.highest_seen.get_or_insert(0);
                self.remove(&subject, version)?;
            }
            (RecordKey::Config(subject), _) => {
                let mut settings = self.own_settings(subject.as_deref());
                settings.normalize = json["normalize"].as_bool();
                settings.compatibility = match &json["compatibilityLevel"] {
                    Value::Null => None,
                    name => Some(
                        Compatibility::parse(name)
                            .ok_or("its compatibility level is unknown")?
                            .into(),
                    ),
                };
                self.set_settings(subject, settings);
            }
            (RecordKey::Mode(subject), _) => {
                let mut settings = self.own_settings(subject.as_deref());
                // In Confluent's other modes, a registry accepts no schemas of its own.
                settings.mode =
                    value.map(|_| Mode::parse(&json["mode"]).unwrap_or(Mode::ReadOnly).into());
                self.set_settings(subject, settings);
            }
            (RecordKey::DeleteSubject(subject), Some(_)) => {
                let last = integer(&json["version"]).ok_or("it has no version")?;
                for version in self.select(Some(&subject), &|v| !v.is_deleted && v.version <= last)
                {
                    let indexes = self.remove(&subject, version.version)?;
                    self.insert(
                        SchemaVersion {
                            is_deleted: true,
                            ..version
                        },
                        indexes,
                    );
                }
            }
            (RecordKey::ClearSubject(subject), Some(_)) => {
                for version in self.select(subject.as_deref(), &|v| v.is_deleted) {
                    self.remove(&version.subject, version.version)?;
                }
            }
            (RecordKey::IdCounter, Some(_)) => {
                self.counter = Some(IdCounter::from_json(&json).ok_or("it is not an ID counter")?);
            }
            (
                RecordKey::DeleteSubject(_) | RecordKey::ClearSubject(_) | RecordKey::IdCounter,
                None,
            ) => {}
        }
        Ok(())
    }

    fn insert(&mut self, version: SchemaVersion, indexes: Vec<Option<IndexKey>>) {
        self.usage.subjects += usize::from(!self.has_subject(&version.subject));
        self.usage.versions += 1;
        self.usage.bytes += version.value.len();
        let (subject, version) = (
            Arc::<str>::from(version.subject.as_str()),
            Arc::new(version),
        );
        *self.checksums.entry(subject.clone()).or_default() ^= version.checksum();
        for index in indexes {
            self.versions
                .insert((index, subject.clone(), version.version), version.clone());
        }
    }

    /// Returns the indexes that had the version.
    fn remove(&mut self, subject: &str, version: i32) -> Result<Vec<Option<IndexKey>>, String> {
        let Some(old) = self.version(subject, version) else {
            return Ok(Vec::new());
        };
        let record = parse_object(&old.value)?;
        let indexes = index_keys(old.id, &record, &SchemaDefinition::from_json(&record)?);
        let remaining = self.checksum(subject) ^ old.checksum();
        self.usage.bytes -= old.value.len();
        self.unreadable.remove(&(subject.to_owned(), version));
        self.usage.versions -= 1;
        for index in &indexes {
            self.versions
                .remove(&(index.clone(), subject.into(), version));
        }
        if self.has_subject(subject) {
            self.checksums.insert(subject.into(), remaining);
        } else {
            self.checksums.remove(subject);
            self.usage.subjects -= 1;
        }
        Ok(indexes)
    }

    fn set_settings(&mut self, subject: Option<String>, settings: Settings) {
        match settings == Settings::default() {
            true => self.settings.remove(&subject),
            false => self.settings.insert(subject, settings),
        };
    }

    pub fn version(&self, subject: &str, version: i32) -> Option<&SchemaVersion> {
        self.versions
            .get(&(None, subject.into(), version))
            .map(Arc::as_ref)
    }

    /// The versions in an index, from this subject and version on.
    pub fn scan_from(
        &self,
        index: Option<IndexKey>,
        subject: &str,
        version: i32,
    ) -> impl Iterator<Item = &SchemaVersion> + use<'_> {
        let range = self
            .versions
            .range((index.clone(), subject.into(), version)..);
        range.map_while(move |(entry, version)| (entry.0 == index).then_some(&**version))
    }

    /// The versions in an index, including soft-deleted ones.
    pub fn all(&self, index: Option<IndexKey>) -> impl Iterator<Item = &SchemaVersion> {
        self.scan_from(index, "", 0)
    }

    /// The same for one subject.
    pub fn of_subject(&self, index: Option<IndexKey>, subject: &str) -> Versions<'_> {
        let [first, last] = [0, i32::MAX].map(|version| (index.clone(), subject.into(), version));
        Box::new(
            self.versions
                .range(first..=last)
                .map(|(_, version)| &**version),
        )
    }

    /// Copies of the wanted versions of one subject, or of all.
    pub fn select(
        &self,
        subject: Option<&str>,
        is_wanted: &dyn Fn(&SchemaVersion) -> bool,
    ) -> Vec<SchemaVersion> {
        let versions = self.scan_from(None, subject.unwrap_or_default(), 0);
        let versions = versions.take_while(|v| subject.is_none_or(|subject| v.subject == subject));
        versions.filter(|v| is_wanted(v)).cloned().collect()
    }

    /// The XOR of the checksums of the subject's versions, including soft-deleted ones.
    pub fn checksum(&self, subject: &str) -> u64 {
        self.checksums.get(subject).copied().unwrap_or(0)
    }

    /// A soft-deleted subject counts.
    pub fn has_subject(&self, subject: &str) -> bool {
        self.latest(subject, true).is_some()
    }

    pub fn latest(&self, subject: &str, with_deleted: bool) -> Option<&SchemaVersion> {
        self.of_subject(None, subject)
            .rfind(|v| with_deleted || !v.is_deleted)
    }

    pub fn own_settings(&self, subject: Option<&str>) -> Settings {
        self.settings
            .get(&subject.map(str::to_owned))
            .copied()
            .unwrap_or_default()
    }

    pub fn settings(&self, subject: Option<&str>) -> Settings {
        self.own_settings(subject).over(self.own_settings(None))
    }

    pub fn settings_count(&self) -> usize {
        self.settings.len()
    }

    /// The first subject that has settings of its own, and accepts new schemas.
    pub fn first_writable_subject(&self) -> Option<&str> {
        let subjects = self.settings.keys().filter_map(Option::as_deref);
        subjects
            .filter(|subject| !self.settings(Some(subject)).mode().is_read_only())
            .min()
    }

    /// `None` unless logd has written to the log.
    pub fn stored_counter(&self) -> Option<&IdCounter> {
        self.counter.as_ref()
    }

    pub fn counter(&self, origin: &LogOrigin) -> IdCounter {
        IdCounter::resume(self.stored_counter(), self.highest_seen, origin)
    }

    /// The highest ID in the records of schemas.
    pub fn highest_seen(&self) -> i32 {
        self.highest_seen.unwrap_or(0)
    }

    pub fn other_spellings(&self, key: &Bytes) -> &[Bytes] {
        self.spellings.get(key).map_or(&[], Vec::as_slice)
    }

    /// Describes the records without which the state is incomplete.
    pub fn corrupt_records(&self) -> impl Iterator<Item = String> {
        self.corrupt.iter().map(|(key, why)| {
            format!(
                "the value of the key {:.2000} is unreadable: {why}",
                String::from_utf8_lossy(key)
            )
        })
    }

    /// Describes the versions on which some clients fail, except soft-deleted ones.
    pub fn unreadable_versions(&self) -> impl ExactSizeIterator<Item = String> {
        self.unreadable.iter().map(|((subject, version), why)| {
            format!("some clients fail on version {version} of subject '{subject:.200}': {why}")
        })
    }

    pub fn usage(&self) -> SchemaRegistryUsage {
        let versions = self.usage.versions as f64 / VERSIONS_MAX as f64;
        let ratio = versions.max(self.usage.bytes as f64 / TOTAL_BYTES_MAX as f64);
        SchemaRegistryUsage {
            ratio,
            ..self.usage
        }
    }
}

/// The indexes to which the version with this record belongs.
fn index_keys(id: i32, record: &Value, definition: &SchemaDefinition) -> Vec<Option<IndexKey>> {
    let normalized = match record[FINGERPRINT_FIELD].as_str() {
        Some(fingerprint) => IndexKey::Fingerprint(fingerprint.to_owned()),
        None => IndexKey::Adopted(()),
    };
    let mut keys = vec![
        None,
        Some(IndexKey::Id(id)),
        Some(IndexKey::Guid(definition.guid())),
        Some(IndexKey::Fingerprint(
            definition.fingerprint(&definition.text),
        )),
        Some(normalized),
    ];
    keys.extend(stored_guid(record).map(|guid| Some(IndexKey::Guid(guid))));
    for reference in &definition.references {
        keys.push(Some(IndexKey::reference(
            &reference.subject,
            reference.version,
        )));
    }
    if definition.is_inlinable() {
        keys.push(Some(IndexKey::Inlinable(())));
    }
    keys
}
