//! Describes this broker, and the cluster's brokers with their builds and their roles in the metadata quorum.

use super::{QUERY_TIMEOUT, Ready};
use crate::cluster::{
    BrokerInfo, ClusterState, LifecycleState, MemberState, QueryError, QuorumState,
};
use futures_util::future::join_all;
use logd_proto::rpc::admin::{self as api};
use std::sync::atomic::Ordering;

/// How many failed replicas one broker names: enough to see that a whole disk is damaged.
const FAILED_MAX: usize = 100;

fn role(quorum: &QuorumState, member: Option<&MemberState>, node: i32) -> &'static str {
    match member {
        Some(_) if quorum.leader == node => "leader",
        Some(m) if m.votes => "voter",
        Some(_) => "learner",
        None => "none",
    }
}

fn duty(view: &ClusterState, node: i32) -> String {
    match (view.is_witness(node), view.lifecycle(node)) {
        (false, duty) => duty.name().to_owned(),
        (true, LifecycleState::Active) => "witness".to_owned(),
        (true, duty) => format!("witness, {}", duty.name()),
    }
}

impl Ready {
    pub(super) fn describe_broker(&self) -> api::DescribeBrokerResponse {
        let (node_id, settings) = (self.cluster.node_id(), self.settings.snapshot());
        let closed = settings.config.closed_ports();
        api::DescribeBrokerResponse {
            node_id,
            closed_ports: closed
                .into_iter()
                .map(|port| port.report(node_id))
                .collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            metadata_applied: self.cluster.view().applied,
            failed: self.failed_here(),
            cluster_id: self.cluster.cluster_id().to_owned(),
            vitals: Some((self.vitals.0)()),
            reserve_bytes: Some(settings.config.storage.reserve_bytes),
            starting: !self.serves_clients.load(Ordering::Relaxed),
        }
    }

    fn clock_ms(&self) -> i64 {
        (self.vitals.0)().clock_ms
    }

    /// A broker's answer, and how far its clock is ahead of this broker's. Its clock is compared with the middle of
    /// the time that it took to ask.
    async fn ask_with_clock(
        &self,
        broker: &BrokerInfo,
    ) -> Option<(api::DescribeBrokerResponse, Option<i64>)> {
        let before = self.clock_ms();
        let said = self.query_broker(broker.id).await.ok()?;
        let after = self.clock_ms();
        let clock = said.vitals.as_ref().map(|vitals| vitals.clock_ms);
        let ahead = match broker.id == self.cluster.node_id() {
            true => clock.map(|_| 0),
            false => clock.map(|clock| clock - (before + (after - before) / 2)),
        };
        Some((said, ahead))
    }

    fn failed_here(&self) -> Vec<api::FailedReplica> {
        let (view, node_id) = (self.cluster.view(), self.cluster.node_id());
        let stalled = self
            .registry
            .all()
            .into_iter()
            .filter(|p| p.writer().is_stalled());
        let stalled = stalled.map(|p| {
            (
                p.topic_id(),
                p.index(),
                "stalled: writes are waiting and none is committed".into(),
                true,
            )
        });
        let failed = self.registry.offline_partitions().into_iter();
        let failed = failed.map(|(topic, partition, why)| (topic, partition, why, false));
        let named = failed
            .chain(stalled)
            .filter_map(|(topic, partition, why, is_stalled)| {
                Some(api::FailedReplica {
                    topic: view.topic_by_id(&topic)?.name.clone(),
                    partition,
                    node_id,
                    why,
                    stalled: Some(is_stalled),
                })
            });
        named.take(FAILED_MAX).collect()
    }

    pub(super) async fn query_broker(
        &self,
        node: i32,
    ) -> Result<api::DescribeBrokerResponse, QueryError> {
        if node == self.cluster.node_id() {
            return Ok(self.describe_broker());
        }
        let request = api::DescribeBrokerRequest {};
        self.cluster.query(node, request, QUERY_TIMEOUT).await
    }

    pub(super) async fn describe_cluster(&self) -> api::DescribeClusterResponse {
        let view = self.cluster.view();
        let quorum = self.cluster.metadata.quorum().await.ok();
        let asked = view.brokers.values().map(|b| self.ask_with_clock(b));
        let said = join_all(asked).await;
        let brokers = view.brokers.values().zip(said);
        let brokers = brokers.map(|(b, said)| self.broker(&view, b, said, quorum.as_ref()));
        api::DescribeClusterResponse {
            cluster_id: self.cluster.cluster_id().to_owned(),
            controller: self.cluster.metadata.controller_id(),
            metadata_term: quorum.as_ref().map_or(0, |q| q.term),
            metadata_committed: quorum.as_ref().map_or(view.applied, |q| q.committed),
            brokers: brokers.collect(),
            topics: view.topics.len() as u32,
            partitions: view.partitions() as u32,
            moving: view.reassignments().count() as u32,
            feature_level: view.features.number(),
            feature_level_max: self.cluster.controller.feature_level_max(),
            metadata_generation: self.cluster.metadata.lineage().generation,
        }
    }

    fn broker(
        &self,
        view: &ClusterState,
        broker: &BrokerInfo,
        said: Option<(api::DescribeBrokerResponse, Option<i64>)>,
        quorum: Option<&QuorumState>,
    ) -> api::Broker {
        let (said, clock_ahead_ms) = said.unzip();
        let listeners = broker
            .listeners
            .iter()
            .map(|(name, (host, port))| api::Listener {
                name: name.clone(),
                host: host.clone(),
                port: u32::from(*port),
            });
        let member = quorum.and_then(|q| q.members.iter().find(|m| m.disk == broker.replica));
        let targets = view.topics.values().flat_map(|t| &t.partitions);
        let applied = said.as_ref().map(|s| s.metadata_applied);
        let behind = quorum.zip(applied);
        api::Broker {
            node_id: broker.id,
            rack: broker.rack.clone().unwrap_or_default(),
            rpc_address: broker.rpc.clone(),
            listeners: listeners.collect(),
            duty: duty(view, broker.id),
            alive: self.cluster.liveness.is_alive(broker.id),
            version: said.as_ref().map_or(String::new(), |s| s.version.clone()),
            metadata_role: quorum.map_or("", |q| role(q, member, broker.id)).to_owned(),
            metadata_lag: behind.map(|(q, applied)| q.committed.saturating_sub(applied)),
            replicas: targets.filter(|r| r.contains(&broker.id)).count() as u32,
            leaders: self.led_by(view, broker.id) as u32,
            disk: broker.replica,
            feature_version: broker.features.number(),
            vitals: said.and_then(|s| s.vitals),
            clock_ahead_ms: clock_ahead_ms.flatten(),
        }
    }

    fn led_by(&self, view: &ClusterState, node: i32) -> usize {
        // An offline partition keeps the claim of its last leader.
        if !self.cluster.liveness.is_alive(node) {
            return 0;
        }
        let partitions = view.topics.values().flat_map(|t| {
            let indexes = 0..t.partitions.len() as i32;
            indexes.map(|index| self.cluster.leaders.get(&t.id, index))
        });
        partitions.flatten().filter(|c| c.node == node).count()
    }
}
