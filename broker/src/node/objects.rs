//! Starts the object store. It runs without `s3.listen` too, because any broker may hold its replicas.

use super::coordinators::Coordinators;
use super::disk::room_on;
use super::member::Member;
use super::now_ms;
use crate::coordinators::RegistrationError;
use crate::objects::{ClusterObjectStore, StoreParts};
use crate::peers::TunnelAcceptor;
use std::sync::Arc;
use tokio::task::JoinSet;

pub(super) fn start(
    member: &Member,
    coordinators: &Coordinators,
    tunnels: &TunnelAcceptor,
    tasks: &mut JoinSet<()>,
) -> Result<Arc<ClusterObjectStore>, RegistrationError> {
    let (disk, reserve) = (member.disk.clone(), member.config.storage.reserve_bytes);
    let parts = StoreParts {
        runtime: &coordinators.runtime,
        cluster: member.cluster.clone(),
        seeds: member.config.node.seeds.len(),
        registry: member.registry.clone(),
        peers: member.peers.clone(),
        tunnels,
        settings: member.settings.clone(),
        wall_clock: Arc::new(now_ms),
        has_space: room_on(&member.disk),
        has_headroom: Arc::new(move || disk.space().free_bytes >= reserve.saturating_mul(2)),
    };
    ClusterObjectStore::start(parts, tasks).map(Arc::new)
}
