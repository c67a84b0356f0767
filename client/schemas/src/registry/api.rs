//! The two requests of Confluent's REST API that read a schema. A reference is always a subject of the same registry.

use std::fmt;
use std::time::Duration;

use serde::Deserialize;

use super::transport::{RegistryResponse, RegistrySource, escape_subject, refused, unreachable};
use crate::error::{Error, one_line};
use crate::schema::{Format, Schema};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Resource {
    /// Each context counts its own IDs. The registry finds the context by the subject, or else takes the default one.
    Id { id: u32, subject: Option<String> },
    /// `None` is the latest version.
    Version {
        subject: String,
        version: Option<u32>,
    },
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Id { id, .. } => write!(f, "schema {id}"),
            Resource::Version { subject, version } => match version {
                Some(version) => write!(f, "version {version} of subject {subject:?}"),
                None => write!(f, "subject {subject:?}"),
            },
        }
    }
}

impl Resource {
    fn acl_name(&self) -> String {
        match self {
            Resource::Id { subject: None, .. } => "a subject that has it".to_owned(),
            Resource::Id {
                subject: Some(subject),
                ..
            } => format!("a subject that has it, usually subject:{subject}"),
            Resource::Version { subject, .. } => format!("subject:{subject}"),
        }
    }

    fn path(&self) -> String {
        match self {
            Resource::Id { id, subject } => match subject {
                Some(subject) => format!("/schemas/ids/{id}?subject={}", escape_subject(subject)),
                None => format!("/schemas/ids/{id}"),
            },
            Resource::Version { subject, version } => {
                let subject = escape_subject(subject);
                match version {
                    // Old records can refer to a version that has been soft-deleted.
                    Some(version) => format!("/subjects/{subject}/versions/{version}?deleted=true"),
                    None => format!("/subjects/{subject}/versions/latest"),
                }
            }
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct SchemaResponse {
    #[serde(rename = "schema")]
    pub text: String,
    /// Only in the response for a subject.
    pub id: Option<u32>,
    /// With its context, unless that is the default one. Older registries omit it in the response for an ID.
    subject: Option<String>,
    #[serde(rename = "schemaType")]
    format: Option<String>,
    references: Option<Vec<SchemaReference>>,
    #[serde(rename = "ruleSet", default)]
    rule_set: serde_json::Value,
    /// The size of the response.
    #[serde(skip)]
    pub bytes: usize,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct SchemaReference {
    pub name: String,
    pub subject: String,
    /// -1 is the latest.
    version: i64,
}

impl SchemaReference {
    /// A subject without a context is in the context of the subject that refers to it.
    pub fn within(&self, parent: &str) -> SchemaReference {
        let mut link = self.clone();
        if let (None, Some(context)) = (context(&self.subject), context(parent)) {
            link.subject = format!(":.{context}:{}", self.subject);
        }
        link
    }

    pub fn resource(&self) -> Resource {
        Resource::Version {
            subject: self.subject.clone(),
            version: self.version.try_into().ok(),
        }
    }
}

/// The context of a subject such as `:.prod:orders-value`.
fn context(subject: &str) -> Option<&str> {
    Some(subject.strip_prefix(":.")?.split_once(':')?.0)
}

impl SchemaResponse {
    /// `requested` is the subject by which the document was requested.
    pub fn links(&self, requested: &str) -> Vec<SchemaReference> {
        let own = self.subject.as_deref().filter(|own| context(own).is_some());
        let subject = own.unwrap_or(requested);
        Vec::from_iter(
            self.references
                .iter()
                .flatten()
                .map(|link| link.within(subject)),
        )
    }

    /// Whether serializers apply a rule, such as the encryption of a field.
    pub fn has_write_rules(&self) -> bool {
        let lists = ["domainRules", "encodingRules"].map(|kind| self.rule_set[kind].as_array());
        let mut rules = lists.into_iter().flatten().flatten();
        rules.any(|rule| rule["disabled"] != true && rule["mode"] != "READ")
    }

    /// The schema without its references.
    pub fn schema(&self, id: u32) -> Result<Schema, Error> {
        let format = match self.format.as_deref() {
            None | Some("AVRO") => Format::Avro,
            Some("PROTOBUF") => Format::Protobuf,
            Some("JSON") => Format::JsonSchema,
            Some(other) => {
                let why = format!("cannot use schema {id}: its type {other:?} is not supported");
                return Err(Error::invalid(why));
            }
        };
        Ok(Schema {
            format,
            text: self.text.clone(),
            references: Vec::new(),
            id: Some(id),
            file: None,
        })
    }
}

pub(super) struct RegistryApi(pub Box<dyn RegistrySource>);

impl RegistryApi {
    pub async fn get(&self, resource: &Resource) -> Result<SchemaResponse, Error> {
        let response = self.0.get(&resource.path()).await;
        let response = response.map_err(|error| match error {
            Error::Invalid(why) => Error::invalid(format!("cannot use {resource}: {why}")),
            error => error,
        })?;
        if response.status != 200 {
            return Err(self.failure(resource, &response));
        }
        let document = serde_json::from_slice(&response.body).map_err(|_| self.not_a_registry())?;
        Ok(SchemaResponse {
            bytes: response.body.len(),
            ..document
        })
    }

    fn failure(&self, resource: &Resource, response: &RegistryResponse) -> Error {
        let (status, code) = (
            response.status,
            response.error().map(|error| error.error_code),
        );
        match status.as_u16() {
            // Unknown subject, version or schema. A wrong path gets 404 without such a code.
            404 if matches!(code, Some(40401..=40403)) => {
                Error::NotFound(one_line(format!("the registry has no {resource}")))
            }
            403 => Error::Forbidden(one_line(format!(
                "this user may not read {resource} in the registry (HTTP {status}); that needs Read on {}",
                resource.acl_name()
            ))),
            _ => refused(
                self.url(),
                format!("HTTP {status} for {resource}; check the URL"),
            ),
        }
    }

    pub fn url(&self) -> &str {
        self.0.url()
    }

    pub fn timed_out(&self, waited: Duration) -> Error {
        unreachable(self.url(), format!("no response within {waited:?}"))
    }

    pub fn not_a_registry(&self) -> Error {
        refused(self.url(), "its response is not a schema; check the URL")
    }
}
