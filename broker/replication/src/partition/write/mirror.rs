//! Appends another cluster's batches with their offsets and leader epochs. The fetcher is in the crate `logd-mirror`.
//!
//! Storage needs contiguous offsets, so an entry also takes the offsets between the log's end and its batch. Each proposal
//! names the end that it expects: otherwise a rejected proposal would become a gap before the next one.

use super::activity::WriteStage;
use super::{LogWriter, WRITE_TIMEOUT};
use crate::partition::LeaderWait;
use crate::partition::append_error::AppendError;
use crate::partition::replica::MirrorPhase;
use crate::partition::state::{MIRROR_END, MIRROR_SKIP, PartitionState};
use crate::raft::Proposal;
use bytes::Bytes;
use logd_proto::collect::CollectBTree;
use logd_proto::record_batch::BatchHeader;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::time::timeout;

/// The offsets that one entry can take.
const SPAN_MAX: i64 = u32::MAX as i64;

/// How many refused producers are remembered for a topic.
pub const REFUSED_CLIENTS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct RefusedWrites {
    pub records: u64,
    pub clients: BTreeSet<String>,
}

#[derive(Clone, Copy)]
pub struct MirrorLog<'a>(pub(in crate::partition) &'a Arc<LogWriter>);

impl MirrorLog<'_> {
    /// Must be set before the partition serves.
    pub fn set_phase(self, phase: Option<MirrorPhase>) {
        *self.0.replica.mirror.write() = phase;
    }

    pub fn phase(self) -> Option<MirrorPhase> {
        *self.0.replica.mirror.read()
    }

    /// Whether the partition is a mirror that has not ended.
    pub fn is_mirroring(self) -> bool {
        self.0.replica.is_mirroring()
    }

    /// The end of the committed mirrored data.
    pub fn end_offset(self) -> i64 {
        let progress = &self.0.replica.progress;
        let high_watermark = progress.high_watermark();
        progress.mirror_end().unwrap_or(high_watermark)
    }

    /// Whether the partition is no mirror, or is [finished](Self::finish).
    pub fn is_writable(self) -> bool {
        let progress = &self.0.replica.progress;
        self.phase().is_none()
            || progress
                .mirror_end()
                .is_some_and(|end| progress.first_open() >= end)
    }

    /// The first offset of each open transaction, by producer ID.
    pub fn open_transactions(self) -> BTreeMap<i64, i64> {
        let producers = self.0.replica.raft.with_state(PartitionState::active);
        let open = producers
            .iter()
            .filter_map(|(producer, transaction)| Some((producer.id, transaction.first_offset?)));
        open.collect_btree()
    }

    /// Counts records that their producer will not send again.
    pub fn on_refused_write(self, client: String, records: u64) {
        let mut refused = self.0.refused_by_mirror.lock();
        refused.records = refused.records.saturating_add(records);
        if refused.clients.len() < REFUSED_CLIENTS_MAX {
            refused.clients.insert(client);
        }
    }

    /// Those since the last call.
    pub fn take_refused_writes(self) -> RefusedWrites {
        std::mem::take(&mut *self.0.refused_by_mirror.lock())
    }

    /// Appends all the batches that the source has from offset `from` up to the last of them, and waits for their commit.
    /// They must be verified and ascending. Only the first may begin below `from`.
    ///
    /// # Errors
    /// If the log does not end at `from`, or as for a producer. Any prefix may be committed: continue from the log's end.
    pub async fn append(
        self,
        from: i64,
        batches: Vec<(BatchHeader, Bytes)>,
    ) -> Result<(), AppendError> {
        let bytes = batches.iter().map(|(_, batch)| batch.len()).sum();
        self.0.check_capacity(bytes).await?;
        self.commit(entries(from, batches), false).await
    }

    /// Empties a log that ends at the start of the range, and restarts it at the range's end.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub async fn skip_deleted(self, offsets: Range<i64>) -> Result<(), AppendError> {
        self.commit(skips(offsets, true).collect(), false).await
    }

    /// Raises the log start offset to the source's, as far as the mirrored data reaches.
    ///
    /// # Errors
    /// If this replica does not lead, or the outcome is unknown.
    pub async fn follow_log_start(self, source_start: i64) -> Result<(), AppendError> {
        let start = source_start.min(self.end_offset());
        if !self.is_mirroring() || start <= self.0.replica.progress.log_start() {
            return Ok(());
        }
        let moved = self.0.replica.move_log_start(start).await;
        moved.map_err(|error| self.0.append_error(error))
    }

    /// Makes a promoted mirror writable: records its end, then aborts the source's open transactions. In the other order, a
    /// leader with stale metadata could mirror behind a local marker.
    ///
    /// # Errors
    /// If the topic is not promoted, or as for a producer. The call can be repeated.
    pub async fn finish(self) -> Result<(), AppendError> {
        match self.phase().filter(|_| self.is_mirroring()) {
            None => {}
            Some(MirrorPhase::ReadOnly) => return Err(AppendError::ReadOnlyMirror),
            Some(MirrorPhase::Prepared) => return Err(AppendError::AwaitsPromotion),
            Some(MirrorPhase::Promoted) => {
                self.commit(vec![Proposal::control(MIRROR_END, Bytes::new())], true)
                    .await?;
            }
        }
        let replica = &self.0.replica;
        let first_open = || replica.raft.with_state(PartitionState::first_open);
        while let Some(open) =
            first_open().filter(|open| Some(open.first_offset) < replica.progress.mirror_end())
        {
            let abort = open.abort(replica.raft.with_state(PartitionState::now_ms));
            self.0
                .end_transaction(abort, None, Default::default())
                .await?;
            if first_open() == Some(open) {
                return Err(AppendError::AwaitsPromotion);
            }
        }
        Ok(())
    }

    async fn commit(self, proposals: Vec<Proposal>, is_end: bool) -> Result<(), AppendError> {
        let writer = self.0;
        let _waiting = writer.activity.waiting_write(WriteStage::Proposed);
        let committed = async {
            let lock = writer.lock_appends().await;
            let term = writer.write_term(&LeaderWait::default()).await?;
            // An earlier leader's end is applied by now, and this broker proposes one only once it has seen the promotion.
            if !is_end && (!self.is_mirroring() || self.phase() == Some(MirrorPhase::Promoted)) {
                return Err(AppendError::MirrorMoved);
            }
            writer.check_replicas(false)?;
            let mut last = None;
            for proposal in proposals {
                last = Some((proposal.base_offset, writer.propose(proposal, term).await?));
            }
            drop(lock);
            let Some((expected, pending)) = last else {
                return Ok(());
            };
            let outcome = pending.await.map_err(|error| writer.append_error(error))?;
            match is_end || outcome.base_offset == expected {
                true => Ok(()),
                false => Err(AppendError::MirrorMoved),
            }
        };
        timeout(WRITE_TIMEOUT, committed)
            .await
            .unwrap_or(Err(AppendError::Unknown))
    }
}

fn entries(mut end: i64, batches: Vec<(BatchHeader, Bytes)>) -> Vec<Proposal> {
    let mut proposals = Vec::with_capacity(batches.len());
    for (header, batch) in batches {
        assert!(header.next_offset() > end, "mirrored batches must ascend");
        if header.next_offset() - end > SPAN_MAX {
            proposals.extend(skips(end..header.base_offset, false));
            end = header.base_offset;
        }
        // A batch that compaction has emptied keeps the timestamp of a removed record.
        let timestamp = if header.record_count == 0 {
            -1
        } else {
            header.max_timestamp
        };
        proposals.push(Proposal {
            base_offset: end,
            is_stamped: true,
            ..Proposal::data(batch, (header.next_offset() - end) as u32, timestamp)
        });
        end = header.next_offset();
    }
    proposals
}

fn skips(offsets: Range<i64>, is_deleted: bool) -> impl Iterator<Item = Proposal> {
    let end = offsets.end;
    offsets
        .step_by(SPAN_MAX as usize)
        .map(move |start| Proposal {
            base_offset: start,
            records: (end - start).min(SPAN_MAX) as u32,
            ..Proposal::control(MIRROR_SKIP, vec![u8::from(is_deleted)].into())
        })
}
