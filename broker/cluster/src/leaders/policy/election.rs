//! Which replica of a leaderless group campaigns, and when. Pure.

use logd_proto::rpc::peer as rpc;
use logd_replication::raft::{DiskId, ElectionState};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long a candidate waits for each better one, which may be unable to reach a majority.
const TURN: Duration = Duration::from_secs(2);

/// The time that an election gets before the next one begins. It doubles, so that slow disks complete one eventually.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_DOUBLINGS_MAX: u32 = 5;

/// Concurrent elections wait for each other, so each one adds this to the time that all of them get, up to a limit.
const TIME_PER_ELECTION: Duration = Duration::from_micros(500);
const SHARED_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// For this long, a new group is left to its preferred leader to bootstrap.
const LATE_BOOTSTRAP_DELAY: Duration = Duration::from_secs(3);

/// Whose votes a replica needs.
#[derive(Debug)]
pub enum Electorate {
    /// The replica is a voter. There are two sets during joint consensus.
    Voters(Vec<BTreeSet<DiskId>>),
    /// The group may not exist yet, and the replica may bootstrap it with these voters.
    Bootstrap(BTreeSet<DiskId>),
    /// The replica must not campaign.
    Ineligible,
}

/// The outcome of one pre-vote for one leaderless replica.
pub struct PreVoteRound<'a> {
    pub disk: DiskId,
    pub own: &'a ElectionState,
    pub electorate: Electorate,
    /// The assigned replicas, the preferred leader first.
    pub preference: &'a [DiskId],
    pub responses: &'a [(DiskId, &'a rpc::PreVote)],
    pub disk_is_stalled: &'a dyn Fn(DiskId) -> bool,
    /// Whether a broker, this one included, reports its shutdown in its heartbeats.
    pub is_stopping: &'a dyn Fn(DiskId) -> bool,
}

impl PreVoteRound<'_> {
    /// The number of better candidates, if this replica could win an election.
    fn position(&self) -> Option<usize> {
        // A leader names no log position. A follower that still has one only withholds its vote.
        if self
            .responses
            .iter()
            .any(|(_, r)| r.led && r.last.is_none())
        {
            return None;
        }
        let voter_sets = match &self.electorate {
            Electorate::Voters(sets) => &sets[..],
            Electorate::Bootstrap(voters) => {
                // A voter that is still opening its replica may bootstrap the group itself.
                let mut present = self
                    .responses
                    .iter()
                    .filter(|(disk, _)| voters.contains(disk) && !(self.disk_is_stalled)(*disk));
                present
                    .all(|(_, r)| grants_pre_vote(r))
                    .then_some(std::slice::from_ref(voters))?
            }
            Electorate::Ineligible => return None,
        };
        let candidate = |disk, last, fresh| {
            let rank = self.preference.iter().position(|d| *d == disk);
            Candidate {
                stays: !(self.is_stopping)(disk),
                ..Candidate::new(disk, last, fresh, rank.unwrap_or(self.preference.len()))
            }
        };
        let mut tally = PreVoteTally::new(candidate(self.disk, self.own.last, self.own.fresh));
        for (disk, response) in self.responses.iter().filter(|(_, r)| grants_pre_vote(r)) {
            let last = response.last.map_or((0, 0), |id| (id.term, id.index));
            tally.add(candidate(*disk, last, response.fresh), response.votes);
        }
        tally.position(voter_sets)
    }
}

pub fn highest_term(own: &ElectionState, responses: &[(DiskId, &rpc::PreVote)]) -> u64 {
    responses
        .iter()
        .map(|(_, r)| r.term)
        .fold(own.term, u64::max)
}

/// Whether the sender of `response` would take part in an election. A broker answers with the default
/// if its replica is not open or must not vote. The field `votes` cannot decide this: a learner
/// that has not yet received its promotion also grants votes.
fn grants_pre_vote(response: &rpc::PreVote) -> bool {
    !response.led && *response != rpc::PreVote::default()
}

/// Whether another election began or ended between two observations of one replica.
pub fn election_intervened(before: &ElectionState, now: &ElectionState) -> bool {
    now.leads || now.term != before.term || (now.leader.is_some() && now.leader != before.leader)
}

/// The greatest campaigns first: the longest log, then a broker that is not stopping, then a replica that has written since
/// it was opened, then the preferred order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last: (u64, u64),
    stays: bool,
    is_warm: bool,
    preference: Reverse<usize>,
    disk: DiskId,
}

impl Candidate {
    fn new(disk: DiskId, last: (u64, u64), fresh: bool, preference: usize) -> Self {
        Self {
            last,
            stays: true,
            is_warm: !fresh,
            preference: Reverse(preference),
            disk,
        }
    }
}

/// Counts the replicas that have no leader, from the view of one candidate.
struct PreVoteTally {
    own: Candidate,
    granting: BTreeSet<DiskId>,
    better: usize,
}

impl PreVoteTally {
    fn new(own: Candidate) -> Self {
        Self {
            own,
            granting: [own.disk].into(),
            better: 0,
        }
    }

    /// A learner does not campaign, but grants votes: it may not have received its promotion yet.
    fn add(&mut self, peer: Candidate, may_campaign: bool) {
        if peer.last <= self.own.last {
            self.granting.insert(peer.disk);
        }
        self.better += usize::from(may_campaign && peer > self.own);
    }

    /// The number of better candidates, if a majority of each voter set would vote for this one. There are two sets
    /// during joint consensus.
    fn position(&self, voter_sets: &[BTreeSet<DiskId>]) -> Option<usize> {
        let has_majority =
            |set: &BTreeSet<DiskId>| 2 * set.intersection(&self.granting).count() > set.len();
        voter_sets.iter().all(has_majority).then_some(self.better)
    }
}

/// Paces one replica's elections while its group has no leader.
#[derive(Debug)]
pub struct ElectionTimer {
    pub began: Instant,
    term: u64,
    elections: u32,
    /// The last election's timeout.
    not_before: Instant,
    /// Since when the better candidates could have campaigned.
    deferring_since: Instant,
    /// When the last election was noticed.
    election_began: Option<Instant>,
}

/// How long to leave an election alone, given the timers of all leaderless replicas. Otherwise thousands of elections
/// would time out while they wait for the CPU, and their repetitions would delay the rest further.
pub fn shared_timeout<'a>(
    timers: impl Iterator<Item = &'a ElectionTimer>,
    now: Instant,
) -> Duration {
    let running = timers.filter(|timer| timer.is_electing(SHARED_TIMEOUT_MAX, now));
    let timeout = (TIME_PER_ELECTION * running.count() as u32).min(SHARED_TIMEOUT_MAX);
    // A few elections are paced by their own timers alone.
    match timeout > BACKOFF_MIN {
        true => timeout,
        false => Duration::ZERO,
    }
}

impl ElectionTimer {
    pub fn new(term: u64, now: Instant) -> Self {
        Self {
            began: now,
            term,
            elections: 0,
            not_before: now,
            deferring_since: now,
            election_began: None,
        }
    }

    /// Whether an election began less than `timeout` ago.
    pub fn is_electing(&self, timeout: Duration, now: Instant) -> bool {
        self.election_began
            .is_some_and(|began| now - began < timeout)
    }

    /// Whether the replica starts an election after this pre-vote.
    pub fn should_campaign(&mut self, round: &PreVoteRound<'_>, now: Instant) -> bool {
        self.observe(highest_term(round.own, round.responses), now);
        let Some(position) = round.position() else {
            self.postpone(now);
            return false;
        };
        let may_begin = round.own.votes || now - self.began >= LATE_BOOTSTRAP_DELAY;
        may_begin && self.start_if_due(position, now)
    }

    /// Records the highest term of any replica. A new one means that an election has begun.
    fn observe(&mut self, term: u64, now: Instant) {
        if term > self.term {
            self.not_before = now + BACKOFF_MIN * (1 << self.elections.min(BACKOFF_DOUBLINGS_MAX));
            (self.term, self.deferring_since) = (term, self.not_before);
            self.elections += 1;
            self.election_began = Some(now);
        }
    }

    /// The pre-vote failed, so the better candidates may have had no chance either.
    fn postpone(&mut self, now: Instant) {
        self.deferring_since = self.not_before.max(now);
    }

    /// Whether the candidate with `better` others before it campaigns now. If so, that election is recorded.
    fn start_if_due(&mut self, better: usize, now: Instant) -> bool {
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

    #[test]
    fn the_timeout_of_elections_grows_with_the_number_that_are_running() {
        let now = Instant::now();
        let timeout = |running: usize, waiting: usize, at| {
            let mut timers: Vec<_> = (0..running + waiting)
                .map(|_| ElectionTimer::new(1, now))
                .collect();
            for timer in &mut timers[..running] {
                assert!(timer.start_if_due(0, now));
            }
            shared_timeout(timers.iter(), at)
        };
        assert_eq!(timeout(500, 10_000, now), Duration::ZERO);
        assert_eq!(timeout(4_000, 0, now), Duration::from_secs(2));
        assert_eq!(timeout(50_000, 0, now), SHARED_TIMEOUT_MAX);
        assert_eq!(timeout(50_000, 0, now + SHARED_TIMEOUT_MAX), Duration::ZERO);
    }

    /// The position of the first of these voters of a group of three.
    fn position(candidates: &[Candidate]) -> Option<usize> {
        let mut pre_vote = PreVoteTally::new(candidates[0]);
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
    fn a_stopping_broker_goes_first_only_with_the_longest_log() {
        let stopping = |last| Candidate {
            stays: false,
            ..Candidate::new(1, last, false, 0)
        };
        let other = Candidate::new(2, (3, 9), true, 1);
        assert_eq!(position(&[other, stopping((3, 9))]), Some(0));
        assert_eq!(position(&[stopping((3, 9)), other]), Some(1));
        assert_eq!(position(&[stopping((3, 10)), other]), Some(0));
    }

    #[test]
    fn a_longer_log_grants_no_vote_and_a_learner_does_not_campaign() {
        let own = Candidate::new(1, (3, 9), false, 1);
        let longer = Candidate::new(2, (3, 10), false, 0);
        assert_eq!(position(&[own, longer]), None);
        let mut pre_vote = PreVoteTally::new(own);
        pre_vote.add(Candidate::new(2, (3, 9), false, 0), false);
        assert_eq!(pre_vote.position(&[[1, 2, 3].into()]), Some(0));
    }

    #[test]
    fn a_pre_vote_needs_a_majority_of_each_voter_set() {
        let wins = |voter_sets: &[BTreeSet<DiskId>], peers: &[DiskId]| {
            let candidate = |disk| Candidate::new(disk, (1, 1), false, 0);
            let mut pre_vote = PreVoteTally::new(candidate(1));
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

    #[test]
    fn a_learner_grants_a_pre_vote_and_a_broker_without_the_replica_does_not() {
        let absent = rpc::PreVote::default();
        assert!(!grants_pre_vote(&absent));
        assert!(grants_pre_vote(&rpc::PreVote { term: 3, ..absent }));
        assert!(grants_pre_vote(&rpc::PreVote {
            last: Some(rpc::LogId::default()),
            ..absent
        }));
        assert!(!grants_pre_vote(&rpc::PreVote {
            led: true,
            ..absent
        }));
    }

    #[test]
    fn a_pre_vote_is_void_after_another_election() {
        let at = |term, leader| ElectionState {
            term,
            leader,
            ..ElectionState::default()
        };
        assert!(!election_intervened(&at(3, Some(2)), &at(3, Some(2))));
        assert!(!election_intervened(&at(3, Some(2)), &at(3, None)));
        assert!(election_intervened(&at(3, Some(2)), &at(4, None)));
        assert!(election_intervened(&at(4, None), &at(4, Some(3))));
    }

    /// The second in which the preferred disk 1 first campaigns, if disk 2 grants its pre-vote and disk 3 responds with `third`.
    fn first_campaign(
        electorate: Electorate,
        third: rpc::PreVote,
        is_stalled: bool,
    ) -> Option<u64> {
        let own = ElectionState {
            votes: matches!(electorate, Electorate::Voters(_)),
            ..ElectionState::default()
        };
        let round = PreVoteRound {
            disk: 1,
            own: &own,
            electorate,
            preference: &[1, 2, 3],
            responses: &[(2, &voter(0)), (3, &third)],
            disk_is_stalled: &|disk| disk == 3 && is_stalled,
            is_stopping: &|_| false,
        };
        let began = Instant::now();
        let mut timer = ElectionTimer::new(0, began);
        (0..10).find(|second| timer.should_campaign(&round, began + Duration::from_secs(*second)))
    }

    fn voter(index: u64) -> rpc::PreVote {
        rpc::PreVote {
            votes: true,
            last: Some(rpc::LogId { term: 0, index }),
            ..rpc::PreVote::default()
        }
    }

    #[test]
    fn a_leader_prevents_an_election_and_its_follower_only_withholds_a_vote() {
        let with = |third| first_campaign(Electorate::Voters(vec![[1, 2, 3].into()]), third, false);
        let follower = rpc::PreVote {
            led: true,
            ..voter(5)
        };
        assert_eq!(with(voter(0)), Some(0));
        assert_eq!(with(voter(5)), Some(2), "the longer log goes first");
        assert_eq!(with(follower), Some(0));
        assert_eq!(
            with(rpc::PreVote {
                last: None,
                ..follower
            }),
            None
        );
        assert_eq!(
            first_campaign(Electorate::Ineligible, voter(0), false),
            None
        );
    }

    #[test]
    fn a_late_bootstrap_waits_for_a_voter_that_is_opening_unless_its_disk_hangs() {
        let with = |third, is_stalled| {
            first_campaign(Electorate::Bootstrap([1, 2, 3].into()), third, is_stalled)
        };
        assert_eq!(with(voter(0), false), Some(3));
        assert_eq!(with(rpc::PreVote::default(), false), None);
        assert_eq!(with(rpc::PreVote::default(), true), Some(3));
    }
}
