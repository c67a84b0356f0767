//! A chunk as it is stored, and the messages that carry it between brokers. Pure.

use bytes::Bytes;
use logd_proto::record_batch::{BatchBuilder, BatchHeader, BuildError, Records, verify_checksum};

/// Names the tunnels between brokers that carry chunks.
pub const TUNNEL_SERVICE: &str = "object-chunks";

/// `write ID | chunk number u32`
pub fn chunk_key(write_id: &[u8], number: u32) -> Vec<u8> {
    [write_id, &number.to_be_bytes()].concat()
}

/// A record batch with the chunk as its only record.
pub fn encode_chunk(key: &[u8], data: &[u8], now_ms: i64) -> Result<Bytes, BuildError> {
    let mut batch = BatchBuilder::new();
    batch.push(now_ms, Some(key), Some(data), &[])?;
    batch.build()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkError {
    /// There is no batch, or an intact one with something else.
    Missing,
    Damaged,
}

/// Whether a batch matches the checksum that its writer computed.
pub fn is_intact(batch: &[u8]) -> bool {
    BatchHeader::parse(batch).is_ok_and(|header| verify_checksum(batch, &header).is_ok())
}

/// The chunk's bytes, without a copy.
pub fn decode_chunk(batch: &Bytes, key: &[u8], length: usize) -> Result<Bytes, ChunkError> {
    if !batch.is_empty() && !is_intact(batch) {
        return Err(ChunkError::Damaged);
    }
    let data = || {
        let records = Records::open(batch, 0).ok()?;
        let record = records.iter().next()?.ok()?;
        let value = record.value.filter(|value| value.len() == length)?;
        (record.key == Some(key)).then(|| records.share(value))
    };
    data().ok_or(ChunkError::Missing)
}

/// A tunnel carries one request and its response. Each is followed by a message with a batch,
/// which is empty if there is none.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ChunkRequest {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// The offset to read. Without it, the request appends its batch.
    #[prost(int64, optional, tag = "2")]
    pub read_offset: Option<i64>,
}

impl ChunkRequest {
    /// Asks only for [`ChunkResponse::is_disk_full`]. It is a read that fails, so every build understands it.
    pub const SPACE_PROBE: Self = Self {
        partition: -1,
        read_offset: Some(0),
    };
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ChunkResponse {
    /// Where an appended chunk is.
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub offset: i64,
    #[prost(bool, tag = "3")]
    pub is_disk_full: bool,
    /// Why the request failed. It is worth a retry.
    #[prost(string, optional, tag = "4")]
    pub error: Option<String>,
}

impl ChunkResponse {
    pub fn failed(why: impl ToString) -> Self {
        Self {
            error: Some(why.to_string()),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable_and_checked_against_key_length_and_checksum() {
        let key = chunk_key(b"0123456789abcdef", 2);
        let batch = encode_chunk(&key, b"data", 7).unwrap();
        let record = b"\x3c\0\0\0\x280123456789abcdef\0\0\0\x02\x08data\0";
        assert_eq!(&batch[logd_proto::record_batch::HEADER_BYTES..], record);
        assert_eq!(decode_chunk(&batch, &key, 4), Ok("data".into()));
        assert_eq!(decode_chunk(&batch, &key, 5), Err(ChunkError::Missing));
        let other = chunk_key(b"0123456789abcdef", 3);
        assert_eq!(decode_chunk(&batch, &other, 4), Err(ChunkError::Missing));
        assert_eq!(
            decode_chunk(&Bytes::new(), &key, 4),
            Err(ChunkError::Missing)
        );
        let mut damaged = batch.to_vec();
        damaged[batch.len() - 2] ^= 1;
        assert_eq!(
            decode_chunk(&damaged.into(), &key, 4),
            Err(ChunkError::Damaged)
        );
    }
}
