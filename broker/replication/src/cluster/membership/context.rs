//! The inputs of a broker's start.

use crate::cluster::identity::BrokerIdentity;
use crate::cluster::leaders::table::LeaderTable;
use crate::cluster::replicas::stale_disk::StaleDiskCheck;
use crate::config::live::DynamicConfig;
use crate::partition::Registry;
use crate::peers::Peers;
use crate::raft::Links;
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// What this broker registers, and where it looks for its cluster.
#[derive(Debug, Clone)]
pub struct BrokerSpec {
    pub start: u64,
    pub rack: Option<String>,
    pub witness: bool,
    /// Where other brokers reach this one.
    pub rpc_addr: String,
    /// Broker-to-broker addresses of the cluster's first members.
    pub seeds: Vec<String>,
    pub listeners: BTreeMap<String, (String, u16)>,
}

/// The parts of a broker that exist before it is a member.
pub struct BrokerContext {
    pub disk: Disk,
    pub data_dir: PathBuf,
    pub registry: Arc<Registry>,
    pub reconciled: watch::Receiver<u64>,
    pub identity: Arc<BrokerIdentity>,
    pub leaders: Arc<LeaderTable>,
    pub stale_disk_check: Arc<StaleDiskCheck>,
    pub peers: Peers,
    pub links: Links,
    pub settings: DynamicConfig,
}
