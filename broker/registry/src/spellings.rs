//! The texts by which a schema is found, and a cache of those that no record has. Does no I/O.
//!
//! The coordinator indexes a version by its text and by the fingerprint in its record. Finding it by another spelling takes
//! parsing, which each broker does once for each version. It indexes the results by subject, so that a search does not grow
//! with the history.

use crate::definition::SchemaDefinition;
use crate::messages::{Scan, SchemaVersion};
use logd_schemas::{Error, ParsedSchema, Schema};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

/// Deleted versions are never removed from the cache, so it starts again at twice the registry's limit.
const CACHED_VERSIONS_MAX: usize = 2 * crate::limits::VERSIONS_MAX;

#[derive(Clone)]
pub struct Texts {
    /// Compact JSON, or Protobuf source.
    pub text: String,
    pub normalized: String,
    /// Equal for the texts that may share an ID.
    pub identity: String,
}

impl Texts {
    pub fn of(parsed: &ParsedSchema) -> Self {
        Self {
            text: parsed.text().to_owned(),
            normalized: parsed.normalized().to_owned(),
            identity: parsed.identity(),
        }
    }
}

/// A valid schema as it was written, and as Java's clients print it.
pub struct Spellings {
    pub written: Texts,
    /// `None` if Java prints it as it was written.
    pub reprinted: Option<(Schema, Texts)>,
}

impl Spellings {
    pub fn parse(schema: &Schema) -> Result<Self, Error> {
        let parsed = ParsedSchema::parse(schema)?;
        let reprinted = parsed.as_java_prints().and_then(|text| {
            let schema = Schema {
                text,
                ..schema.clone()
            };
            let texts = Texts::of(&ParsedSchema::parse(&schema).ok()?);
            Some((schema, texts))
        });
        Ok(Self {
            written: Texts::of(&parsed),
            reprinted,
        })
    }

    /// A new version is stored in this form, so that it has one text and one GUID whichever client registers it.
    pub fn in_java(&self) -> &Texts {
        self.reprinted
            .as_ref()
            .map_or(&self.written, |(_, texts)| texts)
    }
}

/// A way in which a request can equal a stored version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Equality {
    /// They have the same identity.
    Identity,
    /// They have the same identity once the version defines its referenced types itself.
    Inlined,
    /// Java prints them alike. That is not merged with the identity, for which `1.0` is `1`.
    Reprinted,
}

/// The fingerprints of a stored version's other spellings. The first is that of its identity.
pub type Fingerprints = Vec<(Equality, String)>;

/// `resolved` is the definition with all its references.
pub fn fingerprints(
    definition: &SchemaDefinition,
    resolved: &Schema,
) -> Result<Fingerprints, Error> {
    let spellings = Spellings::parse(resolved)?;
    let mut found = vec![(
        Equality::Identity,
        definition.fingerprint(&spellings.written.identity),
    )];
    if spellings.in_java().text != definition.text {
        found.push((
            Equality::Reprinted,
            definition.fingerprint(&spellings.in_java().text),
        ));
    }
    if definition.is_inlinable() {
        let whole = SchemaDefinition {
            references: Vec::new(),
            ..definition.clone()
        };
        let reprinted = spellings.reprinted.as_ref().map(|(schema, _)| schema);
        for schema in std::iter::once(resolved).chain(reprinted) {
            if let Ok(inlined) = ParsedSchema::parse_resolved(schema) {
                found.push((Equality::Inlined, whole.fingerprint(&inlined.identity())));
            }
        }
    }
    Ok(found)
}

/// A version's number, its ID, and whether it is soft-deleted.
type IndexedVersion = (i32, i32, bool);

/// The versions of one subject, by the short hashes of their fingerprints.
#[derive(Default)]
struct SubjectIndex {
    /// Equals the coordinator's checksum of the subject while the index has the same versions.
    checksum: u64,
    last_version: Option<i32>,
    /// The versions whose hashes were unknown at the last search.
    unparsed: Vec<IndexedVersion>,
    by_hash: BTreeSet<(u64, IndexedVersion)>,
}

impl SubjectIndex {
    /// Adds the versions that follow the last one. Returns how many those are.
    fn append(&mut self, versions: &[SchemaVersion]) -> usize {
        let before = self.unparsed.len();
        for new in versions {
            if self.last_version < Some(new.version) {
                self.last_version = Some(new.version);
                self.checksum ^= new.checksum();
                self.unparsed.push((new.version, new.id, new.is_deleted));
            }
        }
        self.unparsed.len() - before
    }

    fn with_hash(&self, hash: u64) -> impl Iterator<Item = IndexedVersion> {
        let entries = self.by_hash.range((hash, (i32::MIN, i32::MIN, false))..);
        entries.map_while(move |(other, version)| (*other == hash).then_some(*version))
    }
}

#[derive(Default)]
struct SubjectIndexes {
    /// By a hash of the subject's name.
    by_subject: HashMap<u64, SubjectIndex>,
    /// The versions that were added since the map was last cleared.
    added: usize,
}

/// What the coordinator has responded to [`Self::scan`].
pub struct SubjectListing<'a> {
    pub subject: &'a str,
    /// The version at which the scan begins. `None` lists the whole subject.
    pub from: Option<i32>,
    pub versions: Vec<SchemaVersion>,
    pub checksum: Option<u64>,
}

impl<'a> SubjectListing<'a> {
    pub fn new(subject: &'a str, from: Option<i32>) -> Self {
        Self {
            subject,
            from,
            versions: Vec::new(),
            checksum: None,
        }
    }

    pub fn scan(&self) -> Scan {
        Scan {
            with_deleted: true,
            from: self.from.map(|version| SchemaVersion {
                subject: self.subject.to_owned(),
                version,
                ..SchemaVersion::default()
            }),
            ..Scan::default()
        }
    }
}

/// Has short hashes of each parsed version's fingerprints. A match must be confirmed with the version itself.
#[derive(Default)]
pub struct SpellingCache {
    hasher: RandomState,
    by_version: Mutex<HashMap<u64, Box<[u64]>>>,
    /// Is locked before `by_version`.
    subjects: Mutex<SubjectIndexes>,
}

impl SpellingCache {
    fn key(&self, subject: &str, version: i32, id: i32) -> u64 {
        self.hasher.hash_one((subject, version, id))
    }

    fn hashes(&self, fingerprints: &Fingerprints) -> Box<[u64]> {
        fingerprints
            .iter()
            .map(|each| self.hasher.hash_one(each))
            .collect()
    }

    pub fn insert(&self, version: &SchemaVersion, fingerprints: &Fingerprints) {
        let mut cached = self.by_version.lock();
        if cached.len() >= CACHED_VERSIONS_MAX {
            cached.clear();
        }
        let key = self.key(&version.subject, version.version, version.id);
        cached.insert(key, self.hashes(fingerprints));
    }

    /// The last version in the subject's index. A listing from there on usually suffices for [`Self::candidates`].
    pub fn last_indexed(&self, subject: &str) -> Option<i32> {
        let key = self.hasher.hash_one(subject);
        let subjects = self.subjects.lock();
        subjects.by_subject.get(&key)?.last_version
    }

    /// The subject's versions that may have one of the wanted fingerprints, in ascending order and without their values.
    ///
    /// Returns `None` if the listing is partial and its checksum does not confirm the index, as after a deletion or an import.
    pub fn candidates(
        &self,
        listing: &SubjectListing<'_>,
        wanted: &Fingerprints,
        with_deleted: bool,
    ) -> Option<Vec<SchemaVersion>> {
        let key = self.hasher.hash_one(listing.subject);
        let mut guard = self.subjects.lock();
        let subjects = &mut *guard;
        if subjects.added >= CACHED_VERSIONS_MAX {
            *subjects = SubjectIndexes::default();
        }
        if listing.from.is_none() {
            subjects.by_subject.remove(&key);
            if listing.versions.is_empty() {
                return Some(Vec::new());
            }
            subjects.by_subject.insert(key, SubjectIndex::default());
        }
        let index = subjects.by_subject.get_mut(&key)?;
        subjects.added += index.append(&listing.versions);
        if listing.from.is_some() && listing.checksum != Some(index.checksum) {
            return None;
        }

        let is_searched = |(_, _, is_deleted): IndexedVersion| with_deleted || !is_deleted;
        let mut found = BTreeSet::new();
        let parsed = self.by_version.lock();
        index.unparsed.retain(|&version| {
            if !is_searched(version) {
                return true;
            }
            let hashes = parsed.get(&self.key(listing.subject, version.0, version.1));
            match hashes {
                Some(hashes) => index
                    .by_hash
                    .extend(hashes.iter().map(|hash| (*hash, version))),
                None => _ = found.insert(version),
            }
            hashes.is_none()
        });
        for hash in self.hashes(wanted) {
            found.extend(
                index
                    .with_hash(hash)
                    .filter(|version| is_searched(*version)),
            );
        }
        let found = found
            .into_iter()
            .map(|(version, id, is_deleted)| SchemaVersion {
                subject: listing.subject.to_owned(),
                version,
                id,
                is_deleted,
                ..SchemaVersion::default()
            });
        Some(found.collect())
    }

    /// Removes the versions that are known to have none of the wanted fingerprints.
    pub fn narrow(&self, versions: &mut Vec<SchemaVersion>, wanted: &Fingerprints) {
        let wanted = self.hashes(wanted);
        let cached = self.by_version.lock();
        versions.retain(|version| {
            let known = cached.get(&self.key(&version.subject, version.version, version.id));
            known.is_none_or(|known| known.iter().any(|hash| wanted.contains(hash)))
        });
    }
}
