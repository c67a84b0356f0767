//! One topic: its partitions with replicas, offsets, sizes and Raft state, and its reassignments.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use logd_client_core::{Admin, OffsetAt, Operation, TopicInfo};
use logd_client_tools::inspect::survey;
use logd_proto::rpc::admin::Partition;
use serde::Serialize;

use super::remote::{self, RemoteRow};
use super::{
    NO_CONTROLLER, PartitionSizes, PartitionState, TopicRates, TopicRow, mark_offline, may_change,
    not_found,
};
use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::pages::{health_without_controller, may_describe_cluster, mirrors};
use crate::render::{self, Notices, SOURCE_TIMEOUT, values};

const REASSIGNMENTS_SHOWN_MAX: usize = 20;

#[derive(Debug, Serialize)]
struct PartitionRow<'a> {
    index: i32,
    state: PartitionState,
    leader: Option<i32>,
    epoch: Option<i32>,
    replicas: &'a [i32],
    in_sync: &'a [i32],
    start: Option<i64>,
    end: Option<i64>,
    records: Option<i64>,
    size: Option<u64>,
    raft: Option<RaftState<'a>>,
    remote: Option<&'a RemoteRow>,
}

#[derive(Debug, Serialize)]
struct RaftState<'a> {
    voters: &'a [i32],
    learners: &'a [i32],
    /// The member that is furthest behind the leader, and by how many entries.
    slowest: Option<(i32, u64)>,
    forced_recoveries: u32,
}

impl RaftState<'_> {
    fn new(partition: &Partition) -> RaftState<'_> {
        let slowest = partition.lags.iter().max_by_key(|lag| lag.entries);
        RaftState {
            voters: &partition.voters,
            learners: &partition.learners,
            slowest: slowest.map(|lag| (lag.node_id, lag.entries)),
            forced_recoveries: partition.forced_recoveries,
        }
    }
}

/// An offset of each partition whose leader answers.
async fn offsets(
    admin: &Admin,
    notices: &Notices,
    topic: &TopicInfo,
    at: OffsetAt,
) -> HashMap<i32, i64> {
    let led = topic.partitions.iter().filter(|p| p.leader.is_some());
    let led: Vec<_> = led.map(|p| (topic.name.clone(), p.index)).collect();
    let topics = std::slice::from_ref(topic);
    let found = survey::offsets(admin, topics, &led, at, false, SOURCE_TIMEOUT).await;
    if found.values().any(Result::is_err) {
        notices.warn("Some offsets are unknown, because their leaders did not report them.");
    }
    let known = found
        .into_iter()
        .filter_map(|((_, index), offset)| Some((index, offset.ok()??)));
    known.collect()
}

pub(super) async fn show(
    viewer: Viewer,
    State(rates): State<Arc<TopicRates>>,
    Path(name): Path<String>,
    query: ListQuery,
) -> Response {
    let notices = Notices::default();
    match query.get("done") {
        Some("created") => notices.success("The topic was created."),
        Some("added") => notices.success("The partitions were added."),
        _ => {}
    }
    let command = Command::new("topic describe").arg(&name);
    let admin = viewer.client().admin();
    let describe = async {
        match admin.describe_topic(&name).await {
            Err(error) if super::is_unknown_topic(&error) => Ok(None),
            described => described.map(Some),
        }
    };
    let (described, health) = tokio::join!(
        notices.load("the topic", describe),
        health_without_controller(&viewer)
    );
    let mut info = match described {
        Some(Some(info)) => info,
        Some(None) => return not_found(&viewer, &name),
        None => return render::page(&viewer, "topic.html", values! { notices, command, name }),
    };

    if let Some(health) = health {
        notices.warn(NO_CONTROLLER);
        mark_offline(std::slice::from_mut(&mut info), &health.leaderless);
    }

    let raft = async {
        match may_describe_cluster(&viewer) {
            true => {
                notices
                    .fetch("the Raft state", viewer.partitions(&name))
                    .await
            }
            false => None,
        }
    };
    let (starts, ends, sizes, raft, remote, mirror) = tokio::join!(
        offsets(&admin, &notices, &info, OffsetAt::Start),
        offsets(&admin, &notices, &info, OffsetAt::End),
        PartitionSizes::load(&viewer, &notices, std::slice::from_ref(&info)),
        raft,
        remote::load(&viewer, &notices, &name),
        mirrors::of_topic(&viewer, &notices, &name),
    );
    let raft = raft.as_ref().map_or(&[][..], |raft| &raft.partitions);
    let raft_by_index: HashMap<i32, &Partition> = raft.iter().map(|p| (p.partition, p)).collect();

    let rows = info.partitions.iter().map(|partition| {
        let index = partition.index;
        let (start, end) = (starts.get(&index).copied(), ends.get(&index).copied());
        let raft = raft_by_index
            .get(&index)
            .filter(|p| p.leader.and(partition.leader).is_some());
        PartitionRow {
            index,
            state: PartitionState::of(partition),
            leader: partition.leader,
            epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
            replicas: &partition.replicas,
            in_sync: &partition.isr,
            start,
            end,
            records: start.zip(end).map(|(start, end)| (end - start).max(0)),
            size: sizes.of_partition(&name, index),
            raft: raft.map(|partition| RaftState::new(partition)),
            remote: remote.get(&index),
        }
    });
    let rows: Vec<PartitionRow<'_>> = rows.collect();
    let records: Option<i64> = rows.iter().map(|row| row.records).sum();
    let list = query.list(
        rows,
        |p| format!("{} {}", p.index, p.state.name()),
        &[
            ("partition", |p| p.index.into()),
            ("state", |p| (-(p.state as i32)).into()),
            ("leader", |p| p.leader.into()),
            ("start", |p| p.start.into()),
            ("end", |p| p.end.into()),
            ("records", |p| p.records.into()),
            ("size", |p| p.size.into()),
            ("epoch", |p| p.epoch.into()),
            ("lag", |p| {
                p.raft.as_ref().and_then(|r| Some(r.slowest?.1)).into()
            }),
        ],
    );

    let moving = || raft.iter().filter(|partition| !partition.before.is_empty());
    let reassignments = moving().take(REASSIGNMENTS_SHOWN_MAX).map(|p| {
        let cancel = Command::new("partition cancel-move").arg(format!("{name}/{}", p.partition));
        values! { index => p.partition, before => p.before, target => p.target, cancel }
    });
    let rates = rates.current(&viewer);
    let topic = TopicRow {
        size: sizes.of_topic(&info),
        rate: rates.as_ref().and_then(|rates| rates.get(&name).copied()),
        ..TopicRow::new(&info)
    };
    let context = values! {
        notices, command, name, topic, records, list, mirror,
        measuring => rates.is_none() && may_describe_cluster(&viewer),
        has_remote => !remote.is_empty(),
        remote_size => remote.values().map(|p| p.remote_bytes).sum::<Option<u64>>(),
        upload_lag => remote.values().map(|p| p.lag_bytes).sum::<Option<u64>>(),
        moving => moving().count(),
        reassignments => reassignments.collect::<Vec<_>>(),
        may_add_partitions => mirror.is_none() && may_change(&viewer, Operation::Alter, &name),
        may_delete => may_change(&viewer, Operation::Delete, &name),
    };
    render::page(&viewer, "topic.html", context)
}
