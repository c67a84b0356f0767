//! Elections and leadership transfers, for groups whose leader is monitored from outside.
//!
//! A group without Raft timers does not notice that its leader is gone. The cluster's election
//! task, which uses the failure detector, calls [`RaftGroup::campaign`] on the replica with the
//! longest log.
//!
//! A broker that receives the leader's heartbeats votes for no other replica (see `router`). So an
//! election needs a majority that has lost the leader, whatever a single broker believes.

use super::group::RaftGroup;
use super::proposal::ProposeError;
use super::role::RoleTracker;
use super::state_machine::StateMachine;
use super::types::{ApplyResult, DiskId, LeaderId, Proposal, RaftVote, TypeConfig, log_id};
use super::vote::vote_ignoring_lease;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use openraft::{LinearizerOption, ReadPolicy, ServerState};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// How long a leadership transfer may take before the leader steps down.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a transfer waits for a successor that lacks entries because its disk was full.
const FULL_SUCCESSOR_WAIT: Duration = Duration::from_secs(1);

/// The interval between a leader's attempts to step down.
const STEP_DOWN_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long the caller of a failed transfer waits for the next term.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a majority may take to confirm this leader.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of occasional proposals. Their callers visit groups in turn, so a group without a
/// majority must not hold up the others.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// What a replica knows about its group's leadership, and its own fitness for an election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The replica is a voter. False if no leader has contacted it yet.
    pub votes: bool,
    /// The leader of `term`, unless it is known to have stopped leading.
    pub leader: Option<DiskId>,
    /// This replica is the leader.
    pub leads: bool,
    pub term: u64,
    /// Term and index of its last entry.
    pub last: (u64, u64),
    /// It has written nothing since it was opened.
    pub fresh: bool,
}

fn stopped(error: Fatal<TypeConfig>) -> ProposeError {
    ProposeError::Stopped(error.to_string())
}

/// Waits until another replica leads in a later term.
async fn wait_for_other_leader(role: &RoleTracker, me: DiskId, term: u64) {
    let mut changes = role.changes();
    loop {
        changes.mark_unchanged();
        let now = role.role();
        let moved = now.term > term && now.leader.is_some_and(|l| l != me);
        if moved || changes.changed().await.is_err() {
            return;
        }
    }
}

/// Elects the only voter of a group again, in a term after `term`.
///
/// # Errors
/// If the group's core has ended.
pub async fn reelect_after<A: StateMachine>(
    group: &RaftGroup<A>,
    term: u64,
) -> Result<(), ProposeError> {
    // A leader that votes for itself stays the leader of its old term, so the vote goes to an ID that is not a member.
    let non_member = !group.replica;
    group.step_down(group.role().term, term, non_member).await;
    group.raft.trigger().elect(false).await.map_err(stopped)
}

impl<A: StateMachine> RaftGroup<A> {
    pub fn election_state(&self) -> ElectionState {
        let role = self.role();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader && !self.role.has_resigned();
        let last = self.last_entry();
        let votes = !matches!(metrics.state, ServerState::Learner | ServerState::Shutdown);
        ElectionState {
            votes: votes && self.role.may_vote(last) && !self.role.is_fenced(),
            // A restart does not restore leadership, so an old vote for this replica does not make
            // it the leader.
            leader: role.leader.filter(|l| *l != metrics.id || leads),
            leads,
            term: role.term,
            last,
            fresh: self.is_fresh(),
        }
    }

    fn is_fresh(&self) -> bool {
        self.raft.watch_log_progress().get().is_none()
    }

    /// True if this replica is the group's only voter.
    pub fn is_only_voter(&self) -> bool {
        let metrics = self.server_metrics.borrow_watched();
        self.voter_cache
            .is_only_voter(&metrics.membership_config, self.replica)
    }

    /// The voters. A joint configuration has two sets, and an election needs a majority of each.
    pub fn voter_sets(&self) -> Vec<BTreeSet<DiskId>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership.get_joint_config().clone()
    }

    /// The number of voters; of the larger set while they change.
    pub fn voter_count(&self) -> usize {
        let metrics = self.server_metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.iter().map(BTreeSet::len).max().unwrap_or(0)
    }

    /// True if a majority of the voters passes; of both sets while they change.
    pub fn has_majority(&self, passes: impl Fn(DiskId) -> bool) -> bool {
        let metrics = self.server_metrics.borrow_watched();
        self.voter_cache
            .has_majority(&metrics.membership_config, passes)
    }

    /// Whether records cannot be committed now, because too many voters have full disks.
    pub fn majority_lacks_space(&self) -> bool {
        let full = &self.router.full_disks;
        !full.is_empty() && !self.has_majority(|voter| !full.contains(voter))
    }

    /// Whether another replica is a voter that can get the whole log. One that lacks entries and had no space for records
    /// gets some time: it may have written them since.
    pub async fn can_be_successor(&self, successor: DiskId) -> bool {
        let mut changes = self.raft.metrics();
        let decided = async {
            loop {
                let members = self.members();
                if successor == self.replica || !members.voters.contains(&successor) {
                    return false;
                }
                if members.lag(successor) == 0 || !self.router.full_disks.contains(successor) {
                    return true;
                }
                if changes.changed().await.is_err() {
                    return false;
                }
            }
        };
        tokio::time::timeout(FULL_SUCCESSOR_WAIT, decided)
            .await
            .unwrap_or(false)
    }

    /// Whether this replica may campaign, and its disk completes a flush. It waits as long as the disk does.
    pub async fn can_campaign_and_flush(&self) -> bool {
        let (log, (done, flushed)) = (self.machine.log(), tokio::sync::oneshot::channel());
        let eligibility = self.router.eligibility(self.role.clone(), log.clone());
        let on_flushed = move |outcome: std::io::Result<()>| drop(done.send(outcome));
        self.election_state().votes
            && eligibility.ineligibility().is_none()
            && matches!(log.rewrite_vote(Box::new(on_flushed)), Ok(true))
            && matches!(flushed.await, Ok(Ok(())))
    }

    /// Starts an election in a group that has lost its leader.
    ///
    /// # Errors
    /// If the group's core has ended.
    pub async fn campaign(&self) -> Result<(), ProposeError> {
        let vote = self.raft.metrics().borrow_watched().vote;
        if self.is_fresh() || vote.leader_id.voted_for == self.replica {
            // A transfer must name the leader that it comes from, and there is none here. Either
            // nothing was flushed in this process yet, or the last vote was for this replica, which
            // has restarted or lost.
            return self.raft.trigger().elect(false).await.map_err(stopped);
        }
        let transfer = TransferLeaderRequest::new(vote, self.replica, None);
        let taken = self.raft.handle_transfer_leader(transfer).await;
        match taken.map_err(stopped)? {
            Ok(()) => Ok(()),
            // Another replica was elected meanwhile, or this replica's vote is still being flushed.
            Err(error) => Err(ProposeError::ChangeRefused(error.to_string())),
        }
    }

    /// Transfers leadership to a voter that has caught up, and waits until another replica leads.
    /// If none does in time, this one steps down, even if the caller is gone: a transferring leader
    /// accepts no proposals, and openraft cannot cancel a transfer.
    ///
    /// # Errors
    /// If the group's core has ended, or leadership has not moved.
    pub async fn transfer_leadership(&self, to: DiskId) -> Result<(), ProposeError> {
        let before = self.role();
        if before.leader != Some(self.replica) {
            return Err(ProposeError::NotLeader {
                leader: before.leader,
            });
        }
        self.role.on_transfer(before.term, self.replica, to);
        let (role, raft) = (self.role.clone(), self.raft.clone());
        let (me, term) = (self.replica, before.term);
        let step_down = self.step_down(term, term + 1, to);
        let transfer = tokio::spawn(async move {
            let moved = async {
                raft.trigger().transfer_leader(to).await.map_err(stopped)?;
                wait_for_other_leader(&role, me, term).await;
                Ok(())
            };
            if let Ok(moved) = tokio::time::timeout(TRANSFER_TIMEOUT, moved).await {
                return moved;
            }
            // The new term needs the disk, which may hang.
            drop(tokio::time::timeout(STEP_DOWN_TIMEOUT, tokio::spawn(step_down)).await);
            Err(ProposeError::ChangeRefused(format!(
                "replica {to} did not take the leadership over within {TRANSFER_TIMEOUT:?}"
            )))
        });
        transfer
            .await
            .unwrap_or_else(|e| Err(ProposeError::Stopped(e.to_string())))
    }

    /// Gives up the leadership at once, without waiting for a successor. `successor` gets this replica's next vote.
    pub fn resign(&self, successor: DiskId) {
        let term = self.role().term;
        self.role.resign(term);
        tokio::spawn(self.step_down(term, term + 1, successor));
    }

    /// Ends the leadership of `term` by a vote in `later_term`, as if `successor` had asked for it. The takeover task then
    /// finds a group without a leader.
    fn step_down(
        &self,
        term: u64,
        later_term: u64,
        successor: DiskId,
    ) -> impl Future<Output = ()> + use<A> {
        let (role, raft) = (self.role.clone(), self.raft.clone());
        let log = self.machine.log().clone();
        let next = RaftVote {
            leader_id: LeaderId::new(later_term, successor),
            committed: false,
        };
        async move {
            role.resign(term);
            while role.role().term == term {
                // A vote needs the whole log. Earlier proposals may have been written only since.
                let last = log.bounds().last.map(|id| log_id(id.term, id.index));
                match vote_ignoring_lease(&raft, VoteRequest::new(next, last)).await {
                    Ok(response) if !response.vote_granted => sleep(STEP_DOWN_RETRY_INTERVAL).await,
                    _ => return,
                }
            }
        }
    }

    /// Whether the heartbeats of this replica's leader arrive.
    pub fn has_leader_heartbeat(&self) -> bool {
        let leader = self.role().leader;
        leader.is_some_and(|leader| (self.router.has_heartbeat_from)(leader))
    }

    /// Sends every member a heartbeat: it learns who leads, and the leader learns what it lacks.
    ///
    /// # Errors
    /// If the group's core has ended.
    pub async fn send_heartbeats(&self) -> Result<(), ProposeError> {
        self.raft.trigger().heartbeat().await.map_err(stopped)
    }

    /// Proposes an occasional entry after confirming the leadership, and waits for the result.
    ///
    /// # Errors
    /// As [`RaftGroup::propose`] and its result. Also if no majority confirms this leader, or
    /// commits the entry in time.
    pub async fn propose_and_wait(&self, proposal: Proposal) -> Result<ApplyResult, ProposeError> {
        self.check_majority().await?;
        let done = async { self.propose(proposal).await?.await };
        tokio::time::timeout(PROPOSAL_TIMEOUT, done)
            .await
            .unwrap_or(Err(ProposeError::Unknown))
    }

    /// For rare proposals, which a leader without a majority should refuse instead of appending them.
    pub(super) async fn check_majority(&self) -> Result<(), ProposeError> {
        if self.is_only_voter() {
            return Ok(());
        }
        self.confirm_leadership(MAJORITY_TIMEOUT).await
    }

    /// Asks a majority whether it still follows this leader (Raft's ReadIndex).
    ///
    /// # Errors
    /// If no majority answers in time, or this replica does not lead.
    pub fn confirm_leadership(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ProposeError>> + use<A> {
        let (raft, role) = (self.raft.clone(), self.role.clone());
        let read_index = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout);
        async move {
            let confirmed = tokio::time::timeout(timeout, raft.get_read_log_id(read_index)).await;
            match confirmed {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(RaftError::Fatal(error))) => Err(stopped(error)),
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                    let leader = role.role().leader;
                    Err(ProposeError::NotLeader { leader })
                }
                Ok(Err(_)) | Err(_) => Err(ProposeError::LeaseExpired),
            }
        }
    }
}
