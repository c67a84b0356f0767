//! The stored format of the index: record keys and their protobuf values.
//!
//! `docs/internals/objects.md` describes it. Fields are only ever added.

use bytes::Bytes;

/// The size of every chunk of a write but the last.
pub const CHUNK_BYTES: usize = 1 << 20;

/// The first byte of a record's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Bucket = b'b',
    Horizon = b'h',
    Object = b'o',
    Part = b'p',
    Receipt = b'r',
    Upload = b'u',
    Write = b'w',
}

impl Kind {
    /// `kind | bucket | 0 | name`. Horizons and receipts belong to no bucket.
    pub fn key(self, bucket: &str, name: &[u8]) -> Vec<u8> {
        [&[self as u8], bucket.as_bytes(), &[0], name].concat()
    }

    /// The inverse of [`Kind::key`].
    pub fn parse(key: &[u8]) -> Option<(Self, &str, &[u8])> {
        use Kind::*;
        let (first, rest) = key.split_first()?;
        let kinds = [Bucket, Horizon, Object, Part, Receipt, Upload, Write];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == *first)?;
        let (bucket, name) = split_at_zero(rest)?;
        Some((kind, str::from_utf8(bucket).ok()?, name))
    }
}

fn split_at_zero(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let zero = bytes.iter().position(|byte| *byte == 0)?;
    Some((&bytes[..zero], &bytes[zero + 1..]))
}

/// Adds one to every byte, which preserves order and frees zero as a terminator. UTF-8 has no 0xFF.
pub(super) fn shifted(key: &[u8]) -> Vec<u8> {
    key.iter().map(|byte| byte.saturating_add(1)).collect()
}

/// Sorts by object key, then by upload ID.
pub(super) fn upload_name(key: &str, id: &[u8]) -> Vec<u8> {
    [&shifted(key.as_bytes()), &[0][..], id].concat()
}

/// The object key and the upload ID.
pub(super) fn parse_upload_name(name: &[u8]) -> Option<(String, &[u8])> {
    let (key, id) = split_at_zero(name)?;
    let key = key.iter().map(|byte| byte - 1).collect();
    Some((String::from_utf8(key).ok()?, id))
}

pub(super) fn part_name(upload: &[u8], number: u32) -> Vec<u8> {
    [upload, &number.to_be_bytes()].concat()
}

/// A place in a data partition. Leader epochs rise across forced recoveries, which can reuse
/// offsets, so a later record always has a greater position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Position {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub offset: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ChunkAddress {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    #[prost(int64, tag = "3")]
    pub offset: i64,
}

impl ChunkAddress {
    pub fn position(&self) -> Position {
        Position {
            epoch: self.epoch,
            offset: self.offset,
        }
    }
}

/// The bytes of one write: a whole object, or a part.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Extent {
    /// The keys of the chunks begin with it.
    #[prost(bytes = "bytes", tag = "1")]
    pub write_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(message, repeated, tag = "3")]
    pub chunks: Vec<ChunkAddress>,
    /// 0 unless the extent is a part.
    #[prost(uint32, tag = "4")]
    pub part_number: u32,
    /// Set when the part becomes part of an object.
    #[prost(bytes = "bytes", tag = "5")]
    pub checksum: Bytes,
}

/// The value of an object, a part, a multipart upload or a write in progress.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DataRecord {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    #[prost(string, tag = "3")]
    pub etag: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub checksum: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub metadata: Bytes,
    #[prost(message, repeated, tag = "6")]
    pub extents: Vec<Extent>,
    /// The multipart upload that made the object, if any.
    #[prost(bytes = "bytes", tag = "7")]
    pub upload_id: Bytes,
}

impl DataRecord {
    pub(super) fn chunks(&self) -> impl Iterator<Item = &ChunkAddress> {
        self.extents.iter().flat_map(|extent| &extent.chunks)
    }

    /// The ID of the request that made the object.
    pub(super) fn origin(&self) -> &[u8] {
        match self.extents.first() {
            Some(extent) if self.upload_id.is_empty() => &extent.write_id,
            _ => &self.upload_id,
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BucketRecord {
    #[prost(int64, tag = "1")]
    pub created_ms: i64,
    #[prost(uint64, optional, tag = "2")]
    pub size_limit: Option<u64>,
}

/// Proves for a while that a request took effect, so that its retry changes nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Receipt {
    #[prost(int64, tag = "1")]
    pub time_ms: i64,
    /// Of a bulk delete, the positions of the keys whose condition failed.
    #[prost(uint32, repeated, tag = "2")]
    pub rejected: Vec<u32>,
}
