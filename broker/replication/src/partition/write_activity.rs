//! A partition's waiting writes, as the stall detector (`cluster::leaders::stalled_writes`) sees and ends them.

use super::Partition;
use crate::raft::DiskId;
use logd_proto::Uuid;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

/// How long a leader that has resigned stays out of the election. Its log is the longest, so it would win again.
const ABSTENTION: Duration = Duration::from_secs(3);

/// The partitions of one broker that the stall detector has to visit.
#[derive(Debug, Default)]
pub(super) struct ActivePartitions {
    keys: Mutex<BTreeSet<(Uuid, i32)>>,
    added: Notify,
}

impl ActivePartitions {
    pub async fn until_any(&self) {
        while self.keys.lock().is_empty() {
            self.added.notified().await;
        }
    }

    pub fn take(&self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut self.keys.lock())
    }
}

#[derive(Debug)]
pub(super) struct WriteActivity {
    key: (Uuid, i32),
    active: OnceLock<Arc<ActivePartitions>>,
    /// The key is in `active`, so further writes need not take its lock.
    is_marked: AtomicBool,
    /// The number of waiting writes in each [`WriteStage`].
    waiting: [AtomicUsize; 2],
    abort: Arc<Notify>,
    is_stalled: AtomicBool,
    resigned_at: Mutex<Option<Instant>>,
}

impl WriteActivity {
    pub fn new(topic: Uuid, index: i32) -> Self {
        Self {
            key: (topic, index),
            active: OnceLock::new(),
            is_marked: AtomicBool::new(false),
            waiting: Default::default(),
            abort: Arc::default(),
            is_stalled: AtomicBool::new(false),
            resigned_at: Mutex::new(None),
        }
    }

    pub fn report_to(&self, active: Arc<ActivePartitions>) {
        self.active.get_or_init(|| active);
        self.mark();
    }

    /// Makes the stall detector visit this partition.
    pub fn mark(&self) {
        if !self.is_marked.load(SeqCst)
            && let Some(active) = self.active.get()
        {
            self.is_marked.store(true, SeqCst);
            active.keys.lock().insert(self.key);
            active.added.notify_one();
        }
    }

    fn has(&self, stage: WriteStage) -> bool {
        self.waiting[stage as usize].load(SeqCst) > 0
    }

    pub fn waiting_write(self: &Arc<Self>, stage: WriteStage) -> WaitingWrite {
        self.waiting[stage as usize].fetch_add(1, SeqCst);
        self.mark();
        WaitingWrite {
            stage,
            activity: self.clone(),
            aborted: Box::pin(self.abort.clone().notified_owned()),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum WriteStage {
    Queued,
    /// It may be committed already: its connection looks only when it is done with the next request.
    Proposed,
}

/// Counts a write as waiting until it is dropped. Resolves when the write's client should try elsewhere.
pub(super) struct WaitingWrite {
    stage: WriteStage,
    activity: Arc<WriteActivity>,
    aborted: Pin<Box<OwnedNotified>>,
}

impl Future for WaitingWrite {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.aborted.as_mut().poll(cx)
    }
}

impl Drop for WaitingWrite {
    fn drop(&mut self) {
        self.activity.waiting[self.stage as usize].fetch_sub(1, SeqCst);
    }
}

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
