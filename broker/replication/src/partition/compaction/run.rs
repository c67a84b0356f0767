//! One compaction of one log. It maps the keys of the dirty part, rewrites everything below without
//! the records that those keys supersede, and goes on from where the map was full.
//!
//! Segments are replaced atomically, oldest first, and marked when they are clean. A run that stops
//! or fails keeps its progress, and the next one continues from there. A run blocks on the disk, so
//! it needs a thread of its own.

use super::filter::{BatchFilter, FilteredBatch, is_visible};
use super::keys::{KeyHasher, KeyMap, KeyMapFull};
use super::plan;
use crate::partition::read::AbortedRanges;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_proto::record_batch::{Part, RecordStream, RecordsError, RetainError};
use logd_storage::{
    BaseSegment, IndexEntry, Log, LogEntryKind, ReadError, RewriteError, Rewriter, SegmentInfo,
};
use std::collections::HashSet;
use std::io;
use std::time::Duration;

/// How long a swap may take to become durable: a group commit, unless the disk is full.
const SWAP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("reading a segment: {0}")]
    Read(#[from] ReadError),
    #[error("the batch at offset {offset}: {source}")]
    Batch { offset: i64, source: RetainError },
    #[error("writing a segment: {0}")]
    Rewrite(#[from] RewriteError),
    #[error("making a segment durable: {0}")]
    Swap(io::Error),
    #[error("nothing at offset {0} fits into the map of keys")]
    KeyMapTooSmall(i64),
    #[error("the snapshot has not moved past the segments to compact: {0}")]
    SnapshotNotMoved(String),
    #[error("looking for the ends of transactions: {0}")]
    Markers(String),
    #[error("it was stopped")]
    Stopped,
}

/// The inputs of one compaction run.
pub struct CompactionRun<'a> {
    pub log: &'a Log,
    /// Where the dirty part begins and ends.
    pub from: i64,
    pub to: i64,
    pub segment_bytes: u64,
    pub map_bytes: usize,
    pub hasher: KeyHasher,
    /// See [`BatchFilter`].
    pub now_ms: i64,
    pub horizon_ms: i64,
    pub producer_batches: &'a (dyn Fn() -> HashSet<i64> + Send + Sync),
    pub aborted: &'a AbortedRanges,
    /// Called with a number of bytes before they are read or written. Waits for the rate limit, and
    /// returns false if the run must stop.
    pub pace: &'a (dyn Fn(u64) -> BoxFuture<'a, bool> + Send + Sync),
    /// Returns false if the run must stop. It does not wait, and is polled while a large batch is
    /// read.
    pub should_continue: &'a (dyn Fn() -> bool + Send + Sync),
}

/// What a run did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionStats {
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub kept: u64,
    pub removed: u64,
    pub segments: u64,
    /// How often the map was filled.
    pub passes: u64,
}

impl CompactionRun<'_> {
    /// Runs to the end, or until it is stopped. `stats` counts the completed work either way.
    ///
    /// # Errors
    /// If the run is stopped, or a segment cannot be read or replaced.
    pub async fn run(&self, stats: &mut CompactionStats) -> Result<(), RunError> {
        let mut from = self.from;
        while from < self.to {
            let segments = self.segments();
            let (keys, mapped_to) = self.map(&segments, from, stats).await?;
            if mapped_to <= from {
                return Err(RunError::KeyMapTooSmall(from));
            }
            stats.passes += 1;
            self.rewrite_all(&segments, &keys, mapped_to, stats).await?;
            from = mapped_to;
        }
        Ok(())
    }

    fn segments(&self) -> Vec<BaseSegment> {
        let mut segments = self.log.base_segments();
        segments.retain(|s| s.info().next_offset <= self.to);
        segments
    }

    async fn pace(&self, bytes: u64) -> Result<(), RunError> {
        if (self.pace)(bytes).await {
            Ok(())
        } else {
            Err(RunError::Stopped)
        }
    }

    /// Maps keys from an offset on until all are in or the map is full. Returns the offset it got
    /// to.
    async fn map(
        &self,
        segments: &[BaseSegment],
        from: i64,
        stats: &mut CompactionStats,
    ) -> Result<(KeyMap, i64), RunError> {
        let dirty = || segments.iter().filter(|s| s.info().next_offset > from);
        let mut records = 0u64;
        for segment in dirty() {
            // No batch has more records than offsets.
            let info = segment.info();
            records += info.next_offset.abs_diff(info.base_offset);
        }
        let capacity = usize::try_from(records).unwrap_or(usize::MAX);
        let mut keys = KeyMap::new(self.map_bytes, capacity, self.hasher);
        for segment in dirty() {
            for entry in segment.entries()? {
                let (index_entry, batch) = entry?;
                if index_entry.end_offset() <= from || batch.is_empty() {
                    continue;
                }
                self.pace(batch.len() as u64).await?;
                stats.bytes_read += batch.len() as u64;
                let full = map_keys(&mut keys, &batch, from, self.aborted, self.should_continue);
                match full.map_err(|e| self.batch_error(&index_entry, e.into()))? {
                    None => {}
                    Some(at) => return Ok((keys, at)),
                }
            }
        }
        Ok((keys, self.to))
    }

    async fn rewrite_all(
        &self,
        segments: &[BaseSegment],
        keys: &KeyMap,
        mapped_to: i64,
        stats: &mut CompactionStats,
    ) -> Result<(), RunError> {
        let below: Vec<&BaseSegment> = segments
            .iter()
            .filter(|s| s.info().base_offset < mapped_to)
            .collect();
        let infos: Vec<SegmentInfo> = below.iter().map(|s| s.info()).collect();
        for group in plan::groups(&infos, self.segment_bytes) {
            let group: Vec<BaseSegment> = below
                .get(group)
                .unwrap_or_default()
                .iter()
                .map(|s| (*s).clone())
                .collect();
            self.rewrite(&group, keys, mapped_to, stats).await?;
        }
        Ok(())
    }

    /// Rewrites some segments as one.
    async fn rewrite(
        &self,
        group: &[BaseSegment],
        keys: &KeyMap,
        mapped_to: i64,
        stats: &mut CompactionStats,
    ) -> Result<(), RunError> {
        let producer_batches = (self.producer_batches)();
        let filter = BatchFilter {
            keys,
            mapped_to,
            producer_batches: &producer_batches,
            aborted: self.aborted,
            now_ms: self.now_ms,
            horizon_ms: self.horizon_ms,
            should_continue: self.should_continue,
        };
        let mut rewriter = self.log.rewriter(group)?;
        let mut changed = group.len() > 1;
        let (mut kept, mut removed) = (0, 0);
        for segment in group {
            for entry in segment.entries()? {
                let (index_entry, batch) = entry?;
                self.pace(2 * batch.len() as u64).await?;
                stats.bytes_read += batch.len() as u64;
                let filtered = filter_entry(&filter, &index_entry, &batch);
                let filtered = filtered.map_err(|e| self.batch_error(&index_entry, e))?;
                // An empty entry is dropped too. It belongs to a control entry, or was left by an
                // older version.
                changed |= filtered.bytes != batch || filtered.bytes.is_empty();
                kept += filtered.kept;
                removed += filtered.removed;
                if !filtered.bytes.is_empty() {
                    rewriter.push(&index_entry, &filtered.bytes, filtered.max_timestamp)?;
                }
            }
        }
        let last = group.last().map(BaseSegment::info);
        let clean = last.as_ref().is_some_and(|s| s.next_offset <= mapped_to);
        let same_mark = last.is_some_and(|s| s.clean == clean);
        stats.kept += kept;
        if !changed && same_mark {
            return Ok(());
        }
        stats.bytes_written += rewriter.bytes();
        swap_durably(rewriter, clean).await?;
        stats.removed += removed;
        stats.segments += group.len() as u64;
        Ok(())
    }

    /// A batch whose read was cut short by a stop is not damaged.
    fn batch_error(&self, index_entry: &IndexEntry, source: RetainError) -> RunError {
        match (self.should_continue)() {
            true => RunError::Batch {
                offset: index_entry.base_offset,
                source,
            },
            false => RunError::Stopped,
        }
    }
}

/// Replaces the old segments with the rewritten one, and waits until that is durable.
pub async fn swap_durably(rewriter: Rewriter, clean: bool) -> Result<(), RunError> {
    let (durable, receiver) = tokio::sync::oneshot::channel();
    let on_durable = move |result| {
        // The caller may have timed out.
        let _ = durable.send(result);
    };
    rewriter.swap(clean, Box::new(on_durable))?;
    let waited = tokio::time::timeout(SWAP_TIMEOUT, receiver).await;
    let received = waited.map_err(|_| io::ErrorKind::TimedOut.into());
    let received = received.and_then(|received| received.map_err(io::Error::other));
    received.and_then(|result| result).map_err(RunError::Swap)
}

fn filter_entry(
    filter: &BatchFilter<'_>,
    index_entry: &IndexEntry,
    batch: &Bytes,
) -> Result<FilteredBatch, RetainError> {
    match index_entry.kind {
        LogEntryKind::Data => filter.apply(batch, index_entry.max_timestamp),
        LogEntryKind::Control(_) => Ok(FilteredBatch {
            bytes: Bytes::new(),
            max_timestamp: index_entry.max_timestamp,
            kept: 0,
            removed: 0,
        }),
    }
}

/// Adds a batch's keys to the map. Returns the offset of the first record that does not fit.
fn map_keys(
    keys: &mut KeyMap,
    batch: &Bytes,
    from: i64,
    aborted: &AbortedRanges,
    should_continue: &dyn Fn() -> bool,
) -> Result<Option<i64>, RecordsError> {
    let should_continue = |_| should_continue();
    let mut records = RecordStream::open(batch, &should_continue)?;
    if !is_visible(records.header(), aborted) {
        return Ok(None);
    }
    let hasher = keys.hasher();
    loop {
        let mut key = hasher.begin();
        let record = records.next(|part, piece| {
            if part == Part::Key {
                key.add(piece);
            }
        });
        let Some(record) = record.transpose()? else {
            return Ok(None);
        };
        if record.has_key
            && record.offset >= from
            && keys.put(key.hash(), record.offset) == Err(KeyMapFull)
        {
            return Ok(Some(record.offset));
        }
    }
}
