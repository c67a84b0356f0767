//! The form that registers a version. It first shows the registry's verdict and the changes, and then asks for confirmation.
//! Only the text that was checked is registered: after a correction, the form is checked again.

use axum::Form;
use axum::extract::Query;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use logd_schemas::escape_subject;
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::diff::Diff;
use super::{Reference, Version, fetch, not_enabled};
use crate::backend::LocalSchemaRegistry;
use crate::format::Command;
use crate::pages::forms::{FormError, form_page};
use crate::render::{self, values};
use crate::{BackendError, Viewer};

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct SchemaForm {
    subject: String,
    schema_type: String,
    schema: String,
    /// One `NAME=SUBJECT:VERSION` on each line.
    references: String,
    /// The digest of the fields that a verdict is about. Sent only by the button below that verdict.
    checked: String,
}

#[derive(Deserialize, Serialize)]
struct Verdict {
    is_compatible: bool,
    #[serde(default)]
    messages: Vec<String>,
}

#[derive(Serialize)]
struct Preview {
    verdict: Verdict,
    level: Option<String>,
    /// The subject's latest version, and the changes since.
    latest: Option<u32>,
    diff: Option<Diff>,
    /// The version that has this schema already.
    existing: Option<u32>,
}

impl SchemaForm {
    fn references(&self) -> impl Iterator<Item = &str> {
        self.references
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
    }

    fn proposed(&self) -> Result<Version, FormError> {
        for (field, text) in [("subject", &self.subject), ("schema", &self.schema)] {
            if text.trim().is_empty() {
                return Err(FormError::invalid(field, format!("Enter a {field}.")));
            }
        }
        let reference = |line: &str| {
            let (rest, version) = line.rsplit_once(':')?;
            let (name, subject) = rest.split_once('=')?;
            Some(Reference {
                name: name.to_owned(),
                subject: subject.to_owned(),
                version: version.parse().ok().filter(|version| *version > 0)?,
            })
        };
        let malformed = |line| {
            FormError::invalid(
                "references",
                format!("Write the reference “{line}” as NAME=SUBJECT:VERSION."),
            )
        };
        let references = self
            .references()
            .map(|line| reference(line).ok_or_else(|| malformed(line)));
        Ok(Version {
            version: 0,
            id: 0,
            schema_type: Some(self.schema_type.clone()),
            references: Some(references.collect::<Result<_, _>>()?),
            // Browsers send every line break as CRLF.
            schema: self.schema.replace("\r\n", "\n"),
        })
    }

    fn digest(&self) -> String {
        let fields = json!([self.subject, self.schema_type, self.schema, self.references]);
        URL_SAFE_NO_PAD.encode(digest(&SHA256, fields.to_string().as_bytes()))
    }

    fn path(&self) -> String {
        format!("/subjects/{}", escape_subject(self.subject.trim()))
    }

    fn command(&self) -> Command {
        let subject = Some(self.subject.trim()).filter(|name| !name.is_empty());
        let mut command = Command::new("schema register")
            .arg(subject.unwrap_or("SUBJECT"))
            .arg("FILE");
        for reference in self.references() {
            command = command.option("--reference", reference);
        }
        command
    }
}

async fn post<T: DeserializeOwned>(
    registry: &dyn LocalSchemaRegistry,
    path: &str,
    schema: &Version,
) -> Result<T, FormError> {
    let body = json!({"schema": schema.schema, "schemaType": schema.schema_type, "references": schema.references});
    let response = registry.post(path, body.to_string()).await;
    let (status, why) = match response.error().filter(|_| !response.status.is_success()) {
        Some(error) => (response.status, error.message.unwrap_or_default()),
        None => match serde_json::from_slice(&response.body) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        },
    };
    let message = match status {
        StatusCode::FORBIDDEN => format!("You do not have permission to do this: {why}"),
        status if status.is_server_error() => {
            format!("The registry did not confirm this; it is safe to try again: {why}")
        }
        _ => format!("The registry rejected this: {why}"),
    };
    Err(FormError::new(status, message))
}

/// `None` if the subject has no version.
async fn latest_version(
    registry: &dyn LocalSchemaRegistry,
    form: &SchemaForm,
) -> Result<Option<Version>, FormError> {
    match fetch(registry, format!("{}/versions/latest", form.path())).await {
        Ok(latest) => Ok(Some(latest)),
        Err(BackendError::NotFound(_)) => Ok(None),
        Err(error) => Err(FormError::new(
            match error {
                BackendError::Denied(_) => StatusCode::FORBIDDEN,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
            format!("Cannot read the subject's latest version: {error}."),
        )),
    }
}

async fn preview(
    registry: &dyn LocalSchemaRegistry,
    form: &SchemaForm,
) -> Result<Preview, FormError> {
    let (proposed, path) = (form.proposed()?, form.path());
    let verdict: Verdict = post(
        registry,
        &format!("/compatibility{path}/versions?verbose=true"),
        &proposed,
    )
    .await?;
    let latest = latest_version(registry, form).await?;
    let existing = match post::<Version>(registry, &path, &proposed).await {
        Err(error) if !error.status.is_client_error() => return Err(error),
        found => found.ok().map(|found| found.version),
    };
    let config = format!(
        "/config/{}?defaultToGlobal=true",
        escape_subject(form.subject.trim())
    );
    let config = fetch::<serde_json::Value>(registry, config)
        .await
        .unwrap_or_default();
    Ok(Preview {
        verdict,
        level: config["compatibilityLevel"].as_str().map(str::to_owned),
        diff: latest
            .as_ref()
            .map(|old| Diff::between(&old.comparable_text(), &proposed.comparable_text())),
        latest: latest.map(|latest| latest.version),
        existing,
    })
}

fn show(
    viewer: &Viewer,
    form: &SchemaForm,
    outcome: Result<Option<Preview>, FormError>,
) -> Response {
    let (preview, error) = match outcome {
        Ok(preview) => (preview, None),
        Err(error) => (None, Some(error)),
    };
    let context = values! { form, preview, digest => form.digest(), command => form.command() };
    form_page(viewer, "schema_register.html", error, context)
}

/// For an existing subject, it starts with the latest version.
pub(super) async fn new_form(viewer: Viewer, Query(given): Query<SchemaForm>) -> Response {
    let Some(registry) = viewer.local_registry() else {
        return not_enabled(&viewer);
    };
    let mut form = SchemaForm {
        subject: given.subject,
        ..SchemaForm::default()
    };
    if form.subject.trim().is_empty() {
        return show(&viewer, &form, Ok(None));
    }
    let loaded = latest_version(&*registry, &form).await;
    if let Ok(Some(latest)) = &loaded {
        form.schema_type = latest.schema_type.clone().unwrap_or_default();
        form.schema = latest.indented_text();
        let lines = latest
            .references
            .iter()
            .flatten()
            .map(|r| format!("{}={}:{}", r.name, r.subject, r.version));
        form.references = Vec::from_iter(lines).join("\n");
    }
    show(&viewer, &form, loaded.map(|_| None))
}

pub(super) async fn submit(viewer: Viewer, Form(form): Form<SchemaForm>) -> Response {
    let Some(registry) = viewer.local_registry() else {
        return not_enabled(&viewer);
    };
    if form.checked != form.digest() {
        return show(&viewer, &form, preview(&*registry, &form).await.map(Some));
    }
    let registered = async {
        post::<Version>(
            &*registry,
            &format!("{}/versions", form.path()),
            &form.proposed()?,
        )
        .await
    };
    match registered.await {
        Ok(Version { version, .. }) => {
            let subject = escape_subject(form.subject.trim());
            render::redirect(
                &viewer,
                &format!("/schemas?subject={subject}&version={version}&done=registered"),
            )
        }
        Err(error) => show(&viewer, &form, Err(error)),
    }
}
