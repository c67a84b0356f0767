//! Mirror links, with the state and lag of their topics and groups. Read-only.

use std::collections::HashSet;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use logd_proto::completeness::mirror::{link_obstacles, worst_obstacles};
use logd_proto::rpc::mirror::{GroupStatus, LinkStatus, TopicState, TopicStatus};
use minijinja::Value;
use serde::Serialize;

use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, values};

pub(super) fn routes() -> Router {
    Router::new().route("/mirrors", get(page))
}

/// A topic, a group or a finding.
#[derive(Debug, Default, Serialize)]
struct Row<'a> {
    link: &'a str,
    name: &'a str,
    state: &'static str,
    /// False once a topic is promoted, or a group has moved.
    has_lag: bool,
    lag: Option<i64>,
    lag_ms: Option<i64>,
    detail: String,
}

fn topic_row(topic: &TopicStatus) -> Row<'_> {
    let partitions = || topic.partitions.iter();
    let lag = partitions().try_fold(0_i64, |sum, p| {
        Some(sum.saturating_add(p.source_end_offset?.saturating_sub(p.end_offset?).max(0)))
    });
    let lag_ms = partitions().map(|p| p.lag_ms).max();
    Row {
        name: &topic.name,
        state: match topic.state() {
            TopicState::Mirroring => "mirroring",
            TopicState::Paused => "paused",
            TopicState::Prepared => "prepared",
            TopicState::Failed => "failed",
            TopicState::Resyncing => "resyncing",
            TopicState::Promoted => "promoted",
        },
        has_lag: topic.state() != TopicState::Promoted,
        lag: lag.filter(|_| !topic.partitions.is_empty()),
        lag_ms: lag_ms.filter(|ms| lag.is_some() || *ms > 0),
        ..Row::default()
    }
}

fn group_row(group: &GroupStatus) -> Row<'_> {
    Row {
        name: &group.name,
        state: match (group.is_active_on_source, group.is_active_here) {
            (true, true) => "both sides",
            (true, false) => "source",
            (false, true) => "here",
            (false, false) => "none",
        },
        has_lag: !group.is_active_here,
        lag: Some(group.behind_records),
        detail: match group.ahead_records {
            ahead @ 1.. => format!("Ahead of the source by {ahead}"),
            _ => String::new(),
        },
        ..Row::default()
    }
}

fn rows<'a>(status: &'a LinkStatus, tab: &str) -> Vec<Row<'a>> {
    let findings = status.findings.iter().map(|finding| Row {
        name: &finding.subject,
        state: if finding.is_blocker {
            "blocker"
        } else {
            "note"
        },
        detail: finding.message.clone(),
        ..Row::default()
    });
    let link = status.spec.as_ref().map_or("", |spec| &spec.name);
    let with_link = |row: Row<'a>| Row { link, ..row };
    let mut worst = worst_obstacles(status);
    let mut with_obstacle = |noun: &str, mut row: Row<'a>| {
        if let Some(obstacle) = worst.remove(&format!("{noun} {}", row.name)) {
            row.detail = match obstacle.partition {
                Some(partition) => format!("Partition {partition}: {}", obstacle.message),
                None => obstacle.message,
            };
        }
        with_link(row)
    };
    match tab {
        "groups" => status
            .groups
            .iter()
            .map(|group| with_obstacle("group", group_row(group)))
            .collect(),
        "findings" => findings.map(with_link).collect(),
        _ => status
            .topics
            .iter()
            .map(|topic| with_obstacle("topic", topic_row(topic)))
            .collect(),
    }
}

/// The names of the topics that are read-only mirrors.
pub(super) async fn read_only_topics(
    viewer: &Viewer,
    notices: &Notices,
) -> Option<HashSet<String>> {
    if !viewer.features().mirrors || !super::may_describe_cluster(viewer) {
        return None;
    }
    let status = notices.fetch("the links", viewer.mirror_status()).await?;
    let topics = status.links.iter().flat_map(|link| &link.topics);
    let mirrors = topics.filter(|topic| topic.state() != TopicState::Promoted);
    Some(mirrors.map(|topic| topic.name.clone()).collect())
}

/// The link and the state of a topic that is a read-only mirror.
pub(super) async fn of_topic(viewer: &Viewer, notices: &Notices, name: &str) -> Option<Value> {
    if !viewer.features().mirrors || !super::may_describe_cluster(viewer) {
        return None;
    }
    let status = notices.fetch("the links", viewer.mirror_status()).await?;
    status.links.iter().find_map(|link| {
        let (spec, topic) = (
            link.spec.as_ref()?,
            link.topics.iter().find(|topic| topic.name == name)?,
        );
        (topic.state() != TopicState::Promoted)
            .then(|| values! { link => spec.name, state => topic_row(topic).state })
    })
}

fn summary(link: &LinkStatus) -> Value {
    let spec = link.spec.clone().unwrap_or_default();
    let obstacle = link_obstacles(link)
        .into_iter()
        .find(|obstacle| obstacle.kind.blocks_promotion(false));
    values! {
        name => spec.name,
        source => link.source_cluster_id,
        topics => spec.topics,
        excluded => spec.exclude_topics,
        groups => spec.groups,
        throttle => spec.bytes_per_second,
        offsets_age_ms => link.offsets_age_ms,
        errors => link.errors,
        obstacle => obstacle.map(|obstacle| obstacle.to_string()),
        blockers => link.findings.iter().filter(|f| f.is_blocker).count(),
    }
}

async fn page(viewer: Viewer, query: ListQuery) -> Response {
    if !viewer.features().mirrors {
        let detail = "Set mirror.config_dir to copy topics from another cluster.";
        return render::message(
            &viewer,
            StatusCode::NOT_FOUND,
            "Mirroring not enabled",
            detail,
        );
    }
    let notices = Notices::default();
    let status = notices.fetch("the links", viewer.mirror_status()).await;
    let links = status.as_ref().map_or(&[][..], |status| &status.links);
    let tab = query
        .get("tab")
        .filter(|tab| matches!(*tab, "groups" | "findings"))
        .unwrap_or("topics");
    let columns: [Column<Row<'_>>; 6] = [
        ("-detail", |row| {
            (!row.detail.is_empty() && row.state != "note").into()
        }),
        ("name", |row| row.name.into()),
        ("link", |row| row.link.into()),
        ("state", |row| row.state.into()),
        ("lag", |row| row.lag.into()),
        ("time", |row| row.lag_ms.into()),
    ];
    let rows = links.iter().flat_map(|link| rows(link, tab)).collect();
    let searched = |row: &Row<'_>| format!("{} {} {}", row.link, row.name, row.state);
    let context = values! {
        notices, tab,
        is_known => status.is_some(),
        is_allowed => super::may_describe_cluster(&viewer),
        links => links.iter().map(summary).collect::<Vec<_>>(),
        list => query.list(rows, searched, &columns),
        command => Command::new("mirror status"),
    };
    render::page(&viewer, "mirrors.html", context)
}
