//! Raises the terms of partitions without other replicas above those that this broker has announced in earlier runs.
//!
//! That matters only on an older copy of a disk, which an operator has accepted. Other partitions learn their term from
//! their peers. These would lead in an earlier term, whose claims the other brokers ignore.

use super::group_id::decode_key;
use super::manager::LeadershipManager;
use logd_proto::rpc::peer as rpc;
use logd_replication::raft::reelect_after;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

const TIMEOUT: Duration = Duration::from_secs(5);

impl LeadershipManager {
    /// Runs once, after the replicas are opened.
    pub(crate) async fn pass_former_terms(self: Arc<Self>) {
        if !self.registry.all().iter().any(|p| p.raft().is_only_voter()) {
            return;
        }
        let request = rpc::ClaimsRequest {
            node_id: self.metadata.node_id(),
            ..rpc::ClaimsRequest::default()
        };
        for peer in self.detector.live_peers() {
            if let Ok(claims) = self.peers.call(peer, request, TIMEOUT).await {
                for claim in claims.leaders {
                    self.pass_term(&claim).await;
                }
            }
        }
    }

    async fn pass_term(&self, claim: &rpc::Leader) -> Option<()> {
        let (topic, index) = decode_key(&claim.topic_id, claim.partition)?;
        let replica = self.registry.get(&topic, index)?;
        // A partition that has gained replicas since must not be led from this copy.
        let is_behind = claim.voters == [self.metadata.disk()]
            && claim.generation == replica.generation()
            && claim.term > replica.raft().role().term
            && replica.raft().is_only_voter();
        if is_behind {
            let elected = tokio::time::timeout(TIMEOUT, reelect_after(replica.raft(), claim.term));
            if !matches!(elected.await, Ok(Ok(()))) {
                warn!(
                    topic = replica.topic(),
                    partition = replica.index(),
                    "cannot raise the leader epoch above an earlier run's; restart this broker"
                );
            }
        }
        Some(())
    }
}
