//! Plans and applies the subjects of a file. Nothing here deletes a version.
//!
//! The registry can check a schema only against its stored versions and under its current
//! compatibility level. The planner therefore makes the same checks itself, with the declared level
//! and the versions that are still to be registered.

use std::collections::HashMap;
use std::path::Path;

use clap::ValueEnum;
use logctl_common::failure::{Exit, Failure};
use logctl_common::registry::failure;
use logd_client_tools::resources::{Action, Declared, Mode, Problem, Subject, Summary};
use logd_schemas::{Error, Format, Registry, RegistrySettings, Schema, escape_subject, evolution};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::schema::client::{
    INVALID_SCHEMA, NO_SUBJECT_COMPATIBILITY, RegistryClient, SCHEMA_NOT_FOUND, SUBJECT_NOT_FOUND,
    subject_path,
};
use crate::schema::file::{Reference, SchemaFile, SchemaType};

pub(super) enum SubjectChange {
    /// `None` stands for the registry's global level.
    SetLevel {
        subject: String,
        from: Option<String>,
        to: Option<String>,
    },
    /// The index of an entry.
    Register { entry: usize, is_first: bool },
}

/// The schema version that a reference points to.
#[derive(Clone, Copy, PartialEq)]
enum ReferenceTarget {
    Version(u32),
    /// The index of an entry.
    Entry(usize),
}

/// The schema version of an entry that names a file.
struct DeclaredVersion {
    file: SchemaFile,
    targets: Vec<ReferenceTarget>,
    /// The schema together with everything that it references.
    resolved: Schema,
    /// `None` until the version is registered.
    number: Option<u32>,
}

#[derive(Deserialize)]
struct FoundVersion {
    version: u32,
}

pub(super) struct SubjectPlanner<'a> {
    client: RegistryClient,
    registry: Registry,
    entries: &'a [Declared<Subject>],
    /// Keyed by the index of the entry. Entries with a problem are missing.
    versions: HashMap<usize, DeclaredVersion>,
    /// Maps each entry that repeats an earlier, unregistered entry to the index of that entry.
    repeated: HashMap<usize, usize>,
    pub problems: Vec<Problem>,
    pub warnings: Vec<String>,
}

/// Reads each entry's schema file, before the cluster is contacted.
pub(super) fn load_files(
    entries: &[Declared<Subject>],
    directory: &Path,
) -> Result<Vec<Option<SchemaFile>>, Vec<Problem>> {
    let (mut files, mut problems) = (Vec::new(), Vec::new());
    for Declared { line, value } in entries {
        let schema_type = value
            .schema_type
            .as_ref()
            .and_then(|name| SchemaType::from_str(name, true).ok());
        // The path `-` must not mean stdin here.
        let directory = Some(directory)
            .filter(|path| *path != Path::new(""))
            .unwrap_or(Path::new("."));
        let loaded = value
            .file
            .as_ref()
            .map(|file| SchemaFile::load(&directory.join(file), schema_type));
        match loaded.transpose() {
            Ok(file) => files.push(file),
            Err(Failure::Reported { message, hint, .. }) => problems.push(Problem {
                line: *line,
                message: message + &hint.map(|hint| format!("; {hint}")).unwrap_or_default(),
            }),
            Err(Failure::ClosedPipe) => unreachable!("reading a file writes nothing"),
        }
    }
    if problems.is_empty() {
        Ok(files)
    } else {
        Err(problems)
    }
}

/// A reason to reject the file, or a failure of the registry.
enum PlanError {
    Problem(String),
    Failure(Failure),
}

impl From<Failure> for PlanError {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<Error> for PlanError {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(why) | Error::NotFound(why) => Self::Problem(why),
            other => Self::Failure(failure(other)),
        }
    }
}

impl<'a> SubjectPlanner<'a> {
    pub fn new(
        settings: RegistrySettings,
        entries: &'a [Declared<Subject>],
    ) -> Result<Self, Failure> {
        Ok(Self {
            client: RegistryClient::new(&settings)?,
            registry: Registry::new(settings).map_err(failure)?,
            entries,
            versions: HashMap::new(),
            repeated: HashMap::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
        })
    }

    /// The changes are valid only if there are no `problems`.
    pub async fn plan(
        &mut self,
        files: Vec<Option<SchemaFile>>,
        mode: Mode,
    ) -> Result<Vec<SubjectChange>, Failure> {
        let (mut changes, mut levels) = (Vec::new(), HashMap::new());
        for (index, (Declared { line, value }, file)) in self.entries.iter().zip(files).enumerate()
        {
            let (subject, known) = (&value.name, changes.len());
            if !levels.contains_key(subject) {
                let (level, change) = self.plan_level(subject, mode).await?;
                levels.insert(subject, level);
                changes.extend(change);
            }
            let planned = async {
                if let Some(file) = file {
                    changes.extend(self.plan_version(index, file, &levels[subject]).await?);
                }
                self.check_mode(subject, &changes[known..]).await
            };
            match planned.await {
                Ok(()) => {}
                Err(PlanError::Failure(failure)) => return Err(failure),
                Err(PlanError::Problem(why)) => self.problems.push(Problem {
                    line: *line,
                    message: format!("subject {subject:?}: {why}"),
                }),
            }
        }
        Ok(changes)
    }

    /// Also returns the level that the subject will have.
    async fn plan_level(
        &mut self,
        subject: &str,
        mode: Mode,
    ) -> Result<(String, Option<SubjectChange>), Failure> {
        let mut own_entries = self
            .entries
            .iter()
            .filter(|entry| entry.value.name == subject);
        let declared = own_entries.find_map(|entry| entry.value.compatibility.clone());
        let config = own_config(&self.client, subject).await?;
        let from = level_in(&config);
        let mut prunes = declared.is_none() && matches!(mode, Mode::Prune);
        // The API deletes only all settings at once, and a file cannot declare the others.
        if prunes
            && config
                .as_object()
                .is_some_and(|settings| settings.len() > 1)
        {
            self.warnings.push(format!("subject {subject:?} keeps its compatibility level, because it also has other settings"));
            prunes = false;
        }
        let to = declared.or_else(|| from.clone().filter(|_| !prunes));
        let level = match &to {
            Some(level) => level.clone(),
            None => level_in(&self.client.get("/config").await?.json()?).unwrap_or_default(),
        };
        let subject = subject.to_owned();
        Ok((
            level,
            (from != to).then_some(SubjectChange::SetLevel { subject, from, to }),
        ))
    }

    async fn check_mode(&self, subject: &str, changes: &[SubjectChange]) -> Result<(), PlanError> {
        if changes.is_empty() {
            return Ok(());
        }
        let path = format!("/mode/{}?defaultToGlobal=true", escape_subject(subject));
        let reply = self.client.get(&path).await?;
        // Karapace has no modes.
        if reply.is_not_found() {
            return Ok(());
        }
        let mode = reply.json::<Value>()?;
        let registers = changes
            .iter()
            .any(|change| matches!(change, SubjectChange::Register { .. }));
        match mode["mode"].as_str() {
            None | Some("READWRITE") => Ok(()),
            Some("IMPORT") if !registers => Ok(()),
            Some(mode) => Err(PlanError::Problem(format!(
                "its mode is {mode}; change that with `logctl schema mode`"
            ))),
        }
    }

    async fn plan_version(
        &mut self,
        index: usize,
        file: SchemaFile,
        level: &str,
    ) -> Result<Option<SubjectChange>, PlanError> {
        let subject = &self.entries[index].value.name;
        let mut declared = self.resolve(index, file).await?;
        let live = self.client.versions(subject, false).await?;
        if let Some(references) = self
            .references(index, &declared)
            .filter(|_| !live.is_empty())
        {
            declared.number = self
                .find_version(subject, declared.file.body(&references), &live)
                .await?;
        }
        let pending = self.pending_before(index);
        if let (Some(number), Some(earlier)) = (declared.number, pending.first()) {
            return Err(PlanError::Problem(format!(
                "this is version {number}, so the older entry at line {} would become the latest; remove that entry, or move it down",
                self.entries[*earlier].line
            )));
        }
        let is_repeated = |earlier: &usize| {
            let other = &self.versions[earlier];
            other.file.text == declared.file.text && other.targets == declared.targets
        };
        if let Some(earlier) = pending.into_iter().find(is_repeated) {
            let [line, first] = [index, earlier].map(|entry| self.entries[entry].line);
            self.warnings.push(format!("subject {subject:?}: the entry at line {line} repeats the one at line {first}, so it adds no version"));
            self.repeated.insert(index, earlier);
            return Ok(None);
        }
        let is_last = !self.entries[index + 1..]
            .iter()
            .any(|later| later.value.name == *subject && later.value.file.is_some());
        let change = match (declared.number, live.last()) {
            (None, _) => {
                evolution::validate(&declared.resolved)?;
                let is_first = self
                    .check_compatibility(index, &declared.resolved, &live, level)
                    .await?;
                Some(SubjectChange::Register {
                    entry: index,
                    is_first,
                })
            }
            (Some(number), Some(latest)) if is_last && number < *latest => {
                let warning = format!(
                    "subject {subject:?}: the file declares version {number}, but version {latest} stays the latest"
                );
                self.warnings.push(warning);
                None
            }
            _ => None,
        };
        self.versions.insert(index, declared);
        Ok(change)
    }

    /// The subject's earlier entries that are still to be registered.
    fn pending_before(&self, index: usize) -> Vec<usize> {
        let is_pending = |entry: &usize| {
            self.entries[*entry].value.name == self.entries[index].value.name
                && self
                    .versions
                    .get(entry)
                    .is_some_and(|declared| declared.number.is_none())
        };
        (0..index).filter(is_pending).collect()
    }

    async fn resolve(&self, index: usize, file: SchemaFile) -> Result<DeclaredVersion, PlanError> {
        let format = match file.schema_type {
            SchemaType::Avro => Format::Avro,
            SchemaType::Protobuf => Format::Protobuf,
            SchemaType::Json => Format::JsonSchema,
        };
        let (mut targets, mut direct, mut indirect) = (Vec::new(), Vec::new(), Vec::new());
        for reference in &self.entries[index].value.references {
            let problem =
                |why: &str| PlanError::Problem(format!("the reference {:?} {why}", reference.name));
            let (target, schema) = match reference.target(&self.entries[..index]) {
                Some(entry) => {
                    let entry = self.repeated.get(&entry).copied().unwrap_or(entry);
                    let declared = self
                        .versions
                        .get(&entry)
                        .ok_or_else(|| problem("is rejected above"))?;
                    (ReferenceTarget::Entry(entry), declared.resolved.clone())
                }
                None => {
                    let live = self.client.versions(&reference.subject, false).await?;
                    let number = reference
                        .version
                        .or(live.last().copied())
                        .filter(|number| live.contains(number));
                    let number = number
                        .ok_or_else(|| problem("is neither in the registry nor declared above"))?;
                    (
                        ReferenceTarget::Version(number),
                        self.registry
                            .subject(&reference.subject, Some(number))
                            .await?,
                    )
                }
            };
            if schema.format != format {
                return Err(problem("is a schema of another type"));
            }
            targets.push(target);
            direct.push(logd_schemas::Reference {
                name: reference.name.clone(),
                text: schema.text,
            });
            indirect.extend(schema.references);
        }
        for other in indirect {
            if direct.iter().all(|known| known.name != other.name) {
                direct.push(other);
            }
        }
        let resolved = Schema {
            format,
            text: file.text.clone(),
            references: direct,
            id: None,
            file: None,
        };
        Ok(DeclaredVersion {
            file,
            targets,
            resolved,
            number: None,
        })
    }

    /// Returns the entry's references, or `None` while one of them is not registered.
    fn references(&self, index: usize, declared: &DeclaredVersion) -> Option<Vec<Reference>> {
        let pairs = self.entries[index]
            .value
            .references
            .iter()
            .zip(&declared.targets);
        let references = pairs.map(|(reference, target)| {
            let number = match target {
                ReferenceTarget::Version(number) => *number,
                ReferenceTarget::Entry(entry) => self.versions.get(entry)?.number?,
            };
            Some(Reference {
                name: reference.name.clone(),
                subject: reference.subject.clone(),
                version: number.try_into().ok()?,
            })
        });
        references.collect()
    }

    /// Finds the registered version that equals `body`. A schema file has no metadata or rules, and
    /// a lookup without them assumes those of the latest version, so this also tries those of the
    /// older versions.
    async fn find_version(
        &self,
        subject: &str,
        mut body: Value,
        live: &[u32],
    ) -> Result<Option<u32>, Failure> {
        let mut found = self.look_up(subject, &body).await?;
        for number in live.iter().rev() {
            if found.is_some() {
                break;
            }
            let path = format!("{}/versions/{number}", subject_path(subject));
            let stored: Value = self.client.get(&path).await?.json()?;
            // Versions inherit metadata and rules, so if this version has none, the earlier ones
            // have none either.
            if stored["metadata"].is_null() && stored["ruleSet"].is_null() {
                break;
            }
            for field in ["metadata", "ruleSet"] {
                body[field] = stored[field].clone();
            }
            found = self.look_up(subject, &body).await?;
        }
        Ok(found)
    }

    async fn look_up(&self, subject: &str, body: &Value) -> Result<Option<u32>, Failure> {
        let reply = self
            .client
            .send("POST", &subject_path(subject), &body.to_string())
            .await?;
        match reply.has_code(&[SUBJECT_NOT_FOUND, SCHEMA_NOT_FOUND, INVALID_SCHEMA]) {
            true => Ok(None),
            false => Ok(Some(reply.json::<FoundVersion>()?.version)),
        }
    }

    /// Returns whether it will be the subject's first version.
    async fn check_compatibility(
        &self,
        index: usize,
        new: &Schema,
        live: &[u32],
        level: &str,
    ) -> Result<bool, PlanError> {
        let subject = &self.entries[index].value.name;
        let mut earlier = Vec::from_iter(live.iter().copied().map(ReferenceTarget::Version));
        earlier.extend(
            self.pending_before(index)
                .into_iter()
                .map(ReferenceTarget::Entry),
        );
        let compared = match level {
            "NONE" => 0,
            _ if level.ends_with("_TRANSITIVE") => earlier.len(),
            _ => 1,
        };
        for target in earlier.iter().rev().take(compared) {
            let (name, old) = match *target {
                ReferenceTarget::Version(number) => (
                    format!("version {number}"),
                    self.registry.subject(subject, Some(number)).await?,
                ),
                ReferenceTarget::Entry(entry) => (
                    format!("the entry at line {}", self.entries[entry].line),
                    self.versions[&entry].resolved.clone(),
                ),
            };
            let mut reasons = Vec::new();
            if !level.starts_with("FORWARD") {
                let found = evolution::incompatibilities(new, &old)?;
                reasons.extend(
                    found
                        .iter()
                        .map(|why| format!("it cannot read the data of {name}: {why}")),
                );
            }
            if !level.starts_with("BACKWARD") {
                let found = evolution::incompatibilities(&old, new)?;
                reasons.extend(
                    found
                        .iter()
                        .map(|why| format!("{name} cannot read its data: {why}")),
                );
            }
            if !reasons.is_empty() {
                return Err(PlanError::Problem(format!(
                    "the schema is incompatible under the level {level}: {}",
                    reasons.join("; ")
                )));
            }
        }
        Ok(earlier.is_empty())
    }

    pub fn summary(&self, change: &SubjectChange) -> Summary {
        let (action, name, detail) = match change {
            SubjectChange::SetLevel { subject, from, to } => {
                let [old, new] = [from, to].map(|level| level.as_deref().unwrap_or("default"));
                let action = if to.is_some() {
                    Action::Update
                } else {
                    Action::Delete
                };
                (action, subject, format!("compatibility: {old} -> {new}"))
            }
            SubjectChange::Register { entry, is_first } => {
                let Subject { name, file, .. } = &self.entries[*entry].value;
                let (action, what) = if *is_first {
                    (Action::Create, "first")
                } else {
                    (Action::Update, "new")
                };
                (
                    action,
                    name,
                    format!(
                        "{what} version from {}",
                        file.as_deref().unwrap_or_default()
                    ),
                )
            }
        };
        Summary {
            action,
            kind: "subject",
            name: name.clone(),
            detail,
        }
    }

    pub async fn execute(&mut self, change: &SubjectChange) -> Result<(), Failure> {
        match change {
            SubjectChange::SetLevel { subject, to, .. } => {
                let path = format!("/config/{}", escape_subject(subject));
                let reply = match to {
                    Some(level) => {
                        self.client
                            .change("PUT", &path, &json!({"compatibility": level}).to_string())
                            .await?
                    }
                    None => self.client.change("DELETE", &path, "").await?,
                };
                // A repeated deletion finds nothing.
                if to.is_none() && reply.has_code(&[SUBJECT_NOT_FOUND]) {
                    Ok(())
                } else {
                    reply.check()
                }
            }
            SubjectChange::Register { entry, .. } => self.register(*entry).await,
        }
    }

    async fn register(&mut self, index: usize) -> Result<(), Failure> {
        let (subject, declared) = (&self.entries[index].value.name, &self.versions[&index]);
        let vanished = || {
            Failure::new(
                Exit::Failed,
                format!("a reference of subject {subject:?} was deleted meanwhile"),
            )
        };
        let body = declared
            .file
            .body(&self.references(index, declared).ok_or_else(vanished)?);
        let path = format!("{}/versions", subject_path(subject));
        let registered: Value = self
            .client
            .change("POST", &path, &body.to_string())
            .await?
            .json()?;
        // Older registries respond only with the ID.
        let number = match FoundVersion::deserialize(registered) {
            Ok(found) => Some(found.version),
            Err(_) => self.look_up(subject, &body).await?,
        };
        self.versions
            .entry(index)
            .and_modify(|declared| declared.number = number);
        Ok(())
    }
}

pub(super) fn level_in(config: &Value) -> Option<String> {
    config["compatibilityLevel"].as_str().map(str::to_owned)
}

/// Returns the subject's own configuration, or null if it only inherits the registry's.
pub(super) async fn own_config(client: &RegistryClient, subject: &str) -> Result<Value, Failure> {
    let reply = client
        .get(&format!("/config/{}", escape_subject(subject)))
        .await?;
    match reply.has_code(&[SUBJECT_NOT_FOUND, NO_SUBJECT_COMPATIBILITY]) {
        true => Ok(Value::Null),
        false => reply.json(),
    }
}
