//! What coordinators need: appends that are bound to one leader epoch, and local reads.
//!
//! A coordinator validates a write against the state that it loaded in one epoch. In any later
//! epoch another leader may have written in between, so the write must not land there.

use super::append::{AppendError, ValidBatch, not_leader};
use super::write_activity::WriteStage;
use super::{Partition, ReadError, RecordBatches, ReplayCursors, StandbyState};
use crate::raft::Proposal;

/// The admission rules that apply to a coordinator's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteClass {
    /// Must succeed on a full disk (offsets, transaction state, deletions): uses the disk reserve
    /// and needs only a majority.
    Essential,
    /// Treated like a produce request with `acks=all`: refused on a full disk or below
    /// `min.insync.replicas`.
    UserData,
}

impl Partition {
    /// Appends a batch in leader epoch `epoch`, and returns its base offset once it is committed.
    /// The future holds the append queue, so the caller must keep polling it or drop it.
    ///
    /// # Errors
    /// [`AppendError::NotLeader`] in any other epoch; otherwise as [`Partition::append_from`].
    pub async fn append_in_epoch(
        &self,
        epoch: i32,
        batch: ValidBatch,
        class: WriteClass,
    ) -> Result<i64, AppendError> {
        let _waiting = self.activity.waiting_write(WriteStage::Proposed);
        let is_user_data = class == WriteClass::UserData;
        if is_user_data {
            self.check_capacity().await?;
        }
        let queue = self.queue.lock().await;
        let leadership = self.lead().await?;
        if leadership.epoch != epoch {
            return Err(not_leader(leadership));
        }
        self.check_copies()?;
        if is_user_data {
            self.check_in_sync()?;
        }
        let records = batch.records();
        let proposal = Proposal::data(batch.bytes, records, batch.header.max_timestamp);
        let pending = self.group.propose_in_term(proposal, leadership.term).await;
        drop(queue);
        let failed = |error| self.append_failed(error);
        let base_offset = pending.map_err(failed)?.await.map_err(failed)?.base_offset;
        if is_user_data {
            self.synced(base_offset).await?;
        }
        Ok(base_offset)
    }

    pub fn cursors(&self) -> &ReplayCursors {
        &self.progress.cursors
    }

    pub fn standby_state(&self) -> StandbyState {
        self.cursors().standby_state(|| self.offsets().log_end)
    }

    /// Whole batches of a committed range, at least one, whatever this replica's role. A committed
    /// record never changes, so no lease is needed; only the range may be out of date. The batches
    /// match their checksums.
    ///
    /// # Errors
    /// If the range begins outside the log, or a file is damaged or unreadable.
    pub async fn read_local(
        &self,
        committed: std::ops::Range<i64>,
        max_bytes: usize,
    ) -> Result<RecordBatches, ReadError> {
        let read = self.slices(committed.start, committed.end, max_bytes);
        Ok(RecordBatches::from_slices(read.await?.0))
    }
}
