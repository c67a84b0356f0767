//! Some records of a batch, as a batch: what compaction leaves of it.
//!
//! Promise: what stays keeps its offset, key, value, headers and timestamp; the batch keeps its first and
//! last offset, its producer and sequence numbers, its codec and its leader epoch. The checksum is made anew.
//! Source: KIP-534 for the delete horizon; Kafka's rules for batches of which no record stays.
//!
//! Not here: which records are to stay; batches that are not held in memory ([`super::sift`]).

use bytes::{BufMut, Bytes, BytesMut};

use super::builder::{put_nullable, put_unsigned, put_varint, put_varlong};
use super::{
    Attributes, BatchHeader, BuildError, CHECKSUMMED_FROM, Compression, HEADER_BYTES,
    LENGTH_OVERHEAD, Record, Records, RecordsError, checksum, compress,
};

/// Why a batch was not written anew.
#[derive(Debug, thiserror::Error)]
pub enum RetainError {
    /// Its records cannot be read.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// What stays cannot be written.
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// What stays of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retained {
    /// The batch with what stays of it; without a record, its header alone.
    pub batch: Bytes,
    /// How many records stay.
    pub kept: i32,
    /// How many do not.
    pub removed: i32,
    /// The newest timestamp of those that stay; -1 for none.
    pub max_timestamp: i64,
}

/// Keeps the records that `keep` accepts. If a tombstone stays and the batch has no delete horizon
/// yet, it gets `horizon`.
///
/// ```
/// use logd_codec::record_batch::{BatchBuilder, Records, retain};
///
/// let mut batch = BatchBuilder::new().base_offset(10);
/// batch.push(1, Some(b"a"), Some(b"old"), &[])?;
/// batch.push(2, Some(b"b"), Some(b"only"), &[])?;
/// let left = retain(&batch.build()?, 1 << 20, 0, &mut |record| record.key != Some(b"a"))?;
/// let records = Records::open(&left.batch, 1 << 20)?;
/// assert_eq!(records.iter().next().unwrap()?.offset, 11);
/// assert_eq!(records.header().next_offset(), 12, "the batch covers what it did");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// When the records cannot be read, or not be written.
pub fn retain(
    batch: &Bytes,
    output_bytes_max: usize,
    horizon: i64,
    keep: &mut dyn FnMut(&Record<'_>) -> bool,
) -> Result<Retained, RetainError> {
    let records = Records::open(batch, output_bytes_max)?;
    let header = *records.header();
    let (mut kept, mut survey) = (Vec::new(), Survey::default());
    for record in &records {
        let record = record?;
        if survey.count(keep(&record), record.timestamp, record.value.is_some()) {
            kept.push(record);
        }
    }
    survey.retained(batch, &header, horizon, |base_timestamp| {
        let body = encoded(&kept, base_timestamp)?;
        Ok(match header.attributes.compression() {
            None | Some(Compression::None) => body.to_vec(),
            Some(codec) => compress(codec, &body).map_err(BuildError::from)?,
        })
    })
}

/// What is known of a batch's records after all were decided on.
#[derive(Debug, Default)]
pub(super) struct Survey {
    kept: i32,
    removed: i32,
    /// The oldest and the newest timestamp of those that stay.
    times: Option<(i64, i64)>,
    /// Whether a tombstone stays.
    tombstone: bool,
}

impl Survey {
    /// Counts a record; returns `stays`.
    pub fn count(&mut self, stays: bool, timestamp: i64, has_value: bool) -> bool {
        if stays {
            self.kept = self.kept.saturating_add(1);
            self.tombstone |= !has_value;
            let (oldest, newest) = self.times.unwrap_or((timestamp, timestamp));
            self.times = Some((oldest.min(timestamp), newest.max(timestamp)));
        } else {
            self.removed = self.removed.saturating_add(1);
        }
        stays
    }

    /// The batch with what stays. `body` returns the records that stay, in the batch's codec, with
    /// timestamps relative to the base that it is given.
    pub fn retained(
        &self,
        batch: &Bytes,
        header: &BatchHeader,
        horizon: i64,
        body: impl FnOnce(i64) -> Result<Vec<u8>, RetainError>,
    ) -> Result<Retained, RetainError> {
        let Some((oldest, newest)) = self.times else {
            return Ok(Retained {
                batch: emptied(header)?,
                kept: 0,
                removed: self.removed,
                max_timestamp: super::NONE,
            });
        };
        // Set only if a tombstone needs it and every timestamp can be written relative to it.
        let wanted = self.tombstone && !header.attributes.has_delete_horizon();
        let fits = |timestamp: i64| timestamp.checked_sub(horizon).is_some();
        let sets_horizon = wanted && fits(oldest) && fits(newest);
        let batch = if self.removed == 0 && !sets_horizon {
            batch.clone()
        } else {
            let (bit, base_timestamp) = match sets_horizon {
                true => (Attributes::DELETE_HORIZON, horizon),
                false => (0, header.base_timestamp),
            };
            let body = body(base_timestamp)?;
            let header = BatchHeader {
                attributes: Attributes(header.attributes.0 | bit),
                base_timestamp,
                max_timestamp: match header.attributes.is_log_append_time() {
                    true => header.max_timestamp,
                    false => newest,
                },
                record_count: self.kept,
                ..*header
            };
            assembled(&header, &body)?
        };
        Ok(Retained {
            batch,
            kept: self.kept,
            removed: self.removed,
            max_timestamp: newest,
        })
    }
}

fn encoded(kept: &[Record<'_>], base_timestamp: i64) -> Result<BytesMut, BuildError> {
    let (mut out, mut scratch) = (BytesMut::new(), BytesMut::new());
    for record in kept {
        scratch.clear();
        scratch.put_i8(0);
        put_varlong(&mut scratch, record.timestamp.wrapping_sub(base_timestamp));
        put_varint(&mut scratch, record.offset_delta);
        put_nullable(&mut scratch, record.key)?;
        put_nullable(&mut scratch, record.value)?;
        let headers = record.headers;
        // A count of headers is a zigzag number like the others.
        put_unsigned(&mut scratch, (headers.count as u64) << 1);
        scratch.put_slice(headers.bytes);
        let length = i32::try_from(scratch.len()).map_err(|_| BuildError::TooLarge)?;
        put_varint(&mut out, length);
        out.put_slice(&scratch);
    }
    Ok(out)
}

/// A batch without records. Its header still holds the offsets, and the producer's sequence
/// numbers.
pub fn emptied(header: &BatchHeader) -> Result<Bytes, BuildError> {
    let flags = Attributes::CODEC | Attributes::DELETE_HORIZON;
    let header = BatchHeader {
        attributes: Attributes(header.attributes.0 & !flags),
        base_timestamp: header.max_timestamp,
        record_count: 0,
        ..*header
    };
    assembled(&header, &[])
}

fn assembled(header: &BatchHeader, body: &[u8]) -> Result<Bytes, BuildError> {
    let size = body.len().saturating_add(HEADER_BYTES);
    let length = size.saturating_sub(LENGTH_OVERHEAD);
    let length = i32::try_from(length).map_err(|_| BuildError::TooLarge)?;
    let mut batch = BytesMut::with_capacity(size);
    batch.put_i64(header.base_offset);
    batch.put_i32(length);
    batch.put_i32(header.partition_leader_epoch);
    batch.put_i8(2);
    batch.put_u32(0);
    batch.put_i16(header.attributes.0);
    batch.put_i32(header.last_offset_delta);
    batch.put_i64(header.base_timestamp);
    batch.put_i64(header.max_timestamp);
    batch.put_i64(header.producer_id);
    batch.put_i16(header.producer_epoch);
    batch.put_i32(header.base_sequence);
    batch.put_i32(header.record_count);
    batch.put_slice(body);
    let crc = checksum(&batch);
    if let Some(bytes) = batch.get_mut(17..CHECKSUMMED_FROM) {
        bytes.copy_from_slice(&crc.to_be_bytes());
    }
    Ok(batch.freeze())
}

#[cfg(test)]
mod tests {
    use super::super::{BatchBuilder, verify_checksum};
    use super::*;

    const ROOM: usize = 1 << 20;
    const HORIZON: i64 = 9_000;

    fn batch(codec: Compression) -> Bytes {
        let builder = BatchBuilder::new().base_offset(100).compression(codec);
        let mut batch = builder.partition_leader_epoch(4).producer(7, 1, 30);
        for (n, key) in [b"a", b"b", b"c", b"d"].into_iter().enumerate() {
            let value = (key != b"d").then_some(&b"value"[..]);
            let headers = [("h", Some(&b"x"[..])), ("none", None)];
            batch
                .push(50 + n as i64, Some(key), value, &headers)
                .unwrap();
        }
        batch.build().unwrap()
    }

    type Flat = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>, usize);

    fn flat(batch: &Bytes) -> Vec<Flat> {
        let records = Records::open(batch, ROOM).unwrap();
        let record = |r: Record<'_>| {
            let own = |b: Option<&[u8]>| b.map(<[u8]>::to_vec);
            (
                r.offset,
                r.timestamp,
                own(r.key),
                own(r.value),
                r.headers.iter().count(),
            )
        };
        records.iter().map(|r| record(r.unwrap())).collect()
    }

    fn sound(batch: &Bytes) -> BatchHeader {
        let header = BatchHeader::parse(batch).unwrap();
        assert_eq!(header.size(), batch.len());
        verify_checksum(batch, &header).unwrap();
        header
    }

    #[test]
    fn what_stays_is_what_it_was_under_every_codec() {
        for codec in Compression::ALL {
            let whole = batch(codec);
            let left = retain(&whole, ROOM, HORIZON, &mut |r| {
                r.key == Some(b"b") || r.key == Some(b"c")
            })
            .unwrap();
            let all = flat(&whole);
            assert_eq!(flat(&left.batch), all[1..3], "{codec:?}");
            assert_eq!((left.kept, left.removed, left.max_timestamp), (2, 2, 52));
            let (before, after) = (sound(&whole), sound(&left.batch));
            let same = BatchHeader {
                batch_length: before.batch_length,
                crc: before.crc,
                record_count: 4,
                max_timestamp: 53,
                ..after
            };
            assert_eq!(same, before, "{codec:?}: nothing else differs");
        }
    }

    #[test]
    fn a_tombstone_that_stays_is_told_until_when_and_timestamps_do_not_move() {
        let whole = batch(Compression::Lz4);
        let left = retain(&whole, ROOM, HORIZON, &mut |_| true).unwrap();
        let header = sound(&left.batch);
        assert!(header.attributes.has_delete_horizon());
        assert_eq!((header.base_timestamp, header.max_timestamp), (HORIZON, 53));
        assert_eq!(flat(&left.batch), flat(&whole));
        let again = retain(&left.batch, ROOM, HORIZON + 1, &mut |_| true).unwrap();
        assert_eq!(again.batch, left.batch, "the first time counts");
    }

    #[test]
    fn a_batch_of_which_all_stays_is_not_touched() {
        let mut values = BatchBuilder::new();
        values.push(1, Some(b"k"), Some(b"v"), &[]).unwrap();
        let values = values.build().unwrap();
        let left = retain(&values, ROOM, HORIZON, &mut |_| true).unwrap();
        assert_eq!(left.batch, values);
    }

    #[test]
    fn an_emptied_batch_still_says_whose_numbers_and_offsets_it_held() {
        let left = retain(&batch(Compression::Zstd), ROOM, HORIZON, &mut |_| false).unwrap();
        let header = sound(&left.batch);
        assert_eq!(left.batch.len(), HEADER_BYTES);
        assert_eq!((header.base_offset, header.next_offset()), (100, 104));
        assert_eq!((header.producer_id, header.producer_epoch), (7, 1));
        assert_eq!((header.base_sequence, header.last_sequence()), (30, 33));
        assert_eq!((header.record_count, header.max_timestamp), (0, 53));
        assert_eq!(header.attributes.compression(), Some(Compression::None));
        assert_eq!((left.kept, left.removed, left.max_timestamp), (0, 4, -1));
        assert!(flat(&left.batch).is_empty());
    }
}
