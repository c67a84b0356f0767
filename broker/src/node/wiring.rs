//! Connects the parts of a broker: what one asks of another is passed to it as a closure.

use super::Bound;
use super::member::Member;
use crate::cluster::{BrokerSpec, SpecFactory, Topic};
use crate::config::address::join_host_port;
use crate::config::start::Config;
use crate::partition::PartitionSpec;
use crate::raft::ElectionTimers;
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn broker_spec(config: &Config, disk: &Disk, bound: &Bound) -> BrokerSpec {
    BrokerSpec {
        start: disk.identity().start,
        rack: config.node.rack.clone(),
        witness: config.node.witness,
        rpc_addr: advertised_rpc(config, bound),
        seeds: config.node.seeds.clone(),
        listeners: bound
            .kafka
            .iter()
            .map(|l| (l.name.clone(), l.advertised.clone()))
            .collect::<BTreeMap<_, _>>(),
    }
}

/// Where others reach this broker: an advertised port 0 means the port that was bound.
pub(super) fn advertised_rpc(config: &Config, bound: &Bound) -> String {
    if let (None, Some(host)) = (&config.rpc.advertise, &bound.rpc_host) {
        return join_host_port(host, bound.rpc.port());
    }
    match &config.rpc.advertise {
        Some((host, 0)) => join_host_port(host, bound.rpc.port()),
        Some((host, port)) => join_host_port(host, *port),
        None => bound.rpc.to_string(),
    }
}

/// How a replica of a topic's partition is opened here.
pub(super) fn partition_spec(member: &Member) -> SpecFactory {
    let (links, clock) = (member.links.clone(), member.clock.clone());
    let detector = Arc::new(member.peers.detector().clone());
    let mut object_links = links.clone();
    object_links.router = object_links.router.yielding_space();
    let settings = member.settings.clone();
    let now = settings.clone();
    let producer_expiration_ms: crate::partition::ProducerExpiration =
        Arc::new(move || now.snapshot().config.kafka.producer_id_expiration_ms);
    let cluster = member.cluster.clone();
    let view = Arc::new(cluster.watch());
    let brokers = cluster.clone();
    let node_of = Arc::new(move |disk| brokers.view().node_of(disk));
    Arc::new(move |topic: &Topic, index: i32| PartitionSpec {
        topic_id: topic.id,
        topic: topic.name.clone(),
        index,
        replica: cluster.disk(),
        node_of: node_of.clone(),
        initial_voters: topic.initial_voters(&cluster.view(), index),
        floor: 0,
        generation: topic.generation(index),
        recovery_term: topic.recoveries.get(&index).map_or(0, |r| r.term),
        epochs_after: topic.epochs_after,
        // Objects and schemas are users' data, and get no share of the disk reserve.
        internal: topic.internal
            && topic.name != crate::partition::OBJECT_DATA_TOPIC
            && !topic.is_schema_registry(),
        bootstraps: topic.bootstrap_disk(&cluster.view(), index) == Some(cluster.disk()),
        leases: detector.clone(),
        timers: ElectionTimers::None,
        links: match topic.internal && topic.name == crate::partition::OBJECT_DATA_TOPIC {
            true => object_links.clone(),
            false => links.clone(),
        },
        on_role: {
            let (queue, id) = (cluster.leadership.queue.clone(), topic.id);
            Arc::new(move |_| queue.push(id, index))
        },
        config: Arc::new(topic.config.over(&settings.snapshot().topics)),
        producer_expiration_ms: producer_expiration_ms.clone(),
        tracked_producer_ids: {
            let (view, name) = (view.clone(), topic.name.clone());
            Arc::new(move || crate::cluster::tracked_producer_ids(&view.borrow(), &name))
        },
        clock: clock.clone(),
    })
}
