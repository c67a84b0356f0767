//! Finds out whether a follower could take over a leadership now, and answers that question for peers.
//!
//! The failure detector does not prove it. A peer counts as alive through 1.5 s of packet loss, the two directions of a link
//! reconnect independently, and heartbeats report a paused disk only after seconds.

use super::group_id::find_replica;
use super::manager::LeadershipManager;
use super::policy::transfer::Readiness;
use crate::metadata::machine::METADATA_TOPIC;
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer as rpc;
use logd_replication::partition::StandbyState;
use logd_replication::raft::{CAUGHT_UP_WITHIN, DiskId, Members, ProposeError};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a follower may take to become ready.
pub(super) const PROBE_TIMEOUT: Duration = CAUGHT_UP_WITHIN;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Peers send a heartbeat every 200 ms. An older one indicates that the peer's connection is stalled.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(500);

/// A partition's group or the metadata's, on its leader.
pub(super) struct LedGroup<'a> {
    pub id: rpc::GroupId,
    /// They include the followers' progress only while this replica leads.
    pub members: &'a (dyn Fn() -> Members + Sync),
    /// The assigned replicas, the preferred leader first.
    pub preference: Vec<DiskId>,
    /// A successor without a warm standby would interrupt a service that this broker can provide.
    pub has_standby: bool,
}

impl LeadershipManager {
    /// Probes a follower, once it has the log up to `last_index`, until the result is not pending.
    ///
    /// # Errors
    /// If this replica stops leading.
    pub(super) fn await_readiness<'a>(
        &'a self,
        group: &'a LedGroup<'a>,
        follower: DiskId,
        last_index: u64,
    ) -> BoxFuture<'a, Result<Readiness, ProposeError>> {
        let connection = self.detector.connection(follower);
        Box::pin(async move {
            loop {
                // The match index is from before a restart, and a broker answers its peers before it serves clients.
                if connection.is_some() && self.detector.connection(follower) != connection {
                    return Ok(Readiness::Disconnected);
                }
                let members = (group.members)();
                if members.sync.is_empty() {
                    return Err(ProposeError::NotLeader { leader: None });
                }
                // Our connection carries the probe, and the follower's will carry its vote request.
                if members.matched.get(&follower) >= Some(&last_index)
                    && self
                        .detector
                        .has_heartbeat_within(follower, HEARTBEAT_AGE_MAX)
                {
                    match self.probe(group, follower).await {
                        Readiness::Pending => {}
                        decided => return Ok(decided),
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    async fn probe(&self, group: &LedGroup<'_>, peer: DiskId) -> Readiness {
        let group_id = Some(group.id.clone());
        let request = rpc::TransferProbe { group: group_id };
        match self.peers.call(peer, request, PROBE_TIMEOUT).await {
            Ok(response) => match response {
                _ if response.stopping => {
                    // Its heartbeats may say so only later.
                    self.detector.record_stopping(peer, true);
                    Readiness::Stopping
                }
                _ if !response.ready => Readiness::Pending,
                _ if response.loading && group.has_standby => Readiness::Loading,
                _ => Readiness::Ready,
            },
            Err(_) => Readiness::Pending,
        }
    }

    pub(crate) async fn handle_probe(
        &self,
        request: rpc::TransferProbe,
    ) -> rpc::TransferProbeResponse {
        let group = request.group.unwrap_or_default();
        let replica = find_replica(&self.registry, &group);
        let flushed = async {
            match &replica {
                // Further writes would only pile up.
                _ if self.detector.is_stopping() || self.detector.own_disk_is_stalled() => false,
                Some(replica) => replica.raft().can_campaign_and_flush().await,
                None => {
                    group.topic_id == METADATA_TOPIC[..]
                        && self.metadata.group.can_campaign_and_flush().await
                }
            }
        };
        rpc::TransferProbeResponse {
            ready: timeout(PROBE_TIMEOUT, flushed).await.unwrap_or(false),
            stopping: self.detector.is_stopping(),
            loading: replica.is_some_and(|r| r.standby_state() == StandbyState::Loading),
        }
    }
}
