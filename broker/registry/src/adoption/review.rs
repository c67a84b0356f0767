//! Finds what logd would lose or serve differently if it took over another registry's records. Pure.

use crate::definition::{object, parse_object};
use crate::messages::{IndexKey, SchemaVersion};
use crate::references::ReferenceResolver;
use crate::settings::unsupported_setting;
use crate::spellings::{Fingerprints, SpellingCache, fingerprints};
use crate::store::{IgnoredKey, RecordKey, RegistryState};
use bytes::Bytes;
use serde_json::Value;
use std::collections::{HashMap, HashSet};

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
pub struct Findings {
    listed: Vec<Value>,
    pub worst: Severity,
}

impl Findings {
    pub fn add(&mut self, kind: &str, severity: Severity, message: &str) {
        self.worst = self.worst.max(severity);
        let message = match self
            .listed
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
        if !self.listed.contains(&finding) {
            self.listed.push(finding);
        }
    }
}

/// Takes more records at any time, and then parses only what those have changed.
#[derive(Default)]
pub struct AdoptionReview {
    state: RegistryState,
    records: u64,
    has_keyless_records: bool,
    /// By key: the records that logd ignores in whole or in part, and that have no tombstone.
    ignored: HashMap<Bytes, (&'static str, String)>,
    /// The known keys whose last value is empty.
    emptied: HashSet<Bytes>,
    /// By subject and version: the fingerprint of its identity, or why it is not valid.
    parsed: HashMap<(String, i32), Result<String, String>>,
}

impl AdoptionReview {
    /// Fails if the topic has far more than a registry may hold.
    pub fn add_record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), String> {
        self.records += 1;
        let Some(key) = key.map(Bytes::copy_from_slice) else {
            self.has_keyless_records = true;
            return Ok(());
        };
        let (parsed, content) = (
            RecordKey::parse(&key),
            value.filter(|value| !value.is_empty()),
        );
        match content.and_then(|value| ignored_part(&key, value)) {
            Some(finding) => self.ignored.insert(key.clone(), finding),
            None => self.ignored.remove(&key),
        };
        match parsed.is_ok() && value != content {
            true => self.emptied.insert(key.clone()),
            false => self.emptied.remove(&key),
        };
        match parsed {
            Ok(RecordKey::Schema(subject, version)) => self.forget_parsed(subject, version),
            Ok(RecordKey::ClearSubject(_)) => self.parsed.clear(),
            _ => {}
        }
        self.state
            .apply(&key, value.map(Bytes::copy_from_slice).as_ref());
        let others = self.ignored.len().max(self.emptied.len() / 10);
        match self.state.usage().ratio > 2.0 || others > crate::limits::VERSIONS_MAX {
            true => Err("it holds much more than the registry's limits allow".into()),
            false => Ok(()),
        }
    }

    /// Forgets the result for a version, and for all that refer to it, directly or not.
    fn forget_parsed(&mut self, subject: String, version: i32) {
        if self.parsed.is_empty() {
            return;
        }
        let (mut pending, mut seen) = (vec![(subject, version)], HashSet::new());
        while let Some(key) = pending.pop() {
            if seen.insert(key.clone()) {
                let users = self.state.all(Some(IndexKey::reference(&key.0, key.1)));
                pending.extend(users.map(key_of));
                self.parsed.remove(&key);
            }
        }
    }

    /// Parses at least one version, and more until `should_pause`. Returns whether all are parsed.
    pub fn parse_versions(
        &mut self,
        cache: &SpellingCache,
        should_pause: &dyn Fn() -> bool,
    ) -> bool {
        for version in self.state.all(Some(IndexKey::Adopted(()))) {
            if self.parsed.contains_key(&key_of(version)) {
                continue;
            }
            let found = parse(&self.state, version).inspect(|found| cache.insert(version, found));
            self.parsed.insert(key_of(version), found.map(identity));
            if should_pause() {
                return false;
            }
        }
        true
    }

    pub fn progress(&self) -> Value {
        object(vec![
            ("records", self.records.into()),
            ("versions", self.state.usage().versions.into()),
            ("checked_versions", self.parsed.len().into()),
        ])
    }

    /// All versions must be parsed.
    pub fn find(&self, findings: &mut Findings) {
        let state = &self.state;
        if self.has_keyless_records {
            let why = "the topic has records without a key, so move the schemas with the mode IMPORT instead";
            findings.add("corrupt_record", Severity::Error, why);
        }
        for (kind, message) in self.ignored.values() {
            findings.add(kind, Severity::NeedsForce, message);
        }
        for message in state.unreadable_versions() {
            findings.add("unreadable_by_clients", Severity::Warning, &message);
        }
        for why in state.corrupt_records() {
            findings.add(
                "corrupt_record",
                Severity::Error,
                &format!("{why}; write a tombstone for it"),
            );
        }
        if state.usage().versions == 0 {
            let why = "the topic has no schemas; if it was a mirror, its link may have lacked Read on _schemas by that name";
            findings.add("empty", Severity::NeedsForce, why);
        }
        if state.usage().ratio >= 1.0 {
            findings.add(
                "full",
                Severity::NeedsForce,
                "the registry would be at its limit, and accept no new schema",
            );
        }
        let writable = if state.settings(None).mode().is_read_only() {
            let subject = state.first_writable_subject();
            subject.map(|subject| format!("subject '{subject:.200}' of the previous registry"))
        } else {
            Some("the previous registry".to_owned())
        };
        if let Some(writable) = writable {
            // The registry of another logd cluster does not write to this topic, and may be gone.
            let severity = state
                .stored_counter()
                .map_or(Severity::NeedsForce, |_| Severity::Warning);
            let why = format!(
                "{writable} is not in the mode READONLY: schemas that it has not yet written to this topic are lost"
            );
            findings.add("writable", severity, &why);
        }
        for version in state.all(Some(IndexKey::Adopted(()))) {
            self.check_version(version, findings);
        }
    }

    fn identity_of(&self, version: &SchemaVersion) -> Result<String, String> {
        let known = self.parsed.get(&key_of(version)).cloned();
        known.unwrap_or_else(|| parse(&self.state, version).map(identity))
    }

    fn check_version(&self, version: &SchemaVersion, findings: &mut Findings) {
        let name =
            |v: &SchemaVersion| format!("version {} of subject '{:.200}'", v.version, v.subject);
        let identity = self.identity_of(version);
        if let Err(why) = &identity {
            let message = format!(
                "{} is served, but no schema can be checked against it: {why}",
                name(version)
            );
            findings.add("unparsable_schema", Severity::Warning, &message);
        }
        let mut same_id = self.state.all(Some(IndexKey::Id(version.id)));
        if let Some(other) = same_id.find(|other| !std::ptr::eq(*other, version))
            && other.definition() != version.definition()
            && (identity.is_err() || identity != self.identity_of(other))
        {
            let (id, own, other) = (version.id, name(version), name(other));
            let message = format!(
                "{own} has the ID {id}, but another schema than {other}; write a tombstone for the wrong one"
            );
            findings.add("conflicting_id", Severity::Error, &message);
        }
    }

    pub fn report(&self, findings: Findings, adopted: bool, already_adopted: bool) -> Value {
        let usage = self.state.usage();
        object(vec![
            ("adopted", adopted.into()),
            ("already_adopted", already_adopted.into()),
            ("records", self.records.into()),
            ("subjects", usage.subjects.into()),
            ("versions", usage.versions.into()),
            ("highest_id", self.state.highest_seen().into()),
            ("mode", self.state.settings(None).mode().name().into()),
            ("findings", Value::Array(findings.listed)),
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

fn key_of(version: &SchemaVersion) -> (String, i32) {
    (version.subject.clone(), version.version)
}

fn identity(mut fingerprints: Fingerprints) -> String {
    fingerprints.swap_remove(0).1
}

fn parse(state: &RegistryState, version: &SchemaVersion) -> Result<Fingerprints, String> {
    let definition = version.definition().map_err(|error| error.message)?;
    let mut resolver = ReferenceResolver::new(&definition)?;
    while let Some(reference) = resolver.next_missing() {
        let target = state.version(&reference.subject, reference.version);
        resolver.add(
            reference,
            target.and_then(|target| target.definition().ok()),
        )?;
    }
    fingerprints(&definition, &resolver.finish()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn add(review: &mut AdoptionReview, subject: &str, value: &Value) {
        let key = RecordKey::Schema(subject.to_owned(), 1).encode();
        let added = review.add_record(Some(&key), Some(value.to_string().as_bytes()));
        added.unwrap();
    }

    /// The number of versions that had to be parsed, and the kinds of the findings.
    fn finish(review: &mut AdoptionReview) -> (usize, Vec<Value>) {
        let (cache, mut steps, mut findings) = (SpellingCache::default(), 0, Findings::default());
        while !review.parse_versions(&cache, &|| true) {
            steps += 1;
        }
        review.find(&mut findings);
        (
            steps,
            findings
                .listed
                .iter()
                .map(|finding| finding["kind"].clone())
                .collect(),
        )
    }

    #[test]
    fn a_subject_that_overrides_the_read_only_mode_is_named() {
        let mut review = AdoptionReview::default();
        add(&mut review, "a", &json!({"id": 1, "schema": "\"int\""}));
        let mut set_mode = |subject: Option<&str>, mode: &str| {
            let key = RecordKey::Mode(subject.map(str::to_owned)).encode();
            let value = json!({"mode": mode}).to_string();
            let added = review.add_record(Some(&key), Some(value.as_bytes()));
            added.unwrap();
            let mut findings = Findings::default();
            review.find(&mut findings);
            json!(findings.listed).to_string()
        };
        assert!(set_mode(Some("orders"), "READWRITE").contains("\"the previous registry is not"));
        assert!(set_mode(None, "READONLY").contains("subject 'orders' of the previous registry"));
        assert_eq!(set_mode(Some("orders"), "READONLY"), "[]");
    }

    #[test]
    fn a_resumed_review_parses_only_what_has_changed() {
        let record = |name: &str, of: &str, id: i32| {
            let schema =
                json!({"type": "record", "name": name, "fields": [{"name": "x", "type": of}]});
            let references = Vec::from_iter(
                (of != "int").then(|| json!({"name": of, "subject": of, "version": 1})),
            );
            json!({"id": id, "schema": schema.to_string(), "references": references})
        };
        let mut review = AdoptionReview::default();
        add(&mut review, "Top", &record("Top", "Middle", 1));
        add(&mut review, "Middle", &record("Middle", "Leaf", 2));
        add(&mut review, "Other", &record("Other", "int", 3));
        let (parsed, kinds) = finish(&mut review);
        assert!(parsed == 3 && kinds.contains(&json!("unparsable_schema")));
        assert_eq!(finish(&mut review), (0, kinds));
        add(&mut review, "Leaf", &record("Leaf", "int", 4));
        assert_eq!(finish(&mut review), (3, vec![json!("writable")]));
    }
}
