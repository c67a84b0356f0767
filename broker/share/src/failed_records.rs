//! Reads the records that need dead letters. One read of a batch serves all of its failed records.

use crate::delivery::FailedRange;
use bytes::Bytes;
use logd_client_core::Record;
use logd_proto::record_batch::{self, Records, RecordsError};
use logd_replication::partition::{Partition, ReadError, RecordBatches};
use std::collections::VecDeque;
use std::ops::Range;

/// One round of dead letters stops reading at so many bytes.
pub const ROUND_BYTES_MAX: usize = 1 << 20;

/// A larger record or decompressed batch is not copied.
pub const COPY_BYTES_MAX: usize = 16 << 20;

/// What a dead letter repeats of its record. The default is nothing.
#[derive(Default)]
pub struct RecordCopy {
    pub key: Option<Bytes>,
    /// Without its key.
    pub record: Record,
}

/// The failed records in a part of the log.
#[derive(Default)]
pub struct FailedRecords {
    /// The offset behind that part.
    pub end: i64,
    /// How much was read or decompressed.
    pub bytes: usize,
    records: VecDeque<(i64, RecordCopy)>,
}

impl FailedRecords {
    /// Reads at least the first batch of `offsets`, which are among `failed`. `copies`: the records' contents are wanted.
    pub async fn read(
        source: &Partition,
        offsets: Range<i64>,
        failed: &[FailedRange],
        copies: bool,
    ) -> Result<Self, ReadError> {
        let (offset, reader) = (offsets.start, source.reader());
        let wanted = failed.iter().flat_map(|range| range.offsets.clone());
        let wanted: Vec<_> = wanted.filter(|wanted| *wanted >= offset).collect();
        let end = source.offsets().log_start;
        if offset < end {
            let records = without_copies(within(&wanted, offset..end));
            return Ok(Self {
                end,
                bytes: 0,
                records,
            });
        }
        let batches = reader.read_local(offsets.clone(), ROUND_BYTES_MAX).await?;
        let unpacking = tokio::task::spawn_blocking(move || Self::unpack(batches, &wanted, copies));
        let mut found = unpacking.await.map_err(|_| ReadError::Interrupted)??;
        if found.end <= offset {
            // An empty read can also be one whose segment has moved meanwhile.
            if !reader.is_gap(offsets.clone())? {
                return Err(ReadError::MissingBatch { offset });
            }
            found.end = offsets.end;
        }
        Ok(found)
    }

    fn unpack(batches: RecordBatches, wanted: &[i64], copies: bool) -> Result<Self, ReadError> {
        let mut found = Self::default();
        for batch in batches {
            let (header, batch) = batch?;
            found.end = header.next_offset();
            let wanted = within(wanted, header.base_offset..found.end);
            let is_sparse = i64::from(header.record_count) < found.end - header.base_offset;
            let decoded = (copies || is_sparse).then(|| decode(&batch, wanted, copies));
            let (records, bytes) = decoded
                .and_then(Result::ok)
                .unwrap_or_else(|| (without_copies(wanted), batch.len()));
            found.records.extend(records);
            found.bytes += bytes;
            if found.bytes >= ROUND_BYTES_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// The next record with its offset, if that is below `end`.
    pub fn pop_before(&mut self, end: i64) -> Option<(i64, RecordCopy)> {
        self.records.front().filter(|(offset, _)| *offset < end)?;
        self.records.pop_front()
    }
}

fn within(ascending: &[i64], range: Range<i64>) -> &[i64] {
    let index = |bound| ascending.partition_point(|offset| *offset < bound);
    &ascending[index(range.start)..index(range.end)]
}

fn without_copies(offsets: &[i64]) -> VecDeque<(i64, RecordCopy)> {
    offsets
        .iter()
        .map(|offset| (*offset, RecordCopy::default()))
        .collect()
}

/// The wanted records that a batch has, and its decompressed size.
fn decode(
    batch: &Bytes,
    wanted: &[i64],
    copies: bool,
) -> Result<(VecDeque<(i64, RecordCopy)>, usize), RecordsError> {
    let (records, mut found) = (Records::open(batch, COPY_BYTES_MAX)?, VecDeque::new());
    for record in &records {
        let record = record?;
        if wanted.binary_search(&record.offset).is_ok() {
            let copied = if copies {
                copy(&record)
            } else {
                RecordCopy::default()
            };
            found.push_back((record.offset, copied));
        }
    }
    Ok((found, records.bytes()))
}

/// The timestamp is not copied, so that the topic's retention counts from the failure.
fn copy(original: &record_batch::Record<'_>) -> RecordCopy {
    let mut record = original
        .value
        .map(Bytes::copy_from_slice)
        .map_or_else(Record::default, Record::value);
    for header in original.headers.iter() {
        let name = String::from_utf8_lossy(header.key);
        record = match header.value {
            Some(value) => record.header(name, Bytes::copy_from_slice(value)),
            None => record.null_header(name),
        };
    }
    let key = original.key.map(Bytes::copy_from_slice);
    RecordCopy { key, record }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, Compression};

    #[test]
    fn a_batch_is_decompressed_once_for_all_its_failed_records_and_only_for_copies() {
        let mut batch = BatchBuilder::new()
            .compression(Compression::Gzip)
            .base_offset(10);
        for offset in 10..110 {
            batch
                .push(0, Some(&[offset]), Some(&[0; 1_000]), &[])
                .unwrap();
        }
        let batch = batch.build().unwrap();
        let decompressed = Records::open(&batch, COPY_BYTES_MAX).unwrap().bytes();
        for (copies, bytes) in [(true, decompressed), (false, batch.len())] {
            let batches = RecordBatches::from_slices(vec![batch.clone()]);
            let mut found = FailedRecords::unpack(batches, &[9, 10, 50, 109, 110], copies).unwrap();
            assert_eq!((found.end, found.bytes), (110, bytes));
            for expected in [10, 50, 109] {
                assert!(found.pop_before(expected).is_none());
                let (offset, copy) = found.pop_before(expected + 1).unwrap();
                let key = copy.key.map(|key| i64::from(key[0]));
                assert_eq!((offset, key), (expected, copies.then_some(expected)));
            }
            assert!(found.pop_before(i64::MAX).is_none());
        }
    }
}
