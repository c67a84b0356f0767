//! Separates the batches that a share consumer gets from markers, emptied batches and aborted transactions.

use bytes::Bytes;
use logd_proto::fetch::AbortedTransaction;
use logd_proto::record_batch::{BatchError, Records};
use logd_replication::partition::RecordBatches;
use std::collections::HashSet;
use std::ops::Range;

/// The gaps of a larger decompressed batch are left to its consumer.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

pub struct Batch {
    pub offsets: Range<i64>,
    /// The ascending parts of `offsets` that may have records.
    pub present: Vec<Range<i64>>,
    /// Compaction has removed some of its records.
    pub is_sparse: bool,
    /// Empty if it has no record to deliver.
    pub slices: Vec<Bytes>,
}

impl Batch {
    /// Narrows `present` to the records of a sparse batch. Otherwise its gaps would be locked and delivered, and a consumer
    /// would need a fetch for each few of them. Decompresses the batch.
    pub fn exclude_gaps(&mut self) {
        let bytes = self.is_sparse.then(|| Bytes::from(self.slices.concat()));
        let Some(Ok(records)) = bytes.map(|b| Records::open(&b, DECOMPRESSED_BYTES_MAX)) else {
            return;
        };
        let mut present: Vec<Range<i64>> = Vec::new();
        for record in &records {
            let Ok(record) = record else { return };
            match present.last_mut() {
                Some(last) if last.end == record.offset => last.end += 1,
                _ => present.push(record.offset..record.offset + 1),
            }
        }
        self.present = present;
    }
}

/// # Errors
/// If a batch's header is malformed.
pub fn classify(
    mut batches: RecordBatches,
    mut aborted: Vec<AbortedTransaction>,
) -> Result<Vec<Batch>, BatchError> {
    aborted.sort_by_key(|transaction| transaction.first_offset);
    let (mut aborted, mut aborting) = (aborted.into_iter().peekable(), HashSet::new());
    let classified = std::iter::from_fn(|| batches.next_wire_slices()).map(|batch| {
        let (header, slices) = batch?;
        while let Some(begun) = aborted.next_if(|t| t.first_offset <= header.last_offset()) {
            aborting.insert(begun.producer_id);
        }
        let attributes = header.attributes;
        if attributes.is_control() {
            aborting.remove(&header.producer_id);
        }
        let is_aborted = attributes.is_transactional() && aborting.contains(&header.producer_id);
        let has_records = header.record_count > 0 && !attributes.is_control() && !is_aborted;
        let offsets = header.base_offset..header.next_offset();
        Ok(Batch {
            present: Vec::from_iter(has_records.then(|| offsets.clone())),
            is_sparse: has_records && i64::from(header.record_count) < offsets.end - offsets.start,
            offsets,
            slices: if has_records { slices } else { Vec::new() },
        })
    });
    classified.collect()
}
