//! The brokers with their load, and one broker with its replicas.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use logd_client_core::TopicInfo;
use logd_proto::address::join_host_port;
use logd_proto::rpc::admin;
use serde::Serialize;

use super::{health_without_controller, may_describe_cluster, topics};
use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::render::{self, Notices, values};

const NOT_PERMITTED: &str = "Brokers and their load need the Describe permission on the cluster.";

pub(super) fn routes() -> Router {
    Router::new()
        .route("/brokers", get(list))
        .route("/brokers/{id}", get(detail))
}

#[derive(Debug, Serialize)]
pub(super) struct ClusterSummary {
    controller: Option<i32>,
    /// Unknown without a controller.
    metadata_term: Option<u64>,
    feature_level: u32,
    topics: u32,
    pub partitions: u32,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct BrokerRow {
    pub id: i32,
    pub alive: bool,
    info: Option<BrokerInfo>,
    /// The last report, however old.
    load: Option<Load>,
}

#[derive(Debug, Serialize)]
struct BrokerInfo {
    rack: String,
    rpc_address: String,
    /// Names and advertised addresses.
    listeners: Vec<(String, String)>,
    /// Such as `active` or `draining`.
    state: String,
    version: Option<String>,
    metadata_role: Option<String>,
    metadata_lag: Option<u64>,
    replicas: u32,
    leaders: u32,
    open_files: Option<u64>,
    open_files_max: Option<u64>,
    clock_ahead_ms: Option<i64>,
}

#[derive(Debug, Default, Serialize)]
struct Load {
    age_ms: u64,
    stale: bool,
    data_bytes: u64,
    disk_total_bytes: u64,
    disk_free_bytes: u64,
    disk_percent: Option<u64>,
    bytes_in: u64,
    bytes_out: u64,
    cpu_millicores: u32,
    cpu_cores: u32,
    fsync_micros: Option<u64>,
    alarms: Vec<String>,
}

impl BrokerInfo {
    fn new(broker: &admin::Broker) -> BrokerInfo {
        let known = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let listeners = broker.listeners.iter().map(|listener| {
            let admin::Listener { name, host, port } = listener;
            (name.clone(), join_host_port(host, port))
        });
        let vitals = broker.vitals.as_ref();
        BrokerInfo {
            rack: broker.rack.clone(),
            rpc_address: broker.rpc_address.clone(),
            listeners: listeners.collect(),
            state: broker.duty.clone(),
            version: known(&broker.version),
            metadata_role: known(&broker.metadata_role),
            metadata_lag: broker.metadata_lag,
            replicas: broker.replicas,
            leaders: broker.leaders,
            open_files: vitals.and_then(|vitals| vitals.open_files),
            open_files_max: vitals.and_then(|vitals| vitals.open_files_max),
            clock_ahead_ms: broker.clock_ahead_ms,
        }
    }
}

impl Load {
    fn new(sample: &admin::LoadSample, alive: bool) -> Load {
        let total = sample.disk_total_bytes;
        let occupied = total.saturating_sub(sample.disk_free_bytes);
        Load {
            age_ms: sample.age_ms,
            stale: sample.stale || !alive,
            data_bytes: sample.disk_used_bytes,
            disk_total_bytes: total,
            disk_free_bytes: sample.disk_free_bytes,
            disk_percent: occupied.saturating_mul(100).checked_div(total),
            bytes_in: sample.bytes_in_per_second,
            bytes_out: sample.bytes_out_per_second,
            cpu_millicores: sample.cpu_millicores,
            cpu_cores: sample.cpu_cores,
            fsync_micros: sample.fsync_micros,
            alarms: sample.alarms.clone(),
        }
    }
}

impl BrokerRow {
    fn current_load(&self) -> Option<&Load> {
        self.load.as_ref().filter(|load| !load.stale)
    }

    pub(super) fn bytes_in(&self) -> Option<u64> {
        self.current_load().map(|load| load.bytes_in)
    }

    fn searched_text(&self) -> String {
        let mut text = format!("broker {}", self.id);
        if let Some(info) = &self.info {
            let addresses = info.listeners.iter().map(|listener| &listener.1);
            for word in addresses.chain([&info.rack, &info.state]) {
                text.extend([" ", word]);
            }
        }
        text
    }
}

/// Sums over the live brokers. A sum with a missing part is unknown rather than too small.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Totals {
    brokers: usize,
    alive: usize,
    bytes_in: Option<u64>,
    bytes_out: Option<u64>,
    data_bytes: Option<u64>,
}

impl Totals {
    pub(super) fn of(brokers: &[BrokerRow]) -> Option<Totals> {
        let alive = || brokers.iter().filter(|broker| broker.alive);
        let sum = |value: fn(&Load) -> u64| -> Option<u64> {
            alive().map(|b| b.current_load().map(value)).sum()
        };
        (!brokers.is_empty()).then(|| Totals {
            brokers: brokers.len(),
            alive: alive().count(),
            bytes_in: sum(|load| load.bytes_in),
            bytes_out: sum(|load| load.bytes_out),
            data_bytes: sum(|load| load.data_bytes),
        })
    }
}

/// The brokers by id, from whichever sources answer. The load comes from memory, so it needs no quorum.
pub(super) async fn load(
    viewer: &Viewer,
    notices: &Notices,
) -> (Option<ClusterSummary>, Vec<BrokerRow>) {
    let (cluster, without_controller) = tokio::join!(
        notices.fetch("the brokers' details", viewer.cluster()),
        health_without_controller(viewer)
    );
    let has_controller = without_controller.is_none();
    let load = notices.fetch("the brokers' load", viewer.load()).await;
    let mut rows: BTreeMap<i32, BrokerRow> = BTreeMap::new();
    for broker in cluster.iter().flat_map(|cluster| &cluster.brokers) {
        let row = rows.entry(broker.node_id).or_default();
        (row.id, row.alive) = (broker.node_id, broker.alive);
        row.info = Some(BrokerInfo::new(broker));
    }
    for entry in load.iter().flat_map(|load| &load.brokers) {
        let row = rows.entry(entry.node_id).or_default();
        (row.id, row.alive) = (entry.node_id, entry.alive);
        row.load = entry.load.as_ref().map(|s| Load::new(s, entry.alive));
    }
    let summary = cluster.map(|cluster| ClusterSummary {
        controller: cluster.controller.filter(|_| has_controller),
        metadata_term: Some(cluster.metadata_term).filter(|term| *term > 0 && has_controller),
        feature_level: cluster.feature_level,
        topics: cluster.topics,
        partitions: cluster.partitions,
    });
    (summary, rows.into_values().collect())
}

async fn list(viewer: Viewer, query: ListQuery) -> Response {
    let notices = Notices::default();
    let command = Command::new("node list");
    if !may_describe_cluster(&viewer) {
        notices.denied(NOT_PERMITTED);
        return render::page(&viewer, "brokers.html", values! { notices, command });
    }
    let ((cluster, brokers), balancer) = tokio::join!(load(&viewer, &notices), viewer.balancer());
    let balancer = balancer.ok().filter(|balancer| balancer.stale.is_none());
    let totals = Totals::of(&brokers);
    let list = query.list(
        brokers,
        BrokerRow::searched_text,
        &[
            ("id", |b| b.id.into()),
            ("status", |b| b.alive.into()),
            ("leaders", |b| b.info.as_ref().map(|i| i.leaders).into()),
            ("replicas", |b| b.info.as_ref().map(|i| i.replicas).into()),
            ("in", |b| b.bytes_in().into()),
            ("out", |b| b.current_load().map(|l| l.bytes_out).into()),
            ("data", |b| b.current_load().map(|l| l.data_bytes).into()),
            ("disk", |b| {
                b.current_load().and_then(|l| l.disk_percent).into()
            }),
            ("cpu", |b| b.current_load().map(|l| l.cpu_millicores).into()),
            ("fsync", |b| {
                b.current_load().and_then(|l| l.fsync_micros).into()
            }),
        ],
    );
    let context = values! {
        notices, command, cluster, totals, list,
        cluster_id => viewer.cluster_id(),
        balancer_state => balancer.as_ref().map(|balancer| &balancer.state),
        balancer_reason => balancer.as_ref().map(|balancer| &balancer.reason),
    };
    render::page(&viewer, "brokers.html", context)
}

#[derive(Debug, Serialize)]
struct ReplicaRow<'a> {
    topic: &'a str,
    partition: i32,
    leader: Option<i32>,
    in_sync: bool,
}

/// Those of internal topics come last.
fn replicas_on(id: i32, topics: &[TopicInfo]) -> Vec<ReplicaRow<'_>> {
    let (internal, others): (Vec<_>, Vec<_>) = topics.iter().partition(|topic| topic.internal);
    let rows = others.into_iter().chain(internal).flat_map(|topic| {
        let assigned = topic.partitions.iter();
        let assigned = assigned.filter(move |partition| partition.replicas.contains(&id));
        assigned.map(move |partition| ReplicaRow {
            topic: &topic.name,
            partition: partition.index,
            leader: partition.leader,
            in_sync: partition.isr.contains(&id),
        })
    });
    rows.collect()
}

async fn detail(viewer: Viewer, Path(id): Path<String>, query: ListQuery) -> Response {
    let not_found = || {
        let detail = format!("The cluster has no broker {id}.");
        render::message(&viewer, StatusCode::NOT_FOUND, "Broker not found", &detail)
    };
    let Ok(id) = id.parse::<i32>() else {
        return not_found();
    };
    let notices = Notices::default();
    let command = Command::new("node describe").arg(id);
    if !may_describe_cluster(&viewer) {
        notices.denied(NOT_PERMITTED);
        return render::page(&viewer, "broker.html", values! { notices, command, id });
    }

    let ((cluster, brokers), topics) =
        tokio::join!(load(&viewer, &notices), topics::load_all(&viewer, &notices),);
    let broker = brokers.iter().find(|broker| broker.id == id);
    if broker.is_none() && !brokers.is_empty() {
        return not_found();
    }
    let list = topics.as_ref().map(|topics| {
        query.list(
            replicas_on(id, topics),
            |r| format!("{}/{}", r.topic, r.partition),
            &[
                ("state", |r| (r.in_sync && r.leader.is_some()).into()),
                ("topic", |r| r.topic.into()),
                ("leader", |r| r.leader.into()),
            ],
        )
    });
    let context = values! { notices, command, id, cluster, broker, list };
    render::page(&viewer, "broker.html", context)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(alive: bool, stale: bool) -> BrokerRow {
        let sample = admin::LoadSample {
            stale,
            bytes_in_per_second: 5,
            ..admin::LoadSample::default()
        };
        BrokerRow {
            alive,
            load: Some(Load::new(&sample, alive)),
            ..BrokerRow::default()
        }
    }

    #[test]
    fn totals_omit_dead_brokers_and_are_unknown_with_a_stale_one() {
        let bytes_in = |other| Totals::of(&[broker(true, false), other]).unwrap().bytes_in;
        assert_eq!(bytes_in(broker(true, false)), Some(10));
        assert_eq!(bytes_in(broker(false, false)), Some(5));
        assert_eq!(bytes_in(broker(true, true)), None);
        assert_eq!(Totals::of(&[]), None);
    }
}
