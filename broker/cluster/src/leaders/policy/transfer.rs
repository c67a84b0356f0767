//! Which replica may succeed a leader that gives way.

use crate::metadata::command::Duty;
use crate::metadata::state::ClusterState;
use logd_replication::peers::PeerHealth;
use logd_replication::raft::{DiskId, Members};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferReason {
    /// The leader's disk is slow, full or stalled, or the leader commits nothing.
    Degraded,
    PreferredLeader,
    Shutdown,
    /// The leader's replica must be rebuilt.
    CorruptReplica,
}

impl TransferReason {
    /// Whether a peer is healthy enough to take over.
    pub fn accepts(self, peer: PeerHealth) -> bool {
        // The transferee requests votes over its own connection.
        let is_connected_both_ways = peer.sends_heartbeats && peer.grants_lease;
        match self {
            Self::Degraded | Self::PreferredLeader => is_connected_both_ways && !peer.disk_is_slow,
            // A slow leader is better than none.
            Self::Shutdown => is_connected_both_ways,
            Self::CorruptReplica => peer.grants_lease,
        }
    }
}

/// The first of the `assigned` brokers, if it can lead now. `members` is called only for an eligible one.
pub fn preferred_transferee(
    state: &ClusterState,
    assigned: &[i32],
    members: impl FnOnce() -> Members,
    is_eligible: impl Fn(DiskId) -> bool,
) -> Option<DiskId> {
    let preferred = *assigned.first()?;
    let disk = state.brokers.get(&preferred)?.replica;
    let members = (state.takes_more(preferred) && is_eligible(disk)).then(members)?;
    (members.voters.contains(&disk) && !members.changing && members.is_caught_up(disk))
        .then_some(disk)
}

/// If the broker `leader` is draining or leaving: the first assigned voter that is active, alive and caught up.
pub fn drain_transferee(
    state: &ClusterState,
    leader: i32,
    assigned: &[DiskId],
    members: &Members,
    is_alive: impl Fn(DiskId) -> bool,
) -> Option<DiskId> {
    if state.duty(leader) == Duty::Active {
        return None;
    }
    let is_active = |disk: &DiskId| state.node_of(*disk).is_some_and(|n| state.takes_more(n));
    let mut active = assigned.iter().copied().filter(is_active);
    active.find(|disk| {
        is_alive(*disk) && members.voters.contains(disk) && members.is_caught_up(*disk)
    })
}

pub fn least_lagging_voter(
    members: &Members,
    is_eligible: impl Fn(DiskId) -> bool,
) -> Option<DiskId> {
    let eligible = members.voters.iter().copied().filter(|v| is_eligible(*v));
    eligible.min_by_key(|voter| members.lag(*voter))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::targets::tests::cluster;
    use logd_replication::raft::SyncState;

    #[test]
    fn a_leader_that_must_go_accepts_a_less_healthy_transferee() {
        use TransferReason::{CorruptReplica, Degraded, PreferredLeader, Shutdown};
        let accepting = |sends_heartbeats, grants_lease, disk_is_slow| {
            let peer = PeerHealth {
                sends_heartbeats,
                grants_lease,
                disk_is_slow,
            };
            [PreferredLeader, Degraded, Shutdown, CorruptReplica].map(|reason| reason.accepts(peer))
        };
        assert_eq!(accepting(true, true, false), [true; 4]);
        assert_eq!(accepting(true, true, true), [false, false, true, true]);
        assert_eq!(accepting(false, true, false), [false, false, false, true]);
        assert_eq!(accepting(true, false, false), [false; 4]);
    }

    #[test]
    fn a_planned_transfer_needs_an_active_replica_that_has_caught_up() {
        let mut state = cluster(&[1, 2, 3]);
        let disks @ [leader, lagging, current] = [1, 2, 3].map(|n| state.brokers[&n].replica);
        let members = Members {
            voters: disks.into(),
            last_index: 500,
            matched: [(leader, 500), (lagging, 10), (current, 20)].into(),
            sync: [
                (lagging, SyncState::Lagging),
                (current, SyncState::CaughtUp),
            ]
            .into(),
            ..Members::default()
        };
        let drain = |state: &ClusterState| drain_transferee(state, 1, &disks, &members, |_| true);
        let prefer = |state: &ClusterState, node| {
            preferred_transferee(state, &[node], || members.clone(), |_| true)
        };
        assert_eq!(
            least_lagging_voter(&members, |d| d != leader),
            Some(current)
        );
        assert_eq!((drain(&state), prefer(&state, 2)), (None, None));
        state.duties.insert(1, Duty::Draining);
        assert_eq!([drain(&state), prefer(&state, 3)], [Some(current); 2]);
        state.duties.insert(3, Duty::Draining);
        assert_eq!([drain(&state), prefer(&state, 3)], [None; 2]);
    }
}
