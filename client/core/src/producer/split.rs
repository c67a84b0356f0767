//! Splits a batch that is too large for its topic, and rebuilds a batch with another producer ID.
//!
//! The records of a split batch keep their order and their sequence numbers, so the batches sent
//! after it still follow without a gap.

use std::error::Error;

use bytes::Bytes;
use logd_proto::record_batch::{
    BatchBuilder, BatchHeader, Compression, HEADER_BYTES, Record, Records,
};

/// The maximum encoding overhead of a record, and of a header.
const RECORD_OVERHEAD_BYTES: usize = 40;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// Some of a batch's records.
#[derive(Debug)]
pub(super) struct BatchPart {
    pub bytes: Bytes,
    pub records: usize,
}

/// Splits a batch into parts of at most `bytes_max` before compression, and at most half of its
/// size, so a batch of several records yields at least two. A larger record gets a part of its own.
/// Also returns the size limit that was used.
pub(super) fn split_batch(
    batch: &Bytes,
    bytes_max: usize,
) -> Result<(Vec<BatchPart>, usize), Box<dyn Error>> {
    let records = Records::open(batch, i32::MAX as usize)?;
    let header = records.header();
    let bytes_max = bytes_max.min(records.bytes() / 2 + HEADER_BYTES);
    let mut parts = Vec::new();
    let mut part = new_part(header, 0);
    for record in &records {
        let record = record?;
        if !part.is_empty() && part.bytes() + size(&record) > bytes_max {
            let full = std::mem::replace(&mut part, new_part(header, record.offset_delta));
            parts.push(build_part(full)?);
        }
        push(&mut part, &record)?;
    }
    parts.push(build_part(part)?);
    Ok((parts, bytes_max))
}

/// The same records with another producer id, epoch and first sequence number.
pub(super) fn renumbered(
    batch: &Bytes,
    id: i64,
    epoch: i16,
    sequence: i32,
) -> Result<Bytes, Box<dyn Error>> {
    let records = Records::open(batch, i32::MAX as usize)?;
    let mut copy = new_part(records.header(), 0).producer(id, epoch, sequence);
    for record in &records {
        push(&mut copy, &record?)?;
    }
    Ok(copy.build()?)
}

fn push(batch: &mut BatchBuilder, record: &Record<'_>) -> Result<(), Box<dyn Error>> {
    let headers = record.headers.iter();
    let headers = headers.map(|header| Ok((std::str::from_utf8(header.key)?, header.value)));
    let headers = headers.collect::<Result<Vec<_>, std::str::Utf8Error>>()?;
    Ok(batch.push(record.timestamp, record.key, record.value, &headers)?)
}

fn size(record: &Record<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter();
    let headers =
        headers.map(|header| header.key.len() + length(header.value) + HEADER_OVERHEAD_BYTES);
    length(record.key) + length(record.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
}

/// An empty batch whose first record is the one at `offset_delta` in `whole`.
fn new_part(whole: &BatchHeader, offset_delta: i32) -> BatchBuilder {
    let codec = whole.attributes.compression().unwrap_or(Compression::None);
    let mut part = BatchBuilder::new().compression(codec);
    if whole.has_producer() {
        // Sequence numbers wrap around to 0.
        let sequence = whole.base_sequence.wrapping_add(offset_delta) & i32::MAX;
        part = part.producer(whole.producer_id, whole.producer_epoch, sequence);
    }
    match whole.attributes.is_transactional() {
        true => part.transactional(),
        false => part,
    }
}

fn build_part(part: BatchBuilder) -> Result<BatchPart, Box<dyn Error>> {
    let records = part.len();
    let bytes = part.build()?;
    Ok(BatchPart { bytes, records })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_order_and_their_numbers() {
        let mut batch = BatchBuilder::new().compression(Compression::Zstd);
        batch = batch.producer(7, 3, i32::MAX - 1).transactional();
        for n in 0..5_u8 {
            let (time, header) = (100 - i64::from(n), ("n", Some(&[n][..])));
            batch.push(time, Some(&[n; 200]), None, &[header]).unwrap();
        }
        let batch = batch.build().unwrap();
        let all = Records::open(&batch, 10_000).unwrap();
        let whole = all.iter().map(|record| record.unwrap());
        let mut whole = whole.map(|r| (r.timestamp, r.key, r.value, r.headers));
        let mut sequences = Vec::new();
        let (parts, _) = split_batch(&batch, 10_000).unwrap();
        for part in parts {
            let records = Records::open(&part.bytes, 10_000).unwrap();
            let header = records.header();
            assert!(header.attributes.is_transactional());
            assert_eq!((header.producer_id, header.producer_epoch), (7, 3));
            assert_eq!(records.iter().count(), part.records);
            sequences.push((header.base_sequence, header.last_sequence()));
            for record in &records {
                let r = record.unwrap();
                let expected = whole.next().unwrap();
                assert_eq!((r.timestamp, r.key, r.value, r.headers), expected);
            }
        }
        assert_eq!(whole.next(), None);
        assert_eq!(sequences, [(i32::MAX - 1, i32::MAX), (0, 1), (2, 2)]);
    }

    #[test]
    fn there_are_at_least_two_and_a_large_record_is_alone() {
        let counts = |sizes: &[usize], bytes_max| {
            let mut batch = BatchBuilder::new();
            for size in sizes {
                batch.push(0, None, Some(&vec![0; *size]), &[]).unwrap();
            }
            let (parts, _) = split_batch(&batch.build().unwrap(), bytes_max).unwrap();
            parts.iter().map(|part| part.records).collect::<Vec<_>>()
        };
        assert_eq!(counts(&[0, 0], 10_000), [1, 1]);
        assert_eq!(counts(&[1000; 4], 10_000), [1, 1, 1, 1]);
        assert_eq!(counts(&[10, 10, 5000, 10], 200), [2, 1, 1]);
    }
}
