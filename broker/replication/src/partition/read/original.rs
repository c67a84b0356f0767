//! Searches the log for the original of a retry that is older than its producer's remembered batches.
//!
//! The Java client limits its requests per connection, so it can write any number of batches to a new leader while a request
//! to the previous one is open. The original then lies shortly before the new leader's term.

use super::batches::one_piece;
use super::{CONSUMER_READS, ReadError};
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, HEADER_BYTES};
use logd_storage::{IndexEntry, Log};

/// The most index entries that one search reads.
const ENTRIES_MAX: usize = 1_000_000;
/// The most bytes that one search reads of batches whose index entries match.
const BYTES_MAX: usize = 256 << 20;

/// A search holds a read thread for fewer index entries than this, and can be cancelled between such steps.
const ENTRIES_PER_STEP: usize = 4_096;

/// The index entry of an identical batch from before `term`, which the caller must have served in.
pub async fn find_original(
    log: &Log,
    term: u64,
    header: BatchHeader,
    batch: Bytes,
) -> Result<Option<IndexEntry>, ReadError> {
    let start = log.terms().into_iter().find(|start| start.term == term);
    let mut search = BackwardSearch {
        log: log.clone(),
        header,
        batch,
        end: start.map_or(0, |start| start.offset),
        offsets_per_step: 64,
        entries_read: 0,
        bytes_read: 0,
    };
    while search.end > log.bounds().start_offset && search.is_within_limits() {
        let step = CONSUMER_READS.run(move || (search.step(), search));
        let (found, rest) = step.await.map_err(|_| ReadError::Interrupted)?;
        if let Some(original) = found? {
            return Ok(Some(original));
        }
        search = rest;
    }
    Ok(None)
}

struct BackwardSearch {
    log: Log,
    header: BatchHeader,
    batch: Bytes,
    /// The batches from this offset on are searched.
    end: i64,
    /// Adapts to the batches' record counts, because the index is read forwards and by offset.
    offsets_per_step: i64,
    entries_read: usize,
    bytes_read: usize,
}

impl BackwardSearch {
    fn is_within_limits(&self) -> bool {
        self.entries_read < ENTRIES_MAX && self.bytes_read < BYTES_MAX
    }

    fn step(&mut self) -> Result<Option<IndexEntry>, logd_storage::ReadError> {
        let start = (self.end - self.offsets_per_step).max(0);
        let entries = self.log.index_entries(start, self.end, ENTRIES_PER_STEP)?;
        if entries.len() == ENTRIES_PER_STEP {
            self.offsets_per_step /= 2;
            return Ok(None);
        }
        if entries.len() < ENTRIES_PER_STEP / 4 {
            self.offsets_per_step = self.offsets_per_step.saturating_mul(2);
        }
        self.end = entries
            .first()
            .map_or(start, |first| first.base_offset.min(start));
        for entry in entries.into_iter().rev() {
            if self.is_within_limits() && self.matches(&entry)? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Equal sequences prove nothing: franz-go numbers from 0 again after `PurgeTopicsFromClient`.
    fn matches(&mut self, entry: &IndexEntry) -> Result<bool, logd_storage::ReadError> {
        self.entries_read += 1;
        let (header, length) = (&self.header, self.batch.len());
        let has_same_time = entry.max_timestamp == header.max_timestamp;
        if entry.length as usize != length
            || !(has_same_time || header.attributes.is_log_append_time())
        {
            return Ok(false);
        }
        self.bytes_read += length;
        let plan = self
            .log
            .read_verified(entry.base_offset, entry.end_offset(), length)?;
        plan.warm()?;
        let stored = one_piece(plan.slices);
        let identity = |h: &BatchHeader| {
            let sequences = (h.base_sequence, h.last_offset_delta);
            (h.producer_id, h.producer_epoch, sequences, h.base_timestamp)
        };
        Ok(
            BatchHeader::parse(&stored).is_ok_and(|h| identity(&h) == identity(header))
                && stored.get(HEADER_BYTES..) == self.batch.get(HEADER_BYTES..),
        )
    }
}
