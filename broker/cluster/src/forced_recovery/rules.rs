//! Whether a partition that has lost its majority may be recovered by force, and from which replica. Pure.
//!
//! A group that has a leader, or could elect one, is not recovered. Otherwise the replica with the longest log
//! survives, as in a Raft election. Each recovery begins a new generation of the group. The command names that
//! generation, so two concurrent operators recover a partition only once.
//!
//! `partition` and `operator` collect the reports, and `generations` applies the decision to each disk.

use crate::metadata::recoveries::TERM_GAP;
use logd_proto::collect::CollectBTree;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};

/// A broker's report of its replica of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    pub node: i32,
    pub disk: DiskId,
    pub generation: u32,
    /// The term and index of its last entry, or zeros if it has none.
    pub last: (u64, u64),
    pub end_offset: i64,
    /// `None` if the replica is not open.
    pub high_watermark: Option<i64>,
    /// The latest term it knows of.
    pub term: u64,
    /// It leads, and holds its lease.
    pub leads: bool,
    /// It is open and may vote.
    pub votes: bool,
    /// Why it cannot be read.
    pub damage: Option<String>,
    /// The voters that it knows of. There are two sets during joint consensus.
    pub voter_sets: Vec<BTreeSet<DiskId>>,
}

impl ReplicaReport {
    fn is_empty(&self) -> bool {
        self.last == (0, 0)
    }

    /// Replicas are compared by this, and the greatest survives.
    fn rank(&self) -> (u32, (u64, u64)) {
        (self.generation, self.last)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefusal {
    #[error("it has a leader, broker {0}: no recovery is needed")]
    HasLeader(i32),
    #[error(
        "brokers {0:?} have voting replicas and are a majority, so they can elect a leader; run `logctl cluster \
         health` to find the cause of the delay"
    )]
    Majority(Vec<i32>),
    #[error(
        "brokers {0:?} are running but have not reported their replica state; try again, or stop them if they \
         are unresponsive"
    )]
    Silent(Vec<i32>),
    #[error("broker {0} has no replica with data of this partition, or does not answer")]
    NoReplica(i32),
    #[error("the replica on broker {node} is corrupt: {why}")]
    Damaged { node: i32, why: String },
    #[error(
        "no reachable broker has a replica with data; restart one of the partition's brokers, or delete the topic"
    )]
    NothingLeft,
}

/// The replica that survives, and the lowest term in which it may begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SurvivorChoice {
    pub node: i32,
    pub survivor: DiskId,
    pub term: u64,
}

/// Chooses the survivor. `silent` lists the brokers that are alive and have not responded.
///
/// # Errors
/// If the partition should not be recovered by force, or cannot be.
pub fn decide(
    reports: &[ReplicaReport],
    silent: &[i32],
    from: Option<i32>,
) -> Result<SurvivorChoice, RecoveryRefusal> {
    if let Some(leader) = reports.iter().find(|r| r.leads) {
        return Err(match leader.damage.clone() {
            Some(why) => RecoveryRefusal::Damaged {
                node: leader.node,
                why,
            },
            None => RecoveryRefusal::HasLeader(leader.node),
        });
    }
    if !silent.is_empty() {
        return Err(RecoveryRefusal::Silent(silent.to_vec()));
    }
    if let Some(supporters) = majority(reports) {
        return Err(RecoveryRefusal::Majority(supporters));
    }
    let survivor = match from {
        Some(node) => named(reports, node)?,
        None => longest(reports)?,
    };
    let known = reports.iter().flat_map(|r| [r.term, r.last.0]).max();
    Ok(SurvivorChoice {
        node: survivor.node,
        survivor: survivor.disk,
        term: known.unwrap_or(0).saturating_add(TERM_GAP),
    })
}

/// The brokers that could elect a leader among themselves, according to the voters that the candidate knows.
fn majority(reports: &[ReplicaReport]) -> Option<Vec<i32>> {
    // Replicas of different generations ignore each other, and none votes for a shorter log.
    let supporters_of = |candidate: &ReplicaReport| -> BTreeMap<DiskId, i32> {
        let can_vote = |r: &&ReplicaReport| r.votes && r.generation == candidate.generation;
        let voters = reports.iter().filter(can_vote);
        let voters = voters.filter(|r| r.last <= candidate.last);
        voters.map(|r| (r.disk, r.node)).collect_btree()
    };
    reports.iter().filter(|r| r.votes).find_map(|known| {
        let supporters = supporters_of(known);
        let has_majority = |voters: &BTreeSet<DiskId>| {
            let count = voters.iter().filter(|v| supporters.contains_key(v)).count();
            2 * count > voters.len()
        };
        let elects = !known.voter_sets.is_empty() && known.voter_sets.iter().all(has_majority);
        let voters: BTreeSet<DiskId> = known.voter_sets.iter().flatten().copied().collect_btree();
        let nodes = voters.iter().filter_map(|v| supporters.get(v).copied());
        elects.then(|| nodes.collect())
    })
}

fn named(reports: &[ReplicaReport], node: i32) -> Result<&ReplicaReport, RecoveryRefusal> {
    let found = reports.iter().find(|r| r.node == node && !r.is_empty());
    let chosen = found.ok_or(RecoveryRefusal::NoReplica(node))?;
    match &chosen.damage {
        Some(why) => Err(RecoveryRefusal::Damaged {
            node,
            why: why.clone(),
        }),
        None => Ok(chosen),
    }
}

fn longest(reports: &[ReplicaReport]) -> Result<&ReplicaReport, RecoveryRefusal> {
    let intact = reports
        .iter()
        .filter(|r| !r.is_empty() && r.damage.is_none());
    let best = intact.max_by_key(|r| (r.rank(), std::cmp::Reverse(r.node)));
    match (best, reports.iter().find(|r| r.damage.is_some())) {
        (Some(best), _) => Ok(best),
        (None, Some(damaged)) => named(reports, damaged.node),
        (None, None) => Err(RecoveryRefusal::NothingLeft),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{Command, CommandResult, ForcedRecovery, Recovery, Refusal};
    use crate::metadata::state::ClusterState;
    use crate::metadata::test_support::{
        TOPIC, assert_done, assert_refused, assert_survives_encoding, cluster, reassign,
    };

    fn replica(node: i32, last: (u64, u64)) -> ReplicaReport {
        ReplicaReport {
            node,
            disk: 10 * node as u64,
            last,
            term: last.0,
            votes: true,
            voter_sets: vec![BTreeSet::from([10, 20, 30])],
            ..ReplicaReport::default()
        }
    }

    fn choice(node: i32, term: u64) -> SurvivorChoice {
        SurvivorChoice {
            node,
            survivor: 10 * node as u64,
            term,
        }
    }

    #[test]
    fn the_only_replica_left_goes_on_in_a_term_far_above_what_anybody_knows() {
        let alone = ReplicaReport {
            term: 9,
            ..replica(2, (7, 50))
        };
        assert_eq!(decide(&[alone], &[], None), Ok(choice(2, 1_009)));
    }

    #[test]
    fn of_several_that_cannot_elect_the_longest_log_goes_on_unless_another_is_named() {
        let five = vec![BTreeSet::from([10, 20, 30, 40, 50])];
        let of_five = |node, last| ReplicaReport {
            voter_sets: five.clone(),
            ..replica(node, last)
        };
        let reports = [of_five(1, (7, 90)), of_five(2, (8, 40))];
        assert_eq!(decide(&reports, &[], None).map(|c| c.node), Ok(2));
        assert_eq!(decide(&reports, &[], Some(1)), Ok(choice(1, 1_008)));
        assert_eq!(
            decide(&reports, &[], Some(3)),
            Err(RecoveryRefusal::NoReplica(3))
        );
    }

    #[test]
    fn a_partition_that_may_have_or_elect_a_leader_is_not_recovered() {
        let two = [replica(1, (7, 90)), replica(2, (7, 80))];
        let refused = decide(&two, &[], Some(1));
        assert_eq!(refused, Err(RecoveryRefusal::Majority(vec![1, 2])));
        let led = ReplicaReport {
            leads: true,
            ..replica(3, (7, 80))
        };
        assert_eq!(
            decide(&[led], &[], None),
            Err(RecoveryRefusal::HasLeader(3))
        );
        let silent = decide(&[replica(1, (7, 90))], &[2], None);
        assert_eq!(silent, Err(RecoveryRefusal::Silent(vec![2])));
    }

    #[test]
    fn a_corrupt_leader_is_not_reported_as_needing_no_recovery() {
        let only = ReplicaReport {
            leads: true,
            damage: Some("a wrong checksum".into()),
            ..replica(1, (7, 80))
        };
        let refusal = decide(&[only], &[], None).unwrap_err().to_string();
        assert_eq!(
            refusal,
            "the replica on broker 1 is corrupt: a wrong checksum"
        );
    }

    #[test]
    fn a_voter_that_cannot_vote_makes_no_majority_nor_does_one_of_another_generation() {
        let mut reports = [replica(1, (7, 90)), replica(2, (7, 95))];
        reports[1].votes = false;
        reports[1].damage = Some("a torn row".into());
        assert_eq!(decide(&reports, &[], None).map(|c| c.node), Ok(1));
        assert!(matches!(
            decide(&reports, &[], Some(2)),
            Err(RecoveryRefusal::Damaged { node: 2, .. })
        ));
        reports[1] = replica(2, (7, 95));
        reports[0].generation = 1;
        assert_eq!(decide(&reports, &[], None).map(|c| c.node), Ok(1));
    }

    #[test]
    fn while_members_change_both_halves_must_be_there() {
        let changing = ReplicaReport {
            voter_sets: vec![BTreeSet::from([10, 20, 30]), BTreeSet::from([10, 40, 50])],
            ..replica(1, (7, 90))
        };
        let reports = [changing, replica(2, (7, 90))];
        // The second replica knows only the first set of voters, and both together are a majority
        // of it.
        assert!(matches!(
            decide(&reports, &[], None),
            Err(RecoveryRefusal::Majority(_))
        ));
        assert_eq!(decide(&reports[..1], &[], None).map(|c| c.node), Ok(1));
    }

    /// The group was being reassigned to other brokers, all of which are lost.
    #[test]
    fn a_replica_with_an_older_membership_gets_no_vote_from_newer_ones() {
        let before = replica(3, (7, 80));
        let on_its_way = |node| ReplicaReport {
            voter_sets: vec![BTreeSet::from([10, 20, 30]), BTreeSet::from([40, 50, 60])],
            ..replica(node, (7, 90))
        };
        let reports = [before, on_its_way(1), on_its_way(2)];
        assert_eq!(decide(&reports, &[], None).map(|c| c.node), Ok(1));
    }

    #[test]
    fn where_nothing_is_left_nothing_is_recovered() {
        let refused = decide(&[replica(1, (0, 0))], &[], None);
        assert_eq!(refused, Err(RecoveryRefusal::NothingLeft));
    }

    fn forced(generation: u32, survivor: u64, target: &[i32]) -> Command {
        Command::Recover(ForcedRecovery {
            topic: TOPIC,
            partition: 0,
            recovery: Recovery {
                generation,
                survivor,
                term: 1_000,
                ..Recovery::default()
            },
            target: target.to_vec(),
        })
    }

    #[test]
    fn a_recovery_happens_once_and_ends_reassignments_and_bootstrapping() {
        let mut s = cluster(&[1, 2, 3]);
        reassign(&mut s, Some(&[2, 3, 4]));
        assert_done(s.apply(forced(1, 10, &[1, 4])));
        let again = s.apply(forced(1, 20, &[2]));
        assert_refused(again, Refusal::Recovered { now: 1 });
        let topic = s.topic("t").unwrap().clone();
        assert_eq!(topic.generation(0), 1);
        assert_eq!(topic.reassignment(0).unwrap().adding, [4]);
        assert_eq!(topic.bootstrap_disk(&s, 0), None);
        assert!(topic.initial_voters(&s, 0).is_empty());
        assert_survives_encoding(&s);
        // The survivor is lost too, before or after.
        assert_done(s.apply(forced(2, 40, &[4])));
        assert_eq!(s.topic("t").unwrap().reassignment(0), None);
    }

    #[test]
    fn what_lost_metadata_may_have_decided_is_not_decided_again() {
        let mut s = cluster(&[1, 2, 3]);
        let ids = |s: &mut ClusterState| match s.apply(Command::AllocateProducerIds { node: 1 }) {
            CommandResult::ProducerIds { first } => first,
            other => unreachable!("{other:?}"),
        };
        let before = ids(&mut s);
        assert!(s.topic("t").unwrap().bootstrap_disk(&s, 0).is_some());
        let recovered = Command::MetadataRecovered { generation: 1 };
        assert_done(s.apply(recovered));
        assert!(ids(&mut s) > before + 1_000_000, "others were given some");
        let topic = s.topic("t").unwrap().clone();
        assert_eq!(
            topic.bootstrap_disk(&s, 0),
            None,
            "it may have been moved away"
        );
        assert_survives_encoding(&s);
        // The lost metadata may have recovered the partition, with this number.
        let now = CommandResult::Refused(Refusal::Recovered { now: 0 });
        assert_eq!(s.apply(forced(1, 10, &[1, 4])), now);
        let next = s.next_generation(&topic, 0);
        assert_done(s.apply(forced(next, 10, &[1, 4])));
        let topic = s.topic("t").unwrap();
        assert_eq!(topic.recent_recoveries(0), 1);
        assert_eq!(s.next_generation(topic, 0), next + 1);
    }

    #[test]
    fn only_a_disk_that_a_broker_has_survives() {
        let mut s = cluster(&[1]);
        for wrong in [forced(1, 99, &[1]), forced(1, 10, &[2]), forced(1, 10, &[])] {
            assert!(matches!(s.apply(wrong), CommandResult::Refused(_)));
        }
        assert_eq!(s.topic("t").unwrap().generation(0), 0);
    }
}
