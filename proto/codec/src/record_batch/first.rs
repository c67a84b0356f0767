//! Finds the first record at or after an offset, for consumer lag in seconds.

use super::{RecordStream, RecordsError, batches, verify_checksum};
use bytes::Bytes;

/// The search in one batch gives up after this many decompressed bytes.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The result of [`first_record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstRecord {
    /// The record's timestamp, which is negative if it has none.
    Timestamp(i64),
    /// There is no record before this offset, where the search can continue.
    NotBefore(i64),
}

/// Searches consecutive batches for the first record at or after `offset`. Skips transaction markers and a truncated
/// last batch.
///
/// # Errors
/// If a batch is corrupt, or too large when decompressed.
pub fn first_record(records: Bytes, mut offset: i64) -> Result<FirstRecord, RecordsError> {
    let within_limit = |bytes: usize| bytes <= DECOMPRESSED_BYTES_MAX;
    for batch in batches(records) {
        let (header, bytes) = batch?;
        if !header.attributes.is_control() && header.next_offset() > offset {
            verify_checksum(&bytes, &header)?;
            let mut stream = RecordStream::open(&bytes, &within_limit)?;
            while let Some(record) = stream.next(|_, _| {}) {
                let record = record?;
                if record.offset >= offset {
                    return Ok(FirstRecord::Timestamp(record.timestamp));
                }
            }
        }
        offset = offset.max(header.next_offset());
    }
    Ok(FirstRecord::NotBefore(offset))
}

#[cfg(test)]
mod tests {
    use super::super::{BatchBuilder, Compression};
    use super::*;

    fn batch(mut builder: BatchBuilder, timestamps: &[i64]) -> Bytes {
        for timestamp in timestamps {
            builder.push(*timestamp, None, Some(b"v"), &[]).unwrap();
        }
        builder.build().unwrap()
    }

    #[test]
    fn finds_records_inside_batches_and_skips_markers() {
        let at = |offset| BatchBuilder::new().base_offset(offset);
        let log = Bytes::from(
            [
                batch(at(10).compression(Compression::Lz4), &[300, 100, 200]),
                batch(at(13).control(), &[400]),
                batch(at(20), &[500]),
            ]
            .concat(),
        );
        for (offset, timestamp) in [(0, 300), (11, 100), (12, 200), (13, 500)] {
            let found = first_record(log.clone(), offset).unwrap();
            assert_eq!(found, FirstRecord::Timestamp(timestamp), "at {offset}");
        }
        let truncated = first_record(log.slice(..log.len() - 1), 13).unwrap();
        assert_eq!(truncated, FirstRecord::NotBefore(14));
        assert_eq!(first_record(log, 30).unwrap(), FirstRecord::NotBefore(30));
    }
}
