//! Takes the acquired records out of a partition's batches.
//!
//! Releasing a record uses up one of its deliveries. So batches beyond the memory limit are not given back: they stay
//! compressed and locked until the application reaches them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use logd_proto::messages::share_fetch_response::PartitionData;
use logd_proto::record_batch::{
    Compression, CompressionError, Portions, Records, RecordsError, batches, verify_checksum,
};

use super::record::AcknowledgeType;
use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

/// A larger batch is read in portions, and a larger record is an error.
const DECOMPRESSED_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 128 << 20 };

#[derive(Debug, Default)]
pub(super) struct Unpacked {
    /// By offset.
    pub records: BTreeMap<i64, ConsumedRecord>,
    /// The batches that are still compressed, by last offset, each with its base offset.
    deferred: BTreeMap<i64, (i64, Bytes)>,
    /// The whole limit once a batch is deferred, so that later ones are not decompressed in vain.
    pub decompressed_bytes: usize,
    /// Names the first batch that could not be read.
    pub error: Option<ConsumeError>,
}

impl Unpacked {
    pub fn deferred_batch(&self, offset: i64) -> Option<Bytes> {
        let (_, (base_offset, batch)) = self.deferred.range(offset..).next()?;
        (*base_offset <= offset).then(|| batch.clone())
    }

    /// How to acknowledge an acquired offset without a record.
    pub fn missing(&self) -> AcknowledgeType {
        match self.error {
            Some(_) => AcknowledgeType::Release,
            None => AcknowledgeType::Gap,
        }
    }
}

/// Defers the batches from the first one that does not fit into `bytes_max`. With `usize::MAX`, none is deferred.
pub(super) fn unpack(data: &PartitionData, topic: &Arc<str>, bytes_max: usize) -> Unpacked {
    let mut unpacked = Unpacked::default();
    let ranges = &data.acquired_records;
    let is_acquired = |offset| {
        let range = ranges.get(ranges.partition_point(|range| range.last_offset < offset));
        range.is_some_and(|range| range.first_offset <= offset)
    };
    let first = ranges.first().map_or(0, |range| range.first_offset);
    let mut offset = first;
    for batch in batches(data.records.clone()) {
        let read = || -> Result<(), RecordsError> {
            let (header, bytes) = batch?;
            offset = header.base_offset;
            verify_checksum(&bytes, &header)?;
            let is_compressed = header.attributes.compression() != Some(Compression::None);
            // A few records must not keep a whole decompressed batch in memory.
            let is_whole = ranges.iter().any(|range| {
                range.first_offset <= header.base_offset
                    && header.last_offset() <= range.last_offset
            });
            let mut take = |records: &Records| -> Result<(), RecordsError> {
                for record in records.iter().filter(|_| !header.attributes.is_control()) {
                    let record = record?;
                    if is_acquired(record.offset) {
                        let mut consumed = ConsumedRecord::from_batch(
                            &record,
                            records,
                            topic,
                            data.partition_index,
                        );
                        if is_compressed && !is_whole {
                            copy_contents(&mut consumed);
                        }
                        unpacked.records.insert(record.offset, consumed);
                    }
                }
                Ok(())
            };
            let free = bytes_max.saturating_sub(unpacked.decompressed_bytes);
            match Records::open(&bytes, free.min(DECOMPRESSED_BYTES_MAX)) {
                Err(RecordsError::Compression(CompressionError::TooLarge { .. }))
                    if bytes_max < usize::MAX =>
                {
                    unpacked.decompressed_bytes = bytes_max;
                    unpacked
                        .deferred
                        .insert(header.last_offset(), (offset, bytes));
                }
                Err(RecordsError::Compression(CompressionError::TooLarge { .. })) => {
                    for portion in Portions::open(&bytes, first, DECOMPRESSED_BYTES_MAX, &|_| true)?
                    {
                        take(&portion?)?;
                    }
                }
                records => {
                    let records = records?;
                    if is_compressed {
                        unpacked.decompressed_bytes += records.bytes();
                    }
                    take(&records)?;
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            unpacked.error.get_or_insert(ConsumeError::Corrupt {
                topic: Arc::clone(topic),
                partition: data.partition_index,
                offset,
                source: Arc::new(error),
            });
        }
    }
    unpacked
}

fn copy_contents(record: &mut ConsumedRecord) {
    let headers = record.headers.iter_mut().map(|(_, value)| value);
    for bytes in headers
        .chain([&mut record.key, &mut record.value])
        .flatten()
    {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use logd_proto::message;
    use logd_proto::messages::share_fetch_response::AcquiredRecords;
    use logd_proto::record_batch::BatchBuilder;

    use super::*;

    #[test]
    fn a_part_of_a_compressed_batch_does_not_keep_the_rest_in_memory() {
        let mut batch = BatchBuilder::new().compression(Compression::Lz4);
        for _ in 0..3 {
            batch.push(0, None, Some(b"job"), &[]).unwrap();
        }
        let acquired = message!(AcquiredRecords {
            first_offset: 0,
            last_offset: 1
        });
        let data = message!(PartitionData {
            records: batch.build().unwrap(),
            acquired_records: vec![acquired]
        });
        let found = unpack(&data, &"t".into(), usize::MAX).records;
        let value = found[&1].value.as_ref().unwrap();
        assert_eq!((found.len(), &value[..]), (2, &b"job"[..]));
        assert!(value.is_unique());
    }

    #[test]
    fn batches_beyond_the_limit_stay_compressed() {
        let batch = |offset| {
            let mut batch = BatchBuilder::new()
                .base_offset(offset)
                .compression(Compression::Lz4);
            batch.push(0, None, Some(&[0; 10_000]), &[]).unwrap();
            batch.build().unwrap()
        };
        let acquired = message!(AcquiredRecords { last_offset: 4 });
        let data = message!(PartitionData {
            records: [0, 1, 2, 4].map(batch).concat().into(),
            acquired_records: vec![acquired]
        });
        let unpacked = unpack(&data, &"t".into(), 25_000);
        assert_eq!(Vec::from_iter(unpacked.records.keys().copied()), [0, 1]);
        let deferred = [1, 2, 3, 4].map(|offset| unpacked.deferred_batch(offset));
        assert_eq!(deferred, [None, Some(batch(2)), None, Some(batch(4))]);
    }

    #[test]
    fn a_batch_too_large_to_decompress_at_once_is_read_in_portions() {
        let mut batch = BatchBuilder::new().compression(Compression::Lz4);
        let value = vec![0; DECOMPRESSED_BYTES_MAX / 2];
        for _ in 0..4 {
            batch.push(0, None, Some(&value), &[]).unwrap();
        }
        let acquired = message!(AcquiredRecords {
            first_offset: 1,
            last_offset: 2
        });
        let data = message!(PartitionData {
            records: batch.build().unwrap(),
            acquired_records: vec![acquired]
        });
        let unpacked = unpack(&data, &"t".into(), usize::MAX);
        assert!(unpacked.error.is_none());
        assert_eq!(Vec::from_iter(unpacked.records.into_keys()), [1, 2]);
    }
}
