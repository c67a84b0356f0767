//! What failover needs from its broker.

use super::flapping::FlapHistory;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::table::LeaderTable;
use crate::metadata_client::MetadataClient;
use logd_replication::peers::{FailureDetector, PeerState, PeerStates, Peers};
use logd_replication::raft::DiskId;
use logd_storage::Disk;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Whether a controller and a majority of the metadata's voters are reachable.
pub(super) fn has_controller(host: &TwoReplicaFailover) -> bool {
    let peer_states = host.detector.subscribe();
    let is_reachable = |disk| {
        disk == host.metadata.disk() || is_connected(disk, &peer_states.borrow(), &host.detector)
    };
    let group = &host.metadata.group;
    group.election_state().leader.is_some_and(is_reachable) && group.has_majority(is_reachable)
}

/// Recent heartbeats are not enough: they outlast a peer whose connections are reset instead of refused.
fn is_connected(peer: DiskId, peer_states: &PeerStates, detector: &FailureDetector) -> bool {
    let is_alive = peer_states.get(&peer).is_some_and(PeerState::is_alive);
    is_alive && detector.has_heartbeat_from(peer) && detector.has_lease_from(peer)
}

/// The state that this module's tasks share.
pub struct TwoReplicaFailover {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) leadership: Arc<LeadershipManager>,
    pub(crate) leaders: Arc<LeaderTable>,
    pub(crate) peers: Peers,
    pub(crate) detector: FailureDetector,
    pub(crate) storage: Disk,
    pub(crate) flapping: Mutex<FlapHistory>,
}

impl TwoReplicaFailover {
    /// Whether a replica that a failover left behind may vote again, or has failed too often lately.
    pub(crate) fn may_promote(&self, disk: DiskId) -> bool {
        self.flapping.lock().may_promote(disk, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_dead_peer_is_no_part_of_a_quorum_although_its_heartbeats_are_recent() {
        let detector = FailureDetector::default();
        detector.record_heartbeat(3, false, &[]);
        detector.record_ack(3, Instant::now());
        let counts = |peer_state| is_connected(3, &[(3, peer_state)].into(), &detector);
        assert!(counts(PeerState::Alive {
            connection: 1,
            start: 1,
            features: 1,
            encrypted: false,
        }));
        let why = "connection reset".to_owned();
        assert!(!counts(PeerState::Dead { why }));
    }
}
