//! The requests to the coordinator, and its responses. This is a format between brokers.

use crate::definition::{SchemaDefinition, parse_object};
use crate::error::{ApiError, ErrorCode, Result};
use crate::settings::Settings;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde_json::Value;

#[derive(Clone, prost::Message)]
pub struct Request {
    /// `None` means all subjects, or the global settings.
    #[prost(string, optional, tag = "1")]
    pub subject: Option<String>,
    #[prost(oneof = "Operation", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub operation: Option<Operation>,
}

impl Request {
    pub fn new(subject: Option<&str>, operation: Operation) -> Self {
        Self {
            subject: subject.map(str::to_owned),
            operation: Some(operation),
        }
    }

    pub fn is_change(&self) -> bool {
        use Operation::{Alter, Delete, Register};
        matches!(self.operation, Some(Register(_) | Delete(_) | Alter(_)))
    }
}

#[derive(Clone, prost::Oneof)]
pub enum Operation {
    #[prost(message, tag = "2")]
    Scan(Scan),
    #[prost(message, tag = "3")]
    Get(GetVersion),
    /// Returns the settings, and the subject's latest version if it has one.
    #[prost(message, tag = "4")]
    Describe(()),
    #[prost(message, tag = "5")]
    Status(()),
    #[prost(message, tag = "6")]
    Register(Box<Registration>),
    #[prost(message, tag = "7")]
    Delete(Deletion),
    #[prost(message, tag = "8")]
    Alter(SettingsChange),
}

/// A property by which versions are found.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Oneof)]
pub enum IndexKey {
    #[prost(int32, tag = "1")]
    Id(i32),
    #[prost(string, tag = "2")]
    Guid(String),
    /// Of the stored text, or of the normalized form.
    #[prost(string, tag = "3")]
    Fingerprint(String),
    /// `SUBJECT/VERSION` of a reference.
    #[prost(string, tag = "4")]
    Reference(String),
    /// Another registry wrote the version, so the fingerprint of its normalized form is unknown.
    #[prost(message, tag = "5")]
    Adopted(()),
    /// An Avro schema with references. Brokers of 0.1.4 ask for these, to compare them with those types defined in place.
    #[prost(message, tag = "11")]
    Inlinable(()),
}

impl IndexKey {
    pub fn reference(subject: &str, version: i32) -> Self {
        Self::Reference(format!("{subject}/{version}"))
    }
}

/// Lists a page of versions, in the order of subject and version.
#[derive(Clone, prost::Message)]
pub struct Scan {
    /// `None` selects all.
    #[prost(oneof = "IndexKey", tags = "1, 2, 3, 4, 5, 11")]
    pub index: Option<IndexKey>,
    #[prost(string, tag = "6")]
    pub subject_prefix: String,
    #[prost(bool, tag = "7")]
    pub with_deleted: bool,
    #[prost(bool, tag = "8")]
    pub with_values: bool,
    /// Only the last version of each subject that is not deleted, or else its last deleted one.
    #[prost(bool, tag = "9")]
    pub latest_only: bool,
    /// [`Response::next`] of the previous page.
    #[prost(message, optional, tag = "10")]
    pub from: Option<SchemaVersion>,
}

#[derive(Clone, Copy, prost::Message)]
pub struct GetVersion {
    /// May be `LATEST`.
    #[prost(int32, tag = "1")]
    pub version: i32,
    #[prost(bool, tag = "2")]
    pub with_deleted: bool,
}

/// A schema that a broker has checked, and the state against which it did so.
#[derive(Clone, prost::Message)]
pub struct Registration {
    /// The JSON of a [`SchemaDefinition`].
    #[prost(string, tag = "1")]
    pub definition: String,
    /// Of the normalized form.
    #[prost(string, tag = "2")]
    pub fingerprint: String,
    #[prost(int32, optional, tag = "3")]
    pub id: Option<i32>,
    /// With `LATEST`, an equal earlier version does not count.
    #[prost(int32, optional, tag = "4")]
    pub version: Option<i32>,
    #[prost(message, required, tag = "5")]
    pub checked_settings: Settings,
    #[prost(message, optional, tag = "6")]
    pub checked_latest: Option<SchemaVersion>,
    #[prost(message, repeated, tag = "7")]
    pub checked_references: Vec<SchemaVersion>,
}

#[derive(Clone, Copy, prost::Message)]
pub struct Deletion {
    /// `None` deletes the subject. May be `LATEST`.
    #[prost(int32, optional, tag = "1")]
    pub version: Option<i32>,
    #[prost(bool, tag = "2")]
    pub is_permanent: bool,
}

/// Its response has the previous settings.
#[derive(Clone, Copy, prost::Message)]
pub struct SettingsChange {
    /// Otherwise it concerns the configuration.
    #[prost(bool, tag = "1")]
    pub is_mode: bool,
    /// `None` returns to the defaults.
    #[prost(message, optional, tag = "2")]
    pub values: Option<Settings>,
    /// Allows the mode IMPORT although there are schemas.
    #[prost(bool, tag = "3")]
    pub force: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SchemaVersion {
    #[prost(string, tag = "1")]
    pub subject: String,
    #[prost(int32, tag = "2")]
    pub version: i32,
    #[prost(int32, tag = "3")]
    pub id: i32,
    #[prost(bool, tag = "4")]
    pub is_deleted: bool,
    /// The value of its record; empty if it was not requested.
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
}

impl SchemaVersion {
    pub fn without_value(&self) -> Self {
        Self {
            value: Bytes::new(),
            ..self.clone()
        }
    }

    /// Whether it has this ID and this version, as far as they are given.
    pub fn matches(&self, id: Option<i32>, version: Option<i32>) -> bool {
        id.is_none_or(|id| id == self.id) && version.is_none_or(|version| version == self.version)
    }

    /// Its part of [`Response::subject_checksum`].
    pub fn checksum(&self) -> u64 {
        let fields = [self.version, self.id, i32::from(self.is_deleted)].map(i32::to_be_bytes);
        let hash = digest(&SHA256, fields.as_flattened());
        let first = hash.as_ref().first_chunk::<8>();
        first.map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    pub fn record(&self) -> Result<Value> {
        parse_object(&self.value).map_err(|why| self.unreadable(&why))
    }

    pub fn definition(&self) -> Result<SchemaDefinition> {
        SchemaDefinition::from_json(&self.record()?).map_err(|why| self.unreadable(&why))
    }

    pub fn unreadable(&self, why: &str) -> ApiError {
        ErrorCode::Store.with(format!(
            "The record of schema {} is unreadable: {why}",
            self.id
        ))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    #[prost(message, optional, tag = "1")]
    pub error: Option<ApiError>,
    #[prost(message, repeated, tag = "2")]
    pub versions: Vec<SchemaVersion>,
    /// Where a scan continues.
    #[prost(message, optional, tag = "3")]
    pub next: Option<SchemaVersion>,
    #[prost(message, required, tag = "4")]
    pub own_settings: Settings,
    /// With the global ones.
    #[prost(message, required, tag = "5")]
    pub settings: Settings,
    /// The numbers of the deleted versions.
    #[prost(int32, repeated, tag = "6")]
    pub deleted: Vec<i32>,
    /// A registration was checked against a state that has changed since.
    #[prost(bool, tag = "7")]
    pub is_outdated: bool,
    /// The JSON of a status, or of an adoption's report.
    #[prost(string, tag = "8")]
    pub report: String,
    /// In a scan of one subject, the XOR of the checksums of all its versions, whether or not they are selected. Brokers
    /// of 0.1.5 neither send nor read it.
    #[prost(fixed64, optional, tag = "9")]
    pub subject_checksum: Option<u64>,
}

impl Response {
    pub fn of_version(version: SchemaVersion) -> Self {
        Self {
            versions: vec![version],
            ..Self::default()
        }
    }

    pub fn of_report(report: &Value) -> Self {
        Self {
            report: report.to_string(),
            ..Self::default()
        }
    }

    pub fn failure(error: ApiError) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    pub fn into_result(mut self) -> Result<Self> {
        self.error.take().map_or(Ok(self), Err)
    }

    pub fn into_version(mut self) -> Result<SchemaVersion> {
        let missing = || ErrorCode::Store.with("The coordinator's response lacks the schema.");
        self.versions.pop().ok_or_else(missing)
    }
}
