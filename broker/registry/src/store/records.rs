//! The keys of `_schemas`, which are Confluent's. This is a format.

use crate::definition::{integer, parse_object};
use bytes::Bytes;
use serde_json::Value;

/// The field of a version's record that has the fingerprint of its normalized form.
pub const FINGERPRINT_FIELD: &str = "logdFingerprint";

/// The subject of the `NOOP` key under which logd stores its ID counter. Other registries skip such keys.
const ID_COUNTER_SUBJECT: &str = "__logd_ids";

/// A subject of `None` is the whole registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordKey {
    Schema(String, i32),
    Config(Option<String>),
    Mode(Option<String>),
    /// Soft-deletes the versions up to the one in its value.
    DeleteSubject(String),
    /// Removes the soft-deleted versions. Only other registries write it.
    ClearSubject(Option<String>),
    IdCounter,
}

/// Why a record has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IgnoredKey {
    Noop,
    /// It belongs to this context, which has IDs of its own.
    Context(String),
    /// Confluent's server skips the keys that it cannot read, too.
    Unknown,
}

impl RecordKey {
    pub fn parse(bytes: &[u8]) -> Result<Self, IgnoredKey> {
        let key = parse_object(bytes).map_err(|_| IgnoredKey::Unknown)?;
        let subject = key["subject"].as_str();
        match key["keytype"].as_str() {
            Some("NOOP") if subject == Some(ID_COUNTER_SUBJECT) => return Ok(Self::IdCounter),
            Some("NOOP" | "CONTEXT") => return Err(IgnoredKey::Noop),
            _ => {}
        }
        if let Some(qualified) = subject.and_then(|subject| subject.strip_prefix(":.")) {
            let context = qualified.split(':').next().unwrap_or_default();
            return Err(IgnoredKey::Context(context.to_owned()));
        }
        match (
            key["keytype"].as_str(),
            subject.map(str::to_owned),
            integer(&key["version"]),
        ) {
            (Some("SCHEMA"), Some(subject), Some(version @ 1..)) => {
                Ok(Self::Schema(subject, version))
            }
            (Some("CONFIG"), subject, _) => Ok(Self::Config(subject)),
            (Some("MODE"), subject, _) => Ok(Self::Mode(subject)),
            (Some("DELETE_SUBJECT"), Some(subject), _) => Ok(Self::DeleteSubject(subject)),
            (Some("CLEAR_SUBJECT"), subject, _) => Ok(Self::ClearSubject(subject)),
            _ => Err(IgnoredKey::Unknown),
        }
    }

    /// Compaction compares bytes, so the order of the fields is fixed.
    pub fn encode(&self) -> Bytes {
        let (kind, subject) = match self {
            Self::Schema(subject, _) => ("SCHEMA", Some(subject.as_str())),
            Self::Config(subject) => ("CONFIG", subject.as_deref()),
            Self::Mode(subject) => ("MODE", subject.as_deref()),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(subject.as_str())),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", subject.as_deref()),
            Self::IdCounter => ("NOOP", Some(ID_COUNTER_SUBJECT)),
        };
        let rest = match self {
            Self::Schema(_, version) => format!(r#""version":{version},"magic":1"#),
            _ => r#""magic":0"#.to_owned(),
        };
        let subject = Value::from(subject);
        format!(r#"{{"keytype":"{kind}","subject":{subject},{rest}}}"#).into()
    }
}
