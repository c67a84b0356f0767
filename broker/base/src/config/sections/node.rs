//! `[node]`: the broker's data directory and its place in the cluster.

use crate::config::convert::{host_port, millis, optional, path};
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{YEAR_MS, settings};
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [node] RawNode => NodeConfig {};

    /// The data directory.
    data_dir: String = "./logd-data", alias "log.dirs", kind Kind::List
        => (data_dir: PathBuf = path);

    /// The broker's rack (failure domain); empty for none.
    rack: String = "", alias "broker.rack" => (rack: Option<String> = optional);

    /// broker, or witness: a node that votes on the cluster metadata and holds no partitions.
    role: String = "broker" => (witness: bool = is_witness);

    /// Inter-broker addresses of the cluster's initial brokers; may include this broker's.
    seeds: Vec<String> = vec![] => (seeds: Vec<String> = seeds);

    /// Allow listening beyond loopback without TLS and authentication: anyone who connects can
    /// read, write and delete everything. Once a listener requires a login, each other port must
    /// also be opened by a setting of its own.
    insecure: bool = false, security;

    /// Time allowed for a graceful shutdown to complete in-flight requests.
    shutdown_timeout_ms: u64 = 30_000, range 0..=YEAR_MS => (shutdown_timeout: Duration = millis);

    /// File with the inter-broker hosts of the last completed deployment, which the Helm chart
    /// keeps. If this is set, a decommissioned broker stays idle instead of exiting. If it starts
    /// while the file lists only other hosts, it empties its data directory and joins as a new broker.
    deployed_hosts_file: String = "" => (deployed_hosts_file: Option<PathBuf> = optional);

    /// Upper limit for the cluster's feature level, which keeps a downgrade possible; 0: the level
    /// rises automatically. Set it for all brokers. A broker does not serve below level 18; a value
    /// of 18 or more in its own configuration overrides a lower stored one.
    feature_level_max: u32 = 0, dynamic;
}

fn is_witness(text: &str) -> Result<bool, ConfigError> {
    match text {
        "broker" => Ok(false),
        "witness" => Ok(true),
        other => Err(ConfigError::invalid(
            "node.role",
            other,
            "broker or witness",
        )),
    }
}

fn seeds(addresses: &[String]) -> Result<Vec<String>, ConfigError> {
    for address in addresses {
        host_port("node.seeds", address)?;
    }
    Ok(addresses.to_vec())
}
