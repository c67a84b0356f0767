//! What the components of a broker share once it belongs to its cluster.

use crate::cluster::{Cluster, DataDir, PeerRequestRouter, SyncLatencies};
use crate::config::live::DynamicConfig;
use crate::config::start::Config;
use crate::partition::{Clock, PartitionRegistry};
use crate::peers::{Peers, TunnelAcceptor};
use crate::raft::GroupLinks;
use logd_network::authorizer::Authorizer;
use logd_storage::Disk;
use std::sync::Arc;

/// A broker that belongs to its cluster and has its metadata.
pub struct Member {
    pub config: Config,
    pub cluster: Arc<Cluster>,
    pub registry: Arc<PartitionRegistry>,
    pub disk: Disk,
    pub data_dir: DataDir,
    /// The wall clock.
    pub clock: Clock,
    /// Counts the reconciler's rounds.
    pub(super) rounds: logd_base::watch::Sender<u64>,
    pub syncs: Arc<SyncLatencies>,
    pub peers: Peers,
    pub tunnels: TunnelAcceptor,
    pub requests: Arc<PeerRequestRouter>,
    pub links: GroupLinks,
    pub settings: DynamicConfig,
    pub authorizer: Arc<Authorizer>,
}
