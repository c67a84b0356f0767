//! `logctl group config`.

use std::collections::BTreeMap;

use clap::Args;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use serde::Serialize;

#[derive(Debug, Args)]
pub struct Options {
    /// Group id. The group need not exist yet
    group: String,
    /// Change a setting; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = args::key_value)]
    config: Vec<(String, String)>,
    /// Return a setting to its default; may be repeated
    #[arg(short, long, value_name = "NAME")]
    default: Vec<String>,
}

/// Has the field names of `topic alter`.
#[derive(Debug, Serialize)]
struct GroupSettingChange<'a> {
    group: &'a str,
    name: &'a str,
    /// Null for a return to the default.
    new: Option<&'a str>,
    status: &'static str,
}

#[derive(Debug, Serialize)]
struct GroupSettingRow {
    name: String,
    value: String,
    is_default: bool,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct GroupSettingTable(Vec<GroupSettingRow>);

impl Printable for GroupSettingTable {
    fn table(&self) -> String {
        let mut table = Table::new(&["SETTING", "VALUE", "SOURCE"]);
        for setting in &self.0 {
            let source = if setting.is_default {
                "default"
            } else {
                "group"
            };
            table.row([
                setting.name.clone(),
                setting.value.clone(),
                source.to_owned(),
            ]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let set = options
        .config
        .into_iter()
        .map(|(key, value)| (key, Some(value)));
    let mut changes = BTreeMap::new();
    for (key, value) in set.chain(options.default.into_iter().map(|key| (key, None))) {
        if changes.insert(key.clone(), value).is_some() {
            return Err(Failure::usage(format!("{key:?} is named twice")));
        }
    }
    let (admin, group) = (context.connect().await?.admin(), &options.group);
    if !changes.is_empty() {
        admin.alter_group_configs(group, &changes).await?;
        let changed = changes.iter().map(|(name, new)| GroupSettingChange {
            group,
            name,
            new: new.as_deref(),
            status: "changed",
        });
        context.out.show_json(&Vec::from_iter(changed))?;
        let keys = Vec::from_iter(changes.keys().map(String::as_str)).join(", ");
        context
            .out
            .note(&format!("changed {keys} of group {group:?}"));
        return Ok(Exit::Done);
    }
    let settings = admin
        .describe_group_configs(group)
        .await?
        .into_iter()
        .map(|setting| GroupSettingRow {
            is_default: !setting.is_override,
            name: setting.name,
            value: setting.value.unwrap_or_default(),
        });
    context.out.show(&GroupSettingTable(settings.collect()))?;
    Ok(Exit::Done)
}
