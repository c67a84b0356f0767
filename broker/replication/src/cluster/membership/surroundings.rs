//! What a broker brings along when it comes to its cluster.

use super::identity::Identity;
use crate::cluster::leaders::table::Leaders;
use crate::cluster::replicas::vetting::Vetting;
use crate::config::live::Live;
use crate::partition::Registry;
use crate::peers::Peers;
use crate::raft::Links;
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// What this broker says of itself.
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

/// What `Cluster` is made of on this broker.
pub struct Surroundings {
    pub disk: Disk,
    pub data_dir: PathBuf,
    pub registry: Arc<Registry>,
    pub reconciled: watch::Receiver<u64>,
    pub identity: Arc<Identity>,
    pub leaders: Arc<Leaders>,
    pub vetting: Arc<Vetting>,
    pub peers: Peers,
    pub links: Links,
    pub settings: Live,
}
