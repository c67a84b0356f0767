//! The Kafka listeners: bound first, opened last.
//!
//! Not here: what requests mean (`api`), and what connections may cost (`server`).

use super::certificates::PortCertificates;
use super::coordinators::Coordinators;
use super::dials::{self, Dials};
use super::{Bound, BoundListener, StartError};
use crate::api::{Api, FetchSessions, Identity, Repacking, Services, Throttles};
use crate::authorizer::Authorizer;
use crate::cluster::Cluster;
use crate::config::address::join_host_port;
use crate::config::live::{FIXED, Live};
use crate::config::start::{Config, ListenerConfig, TlsMode};
use crate::config::topic::{Described, Kind, Layer, Source};
use crate::partition::Registry;
use crate::server::{BindError, Entrance, InternalListener, Limits, Listener, Server};
use crate::tls::Material;
use logd_storage::Disk;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

pub(super) fn bind(
    wanted: &[ListenerConfig],
    certificates: &PortCertificates,
) -> Result<(Vec<Listener>, Vec<BoundListener>), StartError> {
    let mut listeners = Vec::with_capacity(wanted.len());
    let mut bound = Vec::with_capacity(wanted.len());
    for l in wanted {
        let listener = Listener::bind(&l.name, l.addr)?.accepting(l.accept.clone());
        let address = listener.address();
        // An advertised port 0 means the port that was bound.
        let certified = certificates.of(l).filter(|_| l.terms.tls != TlsMode::Off);
        let host = certified.and_then(|c| host(&c.now(), address.ip()));
        let own = (
            host.unwrap_or_else(|| address.ip().to_string()),
            address.port(),
        );
        let advertised = l.advertise.clone().map_or(own, |(host, port)| {
            (host, if port == 0 { address.port() } else { port })
        });
        bound.push(BoundListener {
            name: l.name.clone(),
            address,
            advertised,
            terms: l.terms.clone(),
        });
        listeners.push(listener);
    }
    Ok((listeners, bound))
}

/// The host that clients are told if nothing else is set: it must be one that the certificate names.
pub(super) fn host(certificate: &Material, bound: IpAddr) -> Option<String> {
    let names = &certificate.names;
    let is_bound = |name: &String| name.parse() == Ok(bound);
    let is_usable = |name: &&String| !name.starts_with("*.");
    let name = names.iter().find(|name| is_bound(name));
    name.or_else(|| names.iter().find(is_usable)).cloned()
}

/// The parts of the broker that requests act on.
pub(super) struct Parts<'a> {
    pub cluster: &'a Arc<Cluster>,
    pub registry: &'a Arc<Registry>,
    pub disk: &'a Disk,
    pub coordinators: &'a Coordinators,
    pub authorizer: &'a Arc<Authorizer>,
    pub settings: Live,
    pub bound: &'a Bound,
}

/// Everything requests act on.
pub(super) fn services(
    config: &Config,
    parts: Parts<'_>,
    stopping: watch::Receiver<bool>,
) -> Arc<Services> {
    let fetch_sessions =
        FetchSessions::new(dials::fetch_session_limits(&parts.settings.now().config));
    let processors = std::thread::available_parallelism().map_or(1, |n| n.get());
    Arc::new(Services {
        cluster: parts.cluster.clone(),
        partitions: parts.registry.clone(),
        disk: parts.disk.clone(),
        groups: parts.coordinators.groups.clone(),
        transactions: parts.coordinators.transactions.clone(),
        coordinators: parts.coordinators.runtime.clone(),
        fetch_sessions,
        repacking: Repacking::new(processors),
        authorizer: parts.authorizer.clone(),
        throttles: Throttles::default(),
        settings: parts.settings,
        identity: identity(config, parts.cluster.node_id(), parts.bound),
        now_ms: super::now_ms,
        stopping,
    })
}

/// What this broker says of itself that it was not told: who it is, and where it is bound.
fn identity(config: &Config, node_id: i32, bound: &Bound) -> Identity {
    let listed = |address: fn(&BoundListener) -> String| {
        let all = bound.kafka.iter();
        let each = all.map(|l| format!("{}://{}", l.name, address(l)));
        each.collect::<Vec<_>>().join(",")
    };
    let advertised = |l: &BoundListener| join_host_port(&l.advertised.0, l.advertised.1);
    let given = |name: &str, kind, value: String, meaning: &str| Described {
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
    ];
    Identity {
        described: described.into(),
        log_dir: config.node.data_dir.display().to_string(),
    }
}

/// Internal connections have the limits of the first listener. `None` if there is none.
pub(super) fn internal(
    dials: &Dials,
    limits: &Limits,
    stopping: watch::Receiver<bool>,
) -> Option<InternalListener> {
    let (bounds, admission) = dials.connections().zip(dials.admissions()).next()?;
    let admission = admission.borrow().clone();
    Some(InternalListener::new(
        limits.clone(),
        bounds,
        &admission,
        stopping,
    ))
}

/// Lets clients in.
pub(super) fn serve(
    listeners: Vec<Listener>,
    dials: &Dials,
    services: Arc<Services>,
    limits: &Limits,
    certificates: &PortCertificates,
) -> Result<Server, BindError> {
    let now = services.settings.now();
    let entrances = dials.admissions().zip(&now.config.kafka.listeners);
    let entrances = entrances.map(|(admission, listener)| Entrance {
        admission,
        certificates: certificates.of(listener).cloned(),
    });
    let listeners = listeners
        .into_iter()
        .zip(dials.connections())
        .zip(entrances);
    let listeners = listeners.map(|((listener, bounds), entrance)| (listener, bounds, entrance));
    Server::serve(listeners.collect(), &Arc::new(Api(services)), limits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{Raw, Terms};

    #[test]
    fn a_broker_says_who_and_where_it_is() {
        let address = "127.0.0.1:9092".parse().unwrap();
        let bound = Bound {
            kafka: vec![BoundListener {
                name: "outside".into(),
                address,
                advertised: ("broker-1".into(), 19092),
                terms: Terms::OPEN,
            }],
            zookeeper: None,
            s3: None,
            admin: address,
            rpc: address,
            rpc_host: None,
        };
        let config = Config::try_from(Raw::default()).unwrap();
        let all = identity(&config, 3, &bound).described;
        let of = |name: &str| all.iter().find(|d| d.name == name).unwrap().value();
        assert_eq!(of("broker.id"), "3");
        assert_eq!(of("advertised.listeners"), "outside://broker-1:19092");
        assert_eq!(of("logd.operators.address"), "127.0.0.1:9092");
    }
}
