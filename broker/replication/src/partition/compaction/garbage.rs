//! Removes batches that the owner of an internal topic has declared garbage. Unlike compaction by
//! key, this appends nothing and rewrites only segments with much garbage, including the newest.
//!
//! Each replica decides for itself when to rewrite. The owner must never again need a batch that it
//! has declared garbage.

use super::run::{RunError, swap_durably};
use super::{LogCleaner, RateLimiter, WaitFor};
use crate::partition::blockage::{Blockage, BlockageCause, StorageTask};
use futures_util::future::BoxFuture;
use logd_base::blocking::{run_blocking, run_blocking_future};
use logd_storage::{BaseSegment, IndexEntry, LogEntryKind, ReadError, RewriteError, SegmentInfo};
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Index entries read at once.
const INDEX_ENTRIES_PER_READ: usize = 4096;

/// Whether the batch with this leader epoch and base offset is garbage.
pub type IsGarbage = Arc<dyn Fn(i32, i64) -> bool + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct GarbageError(#[from] RunError);

/// The committed batches of a replica.
#[derive(Debug, Default)]
pub struct GarbageSurvey {
    /// The leader epoch and the end offset of the last batch.
    pub end: Option<(i32, i64)>,
    segments: Vec<SegmentUsage>,
}

impl GarbageSurvey {
    pub fn garbage_bytes(&self) -> u64 {
        self.segments.iter().map(|usage| usage.garbage).sum()
    }
}

#[derive(Debug)]
struct SegmentUsage {
    info: SegmentInfo,
    garbage: u64,
}

impl SegmentUsage {
    fn live(&self) -> u64 {
        self.info.bytes.saturating_sub(self.garbage)
    }

    /// A rewrite then copies at most three bytes for each that it frees.
    fn is_wasteful(&self) -> bool {
        self.garbage > 0 && self.garbage * 4 >= self.info.bytes
    }
}

/// The runs of segments to rewrite as one, cheapest first, since the disk may be nearly full. A
/// wasteful segment absorbs neighbours up to `merged_bytes_max`, so small ones do not accumulate.
fn plan(segments: &[SegmentUsage], merged_bytes_max: u64) -> Vec<Range<usize>> {
    let mut runs: Vec<(Range<usize>, u64)> = Vec::new();
    let is_small = |usage: &SegmentUsage| usage.live() <= merged_bytes_max / 4;
    for (at, usage) in segments.iter().enumerate() {
        if !usage.is_wasteful() && !is_small(usage) {
            continue;
        }
        match runs.last_mut() {
            Some((run, live)) if run.end == at && *live + usage.live() <= merged_bytes_max => {
                run.end += 1;
                *live += usage.live();
            }
            _ => runs.push((at..at + 1, usage.live())),
        }
    }
    runs.retain(|(run, _)| segments[run.clone()].iter().any(SegmentUsage::is_wasteful));
    runs.sort_by_key(|(_, live)| *live);
    runs.into_iter().map(|(run, _)| run).collect()
}

impl LogCleaner {
    /// Reads only the segments' indexes.
    ///
    /// # Errors
    /// If an index cannot be read.
    pub fn survey_garbage(
        &self,
        is_garbage: IsGarbage,
    ) -> BoxFuture<'_, Result<GarbageSurvey, GarbageError>> {
        Box::pin(async move {
            let cleaner = self.clone();
            let survey = run_blocking(move || cleaner.survey(&is_garbage)).await;
            let survey = survey.map_err(|_| RunError::Stopped)?;
            Ok(survey.map_err(RunError::Read)?)
        })
    }

    /// Rewrites the segments of which a quarter is garbage, and calls `on_freed` with the bytes that
    /// each rewrite frees. A rate of 0 is unlimited. Segments with records after `held_after_ms`
    /// stay while another replica may lack them, because it would have to copy the whole log.
    ///
    /// # Errors
    /// If a segment cannot be read or written. Earlier rewrites stay.
    pub fn remove_garbage(
        &self,
        is_garbage: IsGarbage,
        held_after_ms: i64,
        bytes_per_second: u64,
        on_freed: impl Fn(u64) + Send + 'static,
    ) -> BoxFuture<'_, Result<(), GarbageError>> {
        Box::pin(async move {
            let cleaner = self.clone();
            let work = async move {
                let segments = cleaner.rewritable(&is_garbage, held_after_ms)?;
                let merged_bytes_max = match cleaner.replica.disk.space().accepting {
                    true => u64::from(cleaner.replica.config().log_options().segment_bytes) / 2,
                    false => 0,
                };
                let runs = plan(&segments, merged_bytes_max);
                let ends = runs
                    .iter()
                    .map(|run| segments[run.end - 1].info.next_offset);
                if let Some(end) = ends.max() {
                    cleaner.move_snapshot(end).await?;
                }
                let limiter = RateLimiter::new(bytes_per_second);
                for run in runs {
                    let run = &segments[run];
                    cleaner.rewrite_without(run, &is_garbage, &limiter).await?;
                    on_freed(run.iter().map(|usage| usage.garbage).sum());
                }
                Ok::<(), RunError>(())
            };
            let outcome = run_blocking_future(work).await;
            Ok(outcome.unwrap_or(Err(RunError::Stopped))?)
        })
    }

    /// Records how a round of garbage collection ended. Failures are reported once they persist.
    pub fn note_collection(&self, error: Option<String>) {
        let blockage = error.map(|error| Blockage::wait(BlockageCause::Error, 0, error));
        let blockages = &self.replica.blockages;
        blockages.observe(StorageTask::ObjectGc, blockage, Instant::now());
    }

    fn holds_garbage(&self, index_entry: &IndexEntry, is_garbage: &IsGarbage) -> bool {
        is_garbage(
            self.replica.epoch_of(index_entry.term),
            index_entry.base_offset,
        )
    }

    /// Blocks on the disk.
    fn survey(&self, is_garbage: &IsGarbage) -> Result<GarbageSurvey, ReadError> {
        let mut survey = GarbageSurvey::default();
        let committed = self.replica.offsets().high_watermark;
        for info in self.replica.log.segments() {
            if info.next_offset == info.base_offset {
                continue;
            }
            let (mut from, to) = (info.base_offset, info.next_offset.min(committed));
            let mut garbage = 0;
            while from < to {
                let index_entries =
                    self.replica
                        .log
                        .index_entries(from, to, INDEX_ENTRIES_PER_READ)?;
                from = index_entries.last().map_or(to, IndexEntry::end_offset);
                for index_entry in &index_entries {
                    if self.holds_garbage(index_entry, is_garbage) {
                        garbage += u64::from(index_entry.length);
                    }
                    survey.end = Some((
                        self.replica.epoch_of(index_entry.term),
                        index_entry.end_offset(),
                    ));
                }
            }
            survey.segments.push(SegmentUsage { info, garbage });
        }
        Ok(survey)
    }

    /// The sealed segments whose entries may leave the Raft log. Seals the newest one if it is
    /// wasteful. Blocks on the disk.
    fn rewritable(
        &self,
        is_garbage: &IsGarbage,
        held_after_ms: i64,
    ) -> Result<Vec<SegmentUsage>, ReadError> {
        let mut segments = self.survey(is_garbage)?.segments;
        if segments
            .last()
            .is_some_and(|s| !s.info.sealed && s.is_wasteful())
        {
            self.replica.log.roll();
            segments = self.survey(is_garbage)?.segments;
        }
        let purged = self
            .replica
            .log
            .bounds()
            .purged
            .map_or(0, |entry| entry.index);
        let members = self.replica.raft.members();
        let mut all = members.voters.iter().chain(&members.learners);
        // A follower does not know what an absent member has, and may be the next leader.
        let replicated = match all.all(|disk| self.lease.reaches(*disk)) {
            true => self.replicated_index_for(WaitFor::Live).max(purged),
            false => purged,
        };
        let is_full = !self.replica.disk.space().accepting;
        let is_ready = |SegmentUsage { info, .. }: &SegmentUsage| {
            let limit = match is_full || info.max_timestamp <= held_after_ms {
                true => members.applied,
                false => replicated,
            };
            info.sealed && info.last.index <= limit
        };
        Ok(segments.into_iter().take_while(is_ready).collect())
    }

    /// Blocks on the disk.
    async fn rewrite_without(
        &self,
        run: &[SegmentUsage],
        is_garbage: &IsGarbage,
        limiter: &RateLimiter,
    ) -> Result<(), RunError> {
        let base = self.replica.log.base_segments();
        let find = |usage: &SegmentUsage| {
            let planned = (usage.info.base_offset, usage.info.last, usage.info.bytes);
            let mut infos = base.iter().map(BaseSegment::info);
            let at = infos.position(|now| (now.base_offset, now.last, now.bytes) == planned)?;
            base.get(at).cloned()
        };
        // A snapshot from the leader may have replaced the segments since the survey.
        let group: Option<Vec<_>> = run.iter().map(find).collect();
        let group = group.ok_or(RewriteError::Changed)?;
        let mut rewriter = self.replica.log.rewriter(&group)?;
        for (segment, _) in group.iter().zip(run).filter(|(_, usage)| usage.live() > 0) {
            for entry in segment.entries()? {
                let (index_entry, batch) = entry?;
                let keeps = index_entry.kind == LogEntryKind::Data
                    && !self.holds_garbage(&index_entry, is_garbage);
                let copies = 1 + u64::from(keeps);
                limiter.acquire(copies * batch.len() as u64, &|| true).await;
                if keeps {
                    rewriter.push(&index_entry, &batch, index_entry.max_timestamp)?;
                }
            }
        }
        swap_durably(rewriter, true).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_storage::EntryId;

    fn planned(segments: &[(u64, u64)], merged_bytes_max: u64) -> Vec<(usize, usize)> {
        let usage = |&(bytes, garbage): &(u64, u64)| SegmentUsage {
            info: SegmentInfo {
                base_offset: 0,
                last: EntryId { term: 1, index: 1 },
                next_offset: 1,
                bytes,
                max_timestamp: 0,
                first_timestamp: 0,
                sealed: true,
                clean: false,
            },
            garbage,
        };
        let segments: Vec<_> = segments.iter().map(usage).collect();
        let runs = plan(&segments, merged_bytes_max).into_iter();
        runs.map(|run| (run.start, run.end)).collect()
    }

    #[test]
    fn segments_with_little_garbage_stay_and_the_cheapest_rewrite_is_first() {
        let segments = [(100, 25), (100, 24), (100, 100), (100, 0), (5, 0), (5, 0)];
        assert_eq!(planned(&segments, 50), [(2, 3), (0, 1)]);
    }

    #[test]
    fn small_neighbours_are_merged_unless_the_disk_is_full() {
        let segments = [(0, 0), (100, 100), (10, 0), (100, 70), (100, 70)];
        assert_eq!(planned(&segments, 50), [(4, 5), (0, 4)]);
        assert_eq!(planned(&segments, 0), [(0, 2), (3, 4), (4, 5)]);
    }
}
