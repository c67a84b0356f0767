//! Planned leadership transfers: preferred leaders, reassignments, draining and operators' requests.
//!
//! A transfer cannot be cancelled, and the partition accepts no writes until it ends. The failure
//! detector does not prove that the target is ready: a peer counts as alive through 1.5 s of packet
//! loss, and after a network partition the two directions reconnect independently. So the leader
//! checks the target first, and keeps serving meanwhile.

use crate::cluster::handle::Cluster;
use crate::partition::Partition;
use crate::raft::{DiskId, ProposeError};
use logd_proto::rpc::v1 as rpc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the target may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Peers ping every 200 ms. An older ping indicates that the peer's connection is stalled.
const PING_AGE_MAX: Duration = Duration::from_millis(500);

impl Cluster {
    /// Transfers the leadership of `partition` to `target`, once the target is ready for it.
    ///
    /// # Errors
    /// If the target is not ready in time, in which case this broker still leads, or if the
    /// transfer itself fails.
    pub(in crate::cluster) async fn transfer_when_ready(
        &self,
        partition: &Partition,
        target: DiskId,
    ) -> Result<(), ProposeError> {
        let last_index = partition.members().last_index;
        let ready = async {
            while partition.leadership().serving {
                let caught_up = partition.members().matched.get(&target) >= Some(&last_index);
                if caught_up && self.is_connected_both_ways(target).await {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(READY_TIMEOUT, ready).await.map_err(|_| {
            ProposeError::ChangeRefused(format!(
                "replica {target} is unreachable or has not caught up within {READY_TIMEOUT:?}; \
                 the leader is unchanged, try again when the replica is in sync"
            ))
        })?;
        partition.hand_over(|disk| disk == target).await
    }

    /// Our connection carries the transfer request, and the peer's connection its vote request.
    async fn is_connected_both_ways(&self, peer: DiskId) -> bool {
        // A request about no groups is a round trip without effects, which every build answers.
        let probe = rpc::Orphans {
            disk: self.disk(),
            groups: Vec::new(),
        };
        self.hearing().pinged_within(peer, PING_AGE_MAX)
            && self
                .peers
                .outlooks(peer, probe, READY_TIMEOUT)
                .await
                .is_ok()
    }
}
