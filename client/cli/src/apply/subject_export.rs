//! Exports each subject's latest version, and the earlier ones that those refer to, as schema files and `[[subjects]]`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use logctl_common::failure::Failure;
use logd_client_tools::resources::{Subject, SubjectReference};
use logd_schemas::escape_subject;
use serde::Deserialize;
use serde_json::Value;

use super::subjects::{level_in, own_config};
use crate::schema::client::{FORBIDDEN, RegistryClient, SUBJECT_NOT_FOUND, subject_path};
use crate::schema::file::Reference;

/// A file's name has at most 255 bytes, and a subject's up to 1,024.
const STEM_BYTES_MAX: usize = 200;

/// A subject and a version.
type SubjectVersion = (String, i32);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredVersion {
    version: i32,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    #[serde(skip)]
    is_latest: bool,
}

impl StoredVersion {
    fn referenced(&self) -> impl Iterator<Item = SubjectVersion> {
        self.references
            .iter()
            .flatten()
            .map(|reference| (reference.subject.clone(), reference.version))
    }

    /// The file's extension, and the entry's `type`.
    fn format(&self) -> (&'static str, &'static str) {
        match self.schema_type.as_deref() {
            Some("PROTOBUF") => ("proto", "protobuf"),
            Some("JSON") => ("json", "json"),
            _ => ("avsc", "avro"),
        }
    }

    /// The latest version keeps its name from one export to the next. No escaped subject has an `@`.
    fn path(&self, subject: &str, directory: &Path) -> String {
        let version = if self.is_latest {
            String::new()
        } else {
            format!("@{}", self.version)
        };
        let mut stem = escape_subject(subject).to_string();
        if stem.len() > STEM_BYTES_MAX {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(subject);
            stem = format!("{stem:.STEM_BYTES_MAX$}@{hash:016x}");
        }
        let name = format!("{stem}{version}.{}", self.format().0);
        directory.join(name).display().to_string()
    }
}

/// Writes the schema files and returns the `[[subjects]]` entries. Adds a warning for everything
/// that is not exported.
pub(super) async fn export(
    client: &RegistryClient,
    directory: &Path,
    warnings: &mut Vec<String>,
) -> Result<String, Failure> {
    let versions = fetch_all(client, warnings).await?;
    std::fs::create_dir_all(directory)
        .map_err(|error| Failure::io(&directory.display().to_string(), &error))?;
    let mut toml = String::new();
    for key in dependency_order(&versions) {
        let (subject, stored) = (&key.0, &versions[key]);
        let path = stored.path(subject, directory);
        std::fs::write(&path, &stored.schema).map_err(|error| Failure::io(&path, &error))?;
        if stored.metadata.is_some() || stored.rule_set.is_some() {
            warnings.push(format!(
                "not exported: the metadata and rules of subject {subject:?}"
            ));
        }
        let references = stored.references.iter().flatten().map(
            |Reference {
                 name,
                 subject,
                 version,
             }| {
                let file = versions
                    .get(&(subject.clone(), *version))
                    .map(|target| target.path(subject, directory));
                SubjectReference {
                    name: name.clone(),
                    subject: subject.clone(),
                    version: u32::try_from(*version).ok().filter(|_| file.is_none()),
                    file,
                }
            },
        );
        let entry = Subject {
            name: subject.clone(),
            schema_type: Some(stored.format().1.to_owned()),
            references: references.collect(),
            compatibility: if stored.is_latest {
                level_in(&own_config(client, subject).await?)
            } else {
                None
            },
            file: Some(path),
        };
        toml += &format!("\n{}", entry.to_toml());
    }
    Ok(toml)
}

async fn fetch_all(
    client: &RegistryClient,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<SubjectVersion, StoredVersion>, Failure> {
    let subjects: Vec<String> = client.get("/subjects").await?.json()?;
    let (mut versions, mut hidden) = (BTreeMap::new(), BTreeSet::new());
    let mut pending =
        std::collections::VecDeque::from_iter(subjects.into_iter().map(|subject| (subject, None)));
    // All latest versions come first.
    while let Some((subject, number)) = pending.pop_front() {
        if hidden.contains(&subject)
            || number.is_some_and(|number| versions.contains_key(&(subject.clone(), number)))
        {
            continue;
        }
        let version = number.map_or("latest".to_owned(), |number| {
            format!("{number}?deleted=true")
        });
        let reply = client
            .get(&format!("{}/versions/{version}", subject_path(&subject)))
            .await?;
        if reply.has_code(&[FORBIDDEN]) {
            warnings.push(format!(
                "not exported: subject {subject:?}, which you may not read"
            ));
            hidden.insert(subject);
        } else if !reply.has_code(&[SUBJECT_NOT_FOUND]) {
            let stored = StoredVersion {
                is_latest: number.is_none(),
                ..reply.json()?
            };
            pending.extend(
                stored
                    .referenced()
                    .map(|(subject, version)| (subject, Some(version))),
            );
            versions.insert((subject, stored.version), stored);
        }
    }
    Ok(versions)
}

/// Each version follows those that it refers to, and the earlier ones of its subject.
fn dependency_order(versions: &BTreeMap<SubjectVersion, StoredVersion>) -> Vec<&SubjectVersion> {
    let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
    let mut pending = Vec::from_iter(versions.keys().rev().map(|key| (key, false)));
    while let Some((key, is_expanded)) = pending.pop() {
        if is_expanded {
            ordered.push(key);
        } else if seen.insert(key) {
            pending.push((key, true));
            let previous = versions
                .range(..key.clone())
                .next_back()
                .filter(|(other, _)| other.0 == key.0);
            let referenced = versions[key]
                .referenced()
                .filter_map(|target| versions.get_key_value(&target));
            pending.extend(referenced.chain(previous).map(|(key, _)| (key, false)));
        }
    }
    ordered
}
