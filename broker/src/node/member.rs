//! What the rooms of a broker share once it belongs to its cluster.

use crate::authorizer::Authorizer;
use crate::cluster::{Cluster, Leaders, PeerRequests, Syncs};
use crate::config::live::Live;
use crate::config::start::Config;
use crate::partition::Registry;
use crate::peers::{Hearing, Peers};
use crate::raft::Links;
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
    pub requests: Arc<PeerRequests>,
    pub hearing: Hearing,
    pub links: Links,
    pub settings: Live,
    pub authorizer: Arc<Authorizer>,
}
