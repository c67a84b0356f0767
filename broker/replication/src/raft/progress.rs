//! A group's members, and how far its leader has replicated to each.

use super::flow_control::{FollowerFlow, FullDisks, RejectReason};
use super::sync_state::{FollowerSample, SyncState, SyncTracker};
use super::transport::Transport;
use super::types::{DiskId, TypeConfig};
use logd_storage::{Log, SegmentInfo};
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::time::Instant;

/// A group's members as its leader has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    pub voters: BTreeSet<DiskId>,
    pub learners: BTreeSet<DiskId>,
    /// A change of voters is in joint consensus, or its entry is not committed yet.
    pub changing: bool,
    /// The old and the new voters of a committed joint membership; otherwise empty.
    pub joint: Vec<BTreeSet<DiskId>>,
    /// The last index of this replica's own log. `matched` has each follower's, as far as the
    /// leader knows.
    pub last_index: u64,
    /// The last entry that is applied here.
    pub applied: u64,
    /// One more than the index of the latest membership entry, committed or not; 0 for none.
    pub membership_version: u64,
    pub matched: BTreeMap<DiskId, u64>,
    /// The state of each member, this one included. Empty unless this replica leads.
    pub sync: BTreeMap<DiskId, SyncState>,
}

impl Members {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let applied = metrics.last_applied.as_ref().map(|id| id.index());
        let replication = metrics.replication.iter().flatten();
        let index = |id: &Option<super::types::LogId>| id.as_ref().map_or(0, |id| id.index());
        let voter_sets = membership.get_joint_config();
        let is_committed = stored.log_id().as_ref().map(|id| id.index()) <= applied;
        Members {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            changing: voter_sets.len() > 1 || !is_committed,
            joint: match voter_sets.len() > 1 && is_committed {
                true => voter_sets.clone(),
                false => Vec::new(),
            },
            membership_version: stored.log_id().as_ref().map_or(0, |id| id.index() + 1),
            applied: applied.unwrap_or(0),
            last_index: metrics.last_log_index.unwrap_or(0),
            matched: replication.map(|(id, at)| (*id, index(at))).collect(),
            sync: BTreeMap::new(),
        }
    }

    /// As [`Members::membership_version`], but 0 during a change, when another entry may take its
    /// place.
    pub fn stable_membership_version(&self) -> u64 {
        if self.changing {
            0
        } else {
            self.membership_version
        }
    }

    pub fn contains(&self, replica: DiskId) -> bool {
        self.voters.contains(&replica) || self.learners.contains(&replica)
    }

    /// Whether a member has what was committed a moment ago.
    pub fn is_caught_up(&self, replica: DiskId) -> bool {
        self.sync.get(&replica) == Some(&SyncState::CaughtUp)
    }

    /// Whether a member has caught up, and has neither disconnected nor lagged for long since.
    pub fn is_in_sync(&self, replica: DiskId) -> bool {
        self.sync.get(&replica) > Some(&SyncState::OutOfSync)
    }

    /// The voters that are in sync.
    pub fn isr(&self) -> impl Iterator<Item = DiskId> {
        self.voters
            .iter()
            .copied()
            .filter(|voter| self.is_in_sync(*voter))
    }

    /// Whether the other voters that are in sync are a majority.
    pub(super) fn commits_without(&self, replica: DiskId) -> bool {
        !self.changing
            && self.isr().filter(|voter| *voter != replica).count() > self.voters.len() / 2
    }

    /// Entries that a replica is behind the leader.
    pub fn lag(&self, replica: DiskId) -> u64 {
        let matched = self.matched.get(&replica).copied().unwrap_or(0);
        self.last_index.saturating_sub(matched)
    }
}

/// Why a group has learners.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LearnerPurpose {
    #[default]
    Move,
    /// The partition has lost a voter, or has only one although it should have more.
    Repair,
    /// A replica returns after a two-replica failover. Like a voter, it may use its disk down to the reserve.
    Rejoin,
}

struct FollowerProgress {
    disk: DiskId,
    sync: SyncTracker,
}

#[derive(Default)]
struct TermProgress {
    term: Option<u64>,
    followers: Vec<FollowerProgress>,
    learner_purpose: LearnerPurpose,
    /// A term of this leader, and the ISR before it.
    inherited_isr: (u64, Vec<DiskId>),
}

#[cfg(debug_assertions)]
impl TermProgress {
    /// `reported` is the result of the sample that `leader` has just taken.
    fn check_invariants(&self, leader: DiskId, reported: &BTreeMap<DiskId, SyncState>) {
        for (at, FollowerProgress { disk, sync }) in self.followers.iter().enumerate() {
            assert!(
                *disk != leader && self.followers[..at].iter().all(|f| f.disk != *disk),
                "a leader tracks each follower once, and not itself: {disk:?}"
            );
            sync.check_invariants();
        }
        assert!(
            reported.get(&leader) == Some(&SyncState::CaughtUp),
            "a leader is in its own ISR: {reported:?}"
        );
        let (term, isr) = &self.inherited_isr;
        assert!(
            self.term != Some(*term)
                || reported
                    .iter()
                    .all(|(disk, state)| *state != SyncState::Inherited || isr.contains(disk)),
            "only a member of the previous ISR inherits its place: {reported:?} after {isr:?}"
        );
    }
}

/// Shared by a group and its replication tasks.
pub struct ReplicationProgress {
    /// Set once the group's core has started.
    metrics: OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>,
    /// Weak, because the transport reaches the groups through its request handlers.
    transport: Weak<dyn Transport>,
    /// `None` for a group whose entries a full disk still takes.
    full_disks: Option<FullDisks>,
    log: Log,
    /// The leader's commit index when this replica last refused records, or was asked for credit.
    deferred_index: AtomicU64,
    /// Locked before the metrics, so that samples are applied in order.
    current: Mutex<TermProgress>,
    flows: Mutex<Vec<(DiskId, Weak<FollowerFlow>)>>,
}

impl ReplicationProgress {
    pub(super) fn new(
        transport: Weak<dyn Transport>,
        full_disks: Option<FullDisks>,
        log: Log,
    ) -> Self {
        Self {
            metrics: OnceLock::new(),
            transport,
            full_disks,
            log,
            current: Mutex::default(),
            flows: Mutex::default(),
            deferred_index: AtomicU64::new(0),
        }
    }

    pub(super) fn start(&self, metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>) {
        self.metrics.get_or_init(|| metrics);
    }

    /// Also samples the followers. Under traffic, one is seen to catch up only if two calls are less than
    /// [`super::CAUGHT_UP_WITHIN`] apart.
    pub(super) fn members(&self) -> Members {
        let Some(metrics) = self.metrics.get() else {
            return Members::default();
        };
        let transport = self.transport.upgrade();
        let mut current = self.current.lock();
        let metrics = metrics.borrow_watched();
        let mut members = Members::of(&metrics);
        let Some(replication) = &metrics.replication else {
            return members;
        };
        let (term, now) = (metrics.current_term, Instant::now());
        let is_new_term = current.term.replace(term) != Some(term);
        let TermProgress {
            followers,
            inherited_isr,
            ..
        } = &mut *current;
        followers.retain(|follower| !is_new_term && members.contains(follower.disk));
        // A leader knows the commit index only once it has committed an entry of its own term.
        let committed = metrics
            .local_committed
            .filter(|id| id.committed_leader_id().term == term);
        let commit_index = committed.map_or(members.last_index, |id| id.index());
        members.sync.insert(metrics.id, SyncState::CaughtUp);
        for (&disk, matched) in replication.iter().filter(|(disk, _)| **disk != metrics.id) {
            let matched = matched.map(|id| id.index());
            let refuses = matched < Some(commit_index) && self.is_full(disk);
            let connection = transport
                .as_ref()
                .filter(|_| !refuses)
                .and_then(|t| t.connection(disk));
            let sample = FollowerSample {
                commit_index,
                matched,
                connection,
            };
            let at = followers
                .iter()
                .position(|f| f.disk == disk)
                .unwrap_or_else(|| {
                    let initial = match is_new_term && members.voters.contains(&disk) {
                        true => SyncState::Inherited,
                        false => SyncState::OutOfSync,
                    };
                    let sync = SyncTracker::new(initial, sample);
                    followers.push(FollowerProgress { disk, sync });
                    followers.len() - 1
                });
            if inherited_isr.0 == term && !inherited_isr.1.contains(&disk) {
                followers[at].sync.disinherit();
            }
            let state = followers[at].sync.update(sample, now);
            members.sync.insert(disk, state);
        }
        #[cfg(debug_assertions)]
        current.check_invariants(metrics.id, &members.sync);
        members
    }

    /// Tells a new leader its predecessor's ISR. Until then it assumes that every connected voter was in sync.
    pub fn inherit_isr(&self, term: u64, isr: &[DiskId]) {
        self.current.lock().inherited_isr = (term, isr.to_vec());
    }

    pub fn set_learner_purpose(&self, purpose: LearnerPurpose) {
        self.current.lock().learner_purpose = purpose;
    }

    pub(super) fn learner_purpose(&self) -> LearnerPurpose {
        self.current.lock().learner_purpose
    }

    /// Estimates the bytes that a disk lacks of this log, without I/O. It need not be a member yet.
    pub fn remaining_bytes(&self, members: &Members, disk: DiskId) -> u64 {
        let matched = members.matched.get(&disk).copied().unwrap_or(0);
        let lacking = bytes_after(&self.log.segments(), self.log.bounds().first_index, matched);
        let sent = self
            .flow(disk)
            .map(|flow| flow.file_bytes_sent.load(Ordering::Relaxed));
        lacking.saturating_sub(sent.unwrap_or(0))
    }

    /// Whether this follower lacks committed entries that it has refused, or that its leader has reported as late.
    pub fn is_catching_up(&self) -> bool {
        self.log.bounds().last.map_or(0, |id| id.index)
            < self.deferred_index.load(Ordering::Relaxed)
    }

    pub(super) fn note_deferred(&self, commit_index: u64) {
        self.deferred_index
            .fetch_max(commit_index, Ordering::Relaxed);
    }

    /// Whether the copy to a member waits for disk space.
    pub fn lacks_space(&self, disk: DiskId) -> bool {
        // A follower whose rejected entries were never committed may have nothing left to receive.
        let was_rejected = self.flow(disk).is_some_and(|flow| flow.is_out_of_space());
        self.is_full(disk) || was_rejected && !self.members().is_caught_up(disk)
    }

    pub(super) fn is_full(&self, disk: DiskId) -> bool {
        self.full_disks
            .as_ref()
            .is_some_and(|full| full.contains(disk))
    }

    pub(super) fn on_rejected(&self, disk: DiskId, reason: RejectReason) {
        if let Some(flow) = self.flow(disk) {
            flow.on_rejected(reason);
        }
        if let (RejectReason::DiskFull, Some(full_disks)) = (reason, &self.full_disks) {
            full_disks.insert(disk);
        }
    }

    fn flow(&self, disk: DiskId) -> Option<Arc<FollowerFlow>> {
        let flows = self.flows.lock();
        flows.iter().find(|(to, _)| *to == disk)?.1.upgrade()
    }

    /// Only openraft's core calls this, when it starts a task that sends to `disk`.
    pub(super) fn open_flow(&self, disk: DiskId) -> Arc<FollowerFlow> {
        self.flow(disk).unwrap_or_else(|| {
            let (flow, mut flows) = (Arc::default(), self.flows.lock());
            flows.retain(|(_, flow)| flow.strong_count() > 0);
            debug_assert!(
                flows.iter().all(|(to, _)| *to != disk),
                "all tasks that send to a follower share one flow control state"
            );
            flows.push((disk, Arc::downgrade(&flow)));
            flow
        })
    }

    /// Whether this replica still replicates to `disk` as the leader of `term`.
    pub(super) fn replicates_to(&self, disk: DiskId, term: u64) -> bool {
        self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let is_member = metrics
                .replication
                .as_ref()
                .is_some_and(|all| all.contains_key(&disk));
            metrics.running_state.is_ok()
                && metrics.state.is_leader()
                && metrics.current_term == term
                && is_member
        })
    }

    /// The last index of the snapshot, up to which openraft purges the log.
    pub(super) fn snapshot_index(&self) -> Option<u64> {
        Some(self.metrics.get()?.borrow_watched().snapshot?.index())
    }
}

/// Assumes that the entries of one segment are equally large. A replica below `first_index` gets a snapshot, with all segments.
fn bytes_after(segments: &[SegmentInfo], first_index: u64, matched: u64) -> u64 {
    if matched + 1 < first_index {
        return segments.iter().map(|segment| segment.bytes).sum();
    }
    let (mut previous, mut bytes) = (first_index.saturating_sub(1), 0);
    for segment in segments {
        let entries = segment.last.index.saturating_sub(previous).max(1);
        let lacking = segment.last.index.saturating_sub(matched).min(entries);
        bytes += segment.bytes.saturating_mul(lacking) / entries;
        previous = segment.last.index;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_storage::EntryId;

    #[test]
    fn remaining_bytes_are_interpolated_within_a_segment() {
        let segments = [(100, 7), (110, 1_000), (120, 50)].map(|(index, bytes)| SegmentInfo {
            base_offset: 0,
            last: EntryId { term: 1, index },
            next_offset: 0,
            bytes,
            max_timestamp: -1,
            first_timestamp: -1,
            sealed: true,
            clean: false,
        });
        let remaining =
            [99, 100, 104, 118, 120].map(|matched| bytes_after(&segments, 101, matched));
        assert_eq!(remaining, [1_057, 1_050, 650, 10, 0]);
    }

    /// Checks leader 1 of term 5, which has inherited an ISR without disk 3, with these followers.
    #[cfg(debug_assertions)]
    fn check(followers: &[(DiskId, SyncState)], connection: Option<u64>) {
        let sample = FollowerSample {
            commit_index: 10,
            matched: Some(9),
            connection,
        };
        let track = |&(disk, state)| FollowerProgress {
            disk,
            sync: SyncTracker::new(state, sample),
        };
        let progress = TermProgress {
            term: Some(5),
            followers: followers.iter().map(track).collect(),
            inherited_isr: (5, vec![1, 2]),
            ..TermProgress::default()
        };
        let mut reported = BTreeMap::from([(1, SyncState::CaughtUp)]);
        reported.extend(followers.iter().copied());
        progress.check_invariants(1, &reported);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "each follower once")]
    fn a_follower_that_is_tracked_twice_is_detected() {
        check(&[(2, SyncState::Lagging); 2], Some(1));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "can take no records")]
    fn a_disconnected_member_of_the_isr_is_detected() {
        check(&[(2, SyncState::Lagging)], None);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "inherits its place")]
    fn an_isr_that_grows_by_an_election_is_detected() {
        check(&[(3, SyncState::Inherited)], Some(1));
    }

    #[test]
    fn a_follower_is_needed_unless_the_others_in_sync_are_a_majority() {
        for (voters, in_sync, commits) in [
            (3, 2, true),
            (3, 1, false),
            (2, 2, false),
            (5, 3, true),
            (5, 2, false),
        ] {
            let members = Members {
                voters: (1..=voters).collect(),
                sync: (1..=in_sync).map(|id| (id, SyncState::CaughtUp)).collect(),
                ..Members::default()
            };
            assert_eq!(
                members.commits_without(voters),
                commits,
                "{in_sync} of {voters}"
            );
        }
    }
}
