//! `logctl topic list` and `logctl topic describe`.
//!
//! A plain list takes one request to one broker. A partition whose offsets cannot be fetched is
//! shown without them, and the error is reported. Missing sizes and settings are not a failure.

use std::collections::HashMap;
use std::time::Duration;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::lookup;
use logctl_common::output::{Printable, Table, escaped, joined, or_dash};
use logd_client_core::error::ConsumeError;
use logd_client_core::{Admin, OffsetAt, PartitionInfo, TopicConfigEntry, TopicInfo};
use regex::Regex;
use serde::Serialize;
use uuid::Uuid;

use super::offsets::{fetch_offsets, online_partitions};
use super::readable;
use super::settings::{self, SettingRow};
use super::sizes::{DiskUsage, PartitionSizes};
use crate::backup::{
    self,
    partition::{RemotePartition, table_by_partition},
};
use crate::discovery::has_admin_api;
use crate::failover::{self, FailoverList, FailoverReplica};
use crate::mirror::topic::TopicMirror;
use crate::operator::{OperatorClient, RpcOptions};

/// Short, because `describe` shows the sizes only as an extra.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than a broker waits for its peers.
const FAILOVERS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub struct ListOptions {
    /// Only topics that match one of these; * is any text and ? is one character
    #[arg(value_name = "PATTERN", value_parser = glob)]
    patterns: Vec<Regex>,
    /// Include internal topics
    #[arg(long)]
    internal: bool,
    /// Include disk usage; this queries every broker
    #[arg(long)]
    sizes: bool,
}

fn glob(pattern: &str) -> Result<Regex, regex::Error> {
    let pattern = regex::escape(pattern)
        .replace(r"\*", ".*")
        .replace(r"\?", ".");
    Regex::new(&format!("^{pattern}$"))
}

#[derive(Debug, Args)]
pub struct DescribeOptions {
    /// Topic names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Show all configs, including defaults
    #[arg(long)]
    configs: bool,
}

#[derive(Debug, Serialize)]
struct TopicRow {
    topic: String,
    partitions: usize,
    replicas: usize,
    internal: bool,
    /// With `--sizes` only.
    #[serde(flatten)]
    size: Option<DiskUsage>,
    /// With `--sizes`, if the cluster uploads any topic. Null if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    remote_bytes: Option<Option<u64>>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct TopicList(Vec<TopicRow>);

impl Printable for TopicList {
    fn table(&self) -> String {
        let has_sizes = self.0.iter().any(|topic| topic.size.is_some());
        let mut headers = vec!["TOPIC", ">PARTITIONS", ">REPLICAS"];
        if has_sizes {
            headers.extend(DiskUsage::HEADERS);
        }
        if self.0.iter().any(|topic| topic.remote_bytes.is_some()) {
            headers.push(">REMOTE");
        }
        let mut table = Table::new(&headers);
        for topic in &self.0 {
            let cells = [
                topic.topic.clone(),
                topic.partitions.to_string(),
                topic.replicas.to_string(),
            ];
            let sizes = topic.size.map(DiskUsage::cells);
            let remote = topic
                .remote_bytes
                .map(|bytes| or_dash(bytes.map(readable::bytes)));
            table.row(
                cells
                    .into_iter()
                    .chain(sizes.into_iter().flatten())
                    .chain(remote),
            );
        }
        table.render()
    }
}

pub(super) async fn list(context: &Context, options: ListOptions) -> Result<Exit, Failure> {
    let client = context.single_request_client();
    let admin = client.admin();
    let mut topics = admin.list_topics().await?;
    topics.retain(|topic| options.internal || !topic.internal);
    if !options.patterns.is_empty() {
        topics.retain(|topic| options.patterns.iter().any(|p| p.is_match(&topic.name)));
    }
    let sizes = match options.sizes {
        true => Some(PartitionSizes::fetch(&admin, &topics, context.timeout()).await),
        false => None,
    };
    let remote = match options.sizes && has_admin_api(&client, SIZES_TIMEOUT).await {
        true => {
            backup::optional_status(
                &mut OperatorClient::new(context, RpcOptions::default()),
                None,
            )
            .await
        }
        false => None,
    };
    let remote = remote.map(|s| s.remote_sizes()).unwrap_or_default();
    let listed = topics.into_iter().map(|topic| TopicRow {
        remote_bytes: (!remote.is_empty())
            .then(|| remote.get(&topic.name).copied().unwrap_or(Some(0))),
        partitions: topic.partitions.len(),
        replicas: replicas(&topic),
        internal: topic.internal,
        size: sizes.as_ref().map(|sizes| {
            let infos = topic.partitions.iter();
            infos
                .map(|partition_info| sizes.for_partition(&topic.name, partition_info))
                .sum()
        }),
        topic: topic.name,
    });
    let list = TopicList(listed.collect());
    context.out.show(&list)?;
    if let Some(sizes) = sizes {
        sizes.note_unresponsive(context.out);
    }
    if list.0.is_empty() {
        context.out.note(
            &context
                .access
                .with_acl_reminder(match options.patterns.is_empty() {
                    true => "no topics; `logctl topic create NAME` makes one",
                    false => "no matching topics",
                }),
        );
    }
    Ok(Exit::Done)
}

/// The replication factor. All partitions have the same, except during a reassignment.
fn replicas(topic: &TopicInfo) -> usize {
    let counts = topic.partitions.iter().map(|p| p.replicas.len());
    counts.max().unwrap_or(0)
}

#[derive(Debug, Serialize)]
struct TopicReport {
    topic: String,
    id: String,
    internal: bool,
    partitions: Vec<PartitionReport>,
    #[serde(flatten)]
    size: DiskUsage,
    /// The settings that are not defaults plus `retention.ms`, or all of them. Absent if they could
    /// not be fetched.
    settings: Option<Vec<SettingRow>>,
    /// Partitions that run on a single copy, or cannot fail over.
    failovers: Vec<FailoverReplica>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remote: Vec<RemotePartition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<TopicMirror>,
}

#[derive(Debug, Serialize)]
struct PartitionReport {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    #[serde(flatten)]
    size: DiskUsage,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct TopicReports(Vec<TopicReport>);

impl Printable for TopicReports {
    /// Scripts parse the first table, so new tables go after it.
    fn table(&self) -> String {
        let tables = [
            self.partitions(),
            self.sizes(),
            self.settings(),
            self.failovers(),
            table_by_partition(self.0.iter().flat_map(|topic| &topic.remote)),
            self.mirrors(),
        ];
        let tables: Vec<String> = tables.into_iter().flatten().collect();
        tables.join("\n")
    }
}

impl TopicReports {
    fn sizes(&self) -> Option<String> {
        let headers = [&["TOPIC", ">PARTITION"], &DiskUsage::HEADERS[..]].concat();
        let mut table = Table::new(&headers);
        for topic in &self.0 {
            let row = |partition: String, size: DiskUsage| {
                [topic.topic.clone(), partition]
                    .into_iter()
                    .chain(size.cells())
            };
            for partition in &topic.partitions {
                table.row(row(partition.partition.to_string(), partition.size));
            }
            table.row(row("all".to_owned(), topic.size));
        }
        Some(table.render())
    }

    fn settings(&self) -> Option<String> {
        let mut table = Table::new(&SettingRow::HEADERS);
        for topic in &self.0 {
            for setting in topic.settings.iter().flatten() {
                table.row(setting.cells(&topic.topic));
            }
        }
        (!table.is_empty()).then(|| table.render())
    }

    fn mirrors(&self) -> Option<String> {
        let mut table = Table::new(&["TOPIC", "LINK", "STATE", "DETAIL"]);
        for topic in &self.0 {
            if let Some(mirror) = &topic.mirror {
                let detail = "read-only mirror until `logctl mirror promote`".to_owned();
                table.row([
                    topic.topic.clone(),
                    mirror.link.clone(),
                    mirror.state.clone(),
                    detail,
                ]);
            }
        }
        (!table.is_empty()).then(|| table.render())
    }

    fn failovers(&self) -> Option<String> {
        let mut table = Table::new(&["TOPIC", ">PARTITION", ">NODE", "FAILOVER"]);
        for replica in self.0.iter().flat_map(|topic| &topic.failovers) {
            table.row([
                replica.topic.clone(),
                replica.partition.to_string(),
                replica.node.to_string(),
                match &replica.offline_reason {
                    None => "single copy: new records are on one disk".to_owned(),
                    Some(reason) => format!("offline: {reason}"),
                },
            ]);
        }
        (!table.is_empty()).then(|| table.render())
    }

    fn partitions(&self) -> Option<String> {
        let headers = [
            "TOPIC",
            ">PARTITION",
            ">LEADER",
            ">EPOCH",
            "REPLICAS",
            "IN-SYNC",
            ">START",
            ">END",
        ];
        let mut table = Table::new(&headers);
        for topic in &self.0 {
            for partition in &topic.partitions {
                table.row([
                    topic.topic.clone(),
                    partition.partition.to_string(),
                    or_dash(partition.leader),
                    or_dash(partition.leader_epoch),
                    joined(&partition.replicas),
                    joined(&partition.in_sync),
                    or_dash(partition.start_offset),
                    or_dash(partition.end_offset),
                ]);
            }
        }
        Some(table.render())
    }
}

pub(super) async fn describe(context: &Context, options: DescribeOptions) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    for name in &options.names {
        match lookup::topic(&admin, name).await {
            Ok(info) => {
                let (described, offsets) = describe_one(context, &admin, info, &options).await;
                all.push(described);
                match offsets {
                    Ok(()) => tally.record_success(),
                    Err(error) => tally.record_failure(context.out.fail(&error.into())),
                }
            }
            Err(failure) => tally.record_failure(context.out.fail(&failure)),
        }
    }
    if context.out.format == logctl_common::output::Format::Json || !all.is_empty() {
        context.out.show(&TopicReports(all))?;
    }
    Ok(tally.exit())
}

/// Describes the topic as far as possible. Also returns the error if its offsets could not be
/// fetched.
async fn describe_one(
    context: &Context,
    admin: &Admin,
    info: TopicInfo,
    options: &DescribeOptions,
) -> (TopicReport, Result<(), ConsumeError>) {
    let led = online_partitions(&info);
    let (starts, ends, settings, sizes) = tokio::join!(
        fetch_offsets(admin, &led, OffsetAt::Start),
        fetch_offsets(admin, &led, OffsetAt::End),
        admin.describe_topic_configs(&info.name),
        PartitionSizes::fetch(
            admin,
            std::slice::from_ref(&info),
            SIZES_TIMEOUT.min(context.timeout())
        ),
    );
    sizes.note_unresponsive(context.out);
    if let Err(error) = &settings {
        let topic = &info.name;
        context
            .out
            .note(&format!("{topic} is shown without settings: {error}"));
    }
    let at = |found: &Result<HashMap<i32, i64>, ConsumeError>, index: i32| {
        let found = found.as_ref().ok()?;
        found.get(&index).copied()
    };
    let partitions = info
        .partitions
        .iter()
        .map(|partition_info| PartitionReport {
            start_offset: at(&starts, partition_info.index),
            end_offset: at(&ends, partition_info.index),
            size: sizes.for_partition(&info.name, partition_info),
            ..partition_report(partition_info)
        });
    let partitions: Vec<PartitionReport> = partitions.collect();
    let described = TopicReport {
        failovers: failovers(context, &info).await,
        mirror: Box::pin(TopicMirror::fetch(context, &info)).await,
        remote: remote(context, &info.name, settings.as_deref().unwrap_or_default()).await,
        size: partitions.iter().map(|partition| partition.size).sum(),
        partitions,
        settings: settings
            .ok()
            .map(|all| settings::select_rows(all, options.configs)),
        id: Uuid::from_bytes(info.id).to_string(),
        internal: info.internal,
        topic: info.name,
    };
    (described, starts.and(ends).map(drop))
}

/// Asks the admin API, which a client may be unable to reach, only if a partition with two replicas lacks one.
async fn failovers(context: &Context, info: &TopicInfo) -> Vec<FailoverReplica> {
    let lacks_one = |p: &PartitionInfo| (2..=3).contains(&p.replicas.len()) && p.isr.len() < 2;
    if !info.partitions.iter().any(lacks_one) {
        return Vec::new();
    }
    let mut operator = OperatorClient::new(context, RpcOptions::default());
    let listed = failover::list(&mut operator, Some(&info.name));
    let listed = tokio::time::timeout(FAILOVERS_TIMEOUT, listed).await;
    listed
        .unwrap_or_else(|_| FailoverList::unknown())
        .warn_if_partial(context.out)
}

/// Asks the admin API only if the topic is tiered or backed up.
async fn remote(
    context: &Context,
    topic: &str,
    settings: &[TopicConfigEntry],
) -> Vec<RemotePartition> {
    let mut enabled = settings
        .iter()
        .filter(|s| s.value.as_deref() == Some("true"));
    if !enabled.any(|s| matches!(&*s.name, "remote.storage.enable" | "logd.backup.enable")) {
        return Vec::new();
    }
    let mut operator = OperatorClient::new(context, RpcOptions::default());
    let Some(status) = backup::optional_status(&mut operator, Some(topic)).await else {
        let note = format!(
            "{topic} is shown without remote storage; `logctl backup status` gives the reason"
        );
        context.out.note(&note);
        return Vec::new();
    };
    for error in &status.errors {
        context.out.warn(&escaped(error));
    }
    RemotePartition::all(status.partitions)
}

fn partition_report(partition_info: &PartitionInfo) -> PartitionReport {
    PartitionReport {
        partition: partition_info.index,
        leader: partition_info.leader,
        leader_epoch: (partition_info.leader_epoch >= 0).then_some(partition_info.leader_epoch),
        replicas: partition_info.replicas.clone(),
        in_sync: partition_info.isr.clone(),
        start_offset: None,
        end_offset: None,
        size: DiskUsage::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::json;

    #[test]
    fn a_partition_without_a_leader_is_shown_as_far_as_it_is_known() {
        let partition = PartitionReport {
            partition: 0,
            leader: Some(1),
            leader_epoch: Some(2),
            replicas: vec![1, 2],
            in_sync: vec![1],
            start_offset: Some(0),
            end_offset: Some(42),
            size: DiskUsage {
                once: Some(2048),
                all: Some(4096),
            },
        };
        let leaderless = PartitionReport {
            partition: 1,
            leader: None,
            leader_epoch: None,
            replicas: vec![2],
            in_sync: vec![],
            start_offset: None,
            end_offset: None,
            size: DiskUsage::default(),
        };
        let all = TopicReports(vec![TopicReport {
            failovers: Vec::new(),
            remote: Vec::new(),
            mirror: None,
            topic: "orders".into(),
            id: Uuid::from_bytes([0xab; 16]).to_string(),
            internal: false,
            size: [partition.size, leaderless.size].into_iter().sum(),
            partitions: vec![partition, leaderless],
            settings: None,
        }]);
        let table = "\
TOPIC   PARTITION  LEADER  EPOCH  REPLICAS  IN-SYNC  START  END
orders          0       1      2  1,2       1            0   42
orders          1       -      -  2         -            -    -

TOPIC   PARTITION      SIZE  DISK-USE
orders          0  2.00 KiB  4.00 KiB
orders          1         -         -
orders        all         -         -
";
        assert_eq!(all.table(), table);
        let text = json(&all).unwrap();
        assert!(
            text.contains(r#""id": "abababab-abab-abab-abab-abababababab""#),
            "{text}"
        );
        assert!(text.contains("\"leader\": null"), "{text}");
        assert!(text.contains("\"end_offset\": 42"), "{text}");
    }

    #[test]
    fn a_list_shows_size_and_kind() {
        let list = TopicList(vec![TopicRow {
            topic: "orders".into(),
            partitions: 3,
            replicas: 1,
            internal: false,
            size: None,
            remote_bytes: None,
        }]);
        assert_eq!(
            list.table(),
            "TOPIC   PARTITIONS  REPLICAS\norders           3         1\n"
        );
        let expected = r#"[
  {
    "topic": "orders",
    "partitions": 3,
    "replicas": 1,
    "internal": false
  }
]"#;
        assert_eq!(json(&list).unwrap(), expected);
    }

    /// Takes seconds, not minutes, as long as nothing in it is quadratic.
    #[test]
    fn a_hundred_thousand_topics_are_a_table() {
        let topic = |number| TopicRow {
            topic: format!("topic-{number:06}"),
            partitions: 3,
            replicas: 3,
            internal: false,
            size: None,
            remote_bytes: None,
        };
        let table = TopicList((0..100_000).map(topic).collect()).table();
        assert_eq!(table.lines().count(), 100_001);
        assert!(table.ends_with("topic-099999           3         3\n"));
    }

    #[test]
    fn a_pattern_matches_whole_names_and_only_wildcards_are_special() {
        let matches = |pattern| glob(pattern).unwrap().is_match("orders.eu");
        assert_eq!(["ord*", "*.e?", "orders.eu"].map(matches), [true; 3]);
        assert_eq!(["ord", "rders*", "ord.*", "["].map(matches), [false; 4]);
    }
}
