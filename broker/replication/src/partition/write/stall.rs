//! What the stall detector observes of a partition's writes, and does to them.

use super::LogWriter;
use super::activity::WriteStage;
use crate::partition::read::load_index_entry;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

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
    /// The size of the first uncommitted batch; 0 while that is read from the disk.
    pub next_batch_bytes: u32,
}

/// The last lookup of an uncommitted batch. Its index entry may leave memory while it is
/// replicated.
#[derive(Default)]
pub(super) enum BatchSizeLookup {
    #[default]
    Unknown,
    Loading,
    /// The term and offset of the lookup, and the batch's size.
    Loaded((u64, i64), u32),
}

impl LogWriter {
    /// Resolves when a write that is not proposed yet should stop waiting: at once if this replica cannot lead.
    pub(super) async fn writes_aborted(&self) {
        if self.lease.can_lead() {
            let aborted = self.activity.abort.notified();
            let _waiting = self.activity.waiting_write(WriteStage::Queued);
            aborted.await;
        }
    }

    /// The partition counts as active again with its next write.
    pub fn take_write_progress(self: &Arc<Self>) -> WriteProgress {
        self.activity.is_marked.store(false, SeqCst);
        let has_proposals = self.activity.has(WriteStage::Proposed);
        if has_proposals {
            // They may not have reached the log yet.
            self.activity.mark();
        }
        let (role, offsets) = (self.replica.raft.role(), self.replica.offsets());
        let leads =
            role.leader == Some(self.replica.id) && self.replica.raft.election_state().leads;
        let leads_majority = leads && self.lease.reaches_majority();
        let has_uncommitted = !role.serving || offsets.log_end > offsets.high_watermark;
        let next_batch =
            (leads && has_uncommitted).then(|| self.batch_bytes(role.term, offsets.high_watermark));
        WriteProgress {
            term: role.term,
            serving: role.serving,
            high_watermark: offsets.high_watermark,
            is_waiting: self.activity.has(WriteStage::Queued)
                || leads && has_uncommitted
                || has_proposals && !leads_majority,
            leads,
            leads_majority,
            next_batch_bytes: next_batch.unwrap_or(0),
        }
    }

    /// The stall detector must not wait for a disk that may be the cause. An index entry that is
    /// not in memory is loaded for its next visit.
    fn batch_bytes(self: &Arc<Self>, term: u64, offset: i64) -> u32 {
        let mut lookup = self.next_batch.lock();
        match *lookup {
            BatchSizeLookup::Loaded(key, bytes) if key == (term, offset) && bytes > 0 => {
                return bytes;
            }
            BatchSizeLookup::Loading => return 0,
            _ => {}
        }
        let log = &self.replica.log;
        if log.can_plan_without_io(offset, 0) {
            let bytes = log
                .entry_at_offset(offset)
                .map_or(0, |index_entry| index_entry.length);
            *lookup = BatchSizeLookup::Loaded((term, offset), bytes);
            return bytes;
        }
        *lookup = BatchSizeLookup::Loading;
        let writer = self.clone();
        tokio::spawn(async move {
            let index_entry = load_index_entry(&writer.replica.log, offset).await;
            let bytes = index_entry.map_or(0, |index_entry| index_entry.length);
            *writer.next_batch.lock() = BatchSizeLookup::Loaded((term, offset), bytes);
        });
        0
    }

    /// Fails the waiting produce requests. A batch that was proposed may still be committed.
    pub fn abort_writes(&self) {
        self.activity.abort.notify_waiters();
        self.replica.raft.proposals.abort_waits();
        self.wake_deferred();
    }

    pub fn set_stalled(&self, is_stalled: bool) {
        self.activity.is_stalled.store(is_stalled, SeqCst);
    }

    /// This replica leads, has writes waiting, and has committed nothing for seconds.
    pub fn is_stalled(&self) -> bool {
        self.activity.is_stalled.load(SeqCst)
    }
}
