//! Refuses keys and values that the topic's consumers would fail to read, or would read with another schema: those
//! without a prefix although their subject exists, and those of a dump whose schema ID means something else here.
//!
//! The registry is that of `--schema-registry`, or else the brokers' own. A producer need not have access to the
//! latter, so only a line with the hash of its schema requires an answer from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logctl_common::registry::{failure, has_registry_port};
use logd_client_core::{Admin, Record, TopicInfo};
use logd_schemas::{
    Error, HttpTransport, Registry, RegistrySettings, RegistrySource, escape_subject,
};

use super::encoding::{Encoders, EncodingOptions};
use super::json::DumpLine;
use super::outcome::{Origin, stop_at};
use crate::schemas::{Part, schema_hash};

/// Binary data can look like a prefix, with another ID in each record.
const IDS_WITHOUT_HASH_MAX: usize = 1_000;

/// One broker is asked whether it has a registry port, which spares most commands a connection to each. If it takes
/// longer, all are asked.
const PORT_QUERY_TIMEOUT: Duration = Duration::from_secs(3);

const OTHER_SCHEMAS: &str = "import the source's schemas with their IDs, or dump and restore with --schema-registry, which \
                             encodes the records again; --accept-other-schemas stores them as they are";

pub(super) struct SubjectCheck<'a> {
    context: &'a Context,
    admin: Admin,
    topic: &'a TopicInfo,
    options: &'a EncodingOptions,
    encoders: &'a Encoders,
    /// Found when a record first needs them. The innermost value is `None` without a registry.
    settings: Option<Result<Option<RegistrySettings>, Failure>>,
    /// The parts that may be stored without a prefix.
    may_be_plain: BTreeSet<Part>,
    /// The hash with which each ID has passed.
    verified: BTreeMap<(Part, u32), String>,
    without_hash: BTreeSet<(Part, u32)>,
    /// An optional request to the registry has failed, so no more are sent.
    has_failed: bool,
}

fn parts(record: &Record) -> impl Iterator<Item = (Part, &Bytes)> {
    let key = record.key_bytes().map(|key| (Part::Key, key));
    let value = record.value_bytes().map(|value| (Part::Value, value));
    key.into_iter().chain(value)
}

impl<'a> SubjectCheck<'a> {
    pub fn new(
        context: &'a Context,
        admin: Admin,
        topic: &'a TopicInfo,
        options: &'a EncodingOptions,
        encoders: &'a Encoders,
    ) -> Self {
        let raw = [
            (Part::Key, options.raw_key),
            (Part::Value, options.raw_value),
        ];
        let raw = raw.into_iter().filter(|(_, is_raw)| *is_raw);
        SubjectCheck {
            context,
            admin,
            topic,
            options,
            encoders,
            settings: None,
            may_be_plain: raw.map(|(part, _)| part).collect(),
            verified: BTreeMap::new(),
            without_hash: BTreeSet::new(),
            has_failed: false,
        }
    }

    /// Fails if the key or the value has no prefix, although its subject exists.
    pub async fn check_prefixes(
        &mut self,
        record: &Record,
        origin: &Origin,
    ) -> Result<(), Failure> {
        for (part, bytes) in parts(record) {
            if self.may_be_plain.contains(&part) || logd_schemas::schema_id(bytes).is_some() {
                continue;
            }
            let (name, subject) = (part.name(), part.subject(&self.topic.name));
            if Box::pin(self.has_subject(&subject)).await? {
                let why = format!(
                    "its {name} has no schema ID, although the subject {subject:?} exists, so consumers could not read it"
                );
                let registry = match self.options.registry().is_given() {
                    true => "",
                    false => "--schema-registry cluster ",
                };
                return Err(stop_at(origin, &why).hint(format!(
                    "pass {registry}--{name}-subject {subject} to encode it, or --raw-{name} to store it as it is"
                )));
            }
            self.may_be_plain.insert(part);
        }
        Ok(())
    }

    /// Fails if a schema ID that is already in the line's bytes names another schema in this
    /// registry than in the source's.
    pub async fn check_ids(&mut self, line: &DumpLine, origin: &Origin) -> Result<(), Failure> {
        if self.options.accept_other_schemas {
            return Ok(());
        }
        for (part, bytes) in parts(&line.record) {
            let id =
                logd_schemas::schema_id(bytes).filter(|_| self.encoders.for_part(part).is_none());
            let Some(id) = id else {
                continue;
            };
            let problem = match (line.schema_hash(part), &line.topic) {
                (Some(hash), _) if self.verified.get(&(part, id)) != Some(hash) => {
                    Box::pin(self.compare_hash(part, id, hash)).await
                }
                (None, Some(source))
                    if !logd_schemas::may_be_long(bytes)
                        && self.without_hash.len() < IDS_WITHOUT_HASH_MAX
                        && self.without_hash.insert((part, id)) =>
                {
                    Box::pin(self.compare_by_usage(part, id, bytes, source)).await
                }
                _ => None,
            };
            if let Some(problem) = problem {
                let why = format!("its {} has the schema ID {id}, {problem}", part.name());
                return Err(stop_at(origin, &why).hint(OTHER_SCHEMAS));
            }
        }
        Ok(())
    }

    /// An ID that the registry lacks is a problem too, because the registry may issue it later.
    async fn compare_hash(&mut self, part: Part, id: u32, hash: &str) -> Option<String> {
        let own = match self.settings().await {
            Ok(None) => Ok(hash.to_owned()),
            Ok(Some(settings)) => match Registry::new(settings) {
                Ok(registry) => schema_hash(&registry, id, &part.subject(&self.topic.name)).await,
                Err(error) => Err(error),
            },
            Err(Failure::Reported { message, .. }) => Err(Error::Unreachable(message)),
            Err(Failure::ClosedPipe) => Err(Error::Unreachable("a pipe is closed".to_owned())),
        };
        match own {
            Ok(own) if own == hash => {
                self.verified.insert((part, id), own);
                None
            }
            Ok(_) => Some("which is another schema in this registry than in the dump's".to_owned()),
            Err(Error::NotFound(_)) => {
                Some("which this registry lacks, and may give to another schema".to_owned())
            }
            Err(error) => Some(format!("which cannot be compared with the dump's: {error}")),
        }
    }

    /// Without a hash, a schema is taken to be a different one if it belongs only to other topics,
    /// or cannot decode the bytes.
    async fn compare_by_usage(
        &mut self,
        part: Part,
        id: u32,
        bytes: &[u8],
        source: &str,
    ) -> Option<String> {
        let subjects = self.list(&format!("/schemas/ids/{id}/subjects")).await?;
        let own = [source, self.topic.name.as_str()].map(|topic| part.subject(topic));
        // Subjects can also be named after their records.
        let is_foreign = |subject: &String| {
            (subject.ends_with("-key") || subject.ends_with("-value")) && !own.contains(subject)
        };
        if let Some(first) = subjects.first().filter(|_| subjects.iter().all(is_foreign)) {
            return Some(format!(
                "which belongs to the subject {first:?} in this registry"
            ));
        }
        let registry = Registry::new(self.settings().await.ok()??).ok()?;
        let why = registry
            .decoder(id, &own[1])
            .await
            .ok()?
            .decode(bytes)
            .err()?;
        Some(format!(
            "which seems to be another schema in this registry: {why}"
        ))
    }

    async fn has_subject(&mut self, subject: &str) -> Result<bool, Failure> {
        if let Some(registry) = &self.encoders.registry {
            return registry.has_subject(subject).await.or_else(|error| {
                if !error.concerns_one_schema() {
                    return Err(failure(error));
                }
                self.warn_unchecked(&error);
                Ok(false)
            });
        }
        // A list omits what the user may not describe. Asking for the subject would leave a denial in the audit log instead.
        let path = format!(
            "/subjects?limit=1&subjectPrefix={}",
            escape_subject(subject)
        );
        let names = self.list(&path).await.unwrap_or_default();
        Ok(names.iter().any(|name| name == subject))
    }

    /// `None` unless the registry responds with a list of names.
    async fn list(&mut self, path: &str) -> Option<Vec<String>> {
        if self.has_failed {
            return None;
        }
        let settings = self.settings().await.ok()??;
        let transport = HttpTransport::new(&settings).ok()?;
        let error = match tokio::time::timeout(settings.timeout, transport.get(path)).await {
            Ok(Ok(response)) => return serde_json::from_slice(&response.body).ok(),
            Ok(Err(error)) => error,
            Err(_) => Error::Unreachable(format!(
                "the schema registry at {} does not respond",
                transport.url()
            )),
        };
        self.has_failed = true;
        if matches!(error, Error::Unreachable(_)) {
            self.warn_unchecked(&error);
        }
        None
    }

    fn warn_unchecked(&self, error: &Error) {
        let text = format!("cannot check whether the topic has schemas: {error}");
        self.context.out.warn(&text);
    }

    async fn settings(&mut self) -> Result<Option<RegistrySettings>, Failure> {
        if let Some(known) = &self.settings {
            return known.clone();
        }
        let options = self.options.registry();
        let leader = self.topic.partitions.iter().find_map(|it| it.leader);
        let exists = match leader {
            Some(leader) if !options.is_given() => {
                let query = has_registry_port(&self.admin, leader);
                tokio::time::timeout(PORT_QUERY_TIMEOUT, query).await != Ok(false)
            }
            _ => true,
        };
        let found = match exists {
            true => options.settings(self.context).await.map(Some),
            false => Ok(None),
        };
        self.settings.insert(found).clone()
    }
}
