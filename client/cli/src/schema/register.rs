//! `logctl schema register` and `check`.

use clap::{Args, value_parser};
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, Printable, Table, escaped, or_dash};
use serde::{Deserialize, Serialize};

use super::client::{RegistryClient, subject_path};
use super::file::SchemaOptions;

#[derive(Debug, Args)]
pub struct RegisterOptions {
    #[command(flatten)]
    proposal: SchemaOptions,
    /// Store the normalized form of the schema
    #[arg(long)]
    normalize: bool,
    /// Keep this ID from another registry; needs the mode IMPORT
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    id: Option<u32>,
    /// With --id, also keep this version number
    #[arg(long, value_name = "N", requires = "id", value_parser = value_parser!(u32).range(1..))]
    version: Option<u32>,
}

#[derive(Deserialize, Serialize)]
struct RegisteredVersion {
    #[serde(skip_deserializing)]
    subject: String,
    /// `None` if the registry does not say.
    version: Option<u32>,
    id: u32,
}

impl Printable for RegisteredVersion {
    fn table(&self) -> String {
        let mut table = Table::new(&["SUBJECT", ">VERSION", ">ID"]);
        table.row([
            self.subject.clone(),
            or_dash(self.version),
            self.id.to_string(),
        ]);
        table.render()
    }
}

pub async fn register(
    out: OutputWriter,
    client: &RegistryClient,
    options: RegisterOptions,
) -> Result<Exit, Failure> {
    let mut body = options.proposal.body()?;
    for (field, value) in [("id", options.id), ("version", options.version)] {
        if let Some(value) = value {
            body[field] = value.into();
        }
    }
    let (body, path) = (body.to_string(), subject_path(&options.proposal.subject));
    let query = if options.normalize {
        "?normalize=true"
    } else {
        ""
    };
    let reply = client
        .change("POST", &format!("{path}/versions{query}"), &body)
        .await?;
    let mut registered: RegisteredVersion = reply.json()?;
    if registered.version.is_none() {
        // The schema is registered even if this lookup fails.
        let found = client.send("POST", &format!("{path}{query}"), &body).await;
        let found = found.and_then(|reply| reply.json::<RegisteredVersion>());
        registered.version = found.ok().and_then(|found| found.version);
    }
    registered.subject = options.proposal.subject;
    out.show(&registered)?;
    Ok(Exit::Done)
}

#[derive(Deserialize, Serialize)]
struct CompatibilityResult {
    #[serde(rename(deserialize = "is_compatible"))]
    compatible: bool,
    #[serde(default)]
    messages: Vec<String>,
    /// The subject has no version to compare with.
    #[serde(skip_deserializing)]
    new_subject: bool,
}

impl Printable for CompatibilityResult {
    fn table(&self) -> String {
        let result = if self.compatible {
            "compatible"
        } else {
            "incompatible"
        };
        let reasons = self
            .messages
            .iter()
            .map(|reason| format!("  {}\n", escaped(reason)));
        format!("{result}\n{}", String::from_iter(reasons))
    }
}

pub async fn check(
    out: OutputWriter,
    client: &RegistryClient,
    proposal: SchemaOptions,
) -> Result<Exit, Failure> {
    let (body, subject) = (proposal.body()?.to_string(), &proposal.subject);
    let path = format!(
        "/compatibility{}/versions?verbose=true",
        subject_path(subject)
    );
    let mut result: CompatibilityResult = client.send("POST", &path, &body).await?.json()?;
    result.new_subject = client.versions(subject, false).await?.is_empty();
    out.show(&result)?;
    if result.new_subject {
        out.warn(&format!(
            "the registry has no subject {subject:?}, so there was nothing to compare with"
        ));
    }
    Ok(if result.compatible {
        Exit::Done
    } else {
        Exit::CheckFailed
    })
}
