//! What tiered storage and restores may do to a replica. The bucket itself is in the crate `logd-tiered`.

use super::manifest::Manifest;
use super::producer::{ProducerStates, TransactionStates};
use super::read::load_index_entry;
use super::replica::{LocalReplica, epoch_of};
use super::state::{self, TIERED};
use super::{RemoteLog, RemoteStorage};
use crate::raft::{
    DiskId, ForceError, Proposal, ProposeError, force_single_voter_with, replace_log,
};
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, HEADER_BYTES, patched_header};
use logd_storage::{Entry, EntryId, IncomingFiles, Log, LogEntryKind, ReadError, SegmentInfo};
use prost::Message;
use std::io;
use std::ops::Range;

/// The part of a partition that is on this broker's disk, and its boundary with the bucket.
pub struct LocalTier<'a>(pub(super) &'a LocalReplica);

impl LocalTier<'_> {
    /// `None` if the partition has never uploaded.
    pub fn manifest(&self) -> Option<Manifest> {
        self.0.progress.manifest()
    }

    /// At least the log start offset.
    pub fn local_start(&self) -> i64 {
        self.0.progress.local_start()
    }

    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.0.log.segments()
    }

    /// The leader epoch in which an offset was written; at the log's end, the current one. `None` below the local log.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        if offset >= self.0.log.bounds().end_offset {
            return Some(self.0.leadership().epoch);
        }
        let terms = self.0.log.terms();
        let start = terms.iter().rfind(|start| start.offset <= offset)?;
        Some(self.0.epoch_of(start.term))
    }

    /// Loads the index pages that [`Self::bytes_from`] needs for an offset, without blocking the runtime.
    pub async fn prefetch_index(&self, offset: i64) {
        load_index_entry(&self.0.log, offset).await;
    }

    /// The size of the local batches from an offset on.
    pub fn bytes_from(&self, offset: i64) -> u64 {
        let Some(index_entry) = self.0.log.entry_at_offset(offset) else {
            return 0;
        };
        let later = self
            .segments()
            .into_iter()
            .filter(|s| s.next_offset > index_entry.base_offset);
        later
            .map(|s| s.bytes)
            .sum::<u64>()
            .saturating_sub(index_entry.position)
    }

    /// Compaction has not touched this replica's records from this offset on.
    pub fn uncompacted_start(&self) -> i64 {
        let is_compacted = self.0.config().compaction_rules().is_some();
        let mut base = self
            .0
            .log
            .base_segments()
            .into_iter()
            .map(|segment| segment.info());
        base.rfind(|segment| is_compacted || segment.clean)
            .map_or(0, |segment| segment.next_offset)
    }

    /// Whether the log continues the copy that a manifest describes. Only a forced recovery can make it diverge.
    pub fn continues(&self, manifest: &Manifest) -> bool {
        continues(&self.0.log, manifest, self.0.epochs_after) == Ok(true)
    }

    /// Proposes a manifest. It is ignored unless it [follows](Manifest::follows) the current one.
    ///
    /// # Errors
    /// If this replica does not lead, or the outcome is unknown.
    pub async fn propose(&self, manifest: &Manifest) -> Result<(), ProposeError> {
        self.0
            .raft
            .propose_and_wait(command(manifest))
            .await
            .map(drop)
    }

    /// # Errors
    /// As [`Self::propose`].
    pub async fn move_log_start(&self, start: i64) -> Result<(), ProposeError> {
        self.0.move_log_start(start).await
    }
}

fn command(manifest: &Manifest) -> Proposal {
    Proposal::control(TIERED, manifest.encode_to_vec().into())
}

/// By Raft's log matching, the same term at the same offset means the same records up to there.
fn continues(log: &Log, manifest: &Manifest, epochs_after: i32) -> Result<bool, ReadError> {
    let (bounds, end) = (log.bounds(), manifest.remote.end);
    if end <= bounds.start_offset || end > bounds.end_offset {
        return Ok(end <= bounds.end_offset);
    }
    // Only committed records are compacted, so a gap is no divergence.
    let epoch = log
        .index_entries(end - 1, end, 1)?
        .pop()
        .map(|index_entry| epoch_of(index_entry.term, epochs_after));
    // A mirrored batch has its source's epoch, and is the same in whichever term it was copied.
    let remote = manifest.last_epoch.filter(|epoch| *epoch > epochs_after);
    Ok(epoch
        .zip(remote)
        .is_none_or(|(local, remote)| local == remote))
}

/// The contents of a replica that comes from the bucket. It has no producer state.
#[derive(Debug, Default)]
pub struct RestoredLog {
    pub offsets: Range<i64>,
    pub manifest: Option<Manifest>,
    pub files: Option<IncomingFiles>,
    /// Whether the files have transactions. Each must have its marker.
    pub has_transactions: bool,
}

impl RestoredLog {
    /// A log whose records are all in the bucket.
    pub fn remote(manifest: Manifest) -> Self {
        Self {
            offsets: manifest.remote.start..manifest.remote.end,
            manifest: Some(Manifest {
                local_start: manifest.remote.end,
                ..manifest
            }),
            ..Self::default()
        }
    }

    /// Replaces a closed replica's log, atomically and durably.
    ///
    /// # Errors
    /// If the log cannot be written.
    pub async fn install(self, log: &Log, disk: DiskId) -> Result<(), ForceError> {
        let Range { start, end } = self.offsets;
        let transactions = TransactionStates::restored(self.has_transactions);
        let state = state::encode(
            self.manifest,
            end,
            start,
            &ProducerStates::default(),
            &transactions,
        );
        replace_log(log, disk, end, state, self.files).await
    }
}

/// Makes the survivor of a forced recovery the only voter, and returns its term. It adopts `manifest` by its first command.
/// If the bucket has records that its log lacks, it restarts at their end, with the markers that they lack.
///
/// # Errors
/// If the log is empty, or cannot be written, or the bucket fails. The call can be repeated.
pub async fn promote_survivor(
    log: &Log,
    disk: DiskId,
    term: u64,
    manifest: Option<Manifest>,
    epochs_after: i32,
    bucket: Option<&dyn RemoteStorage>,
) -> Result<u64, ForceError> {
    if let Some(ahead) = manifest
        && !continues(log, &ahead, epochs_after).map_err(io::Error::other)?
    {
        RestoredLog::remote(ahead).install(log, disk).await?;
    }
    let ends_with_log =
        |copy: &Manifest| copy.catalog.is_some() && copy.remote.end == log.bounds().end_offset;
    let markers = match manifest.filter(ends_with_log).zip(bucket) {
        Some((manifest, bucket)) => {
            let markers = bucket.missing_markers(RemoteLog {
                key: log.key(),
                manifest,
            });
            markers.await.map_err(io::Error::other)?
        }
        None => Vec::new(),
    };
    let term = force_single_voter_with(log, disk, term, manifest.as_ref().map(command)).await?;
    append_markers(log, markers, term, epoch_of(term, epochs_after)).await?;
    Ok(term)
}

/// Appends to a closed replica's log, durably.
async fn append_markers(log: &Log, markers: Vec<Bytes>, term: u64, epoch: i32) -> io::Result<()> {
    let (bounds, mut entries) = (log.bounds(), Vec::new());
    let positions = (bounds.last.map_or(0, |last| last.index + 1)..).zip(bounds.end_offset..);
    for ((index, base_offset), batch) in positions.zip(markers) {
        let header = BatchHeader::parse(&batch).map_err(io::Error::other)?;
        let head = patched_header(&batch, base_offset, epoch).expect("the header was parsed");
        entries.push(Entry {
            id: EntryId { term, index },
            kind: LogEntryKind::Data,
            base_offset,
            records: 1,
            max_timestamp: header.max_timestamp,
            head: Bytes::copy_from_slice(&head),
            body: batch.slice(HEADER_BYTES..),
        });
    }
    let (done, flushed) = tokio::sync::oneshot::channel();
    log.append(entries, Box::new(|result| _ = done.send(result)))
        .map_err(io::Error::other)?;
    flushed.await.map_err(io::Error::other)?
}
