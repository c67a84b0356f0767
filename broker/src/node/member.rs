//! What the components of a broker share once it belongs to its cluster.

use crate::cluster::{Cluster, Leaders, PeerRequests, Syncs};
use crate::config::live::Live;
use crate::config::start::Config;
use crate::partition::Registry;
use crate::peers::{Hearing, Peers, TunnelAcceptor};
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
    pub syncs: Arc<Syncs>,
    pub leaders: Arc<Leaders>,
    pub peers: Peers,
    pub tunnels: TunnelAcceptor,
    pub requests: Arc<PeerRequests>,
    pub hearing: Hearing,
    pub links: Links,
    pub settings: Live,
    pub authorizer: Arc<Authorizer>,
}
