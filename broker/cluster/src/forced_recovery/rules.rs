//! Whether a partition that has lost its majority may be recovered by force, and from which replica. Pure.
//!
//! Promise: a group that has a leader, or could elect one, is left alone. Otherwise the replica
//! with the longest log survives, as in an election of Raft. Each recovery begins a new generation
//! of the group. The command names that generation, so two operators at a time recover a partition
//! only once.
//! Not here: what a disk does about it (`generations`), asking the brokers (`partition`, `operator`).

use crate::metadata::recoveries::TERMS_APART;
use logd_proto::collect::CollectBTree;
use logd_replication::raft::DiskId;
use std::collections::{BTreeMap, BTreeSet};

/// What a broker has of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Held {
    pub node: i32,
    pub disk: DiskId,
    pub generation: u32,
    /// Term and index of its last entry; zeros for none.
    pub last: (u64, u64),
    pub end_offset: i64,
    /// What it knows to be committed; a replica that is not open does not say.
    pub high_watermark: Option<i64>,
    /// The latest term it knows of.
    pub term: u64,
    /// It leads, and a majority hears it.
    pub leads: bool,
    /// It is open and may vote.
    pub votes: bool,
    /// Why it cannot be read.
    pub damage: Option<String>,
    /// The voters it knows of; two sets while they are being changed.
    pub electorates: Vec<BTreeSet<DiskId>>,
}

impl Held {
    fn is_empty(&self) -> bool {
        self.last == (0, 0)
    }

    /// Replicas are compared by this, and the greatest survives.
    fn standing(&self) -> (u32, (u64, u64)) {
        (self.generation, self.last)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefusal {
    #[error("it has a leader, broker {0}: no recovery is needed")]
    Led(i32),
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
pub struct Choice {
    pub node: i32,
    pub survivor: DiskId,
    pub term: u64,
}

/// Which replica should survive? `silent`: brokers that are alive and have not answered.
///
/// # Errors
/// Why it should not be recovered by force, or cannot be.
pub fn decide(held: &[Held], silent: &[i32], from: Option<i32>) -> Result<Choice, RecoveryRefusal> {
    if let Some(leader) = held.iter().find(|h| h.leads) {
        return Err(RecoveryRefusal::Led(leader.node));
    }
    if !silent.is_empty() {
        return Err(RecoveryRefusal::Silent(silent.to_vec()));
    }
    if let Some(able) = majority(held) {
        return Err(RecoveryRefusal::Majority(able));
    }
    let survivor = match from {
        Some(node) => named(held, node)?,
        None => longest(held)?,
    };
    let known = held.iter().flat_map(|h| [h.term, h.last.0]).max();
    Ok(Choice {
        node: survivor.node,
        survivor: survivor.disk,
        term: known.unwrap_or(0).saturating_add(TERMS_APART),
    })
}

/// Brokers that could elect a leader among themselves, going by the voters that this leader knows.
fn majority(held: &[Held]) -> Option<Vec<i32>> {
    // Replicas of different generations do not hear each other, and none votes for a shorter log.
    let able_with = |candidate: &Held| -> BTreeMap<DiskId, i32> {
        let like_it = |h: &&Held| h.votes && h.generation == candidate.generation;
        let voters = held.iter().filter(like_it);
        let voters = voters.filter(|h| h.last <= candidate.last);
        voters.map(|h| (h.disk, h.node)).collect_btree()
    };
    held.iter().filter(|h| h.votes).find_map(|known| {
        let able = able_with(known);
        let carried = |voters: &BTreeSet<DiskId>| {
            let there = voters.iter().filter(|v| able.contains_key(v)).count();
            2 * there > voters.len()
        };
        let elects = !known.electorates.is_empty() && known.electorates.iter().all(carried);
        let voters: BTreeSet<DiskId> = known.electorates.iter().flatten().copied().collect_btree();
        let nodes = voters.iter().filter_map(|v| able.get(v).copied());
        elects.then(|| nodes.collect())
    })
}

fn named(held: &[Held], node: i32) -> Result<&Held, RecoveryRefusal> {
    let there = held.iter().find(|h| h.node == node && !h.is_empty());
    let chosen = there.ok_or(RecoveryRefusal::NoReplica(node))?;
    match &chosen.damage {
        Some(why) => Err(RecoveryRefusal::Damaged {
            node,
            why: why.clone(),
        }),
        None => Ok(chosen),
    }
}

fn longest(held: &[Held]) -> Result<&Held, RecoveryRefusal> {
    let whole = held.iter().filter(|h| !h.is_empty() && h.damage.is_none());
    let best = whole.max_by_key(|h| (h.standing(), std::cmp::Reverse(h.node)));
    match (best, held.iter().find(|h| h.damage.is_some())) {
        (Some(best), _) => Ok(best),
        (None, Some(damaged)) => named(held, damaged.node),
        (None, None) => Err(RecoveryRefusal::NothingLeft),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::Command;
    use crate::metadata::command::Recovery;
    use crate::metadata::command::TopicId;
    use crate::metadata::command::{Answer, Forced, Refusal};
    use crate::metadata::state::ClusterState;
    use crate::metadata::targets::tests::{ask, cluster};
    use logd_proto::Uuid;

    fn replica(node: i32, last: (u64, u64)) -> Held {
        Held {
            node,
            disk: 10 * node as u64,
            last,
            term: last.0,
            votes: true,
            electorates: vec![BTreeSet::from([10, 20, 30])],
            ..Held::default()
        }
    }

    fn choice(node: i32, term: u64) -> Choice {
        Choice {
            node,
            survivor: 10 * node as u64,
            term,
        }
    }

    #[test]
    fn the_only_replica_left_goes_on_in_a_term_far_above_what_anybody_knows() {
        let alone = Held {
            term: 9,
            ..replica(2, (7, 50))
        };
        assert_eq!(decide(&[alone], &[], None), Ok(choice(2, 1_009)));
    }

    #[test]
    fn of_several_that_cannot_elect_the_longest_log_goes_on_unless_another_is_named() {
        let five = vec![BTreeSet::from([10, 20, 30, 40, 50])];
        let of_five = |node, last| Held {
            electorates: five.clone(),
            ..replica(node, last)
        };
        let held = [of_five(1, (7, 90)), of_five(2, (8, 40))];
        assert_eq!(decide(&held, &[], None).map(|c| c.node), Ok(2));
        assert_eq!(decide(&held, &[], Some(1)), Ok(choice(1, 1_008)));
        assert_eq!(
            decide(&held, &[], Some(3)),
            Err(RecoveryRefusal::NoReplica(3))
        );
    }

    #[test]
    fn what_can_help_itself_is_left_alone() {
        let two = [replica(1, (7, 90)), replica(2, (7, 80))];
        let refused = decide(&two, &[], Some(1));
        assert_eq!(refused, Err(RecoveryRefusal::Majority(vec![1, 2])));
        let led = Held {
            leads: true,
            ..replica(3, (7, 80))
        };
        assert_eq!(decide(&[led], &[], None), Err(RecoveryRefusal::Led(3)));
        let silent = decide(&[replica(1, (7, 90))], &[2], None);
        assert_eq!(silent, Err(RecoveryRefusal::Silent(vec![2])));
    }

    #[test]
    fn a_voter_that_cannot_vote_makes_no_majority_nor_does_one_of_another_generation() {
        let mut held = [replica(1, (7, 90)), replica(2, (7, 95))];
        held[1].votes = false;
        held[1].damage = Some("a torn row".into());
        assert_eq!(decide(&held, &[], None).map(|c| c.node), Ok(1));
        assert!(matches!(
            decide(&held, &[], Some(2)),
            Err(RecoveryRefusal::Damaged { node: 2, .. })
        ));
        held[1] = replica(2, (7, 95));
        held[0].generation = 1;
        assert_eq!(decide(&held, &[], None).map(|c| c.node), Ok(1));
    }

    #[test]
    fn while_members_change_both_halves_must_be_there() {
        let changing = Held {
            electorates: vec![BTreeSet::from([10, 20, 30]), BTreeSet::from([10, 40, 50])],
            ..replica(1, (7, 90))
        };
        let held = [changing, replica(2, (7, 90))];
        // The second replica knows only the first set of voters, and both together are a majority
        // of it.
        assert!(matches!(
            decide(&held, &[], None),
            Err(RecoveryRefusal::Majority(_))
        ));
        assert_eq!(decide(&held[..1], &[], None).map(|c| c.node), Ok(1));
    }

    /// A group that was moving to other brokers, all of which are lost.
    #[test]
    fn whoever_does_not_know_of_the_new_voters_is_elected_by_nobody_who_does() {
        let before = replica(3, (7, 80));
        let on_its_way = |node| Held {
            electorates: vec![BTreeSet::from([10, 20, 30]), BTreeSet::from([40, 50, 60])],
            ..replica(node, (7, 90))
        };
        let held = [before, on_its_way(1), on_its_way(2)];
        assert_eq!(decide(&held, &[], None).map(|c| c.node), Ok(1));
    }

    #[test]
    fn where_nothing_is_left_nothing_is_recovered() {
        let refused = decide(&[replica(1, (0, 0))], &[], None);
        assert_eq!(refused, Err(RecoveryRefusal::NothingLeft));
    }

    fn forced(generation: u32, survivor: u64, target: &[i32]) -> Command {
        Command::Recover(Forced {
            topic: TopicId(Uuid::from_bytes([1; 16])),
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
    fn a_recovery_happens_once_and_ends_moves_and_founding() {
        let mut s = cluster(&[1, 2, 3]);
        ask(&mut s, Some(&[2, 3, 4]));
        assert_eq!(s.apply(forced(1, 10, &[1, 4])), Answer::Done);
        let again = s.apply(forced(1, 20, &[2]));
        assert_eq!(again, Answer::Refused(Refusal::Recovered { now: 1 }));
        let topic = s.topic("t").unwrap().clone();
        assert_eq!(topic.generation(0), 1);
        assert_eq!(topic.moving(0).unwrap().adding, [4]);
        assert_eq!(topic.founder(&s, 0), None);
        assert!(topic.founders(&s, 0).is_empty());
        assert_eq!(ClusterState::decode(&s.encode().unwrap()).unwrap(), s);
        // The survivor is lost too, before or after.
        assert_eq!(s.apply(forced(2, 40, &[4])), Answer::Done);
        assert_eq!(s.topic("t").unwrap().moving(0), None);
    }

    #[test]
    fn what_lost_metadata_may_have_decided_is_not_decided_again() {
        let mut s = cluster(&[1, 2, 3]);
        let ids = |s: &mut ClusterState| match s.apply(Command::AllocateProducerIds { node: 1 }) {
            Answer::ProducerIds { first } => first,
            other => unreachable!("{other:?}"),
        };
        let before = ids(&mut s);
        assert!(s.topic("t").unwrap().founder(&s, 0).is_some());
        let recovered = Command::MetadataRecovered { generation: 1 };
        assert_eq!(s.apply(recovered), Answer::Done);
        assert!(ids(&mut s) > before + 1_000_000, "others were given some");
        let topic = s.topic("t").unwrap().clone();
        assert_eq!(topic.founder(&s, 0), None, "it may have been moved away");
        assert_eq!(ClusterState::decode(&s.encode().unwrap()).unwrap(), s);
        // The lost metadata may have recovered the partition, with this number.
        let now = Answer::Refused(Refusal::Recovered { now: 0 });
        assert_eq!(s.apply(forced(1, 10, &[1, 4])), now);
        let next = s.next_generation(&topic, 0);
        assert_eq!(s.apply(forced(next, 10, &[1, 4])), Answer::Done);
        let topic = s.topic("t").unwrap();
        assert_eq!(topic.recoveries_lately(0), 1);
        assert_eq!(s.next_generation(topic, 0), next + 1);
    }

    #[test]
    fn only_a_disk_that_a_broker_has_survives() {
        let mut s = cluster(&[1]);
        for wrong in [forced(1, 99, &[1]), forced(1, 10, &[2]), forced(1, 10, &[])] {
            assert!(matches!(s.apply(wrong), Answer::Refused(_)));
        }
        assert_eq!(s.topic("t").unwrap().generation(0), 0);
    }
}
