//! The one procedure by which a live leader gives way, whatever the reason.
//!
//! A transfer cannot be cancelled, and the group accepts no writes until it ends. So the leader ranks its followers, probes
//! them all while it keeps serving ([`super::probe`]), and closes writes only for one that has proved ready. If that one
//! is still not elected, the leader steps down and starts the pre-vote. [`super::policy::transfer`] decides.

use super::group_id::{encode_group, group_id};
use super::manager::LeadershipManager;
use super::policy::transfer::{
    Choice, Follower, ProbePhase, Readiness, TransferReason, choose_successor, rank_successors,
};
use super::probe::{LedGroup, PROBE_TIMEOUT};
use crate::metadata::command::LifecycleState;
use crate::metadata::machine::METADATA_TOPIC;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use logd_proto::Uuid;
use logd_replication::partition::{Partition, StandbyState};
use logd_replication::raft::{DiskId, Members, ProposeError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a ready follower waits for a better one. Without that, the quickest broker would get all partitions.
const GRACE: Duration = Duration::from_millis(100);

/// Except after `Failed`, the leader is unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(
        "no other voter is reachable, healthy enough and not stopping; the leader is unchanged"
    )]
    NoCandidate,
    #[error("replica {0} is stopping; the leader is unchanged")]
    Stopping(DiskId),
    #[error(
        "replica {0} is still loading the partition into memory; the leader is unchanged, try again in a few seconds"
    )]
    Loading(DiskId),
    #[error(
        "replica {0} has disconnected; the leader is unchanged, try again when the replica is in sync"
    )]
    Disconnected(DiskId),
    #[error(
        "replica {0} is unreachable or has not caught up within {PROBE_TIMEOUT:?}, or its disk does not respond; the leader is unchanged, try again when the replica is in sync"
    )]
    NotReady(DiskId),
    #[error(transparent)]
    Failed(#[from] ProposeError),
}

impl From<TransferError> for ProposeError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Failed(error) => error,
            refusal => Self::ChangeRefused(refusal.to_string()),
        }
    }
}

impl LeadershipManager {
    /// Transfers a partition's leadership to the best ready voter that `is_allowed`.
    pub(crate) async fn transfer_partition(
        &self,
        partition: &Partition,
        reason: TransferReason,
        is_allowed: impl Fn(DiskId) -> bool + Sync,
    ) -> Result<(), TransferError> {
        let group = LedGroup {
            id: group_id(partition),
            members: &|| partition.raft().members(),
            preference: self.preference(partition),
            has_standby: partition.standby_state() == StandbyState::Ready,
        };
        let successor = self.find_successor(&group, reason, &is_allowed).await?;
        let outcome = partition.transfer_leadership(successor).await;
        if outcome.is_err() && !partition.election_state().leads {
            self.leaderless.report(partition);
        }
        Ok(outcome?)
    }

    /// As [`Self::transfer_partition`], for the metadata group. After a failure, its own timers start the election.
    pub(crate) async fn transfer_controller(
        &self,
        reason: TransferReason,
        is_allowed: impl Fn(DiskId) -> bool + Sync,
    ) -> Result<(), TransferError> {
        let raft = &self.metadata.group;
        let group = LedGroup {
            id: encode_group((Uuid::from_bytes(METADATA_TOPIC), 0), 0),
            members: &|| raft.members(),
            preference: Vec::new(),
            has_standby: false,
        };
        let successor = self.find_successor(&group, reason, &is_allowed).await?;
        Ok(raft.transfer_leadership(successor).await?)
    }

    async fn find_successor(
        &self,
        group: &LedGroup<'_>,
        reason: TransferReason,
        is_allowed: &(dyn Fn(DiskId) -> bool + Sync),
    ) -> Result<DiskId, TransferError> {
        let members = (group.members)();
        if members.sync.is_empty() {
            return Err(ProposeError::NotLeader { leader: None }.into());
        }
        let mut followers = self.followers(&members, &group.preference);
        followers.retain(|follower| is_allowed(follower.disk));
        let ranked = rank_successors(reason, followers);
        let mut probes = FuturesUnordered::new();
        for (at, disk) in ranked.iter().copied().enumerate() {
            let probe = self.await_readiness(group, disk, members.last_index);
            probes.push(async move { (at, probe.await) });
        }
        let mut readiness = vec![Readiness::Pending; ranked.len()];
        let (deadline, mut grace_ends) = (Instant::now() + PROBE_TIMEOUT, None::<Instant>);
        loop {
            let now = Instant::now();
            let (phase, phase_ends) = match grace_ends {
                _ if now >= deadline => (ProbePhase::TimedOut, deadline),
                Some(end) if now >= end => (ProbePhase::GraceOver, deadline),
                end => (
                    ProbePhase::Early,
                    end.map_or(deadline, |end| end.min(deadline)),
                ),
            };
            match choose_successor(reason, &readiness, phase) {
                Choice::Successor(at) => return Ok(ranked[at]),
                Choice::Nobody => return Err(refusal(&ranked, &readiness)),
                Choice::Wait => {}
            }
            if let Ok(Some((at, outcome))) = timeout_at(phase_ends, probes.next()).await {
                readiness[at] = outcome?;
                if matches!(readiness[at], Readiness::Ready | Readiness::Loading) {
                    grace_ends.get_or_insert(Instant::now() + GRACE);
                }
            }
        }
    }

    fn followers(&self, members: &Members, preference: &[DiskId]) -> Vec<Follower> {
        let view = self.metadata.view();
        let others = members
            .voters
            .iter()
            .copied()
            .filter(|disk| *disk != self.metadata.disk());
        let follower = |disk| Follower {
            disk,
            health: self.detector.health(disk),
            is_draining: view
                .node_of(disk)
                .is_some_and(|node| view.lifecycle(node) != LifecycleState::Active),
            is_caught_up: members.is_caught_up(disk),
            preference: preference
                .iter()
                .position(|d| *d == disk)
                .unwrap_or(usize::MAX),
            lag: members.lag(disk),
        };
        others.map(follower).collect()
    }
}

/// Describes the best follower that may still become ready.
fn refusal(ranked: &[DiskId], readiness: &[Readiness]) -> TransferError {
    let followers = ranked.iter().copied().zip(readiness.iter().copied());
    match followers.min_by_key(|(_, readiness)| *readiness == Readiness::Stopping) {
        None => TransferError::NoCandidate,
        Some((disk, Readiness::Stopping)) => TransferError::Stopping(disk),
        Some((disk, Readiness::Loading)) => TransferError::Loading(disk),
        Some((disk, Readiness::Disconnected)) => TransferError::Disconnected(disk),
        Some((disk, Readiness::Pending | Readiness::Ready)) => TransferError::NotReady(disk),
    }
}
