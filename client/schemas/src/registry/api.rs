//! The two requests of Confluent's REST API that read a schema. They go only to the configured URL: no redirect is
//! followed, and a reference is always a subject of the same registry.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use logd_client_core::Tls;
use logd_client_tools::properties::http::{self, HttpError, SendError, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use url::{Host, Url};

use super::credentials::{Authorization, Credentials};
use crate::error::{Error, one_line};
use crate::limits::SCHEMA_BYTES_MAX;
use crate::schema::{Format, Schema};

/// A response has the schema as a JSON string, with escapes.
const RESPONSE_MIB_MAX: usize = 2 * (SCHEMA_BYTES_MAX >> 20);

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Clone, Debug)]
pub struct RegistrySettings {
    pub url: String,
    pub credentials: Option<Credentials>,
    /// A file of CA certificates, or a directory that also has a client certificate. `None`: the system's CAs.
    pub tls: Option<PathBuf>,
    /// Whether credentials may go to an `http` URL beyond loopback.
    pub allow_cleartext: bool,
    /// For one schema with its references, including retries.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    fn path(&self) -> String {
        match self {
            Resource::Id { id, subject } => match subject {
                Some(subject) => format!(
                    "schemas/ids/{id}?subject={}",
                    utf8_percent_encode(subject, ESCAPED)
                ),
                None => format!("schemas/ids/{id}"),
            },
            Resource::Version { subject, version } => {
                let subject = utf8_percent_encode(subject, ESCAPED);
                match version {
                    // Old records can refer to a version that has been soft-deleted.
                    Some(version) => format!("subjects/{subject}/versions/{version}?deleted=true"),
                    None => format!("subjects/{subject}/versions/latest"),
                }
            }
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Document {
    #[serde(rename = "schema")]
    pub text: String,
    /// Only in the response for a subject.
    pub id: Option<u32>,
    /// With its context, unless that is the default one. Older registries omit it in the response for an ID.
    subject: Option<String>,
    #[serde(rename = "schemaType")]
    format: Option<String>,
    references: Option<Vec<Link>>,
    /// The size of the response.
    #[serde(skip)]
    pub bytes: usize,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Link {
    pub name: String,
    pub subject: String,
    /// -1 is the latest.
    version: i64,
}

impl Link {
    /// A subject without a context is in the context of the subject that refers to it.
    pub fn within(&self, parent: &str) -> Link {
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

impl Document {
    /// `requested` is the subject by which the document was requested.
    pub fn links(&self, requested: &str) -> Vec<Link> {
        let own = self.subject.as_deref().filter(|own| context(own).is_some());
        let subject = own.unwrap_or(requested);
        Vec::from_iter(
            self.references
                .iter()
                .flatten()
                .map(|link| link.within(subject)),
        )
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

#[derive(Deserialize)]
struct ErrorResponse {
    error_code: u32,
}

pub(super) struct Api {
    url: Url,
    tls: Option<Tls>,
    authorization: Option<Authorization>,
    timeout: Duration,
}

impl Api {
    pub fn new(settings: RegistrySettings) -> Result<Api, Error> {
        let refused = |why: String| Error::Refused(one_line(why));
        // The URL is not quoted, because it may contain a password.
        let url = checked_url(&settings)
            .map_err(|why| refused(format!("invalid schema registry URL: {why}")))?;
        let tls = match &settings.tls {
            Some(path) => Some(Tls::read(path)),
            None => (url.scheme() == "https").then(Tls::from_system_roots),
        };
        let tls = tls
            .transpose()
            .map_err(|error| refused(format!("TLS for the schema registry: {error}")))?;
        let authorization = settings.credentials.as_ref().map(Authorization::load);
        let authorization = authorization.transpose().map_err(refused)?;
        Ok(Api {
            url,
            tls,
            authorization,
            timeout: settings.timeout,
        })
    }

    pub async fn get(&self, resource: &Resource) -> Result<Document, Error> {
        let base = self.url.path().trim_end_matches('/');
        let target = format!("{base}/{}", resource.path());
        let accepted = "application/vnd.schemaregistry.v1+json, application/json";
        let mut headers = vec![("accept", accepted.to_owned())];
        if let Some(authorization) = &self.authorization {
            // A token file can be empty while it is being replaced, so the request is retried.
            let header = authorization.header().await;
            headers.push((
                "authorization",
                header.map_err(|why| self.unreachable(why))?,
            ));
        }
        let request = http::Request {
            target: &target,
            headers: &headers,
            ..http::request(&self.url, self.timeout)
        };
        let sent = http::send(&self.url, self.tls.as_ref(), request).await;
        let mut response = sent.map_err(|error| match error {
            SendError::Http(HttpError::Transport(why)) => self.unreachable(why),
            SendError::Http(HttpError::Invalid(why)) => {
                self.refused(format!("{why}; check whether it expects https://"))
            }
            SendError::Tls(error) => self.refused(error),
        })?;
        let body = response.bytes(RESPONSE_MIB_MAX).await;
        let body = body.map_err(|error| match error {
            HttpError::Transport(why) => self.unreachable(why),
            HttpError::Invalid(why) => Error::invalid(format!("cannot use {resource}: {why}")),
        })?;
        if response.status != StatusCode::OK {
            return Err(self.failure(resource, response.status, &body));
        }
        let document = serde_json::from_slice(&body).map_err(|_| self.not_a_registry())?;
        Ok(Document {
            bytes: body.len(),
            ..document
        })
    }

    /// Does not quote the body, in which a proxy may repeat the request's headers.
    fn failure(&self, resource: &Resource, status: StatusCode, body: &[u8]) -> Error {
        let code = serde_json::from_slice(body).map(|body: ErrorResponse| body.error_code);
        match status.as_u16() {
            // Unknown subject, version or schema. A wrong path gets 404 without such a code.
            404 if matches!(code, Ok(40401..=40403)) => {
                Error::NotFound(one_line(format!("the registry has no {resource}")))
            }
            401 if matches!(self.authorization, Some(Authorization::Bearer(_))) => self.refused(
                format!("HTTP {status}; check the token, which may have expired"),
            ),
            401 => self.refused(format!("HTTP {status}; check the user name and password")),
            403 => Error::Forbidden(one_line(format!(
                "this user may not read {resource} in the registry (HTTP {status})"
            ))),
            408 | 429 | 500.. => self.unreachable(format!("HTTP {status}")),
            300..=399 => self.refused(format!(
                "HTTP {status}; redirects are not followed, so use the final URL"
            )),
            _ => self.refused(format!("HTTP {status} for {resource}; check the URL")),
        }
    }

    pub fn url(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    pub fn timed_out(&self, waited: Duration) -> Error {
        self.unreachable(format!("no response within {waited:?}"))
    }

    pub fn not_a_registry(&self) -> Error {
        self.refused("its response is not a schema; check the URL")
    }

    fn unreachable(&self, why: impl fmt::Display) -> Error {
        let message = format!("cannot reach the schema registry at {}: {why}", self.url());
        Error::Unreachable(one_line(message))
    }

    fn refused(&self, why: impl fmt::Display) -> Error {
        let message = format!("cannot use the schema registry at {}: {why}", self.url());
        Error::Refused(one_line(message))
    }
}

fn checked_url(settings: &RegistrySettings) -> Result<Url, String> {
    if settings.url.contains('@') {
        return Err("it contains credentials; give a user name and a password file instead".into());
    }
    if !settings.url.starts_with("http://") && !settings.url.starts_with("https://") {
        return Err("it must start with https:// or http://".into());
    }
    if settings.url.contains([',', '?', '#']) {
        return Err("expected one URL, without a query or a fragment".into());
    }
    let url = Url::parse(&settings.url).map_err(|error| error.to_string())?;
    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    let exposes_credentials =
        settings.credentials.is_some() && !is_loopback && !settings.allow_cleartext;
    match url.scheme() {
        "http" if settings.tls.is_some() => Err("certificates need https://".into()),
        "http" if exposes_credentials => {
            Err("http:// would send the password or token unencrypted; use https://".into())
        }
        _ => Ok(url),
    }
}
