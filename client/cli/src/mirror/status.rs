//! `logctl mirror status`.

use std::collections::BTreeMap;

use clap::{Args, builder::NonEmptyStringValueParser};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_client_tools::inspect::times;
use logd_proto::completeness::mirror::{
    Obstacle, ObstacleKind, link_obstacles, topic_obstacles, worst_obstacles,
};
use logd_proto::rpc::mirror as api;
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::model::{self, MirrorLag};
use super::request::fetch_status;
use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct Options {
    /// Only this link
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    link: Option<String>,
    /// Also show each partition
    #[arg(long)]
    partitions: bool,
}

struct MirrorStatus {
    links: Vec<api::LinkStatus>,
    shows_partitions: bool,
}

impl Serialize for MirrorStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let links: Value = self.links.iter().map(model::link_json).collect();
        serde_json::json!({ "links": links }).serialize(serializer)
    }
}

impl Printable for MirrorStatus {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("failed")
    }

    fn table(&self) -> String {
        let mut tables = Vec::new();
        for link in &self.links {
            let worst = worst_obstacles(link);
            tables.extend([summary(link), topics(link, &worst)]);
            tables.extend(self.shows_partitions.then(|| partitions(link)));
            tables.extend([groups(link, &worst), findings(&link.findings)]);
        }
        render(tables)
    }
}

/// The tables that have rows, separated by empty lines.
pub fn render(tables: impl IntoIterator<Item = Table>) -> String {
    let tables = tables.into_iter().filter(|table| !table.is_empty());
    tables.map(Table::render).collect::<Vec<_>>().join("\n")
}

fn summary(link: &api::LinkStatus) -> Table {
    let spec = link.spec.clone().unwrap_or_default();
    let mut table = Table::new(&["LINK", "DETAIL"]);
    let mut row = |name: &str, detail: String| table.row([name.to_owned(), detail]);
    row("name", spec.name);
    row("source cluster", link.source_cluster_id.clone());
    match link.adds_topics {
        true => row("topics", spec.topics),
        false => row("topics", spec.topics + " (new ones are not added)"),
    }
    if !spec.exclude_topics.is_empty() {
        row("excluded topics", spec.exclude_topics);
    }
    row("groups", spec.groups);
    if let rate @ 1.. = spec.bytes_per_second {
        row("throttle", format!("{}/s per broker", HumanBytes(rate)));
    }
    if let Some(from) = spec.from_timestamp {
        row("from", times::format_local_seconds(from));
    }
    let age = link.offsets_age_ms.map(|ms| model::seconds(ms) + " ago");
    row("offsets copied", or_dash(age));
    for error in &link.errors {
        row("error", error.clone());
    }
    let mut missing = link_obstacles(link);
    missing.retain(|obstacle| obstacle.kind.blocks_promotion(false));
    row(
        "complete",
        match &missing[..] {
            [] => "yes".to_owned(),
            [only] => format!("no: {only}"),
            [first, more @ ..] => format!("no: {first} (and {} more)", more.len()),
        },
    );
    table
}

fn topics(link: &api::LinkStatus, worst: &BTreeMap<String, Obstacle>) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        "STATE",
        ">PARTITIONS",
        ">LAG",
        ">TIME-LAG",
        "DETAIL",
    ]);
    for topic in &link.topics {
        let [records, time] = match model::is_promoted(topic) {
            true => Default::default(),
            false => MirrorLag::of_topic(topic).cells(),
        };
        let (name, state) = (topic.name.clone(), topic.state_name());
        let partitions = topic.partitions.len().to_string();
        let problem = or_dash(worst.get(&format!("topic {name}")).map(Obstacle::detail));
        table.row([name, state, partitions, records, time, problem]);
    }
    table
}

fn partitions(link: &api::LinkStatus) -> Table {
    let mut table = Table::new(&[
        "PARTITION",
        ">END",
        ">SOURCE-END",
        ">LAG",
        ">TIME-LAG",
        "DETAIL",
    ]);
    for topic in &link.topics {
        let mut shown = topic_obstacles(topic);
        shown.retain(|obstacle| obstacle.kind != ObstacleKind::Waiting);
        for p in &topic.partitions {
            let name = format!("{}/{}", topic.name, p.partition);
            let [end, source_end] = [p.end_offset, p.source_end_offset].map(or_dash);
            let [records, time] = match model::is_promoted(topic) {
                true => Default::default(),
                false => MirrorLag::of_partition(topic, p).cells(),
            };
            let worst = shown
                .iter()
                .filter(|o| o.partition == Some(p.partition))
                .max_by_key(|o| o.kind);
            let detail = or_dash(worst.map(|obstacle| obstacle.message.clone()));
            table.row([name, end, source_end, records, time, detail]);
        }
    }
    table
}

fn groups(link: &api::LinkStatus, worst: &BTreeMap<String, Obstacle>) -> Table {
    let mut table = Table::new(&["GROUP", "MEMBERS", ">WOULD-REPEAT", "DETAIL"]);
    for group in &link.groups {
        let members = match (group.is_active_on_source, group.is_active_here) {
            (true, true) => "both sides",
            (true, false) => "source",
            (false, true) => "here",
            (false, false) => "none",
        };
        let detail = match (
            worst.get(&format!("group {}", group.name)),
            group.ahead_records,
        ) {
            (Some(obstacle), _) => obstacle.message.clone(),
            (None, ahead @ 1..) => format!("ahead of the source by {ahead}"),
            (None, _) => String::new(),
        };
        let repeats = or_dash((!group.is_active_here).then_some(group.behind_records));
        table.row([group.name.clone(), members.to_owned(), repeats, detail]);
    }
    table
}

/// Blockers come first.
pub fn findings(findings: &[api::Finding]) -> Table {
    let mut table = Table::new(&["SUBJECT", "KIND", "DETAIL"]);
    for (is_blocker, kind) in [(true, "blocker"), (false, "note")] {
        for finding in findings.iter().filter(|f| f.is_blocker == is_blocker) {
            table.row([
                finding.subject.clone(),
                kind.to_owned(),
                finding.message.clone(),
            ]);
        }
    }
    table
}

pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let links = fetch_status(operator, options.link.as_deref()).await?;
    if links.is_empty() {
        context
            .out
            .note("there are no links; `logctl mirror create` adds one");
    }
    context.out.show(&MirrorStatus {
        links,
        shows_partitions: options.partitions,
    })?;
    Ok(Exit::Done)
}
