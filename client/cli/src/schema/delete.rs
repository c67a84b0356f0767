//! `logctl schema delete`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};
use logctl_common::confirm;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, count};
use serde_json::{Value, json};

use super::client::{
    LIST_VERSIONS, RegistryClient, SUBJECT_NOT_FOUND, SUBJECT_SOFT_DELETED, VERSION_NOT_FOUND,
    VERSION_SOFT_DELETED, no_subject, subject_path,
};

/// The responses to a deletion that is repeated because its first response was lost.
const ALREADY_DELETED: &[u32] = &[
    SUBJECT_NOT_FOUND,
    VERSION_NOT_FOUND,
    SUBJECT_SOFT_DELETED,
    VERSION_SOFT_DELETED,
];

#[derive(Debug, Args)]
pub struct DeleteOptions {
    /// Subject, such as orders-value
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// Only this version
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    version: Option<u32>,
    /// Also remove the schemas, so that their records can no longer be decoded [default: a soft deletion]
    #[arg(long)]
    permanent: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(
    out: OutputWriter,
    client: &RegistryClient,
    options: DeleteOptions,
) -> Result<Exit, Failure> {
    let DeleteOptions {
        subject,
        version,
        permanent,
        yes,
    } = options;
    confirm::require_terminal_or_yes(yes, "deleting")?;
    let (mut versions, mut path) = (
        client.versions(&subject, permanent).await?,
        subject_path(&subject),
    );
    if versions.is_empty() {
        return Err(no_subject(&subject));
    }
    let mut what = format!(
        "subject {subject:?} with {}",
        count(versions.len() as u64, "version")
    );
    if let Some(version) = version {
        what = format!("version {version} of subject {subject:?}");
        if !versions.contains(&version) {
            return Err(
                Failure::not_found(format!("the registry has no {what}")).hint(LIST_VERSIONS)
            );
        }
        (versions, path) = (vec![version], format!("{path}/versions/{version}"));
    }
    let (effect, question, done) = match permanent {
        true => (
            "its records can then be decoded only if another subject has the same schema",
            confirm::DELETE,
            "permanently deleted",
        ),
        false => (
            "its records can still be decoded afterwards",
            "Delete?",
            "soft-deleted",
        ),
    };
    if !yes && !confirm::prompt(&format!("{what}: {effect}\n"), question)? {
        out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    // The API removes only what has been soft-deleted.
    delete(client, &path).await?;
    if permanent {
        let removed = delete(client, &format!("{path}?permanent=true")).await;
        removed.inspect_err(|_| out.warn(&format!("{what} is soft-deleted")))?;
    }
    out.show_json(&json!({"subject": subject, "versions": versions, "permanent": permanent}))?;
    out.note(&format!("{done} {what}"));
    Ok(Exit::Done)
}

async fn delete(client: &RegistryClient, path: &str) -> Result<(), Failure> {
    let reply = client.change("DELETE", path, "").await?;
    match reply.has_code(ALREADY_DELETED) {
        true => Ok(()),
        false => reply.json::<Value>().map(drop),
    }
}
