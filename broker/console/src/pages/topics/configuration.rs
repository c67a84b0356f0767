//! A topic's configs, and the form that changes one of them.

use std::collections::BTreeMap;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use logd_client_core::{ConfigSource, ErrorCode, Operation, TopicConfigEntry};
use logd_client_tools::display::config_meaning;
use serde::{Deserialize, Serialize};

use super::{
    check_not_internal, is_unknown_topic, may_change, not_found, parse_config_value, path,
    refuse_internal,
};
use crate::format::{self, Command};
use crate::listing::ListQuery;
use crate::pages::forms::{FormError, form_page};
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
    fn new(viewer: &Viewer, setting: TopicConfigEntry) -> ConfigRow {
        let meaning =
            |value: &Option<String>| config_meaning(&setting.name, value.as_ref()?, format::bytes);
        ConfigRow {
            help: viewer.topic_config_help(&setting.name).unwrap_or_default(),
            meaning: meaning(&setting.value),
            default_meaning: meaning(&setting.default),
            default_source: match setting.default_source {
                ConfigSource::DynamicBroker => "broker config",
                ConfigSource::DynamicDefaultBroker => "cluster config",
                ConfigSource::StaticBroker => "startup configuration",
                ConfigSource::Default => "default",
                ConfigSource::Other(_) => "other",
            },
            name: setting.name,
            value: setting.value,
            is_override: setting.is_override,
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
    match query
        .get("edit")
        .and_then(|_| refuse_internal(&viewer, &name))
    {
        Some(refusal) => refusal,
        None => page(&viewer, &name, &query, None).await,
    }
}

pub(super) async fn alter(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<ConfigForm>,
) -> Response {
    if let Some(refusal) = refuse_internal(&viewer, &name) {
        return refusal;
    }
    let altered = async {
        let value = (!form.reset).then(|| parse_config_value(&form.config, form.value.trim()));
        let value = value
            .transpose()
            .map_err(|why| FormError::invalid("value", why))?;
        let changes = BTreeMap::from([(form.config.clone(), value)]);
        let admin = viewer.client().admin();
        let altered = admin.alter_topic_configs(&name, &changes, false).await;
        altered.map_err(|e| FormError::from_broker(e, &[(ErrorCode::InvalidConfig, "value")]))
    };
    match altered.await {
        Ok(()) => render::redirect(&viewer, &(path(&name) + "/configuration?done=altered")),
        Err(error) => page(&viewer, &name, &ListQuery::default(), Some((form, error))).await,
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
        match admin.describe_topic_configs(name).await {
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
    let context = values! {
        notices, command, name, list, form, edited,
        internal_note => check_not_internal(viewer, name).err().map(|why| why.message),
        may_alter => may_change(viewer, Operation::AlterConfigs, name),
        may_delete => may_change(viewer, Operation::Delete, name),
    };
    form_page(viewer, "topic_configuration.html", error, context)
}
