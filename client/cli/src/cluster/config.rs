//! `logctl cluster config`: describes and changes the dynamic configuration of brokers.
//!
//! A change is applied atomically. Settings that need a restart are marked.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count, or_dash};
use logd_client_core::{BrokerConfigEntry, ConfigSource, ConfigUpdateMode};
use serde::Serialize;
use tokio::time::timeout;

use crate::operator::OperatorClient;
use crate::security;

/// The timeout of the security report after a change. It is short because the change may have
/// locked this command out.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Show one broker's configs, or the cluster-wide dynamic configs
    Describe(BrokerScope),
    /// Set dynamic configs; they apply without a restart and are stored in the cluster metadata
    Set(Set),
    /// Delete dynamic configs
    Unset(Unset),
}

#[derive(Clone, Copy, Debug, Args)]
pub struct BrokerScope {
    /// Only this broker [default: all brokers]
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
}

#[derive(Debug, Args)]
pub struct Set {
    /// Configs by Kafka name or configuration file name, such as num.partitions=6, topics.retention_ms=7d or
    /// message.max.bytes=2MiB
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = args::key_value)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    whose: BrokerScope,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct Unset {
    /// Config names, as shown by `describe`
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    whose: BrokerScope,
}

#[derive(Debug, Serialize)]
struct Setting {
    name: String,
    value: Option<String>,
    /// `node`, `cluster`, `start`, `default` or `other`.
    source: &'static str,
    /// When another value takes effect: `at_once`, `at_restart` or `never`.
    applies: &'static str,
    documentation: Option<String>,
}

impl From<BrokerConfigEntry> for Setting {
    fn from(setting: BrokerConfigEntry) -> Setting {
        Setting {
            name: setting.name,
            value: setting.value,
            source: match setting.source {
                ConfigSource::DynamicBroker => "node",
                ConfigSource::DynamicDefaultBroker => "cluster",
                ConfigSource::StaticBroker => "start",
                ConfigSource::Default => "default",
                ConfigSource::Other(_) => "other",
            },
            applies: match setting.update_mode {
                ConfigUpdateMode::Dynamic => "at_once",
                ConfigUpdateMode::RequiresRestart => "at_restart",
                ConfigUpdateMode::Fixed => "never",
            },
            documentation: setting.documentation,
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Settings(Vec<Setting>);

impl Printable for Settings {
    fn table(&self) -> String {
        let mut table = Table::new(&["NAME", "VALUE", "SOURCE", "APPLIES"]);
        for setting in &self.0 {
            table.row([
                setting.name.clone(),
                or_dash(setting.value.as_ref()),
                setting.source.to_owned(),
                setting.applies.replace('_', " "),
            ]);
        }
        table.render()
    }
}

/// One requested change.
#[derive(Debug, Serialize)]
struct SettingChange {
    name: String,
    /// Absent if the setting was deleted.
    value: Option<String>,
    /// Absent for all brokers.
    node_id: Option<i32>,
    /// `changed`, or `valid` after a dry run.
    status: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct SettingChanges(Vec<SettingChange>);

impl Printable for SettingChanges {
    /// Empty, because the confirmation of the change goes to stderr.
    fn table(&self) -> String {
        String::new()
    }
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    action: Action,
) -> Result<Exit, Failure> {
    match action {
        Action::Describe(whose) => describe(context, whose).await,
        Action::Set(set) => {
            let changes: BTreeMap<_, _> = set
                .settings
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .collect();
            alter(context, operator, set.whose, changes, set.dry_run).await
        }
        Action::Unset(unset) => {
            let changes = unset.names.into_iter().map(|name| (name, None)).collect();
            alter(context, operator, unset.whose, changes, false).await
        }
    }
}

async fn describe(context: &Context, scope: BrokerScope) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    let all = admin.describe_broker_configs(scope.node).await?;
    let nothing = all.is_empty();
    context
        .out
        .show(&Settings(all.into_iter().map(Setting::from).collect()))?;
    if nothing {
        context
            .out
            .note("nothing is set for all brokers; --node ID shows the settings of one");
    }
    Ok(Exit::Done)
}

async fn alter(
    context: &Context,
    operator: &mut OperatorClient,
    scope: BrokerScope,
    changes: BTreeMap<String, Option<String>>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    admin
        .alter_broker_configs(scope.node, &changes, dry_run)
        .await?;
    let (of, settings) = (
        scope
            .node
            .map_or_else(|| "all brokers".to_owned(), |id| format!("broker {id}")),
        count(changes.len() as u64, "setting"),
    );
    let concerns_security = !dry_run && changes.keys().any(|name| is_security_setting(name));
    let changed = changes.into_iter().map(|(name, value)| SettingChange {
        name,
        value,
        node_id: scope.node,
        status: if dry_run { "valid" } else { "changed" },
    });
    context.out.show(&SettingChanges(changed.collect()))?;
    context.out.note(&match dry_run {
        true => format!("{settings} of {of} could be changed; nothing was"),
        false => format!("{settings} of {of} changed, without a restart"),
    });
    if concerns_security {
        warn_of_exceptions(context, operator).await;
    }
    Ok(Exit::Done)
}

/// Whether a listener can override this setting, or a broker may be unable to enforce it.
fn is_security_setting(name: &str) -> bool {
    let name = name.strip_prefix("logd.").unwrap_or(name);
    [
        "auth.",
        "rpc.tls",
        "tls.",
        "sasl.",
        "ssl.",
        "connections.max.reauth.ms",
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

/// Kafka's response cannot say that a change has no effect on some port. The admin API does, if this user can reach it.
async fn warn_of_exceptions(context: &Context, operator: &mut OperatorClient) {
    let Ok(Ok(report)) = timeout(REPORT_TIMEOUT, security::describe(operator)).await else {
        return context
            .out
            .note("`logctl security check` shows whether it is in force on every port");
    };
    for broker in report.brokers {
        let enforcement = broker.enforcement.unwrap_or_default();
        for closed in &enforcement.closed_ports {
            context.out.warn(&closed.to_string());
        }
        for setting in &enforcement.ineffective_settings {
            context
                .out
                .warn(&format!("broker {}: {setting}", broker.node_id));
        }
    }
}
