//! `logctl mirror check`, `create`, `alter` and `acknowledge`.

use std::time::Duration;

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use indicatif::HumanBytes;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, escaped, json_fields};
use logd_client_tools::inspect::times;
use logd_proto::rpc::mirror as api;
use serde::{Serialize, Serializer};

use super::request::{SOURCE_TIMEOUT, Selection};
use super::{model, status};
use crate::operator::OperatorClient;

/// A check reads from every partition of the source.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Args)]
pub struct LinkOptions {
    /// The link's name; each broker connects with the Kafka client file LINK.properties in its mirror.config_dir
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    link: String,
    /// Mirror the topics whose whole name matches
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    topics: String,
    /// Leave out the topics whose whole name matches
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Option<String>,
    /// Copy the offsets of the consumer groups whose whole name matches; '' for none
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    groups: String,
    /// Bytes per second that each broker may fetch, such as 50MiB [default: unlimited]
    #[arg(long, value_name = "RATE", value_parser = rate)]
    throttle: Option<u64>,
    /// Skip the records before this time, such as -7d or 2026-12-17
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::milliseconds)]
    from: Option<i64>,
    /// Replicas of each mirror partition [default: this cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=32767))]
    replication_factor: Option<u32>,
    /// Mirror although this cluster has other schemas than the source, with which the records would be read
    #[arg(long)]
    accept_other_schemas: bool,
}

impl From<LinkOptions> for api::LinkSpec {
    fn from(spec: LinkOptions) -> Self {
        Self {
            name: spec.link,
            topics: spec.topics,
            exclude_topics: spec.exclude_topics.unwrap_or_default(),
            groups: spec.groups,
            bytes_per_second: spec.throttle.unwrap_or(0),
            from_timestamp: spec.from,
            replication_factor: spec.replication_factor.unwrap_or(0),
            accept_other_schemas: spec.accept_other_schemas,
        }
    }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct AlterOptions {
    /// The link's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    link: String,
    /// Mirror the topics whose whole name matches
    #[arg(long, value_name = "REGEX", group = "change")]
    topics: Option<String>,
    /// Leave out the topics whose whole name matches; '' for none
    #[arg(long, value_name = "REGEX", group = "change")]
    exclude_topics: Option<String>,
    /// Copy the offsets of the consumer groups whose whole name matches; '' for none
    #[arg(long, value_name = "REGEX", group = "change")]
    groups: Option<String>,
    /// Bytes per second that each broker may fetch, such as 50MiB; 0 for unlimited
    #[arg(long, value_name = "RATE", value_parser = rate, group = "change")]
    throttle: Option<u64>,
    /// Add topics although this cluster has other schemas than the source, with which the records would be read
    #[arg(long)]
    accept_other_schemas: bool,
}

fn rate(text: &str) -> Result<u64, &'static str> {
    let bytes = match text.strip_suffix("/s").unwrap_or(text) {
        "0" => Some(0),
        size => args::byte_count(size).map(i64::unsigned_abs),
    };
    bytes.ok_or("expected bytes per second, such as 50MiB, or 0 for unlimited")
}

struct CheckReport(api::CheckResponse);

impl Serialize for CheckReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = json_fields!(self.0;
            source_cluster_id, topics, partitions, groups, source_bytes, needed_bytes, free_bytes
        );
        json["findings"] = model::findings_json(&self.0.findings);
        json.serialize(serializer)
    }
}

impl Printable for CheckReport {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("blocker")
    }

    fn table(&self) -> String {
        let check = &self.0;
        let size = |bytes: Option<u64>| {
            bytes.map_or("unknown".to_owned(), |bytes| HumanBytes(bytes).to_string())
        };
        let mut table = Table::new(&["CHECK", "DETAIL"]);
        for (name, detail) in [
            ("source cluster", check.source_cluster_id.clone()),
            ("topics", check.topics.to_string()),
            ("partitions", check.partitions.to_string()),
            ("groups", check.groups.to_string()),
            ("size of one copy", size(check.source_bytes)),
            ("disk needed here", size(check.needed_bytes)),
            ("disk free here", size(Some(check.free_bytes))),
        ] {
            table.row([name.to_owned(), detail]);
        }
        status::render([table, status::findings(&check.findings)])
    }
}

pub async fn check(
    context: &Context,
    operator: &mut OperatorClient,
    spec: LinkOptions,
) -> Result<Exit, Failure> {
    let timeout = Some(context.timeout_or(CHECK_TIMEOUT));
    let response = operator.call_mirror("mirror check", timeout, |mut client| async move {
        client.check(api::LinkSpec::from(spec)).await
    });
    let check = CheckReport(response.await?);
    context.out.show(&check)?;
    match check.0.findings.iter().any(|finding| finding.is_blocker) {
        true => Err(Failure::new(Exit::Failed, "the check found blockers")
            .hint("resolve them, or leave topics out with --exclude-topics")),
        false => Ok(Exit::Done),
    }
}

pub async fn create(
    context: &Context,
    operator: &mut OperatorClient,
    spec: LinkOptions,
) -> Result<Exit, Failure> {
    let (link, timeout) = (spec.link.clone(), Some(context.timeout_or(SOURCE_TIMEOUT)));
    let response = operator.call_mirror("mirror create", timeout, |mut client| async move {
        client.create(api::LinkSpec::from(spec)).await
    });
    let source = response.await?.cluster_id;
    context.out.note(&format!(
        "link {link} mirrors cluster {}; `logctl mirror status {link}` shows the progress",
        escaped(&source)
    ));
    let result = serde_json::json!({ "link": link, "source_cluster_id": source });
    context.out.show_json(&result)?;
    Ok(Exit::Done)
}

pub async fn alter(
    context: &Context,
    operator: &mut OperatorClient,
    options: AlterOptions,
) -> Result<Exit, Failure> {
    let link = options.link;
    let request = api::AlterRequest {
        link: link.clone(),
        topics: options.topics,
        exclude_topics: options.exclude_topics,
        groups: options.groups,
        bytes_per_second: options.throttle,
        accept_other_schemas: options.accept_other_schemas,
    };
    // New patterns can make the broker ask the source.
    let selects = request.topics.is_some() || request.exclude_topics.is_some();
    let timeout = selects.then(|| context.timeout_or(SOURCE_TIMEOUT));
    let response = operator.call_mirror("mirror alter", timeout, |mut client| async move {
        client.alter(request).await
    });
    response.await?;
    context.out.note(&format!("altered link {link}"));
    context
        .out
        .show_json(&serde_json::json!({ "link": link }))?;
    Ok(Exit::Done)
}

struct AcknowledgedLosses(Vec<api::Finding>);

impl Serialize for AcknowledgedLosses {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let losses: Vec<_> = self
            .0
            .iter()
            .map(|loss| json_fields!(loss; subject, message))
            .collect();
        serde_json::json!({ "losses": losses }).serialize(serializer)
    }
}

impl Printable for AcknowledgedLosses {
    fn table(&self) -> String {
        let mut table = Table::new(&["SUBJECT", "DETAIL"]);
        for loss in &self.0 {
            table.row([loss.subject.clone(), loss.message.clone()]);
        }
        status::render([table])
    }
}

pub async fn acknowledge(
    context: &Context,
    operator: &mut OperatorClient,
    selection: Selection,
) -> Result<Exit, Failure> {
    let request = api::AcknowledgeLossesRequest {
        selection: Some(selection.into()),
        local: false,
    };
    let timeout = Some(context.timeout_or(SOURCE_TIMEOUT));
    let response = operator.call_mirror("mirror acknowledge", timeout, |mut client| async move {
        client.acknowledge_losses(request).await
    });
    let losses = response.await?.losses;
    if losses.is_empty() {
        context.out.note("there is no loss to acknowledge");
    }
    context.out.show(&AcknowledgedLosses(losses))?;
    Ok(Exit::Done)
}
