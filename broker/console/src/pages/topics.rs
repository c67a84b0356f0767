//! The list of topics, and what the pages of one topic share.

mod actions;
mod configuration;
mod partitions;
mod rates;
mod remote;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_client_core::error::AdminError;
use logd_client_core::{Operation, PartitionInfo, ResourceKind, TopicInfo};
use logd_client_tools::display::config_value;
use logd_client_tools::inspect::partitioners;
use logd_proto::rpc::admin::PartitionName;
use logd_proto::topic_names::is_internal_topic;
use serde::Serialize;

use super::forms::{FormError, is_unknown_topic};
use super::{health_without_controller, may_describe_cluster, mirrors};
use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::render::{self, Notices, values};
pub(super) use rates::TopicRates;

/// Sizes are asked for after the metadata, and another replica can stand in for a slow one.
const SIZES_TIMEOUT: Duration = Duration::from_secs(1);

const NO_CONTROLLER: &str =
    "This broker cannot reach a controller, so its metadata may be out of date.";

pub(super) fn routes(rates: Arc<TopicRates>) -> Router {
    Router::new()
        .route("/topics", get(list))
        .route("/topics/{name}", get(partitions::show))
        .route(
            "/topics/{name}/configuration",
            get(configuration::show).post(configuration::alter),
        )
        .route(
            "/topics/{name}/delete",
            get(actions::delete_form).post(actions::delete),
        )
        .route(
            "/topics/{name}/add-partitions",
            get(actions::add_partitions_form).post(actions::add_partitions),
        )
        // Not below /topics, where any word may be a topic's name.
        .route(
            "/create-topic",
            get(actions::create_form).post(actions::create),
        )
        .with_state(rates)
}

/// The path of a topic below the console's root.
fn path(topic: &str) -> String {
    let name: String = form_urlencoded::byte_serialize(topic.as_bytes()).collect();
    format!("/topics/{name}")
}

/// Refuses a topic in which the brokers keep their own state, whether it exists yet or not.
fn check_not_internal(viewer: &Viewer, topic: &str) -> Result<(), FormError> {
    if is_internal_topic(topic) || (topic == SCHEMAS_TOPIC && viewer.local_registry().is_some()) {
        let why = format!(
            "The brokers keep their own state in {topic}, so the console does not create, change or delete this topic."
        );
        return Err(FormError::new(StatusCode::FORBIDDEN, why));
    }
    Ok(())
}

/// The page that replaces a form about an internal topic.
fn refuse_internal(viewer: &Viewer, topic: &str) -> Option<Response> {
    let refusal = check_not_internal(viewer, topic).err()?;
    Some(render::message(
        viewer,
        refusal.status,
        "Internal topic",
        &refusal.message,
    ))
}

/// Whether to offer a change of the topic.
fn may_change(viewer: &Viewer, operation: Operation, topic: &str) -> bool {
    check_not_internal(viewer, topic).is_ok()
        && viewer.permits(operation, ResourceKind::Topic, topic)
}

/// Whether a key's records replace its earlier ones. `None` if the viewer may not know.
pub(super) async fn is_compacted(viewer: &Viewer, topic: &str) -> Result<Option<bool>, AdminError> {
    if !viewer.permits(Operation::DescribeConfigs, ResourceKind::Topic, topic) {
        return Ok(None);
    }
    let settings = viewer
        .client()
        .admin()
        .describe_topic_configs(topic)
        .await?;
    Ok(Some(partitioners::is_compacted(&settings)))
}

/// A config's value as brokers take it. Their own refusal would say that no unit is allowed.
fn parse_config_value(name: &str, text: &str) -> Result<String, String> {
    let value = config_value(name, text);
    let expected = match name.rsplit('.').next() {
        _ if value.parse::<i64>().is_ok() => return Ok(value),
        Some("ms") => {
            "a number of milliseconds, or a duration such as 30m, 12h or 7d. Write months and years as days"
        }
        Some("bytes") => "a number of bytes, or a size such as 512MiB, 10GiB or 10GB",
        _ => return Ok(value),
    };
    Err(format!("{name} cannot be “{text}”. Enter {expected}."))
}

fn not_found(viewer: &Viewer, topic: &str) -> Response {
    let detail = format!("There is no topic {topic:?}.");
    render::message(viewer, StatusCode::NOT_FOUND, "Topic not found", &detail)
}

/// Without a controller, Kafka metadata keeps the last known leaders. This removes those that the health check misses.
fn mark_offline(topics: &mut [TopicInfo], leaderless: &[PartitionName]) {
    let offline: HashSet<(&str, i32)> = leaderless
        .iter()
        .map(|p| (p.topic.as_str(), p.partition))
        .collect();
    for topic in topics {
        for partition in &mut topic.partitions {
            if offline.contains(&(topic.name.as_str(), partition.index)) {
                partition.leader = None;
            }
        }
    }
}

/// The topics that the viewer may describe.
pub(super) async fn load_all(viewer: &Viewer, notices: &Notices) -> Option<Vec<TopicInfo>> {
    let admin = viewer.client().admin();
    let (topics, health) = tokio::join!(
        notices.load("the topics", admin.list_topics()),
        health_without_controller(viewer)
    );
    let mut topics = topics?;
    if let Some(health) = health {
        notices.warn(NO_CONTROLLER);
        mark_offline(&mut topics, &health.leaderless);
    }
    Some(topics)
}

/// The most severe state sorts last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PartitionState {
    Healthy,
    UnderReplicated,
    Offline,
}

impl PartitionState {
    fn name(self) -> &'static str {
        match self {
            PartitionState::Healthy => "healthy",
            PartitionState::UnderReplicated => "under-replicated",
            PartitionState::Offline => "offline",
        }
    }

    fn of(partition: &PartitionInfo) -> PartitionState {
        let mut replicas = partition.replicas.iter();
        match partition.leader {
            None => PartitionState::Offline,
            Some(_) if replicas.all(|id| partition.isr.contains(id)) => PartitionState::Healthy,
            Some(_) => PartitionState::UnderReplicated,
        }
    }
}

/// The size of each partition's largest replica, as `logctl` reports it.
#[derive(Debug, Default)]
struct PartitionSizes(HashMap<String, HashMap<i32, u64>>);

impl PartitionSizes {
    async fn load(viewer: &Viewer, notices: &Notices, topics: &[TopicInfo]) -> PartitionSizes {
        let mut sizes = PartitionSizes::default();
        if !may_describe_cluster(viewer) {
            notices
                .denied("Sizes, rates and Raft state need the Describe permission on the cluster.");
            return sizes;
        }
        let admin = viewer.client().admin();
        let reported = admin.replica_sizes(topics, SIZES_TIMEOUT).await;
        if !reported.unreachable_brokers.is_empty() {
            let silent = reported
                .unreachable_brokers
                .iter()
                .map(|id| format!("broker {id}"));
            let silent = silent.collect::<Vec<_>>().join(", ");
            notices.warn(format!(
                "Sizes are from the other replicas only: no answer from {silent}."
            ));
        }
        for replica in reported.sizes {
            let topic = sizes.0.entry(replica.topic).or_default();
            let size = topic.entry(replica.partition).or_default();
            *size = replica.bytes.max(*size);
        }
        sizes
    }

    fn of_partition(&self, topic: &str, partition: i32) -> Option<u64> {
        self.0.get(topic)?.get(&partition).copied()
    }

    /// Unknown unless the size of every partition is known.
    fn of_topic(&self, topic: &TopicInfo) -> Option<u64> {
        let partitions = topic.partitions.iter();
        let sizes = partitions.map(|partition| self.of_partition(&topic.name, partition.index));
        sizes.sum()
    }
}

#[derive(Debug, Serialize)]
struct TopicRow<'a> {
    #[serde(skip)]
    info: &'a TopicInfo,
    name: &'a str,
    internal: bool,
    partitions: usize,
    replicas: usize,
    /// The worst state of its partitions, and how many are in it.
    state: PartitionState,
    partitions_in_state: usize,
    /// In thousandths of a record per second.
    rate: Option<u64>,
    size: Option<u64>,
    remote_size: Option<u64>,
    is_mirror: bool,
}

impl TopicRow<'_> {
    fn new(info: &TopicInfo) -> TopicRow<'_> {
        let states = || info.partitions.iter().map(PartitionState::of);
        let state = states().max().unwrap_or(PartitionState::Offline);
        let replicas = info.partitions.iter().map(|p| p.replicas.len()).max();
        TopicRow {
            info,
            name: &info.name,
            internal: info.internal,
            partitions: info.partitions.len(),
            replicas: replicas.unwrap_or(0),
            state,
            partitions_in_state: states().filter(|other| *other == state).count(),
            rate: None,
            size: None,
            remote_size: None,
            is_mirror: false,
        }
    }
}

async fn add_sizes(viewer: &Viewer, notices: &Notices, rows: &mut [TopicRow<'_>]) {
    let topics: Vec<TopicInfo> = rows.iter().map(|row| row.info.clone()).collect();
    let sizes = PartitionSizes::load(viewer, notices, &topics).await;
    for row in rows {
        row.size = sizes.of_topic(row.info);
    }
}

async fn list(viewer: Viewer, State(rates): State<Arc<TopicRates>>, query: ListQuery) -> Response {
    let notices = Notices::default();
    if query.get("done") == Some("deleted") {
        notices.success("The topic was deleted.");
    }
    let internal = query.get("internal").is_some();
    let command = Command::new("topic list").flag("--sizes");
    let command = match internal {
        true => command.flag("--internal"),
        false => command,
    };
    let Some(topics) = load_all(&viewer, &notices).await else {
        return render::page(&viewer, "topics.html", values! { notices, command });
    };
    let (remote_sizes, mirrors) = tokio::join!(
        remote::sizes(&viewer, &notices),
        mirrors::read_only_topics(&viewer, &notices)
    );
    let rates = rates.current(&viewer);
    let shown = topics.iter().filter(|topic| internal || !topic.internal);
    let mut rows: Vec<TopicRow<'_>> = shown.map(TopicRow::new).collect();
    for row in &mut rows {
        row.rate = rates.as_ref().and_then(|r| r.get(row.name).copied());
        row.remote_size = remote_sizes.get(row.name).copied().unwrap_or(Some(0));
        row.is_mirror = mirrors.as_ref().is_some_and(|all| all.contains(row.name));
    }

    // Only the order by size needs the sizes of more than one page.
    let by_size = matches!(query.get("sort"), Some("size" | "-size"));
    if by_size {
        add_sizes(&viewer, &notices, &mut rows).await;
    }
    let mut list = query.list(
        rows,
        |topic| topic.name.to_owned(),
        &[
            ("name", |topic| topic.name.into()),
            ("state", |topic| (-(topic.state as i32)).into()),
            ("partitions", |topic| topic.partitions.into()),
            ("replicas", |topic| topic.replicas.into()),
            ("rate", |topic| topic.rate.into()),
            ("size", |topic| topic.size.into()),
            ("remote", |topic| topic.remote_size.into()),
        ],
    );
    if !by_size {
        add_sizes(&viewer, &notices, &mut list.rows).await;
    }
    let context = values! {
        notices, command, list, internal,
        has_remote => !remote_sizes.is_empty(),
        measuring => rates.is_none() && may_describe_cluster(&viewer),
    };
    render::page(&viewer, "topics.html", context)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(partitions: &[(Option<i32>, &[i32])]) -> TopicInfo {
        let partitions = partitions.iter().zip(0..);
        let partitions = partitions.map(|((leader, in_sync), index)| PartitionInfo {
            index,
            leader: *leader,
            leader_epoch: 0,
            replicas: vec![1, 2],
            isr: in_sync.to_vec(),
        });
        TopicInfo {
            name: "t".into(),
            id: [0; 16],
            internal: false,
            partitions: partitions.collect(),
        }
    }

    #[test]
    fn a_topic_has_the_worst_state_of_its_partitions() {
        let state = |partitions: &[(Option<i32>, &[i32])]| {
            let info = topic(partitions);
            let row = TopicRow::new(&info);
            (row.state, row.partitions_in_state)
        };
        assert_eq!(state(&[(Some(1), &[2, 1])]), (PartitionState::Healthy, 1));
        let behind = state(&[(Some(1), &[1]), (Some(2), &[2]), (Some(1), &[1, 2])]);
        assert_eq!(behind, (PartitionState::UnderReplicated, 2));
        let offline = state(&[(Some(1), &[1]), (None, &[])]);
        assert_eq!(offline, (PartitionState::Offline, 1));
    }

    #[test]
    fn a_leader_that_the_health_check_misses_is_not_shown() {
        let mut topics = [topic(&[(Some(1), &[1]), (Some(2), &[2])])];
        let leaderless = [("t", 1), ("other", 0)].map(|(topic, partition)| PartitionName {
            topic: topic.into(),
            partition,
        });
        mark_offline(&mut topics, &leaderless);
        let leaders: Vec<_> = topics[0].partitions.iter().map(|p| p.leader).collect();
        assert_eq!(leaders, [Some(1), None]);
    }

    #[test]
    fn a_size_with_a_missing_partition_is_unknown() {
        let sizes = PartitionSizes([("t".to_owned(), [(0, 7)].into())].into());
        assert_eq!(sizes.of_topic(&topic(&[(None, &[])])), Some(7));
        assert_eq!(sizes.of_topic(&topic(&[(None, &[]), (None, &[])])), None);
    }
}
