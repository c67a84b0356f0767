//! Learns from a third broker what an unreachable broker leads.
//!
//! Leaders announce themselves only over their own connections. If just the link between two brokers fails, each would
//! keep naming earlier leaders to its clients, which reach both.

use super::manager::LeadershipManager;
use crate::metadata::level::FeatureLevel;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use logd_replication::peers::PeerStates;
use logd_replication::raft::DiskId;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);

fn dead(peer_states: &PeerStates) -> Vec<DiskId> {
    let dead = peer_states
        .iter()
        .filter(|(_, peer_state)| peer_state.is_dead());
    dead.map(|(disk, _)| *disk).collect()
}

impl LeadershipManager {
    /// Runs until the broker stops. Sends nothing while all peers are reachable, or dead for everyone.
    pub(crate) async fn fetch_relayed_claims(self: Arc<Self>) {
        let mut peer_states = self.detector.subscribe();
        loop {
            let unreachable = match peer_states.wait_for(|all| !dead(all).is_empty()).await {
                Ok(all) => dead(&all),
                Err(_) => return,
            };
            for disk in unreachable {
                self.fetch_claims_of(disk).await;
            }
            tokio::time::sleep(self.registry.pause(POLL_INTERVAL)).await;
        }
    }

    async fn fetch_claims_of(&self, leader: DiskId) -> Option<()> {
        let view = self.metadata.view();
        view.require_level(FeatureLevel::TWO_REPLICAS).ok()?;
        let (node_id, relay) = (
            view.node_of(leader)?,
            self.detector.peer_that_reaches(leader)?,
        );
        let request = Body::ClaimsRequest(rpc::ClaimsRequest { node_id });
        if let Body::Leaders(claims) = self.peers.request(relay, request, TIMEOUT).await.ok()? {
            self.leaders.note_relayed(claims);
        }
        Some(())
    }
}
