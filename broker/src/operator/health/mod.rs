//! Writes the cluster's health report, from this broker's view and from one round of concurrent calls to the others.
//!
//! Every call has a deadline, and a broker or service that misses it is itself a finding.

mod gauge;
mod hosts;
mod maintenance;

use super::{OperatorService, QUERY_TIMEOUT, Ready};
use crate::cluster::{BrokerLoad, ClusterState, QueryError};
use futures_util::future::{OptionFuture, join_all};
use logd_proto::health::replication_findings;
use logd_proto::rpc::admin as api;
use logd_service::ServiceHealth;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

impl OperatorService {
    pub(super) async fn health_report(&self, ready: &Ready) -> api::HealthResponse {
        let sources = self.health_sources.all();
        let services = sources.iter().map(|source| source(QUERY_TIMEOUT));
        let (mut health, services) = tokio::join!(core_report(ready), join_all(services));
        for ServiceHealth {
            findings,
            remote,
            mirrors,
        } in services
        {
            health.remote = health.remote.or(remote);
            health.mirrors = health.mirrors.or(mirrors);
            health.add_findings(findings);
        }
        health
    }
}

async fn core_report(ready: &Ready) -> api::HealthResponse {
    let view = ready.cluster.view();
    let mut health = local_view(ready, &view).await;
    // Only a partition that lacks a replica can have failed over, or wait for a copy.
    let is_copying = !health.under_replicated.is_empty();
    let failovers = (is_copying || !health.leaderless.is_empty())
        .then(|| ready.list_failovers(api::ListFailoversRequest::default()));
    let copies = is_copying.then(|| ready.list_copies(api::ListCopiesRequest::default()));
    let (responses, failovers, copies, tasks, placement) = tokio::join!(
        join_all(
            view.brokers
                .keys()
                .map(|node| describe_broker(ready, &view, *node))
        ),
        OptionFuture::from(failovers),
        OptionFuture::from(copies),
        ready.list_blocked_tasks(api::ListBlockedTasksRequest::default()),
        ready.list_placement_problems(api::ListPlacementProblemsRequest::default()),
    );
    let responses = view.brokers.keys().copied().zip(responses);
    let brokers = add_brokers(ready, &mut health, responses);
    add_disks(ready, &view, &mut health, &brokers);
    let (failovers, copies) = (failovers.unwrap_or_default(), copies.unwrap_or_default());
    let without_copies = copies.unreported_brokers.into_iter().map(|node_id| {
        let reason = "it has not listed its copies".into();
        api::UnreportedBroker { node_id, reason }
    });
    for broker in failovers
        .unreported_brokers
        .into_iter()
        .chain(without_copies)
    {
        let mut named = health
            .unreported_brokers
            .iter()
            .map(|b| &b.node_id)
            .chain(&health.dead_brokers);
        if !named.any(|node| *node == broker.node_id) {
            health.unreported_brokers.push(broker);
        }
    }
    health.failovers = failovers.replicas;
    let copies = copies.copies.into_iter();
    // Dead brokers have a finding of their own.
    health.blocked_copies = Vec::from_iter(copies.filter(|copy| {
        copy.explanation().is_some() && !health.dead_brokers.contains(&copy.node_id)
    }));
    health.placement = placement.problems;
    let mut findings = replication_findings(&health);
    findings.extend(hosts::findings(&health, &brokers));
    findings.extend(maintenance::findings(&health, tasks));
    health.add_findings(findings);
    health
}

async fn describe_broker(
    ready: &Ready,
    view: &ClusterState,
    node: i32,
) -> Result<api::DescribeBrokerResponse, QueryError> {
    let (cluster, disk) = (&ready.cluster, view.brokers[&node].replica);
    let handshake = timeout(
        QUERY_TIMEOUT,
        cluster.peers.check_tls_handshake(disk, QUERY_TIMEOUT),
    );
    let (described, handshake) = tokio::join!(ready.query_broker(node), handshake);
    let described = described?;
    match handshake {
        Ok(Ok(())) => Ok(described),
        Ok(Err(error)) => Err(QueryError::Failed(format!(
            "broker {} cannot open a new connection to it: {error}",
            cluster.node_id()
        ))),
        Err(_) => Err(QueryError::TimedOut(QUERY_TIMEOUT)),
    }
}

/// What this broker knows of the metadata quorum and the partitions without asking another.
async fn local_view(ready: &Ready, view: &ClusterState) -> api::HealthResponse {
    let cluster = &ready.cluster;
    let restoring = view.remote.restores.keys();
    let restoring = restoring.filter_map(|id| Some(view.topic_by_id(&id.0)?.name.clone()));
    let mut health = api::HealthResponse {
        has_findings: true,
        moving: view.reassignments().count() as u32,
        metadata_leaderless: cluster.recovery.check_metadata_quorum().is_err(),
        metadata_voters_missing: cluster.controller.missing_metadata_voters() as u32,
        restoring_topics: restoring.collect(),
        ..api::HealthResponse::default()
    };
    // Programs show only the first few names.
    let mut topics: Vec<_> = view.topics.values().collect();
    topics.sort_by_key(|topic| topic.internal);
    for topic in topics {
        for (target, partition) in topic.partitions.iter().zip(0..) {
            consume_budget().await;
            let list = match cluster.leadership.live_claim(&topic.id, partition) {
                None => &mut health.leaderless,
                Some(claim) if !claim.is_in_sync_on(view, target) => &mut health.under_replicated,
                Some(_) => continue,
            };
            let topic = topic.name.clone();
            list.push(api::PartitionName { topic, partition });
        }
    }
    health
}

/// Returns the responses of the live brokers.
fn add_brokers(
    ready: &Ready,
    health: &mut api::HealthResponse,
    responses: impl Iterator<Item = (i32, Result<api::DescribeBrokerResponse, QueryError>)>,
) -> Vec<api::DescribeBrokerResponse> {
    let unreported = |node_id, reason: &str| api::UnreportedBroker {
        node_id,
        reason: reason.to_owned(),
    };
    let mut brokers = Vec::new();
    for (node, response) in responses {
        match response {
            _ if !ready.cluster.liveness.is_alive(node) => health.dead_brokers.push(node),
            Err(QueryError::Dead) => health.dead_brokers.push(node),
            Err(error) => health.unreported_brokers.push(error.of_broker(node)),
            Ok(mut broker) => {
                health.failed.append(&mut broker.failed);
                health.closed_ports.append(&mut broker.closed_ports);
                if broker.starting {
                    let starting = unreported(node, "it is still starting");
                    health.unreported_brokers.push(starting);
                }
                brokers.push(broker);
            }
        }
    }
    if ready.cluster.freshness.is_fetched() {
        health.unreported_brokers.push(unreported(
            ready.cluster.node_id(),
            "the controller's metadata log does not reach it, so it fetches the metadata from other brokers",
        ));
    }
    brokers
}

/// Heartbeats say that a disk is slow or full, and the gossiped load says which of the two.
fn add_disks(
    ready: &Ready,
    view: &ClusterState,
    health: &mut api::HealthResponse,
    brokers: &[api::DescribeBrokerResponse],
) {
    let (liveness, loads) = (&ready.cluster.liveness, ready.cluster.load.loads());
    for &node_id in view.brokers.keys() {
        if !liveness.is_alive(node_id) || !liveness.disk_is_slow(node_id) {
            continue;
        }
        health.slow_disks.push(node_id);
        let report = loads.report(node_id).filter(|report| !report.is_stale());
        let Some(load) = report.map(|report| &report.load) else {
            continue;
        };
        let has_alarm = |name| load.alarms.iter().any(|alarm| alarm == name);
        let is_full = has_alarm(BrokerLoad::DISK_FULL);
        if is_full || has_alarm(BrokerLoad::DISK_SLOW) {
            let broker = brokers.iter().find(|broker| broker.node_id == node_id);
            health.disk_alarms.push(api::DiskAlarm {
                node_id,
                is_full,
                free_bytes: load.disk_free_bytes,
                reserve_bytes: broker.and_then(|broker| broker.reserve_bytes),
            });
        }
    }
}
