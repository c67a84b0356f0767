//! The files of a local cluster, and the ports of its brokers. Pure.
//!
//! Every file in a cluster's directory is named here, so that a cleanup knows what belongs to the
//! cluster.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// More brokers add nothing on one machine, and up to this number no two ports collide.
pub const NODES_MAX: u16 = 9;

/// The super user of a secured cluster.
pub const ADMIN: &str = "admin";

/// The default Kafka port of the first broker.
pub const KAFKA_PORT: u16 = 9092;

/// The first broker's ZooKeeper port in a cluster with the default ports.
const ZOOKEEPER_PORT: u16 = 2181;

/// The first broker's S3 port in a cluster with the default ports.
const S3_PORT: u16 = 9000;

/// The first broker's schema registry port in a cluster with the default ports.
const SCHEMA_REGISTRY_PORT: u16 = 8081;

/// The offset from the first broker's Kafka port to its admin port, and the step between the
/// brokers' admin ports.
const ADMIN_PORT_OFFSET: u16 = 9644 - KAFKA_PORT;
const ADMIN_PORT_STEP: u16 = 10;

/// The highest value of `--base-port` for which the last broker's ports still fit in 16 bits.
pub const BASE_PORT_MAX: u16 = u16::MAX - ADMIN_PORT_OFFSET - ADMIN_PORT_STEP * NODES_MAX;

/// What a broker listens on, all on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ports {
    pub kafka: u16,
    pub admin: u16,
    pub rpc: u16,
    /// Set only by `dev up --zookeeper`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<u16>,
    /// Set only by `dev up --s3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<u16>,
    /// Set only by `dev up --schema-registry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<u16>,
}

impl Ports {
    /// The ports of broker `node`, counted from 1. If `base` is 9092, the first broker has 9092,
    /// 9644 and 9645, and the second 9093, 9654 and 9655.
    pub fn for_node(base: u16, node: u16) -> Ports {
        let admin = base + ADMIN_PORT_OFFSET + ADMIN_PORT_STEP * (node - 1);
        Ports {
            kafka: base + (node - 1),
            admin,
            rpc: admin + 1,
            zookeeper: None,
            s3: None,
            schema_registry: None,
        }
    }

    /// Like [`Ports::for_node`], plus a ZooKeeper port: from 2181 on if `base` is 9092, otherwise
    /// the one after the RPC port.
    pub fn with_zookeeper(base: u16, node: u16) -> Ports {
        let ports = Ports::for_node(base, node);
        let zookeeper = match base {
            KAFKA_PORT => ZOOKEEPER_PORT + (node - 1),
            _ => ports.rpc + 1,
        };
        Ports {
            zookeeper: Some(zookeeper),
            ..ports
        }
    }

    /// A broker's S3 port: from 9000 on if `base` is 9092, otherwise the second after the RPC port.
    pub fn s3_port(base: u16, node: u16) -> u16 {
        match base {
            KAFKA_PORT => S3_PORT + (node - 1),
            _ => Ports::for_node(base, node).rpc + 2,
        }
    }

    /// A broker's schema registry port: from 8081 on if `base` is 9092, otherwise the third after the RPC port.
    pub fn schema_registry_port(base: u16, node: u16) -> u16 {
        match base {
            KAFKA_PORT => SCHEMA_REGISTRY_PORT + (node - 1),
            _ => Ports::for_node(base, node).rpc + 3,
        }
    }

    /// Returns each port with the name of its service.
    pub fn named(self) -> impl Iterator<Item = (&'static str, u16)> {
        let always = [
            ("kafka", self.kafka),
            ("admin", self.admin),
            ("rpc", self.rpc),
        ];
        let zookeeper = self.zookeeper.map(|port| ("zookeeper", port));
        let s3 = self.s3.map(|port| ("s3", port));
        let registry = self.schema_registry.map(|port| ("schema registry", port));
        always
            .into_iter()
            .chain(zookeeper)
            .chain(s3)
            .chain(registry)
    }
}

/// The address on which all brokers listen.
pub const LOOPBACK: &str = "127.0.0.1";

/// Formats a loopback address as `host:port`.
pub fn loopback_address(port: u16) -> String {
    format!("{LOOPBACK}:{port}")
}

/// The directory of a local cluster, as the user specified it.
#[derive(Clone, Debug)]
pub struct ClusterDir(PathBuf);

/// The default cluster directory.
pub const DEFAULT_DIR: &str = "./.logd";

impl ClusterDir {
    pub fn new(path: PathBuf) -> ClusterDir {
        ClusterDir(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn state(&self) -> PathBuf {
        self.0.join("cluster.json")
    }

    pub fn settings(&self) -> PathBuf {
        self.0.join("settings.json")
    }

    /// The CA directory of a secured cluster, with all its certificates.
    pub fn pki(&self) -> PathBuf {
        self.0.join("pki")
    }

    /// The administrator's certificate, key and authority.
    pub fn admin(&self) -> PathBuf {
        self.pki().join(ADMIN)
    }

    /// The configuration with which Java clients connect to a secured cluster.
    pub fn client_properties(&self) -> PathBuf {
        self.0.join("client.properties")
    }

    /// The secret from which the brokers derive the secrets of access keys.
    pub fn s3_key_file(&self) -> PathBuf {
        self.0.join("s3.key")
    }

    /// The endpoint and access key for S3 clients, as a shell script.
    pub fn s3_environment(&self) -> PathBuf {
        self.0.join("s3.env")
    }

    /// The directory of one broker.
    pub fn node(&self, node: u16) -> PathBuf {
        self.0.join(format!("node-{node}"))
    }

    pub fn data(&self, node: u16) -> PathBuf {
        self.node(node).join("data")
    }

    /// The file that receives the broker's stdout and stderr.
    pub fn log(&self, node: u16) -> PathBuf {
        self.node(node).join("log")
    }

    /// Formats a `logctl dev` command for this cluster, for use in a hint.
    pub fn command(&self, words: &str) -> String {
        match self.0 == Path::new(DEFAULT_DIR) {
            true => format!("logctl dev {words}"),
            false => format!("logctl dev {words} --dir {}", self.0.display()),
        }
    }
}

impl fmt::Display for ClusterDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn three_brokers_have_the_ports_that_the_documents_name() {
        let ports = [1, 2, 3].map(|node| Ports::for_node(KAFKA_PORT, node));
        assert_eq!(ports.map(|p| p.kafka), [9092, 9093, 9094]);
        assert_eq!(ports.map(|p| p.admin), [9644, 9654, 9664]);
        assert_eq!(ports.map(|p| p.rpc), [9645, 9655, 9665]);
        let zookeeper = [1, 2, 3].map(|node| Ports::with_zookeeper(KAFKA_PORT, node).zookeeper);
        assert_eq!(zookeeper, [2181, 2182, 2183].map(Some));
    }

    #[test]
    fn ports_never_collide_or_overflow() {
        for base in [1, KAFKA_PORT, BASE_PORT_MAX] {
            let all = (1..=NODES_MAX).flat_map(|node| Ports::with_zookeeper(base, node).named());
            let s3 = (1..=NODES_MAX).map(|node| Ports::s3_port(base, node));
            let registry = (1..=NODES_MAX).map(|node| Ports::schema_registry_port(base, node));
            let all: BTreeSet<u16> = all
                .map(|(_, port)| port)
                .chain(s3)
                .chain(registry)
                .collect();
            assert_eq!(all.len(), usize::from(NODES_MAX) * 6, "from {base}");
        }
    }

    #[test]
    fn a_hint_names_the_folder_unless_it_is_the_usual_one() {
        assert_eq!(
            ClusterDir::new(DEFAULT_DIR.into()).command("down"),
            "logctl dev down"
        );
        let other = ClusterDir::new("/tmp/x".into());
        assert_eq!(other.command("down"), "logctl dev down --dir /tmp/x");
    }
}
