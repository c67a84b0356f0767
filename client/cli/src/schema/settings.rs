//! `logctl schema compatibility` and `mode`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, Printable, Table, or_dash};
use logd_schemas::escape_subject;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::client::{NO_SUBJECT_COMPATIBILITY, NO_SUBJECT_MODE, RegistryClient, SUBJECT_NOT_FOUND};

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

const NOT_SET: &[u32] = &[SUBJECT_NOT_FOUND, NO_SUBJECT_COMPATIBILITY, NO_SUBJECT_MODE];

#[derive(Debug, Args)]
struct Scope {
    /// Subject, which need not exist yet [default: the whole registry]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Remove the subject's own setting, so that the registry's applies
    #[arg(long, requires = "subject", conflicts_with = "set")]
    unset: bool,
}

#[derive(Debug, Args)]
pub struct CompatibilityOptions {
    /// The new level
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = LEVELS)]
    set: Option<String>,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
pub struct ModeOptions {
    /// The new mode
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = ["READWRITE", "READONLY", "IMPORT"])]
    set: Option<String>,
    /// Allow the mode IMPORT although schemas exist
    #[arg(long, requires = "set", conflicts_with = "unset")]
    force: bool,
    #[command(flatten)]
    scope: Scope,
}

/// How the API and the output name a setting.
struct SettingNames {
    path: &'static str,
    /// In a PUT request, and in the JSON output.
    name: &'static str,
    response_field: &'static str,
    header: &'static str,
}

pub struct SettingRequest {
    setting: SettingNames,
    scope: Scope,
    set: Option<String>,
    force: bool,
}

impl From<CompatibilityOptions> for SettingRequest {
    fn from(CompatibilityOptions { set, scope }: CompatibilityOptions) -> Self {
        let setting = SettingNames {
            path: "/config",
            name: "compatibility",
            response_field: "compatibilityLevel",
            header: "COMPATIBILITY",
        };
        Self {
            setting,
            scope,
            set,
            force: false,
        }
    }
}

impl From<ModeOptions> for SettingRequest {
    fn from(ModeOptions { set, force, scope }: ModeOptions) -> Self {
        let setting = SettingNames {
            path: "/mode",
            name: "mode",
            response_field: "mode",
            header: "MODE",
        };
        Self {
            setting,
            scope,
            set,
            force,
        }
    }
}

struct EffectiveSetting {
    setting: SettingNames,
    subject: Option<String>,
    value: String,
    source: &'static str,
}

impl Serialize for EffectiveSetting {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        json!({"subject": self.subject, (self.setting.name): self.value, "source": self.source})
            .serialize(serializer)
    }
}

impl Printable for EffectiveSetting {
    fn table(&self) -> String {
        let mut table = Table::new(&["SUBJECT", self.setting.header, "SOURCE"]);
        table.row([
            or_dash(self.subject.as_ref()),
            self.value.clone(),
            self.source.to_owned(),
        ]);
        table.render()
    }
}

pub async fn run(
    out: OutputWriter,
    client: &RegistryClient,
    request: SettingRequest,
) -> Result<Exit, Failure> {
    let SettingRequest {
        setting,
        scope: Scope { subject, unset },
        set,
        force,
    } = request;
    let (path, mut source) = match &subject {
        Some(subject) => (
            format!("{}/{}", setting.path, escape_subject(subject)),
            "subject",
        ),
        None => (setting.path.to_owned(), "global"),
    };
    if unset {
        let reply = client.change("DELETE", &path, "").await?;
        if !reply.has_code(NOT_SET) {
            reply.check()?;
        }
    }
    let (reply, field) = if let Some(value) = set {
        let body = json!({(setting.name): value.to_uppercase()}).to_string();
        let query = if force { "?force=true" } else { "" };
        (
            client
                .change("PUT", &format!("{path}{query}"), &body)
                .await?,
            setting.name,
        )
    } else {
        let mut reply = client.get(&path).await?;
        // A subject's configuration may have only other fields.
        if reply.has_code(NOT_SET) || reply.json::<Value>()?[setting.response_field].is_null() {
            source = "global";
            reply = client.get(&format!("{path}?defaultToGlobal=true")).await?;
        }
        (reply, setting.response_field)
    };
    let value = reply.json::<Value>()?[field].as_str().map(str::to_owned);
    let value = value.ok_or_else(|| reply.unexpected())?;
    out.show(&EffectiveSetting {
        setting,
        subject,
        value,
        source,
    })?;
    Ok(Exit::Done)
}
