//! Elects a new controller as soon as the old one is known to be dead.
//!
//! A failover needs the controller, which often died with the replica. The metadata group's own timers take three to
//! four seconds to replace it. This only starts an election, after a pre-vote; Raft decides who wins.

use super::host::TwoReplicaFailover;
use super::status::is_any_concerned;
use crate::metadata::machine::METADATA_TOPIC;
use bytes::Bytes;
use futures_util::future::join_all;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer as rpc;
use logd_replication::peers::{PeerState, PeerStates};
use logd_replication::raft::DiskId;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The other voters notice the death at most a heartbeat later.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Two seconds of retries. After that the group's timers are about to fire anyway.
const ATTEMPTS: usize = 40;

/// Runs until the broker stops. Does nothing in a cluster without topics that can fail over.
pub async fn monitor_controller(host: Arc<TwoReplicaFailover>) {
    let mut peer_states = host.detector.subscribe();
    while peer_states.changed().await.is_ok() {
        let state = host.metadata.view();
        if !is_any_concerned(&state) {
            continue;
        }
        for _ in 0..ATTEMPTS {
            let now = peer_states.borrow_and_update().clone();
            let is_dead = |disk| matches!(now.get(&disk), Some(PeerState::Dead { .. }));
            if !host
                .metadata
                .group
                .election_state()
                .leader
                .is_some_and(is_dead)
            {
                break;
            }
            campaign(&host, &now).await;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Starts an election if a majority has lost the controller, and this broker has the longest log among them.
async fn campaign(host: &TwoReplicaFailover, peer_states: &PeerStates) {
    let group = &host.metadata.group;
    let before = group.election_state();
    if !before.votes
        || before
            .leader
            .is_some_and(|l| host.detector.has_heartbeat_from(l))
    {
        return;
    }
    let mut voters = group.members().voters;
    voters.retain(|disk| peer_states.get(disk).is_some_and(PeerState::is_alive));
    let statuses = join_all(voters.into_iter().map(|disk| pre_vote(host, disk))).await;
    let statuses: Vec<_> = statuses.into_iter().flatten().collect();
    if statuses.iter().any(|(_, status)| status.has_leader) {
        return;
    }
    let voting = statuses.iter().filter(|(_, status)| status.votes);
    let mut logs: BTreeMap<DiskId, (u64, u64)> = voting
        .filter_map(|(disk, status)| Some((*disk, status.last.map(|id| (id.term, id.index))?)))
        .collect_btree();
    logs.insert(host.metadata.disk(), before.last);
    let best = logs
        .iter()
        .max_by_key(|(disk, last)| (**last, Reverse(**disk)));
    if best.is_some_and(|(disk, _)| *disk == host.metadata.disk())
        && group.has_majority(|disk| logs.contains_key(&disk))
        && group.election_state() == before
        && let Err(error) = group.campaign().await
    {
        debug!(%error, "cannot start the controller's election");
    }
}

async fn pre_vote(
    host: &TwoReplicaFailover,
    voter: DiskId,
) -> Option<(DiskId, rpc::ReplicaStatus)> {
    let groups = vec![rpc::GroupId {
        topic_id: Bytes::from_static(&METADATA_TOPIC),
        ..rpc::GroupId::default()
    }];
    let request = rpc::ReplicaStatusRequest { groups };
    let response = host.peers.call(voter, request, PRE_VOTE_TIMEOUT);
    Some((voter, response.await.ok()?.statuses.pop()?))
}
