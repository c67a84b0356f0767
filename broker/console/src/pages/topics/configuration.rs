//! A topic's configs, and the form that changes one of them.

use std::collections::BTreeMap;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use logd_client_core::{Operation, ResourceKind, SettingSource, TopicSetting};
use logd_client_tools::display::{config_meaning, config_value};
use serde::{Deserialize, Serialize};

use super::{is_unknown_topic, not_found, path};
use crate::format::{self, Command};
use crate::listing::ListQuery;
use crate::pages::forms::FormError;
use crate::render::{self, Notices, values};
use crate::{ConfigHelp, Viewer};

const LISTED_FIRST: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];

#[derive(Debug, Serialize)]
struct ConfigRow {
    name: String,
    help: ConfigHelp,
    value: Option<String>,
    meaning: Option<String>,
    is_override: bool,
    /// What applies without the topic's own value, and where that comes from.
    default: Option<String>,
    default_meaning: Option<String>,
    default_source: &'static str,
}

impl ConfigRow {
    fn new(viewer: &Viewer, setting: TopicSetting) -> ConfigRow {
        let meaning =
            |value: &Option<String>| config_meaning(&setting.name, value.as_ref()?, format::bytes);
        ConfigRow {
            help: viewer.topic_config_help(&setting.name).unwrap_or_default(),
            meaning: meaning(&setting.value),
            default_meaning: meaning(&setting.default),
            default_source: match setting.default_source {
                SettingSource::Node => "broker config",
                SettingSource::Cluster => "cluster config",
                SettingSource::Start => "startup configuration",
                SettingSource::Default => "default",
                SettingSource::Other(_) => "other",
            },
            name: setting.name,
            value: setting.value,
            is_override: setting.is_own,
            default: setting.default,
        }
    }

    /// Retention, then overrides, then the other configs that have an effect.
    fn rank(&self) -> usize {
        let first = LISTED_FIRST.iter().position(|name| *name == self.name);
        first.unwrap_or(match (self.is_override, self.help.no_effect) {
            (true, _) => LISTED_FIRST.len(),
            (false, false) => LISTED_FIRST.len() + 1,
            (false, true) => LISTED_FIRST.len() + 2,
        })
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct ConfigForm {
    config: String,
    value: String,
    /// Sent by the button that removes the topic's own value.
    reset: bool,
}

pub(super) async fn show(viewer: Viewer, Path(name): Path<String>, query: ListQuery) -> Response {
    page(&viewer, &name, &query, None).await
}

pub(super) async fn alter(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<ConfigForm>,
) -> Response {
    let value = (!form.reset).then(|| config_value(&form.config, form.value.trim()));
    let changes = BTreeMap::from([(form.config.clone(), value)]);
    let admin = viewer.client().admin();
    match admin.alter_topic_settings(&name, &changes, false).await {
        Ok(()) => render::redirect(&viewer, &(path(&name) + "/configuration?done=altered")),
        Err(error) => {
            let rejected = Some((form, FormError::from(error)));
            page(&viewer, &name, &ListQuery::default(), rejected).await
        }
    }
}

async fn page(
    viewer: &Viewer,
    name: &str,
    query: &ListQuery,
    rejected: Option<(ConfigForm, FormError)>,
) -> Response {
    let notices = Notices::default();
    if query.get("done") == Some("altered") {
        notices.success("The configuration was changed.");
    }
    let admin = viewer.client().admin();
    let describe = async {
        match admin.topic_settings(name).await {
            Err(error) if is_unknown_topic(&error) => Ok(None),
            described => described.map(Some),
        }
    };
    let settings = match notices.load("the configuration", describe).await {
        Some(None) => return not_found(viewer, name),
        loaded => loaded.flatten(),
    };

    let (form, error) = rejected.unzip();
    let form = form.or_else(|| {
        let edited = query.get("edit")?;
        let setting = settings.as_ref()?.iter().find(|s| s.name == edited)?;
        Some(ConfigForm {
            config: setting.name.clone(),
            value: setting.value.clone().unwrap_or_default(),
            reset: false,
        })
    });
    let alter = Command::new("topic alter").arg(name);
    let command = match &form {
        Some(form) if form.reset => alter.option("--default", &form.config),
        Some(form) => alter.option("--config", format!("{}={}", form.config, form.value)),
        None => Command::new("topic describe").arg(name).flag("--configs"),
    };
    let edited = form.as_ref().and_then(|form| {
        let setting = settings.as_ref()?.iter().find(|s| s.name == form.config)?;
        Some(ConfigRow::new(viewer, setting.clone()))
    });
    let list = settings.map(|settings| {
        let rows = settings.into_iter().map(|s| ConfigRow::new(viewer, s));
        query.list(
            rows.collect(),
            |row| format!("{} {}", row.name, row.help.description),
            &[
                ("rank", |row| row.rank().into()),
                ("source", |row| (!row.is_override).into()),
                ("name", |row| row.name.as_str().into()),
            ],
        )
    });
    let status = error.as_ref().map_or(StatusCode::OK, |error| error.status);
    let context = values! {
        notices, command, name, list, form, edited,
        error => error.map(|error| error.message),
        may_alter => viewer.permits(Operation::AlterConfigs, ResourceKind::Topic, name),
        may_delete => viewer.permits(Operation::Delete, ResourceKind::Topic, name),
    };
    render::page_with_status(viewer, status, "topic_configuration.html", context)
}
