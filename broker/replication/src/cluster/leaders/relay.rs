//! Learns from a third broker what an unreachable broker leads.
//!
//! Leaders announce themselves only over their own connections. If just the link between two brokers fails, each would
//! keep naming earlier leaders to its clients, which reach both.

use crate::cluster::handle::Cluster;
use crate::cluster::metadata::level::FeatureLevel;
use crate::peers::{Standing, Standings};
use crate::raft::DiskId;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);

fn dead(standings: &Standings) -> Vec<DiskId> {
    let is_dead = |standing: &Standing| matches!(standing, Standing::Dead { .. });
    let dead = standings.iter().filter(|(_, standing)| is_dead(standing));
    dead.map(|(disk, _)| *disk).collect()
}

/// Runs until the broker stops. Sends nothing while all peers are reachable, or dead for everyone.
pub async fn fetch_relayed_claims(cluster: Arc<Cluster>) {
    let mut standings = cluster.peers.standings();
    loop {
        let unreachable = match standings.wait_for(|all| !dead(all).is_empty()).await {
            Ok(all) => dead(&all),
            Err(_) => return,
        };
        for disk in unreachable {
            fetch(&cluster, disk).await;
        }
        tokio::time::sleep(cluster.registry.pause(POLL_INTERVAL)).await;
    }
}

async fn fetch(cluster: &Cluster, leader: DiskId) -> Option<()> {
    let view = cluster.view();
    view.require_level(FeatureLevel::TWO_REPLICAS).ok()?;
    let (node_id, relay) = (
        view.node_of(leader)?,
        cluster.hearing().peer_that_hears(leader)?,
    );
    let request = Body::ClaimsRequest(rpc::ClaimsRequest { node_id });
    if let Body::Leaders(claims) = cluster.peers.ask(relay, request, TIMEOUT).await.ok()? {
        cluster.leaders().note_relayed(claims);
    }
    Some(())
}
