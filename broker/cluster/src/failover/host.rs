//! What failover needs from its broker.

use super::flapping::FlapHistory;
use crate::command_error::CommandError;
use crate::leaders::manager::LeadershipManager;
use crate::leaders::table::LeaderTable;
use crate::metadata::command::Command;
use crate::metadata::machine::{Metadata, View};
use crate::metadata_client::MetadataClient;
use futures_util::future::BoxFuture;
use logd_base::watch;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::peers::{FailureDetector, PeerState, PeerStates, Peers};
use logd_replication::raft::{CallError, DiskId, RaftGroup};
use logd_storage::Disk;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Whether a controller and a majority of the metadata's voters are reachable.
pub(super) fn has_controller(host: &TwoReplicaFailover) -> bool {
    let peer_states = host.peer_states();
    let is_reachable =
        |disk| disk == host.disk() || is_connected(disk, &peer_states.borrow(), host.detector());
    let group = host.metadata_group();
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

    pub(super) fn disk(&self) -> DiskId {
        self.metadata.disk()
    }

    /// The start counter that this process has registered.
    pub(super) fn start(&self) -> u64 {
        self.storage.identity().start
    }

    pub(super) fn metadata(&self) -> View {
        self.metadata.watch()
    }

    pub(super) fn metadata_group(&self) -> &RaftGroup<Metadata> {
        &self.metadata.group
    }

    pub(super) fn detector(&self) -> &FailureDetector {
        &self.detector
    }

    pub(super) fn peer_states(&self) -> watch::Receiver<PeerStates> {
        self.detector.subscribe()
    }

    /// Signals when a partition's leader or members change.
    pub(super) fn leader_changes(&self) -> watch::Receiver<()> {
        self.leaders.watch()
    }

    pub(super) fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), CommandError>> {
        self.metadata.propose(command)
    }

    pub(super) fn call(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>> {
        Box::pin(self.peers.request(peer, request, timeout))
    }

    /// Records that partitions have continued without `partner`.
    pub(super) fn on_failover(&self, partner: DiskId) {
        self.flapping.lock().record(partner, Instant::now());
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
