//! Planned leadership transfers: preferred leaders, reassignments, draining and operators' requests.
//!
//! A transfer cannot be cancelled, and the partition accepts no writes until it ends. The failure
//! detector does not prove that the target is ready: a peer counts as alive through 1.5 s of packet
//! loss, and after a network partition the two directions reconnect independently. So the leader
//! checks the target first, and keeps serving meanwhile. The check includes the target's warm standby.

use super::election::{ElectionHost, group_id};
use super::manager::LeadershipManager;
use super::policy::transfer::TransferReason;
use super::table::Claim;
use crate::metadata::level::FeatureLevel;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, join, join_all};
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use logd_replication::partition::{Partition, StandbyState};
use logd_replication::raft::{CAUGHT_UP_WITHIN, DiskId, ProposeError};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

/// How long the target may take to become ready.
const READY_TIMEOUT: Duration = CAUGHT_UP_WITHIN;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Peers send a heartbeat every 200 ms. An older one indicates that the peer's connection is stalled.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(500);

/// A peer that does not describe its standby in this time is judged by its log alone.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer than Raft's transfer timeout, because the target is checked and entries in flight are committed
/// first.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);

/// At shutdown: few enough that each transfer is quick, and enough that they share flushes.
const CONCURRENT_TRANSFERS_MAX: usize = 40;

/// How long a stopping broker keeps responding after its transfers. A response names the new leader, whereas a closed connection
/// makes a client back off.
const REDIRECT_TIME: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ElectError {
    #[error("there is no such partition")]
    UnknownPartition,
    #[error("the requested replica is already the leader")]
    NotNeeded,
    #[error("the partition has no leader to transfer leadership from")]
    NoLeader,
    #[error("broker {node} is not reachable, or has no in-sync replica")]
    Away { node: i32 },
    #[error("the leadership transfer failed: {0}")]
    NotTaken(String),
    #[error(
        "unclean elections are not supported: electing a leader requires a majority of the replicas. If the \
         majority is permanently lost, use `logctl partition recover`"
    )]
    Unclean,
    #[error("there is no election of type {0}")]
    UnknownType(i8),
}

impl LeadershipManager {
    /// Transfers the leadership of a partition to its preferred leader.
    ///
    /// # Errors
    /// If that replica leads already, or cannot take over now.
    pub async fn elect_preferred(&self, topic: &Uuid, index: i32) -> Result<(), ElectError> {
        let view = self.metadata.view();
        let known = view.topics.get(topic).and_then(|t| t.target(index));
        let preferred = known.and_then(|t| t.first());
        let preferred = *preferred.ok_or(ElectError::UnknownPartition)?;
        self.transfer(topic, index, preferred).await
    }

    /// Asks a partition's leader to transfer its leadership to a voter. On success, this broker's leader table
    /// names the new leader, unless that takes more than 5 s to serve.
    ///
    /// # Errors
    /// If that replica leads already, or cannot take over now.
    pub fn transfer<'a>(
        &'a self,
        topic: &'a Uuid,
        index: i32,
        to: i32,
    ) -> BoxFuture<'a, Result<(), ElectError>> {
        Box::pin(async move {
            let view = self.metadata.view();
            let known = view.topics.get(topic).and_then(|t| t.target(index));
            known.ok_or(ElectError::UnknownPartition)?;
            let claim = self.current_leader(topic, index).await;
            let claim = claim.ok_or(ElectError::NoLeader)?;
            if claim.node == to {
                return Err(ElectError::NotNeeded);
            }
            let away = ElectError::Away { node: to };
            let transferee = view.brokers.get(&to).map(|b| b.replica);
            let transferee =
                transferee.filter(|h| claim.voters.contains(h) && self.liveness.is_disk_alive(*h));
            let transferee = transferee.ok_or(away)?;
            let leader = view.brokers.get(&claim.node).ok_or(ElectError::NoLeader)?;
            let request = rpc::HandOver {
                topic_id: Bytes::copy_from_slice(topic.as_bytes()),
                partition: index as u32,
                to: transferee,
            };
            let result = if leader.replica == self.metadata.disk() {
                self.handle_transfer_request(&request).await
            } else {
                let body = Body::HandOver(request);
                let response = self
                    .peers
                    .request(leader.replica, body, TRANSFER_TIMEOUT)
                    .await;
                match response {
                    Ok(Body::HandedOver(h)) if h.refused.is_empty() => Ok(()),
                    Ok(Body::HandedOver(h)) => Err(h.refused),
                    Ok(_) => Err("it gave an unexpected answer".into()),
                    Err(error) => Err(error.to_string()),
                }
            };
            result.map_err(ElectError::NotTaken)?;
            let is_successor = |next: &Claim| next.node != claim.node;
            match self.announced_leader(topic, index, is_successor).await {
                Some(Claim { node, .. }) if node != to => Err(ElectError::NotTaken(format!(
                    "broker {node} was elected instead; try again"
                ))),
                _ => Ok(()),
            }
        })
    }

    /// Carries out a requested transfer of a partition that this broker leads.
    pub(crate) async fn handle_transfer_request(
        &self,
        request: &rpc::HandOver,
    ) -> Result<(), String> {
        let topic = <[u8; 16]>::try_from(&request.topic_id[..])
            .map_err(|_| "a topic id has 16 bytes".to_owned())?;
        let index = request.partition as i32;
        let partition = self.registry.get(&Uuid::from_bytes(topic), index);
        let partition = partition.ok_or("this broker has no replica of it")?;
        let result = self.transfer_when_ready(&partition, request.to);
        match tokio::time::timeout(TRANSFER_TIMEOUT, result).await {
            Ok(result) => result.map_err(|e| e.to_string()),
            Err(_) => Err(format!("timed out after {TRANSFER_TIMEOUT:?}")),
        }
    }

    /// Transfers the leadership of `partition` to `target`, once the target is ready for it.
    ///
    /// # Errors
    /// If the target is not ready in time, in which case this broker still leads, or if the
    /// transfer itself fails.
    pub(crate) async fn transfer_when_ready(
        &self,
        partition: &Partition,
        target: DiskId,
    ) -> Result<(), ProposeError> {
        let last_index = partition.raft().members().last_index;
        if self.is_loading_standby(partition, target).await {
            return Err(ProposeError::ChangeRefused(format!(
                "replica {target} is still loading the partition into memory; \
                 the leader is unchanged, try again in a few seconds"
            )));
        }
        let refused = |why: String| {
            ProposeError::ChangeRefused(format!(
                "replica {target} {why}; the leader is unchanged, try again when the replica is in sync"
            ))
        };
        let connection = self.detector.connection(target);
        let ready = async {
            // Not `serving`: a leader that was just elected can transfer before it serves.
            while partition.leadership().leader == Some(self.metadata.node_id()) {
                // The match index is from before a restart, and a broker answers its peers before it serves clients.
                if connection.is_some() && self.detector.connection(target) != connection {
                    return Err(refused("has disconnected".to_owned()));
                }
                let caught_up =
                    partition.raft().members().matched.get(&target) >= Some(&last_index);
                if caught_up
                    && join(
                        self.is_connected_both_ways(target),
                        self.has_voting_replica(partition, target),
                    )
                    .await
                        == (true, true)
                {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(READY_TIMEOUT, ready).await.unwrap_or_else(|_| {
            Err(refused(format!(
                "is unreachable or has not caught up within {READY_TIMEOUT:?}"
            )))
        })?;
        partition
            .transfer_leadership(&[], |disk| disk == target)
            .await
    }

    /// Transfers the leadership of `partition` to a voter that `is_eligible`, if possible to one that
    /// can serve at once. The replica list decides among equals, as in a failover, which spreads a broker's partitions.
    ///
    /// # Errors
    /// As [`Partition::hand_over`].
    async fn transfer_to_any(
        &self,
        partition: &Partition,
        is_eligible: impl Fn(DiskId) -> bool,
    ) -> Result<(), ProposeError> {
        let mut voters: Vec<DiskId> = partition.raft().members().voters.into_iter().collect();
        voters.retain(|disk| *disk != self.metadata.disk() && is_eligible(*disk));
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
        match partition.transfer_leadership(&order, is_preferred).await {
            // A slow start is better than a failover.
            Err(ProposeError::ChangeRefused(_)) if !avoided.is_empty() => {
                partition.transfer_leadership(&order, is_eligible).await
            }
            outcome => outcome,
        }
    }

    /// Transfers the metadata group's leadership, if this broker has it.
    pub(crate) async fn transfer_controller(&self, reason: TransferReason) {
        let (group, is_eligible) = (&self.metadata.group, |disk| {
            reason.accepts(self.detector.health(disk))
        });
        if group.is_serving()
            && let Some(transferee) = group.heir(is_eligible).await
        {
            // After a failed transfer this broker steps down, and the others hold an election.
            drop(group.hand_over(transferee).await);
        }
    }

    /// Transfers all leaderships before a shutdown, the metadata group's last. Partitions that remain after
    /// `limit` hold an election when this broker is gone.
    pub fn transfer_all(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let led = self.transferable_partitions();
            let all = async {
                let handed = self.transfer_partitions(led.clone()).await;
                self.transfer_controller(TransferReason::Shutdown).await;
                if handed > 0 {
                    sleep(REDIRECT_TIME).await;
                }
                // A transfer or an election may have been under way when the partitions were listed.
                let mut late = self.transferable_partitions();
                let listed: HashSet<_> = led.iter().map(|p| (p.topic_id(), p.index())).collect();
                late.retain(|p| !listed.contains(&(p.topic_id(), p.index())));
                if self.transfer_partitions(late).await > 0 {
                    sleep(REDIRECT_TIME).await;
                }
                handed
            };
            match timeout(limit, all).await {
                Ok(handed) if led.is_empty() => debug!(handed, "no leadership to transfer"),
                Ok(handed) => info!(handed, of = led.len(), "leadership transferred"),
                Err(_) => warn!(
                    of = led.len(),
                    "leadership transfer timed out; the remaining partitions will elect new leaders"
                ),
            }
        })
    }

    fn transferable_partitions(&self) -> Vec<Arc<Partition>> {
        let mut all = self.registry.all();
        all.retain(|p| p.leadership().serving && p.raft().members().voters.len() > 1);
        all
    }

    /// Returns how many were transferred.
    async fn transfer_partitions(&self, partitions: Vec<Arc<Partition>>) -> usize {
        let is_eligible = |disk| TransferReason::Shutdown.accepts(self.detector.health(disk));
        futures_util::stream::iter(partitions)
            .map(|partition| async move {
                match self.transfer_to_any(&partition, is_eligible).await {
                    Ok(()) => true,
                    Err(error) => {
                        debug!(topic = partition.topic(), partition = partition.index(), %error, "leadership transfer failed");
                        false
                    }
                }
            })
            .buffer_unordered(CONCURRENT_TRANSFERS_MAX)
            .filter(|done| std::future::ready(*done))
            .count()
            .await
    }

    /// Whether a transfer to `peer` would interrupt a service that this broker can provide.
    async fn is_loading_standby(&self, partition: &Partition, peer: DiskId) -> bool {
        if partition.standby_state() != StandbyState::Ready
            || self.metadata.view().features < FeatureLevel::TREE
        {
            return false;
        }
        let request = Body::StandbyRequest(rpc::StandbyRequest {
            topic_id: Bytes::copy_from_slice(partition.topic_id().as_bytes()),
            partition: partition.index() as u32,
        });
        let response = self.peers.request(peer, request, STANDBY_TIMEOUT).await;
        matches!(response, Ok(Body::StandbyResponse(standby)) if standby.loading)
    }

    pub(crate) fn describe_standby(&self, request: &rpc::StandbyRequest) -> rpc::StandbyResponse {
        let topic = <[u8; 16]>::try_from(&request.topic_id[..]).map(Uuid::from_bytes);
        let replica = |topic| self.registry.get(&topic, request.partition as i32);
        let state = topic.ok().and_then(replica).map(|p| p.standby_state());
        rpc::StandbyResponse {
            loading: state == Some(StandbyState::Loading),
        }
    }

    /// A broker that is starting has not opened its replicas yet, and would ignore the transfer.
    async fn has_voting_replica(&self, partition: &Partition, peer: DiskId) -> bool {
        if self.metadata.view().features < FeatureLevel::TWO_REPLICAS {
            return true;
        }
        let groups = vec![group_id(
            (partition.topic_id(), partition.index()),
            partition.generation(),
        )];
        let request = Body::ReplicaStatusRequest(rpc::ReplicaStatusRequest { groups });
        let response = self.peers.request(peer, request, READY_TIMEOUT).await;
        matches!(response, Ok(Body::ReplicaStatusResponse(response)) if response.statuses.iter().any(|status| status.votes))
    }

    /// Our connection carries the transfer request, and the peer's connection its vote request.
    async fn is_connected_both_ways(&self, peer: DiskId) -> bool {
        // A request about no groups is a round trip without effects, which every build answers unless it is stopping.
        let probe = rpc::Orphans {
            disk: self.metadata.disk(),
            groups: Vec::new(),
        };
        self.detector.has_heartbeat_within(peer, HEARTBEAT_AGE_MAX)
            && ElectionHost::pre_vote(self, peer, probe, READY_TIMEOUT)
                .await
                .is_ok()
    }
}
