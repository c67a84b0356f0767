//! What this broker knows of its ports and of who uses them, for operators.

use super::certificates::PortCertificates;
use super::{Bound, wiring};
use crate::config::address::join_host_port;
use crate::config::start::{Acls, TlsMode};
use crate::operator::SecurityReporter;
use logd_kafka::api::Services;
use logd_network::SharedLimits;
use logd_proto::rpc::admin as api;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many clients, and how many denials, an answer has at most.
const SHOWN_MAX: usize = 1_000;

/// Looked up anew whenever somebody asks.
pub(super) fn security_reporter(
    services: &Arc<Services>,
    limits: &SharedLimits,
    bound: &Bound,
    certificates: &PortCertificates,
) -> SecurityReporter {
    let (certificates, peers) = (
        certificates.clone(),
        services.settings.snapshot().config.rpc.peers.clone(),
    );
    let (services, limits, bound) = (Arc::downgrade(services), limits.clone(), bound.clone());
    SecurityReporter(Arc::new(move |added| match services.upgrade() {
        Some(services) => api::BrokerSecurity {
            node_id: services.cluster.node_id(),
            ports: ports(&services, &bound),
            acls: match services.settings.snapshot().config.auth.acls {
                Acls::Off => "off",
                Acls::Log => "log",
                Acls::On => "on",
            }
            .into(),
            visitors: clients(&limits),
            denials: denials(&services),
            identity: String::new(),
            enforcement: Some(enforcement(&services, added)),
            certificates: Some(api::BrokerCertificates {
                sets: certificates.all().map(|set| set.report(&peers)).collect(),
            }),
        },
        // The broker stops.
        None => api::BrokerSecurity::default(),
    }))
}

/// With `added` settings, only what they would change.
fn enforcement(services: &Services, added: &BTreeMap<String, String>) -> api::SecurityEnforcement {
    let (node, now) = (services.cluster.node_id(), services.settings.snapshot());
    let (closed, weakening_settings) = match added.is_empty() {
        true => (now.config.closed_ports(), Vec::new()),
        false => {
            let review = services
                .settings
                .review(node, &services.cluster.view().settings, added);
            (review.closing, review.weakening)
        }
    };
    let ineffective = now.config.ineffective_settings.iter();
    api::SecurityEnforcement {
        closed_ports: closed.into_iter().map(|port| port.report(node)).collect(),
        ineffective_settings: ineffective.map(|setting| setting.message.clone()).collect(),
        weakening_settings,
    }
}

fn tls(mode: TlsMode) -> String {
    let word = match mode {
        TlsMode::Off => "off",
        TlsMode::Optional => "optional",
        TlsMode::On => "on",
    };
    word.into()
}

fn ports(services: &Services, bound: &Bound) -> Vec<api::Port> {
    let now = services.settings.snapshot();
    let config = &now.config;
    let kafka = bound.kafka.iter().zip(&config.kafka.listeners);
    let zookeeper = bound.zookeeper.iter().zip(&config.zookeeper.listener);
    let s3 = bound.s3.iter().zip(&config.s3.listener);
    let registry = bound
        .schema_registry
        .iter()
        .zip(&config.schema_registry.listener);
    let listeners = kafka
        .map(|pair| ("kafka", pair))
        .chain(zookeeper.map(|pair| ("zookeeper", pair)))
        .chain(s3.map(|pair| ("s3", pair)))
        .chain(registry.map(|pair| ("schema_registry", pair)));
    let mut ports: Vec<_> = listeners
        .map(|(kind, (bound, listener))| api::Port {
            kind: kind.into(),
            name: bound.name.clone(),
            address: join_host_port(&bound.advertised.0, bound.advertised.1),
            tls: tls(listener.terms.tls),
            closed: listener.terms.required,
        })
        .collect();
    let rpc = wiring::advertised_rpc(config, bound);
    // It is reached where the others are, if anywhere but here.
    let admin = match rpc.rsplit_once(':') {
        Some((host, _)) if !bound.admin.ip().is_loopback() => {
            format!("{host}:{}", bound.admin.port())
        }
        _ => bound.admin.to_string(),
    };
    ports.push(api::Port {
        kind: "rpc".into(),
        address: rpc,
        tls: tls(config.rpc.tls),
        closed: config.rpc.tls == TlsMode::On,
        ..api::Port::default()
    });
    ports.push(api::Port {
        kind: "admin".into(),
        address: admin,
        tls: tls(match config.admin.tls {
            true => TlsMode::On,
            false => TlsMode::Off,
        }),
        closed: bound.admin.ip().is_loopback()
            || config.admin.token_file.is_some()
            || config.admin.probes_only,
        ..api::Port::default()
    });
    ports
}

fn clients(limits: &SharedLimits) -> Vec<api::Visitor> {
    let mut all = limits.clients().all();
    all.sort_by_key(|(_, _, ago)| *ago);
    let shown = all.into_iter().take(SHOWN_MAX);
    let shown = shown.map(|(client, connections, ago)| api::Visitor {
        principal: client.principal.to_string(),
        client_id: client.client_id.to_string(),
        address: client.address.to_string(),
        listener: client.listener.to_string(),
        encrypted: client.encrypted,
        connections,
        seconds_ago: ago.as_secs(),
    });
    shown.collect()
}

fn denials(services: &Services) -> Vec<api::Denial> {
    let mut all = services.authorizer.denials();
    all.sort_by_key(|denial| Reverse(denial.times));
    let shown = all.into_iter().take(SHOWN_MAX);
    let shown = shown.map(|denial| api::Denial {
        principal: denial.access.principal.to_string(),
        operation: denial.access.operation.code().into(),
        resource_kind: denial.access.kind.code().into(),
        resource: denial.access.name,
        times: denial.times,
        address: denial.address.to_string(),
        seconds_ago: denial.ago.as_secs(),
    });
    shown.collect()
}
