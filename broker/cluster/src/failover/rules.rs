//! What a replica does about the failover of its partition. Pure; `model` checks these functions exhaustively.

use crate::metadata::failovers::Failover;
use logd_proto::collect::CollectBTree;
use logd_replication::partition::Pairing;
use logd_replication::raft::{DiskId, Fence};
use std::collections::BTreeSet;

/// A replica as its own broker sees it.
pub(super) struct ReplicaState<'a> {
    pub disk: DiskId,
    pub term: u64,
    /// See `Group::promised_term`.
    pub promised_term: u64,
    /// Term and index of the last entry.
    pub last: (u64, u64),
    pub voter_sets: &'a [BTreeSet<DiskId>],
    /// Elected in `term`.
    pub leads: bool,
    /// Leads, and has committed an entry of its term.
    pub serving: bool,
    /// Neither corrupt nor known to lack entries that it acknowledged.
    pub intact: bool,
    pub pairing: Pairing,
    pub holds: &'a dyn Fn((u64, u64)) -> bool,
}

/// What the replica's broker knows of the cluster.
pub(super) struct ClusterFacts<'a> {
    pub permitted: bool,
    pub failover: Option<Failover>,
    pub has_controller: bool,
    /// Whether a broker seems to have failed. Only liveness depends on this.
    pub is_suspect: &'a dyn Fn(DiskId) -> bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    None,
    /// Ask the leader for its last entry.
    AskLeader,
    MarkPaired,
    /// Fence the replica, then request a failover if [`may_request`] agrees.
    Request,
    /// Carry out a failover that was granted to this replica.
    ContinueAlone,
    /// Give up a leadership that a failover has ended.
    StepDown,
    Wait(Obstacle),
}

/// Why a replica does not continue alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    Superseded { survivor: DiskId },
    OutdatedDisk,
    Corrupt,
    Unpaired,
    OtherVoters,
    NoController,
}

/// The other voter, if `disk` is in every quorum and so has every committed entry. Each voter set must contain it,
/// which also covers the joint membership that promotes a returning partner.
pub(super) fn partner(disk: DiskId, voter_sets: &[BTreeSet<DiskId>]) -> Option<DiskId> {
    let voters = voter_sets.iter().flatten().copied();
    let others: BTreeSet<DiskId> = voters.filter(|voter| *voter != disk).collect_btree();
    let is_essential = voter_sets.iter().all(|voters| voters.contains(&disk));
    let only_other = others.first().filter(|_| others.len() == 1);
    only_other.copied().filter(|_| is_essential)
}

/// Whether a replica could continue alone if the other failed now. A returning replica is paired before it is in every quorum.
pub(super) fn is_ready(disk: DiskId, pairing: Pairing, voter_sets: &[BTreeSet<DiskId>]) -> bool {
    let is_essential = voter_sets.iter().all(|voters| voters.contains(&disk));
    let is_alone = voter_sets.iter().flatten().all(|voter| *voter == disk);
    pairing == Pairing::Paired && is_essential && (is_alone || partner(disk, voter_sets).is_some())
}

pub(super) fn next_action(replica: &ReplicaState<'_>, cluster: &ClusterFacts<'_>) -> Action {
    if let Some(failover) = cluster.failover {
        if replica.last.0 < failover.term {
            return before_failover(replica, &failover);
        }
        if replica.last.1 < failover.floor_of(replica.disk) && !replica.serving {
            return Action::Wait(Obstacle::OutdatedDisk);
        }
    }
    if !cluster.permitted {
        return Action::None;
    }
    if !replica.intact {
        return Action::Wait(Obstacle::Corrupt);
    }
    match replica.pairing {
        Pairing::Paired => {}
        _ if replica.serving => return Action::MarkPaired,
        Pairing::CatchingUp(entry) if (replica.holds)(entry) => return Action::MarkPaired,
        // A later leader may have replaced the entry.
        Pairing::CatchingUp((term, _)) if term >= replica.term => {
            return Action::Wait(Obstacle::Unpaired);
        }
        Pairing::CatchingUp(_) | Pairing::Unpaired => return Action::AskLeader,
    }
    match partner(replica.disk, replica.voter_sets) {
        None if replica.serving => Action::None,
        None => Action::Wait(Obstacle::OtherVoters),
        Some(partner) if !(cluster.is_suspect)(partner) => Action::None,
        Some(_) if cluster.has_controller => Action::Request,
        Some(_) => Action::Wait(Obstacle::NoController),
    }
}

/// The action of a replica whose log does not contain the partition's last failover.
fn before_failover(replica: &ReplicaState<'_>, failover: &Failover) -> Action {
    let survivor = failover.survivor;
    if replica.leads {
        return Action::StepDown;
    }
    if survivor != replica.disk {
        return Action::Wait(Obstacle::Superseded { survivor });
    }
    let is_as_fenced = replica.promised_term >= failover.term && (replica.holds)(failover.last);
    match is_as_fenced && replica.intact && failover.ended_at.is_none() {
        true => Action::ContinueAlone,
        false => Action::Wait(Obstacle::OutdatedDisk),
    }
}

/// Whether a replica that is now fenced may request a failover. `may_hold_lease` must be observed after the fence:
/// before it, the partner could renew its lease and go on serving reads. The partner of the last leader holds no lease.
pub(super) fn may_request(
    disk: DiskId,
    fence: &Fence,
    may_hold_lease: impl Fn(DiskId) -> bool,
) -> bool {
    partner(disk, &fence.voter_sets)
        .is_some_and(|partner| fence.was_leader || !may_hold_lease(partner))
}

/// Whether `failover` lets this fenced replica continue alone.
pub(super) fn is_granted(disk: DiskId, fence: &Fence, failover: &Failover) -> bool {
    failover.survivor == disk && fence.last.0 < failover.term && failover.term <= fence.term
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returning_replica_is_not_ready_before_its_promotion_has_ended() {
        let (alone, both) = (BTreeSet::from([1]), BTreeSet::from([1, 2]));
        let ready =
            |sets: &[BTreeSet<DiskId>]| [1, 2].map(|disk| is_ready(disk, Pairing::Paired, sets));
        assert_eq!(ready(std::slice::from_ref(&alone)), [true, false]);
        assert_eq!(ready(&[alone, both.clone()]), [true, false]);
        assert_eq!(ready(std::slice::from_ref(&both)), [true, true]);
        assert!(!is_ready(2, Pairing::Unpaired, &[both]));
    }

    #[test]
    fn only_a_replica_in_every_quorum_has_a_partner() {
        let partner_of = |sets: &[&[DiskId]]| {
            let sets = sets.iter().map(|set| set.iter().copied().collect());
            partner(1, &sets.collect::<Vec<_>>())
        };
        assert_eq!(partner_of(&[&[1, 2]]), Some(2));
        assert_eq!(partner_of(&[&[1], &[1, 2]]), Some(2));
        for sets in [
            &[][..],
            &[&[1][..]],
            &[&[2]],
            &[&[2, 3]],
            &[&[1, 2, 3]],
            &[&[2], &[1, 2]],
            &[&[1, 2], &[1, 3]],
        ] {
            assert_eq!(partner_of(sets), None, "{sets:?}");
        }
    }
}
