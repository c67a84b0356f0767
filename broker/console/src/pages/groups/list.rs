//! All groups, or those of one topic, with their lag. The number of requests does not depend on the number of groups.

use axum::response::Response;
use logd_client_core::{Operation, ResourceKind, TopicInfo};
use logd_client_tools::inspect::survey::{self, GroupOverview};
use minijinja::Value;
use serde::Serialize;

use super::super::coordinators;
use super::lag::{self, PartitionLag, TotalLag};
use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, SOURCE_TIMEOUT, values};

#[derive(Debug, Serialize)]
struct GroupRow {
    id: String,
    state: String,
    protocol: String,
    coordinator: i32,
    members: Option<usize>,
    topics: Vec<String>,
    /// `None` if the group's offsets are unknown.
    lag: Option<TotalLag>,
    #[serde(skip)]
    partitions: Vec<PartitionLag>,
}

const COLUMNS: &[Column<GroupRow>] = &[
    ("-lag", |row| row.records().into()),
    ("id", |row| row.id.as_str().into()),
    ("state", |row| row.state.as_str().into()),
    ("protocol", |row| row.protocol.as_str().into()),
    ("members", |row| row.members.into()),
    ("coordinator", |row| row.coordinator.into()),
];

impl GroupRow {
    fn new(group: GroupOverview) -> GroupRow {
        let (offsets, details) = (group.offsets.ok(), group.details.ok());
        GroupRow {
            id: group.listing.id,
            state: group.listing.state,
            protocol: group.listing.group_type.to_string(),
            coordinator: group.coordinator,
            members: details.as_ref().map(|details| details.members.len()),
            topics: Vec::new(),
            partitions: lag::partitions(offsets.as_deref().unwrap_or_default(), details.as_ref()),
            lag: offsets.map(|_| TotalLag::default()),
        }
    }

    fn records(&self) -> Option<i64> {
        self.lag.as_ref()?.records
    }

    fn summarize(&mut self) {
        self.topics = self.partitions.iter().map(|at| at.topic.clone()).collect();
        self.topics.dedup();
        self.lag = self.lag.as_ref().map(|_| lag::total(&self.partitions));
    }
}

#[derive(Default)]
struct Groups {
    rows: Vec<GroupRow>,
    topics: Vec<TopicInfo>,
    is_complete: bool,
}

/// With a `topic`, only the groups that consume it, and only their lag in it.
async fn load(viewer: &Viewer, notices: &Notices, topic: Option<&str>) -> Groups {
    let admin = viewer.client().admin();
    let Some(mut topics) = notices.load("the groups", admin.list_topics()).await else {
        return Groups::default();
    };
    let found = survey::groups(&admin, SOURCE_TIMEOUT).await;
    let mut is_complete = coordinators::check(
        notices,
        "groups",
        &found.failures,
        &topics,
        "__consumer_offsets",
    );
    // Otherwise the page would wait for the same brokers again.
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let has_answered = |leader: &i32| found.failures.iter().all(|(id, _)| id != leader);
        partition.leader = partition.leader.filter(has_answered);
    }
    let mut rows: Vec<_> = found.items.into_iter().map(GroupRow::new).collect();
    if let Some(topic) = topic {
        if rows.iter().any(|row| row.lag.is_none()) {
            notices.warn("Some groups may be missing, because their offsets are unknown.");
            is_complete = false;
        }
        rows.retain_mut(|row| {
            row.partitions.retain(|at| at.topic == topic);
            !row.partitions.is_empty()
        });
    }
    rows.sort_by(|a, b| a.id.cmp(&b.id));
    let partitions = rows.iter_mut().map(|row| &mut row.partitions).collect();
    lag::count_records(viewer, notices, &topics, partitions).await;
    rows.iter_mut().for_each(GroupRow::summarize);
    Groups {
        rows,
        topics,
        is_complete,
    }
}

async fn add_ages(viewer: &Viewer, notices: &Notices, topics: &[TopicInfo], rows: &mut [GroupRow]) {
    let partitions = rows
        .iter_mut()
        .flat_map(|row| &mut row.partitions)
        .collect();
    lag::add_ages(viewer, notices, topics, partitions).await;
    rows.iter_mut().for_each(GroupRow::summarize);
}

pub(super) async fn page(viewer: &Viewer, topic: Option<&str>, query: &ListQuery) -> Response {
    let notices = Notices::default();
    if query.get("done") == Some("deleted") {
        notices.success("The group was deleted.");
    }
    if !viewer.permits(Operation::Describe, ResourceKind::Group, "*")
        || !viewer.permits(Operation::Describe, ResourceKind::Topic, "*")
    {
        notices.denied("You see only the groups and topics that you have permission to describe.");
    }
    let Groups {
        rows,
        topics,
        is_complete,
    } = load(viewer, &notices, topic).await;
    let searched = |row: &GroupRow| format!("{} {} {}", row.id, row.state, row.topics.join(" "));
    let mut list = query.list(rows, searched, COLUMNS);
    add_ages(viewer, &notices, &topics, &mut list.rows).await;
    let command = Command::new("group list");
    render::page(
        viewer,
        "groups.html",
        values! { notices, list, is_complete, command, topic },
    )
}

/// The groups with the most lag, for the macro `lagging` of `groups_macros.html`. Reused for a while, because it asks
/// every broker about every group.
pub(crate) async fn lagging(viewer: &Viewer, notices: &Notices, count: usize) -> Option<Value> {
    let owned = viewer.clone();
    let fetch = async move {
        let (viewer, notices) = (owned, Notices::default());
        let Groups {
            mut rows,
            topics,
            is_complete,
        } = load(&viewer, &notices, None).await;
        let total = rows.len();
        let is_known = |row: &GroupRow| {
            row.lag
                .as_ref()
                .is_some_and(|lag| lag.unknown_partitions == 0)
        };
        let is_complete = is_complete && rows.iter().all(is_known);
        rows.retain(|row| row.records() > Some(0));
        rows.sort_by_key(|row| std::cmp::Reverse(row.records()));
        rows.truncate(count);
        add_ages(&viewer, &notices, &topics, &mut rows).await;
        Ok(values! { rows, total, is_complete })
    };
    let fetched = notices.fetch("the groups' lag", viewer.lagging_groups(fetch));
    Some(Value::clone(&fetched.await?.value))
}
