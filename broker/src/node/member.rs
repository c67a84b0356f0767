//! What the components of a broker share once it belongs to its cluster.

use crate::cluster::{Cluster, PeerRequestRouter, SyncLatencies};
use crate::config::live::DynamicConfig;
use crate::config::start::Config;
use crate::partition::Registry;
use crate::peers::{Peers, TunnelAcceptor};
use crate::raft::Links;
use logd_network::authorizer::Authorizer;
use logd_storage::Disk;
use std::sync::Arc;

/// A broker that belongs to its cluster and has its metadata.
pub(super) struct Member {
    pub config: Config,
    pub cluster: Arc<Cluster>,
    pub registry: Arc<Registry>,
    pub disk: Disk,
    pub syncs: Arc<SyncLatencies>,
    pub peers: Peers,
    pub tunnels: TunnelAcceptor,
    pub requests: Arc<PeerRequestRouter>,
    pub links: Links,
    pub settings: DynamicConfig,
    pub authorizer: Arc<Authorizer>,
}
