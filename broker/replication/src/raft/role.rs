//! A replica's role in its group.
//!
//! The role follows from the durable vote and from the applied blank entry of its term, so a leader serves only
//! once the entries of earlier terms are known to be committed.

use super::types::{CONTROLLER, DiskId, Membership, RaftVote};
use crate::metrics;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Called whenever a group's role may have changed. A lock is held, so it must be quick.
pub type OnRole = Arc<dyn Fn(Role) + Send + Sync>;

/// The group's leadership, as far as this replica knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    pub term: u64,
    /// The leader of `term`, once its election is known to have succeeded.
    pub leader: Option<DiskId>,
    /// The likely next leader: the target of a leadership transfer, or else the last replica voted
    /// for. It is a guess, for clients that must be sent somewhere.
    pub expected: Option<DiskId>,
    /// This replica leads, and has applied every entry of earlier terms.
    pub serving: bool,
}

/// How long a replica is expected to lead after a vote for it, or after the start of a transfer to it. If a majority is
/// there, it takes milliseconds.
const EXPECTED_FOR: Duration = Duration::from_secs(2);

/// A replica that may lead after the leader of `term`, or in that term.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    term: u64,
    replica: DiskId,
    since: tokio::time::Instant,
}

/// Under one lock, because a Metadata request reads all of it for every partition.
#[derive(Debug, Clone, Copy, Default)]
struct VoteState {
    /// The term, and who was elected in it.
    vote: (u64, Option<DiskId>),
    candidate: Option<Candidate>,
    /// The target of the leader's transfer. The transfer ends the lease for the rest of the term, also when the target is no
    /// longer expected to lead.
    transferee: Option<Candidate>,
    /// The term and the count of lease expirations at which a majority last confirmed this leader.
    confirmed: Option<(u64, u64)>,
}

impl VoteState {
    fn transferee_in(&self, term: u64) -> Option<DiskId> {
        let transferee = self.transferee.filter(|transferee| transferee.term == term);
        transferee.map(|transferee| transferee.replica)
    }
}

/// The state from which the [`Role`] is derived. The log store and the state machine update it.
pub(crate) struct RoleTracker {
    me: DiskId,
    election: Mutex<VoteState>,
    applied_term: AtomicU64,
    /// Leaders of this term and of earlier ones are known not to lead any more.
    ended_term: AtomicU64,
    floor: AtomicU64,
    /// The term of the group's last forced recovery or failover. Earlier logs and leaders do not count.
    min_term: AtomicU64,
    fenced: AtomicBool,
    fences: AtomicU64,
    changed: logd_base::watch::Sender<()>,
    on_role: OnRole,
}

impl RoleTracker {
    pub fn new(me: DiskId, floor: u64, recovery_term: u64, on_role: OnRole) -> Self {
        Self {
            me,
            election: Mutex::default(),
            applied_term: AtomicU64::new(0),
            ended_term: AtomicU64::new(0),
            floor: AtomicU64::new(floor),
            min_term: AtomicU64::new(recovery_term),
            fenced: AtomicBool::new(false),
            fences: AtomicU64::new(0),
            changed: logd_base::watch::channel(()).0,
            on_role,
        }
    }

    /// Records that another replica no longer leads, although it was elected.
    pub fn on_leader_gone(&self, leader: DiskId) {
        let (term, led_by) = self.election.lock().vote;
        if led_by == Some(leader) && leader != self.me {
            self.ended_term.fetch_max(term, Ordering::AcqRel);
            self.notify();
        }
    }

    /// This replica stops acting as the leader of `term`. Unlike a new vote, that needs no disk.
    pub fn resign(&self, term: u64) {
        if self.leads_in(term) {
            self.ended_term.fetch_max(term, Ordering::AcqRel);
            self.notify();
        }
    }

    /// A replica can win an election just after its removal has reached its log.
    pub fn resign_if_removed(&self, term: u64, membership: &Membership) {
        if membership.get_node(&self.me).is_none() {
            self.resign(term);
        }
    }

    pub fn has_resigned(&self) -> bool {
        self.leads_in(self.ended_term.load(Ordering::Acquire))
    }

    /// A replica reports that it leads in `term`, so an earlier report that it had stopped was
    /// outdated.
    pub fn on_leader_claim(&self, leader: DiskId, term: u64) {
        let is_elected = self.election.lock().vote == (term, Some(leader));
        let had_ended = self.ended_term.load(Ordering::Acquire) >= term;
        if is_elected && had_ended {
            self.ended_term.store(term - 1, Ordering::Release);
            self.notify();
        }
    }

    /// Records that the leader of `term` is transferring its leadership to `to`.
    pub fn on_transfer(&self, term: u64, leader: DiskId, to: DiskId) {
        if self.election.lock().vote == (term, Some(leader)) {
            self.election.lock().transferee = Some(Candidate {
                term,
                replica: to,
                since: tokio::time::Instant::now(),
            });
            self.notify();
        }
    }

    /// Whether this replica was elected in a term.
    pub fn leads_in(&self, term: u64) -> bool {
        self.election.lock().vote == (term, Some(self.me))
    }

    /// The target of the current term's leadership transfer, if there is one.
    pub fn transferee(&self) -> Option<DiskId> {
        let election = self.election.lock();
        election.transferee_in(election.vote.0)
    }

    /// A majority has confirmed this leader in a term, at a count of lease expirations.
    pub fn set_confirmed(&self, term: u64, expirations: u64) {
        self.election.lock().confirmed = Some((term, expirations));
    }

    /// Whether that was the last confirmation, and no leadership transfer has begun in the term.
    pub fn is_confirmed(&self, term: u64, expirations: u64) -> bool {
        let election = self.election.lock();
        election.confirmed == Some((term, expirations))
            && election
                .transferee_in(term)
                .is_none_or(|next| next == self.me)
    }

    pub fn raise_floor(&self, index: u64) {
        self.floor.fetch_max(index, Ordering::AcqRel);
    }

    /// Whether a replica whose last entry is of this term and index may vote.
    pub fn may_vote(&self, (term, index): (u64, u64)) -> bool {
        term >= self.min_term() && index >= self.floor.load(Ordering::Acquire)
    }

    pub fn min_term(&self) -> u64 {
        self.min_term.load(Ordering::SeqCst)
    }

    pub fn raise_min_term(&self, term: u64) {
        self.min_term.fetch_max(term, Ordering::SeqCst);
    }

    pub fn is_fenced(&self) -> bool {
        self.fenced.load(Ordering::SeqCst)
    }

    pub fn set_fenced(&self, fenced: bool) {
        self.fenced.store(fenced, Ordering::SeqCst);
        self.fences.fetch_add(u64::from(fenced), Ordering::SeqCst);
    }

    /// How often this replica has been fenced. Read it before the flag to notice every later fence.
    pub fn fences(&self) -> u64 {
        self.fences.load(Ordering::SeqCst)
    }

    /// The durable term, unless a replica is known to have been elected in it.
    pub fn promised_term(&self) -> u64 {
        match self.election.lock().vote {
            (term, None | Some(CONTROLLER)) => term,
            (_, Some(_)) => 0,
        }
    }

    /// The leader of the current term, unless it is known to have stopped leading.
    pub fn elected(&self) -> Option<DiskId> {
        self.role().leader
    }

    fn notify(&self) {
        (self.on_role)(self.role());
        self.changed.send_replace(());
    }

    pub fn on_vote(&self, vote: &RaftVote) {
        let mut election = self.election.lock();
        election.vote = (
            vote.leader_id.term,
            vote.committed.then_some(vote.leader_id.voted_for),
        );
        election.candidate = Some(Candidate {
            term: vote.leader_id.term,
            replica: vote.leader_id.voted_for,
            since: tokio::time::Instant::now(),
        });
        drop(election);
        self.notify();
    }

    pub fn term_began(&self, term: u64) {
        self.applied_term.fetch_max(term, Ordering::Release);
        if self.role().serving {
            metrics::raft_elected();
        }
        self.notify();
    }

    pub fn changes(&self) -> logd_base::watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// The term in which this replica serves. Unlike [`Self::role`], it takes one lock and reads no clock.
    pub fn serving_term(&self) -> Option<u64> {
        let term = self.applied_term.load(Ordering::Acquire);
        (self.leads_in(term) && term > self.ended_term.load(Ordering::Acquire)).then_some(term)
    }

    pub fn is_serving(&self) -> bool {
        self.serving_term().is_some()
    }

    pub fn role(&self) -> Role {
        self.role_at(tokio::time::Instant::now())
    }

    pub fn role_at(&self, now: tokio::time::Instant) -> Role {
        let election = *self.election.lock();
        let (term, leader) = election.vote;
        let has_ended = term <= self.ended_term.load(Ordering::Acquire);
        let leader = leader.filter(|_| !has_ended);
        let serving = leader == Some(self.me) && self.applied_term.load(Ordering::Acquire) == term;
        let is_recent = |c: &Candidate| c.term == term && now < c.since + EXPECTED_FOR;
        let voted_for = election.candidate.filter(|_| !has_ended);
        let expected = election
            .transferee
            .filter(is_recent)
            .or(voted_for.filter(is_recent));
        Role {
            term,
            leader,
            expected: expected.map(|c| c.replica),
            serving,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::LeaderId;
    use super::*;
    use openraft::vote::RaftLeaderId;

    #[test]
    fn a_leaders_claim_overrides_a_late_report_of_its_restart() {
        let role = RoleTracker::new(1, 0, 0, Arc::new(|_| {}));
        role.on_vote(&RaftVote {
            leader_id: LeaderId::new(5, 2),
            committed: true,
        });
        // Its restart is noticed late, after it was elected again.
        role.on_leader_gone(2);
        assert_eq!(role.role().leader, None);
        role.on_leader_claim(2, 4);
        role.on_leader_claim(3, 5);
        assert_eq!(
            role.role().leader,
            None,
            "that was another term, or another disk"
        );
        role.on_leader_claim(2, 5);
        assert_eq!(role.role().leader, Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn between_two_leaders_the_next_is_foreseen_for_a_while() {
        let vote = |term, replica, committed| RaftVote {
            leader_id: LeaderId::new(term, replica),
            committed,
        };
        let role = RoleTracker::new(1, 0, 0, Arc::new(|_| {}));
        let foreseen = || (role.role().leader, role.role().expected);
        role.on_vote(&vote(5, 2, true));
        assert_eq!(foreseen(), (Some(2), Some(2)));
        role.on_transfer(5, 2, 3);
        assert_eq!(foreseen(), (Some(2), Some(3)), "it hands over");
        tokio::time::advance(EXPECTED_FOR).await;
        assert_eq!(foreseen(), (Some(2), None), "the announcement expires");
        assert_eq!(
            role.transferee(),
            Some(3),
            "the transfer cannot be cancelled"
        );
        role.on_vote(&vote(6, 3, false));
        assert_eq!(foreseen(), (None, Some(3)), "it may be elected");
        tokio::time::advance(EXPECTED_FOR).await;
        assert_eq!(foreseen(), (None, None), "it was not");
        role.on_vote(&vote(6, 3, true));
        assert_eq!(foreseen(), (Some(3), Some(3)));
        role.on_leader_gone(3);
        assert_eq!(foreseen(), (None, None), "a dead leader is not named");
    }
}
