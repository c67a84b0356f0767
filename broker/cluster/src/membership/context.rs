//! The inputs of a broker's start.

use super::start_status::StartStatus;
use crate::data_dir::DataDir;
use crate::identity::BrokerIdentity;
use crate::leaders::table::LeaderTable;
use crate::replicas::stale_disk::StaleDiskCheck;
use logd_base::config::live::DynamicConfig;
use logd_base::watch;
use logd_replication::partition::PartitionRegistry;
use logd_replication::peers::Peers;
use logd_replication::raft::GroupLinks;
use logd_storage::Disk;
use std::collections::BTreeMap;
use std::sync::Arc;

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
#[derive(Clone)]
pub struct BrokerContext {
    pub disk: Disk,
    pub data_dir: DataDir,
    pub registry: Arc<PartitionRegistry>,
    pub reconciled: watch::Receiver<u64>,
    pub identity: Arc<BrokerIdentity>,
    pub leaders: Arc<LeaderTable>,
    pub stale_disk_check: Arc<StaleDiskCheck>,
    pub peers: Peers,
    pub links: GroupLinks,
    pub settings: DynamicConfig,
    pub start_status: StartStatus,
}
