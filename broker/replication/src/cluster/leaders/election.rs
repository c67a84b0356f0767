//! Which replica of a leaderless group campaigns, and when. Pure.

use crate::raft::DiskId;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long a candidate waits for each better one, which may be unable to reach a majority.
const TURN: Duration = Duration::from_secs(2);

/// The time that an election gets before the next one begins. It doubles, so that slow disks complete one eventually.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_DOUBLINGS_MAX: u32 = 5;

/// The greatest campaigns first: the longest log, then a replica that has written since it was opened, then the
/// preferred order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    last: (u64, u64),
    is_warm: bool,
    preference: Reverse<usize>,
    disk: DiskId,
}

impl Candidate {
    pub fn new(disk: DiskId, last: (u64, u64), fresh: bool, preference: usize) -> Self {
        Self {
            last,
            is_warm: !fresh,
            preference: Reverse(preference),
            disk,
        }
    }
}

/// Counts the replicas that have no leader, from the view of one candidate.
pub(super) struct PreVote {
    own: Candidate,
    granting: BTreeSet<DiskId>,
    better: usize,
}

impl PreVote {
    pub fn new(own: Candidate) -> Self {
        Self {
            own,
            granting: [own.disk].into(),
            better: 0,
        }
    }

    /// A learner does not campaign, but grants votes: it may not have received its promotion yet.
    pub fn add(&mut self, peer: Candidate, may_campaign: bool) {
        if peer.last <= self.own.last {
            self.granting.insert(peer.disk);
        }
        self.better += usize::from(may_campaign && peer > self.own);
    }

    /// The number of better candidates, if a majority of each voter set would vote for this one. There are two sets
    /// during joint consensus.
    pub fn position(&self, voter_sets: &[BTreeSet<DiskId>]) -> Option<usize> {
        let has_majority =
            |set: &BTreeSet<DiskId>| 2 * set.intersection(&self.granting).count() > set.len();
        voter_sets.iter().all(has_majority).then_some(self.better)
    }
}

/// Paces one replica's elections while its group has no leader.
#[derive(Debug)]
pub(super) struct ElectionTimer {
    pub began: Instant,
    term: u64,
    elections: u32,
    /// The last election's timeout.
    not_before: Instant,
    /// Since when the better candidates could have campaigned.
    deferring_since: Instant,
}

impl ElectionTimer {
    pub fn new(term: u64, now: Instant) -> Self {
        Self {
            began: now,
            term,
            elections: 0,
            not_before: now,
            deferring_since: now,
        }
    }

    /// Notes the highest term of any replica. A new one means that an election has begun.
    pub fn observe(&mut self, term: u64, now: Instant) {
        if term > self.term {
            self.not_before = now + BACKOFF_MIN * (1 << self.elections.min(BACKOFF_DOUBLINGS_MAX));
            (self.term, self.deferring_since) = (term, self.not_before);
            self.elections += 1;
        }
    }

    /// The pre-vote failed, so the better candidates may have had no chance either.
    pub fn postpone(&mut self, now: Instant) {
        self.deferring_since = self.not_before.max(now);
    }

    /// Whether the candidate with `better` others before it campaigns now. If so, that election is noted.
    pub fn start_if_due(&mut self, better: usize, now: Instant) -> bool {
        let is_due = now >= self.deferring_since + TURN * better as u32;
        if is_due {
            self.observe(self.term + 1, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position of the first of these voters of a group of three.
    fn position(candidates: &[Candidate]) -> Option<usize> {
        let mut pre_vote = PreVote::new(candidates[0]);
        candidates[1..].iter().for_each(|c| pre_vote.add(*c, true));
        pre_vote.position(&[[1, 2, 3].into()])
    }

    #[test]
    fn the_longest_log_goes_first_then_a_warm_replica_then_the_preferred() {
        let preferred = Candidate::new(1, (3, 9), true, 0);
        let equal = Candidate::new(3, (3, 9), true, 2);
        assert_eq!(position(&[preferred, equal]), Some(0));
        assert_eq!(position(&[equal, preferred]), Some(1));
        for (last, fresh) in [((3, 10), true), ((4, 1), true), ((3, 9), false)] {
            let better = Candidate::new(2, last, fresh, 1);
            assert_eq!(position(&[better, preferred, equal]), Some(0));
            assert_eq!(position(&[preferred, better, equal]), Some(1));
        }
    }

    #[test]
    fn a_longer_log_grants_no_vote_and_a_learner_does_not_campaign() {
        let own = Candidate::new(1, (3, 9), false, 1);
        let longer = Candidate::new(2, (3, 10), false, 0);
        assert_eq!(position(&[own, longer]), None);
        let mut pre_vote = PreVote::new(own);
        pre_vote.add(Candidate::new(2, (3, 9), false, 0), false);
        assert_eq!(pre_vote.position(&[[1, 2, 3].into()]), Some(0));
    }

    #[test]
    fn a_pre_vote_needs_a_majority_of_each_voter_set() {
        let wins = |voter_sets: &[BTreeSet<DiskId>], peers: &[DiskId]| {
            let candidate = |disk| Candidate::new(disk, (1, 1), false, 0);
            let mut pre_vote = PreVote::new(candidate(1));
            peers.iter().for_each(|p| pre_vote.add(candidate(*p), true));
            pre_vote.position(voter_sets).is_some()
        };
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5]));
        let (single, joint) = ([old.clone()], [old, new]);
        assert!(!wins(&single, &[]));
        assert!(!wins(&single, &[4, 5]), "non-voters");
        assert!(wins(&single, &[3]));
        assert!(!wins(&joint, &[2, 3]));
        assert!(wins(&joint, &[2, 5]));
        assert!(!wins(&[[1, 2].into()], &[]), "half");
    }

    #[tokio::test]
    async fn elections_get_longer_and_a_worse_candidate_waits_its_turn() {
        let began = Instant::now();
        let starts = |better| {
            let mut timer = ElectionTimer::new(7, began);
            let times = (0..25_000).step_by(250);
            times
                .filter(|ms| timer.start_if_due(better, began + Duration::from_millis(*ms)))
                .collect::<Vec<_>>()
        };
        assert_eq!(starts(0), [0, 250, 750, 1750, 3750, 7750, 15750, 23750]);
        assert_eq!(starts(1)[..2], [2000, 4250]);

        let mut timer = ElectionTimer::new(7, began);
        timer.observe(8, began + TURN);
        assert!(
            !timer.start_if_due(1, began + 2 * TURN),
            "another's election"
        );
        timer.postpone(began + 5 * TURN);
        assert!(!timer.start_if_due(1, began + 5 * TURN));
        assert!(timer.start_if_due(0, began + 5 * TURN));
    }
}
