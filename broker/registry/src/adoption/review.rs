//! Finds what logd would lose or serve differently if it took over another registry's records. Pure.

use crate::definition::{object, parse_object};
use crate::messages::{IndexKey, SchemaVersion};
use crate::references::ReferenceResolver;
use crate::settings::unsupported_setting;
use crate::store::{IgnoredKey, RecordKey, RegistryState};
use bytes::Bytes;
use logd_schemas::ParsedSchema;
use serde_json::Value;
use std::collections::HashMap;

/// Of each kind, so many findings are listed.
const FINDINGS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    #[default]
    Warning,
    NeedsForce,
    Error,
}

#[derive(Default)]
pub struct AdoptionReview {
    state: RegistryState,
    records: u64,
    /// By key: the records that logd ignores in whole or in part, and that have no tombstone.
    ignored: HashMap<Bytes, (&'static str, String)>,
    findings: Vec<Value>,
    worst: Severity,
}

impl AdoptionReview {
    pub fn add_finding(&mut self, kind: &str, severity: Severity, message: &str) {
        self.worst = self.worst.max(severity);
        let message = match self
            .findings
            .iter()
            .filter(|finding| finding["kind"] == kind)
            .count()
        {
            ..FINDINGS_MAX => message,
            _ => "there are more findings of this kind",
        };
        let severity = ["warning", "needs_force", "error"][severity as usize];
        let finding = object(vec![
            ("kind", kind.into()),
            ("severity", severity.into()),
            ("message", message.into()),
        ]);
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Fails if the topic has far more than a registry may hold.
    pub fn add_record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), String> {
        self.records += 1;
        let Some(key) = key.map(Bytes::copy_from_slice) else {
            let why = "the topic has records without a key, so move the schemas with the mode IMPORT instead";
            self.add_finding("corrupt_record", Severity::Error, why);
            return Ok(());
        };
        match value.and_then(|value| ignored_part(&key, value)) {
            Some(finding) => self.ignored.insert(key.clone(), finding),
            None => self.ignored.remove(&key),
        };
        self.state
            .apply(&key, value.map(Bytes::copy_from_slice).as_ref());
        match self.state.usage().ratio > 2.0 || self.ignored.len() > crate::limits::VERSIONS_MAX {
            true => Err("it holds much more than the registry's limits allow".into()),
            false => Ok(()),
        }
    }

    /// Checks the final state, which parses every schema. Returns the worst severity, or `None` if it was cancelled.
    pub fn finish(&mut self, is_cancelled: &dyn Fn() -> bool) -> Option<Severity> {
        let state = std::mem::take(&mut self.state);
        for (kind, message) in std::mem::take(&mut self.ignored).values() {
            self.add_finding(kind, Severity::NeedsForce, message);
        }
        for why in state.corrupt_records() {
            self.add_finding(
                "corrupt_record",
                Severity::Error,
                &format!("{why}; write a tombstone for it"),
            );
        }
        if state.usage().versions == 0 {
            let why = "the topic has no schemas; if it was a mirror, its link may have lacked Read on _schemas by that name";
            self.add_finding("empty", Severity::NeedsForce, why);
        }
        if state.usage().ratio >= 1.0 {
            self.add_finding(
                "full",
                Severity::NeedsForce,
                "the registry would be at its limit, and accept no new schema",
            );
        }
        if !state.is_read_only() {
            // The registry of another logd cluster does not write to this topic, and may be gone.
            let severity = state
                .stored_counter()
                .map_or(Severity::NeedsForce, |_| Severity::Warning);
            let why = "the previous registry is not in the mode READONLY: schemas that it has not yet written to this topic are lost";
            self.add_finding("writable", severity, why);
        }
        for version in state.all(Some(IndexKey::Adopted(()))) {
            if is_cancelled() {
                return None;
            }
            self.check_version(&state, version);
        }
        self.state = state;
        Some(self.worst)
    }

    fn check_version(&mut self, state: &RegistryState, version: &SchemaVersion) {
        let name =
            |v: &SchemaVersion| format!("version {} of subject '{:.200}'", v.version, v.subject);
        let identity = normalized_fingerprint(state, version);
        if let Err(why) = &identity {
            let message = format!(
                "{} is served, but no schema can be checked against it: {why}",
                name(version)
            );
            self.add_finding("unparsable_schema", Severity::Warning, &message);
        }
        let mut same_id = state.all(Some(IndexKey::Id(version.id)));
        if let Some(other) = same_id.find(|other| !std::ptr::eq(*other, version))
            && other.definition() != version.definition()
            && (identity.is_err() || identity != normalized_fingerprint(state, other))
        {
            let (id, own, other) = (version.id, name(version), name(other));
            let message = format!(
                "{own} has the ID {id}, but another schema than {other}; write a tombstone for the wrong one"
            );
            self.add_finding("conflicting_id", Severity::Error, &message);
        }
    }

    pub fn report(self, adopted: bool, already_adopted: bool) -> Value {
        let usage = self.state.usage();
        object(vec![
            ("adopted", adopted.into()),
            ("already_adopted", already_adopted.into()),
            ("records", self.records.into()),
            ("subjects", usage.subjects.into()),
            ("versions", usage.versions.into()),
            ("highest_id", self.state.highest_seen().into()),
            ("mode", self.state.settings(None).mode().name().into()),
            (
                "findings",
                Value::Array(if already_adopted {
                    Vec::new()
                } else {
                    self.findings
                }),
            ),
        ])
    }
}

fn ignored_part(key: &[u8], value: &[u8]) -> Option<(&'static str, String)> {
    match RecordKey::parse(key) {
        Err(IgnoredKey::Context(context)) => Some((
            "context",
            format!("the context '.{context:.200}' would not be served"),
        )),
        Err(IgnoredKey::Unknown) => Some((
            "unknown_record",
            format!(
                "the key {:.200} would be ignored",
                String::from_utf8_lossy(key)
            ),
        )),
        Ok(RecordKey::Config(subject)) => {
            let setting = unsupported_setting(&parse_object(value).ok()?)?;
            let scope = subject.map_or("the registry".into(), |subject| {
                format!("subject '{subject:.200}'")
            });
            Some((
                "unsupported_setting",
                format!("the setting {setting} of {scope} would no longer apply"),
            ))
        }
        Ok(RecordKey::Schema(subject, _))
            if parse_object(value).ok()?["metadata"]["sensitive"][0].is_string() =>
        {
            Some((
                "sensitive_metadata",
                format!(
                    "the sensitive metadata of subject '{subject:.200}' would be served as it is stored, perhaps encrypted"
                ),
            ))
        }
        Ok(_) | Err(IgnoredKey::Noop) => None,
    }
}

fn normalized_fingerprint(
    state: &RegistryState,
    version: &SchemaVersion,
) -> Result<String, String> {
    let definition = version.definition().map_err(|error| error.message)?;
    let mut resolver = ReferenceResolver::new(&definition)?;
    while let Some(reference) = resolver.next_missing() {
        let target = state.version(&reference.subject, reference.version);
        resolver.add(
            reference,
            target.and_then(|target| target.definition().ok()),
        )?;
    }
    let parsed = ParsedSchema::parse(&resolver.finish()).map_err(|error| error.to_string())?;
    Ok(definition.fingerprint(&parsed.identity()))
}
