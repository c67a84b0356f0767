//! One group: its partitions with their lag, and its members.

use std::collections::BTreeMap;

use axum::response::Response;
use http::StatusCode;
use logd_client_core::{
    CommittedOffset, GroupDescription, GroupMember, Operation, ResourceKind, TopicInfo,
};
use serde::Serialize;

use super::lag::{self, PartitionLag};
use super::queue;
use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, values};

const PARTITION_COLUMNS: &[Column<PartitionLag>] = &[
    ("topic", |row| row.topic.as_str().into()),
    ("partition", |row| row.partition.into()),
    ("committed", |row| row.committed.into()),
    ("end", |row| row.end.into()),
    ("lag", |row| row.lag.into()),
    ("age", |row| row.lag_ms.into()),
    ("member", |row| row.member.as_deref().into()),
];

const MEMBER_COLUMNS: &[Column<MemberRow>] = &[
    ("client", |row| row.client_id.as_str().into()),
    ("host", |row| row.host.as_str().into()),
    ("partitions", |row| row.partitions.into()),
];

#[derive(Debug, Serialize)]
struct MemberRow {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    epoch: Option<i32>,
    partitions: usize,
    assigned: BTreeMap<String, Vec<i32>>,
    /// Only while it differs from the assignment.
    target: Option<BTreeMap<String, Vec<i32>>>,
}

impl MemberRow {
    fn new(member: &GroupMember) -> MemberRow {
        let by_topic = |partitions: &Vec<(String, i32)>| {
            let mut topics = BTreeMap::<String, Vec<i32>>::new();
            for (topic, partition) in partitions {
                topics.entry(topic.clone()).or_default().push(*partition);
            }
            topics
        };
        let target = member
            .target
            .as_ref()
            .filter(|target| **target != member.assigned);
        MemberRow {
            id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            epoch: member.epoch,
            partitions: member.assigned.len(),
            assigned: by_topic(&member.assigned),
            target: target.map(by_topic),
        }
    }
}

/// Each part is `None` if it could not be loaded.
pub(super) struct Group {
    pub details: Option<GroupDescription>,
    pub offsets: Option<Vec<CommittedOffset>>,
    pub topics: Option<Vec<TopicInfo>>,
}

/// The group, or the page that says that it does not exist.
pub(super) async fn load(
    viewer: &Viewer,
    notices: &Notices,
    id: &str,
) -> Result<Group, Box<Response>> {
    let admin = viewer.client().admin();
    let (details, offsets, topics) = tokio::join!(
        notices.load("the group's members", Box::pin(admin.describe_group(id))),
        notices.load(
            "the group's offsets",
            Box::pin(admin.list_group_offsets(id))
        ),
        notices.load("the topics", Box::pin(admin.list_topics())),
    );
    let is_dead = details.as_ref().is_some_and(|group| group.state == "Dead");
    if is_dead && offsets.as_ref().is_some_and(Vec::is_empty) {
        let detail = format!("Group “{id}” does not exist.");
        let page = render::message(viewer, StatusCode::NOT_FOUND, "Group not found", &detail);
        return Err(Box::new(page));
    }
    Ok(Group {
        details,
        offsets,
        topics,
    })
}

pub(super) async fn page(viewer: &Viewer, id: &str, query: &ListQuery) -> Response {
    let notices = Notices::default();
    let Group {
        details,
        offsets,
        topics,
    } = match load(viewer, &notices, id).await {
        Ok(group) => group,
        Err(response) => return *response,
    };
    if query.get("reset").is_some() {
        notices.success("The offsets were reset.");
    }
    let partitions = offsets.map(|offsets| lag::partitions(&offsets, details.as_ref()));
    let (is_known, mut partitions) = (partitions.is_some(), partitions.unwrap_or_default());
    if let Some(topics) = &topics {
        lag::count_records(viewer, &notices, topics, vec![&mut partitions]).await;
        lag::add_ages(viewer, &notices, topics, partitions.iter_mut().collect()).await;
    }
    let lag = is_known.then(|| lag::total(&partitions));
    let deleted: i64 = partitions.iter().map(|at| at.deleted).sum();
    let queue = match details.as_ref().is_some_and(|g| g.protocol_type == "share") {
        true => Some(queue::load(viewer, &notices, id).await),
        false => None,
    };
    let shows_members = query.get("view") == Some("members");
    let list = if shows_members {
        let members = details
            .iter()
            .flat_map(|group| &group.members)
            .map(MemberRow::new);
        let searched = |row: &MemberRow| format!("{} {} {}", row.client_id, row.host, row.id);
        values! { list => query.list(members.collect(), searched, MEMBER_COLUMNS) }
    } else {
        let searched = |row: &PartitionLag| {
            let member = row.member.as_deref().unwrap_or_default();
            format!("{}/{} {member}", row.topic, row.partition)
        };
        values! { list => query.list(partitions, searched, PARTITION_COLUMNS) }
    };
    let group = details.map(|group| {
        values! {
            state => group.state,
            protocol => group.group_type.to_string(),
            assignor => group.assignor,
            epoch => group.group_epoch,
            members => group.members.len(),
        }
    });
    let context = values! {
        id, group, notices, lag, deleted, queue, shows_members,
        may_reset => viewer.permits(Operation::Read, ResourceKind::Group, id),
        may_delete => viewer.permits(Operation::Delete, ResourceKind::Group, id),
        command => Command::new("group describe").arg(id),
    };
    render::page(
        viewer,
        "group.html",
        minijinja::context! { ..list, ..context },
    )
}
