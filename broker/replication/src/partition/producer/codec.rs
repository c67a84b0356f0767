//! The two formats of a producer in checkpoints and snapshots.

use super::entry::{BatchMetadata, ProducerState, REMEMBERED_BATCHES};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProducerFormat {
    /// `id i64, epoch i16, seen i64, batches u8`, then per batch `first i32, last i32, base offset i64, timestamp i64`; big endian.
    #[default]
    Fixed,
    /// Zigzag varints: `id, epoch, seen, last offset or -1, batches`, then per batch
    /// `first, last - first, base offset - last offset, timestamp - seen`.
    Compact,
}

impl ProducerFormat {
    pub(super) fn encode(self, id: i64, producer: &ProducerState, out: &mut BytesMut) {
        match self {
            Self::Fixed => encode_fixed(id, producer, out),
            Self::Compact => {
                varints(id, producer).for_each(|value| encode_varint(value, &mut *out))
            }
        }
    }

    pub(super) fn decode(self, bytes: &mut Bytes) -> Option<(i64, ProducerState)> {
        match self {
            Self::Fixed => decode_fixed(bytes),
            Self::Compact => decode_compact(bytes),
        }
    }

    pub(super) fn size_of(self, id: i64, producer: &ProducerState) -> usize {
        match self {
            Self::Fixed => 19 + 24 * producer.batches.len(),
            Self::Compact => varints(id, producer).map(encoded_len_varint).sum(),
        }
    }
}

fn encode_fixed(id: i64, producer: &ProducerState, out: &mut BytesMut) {
    out.put_i64(id);
    out.put_i16(producer.epoch);
    out.put_i64(producer.seen_ms);
    out.put_u8(producer.batches.len() as u8);
    for batch in &producer.batches {
        out.put_i32(batch.first);
        out.put_i32(batch.last);
        out.put_i64(batch.base_offset);
        out.put_i64(batch.timestamp);
    }
}

fn decode_fixed(bytes: &mut Bytes) -> Option<(i64, ProducerState)> {
    let id = bytes.try_get_i64().ok()?;
    let mut producer = ProducerState {
        epoch: bytes.try_get_i16().ok()?,
        seen_ms: bytes.try_get_i64().ok()?,
        ..ProducerState::default()
    };
    let count = batch_count(bytes.try_get_u8().ok()?.into())?;
    producer.batches.reserve_exact(count);
    for _ in 0..count {
        producer.batches.push_back(BatchMetadata {
            first: bytes.try_get_i32().ok()?,
            last: bytes.try_get_i32().ok()?,
            base_offset: bytes.try_get_i64().ok()?,
            timestamp: bytes.try_get_i64().ok()?,
        });
    }
    Some((id, producer))
}

fn varints(id: i64, producer: &ProducerState) -> impl Iterator<Item = u64> {
    let (seen_ms, last_offset) = (producer.seen_ms, producer.last_offset.unwrap_or(-1));
    let head = [
        id,
        i64::from(producer.epoch),
        seen_ms,
        last_offset,
        producer.batches.len() as i64,
    ];
    let batches = producer.batches.iter().flat_map(move |batch| {
        [
            i64::from(batch.first),
            i64::from(batch.last.wrapping_sub(batch.first)),
            batch.base_offset.wrapping_sub(last_offset),
            batch.timestamp.wrapping_sub(seen_ms),
        ]
    });
    head.into_iter()
        .chain(batches)
        .map(|value| ((value << 1) ^ (value >> 63)) as u64)
}

fn decode_compact(bytes: &mut Bytes) -> Option<(i64, ProducerState)> {
    let mut next = || -> Option<i64> {
        let zigzag = decode_varint(&mut *bytes).ok()?;
        Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    };
    let (id, epoch, seen_ms, last_offset) = (next()?, next()?, next()?, next()?);
    let mut producer = ProducerState {
        epoch: i16::try_from(epoch).ok()?,
        seen_ms,
        last_offset: (last_offset >= 0).then_some(last_offset),
        ..ProducerState::default()
    };
    let count = batch_count(next()?)?;
    producer.batches.reserve_exact(count);
    for _ in 0..count {
        let first = i32::try_from(next()?).ok()?;
        producer.batches.push_back(BatchMetadata {
            first,
            last: first.wrapping_add(i32::try_from(next()?).ok()?),
            base_offset: last_offset.wrapping_add(next()?),
            timestamp: seen_ms.wrapping_add(next()?),
        });
    }
    Some((id, producer))
}

fn batch_count(stored: i64) -> Option<usize> {
    usize::try_from(stored)
        .ok()
        .filter(|count| *count <= REMEMBERED_BATCHES)
}
