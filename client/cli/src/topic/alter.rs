//! `logctl topic alter`.
//!
//! The changes to each topic are atomic, and only the named settings change. The old and new values
//! are shown side by side.

use std::collections::BTreeMap;

use clap::Args;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::lookup;
use logctl_common::output::{Printable, Table, count, or_dash};
use logd_client_core::{Admin, TopicConfigEntry};
use logd_client_tools::topics::loses_internal_records;
use serde::Serialize;

use super::create::ErrorDetails;
use super::{readable, replication};
use crate::interrupt::{Interruptible, is_interruption};
use crate::operator::{OperatorClient, RpcOptions};

#[derive(Debug, Args)]
pub struct Options {
    /// Topic names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Topic config to set, by its Kafka name, such as retention.ms=7d or retention.bytes=10GiB; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = args::topic_setting)]
    #[arg(required_unless_present_any = ["default", "replication_factor"])]
    config: Vec<(String, String)>,
    /// Delete this topic config so that the broker default applies; may be repeated
    #[arg(short, long, value_name = "NAME")]
    default: Vec<String>,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
    /// Add or remove replicas until each partition has N
    #[arg(short, long, value_name = "N", conflicts_with_all = ["config", "default"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(i16::MAX)))]
    replication_factor: Option<u16>,
    /// With --replication-factor, report progress until finished, up to --timeout [default: 1h]
    #[arg(long, conflicts_with_all = ["config", "default", "dry_run"])]
    watch: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

/// Brokers accept these settings of Kafka 3, but list them only for a topic that sets them.
const UNLISTED_SETTINGS: [&str; 3] = [
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
];

/// The new value of each setting. `None` restores the default.
type Changes = BTreeMap<String, Option<String>>;

/// One setting of one topic.
#[derive(Debug, Serialize)]
struct SettingChange {
    topic: String,
    name: String,
    old: Option<String>,
    /// Absent if the broker does not say what the default is.
    new: Option<String>,
    /// `changed`, `valid` (after a dry run) or `failed`.
    status: &'static str,
    error: Option<ErrorDetails>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct SettingChanges(Vec<SettingChange>);

impl Printable for SettingChanges {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", "SETTING", "OLD", "NEW", "STATUS"]);
        for altered in &self.0 {
            let shown = |value: &Option<String>| {
                or_dash(
                    value
                        .as_deref()
                        .map(|v| readable::setting(&altered.name, v)),
                )
            };
            let status = match altered.status {
                "valid" => "would be changed",
                status => status,
            };
            table.row([
                altered.topic.clone(),
                altered.name.clone(),
                shown(&altered.old),
                shown(&altered.new),
                status.to_owned(),
            ]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    if let Some(factor) = options.replication_factor {
        let request = replication::FactorChangeRequest {
            topics: options.names,
            factor,
            dry_run: options.dry_run,
            watch: options.watch,
        };
        return replication::run(context, OperatorClient::new(context, options.rpc), request).await;
    }
    let changes = changes(&options)?;
    let mut interruptible = Interruptible::new();
    let connected = interruptible.run(
        "settings of topics",
        "logctl topic describe",
        context.connect(),
    );
    let admin = connected.await?.admin();
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    let mut ended = None;
    for (number, name) in (1..).zip(&options.names) {
        let what = format!("settings of topic {name:?}");
        let describe_command = format!("logctl topic describe {name}");
        let altered = alter(&admin, name, &changes, options.dry_run);
        match interruptible.run(&what, &describe_command, altered).await {
            Ok(rows) => {
                tally.record_success();
                all.extend(rows);
            }
            Err(failure) => {
                let failure = super::settings::with_unit_hint(failure, &options.config);
                let exit = context.out.fail(&failure);
                tally.record_failure(exit);
                all.extend(changes.iter().map(|(setting, new)| SettingChange {
                    topic: name.clone(),
                    name: setting.clone(),
                    old: None,
                    new: new.clone(),
                    status: "failed",
                    error: ErrorDetails::from_failure(&failure),
                }));
                if is_interruption(&failure) {
                    let left = options.names.len() - number;
                    if left > 0 {
                        context
                            .out
                            .note(&format!("not started: {}", count(left as u64, "topic")));
                    }
                    ended = Some(exit);
                    break;
                }
            }
        }
    }
    context.out.show(&SettingChanges(all))?;
    Ok(ended.unwrap_or(tally.exit()))
}

/// The requested changes. Fails if a setting is named twice.
fn changes(options: &Options) -> Result<Changes, Failure> {
    let set = options.config.iter();
    let set = set.map(|(name, value)| (name, Some(value.clone())));
    let all = set.chain(options.default.iter().map(|name| (name, None)));
    let mut changes = Changes::new();
    for (name, value) in all {
        if changes.insert(name.clone(), value).is_some() {
            return Err(Failure::usage(format!("{name:?} is named twice")));
        }
    }
    Ok(changes)
}

async fn alter(
    admin: &Admin,
    topic: &str,
    changes: &Changes,
    dry_run: bool,
) -> Result<Vec<SettingChange>, Failure> {
    let info = lookup::topic(admin, topic).await?;
    let settings = admin.describe_topic_configs(topic).await?;
    let status = if dry_run { "valid" } else { "changed" };
    let rows = rows(topic, &settings, changes, status)?;
    let loses =
        |(name, new): &(&String, &Option<String>)| loses_internal_records(name, new.as_deref());
    if let Some((name, _)) = changes.iter().find(loses).filter(|_| info.internal) {
        let message = format!(
            "topic {topic:?} is internal, and this change of {name} could lose records that the brokers need"
        );
        return Err(Failure::new(Exit::Failed, message).hint(
            "an internal topic keeps cleanup.policy=compact; to save space, lower segment.bytes or min.cleanable.dirty.ratio",
        ));
    }
    let altered = admin.alter_topic_configs(topic, changes, dry_run).await;
    altered?;
    Ok(rows)
}

/// Builds a row with the old and new value of each setting. Fails if a setting does not exist.
fn rows(
    topic: &str,
    settings: &[TopicConfigEntry],
    changes: &Changes,
    status: &'static str,
) -> Result<Vec<SettingChange>, Failure> {
    let row = |(name, new): (&String, &Option<String>)| {
        let now = settings.iter().find(|setting| setting.name == *name);
        if now.is_none() && !UNLISTED_SETTINGS.contains(&name.as_str()) {
            return Err(unknown_setting(name, settings));
        }
        Ok(SettingChange {
            topic: topic.to_owned(),
            name: name.clone(),
            old: now.and_then(|now| now.value.clone()),
            new: new.clone().or_else(|| now?.default.clone()),
            status,
            error: None,
        })
    };
    changes.iter().map(row).collect()
}

fn unknown_setting(name: &str, settings: &[TopicConfigEntry]) -> Failure {
    let failure = Failure::not_found(format!("topics have no setting {name:?}"));
    let known = settings.iter().map(|setting| setting.name.as_str());
    failure.hint(match lookup::most_similar(name, known) {
        Some(suggestion) => format!("did you mean {suggestion}?"),
        None => "list all configs with `logctl topic describe NAME --configs`".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use logd_client_core::ConfigSource;

    use super::*;

    fn retention() -> TopicConfigEntry {
        TopicConfigEntry {
            name: "retention.ms".into(),
            value: Some("5000".into()),
            is_override: true,
            default: Some("604800000".into()),
            default_source: ConfigSource::Default,
        }
    }

    #[test]
    fn the_default_is_shown_for_what_goes_back_to_it() {
        let back = Changes::from([("retention.ms".to_owned(), None)]);
        let rows = rows("orders", &[retention()], &back, "valid").unwrap();
        let table = "\
TOPIC   SETTING       OLD               NEW                 STATUS
orders  retention.ms  5000 (5 seconds)  604800000 (7 days)  would be changed
";
        assert_eq!(SettingChanges(rows).table(), table);
    }

    #[test]
    fn a_misspelt_setting_gets_a_suggestion() {
        let changes = Changes::from([("retention.mss".to_owned(), None)]);
        let failure = rows("orders", &[retention()], &changes, "valid").unwrap_err();
        assert_eq!(failure.exit(), Exit::NotFound);
        assert!(format!("{failure:?}").contains("did you mean retention.ms?"));
    }
}
