//! The leader's side of catch-up: it waits for the learner throttle, and for the receiver's credit.

use super::receiver::CREDIT_WAIT;
use crate::raft::flow_control::{FollowerFlow, RejectReason};
use crate::raft::progress::{LearnerPurpose, Members, ReplicationProgress};
use crate::raft::throttle::Throttle;
use crate::raft::transport::{CreditFuture, Transport};
use crate::raft::types::{CallError, DiskId};
use logd_proto::rpc::peer::credit_request::Priority;
use logd_proto::rpc::peer::credit_response::Status;
use logd_proto::rpc::peer::{CreditRequest, GroupId};
use logd_storage::{Log, SegmentInfo};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// What a sender gets if its group or the cluster's feature level has no credits.
pub(in crate::raft) const UNLIMITED_CREDIT: u64 = u64::MAX;

/// The credit that a long copy asks for at once, and so sends in each round trip.
const CREDIT_AHEAD_BYTES: u64 = 4 << 20;

/// How often a throttled copy checks that it is still needed. It keeps its credit for no longer.
const THROTTLE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(in crate::raft) enum PacingError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the term has ended, or the replica has left the group")]
    Ended,
    #[error("the entries are about to be purged: the replica needs a snapshot")]
    Purged,
    #[error("the replica's broker lacks disk space")]
    NoSpace,
    #[error("the group is not open on the replica's broker")]
    NotOpen,
}

pub(in crate::raft) enum CreditOutcome {
    /// So many bytes may be sent.
    Granted(u64),
    /// With `has_reserve`, the replica still takes records that precede a control entry or a transaction marker.
    NoSpace { has_reserve: bool },
}

/// A leader's link to one replica. It outlives the streams on it.
pub(in crate::raft) struct ReplicaLink {
    pub group: GroupId,
    pub to: DiskId,
    /// False for the metadata group, whose replicas must not wait behind partitions.
    pub uses_credit: bool,
    pub transport: Arc<dyn Transport>,
    pub throttle: Throttle,
    pub flow: Arc<FollowerFlow>,
    pub progress: Arc<ReplicationProgress>,
    pub log: Log,
    /// Bytes that may be sent without waiting for the throttle.
    pub unthrottled_bytes: AtomicU64,
    /// The snapshot index for which a stream was last ended.
    pub ended_for_snapshot: AtomicU64,
}

impl ReplicaLink {
    /// Takes grants from the throttle until `bytes` may be sent.
    async fn collect_grants(&self, bytes: u64) {
        let allowed = &self.unthrottled_bytes;
        while let missing @ 1.. = bytes.saturating_sub(allowed.load(Ordering::Relaxed)) {
            let grant = missing.min(self.throttle.grant_bytes_max());
            match self.progress.learner_purpose() {
                LearnerPurpose::Move => self.throttle.take_in_background(grant).await,
                _ => self.throttle.take(grant).await,
            }
            allowed.fetch_add(grant, Ordering::Relaxed);
        }
    }
}

/// Paces one stream of appends, or the files of one snapshot.
pub(in crate::raft) struct CatchUpSender<'a> {
    link: &'a ReplicaLink,
    term: u64,
    /// The first entry that is yet to be sent; `None` for a snapshot.
    pub next_index: Option<u64>,
    credit_bytes: u64,
    /// The base offset and size of the last segment, when the growth of the log was last measured.
    log_end: (i64, u64),
}

impl<'a> CatchUpSender<'a> {
    pub fn new(link: &'a ReplicaLink, term: u64) -> Self {
        Self {
            link,
            term,
            next_index: None,
            credit_bytes: 0,
            log_end: end_of(&link.log.segments()),
        }
    }

    /// openraft postpones a purge while a stream is below it. An error ends the stream: openraft then purges, and sends a
    /// snapshot. That is tried once for each snapshot, because after a restart one can exist without a scheduled purge.
    pub fn check_purge(&self) -> Result<(), PacingError> {
        let indexes = self.next_index.zip(self.link.progress.snapshot_index());
        let is_new = |snapshot| {
            self.link
                .ended_for_snapshot
                .swap(snapshot, Ordering::Relaxed)
                != snapshot
        };
        match indexes.is_some_and(|(next, snapshot)| next <= snapshot && is_new(snapshot)) {
            true => Err(PacingError::Purged),
            false => Ok(()),
        }
    }

    /// openraft does not cancel a request that waits here.
    fn check_still_needed(&self) -> Result<(), PacingError> {
        match self.link.progress.replicates_to(self.link.to, self.term) {
            true => self.check_purge(),
            false => Err(PacingError::Ended),
        }
    }

    /// Waits until the throttle allows `bytes`, if the replica is a learner that is not in sync. The log's growth is exempt,
    /// so the throttle is the rate at which the backlog shrinks, and a copy ends at any setting.
    pub async fn throttle(&mut self, bytes: u64) -> Result<(), PacingError> {
        let link = self.link;
        let is_exempt = || {
            let members = link.progress.members();
            members.voters.contains(&link.to) || members.is_in_sync(link.to)
        };
        if is_exempt() || self.exempt_growth() >= bytes {
            return Ok(());
        }
        // The next stream gets what was collected, if a purge ends this one.
        let mut collected = pin!(link.collect_grants(bytes));
        while timeout(THROTTLE_CHECK_INTERVAL, &mut collected)
            .await
            .is_err()
            && !is_exempt()
            && self.exempt_growth() < bytes
        {
            self.return_credit();
            self.check_still_needed()?;
        }
        Ok(())
    }

    /// Adds the bytes appended since the last call to the unthrottled ones, and returns their sum.
    fn exempt_growth(&mut self) -> u64 {
        let segments = self.link.log.segments();
        let (base_offset, counted) = std::mem::replace(&mut self.log_end, end_of(&segments));
        let recent = segments
            .iter()
            .filter(|segment| segment.base_offset >= base_offset);
        let growth = recent
            .map(|segment| segment.bytes)
            .sum::<u64>()
            .saturating_sub(counted);
        self.link
            .unthrottled_bytes
            .fetch_add(growth, Ordering::Relaxed)
            + growth
    }

    /// Waits for credit of `min_bytes` or more. `final_bytes` is all that is left to send, if that is known.
    ///
    /// The wait lasts while the receiver responds that other copies come first, and this one is
    /// still needed.
    pub async fn credit(
        &mut self,
        min_bytes: u64,
        final_bytes: Option<u64>,
    ) -> Result<CreditOutcome, PacingError> {
        let ReplicaLink {
            to, progress, flow, ..
        } = self.link;
        while self.credit_bytes < min_bytes {
            let (members, retry_at) = (progress.members(), Instant::now() + CREDIT_WAIT);
            let request = CreditRequest {
                priority: priority(&members, *to, progress.learner_purpose()).into(),
                learner: members.learners.contains(to)
                    && progress.learner_purpose() != LearnerPurpose::Rejoin,
                min_bytes,
                max_bytes: final_bytes.unwrap_or(CREDIT_AHEAD_BYTES).max(min_bytes),
                remaining_bytes: progress.remaining_bytes(&members, *to),
                commit_index: members.applied,
                ..CreditRequest::default()
            };
            let Some(response) = self.request(request) else {
                flow.on_credit_request_accepted();
                return Ok(CreditOutcome::Granted(UNLIMITED_CREDIT));
            };
            let response = response.await?;
            if let Some(reason) = RejectReason::from_credit_status(response.status()) {
                progress.on_rejected(*to, reason);
                let has_reserve = response.has_reserve;
                return Ok(CreditOutcome::NoSpace { has_reserve });
            }
            flow.on_credit_request_accepted();
            match response.status() {
                Status::Granted => self.credit_bytes = response.bytes.max(min_bytes),
                Status::NotOpen => return Err(PacingError::NotOpen),
                _ => {
                    sleep_until(retry_at).await;
                    self.check_still_needed()?;
                }
            }
        }
        Ok(CreditOutcome::Granted(self.credit_bytes))
    }

    /// Counts bytes that are being sent.
    pub fn spend(&mut self, bytes: u64) {
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
        let allowed = &self.link.unthrottled_bytes;
        allowed.store(
            allowed.load(Ordering::Relaxed).saturating_sub(bytes),
            Ordering::Relaxed,
        );
        if self.next_index.is_none() {
            self.link
                .flow
                .file_bytes_sent
                .fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Lets other copies use the credit that is left. If the message is lost, the credit expires.
    pub fn return_credit(&mut self) {
        if self.credit_bytes > 0 {
            self.notify(CreditRequest::default());
        }
    }

    /// Makes a follower that needs no credit send its consumers to the leader, until it has reached `commit_index`.
    pub fn report_lag(&mut self, commit_index: u64) {
        self.notify(CreditRequest {
            commit_index,
            ..CreditRequest::default()
        });
    }

    fn notify(&mut self, request: CreditRequest) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current()
            && let Some(response) = self.request(request)
        {
            runtime.spawn(response);
        }
    }

    fn request(&mut self, mut request: CreditRequest) -> Option<CreditFuture> {
        let link = Some(self.link).filter(|link| link.uses_credit)?;
        request.group = Some(link.group.clone());
        request.returned_bytes = std::mem::take(&mut self.credit_bytes);
        link.transport
            .request_credit(link.to, request, REQUEST_TIMEOUT)
    }
}

impl Drop for CatchUpSender<'_> {
    fn drop(&mut self) {
        self.return_credit();
        if self.next_index.is_none() {
            self.link.flow.file_bytes_sent.store(0, Ordering::Relaxed);
        }
    }
}

fn end_of(segments: &[SegmentInfo]) -> (i64, u64) {
    segments
        .last()
        .map_or((0, 0), |last| (last.base_offset, last.bytes))
}

fn priority(members: &Members, replica: DiskId, purpose: LearnerPurpose) -> Priority {
    let (in_sync, voters) = (members.isr().count(), members.voters.len());
    match members.voters.contains(&replica) {
        true if members.is_in_sync(replica) => Priority::InSync,
        true if 2 * in_sync <= voters => Priority::Quorum,
        _ if in_sync < voters || purpose != LearnerPurpose::Move => Priority::Repair,
        _ => Priority::Move,
    }
}
