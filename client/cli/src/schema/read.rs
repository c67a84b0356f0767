//! `logctl schema list`, `versions` and `show`.

use std::collections::HashSet;
use std::io::{self, IsTerminal};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Format, OutputWriter, Printable, Table, or_dash};
use logctl_common::terminal;
use logd_schemas::escape_subject;
use serde::{Deserialize, Serialize};

use super::client::{RegistryClient, no_subject, subject_path};
use super::file::Reference;

#[derive(Debug, Args)]
pub struct ShowOptions {
    /// Subject, such as orders-value
    #[arg(required_unless_present = "id", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Version of the subject, which may be soft-deleted [default: the latest]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    version: Option<u32>,
    /// Schema ID, as in a record's prefix
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<u32>,
}

#[derive(Serialize)]
struct SubjectRow {
    subject: String,
    deleted: bool,
}

#[derive(Serialize)]
struct SubjectList(Vec<SubjectRow>);

fn state(deleted: bool) -> String {
    if deleted { "deleted" } else { "active" }.to_owned()
}

impl Printable for SubjectList {
    fn table(&self) -> String {
        let mut table = Table::new(&["SUBJECT", "STATE"]);
        for row in &self.0 {
            table.row([row.subject.clone(), state(row.deleted)]);
        }
        table.render()
    }
}

pub async fn list(
    context: &Context,
    client: &RegistryClient,
    prefix: Option<&str>,
    deleted: bool,
) -> Result<Exit, Failure> {
    let filter = prefix.map(|prefix| format!("&subjectPrefix={}", escape_subject(prefix)));
    let path = |deleted| {
        format!(
            "/subjects?deleted={deleted}{}",
            filter.as_deref().unwrap_or_default()
        )
    };
    let mut all: Vec<String> = client.get(&path(deleted)).await?.json()?;
    let active: Option<HashSet<String>> = match deleted {
        true => Some(client.get(&path(false)).await?.json()?),
        false => None,
    };
    // Not every registry filters and sorts.
    all.retain(|subject| subject.starts_with(prefix.unwrap_or_default()));
    all.sort();
    if all.is_empty() {
        context
            .out
            .note(&context.access.with_acl_reminder("no subjects were found"));
    }
    let rows = all.into_iter().map(|subject| SubjectRow {
        deleted: active
            .as_ref()
            .is_some_and(|active| !active.contains(&subject)),
        subject,
    });
    context.out.show(&SubjectList(rows.collect()))?;
    Ok(Exit::Done)
}

#[derive(Deserialize, Serialize)]
struct SchemaDocument {
    subject: Option<String>,
    version: Option<u32>,
    id: Option<u32>,
    #[serde(rename(deserialize = "schemaType", serialize = "type"))]
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    schema: String,
}

impl SchemaDocument {
    async fn fetch(client: &RegistryClient, path: &str) -> Result<Self, Failure> {
        let mut document: Self = client.get(path).await?.json()?;
        document
            .schema_type
            .get_or_insert_with(|| "AVRO".to_owned());
        document.references.get_or_insert_default();
        Ok(document)
    }

    fn references(&self) -> String {
        Vec::from_iter(self.references.iter().flatten().map(Reference::to_string)).join(",")
    }
}

impl Printable for SchemaDocument {
    /// Only the text, so that it can be saved as a file.
    fn table(&self) -> String {
        let text = self
            .schema
            .strip_suffix('\n')
            .unwrap_or(&self.schema)
            .to_owned()
            + "\n";
        if !io::stdout().is_terminal() {
            return text;
        }
        let mut escaped = Vec::new();
        terminal::escape(text.replace("\r\n", "\n").as_bytes(), &mut escaped);
        String::from_utf8_lossy(&escaped).into_owned()
    }
}

fn version_path(subject: &str, version: Option<u32>) -> String {
    match version {
        Some(version) => format!("{}/versions/{version}?deleted=true", subject_path(subject)),
        None => format!("{}/versions/latest", subject_path(subject)),
    }
}

pub async fn show(
    out: OutputWriter,
    client: &RegistryClient,
    options: ShowOptions,
) -> Result<Exit, Failure> {
    let path = match options.id {
        Some(id) => format!("/schemas/ids/{id}"),
        None => version_path(&options.subject.unwrap_or_default(), options.version),
    };
    let mut document = SchemaDocument::fetch(client, &path).await?;
    document.id = options.id.or(document.id);
    out.show(&document)?;
    if out.format == Format::Table {
        let mut facts = vec![format!(
            "{} schema {}",
            or_dash(document.schema_type.as_ref()),
            or_dash(document.id)
        )];
        if let (Some(subject), Some(version)) = (&document.subject, document.version) {
            facts.push(format!("version {version} of subject {subject:?}"));
        }
        let references = document.references();
        facts.extend((!references.is_empty()).then(|| format!("references {references}")));
        out.note(&facts.join(", "));
    }
    Ok(Exit::Done)
}

#[derive(Serialize)]
struct VersionRow {
    #[serde(flatten)]
    document: SchemaDocument,
    deleted: bool,
}

#[derive(Serialize)]
struct VersionList(Vec<VersionRow>);

impl Printable for VersionList {
    fn table(&self) -> String {
        let mut table = Table::new(&[">VERSION", ">ID", "TYPE", "STATE", "REFERENCES"]);
        for VersionRow { document, deleted } in &self.0 {
            table.row([
                or_dash(document.version),
                or_dash(document.id),
                or_dash(document.schema_type.as_ref()),
                state(*deleted),
                document.references(),
            ]);
        }
        table.render()
    }
}

pub async fn versions(
    out: OutputWriter,
    client: &RegistryClient,
    subject: &str,
    deleted: bool,
) -> Result<Exit, Failure> {
    let all = client.versions(subject, deleted).await?;
    if all.is_empty() {
        return Err(no_subject(subject));
    }
    let active = match deleted {
        true => client.versions(subject, false).await?,
        false => all.clone(),
    };
    let mut rows = Vec::new();
    for version in all {
        rows.push(VersionRow {
            document: SchemaDocument::fetch(client, &version_path(subject, Some(version))).await?,
            deleted: !active.contains(&version),
        });
    }
    out.show(&VersionList(rows))?;
    Ok(Exit::Done)
}
