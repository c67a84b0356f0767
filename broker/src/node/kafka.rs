//! Binds the Kafka listeners, and assembles what their requests act on.

use super::certificate_check::advertised_name_warning;
use super::certificates::PortCertificates;
use super::coordinators::Coordinators;
use super::dynamic_config::fetch_session_limits;
use super::member::Member;
use crate::config::address::join_host_port;
use crate::config::live::FIXED;
use crate::config::start::Config;
use crate::config::topic::{ConfigEntry, Kind, Layer, Source};
use crate::consumer_groups::HighWatermarkSource;
use crate::lag::HighWatermarkCollector;
use logd_kafka::api::{
    AbandonedRequests, BatchWorkers, FetchSessions, HighWatermarkLookup, LocalBrokerInfo,
    RequestScheduler, Services,
};
use logd_kafka::server::KafkaListener;
use logd_network::{Listener, QuotaMeters};
use logd_service::{Bound, BoundListener, ServiceError};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::warn;

pub(super) fn bind(
    config: &Config,
    certificates: &PortCertificates,
    bound: &mut Bound,
) -> Result<Vec<KafkaListener>, ServiceError> {
    let mut listeners = Vec::new();
    for config in &config.kafka.listeners {
        let socket = Listener::bind(&config.name, config.addr)?;
        let certificates = certificates.of(config);
        if let Some(warning) = certificates.and_then(|c| advertised_name_warning(config, &c.now()))
        {
            warn!("{warning}");
        }
        bound
            .kafka
            .push(BoundListener::new(config, socket.address(), certificates));
        listeners.push(KafkaListener {
            socket,
            accept: config.accept.clone(),
            certificates: certificates.cloned(),
        });
    }
    Ok(listeners)
}

pub(super) fn services(
    member: &Member,
    coordinators: &Coordinators,
    bound: &Bound,
    stopping: watch::Receiver<bool>,
) -> Arc<Services> {
    let fetch_sessions =
        FetchSessions::new(fetch_session_limits(&member.settings.snapshot().config));
    let processors = std::thread::available_parallelism().map_or(1, |n| n.get());
    let (cluster, registry) = (member.cluster.clone(), member.registry.clone());
    Arc::new(Services {
        cluster: member.cluster.clone(),
        partitions: member.registry.clone(),
        disk: member.disk.clone(),
        groups: coordinators.groups.clone(),
        transactions: coordinators.transactions.clone(),
        share: coordinators.share.clone(),
        high_watermarks: HighWatermarkLookup(Box::new(move |partitions| {
            let mut collector = HighWatermarkCollector::new(cluster.clone(), registry.clone());
            Box::pin(async move { collector.fetch(partitions).await })
        })),
        coordinators: coordinators.runtime.clone(),
        fetch_sessions,
        batch_workers: BatchWorkers::new(processors),
        scheduler: RequestScheduler::new(Handle::current().metrics().num_workers()),
        authorizer: member.authorizer.clone(),
        throttles: QuotaMeters::default(),
        settings: member.settings.clone(),
        identity: identity(&member.config, member.cluster.node_id(), bound),
        abandoned_requests: AbandonedRequests::new(stopping.clone()),
        pending_topics: Default::default(),
        now_ms: super::now_ms,
        stopping,
    })
}

/// What this broker says of itself that it was not told: who it is, and where it is bound.
fn identity(config: &Config, node_id: i32, bound: &Bound) -> LocalBrokerInfo {
    let listed = |address: fn(&BoundListener) -> String| {
        let all = bound.kafka.iter();
        let each = all.map(|l| format!("{}://{}", l.name, address(l)));
        each.collect::<Vec<_>>().join(",")
    };
    let advertised = |l: &BoundListener| join_host_port(&l.advertised.0, l.advertised.1);
    let given = |name: &str, kind, value: String, meaning: &str| ConfigEntry {
        name: name.to_owned(),
        kind,
        read_only: true,
        documentation: format!("{meaning} {FIXED}"),
        layers: vec![Layer {
            name: name.to_owned(),
            value,
            source: Source::Broker,
        }],
    };
    let number = "The broker's number, which the cluster gave it.";
    let described = [
        given("broker.id", Kind::Int, node_id.to_string(), number),
        given("node.id", Kind::Int, node_id.to_string(), number),
        given(
            "listeners",
            Kind::List,
            listed(|l| l.address.to_string()),
            "Where clients connect.",
        ),
        given(
            "advertised.listeners",
            Kind::List,
            listed(advertised),
            "What clients are told to connect to.",
        ),
        given(
            "logd.debug.build",
            Kind::Boolean,
            cfg!(debug_assertions).to_string(),
            "Whether this broker is a debug build, which is not for production or for measuring speed.",
        ),
        given(
            "logd.operators.address",
            Kind::String,
            super::wiring::advertised_rpc(config, bound),
            "The address of this broker's admin API, which logctl uses: its inter-broker listener.",
        ),
        given(
            "logd.zookeeper.address",
            Kind::String,
            bound
                .zookeeper
                .as_ref()
                .map_or_else(String::new, |l| l.address.to_string()),
            "The bound address of the listener for ZooKeeper clients; empty if it is disabled.",
        ),
        given(
            "logd.s3.endpoint",
            Kind::String,
            bound.s3_endpoint().unwrap_or_default(),
            "The URL of this broker's S3 endpoint; empty if it is disabled.",
        ),
        given(
            "logd.schema.registry.url",
            Kind::String,
            bound.schema_registry_url().unwrap_or_default(),
            "The URL of this broker's schema registry; empty if it is disabled.",
        ),
    ];
    LocalBrokerInfo {
        config_entries: described.into(),
        log_dir: config.node.data_dir.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{ListenerSecurity, RawConfig};

    #[test]
    fn a_broker_says_who_and_where_it_is() {
        let address = "127.0.0.1:9092".parse().unwrap();
        let bound = Bound {
            kafka: vec![BoundListener {
                name: "outside".into(),
                address,
                advertised: ("broker-1".into(), 19092),
                terms: ListenerSecurity::OPEN,
            }],
            zookeeper: None,
            s3: None,
            schema_registry: None,
            admin: address,
            rpc: address,
            rpc_host: None,
        };
        let config = Config::try_from(RawConfig::default()).unwrap();
        let all = identity(&config, 3, &bound).config_entries;
        let of = |name: &str| all.iter().find(|d| d.name == name).unwrap().value();
        assert_eq!(of("broker.id"), "3");
        assert_eq!(of("advertised.listeners"), "outside://broker-1:19092");
        assert_eq!(of("logd.operators.address"), "127.0.0.1:9092");
    }
}
