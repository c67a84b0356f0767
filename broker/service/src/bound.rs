//! The addresses that a broker has bound, and those that it advertises.

use logd_base::config::address::join_host_port;
use logd_base::config::start::{ListenerConfig, ListenerSecurity, TlsMode};
use logd_base::tls::{Certificates, Material};
use std::net::{IpAddr, SocketAddr};

/// A listener as it was bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundListener {
    pub name: String,
    pub address: SocketAddr,
    /// Host and port that clients are told.
    pub advertised: (String, u16),
    /// What it asked of clients when the broker started.
    pub terms: ListenerSecurity,
}

impl BoundListener {
    pub fn new(
        config: &ListenerConfig,
        address: SocketAddr,
        certificates: Option<&Certificates>,
    ) -> Self {
        let advertised = match config.advertise.clone() {
            Some((host, 0)) => (host, address.port()),
            Some(configured) => configured,
            None => {
                let certificates = certificates.filter(|_| config.terms.tls != TlsMode::Off);
                let host = certificates.and_then(|c| certified_host(&c.now(), address.ip()));
                (
                    host.unwrap_or_else(|| address.ip().to_string()),
                    address.port(),
                )
            }
        };
        Self {
            name: config.name.clone(),
            address,
            advertised,
            terms: config.terms.clone(),
        }
    }

    /// The URL that the clients of an HTTP listener are given, by the TLS mode at the start.
    fn url(&self) -> String {
        let scheme = match self.terms.tls {
            TlsMode::Off => "http",
            TlsMode::Optional | TlsMode::On => "https",
        };
        let (host, port) = &self.advertised;
        format!("{scheme}://{}", join_host_port(host, *port))
    }
}

/// Where everything listens, also when port 0 was asked for.
#[derive(Debug, Clone)]
pub struct Bound {
    pub kafka: Vec<BoundListener>,
    /// `None` unless `zookeeper.listen` is set.
    pub zookeeper: Option<BoundListener>,
    /// `None` unless `s3.listen` is set.
    pub s3: Option<BoundListener>,
    /// `None` unless `schema_registry.listen` is set.
    pub schema_registry: Option<BoundListener>,
    pub admin: SocketAddr,
    pub rpc: SocketAddr,
    /// The certificate's name for this broker, where brokers speak TLS.
    pub rpc_host: Option<String>,
}

impl Bound {
    /// In the order of `Config::listeners`.
    pub fn listeners_mut(&mut self) -> impl Iterator<Item = &mut BoundListener> {
        self.kafka
            .iter_mut()
            .chain(&mut self.zookeeper)
            .chain(&mut self.s3)
            .chain(&mut self.schema_registry)
    }

    pub fn s3_endpoint(&self) -> Option<String> {
        self.s3.as_ref().map(BoundListener::url)
    }

    pub fn schema_registry_url(&self) -> Option<String> {
        self.schema_registry.as_ref().map(BoundListener::url)
    }
}

/// The host that clients are told if nothing else is set: it must be one that the certificate names.
pub fn certified_host(certificate: &Material, bound: IpAddr) -> Option<String> {
    let names = &certificate.names;
    let is_bound = |name: &String| name.parse() == Ok(bound);
    let is_usable = |name: &&String| !name.starts_with("*.");
    let name = names.iter().find(|name| is_bound(name));
    name.or_else(|| names.iter().find(is_usable)).cloned()
}
