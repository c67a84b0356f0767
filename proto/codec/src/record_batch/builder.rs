//! Writes batches: for the client, for the internal topics, for tests.
//!
//! Invariant: what it builds passes [`super::validate`] and [`super::validate_records`].
//!
//! Not here: when a batch is full; callers watch [`BatchBuilder::bytes`].

use bytes::{BufMut, Bytes};

use super::{Attributes, Compression, CompressionError, HEADER_BYTES, NONE, checksum};

/// Why a batch cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A batch has at least one record.
    #[error("a record batch needs at least one record")]
    Empty,
    /// A length or count that its field cannot hold.
    #[error("a record batch cannot hold that much")]
    TooLarge,
    /// The codec failed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// Collects records into one batch.
///
/// ```
/// use logd_codec::record_batch::{BatchBuilder, BatchHeader, Compression};
///
/// let mut builder = BatchBuilder::new().compression(Compression::Lz4).producer(7, 0, 100);
/// builder.push(1_000, Some(b"key"), Some(b"value"), &[("header", None)])?;
/// builder.push(1_001, None, None, &[])?;
/// let header = BatchHeader::parse(&builder.build()?)?;
/// assert_eq!((header.record_count, header.last_sequence()), (2, 101));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// Empty, or room for the header followed by the records, so that building copies nothing.
    buffer: Vec<u8>,
    count: i32,
    base_offset: i64,
    partition_leader_epoch: i32,
    attributes: i16,
    compression: Compression,
    base_timestamp: i64,
    max_timestamp: i64,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
}

impl Default for BatchBuilder {
    fn default() -> BatchBuilder {
        BatchBuilder::new()
    }
}

impl BatchBuilder {
    /// An empty batch at offset 0: uncompressed, of no producer.
    pub fn new() -> BatchBuilder {
        BatchBuilder {
            buffer: Vec::new(),
            count: 0,
            base_offset: 0,
            partition_leader_epoch: -1,
            attributes: 0,
            compression: Compression::None,
            base_timestamp: NONE,
            max_timestamp: NONE,
            producer_id: NONE,
            producer_epoch: -1,
            base_sequence: -1,
        }
    }

    /// Like [`new`](Self::new), but reuses the memory of `buffer`.
    pub fn with_buffer(mut buffer: Vec<u8>) -> BatchBuilder {
        buffer.clear();
        BatchBuilder {
            buffer,
            ..BatchBuilder::new()
        }
    }

    /// Compresses the records together.
    #[must_use]
    pub fn compression(mut self, codec: Compression) -> Self {
        self.compression = codec;
        self
    }

    /// Places the first record; clients leave that to the broker.
    #[must_use]
    pub fn base_offset(mut self, offset: i64) -> Self {
        self.base_offset = offset;
        self
    }

    /// Says which leader appended it; clients leave that to the broker.
    #[must_use]
    pub fn partition_leader_epoch(mut self, epoch: i32) -> Self {
        self.partition_leader_epoch = epoch;
        self
    }

    /// Numbers the records for an idempotent producer.
    #[must_use]
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Makes the records part of their producer's transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.attributes |= Attributes::TRANSACTIONAL;
        self
    }

    /// Makes it a control batch, which only brokers may write.
    #[must_use]
    pub fn control(mut self) -> Self {
        self.attributes |= Attributes::CONTROL;
        self
    }

    /// Records so far.
    pub fn len(&self) -> usize {
        usize::try_from(self.count).unwrap_or(0)
    }

    /// Whether there are no records yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The size so far, before compression.
    pub fn bytes(&self) -> usize {
        self.buffer.len().max(HEADER_BYTES)
    }

    /// Adds a record.
    ///
    /// # Errors
    /// When it is larger than its length field can say.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) -> Result<(), BuildError> {
        if self.is_empty() {
            self.base_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp);
        let header_count = length(headers.len())?;
        // The attributes take one byte.
        let mut size = 1_usize;
        for number in [timestamp_delta, self.count.into(), header_count.into()] {
            size = size.saturating_add(varlong_bytes(number));
        }
        size = size.saturating_add(pair_bytes(key, value));
        for (name, value) in headers {
            size = size.saturating_add(pair_bytes(Some(name.as_bytes()), *value));
        }
        // No field is longer than its record, so nothing fails once writing has begun.
        let record_length = length(size)?;
        let count = self.count.checked_add(1).ok_or(BuildError::TooLarge)?;

        let start = self.bytes();
        let end = start.saturating_add(varlong_bytes(record_length.into()));
        let out = &mut self.buffer;
        out.reserve(end.saturating_add(size).saturating_sub(out.len()));
        out.resize(start, 0);
        put_varint(out, record_length);
        out.push(0);
        put_varlong(out, timestamp_delta);
        put_varint(out, self.count);
        put_nullable(out, key)?;
        put_nullable(out, value)?;
        put_varint(out, header_count);
        for (name, value) in headers {
            put_nullable(out, Some(name.as_bytes()))?;
            put_nullable(out, *value)?;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.count = count;
        Ok(())
    }

    /// Compresses, counts and checksums.
    ///
    /// # Errors
    /// When there are no records, or too many bytes of them.
    pub fn build(self) -> Result<Bytes, BuildError> {
        // Callers account for a batch by its length, so it keeps no spare capacity.
        Ok(self
            .build_in_place(&mut Vec::new())?
            .into_boxed_slice()
            .into())
    }

    /// Like [`build`](Self::build), but returns the batch in the builder's buffer. `scratch` is working memory for
    /// compression, to be kept for the next call.
    ///
    /// # Errors
    /// As `build`.
    pub fn build_in_place(self, scratch: &mut Vec<u8>) -> Result<Vec<u8>, BuildError> {
        let last_offset_delta = self.count.checked_sub(1).ok_or(BuildError::TooLarge)?;
        if last_offset_delta < 0 {
            return Err(BuildError::Empty);
        }
        let mut batch = self.buffer;
        if self.compression != Compression::None {
            let records = batch.get(HEADER_BYTES..).unwrap_or_default();
            let compressed = self.compression.compress_in(records, scratch)?;
            batch.truncate(HEADER_BYTES);
            batch.extend_from_slice(&compressed);
        }
        let size = length(batch.len().saturating_sub(super::LENGTH_OVERHEAD))?;
        let mut header = batch.as_mut_slice();
        header.put_i64(self.base_offset);
        header.put_i32(size);
        header.put_i32(self.partition_leader_epoch);
        header.put_i8(2);
        header.put_u32(0);
        header.put_i16(self.attributes | i16::from(self.compression.id()));
        header.put_i32(last_offset_delta);
        header.put_i64(self.base_timestamp);
        header.put_i64(self.max_timestamp);
        header.put_i64(self.producer_id);
        header.put_i16(self.producer_epoch);
        header.put_i32(self.base_sequence);
        header.put_i32(self.count);
        let crc = checksum(&batch);
        if let Some(bytes) = batch.get_mut(17..super::CHECKSUMMED_FROM) {
            bytes.copy_from_slice(&crc.to_be_bytes());
        }
        Ok(batch)
    }
}

/// The encoded size of a varint or varlong.
fn varlong_bytes(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (zigzag | 1).ilog2().saturating_add(1).div_ceil(7) as usize
}

/// The encoded size of a key and a value.
fn pair_bytes(key: Option<&[u8]>, value: Option<&[u8]>) -> usize {
    let size = |field: Option<&[u8]>| {
        let bytes = field.map_or(0, <[u8]>::len);
        bytes.saturating_add(varlong_bytes(bytes as i64))
    };
    size(key).saturating_add(size(value))
}

fn length(length: usize) -> Result<i32, BuildError> {
    i32::try_from(length).map_err(|_| BuildError::TooLarge)
}

#[inline]
pub(super) fn put_nullable(out: &mut impl BufMut, bytes: Option<&[u8]>) -> Result<(), BuildError> {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, length(bytes.len())?);
            out.put_slice(bytes);
        }
    }
    Ok(())
}

pub(super) fn put_varint(out: &mut impl BufMut, value: i32) {
    let zigzag = (value << 1) ^ (value >> 31);
    put_unsigned(out, u64::from(zigzag as u32));
}

pub(super) fn put_varlong(out: &mut impl BufMut, value: i64) {
    put_unsigned(out, ((value << 1) ^ (value >> 63)) as u64);
}

pub(super) fn put_unsigned(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computed_sizes_match_the_encoding_at_every_boundary() {
        let near = |bit: u32| [-1, 0, 1].map(|step| (1_i64 << bit).wrapping_add(step));
        for value in (0..64).flat_map(near).flat_map(|n| [n, n.wrapping_neg()]) {
            let mut encoded = Vec::new();
            put_varlong(&mut encoded, value);
            assert_eq!(varlong_bytes(value), encoded.len(), "{value}");
        }
    }
}
