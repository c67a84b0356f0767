//! Fetches the claims of a broker that may be unable to announce them.
//!
//! Leaders announce themselves only over their own connections. If just the link between two brokers fails, in one
//! direction or both, they would keep naming earlier leaders and epochs to their clients, which reach both.

use super::manager::LeadershipManager;
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::peers::PeerStates;
use logd_replication::raft::DiskId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);

impl LeadershipManager {
    /// Runs until the broker stops. Sends nothing while all peers are connected in both directions, or dead for everyone.
    pub(crate) async fn fetch_relayed_claims(self: Arc<Self>) {
        let mut peer_states = self.detector.subscribe();
        loop {
            let peers = peer_states.borrow_and_update().clone();
            let sources = self.claim_sources(&peers);
            if sources.is_empty() {
                // Missing heartbeats wake nobody.
                if let Ok(Err(_)) = timeout(POLL_INTERVAL, peer_states.changed()).await {
                    return;
                }
                continue;
            }
            for (leader, source) in sources {
                self.fetch_claims_of(leader, source).await;
            }
            sleep(self.registry.scan_interval(POLL_INTERVAL)).await;
        }
    }

    /// The peers whose announcements may not arrive, each with the peer to ask for them.
    fn claim_sources(&self, peer_states: &PeerStates) -> Vec<(DiskId, DiskId)> {
        let sources = peer_states.iter().filter_map(|(&disk, state)| {
            if state.is_dead() {
                return Some((disk, self.detector.peer_that_reaches(disk)?));
            }
            // Heartbeats come over the peer's own connections, as its announcements do.
            let is_silent = state.is_alive() && !self.detector.has_heartbeat_from(disk);
            is_silent.then_some((disk, disk))
        });
        sources.collect()
    }

    async fn fetch_claims_of(&self, leader: DiskId, source: DiskId) -> Option<()> {
        let view = self.metadata.view();
        let node_id = view.node_of(leader)?;
        let request = Body::ClaimsRequest(rpc::ClaimsRequest { node_id });
        if let Body::Leaders(claims) = self.peers.request(source, request, TIMEOUT).await.ok()? {
            self.leaders.record_relayed(claims);
        }
        Some(())
    }
}
