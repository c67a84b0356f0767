//! The leader's lease. Only a majority's responses to the broker's heartbeats renew it, so it does not depend on writes.

use super::leader_wait::LeaderWait;
use super::replica::LocalReplica;
use crate::raft::{DiskId, ProposeError, Role};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How long a confirmation may take. One that comes too late for its read serves the next.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a write that waits for a late heartbeat checks.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(10);

type Confirmation = JoinHandle<Result<(), ProposeError>>;

/// The leases that other brokers grant this one by responding to its heartbeats.
pub trait PeerLeases: Send + Sync {
    /// Whether the peer has responded so recently that it votes for no other leader.
    fn is_granted(&self, peer: DiskId) -> bool;

    /// Whether the peer's lease is valid or has only just expired: a peer that is merely busy renews it soon.
    fn was_granted_recently(&self, peer: DiskId) -> bool;

    /// A counter that rises whenever a lease is renewed after it had expired. The peer may have voted in between.
    fn expirations(&self) -> u64;
}

/// The peers' leases at one moment. If that is after a request has arrived, they hold for all of its partitions: no other
/// leader can have acknowledged anything before the request.
#[derive(Debug, Clone)]
pub struct LeaseSnapshot {
    pub(crate) granted: Vec<DiskId>,
    /// Read after `granted`.
    pub(crate) expirations: u64,
}

#[derive(Clone)]
pub struct LeaderLease {
    replica: Arc<LocalReplica>,
    peers: Arc<dyn PeerLeases>,
}

impl LeaderLease {
    pub(super) fn new(replica: Arc<LocalReplica>, peers: Arc<dyn PeerLeases>) -> Self {
        Self { replica, peers }
    }

    /// Whether a member is this replica, or responds to its heartbeats.
    pub(super) fn reaches(&self, member: DiskId) -> bool {
        member == self.replica.id || self.peers.is_granted(member)
    }

    pub fn reaches_majority(&self) -> bool {
        self.replica.raft.has_majority(|voter| self.reaches(voter))
    }

    /// Whether this replica serves and reaches a majority. That is enough for a write, whose commit proves the leadership.
    pub fn is_active(&self) -> bool {
        self.replica.raft.is_serving() && self.reaches_majority()
    }

    /// Whether clients should stay at this replica: it leads or is about to, and its majority is at most late.
    pub fn can_lead(&self) -> bool {
        self.can_lead_in(self.replica.raft.role(), |peer| {
            self.peers.was_granted_recently(peer)
        })
    }

    /// This replica's role, for a caller that reads the clock once for many replicas.
    pub fn role_at(&self, now: tokio::time::Instant) -> Role {
        self.replica.raft.role.role_at(now)
    }

    /// As [`Self::can_lead`], for a caller that has read the role and the peers' leases already.
    pub fn can_lead_in(&self, role: Role, was_granted_recently: impl Fn(DiskId) -> bool) -> bool {
        let me = self.replica.id;
        let is_recent = |voter| voter == me || was_granted_recently(voter);
        [role.leader, role.expected].contains(&Some(me))
            && self.replica.raft.has_majority(is_recent)
    }

    /// Whether this leader has begun a leadership transfer. That ends its lease: the target is
    /// elected without waiting for the lease to expire.
    pub fn is_transferring(&self) -> bool {
        let role = &self.replica.raft.role;
        role.is_serving() && role.transferee().is_some()
    }

    /// Waits while this leader transfers its leadership. Until the successor has flushed its vote and asked for theirs, the
    /// other brokers still name this one.
    pub async fn wait_for_transfer(&self, wait: &LeaderWait) {
        let mut changes = self.replica.raft.role_changes();
        wait.for_election(async {
            changes.mark_unchanged();
            while self.is_transferring() && changes.changed().await.is_ok() {}
        })
        .await;
    }

    /// The term to write in. Waits briefly for an election or a late heartbeat: otherwise clients would look for another
    /// leader, and their batches could be reordered.
    pub(super) async fn write_term(&self, wait: &LeaderWait) -> Option<u64> {
        if let Some(term) = self.active_term() {
            return Some(term);
        }
        // Boxed, to keep the future of every batch small.
        Box::pin(async {
            self.wait_for_election(wait).await;
            wait.for_renewal(self.lease_renewed()).await;
        })
        .await;
        self.active_term()
    }

    fn active_term(&self) -> Option<u64> {
        let term = self.replica.raft.role.serving_term()?;
        (self.reaches_majority() && !self.is_transferring()).then_some(term)
    }

    /// A former leader names its successor, and the next epoch, before the election. An error would make a client that comes
    /// with that epoch back off for seconds, so its read waits as a write does.
    pub(super) async fn wait_for_epoch(&self, epoch: i32, wait: &LeaderWait) {
        let role = self.replica.raft.role();
        if role.expected == Some(self.replica.id) && epoch >= self.replica.epoch_of(role.term) {
            // Boxed, to keep the future of every read small.
            Box::pin(self.wait_for_election(wait)).await;
        }
    }

    /// Waits while this replica is expected to lead, but does not serve yet.
    pub(super) async fn wait_for_election(&self, wait: &LeaderWait) {
        wait.for_election(self.election_ended()).await;
    }

    async fn election_ended(&self) {
        let mut changes = self.replica.raft.role_changes();
        loop {
            changes.mark_unchanged();
            let role = self.replica.raft.role();
            let is_next = role.expected == Some(self.replica.id);
            if role.serving || !is_next || changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn lease_renewed(&self) {
        while self.replica.raft.is_serving() && !self.reaches_majority() && self.can_lead() {
            sleep(RENEWAL_POLL_INTERVAL).await;
        }
    }

    /// Whether this replica leads and no other can have been elected, which a read requires: a majority confirmed it in this
    /// term, and no lease has expired since. Asks the majority again if necessary.
    pub async fn confirm(&self, wait: &LeaderWait) -> bool {
        self.confirm_by(|confirmed| wait.for_confirmation(confirmed))
            .await
    }

    /// The term in which this replica leads, if [`Self::confirm`] would succeed without asking the majority.
    pub(super) fn confirmed_term(&self) -> Option<u64> {
        self.confirmed_term_by(
            |peer| self.peers.is_granted(peer),
            || self.peers.expirations(),
        )
    }

    /// The leader epoch, if this replica was the confirmed leader at the snapshot and still serves. It reads no clock.
    pub fn confirmed_epoch_at(&self, leases: &LeaseSnapshot) -> Option<i32> {
        let term =
            self.confirmed_term_by(|peer| leases.granted.contains(&peer), || leases.expirations)?;
        Some(self.replica.epoch_of(term))
    }

    fn confirmed_term_by(
        &self,
        is_granted: impl Fn(DiskId) -> bool,
        expirations: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let (raft, me) = (&self.replica.raft, self.replica.id);
        let term = raft.role.serving_term()?;
        // The order matters: the counter rises before a lease that had expired becomes valid again.
        let is_confirmed = raft.is_only_voter()
            || (raft.has_majority(|voter| voter == me || is_granted(voter))
                && raft.role.is_confirmed(term, expirations()));
        is_confirmed.then_some(term)
    }

    /// As [`Self::confirm`], for one leader epoch. It waits for a late heartbeat and a slow majority: a coordinator's clients
    /// lose more by leaving than by waiting.
    pub async fn confirm_epoch(&self, epoch: i32) -> bool {
        let in_epoch = || self.replica.epoch_of(self.replica.raft.role().term) == epoch;
        in_epoch()
            && self.write_term(&LeaderWait::default()).await.is_some()
            && self.confirm_by(|confirmed| confirmed.map(Some)).await
            && in_epoch()
    }

    /// Asks the majority in the background, if [`Self::confirm`] would have to. A request that visits its partitions in turn
    /// then needs one round trip for all of them.
    pub fn begin_confirmation(&self) {
        let (term, expirations) = (self.replica.raft.role().term, self.peers.expirations());
        if self.confirmed_term().is_none() && self.active_term() == Some(term) {
            drop(self.spawn_confirmation(term, expirations));
        }
    }

    fn spawn_confirmation(&self, term: u64, expirations: u64) -> Confirmation {
        let confirmation = self.replica.raft.confirm_leadership(CONFIRM_TIMEOUT);
        let role = self.replica.raft.role.clone();
        tokio::spawn(async move {
            confirmation
                .await
                .map(|()| role.set_confirmed(term, expirations))
        })
    }

    /// `wait` may give up on the confirmation, which then continues in the background.
    async fn confirm_by<F>(&self, wait: impl FnOnce(Confirmation) -> F) -> bool
    where
        F: Future<Output = Option<<Confirmation as Future>::Output>>,
    {
        let raft = &self.replica.raft;
        if raft.is_only_voter() {
            return raft.is_serving();
        }
        // Read before the majority is asked: an expiration during the round trip makes the next caller ask again.
        let (term, expirations) = (raft.role().term, self.peers.expirations());
        if !self.is_active() || self.is_transferring() {
            return false;
        }
        if raft.role.is_confirmed(term, expirations) {
            return true;
        }
        let confirming = self.spawn_confirmation(term, expirations);
        matches!(wait(confirming).await, Some(Ok(Ok(())))) && self.active_term() == Some(term)
    }
}
