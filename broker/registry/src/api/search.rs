//! Finds a subject's version that equals a submitted schema.

use super::context::RegistryApi;
use crate::definition::SchemaDefinition;
use crate::error::Result;
use crate::messages::{IndexKey, Scan, SchemaVersion};
use crate::spellings::{Equality, Fingerprints, Spellings, SubjectListing};
use crate::store::FINGERPRINT_FIELD;
use logd_schemas::Format;

/// Of several equal versions, the last one is found.
pub struct VersionSearch<'a> {
    pub api: &'a RegistryApi,
    pub subject: &'a str,
    pub definition: &'a SchemaDefinition,
    pub id: Option<i32>,
    pub version: Option<i32>,
    pub with_deleted: bool,
}

impl VersionSearch<'_> {
    /// Closer spellings come first, so that each keeps its ID in a subject that has several.
    pub async fn by_spellings(
        &self,
        spellings: &Spellings,
        normalizes: bool,
    ) -> Result<Option<SchemaVersion>> {
        let (written, in_java) = (&spellings.written, spellings.in_java());
        let [text, identity, java_text] = match normalizes {
            true => [
                &written.normalized,
                &written.normalized,
                &in_java.normalized,
            ],
            false => [&written.text, &written.identity, &in_java.text],
        };
        for text in [text, identity] {
            if let found @ Some(_) = self.by_text(text).await? {
                return Ok(found);
            }
        }
        let wanted = |equality, texts: &[&String]| {
            Vec::from_iter(
                texts
                    .iter()
                    .map(|text| (equality, self.definition.fingerprint(text))),
            )
        };
        let identical = wanted(Equality::Identity, &[identity]);
        if self.definition.format() == Ok(Format::Protobuf) {
            let adopted = self.list(IndexKey::Adopted(()), false).await?;
            return self.by_parsing(adopted, &identical).await;
        }
        // Java's serializer sends the whole schema of a generated class, also if it was registered with references.
        let inlined = match self.definition.references.is_empty() {
            true => wanted(Equality::Inlined, &[identity, &in_java.identity]),
            false => Vec::new(),
        };
        let reprinted = wanted(Equality::Reprinted, &[java_text, &in_java.text]);
        let all = [&identical[..], &inlined, &reprinted].concat();
        let candidates = self.candidates(&all).await?;
        for wanted in [&identical, &inlined] {
            if let found @ Some(_) = self.by_parsing(candidates.clone(), wanted).await? {
                return Ok(found);
            }
        }
        if java_text != text
            && let found @ Some(_) = self.by_text(java_text).await?
        {
            return Ok(found);
        }
        self.by_parsing(candidates, &reprinted).await
    }

    /// Finds a version with this text, or with this identity in its record.
    pub async fn by_text(&self, text: &str) -> Result<Option<SchemaVersion>> {
        let index = IndexKey::Fingerprint(self.definition.fingerprint(text));
        Ok(self.list(index, true).await?.pop())
    }

    /// The versions that may have one of these fingerprints. If the subject has only grown since this broker's previous
    /// search, only its new versions are listed.
    async fn candidates(&self, wanted: &Fingerprints) -> Result<Vec<SchemaVersion>> {
        let cache = &self.api.spellings;
        let mut from = cache.last_indexed(self.subject);
        // A whole listing always has a result, so this repeats at most once.
        loop {
            let mut listing = SubjectListing::new(self.subject, from.take());
            let mut versions = self.api.client.scan(Some(self.subject), listing.scan());
            while let Some(version) = versions.next().await? {
                listing.versions.push(version);
            }
            listing.checksum = versions.subject_checksum;
            if let Some(mut found) = cache.candidates(&listing, wanted, self.with_deleted) {
                found.retain(|version| version.matches(self.id, self.version));
                return Ok(found);
            }
        }
    }

    /// Parses only the versions that this broker has not parsed before, and the one that it returns.
    async fn by_parsing(
        &self,
        mut candidates: Vec<SchemaVersion>,
        wanted: &Fingerprints,
    ) -> Result<Option<SchemaVersion>> {
        let (client, cache) = (&self.api.client, &self.api.spellings);
        cache.narrow(&mut candidates, wanted);
        for listed in candidates.iter().rev() {
            let version = match client
                .version(self.subject, listed.version, self.with_deleted)
                .await
            {
                Err(error) if error.status() == 404 => continue,
                version => version?,
            };
            let mut fingerprints = self.api.parser.fingerprints(&version).await?;
            let is_valid = !fingerprints.is_empty();
            // The identity in a record is that of the text as it was written, and only that one counts.
            if version.record()?[FINGERPRINT_FIELD].is_string() {
                fingerprints.retain(|(equality, _)| *equality != Equality::Identity);
            }
            // A missing reference may still be imported.
            if is_valid || version.definition()?.references.is_empty() {
                cache.insert(&version, &fingerprints);
            }
            if version.id == listed.id && wanted.iter().any(|each| fingerprints.contains(each)) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    async fn list(&self, index: IndexKey, with_values: bool) -> Result<Vec<SchemaVersion>> {
        let scan = Scan {
            index: Some(index),
            with_deleted: self.with_deleted,
            with_values,
            ..Scan::default()
        };
        let (mut versions, mut listed) =
            (self.api.client.scan(Some(self.subject), scan), Vec::new());
        while let Some(version) = versions.next().await? {
            if version.matches(self.id, self.version) {
                // Values are large, and only the last is needed.
                listed.truncate(if with_values { 0 } else { usize::MAX });
                listed.push(version);
            }
        }
        Ok(listed)
    }
}
