//! What the stall detector (`cluster::leaders::stalled_writes`) observes of a partition, and does to it.

use super::Partition;
use super::write_activity::WriteStage;
use crate::raft::DiskId;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::time::Instant;

/// How long a leader that has resigned stays out of the election. Its log is the longest, so it would win again.
const ABSTENTION: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub struct WriteProgress {
    pub term: u64,
    pub serving: bool,
    pub high_watermark: i64,
    /// A client waits, or this leader has uncommitted entries.
    pub is_waiting: bool,
    pub leads: bool,
    /// It leads, and a majority answers its heartbeats.
    pub leads_majority: bool,
    /// The size of the first uncommitted batch.
    pub next_batch_bytes: u32,
}

impl Partition {
    /// Resolves when a write that is not proposed yet should stop waiting: at once if this replica cannot lead.
    pub(super) async fn writes_aborted(&self) {
        if self.can_lead() {
            self.activity.waiting_write(WriteStage::Queued).await;
        }
    }

    /// The partition counts as active again with its next write.
    pub fn take_write_progress(&self) -> WriteProgress {
        self.activity.is_marked.store(false, SeqCst);
        let has_proposals = self.activity.has(WriteStage::Proposed);
        if has_proposals {
            // They may not have reached the log yet.
            self.activity.mark();
        }
        let (role, offsets) = (self.group.role(), self.offsets());
        let leads = role.leader == Some(self.replica) && self.outlook().leads;
        let leads_majority = leads && self.reaches_majority();
        let has_uncommitted = !role.serving || offsets.log_end > offsets.high_watermark;
        let next_batch =
            (leads && has_uncommitted).then(|| self.log.row_at_offset(offsets.high_watermark));
        WriteProgress {
            term: role.term,
            serving: role.serving,
            high_watermark: offsets.high_watermark,
            is_waiting: self.activity.has(WriteStage::Queued)
                || leads && has_uncommitted
                || has_proposals && !leads_majority,
            leads,
            leads_majority,
            next_batch_bytes: next_batch.flatten().map_or(0, |row| row.length),
        }
    }

    /// Fails the waiting produce requests. A batch that was proposed may still be committed.
    pub fn abort_writes(&self) {
        self.activity.abort.notify_waiters();
        self.lines.wake();
    }

    pub fn set_stalled(&self, is_stalled: bool) {
        self.activity.is_stalled.store(is_stalled, SeqCst);
    }

    /// This replica leads, has writes waiting, and has committed nothing for seconds.
    pub fn is_stalled(&self) -> bool {
        self.activity.is_stalled.load(SeqCst)
    }

    /// One of the voters that pass, if they are a majority.
    pub fn successor(&self, passes: impl Fn(DiskId) -> bool) -> Option<DiskId> {
        self.group.has_majority(&passes).then_some(())?;
        let members = self.members();
        let passing = members.voters.iter().copied().filter(|disk| passes(*disk));
        passing.min_by_key(|disk| members.lag(*disk))
    }

    /// Gives up the leadership at once, and leaves the election to the other voters.
    pub fn resign(&self, successor: DiskId) {
        *self.activity.resigned_at.lock() = Some(Instant::now());
        self.group.resign(successor);
    }

    pub fn has_just_resigned(&self) -> bool {
        let resigned_at = *self.activity.resigned_at.lock();
        resigned_at.is_some_and(|at| at.elapsed() < ABSTENTION)
    }
}
