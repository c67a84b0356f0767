//! Planned leadership transfers: preferred leaders, reassignments, draining and operators' requests.
//!
//! A transfer cannot be cancelled, and the partition accepts no writes until it ends. The failure
//! detector does not prove that the target is ready: a peer counts as alive through 1.5 s of packet
//! loss, and after a network partition the two directions reconnect independently. So the leader
//! checks the target first, and keeps serving meanwhile. The check includes the target's warm standby.

use super::takeover::Neighbours as _;
use crate::cluster::handle::Cluster;
use crate::cluster::metadata::level::FeatureLevel;
use crate::partition::{Partition, StandbyState};
use crate::raft::{DiskId, ProposeError};
use bytes::Bytes;
use futures_util::future::join_all;
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the target may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Peers ping every 200 ms. An older ping indicates that the peer's connection is stalled.
const PING_AGE_MAX: Duration = Duration::from_millis(500);

/// A peer that does not describe its standby in this time is judged by its log alone.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(500);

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
        if self.is_loading_standby(partition, target).await {
            return Err(ProposeError::ChangeRefused(format!(
                "replica {target} is still loading the partition into memory; \
                 the leader is unchanged, try again in a few seconds"
            )));
        }
        let ready = async {
            // Not `serving`: a leader that was just elected can transfer before it serves.
            while partition.leadership().leader == Some(self.node_id()) {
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

    /// Transfers the leadership of `partition` to a voter that `is_eligible`, if possible to one that
    /// can serve at once. The replica list decides among equals, as in a failover, which spreads a broker's partitions.
    ///
    /// # Errors
    /// As [`Partition::hand_over`].
    pub(in crate::cluster) async fn transfer_to_any(
        &self,
        partition: &Partition,
        is_eligible: impl Fn(DiskId) -> bool,
    ) -> Result<(), ProposeError> {
        let mut voters: Vec<DiskId> = partition.members().voters.into_iter().collect();
        voters.retain(|disk| *disk != self.disk() && is_eligible(*disk));
        let checks = voters.iter().map(|disk| async move {
            let is_loading = self.is_loading_standby(partition, *disk).await;
            is_loading.then_some(*disk)
        });
        let checks: Vec<_> = checks.collect();
        let mut avoided: Vec<DiskId> = join_all(checks).await.into_iter().flatten().collect();
        if avoided.len() == voters.len() {
            avoided.clear();
        }
        let is_preferred = |disk| is_eligible(disk) && !avoided.contains(&disk);
        let order = self.preference(partition);
        match partition.hand_over_in_order(&order, is_preferred).await {
            // A slow start is better than a failover.
            Err(ProposeError::ChangeRefused(_)) if !avoided.is_empty() => {
                partition.hand_over_in_order(&order, is_eligible).await
            }
            outcome => outcome,
        }
    }

    /// Transfers the metadata group's leadership to a broker whose disk keeps up, if this broker has it.
    pub async fn transfer_controller(self: Arc<Self>) {
        if self.group.is_serving()
            && let Some(heir) = self.group.heir(|disk| self.hearing().may_lead(disk)).await
        {
            // After a failed transfer this broker steps down, and the others hold an election.
            drop(self.group.hand_over(heir).await);
        }
    }

    /// Whether a transfer to `peer` would interrupt a service that this broker can provide.
    async fn is_loading_standby(&self, partition: &Partition, peer: DiskId) -> bool {
        if partition.standby_state() != StandbyState::Ready
            || self.view().features < FeatureLevel::TREE
        {
            return false;
        }
        let request = Body::StandbyRequest(rpc::StandbyRequest {
            topic_id: Bytes::copy_from_slice(partition.topic_id().as_bytes()),
            partition: partition.index() as u32,
        });
        let response = self.peers.ask(peer, request, STANDBY_TIMEOUT).await;
        matches!(response, Ok(Body::StandbyResponse(standby)) if standby.loading)
    }

    pub(in crate::cluster) fn describe_standby(
        &self,
        request: &rpc::StandbyRequest,
    ) -> rpc::StandbyResponse {
        let topic = <[u8; 16]>::try_from(&request.topic_id[..]).map(Uuid::from_bytes);
        let replica = |topic| self.registry.get(&topic, request.partition as i32);
        let state = topic.ok().and_then(replica).map(|p| p.standby_state());
        rpc::StandbyResponse {
            loading: state == Some(StandbyState::Loading),
        }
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
