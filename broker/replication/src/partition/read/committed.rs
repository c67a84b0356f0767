//! `read_committed` reads: stops at open transactions, and reports aborted ones.
//!
//! The outcome of a transaction is read from its marker in the log, so no list of aborted transactions has to be stored,
//! replicated or truncated. Markers beyond the fetched batches are found by their size in the segment index, in one pass for
//! all producers of a fetch, and are cached for all readers (`marker_index`).
//!
//! A consumer gets no record of a transaction whose marker is not committed, even below the last
//! stable offset. That offset alone is not enough, because a replica that starts from a snapshot
//! may not know all open transactions yet.

use super::marker_index::{LOOKUP_PRODUCERS_MAX, MarkerLookup};
use super::outcomes::{
    AbortedRanges, KnownOutcomes, StableBatches, StoredMarker, TransactionalBatch,
    transactional_batches, truncate_slices,
};
use super::{LogReader, ReadError};
use bytes::Bytes;
use logd_base::blocking::run_blocking;
use logd_proto::fetch::AbortedTransaction;
use logd_proto::record_batch::Marker;
use logd_storage::IndexEntry;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// Batches in the first scan of a lookup, since most markers are near. Each further scan doubles, up to the maximum.
const SCAN_BATCHES_MIN: usize = 128;
const SCAN_BATCHES_MAX: usize = 4_096;

/// Markers at most this far apart are fetched with one read.
const READ_GAP_BYTES_MAX: usize = 4_096;

/// The work that one fetch may spend on scanning, in index entries. The next fetch continues from
/// there.
const SCAN_BUDGET: usize = 2_000_000;

/// What one read of the log counts against that budget.
const READ_COST: usize = 40;

/// How often a scan repeats reads that a concurrent purge left empty.
const READ_RETRIES_MAX: usize = 8;

/// The result of scanning a range of the log for markers.
struct MarkerScan {
    markers: Vec<StoredMarker>,
    /// The offset at which the scan stopped.
    to: i64,
    batches: usize,
    reads: usize,
}

/// The offset ranges to read in order to see every batch that has the size of a marker.
fn candidate_ranges(index_entries: &[IndexEntry]) -> Vec<Range<i64>> {
    let (mut ranges, mut gap_bytes) = (Vec::<Range<i64>>::new(), 0);
    for index_entry in index_entries {
        if index_entry.length as usize != Marker::BYTES {
            gap_bytes += index_entry.length as usize;
            continue;
        }
        match ranges.last_mut() {
            Some(last) if gap_bytes <= READ_GAP_BYTES_MAX => last.end = index_entry.end_offset(),
            _ => ranges.push(index_entry.base_offset..index_entry.end_offset()),
        }
        gap_bytes = 0;
    }
    ranges
}

impl LogReader {
    /// Takes whole batches that end before `next_offset`, and cuts them off at the first batch
    /// whose transaction has no known marker below the high watermark.
    pub(super) async fn stable_batches(
        &self,
        slices: Vec<Bytes>,
        next_offset: i64,
        high_watermark: i64,
    ) -> Result<StableBatches, ReadError> {
        if !self.replica.progress.has_transactions() {
            return Ok(StableBatches::all(slices, Vec::new()));
        }
        let transactional = transactional_batches(&slices)?;
        // Iterate backwards, because a marker follows its transaction's records.
        let mut seen_markers = KnownOutcomes::default();
        let outcome = |part: &TransactionalBatch| {
            if let Some(commits) = part.marker_commits {
                seen_markers.learn(part.producer_id, commits);
            }
            seen_markers.of(part.producer_id)
        };
        let mut outcomes: Vec<Option<bool>> = transactional.iter().rev().map(outcome).collect();
        outcomes.reverse();

        // A transaction that begins in the second half is left to the next fetch, which most likely contains its marker.
        let bytes: usize = slices.iter().map(Bytes::len).sum();
        let mut undecided = HashSet::new();
        for (part, known) in transactional.iter().zip(&outcomes) {
            if part.position > bytes / 2 || undecided.len() == LOOKUP_PRODUCERS_MAX {
                break;
            }
            if known.is_none() {
                undecided.insert(part.producer_id);
            }
        }
        let later = self
            .find_markers(&undecided, next_offset..high_watermark, SCAN_BUDGET)
            .await?;

        let (mut aborted, mut named) = (Vec::new(), HashSet::new());
        for (part, known) in transactional.iter().zip(outcomes) {
            let id = part.producer_id;
            if part.marker_commits.is_some() {
                if !named.is_empty() {
                    named.remove(&id);
                }
                continue;
            }
            match known.or_else(|| later.commits(id)) {
                None => {
                    return Ok(StableBatches {
                        slices: truncate_slices(slices, part.position),
                        aborted,
                        more: !undecided.contains(&id),
                    });
                }
                Some(false) if named.insert(id) => aborted.push(AbortedTransaction {
                    producer_id: id,
                    first_offset: part.base_offset,
                }),
                Some(_) => {}
            }
        }
        Ok(StableBatches::all(slices, aborted))
    }

    /// Looks for each producer's first marker in a committed range of offsets, until the `budget` is spent.
    pub(crate) async fn find_markers(
        &self,
        producers: &HashSet<i64>,
        offsets: Range<i64>,
        budget: usize,
    ) -> Result<MarkerLookup, ReadError> {
        let index = &self.marker_index;
        let mut lookup = index.lock().start(offsets.start, producers.iter().copied());
        let (mut spent, mut batches) = (0, SCAN_BATCHES_MIN);
        while spent < budget {
            let Some(gap) = index.lock().advance(&mut lookup, offsets.end) else {
                break;
            };
            let scan = self.scan_markers(gap.clone(), batches).await;
            // Retention overtook the reader. The scan may have missed a marker, and a later one would be taken for it.
            if self.replica.log.bounds().start_offset > gap.start {
                break;
            }
            let scan = scan?;
            index.lock().record(&mut lookup, &scan.markers, scan.to);
            #[cfg(test)]
            {
                index.lock().scanned_batches += scan.batches;
            }
            spent += scan.batches + scan.reads * READ_COST;
            batches = (batches * 2).min(SCAN_BATCHES_MAX);
        }
        // Short lookups are cheap to repeat, and would displace the checkpoints of long ones.
        if batches == SCAN_BATCHES_MAX {
            index.lock().save(&lookup);
        }
        Ok(lookup)
    }

    /// The aborted transactions that may have batches in `from..to`, or `None` if tracking them
    /// takes more than `max` entries. No batch below `from` may be transactional, and all
    /// transactions below `to` must be complete.
    pub(crate) async fn aborted_between(
        &self,
        from: i64,
        to: i64,
        max: usize,
    ) -> Result<Option<AbortedRanges>, ReadError> {
        let mut aborted = AbortedRanges::default();
        if !self.replica.progress.has_transactions() {
            return Ok(Some(aborted));
        }
        // Under the state machine's lock no marker is half applied. A marker releases the last
        // stable offset before it advances the high watermark.
        let limit = self
            .replica
            .raft
            .with_state(|_| self.replica.offsets().high_watermark);
        let (mut last, mut count): (HashMap<i64, i64>, usize) = (HashMap::new(), 0);
        // Beyond `to`, only each producer's first marker matters. These take little memory and are
        // not counted, because a shorter range would not reduce their number.
        let mut seen_beyond = HashSet::new();
        let mut scanned_to = from;
        while scanned_to < limit {
            let found = self
                .scan_markers(scanned_to..limit, SCAN_BATCHES_MAX)
                .await?;
            for end in found.markers {
                let id = end.producer_id;
                let before = match end.offset < to {
                    true => last.insert(id, end.offset),
                    false if seen_beyond.insert(id) => last.get(&id).copied(),
                    false => continue,
                };
                if !end.commits {
                    aborted.add(before.unwrap_or(i64::MIN), &end);
                    count += usize::from(end.offset < to);
                }
            }
            if last.len() + count > max {
                return Ok(None);
            }
            scanned_to = found.to;
        }
        Ok(Some(aborted))
    }

    /// Finds the markers among the first `most` batches of a range of offsets.
    async fn scan_markers(
        &self,
        offsets: Range<i64>,
        batches_max: usize,
    ) -> Result<MarkerScan, ReadError> {
        let log = self.replica.log.clone();
        let index_entries =
            run_blocking(move || log.index_entries(offsets.start, offsets.end, batches_max));
        let index_entries = index_entries.await.map_err(|_| ReadError::Interrupted)??;
        let to = match index_entries.last() {
            Some(last) if index_entries.len() == batches_max => last.end_offset(),
            _ => offsets.end,
        };
        let (mut markers, mut reads) = (Vec::new(), 0);
        for mut range in candidate_ranges(&index_entries) {
            // A read ends early if its next segment leaves the Raft log meanwhile.
            while !range.is_empty() {
                let (slices, next) = self
                    .verified_slices(range.start, range.end, usize::MAX)
                    .await?;
                reads += 1;
                let transactional = transactional_batches(&slices)?;
                markers.extend(
                    transactional
                        .iter()
                        .filter_map(TransactionalBatch::as_marker),
                );
                if next > range.start {
                    range.start = next;
                } else if self.is_gap(range.clone())? {
                    // Compaction has removed the rest.
                    break;
                } else if reads > index_entries.len() + READ_RETRIES_MAX {
                    return Err(ReadError::MissingBatch { offset: next });
                }
            }
        }
        Ok(MarkerScan {
            markers,
            to,
            batches: index_entries.len(),
            reads,
        })
    }
}
