//! The same records in another codec, for topics that say how they are stored.
//!
//! Invariant: nothing but codec, length and checksum changes; records, offsets, times and sequence stay.
//! Not here: whether a topic wants it, and whether the outcome is still small enough.

use super::inflate::{Inflating, Wanted};
use super::pack::{Load, Packing};
use super::records::opened;
use super::{
    Attributes, Codec, Compression, CompressionError, HEADER_BYTES, RecordsError, with_checksum,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::Range;

/// Where a batch says how many bytes follow.
const LENGTH: Range<usize> = 8..12;

/// A copy of a validated batch whose records are stored in `to`, of at most `size_bytes_max`. `records_bytes` is what
/// [`super::validate_records`] counted. Nothing is held but the copy, and `wanted` is asked while it grows.
///
/// # Errors
/// If the records do not decompress, or the copy would be too large.
pub fn recompressed(
    batch: &[u8],
    to: Codec,
    records_bytes: usize,
    size_bytes_max: usize,
    wanted: Wanted<'_>,
) -> Result<Bytes, RecordsError> {
    let (header, from) = opened(batch)?;
    let limit = size_bytes_max.saturating_sub(HEADER_BYTES);
    if to.compression == Compression::None && records_bytes > limit {
        let codec = to.compression;
        return Err(CompressionError::TooLarge { codec, limit }.into());
    }
    let (head, body) = batch.split_at_checked(HEADER_BYTES).unwrap_or_default();
    let body = body.get(..header.size().saturating_sub(HEADER_BYTES));
    let mut records = Inflating::open(from, body.unwrap_or_default(), wanted)?;
    let load = Load {
        bytes: Some(records_bytes),
        ..Load::default()
    };
    let mut packing = Packing::new(to, load, limit)?;
    loop {
        let piece = records.piece()?;
        let taken = piece.len();
        if taken == 0 {
            break;
        }
        packing.write(piece)?;
        records.consume(taken);
    }
    let records = packing.finish()?;
    let mut out = BytesMut::from(head);
    out.put_slice(&records);
    let counted = out.get(LENGTH.end..).unwrap_or_default().len();
    let length = i32::try_from(counted)
        .map_err(|_| to.compression.malformed("more than a batch can hold"))?;
    if let Some(bytes) = out.get_mut(LENGTH) {
        bytes.copy_from_slice(&length.to_be_bytes());
    }
    if let Some(low) = out.get_mut(22) {
        *low = (*low & !(Attributes::CODEC as u8)) | to.compression.id();
    }
    Ok(with_checksum(out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;
    use crate::record_batch::compression::compress_at;
    use crate::record_batch::{BatchBuilder, BatchHeader, BatchLimits, Records, validate};
    use std::cell::Cell;

    fn batch(compression: Compression) -> Bytes {
        let mut batch = BatchBuilder::new()
            .compression(compression)
            .producer(7, 1, 40);
        for n in 0..50i64 {
            let value = format!("value {}", n % 3);
            batch
                .push(1_000 + n, Some(b"key"), Some(value.as_bytes()), &[])
                .unwrap();
        }
        batch.build().unwrap()
    }

    fn held(batch: &Bytes) -> Vec<(i64, i64, Vec<u8>)> {
        let records = Records::open(batch, 1 << 20).unwrap();
        let each = records.iter().map(|r| r.unwrap());
        each.map(|r| (r.offset, r.timestamp, r.value.unwrap().to_vec()))
            .collect()
    }

    #[test]
    fn records_survive_every_change_of_codec_and_the_header_says_the_new_one() {
        for from in Compression::ALL {
            for compression in Compression::ALL {
                let before = batch(from);
                let to = Codec {
                    compression,
                    level: None,
                };
                let bytes = Records::open(&before, 1 << 20).unwrap().bytes();
                let after = recompressed(&before, to, bytes, 1 << 20, &|_| true).unwrap();
                let limits = BatchLimits::size(1 << 20);
                let header = validate(&after, &limits).unwrap();
                let was = BatchHeader::parse(&before).unwrap();
                assert_eq!(header.attributes.compression(), Some(compression));
                assert_eq!(held(&after), held(&before));
                let told = |h: &BatchHeader| {
                    let times = (h.base_timestamp, h.max_timestamp);
                    let sequence = (h.producer_id, h.producer_epoch, h.base_sequence);
                    (times, sequence, h.last_offset_delta, h.record_count)
                };
                assert_eq!(told(&header), told(&was));
            }
        }
    }

    #[test]
    fn a_level_is_gone_by() {
        let long: Vec<u8> = (0..200_000u32)
            .flat_map(|n| (n / 7).to_be_bytes())
            .collect();
        for (compression, low, high) in [(Compression::Gzip, 1, 9), (Compression::Zstd, -50, 19)] {
            let size = |level| {
                let level = Some(level);
                compress_at(Codec { compression, level }, &long)
                    .unwrap()
                    .len()
            };
            assert!(size(high) < size(low), "{compression:?}");
        }
    }

    #[test]
    fn a_copy_that_would_be_too_large_is_given_up_early() {
        let mut zeros = BatchBuilder::new().compression(Compression::Zstd);
        for n in 0..64 {
            zeros.push(n, None, Some(&vec![0; 1 << 20]), &[]).unwrap();
        }
        let (zeros, decompressed) = (zeros.build().unwrap(), Cell::new(0));
        let wanted = |bytes| {
            decompressed.set(bytes);
            true
        };
        // Snappy cannot compress anything to less than a twentieth.
        for (compression, before) in [(Compression::None, 1), (Compression::Snappy, 4 << 20)] {
            let to = Codec {
                compression,
                level: None,
            };
            let refused = recompressed(&zeros, to, 64 << 20, 100_000, &wanted).unwrap_err();
            assert_eq!(refused.code(), ErrorCode::MessageTooLarge, "{refused}");
            assert!(decompressed.get() < before, "{}", decompressed.get());
        }
    }
}
