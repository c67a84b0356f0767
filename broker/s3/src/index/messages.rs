//! Requests to an index partition and their responses. They travel between brokers, so fields are
//! only ever added.

use super::records::{ChunkAddress, DataRecord, Position};
use crate::store::{Condition, StoreError};
use bytes::Bytes;

/// Every request may be repeated with the same ID, and then takes effect once.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// All requests of one write have the write's ID, and those that create or complete an upload
    /// have the upload's.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(string, tag = "2")]
    pub bucket: String,
    #[prost(string, tag = "3")]
    pub key: String,
    #[prost(
        oneof = "Operation",
        tags = "4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22"
    )]
    pub operation: Option<Operation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    #[prost(message, tag = "4")]
    CreateBucket(SizeLimit),
    #[prost(message, tag = "5")]
    SetLimit(SizeLimit),
    #[prost(message, tag = "6")]
    DeleteBucket(()),
    #[prost(message, tag = "7")]
    GetBucket(()),
    #[prost(message, tag = "8")]
    ListBuckets(()),
    /// Fails if the commit would fail now.
    #[prost(message, tag = "9")]
    Check(Put),
    /// Also reserves the write's size in its bucket.
    #[prost(message, tag = "10")]
    Begin(Put),
    /// Renews the reservation, and protects more chunks from garbage collection.
    #[prost(message, tag = "11")]
    Pin(Chunks),
    /// Ends the reservation of a write that will not be committed.
    #[prost(message, tag = "12")]
    Release(()),
    #[prost(message, tag = "13")]
    Commit(Put),
    #[prost(message, tag = "14")]
    Head(()),
    #[prost(message, tag = "15")]
    Delete(Deletions),
    #[prost(message, tag = "16")]
    List(Listing),
    /// Carries the metadata.
    #[prost(bytes = "bytes", tag = "17")]
    CreateUpload(Bytes),
    #[prost(message, tag = "18")]
    ListUploads(Listing),
    #[prost(message, tag = "19")]
    ListParts(PartListing),
    #[prost(message, tag = "20")]
    Complete(Complete),
    /// Carries the upload's ID.
    #[prost(bytes = "bytes", tag = "21")]
    Abort(Bytes),
    #[prost(message, tag = "22")]
    References(ReferenceQuery),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SizeLimit {
    #[prost(uint64, optional, tag = "1")]
    pub bytes: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Precondition {
    #[prost(string, optional, tag = "1")]
    pub if_match: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub if_none_match: Option<String>,
}

impl From<Condition> for Precondition {
    fn from(condition: Condition) -> Self {
        Self {
            if_match: condition.if_match,
            if_none_match: condition.if_none_match,
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Put {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    #[prost(message, required, tag = "2")]
    pub condition: Precondition,
    /// Empty unless the write is a part.
    #[prost(bytes = "bytes", tag = "3")]
    pub upload_id: Bytes,
    #[prost(uint32, tag = "4")]
    pub part_number: u32,
    #[prost(bytes = "bytes", tag = "5")]
    pub metadata: Bytes,
    #[prost(string, tag = "6")]
    pub etag: String,
    #[prost(bytes = "bytes", tag = "7")]
    pub checksum: Bytes,
    #[prost(message, repeated, tag = "8")]
    pub chunks: Vec<ChunkAddress>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Chunks {
    #[prost(message, repeated, tag = "1")]
    pub chunks: Vec<ChunkAddress>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Deletions {
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<Deletion>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Deletion {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, required, tag = "2")]
    pub condition: Precondition,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Listing {
    #[prost(string, tag = "1")]
    pub prefix: String,
    #[prost(string, tag = "2")]
    pub delimiter: String,
    #[prost(string, tag = "3")]
    pub after: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub after_upload_id: Bytes,
    #[prost(uint32, tag = "5")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PartListing {
    #[prost(bytes = "bytes", tag = "1")]
    pub upload_id: Bytes,
    #[prost(uint32, tag = "2")]
    pub after: u32,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Complete {
    /// Of each part, the number and ETag.
    #[prost(message, repeated, tag = "1")]
    pub parts: Vec<Entry>,
    #[prost(message, required, tag = "2")]
    pub condition: Precondition,
    #[prost(string, tag = "3")]
    pub etag: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub checksum: Bytes,
}

/// Asks which chunks of a data partition are in use.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReferenceQuery {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// The end of the committed chunks that the caller has seen. It becomes the horizon after a
    /// grace period.
    #[prost(message, required, tag = "2")]
    pub end: Position,
    /// Where the page begins.
    #[prost(message, required, tag = "3")]
    pub from: Position,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReferencePage {
    /// A chunk below the horizon that is not in use now never will be.
    #[prost(message, required, tag = "1")]
    pub horizon: Position,
    /// The first of 64 offsets, for each bitmap.
    #[prost(int64, repeated, tag = "2")]
    pub offsets: Vec<i64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub bitmaps: Vec<u64>,
    #[prost(message, optional, tag = "4")]
    pub next: Option<Position>,
}

/// A listed object, upload or part. The first four fields are those of [`DataRecord`], so decoding
/// a record as an entry skips its chunks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(uint64, tag = "1")]
    pub size: u64,
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    #[prost(string, tag = "3")]
    pub etag: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub checksum: Bytes,
    #[prost(string, tag = "100")]
    pub key: String,
    #[prost(bytes = "bytes", tag = "101")]
    pub upload_id: Bytes,
    #[prost(uint32, tag = "102")]
    pub part_number: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct BucketStatus {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "2")]
    pub created_ms: i64,
    #[prost(uint64, optional, tag = "3")]
    pub size_limit: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub objects: u64,
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    #[prost(uint64, tag = "6")]
    pub upload_bytes: u64,
}

/// Each operation sets the fields that concern it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    #[prost(message, optional, tag = "1")]
    pub failure: Option<Failure>,
    /// The request had no lasting effect, or is unfinished: the caller repeats it.
    #[prost(bool, tag = "2")]
    pub retry: bool,
    /// When the change took effect.
    #[prost(int64, tag = "3")]
    pub time_ms: i64,
    #[prost(message, optional, tag = "4")]
    pub record: Option<DataRecord>,
    #[prost(message, repeated, tag = "5")]
    pub buckets: Vec<BucketStatus>,
    #[prost(message, repeated, tag = "6")]
    pub entries: Vec<Entry>,
    #[prost(string, repeated, tag = "7")]
    pub common_prefixes: Vec<String>,
    #[prost(bool, tag = "8")]
    pub truncated: bool,
    /// Of a bulk delete, the positions of the keys whose condition failed.
    #[prost(uint32, repeated, tag = "9")]
    pub rejected: Vec<u32>,
    #[prost(message, optional, tag = "10")]
    pub references: Option<ReferencePage>,
}

impl Response {
    pub fn retry() -> Self {
        Self {
            retry: true,
            ..Self::default()
        }
    }

    /// # Errors
    /// The request's failure.
    pub fn into_result(mut self) -> Result<Self, StoreError> {
        match self.failure.take() {
            Some(failure) => Err(failure.into()),
            None => Ok(self),
        }
    }
}

/// A [`StoreError`] between brokers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Failure {
    #[prost(uint32, tag = "1")]
    code: u32,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(string, tag = "3")]
    text: String,
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let (code, number, text) = match error {
            StoreError::Unavailable(text) => (0, 0, Some(text)),
            StoreError::NoSuchBucket => (1, 0, None),
            StoreError::BucketExists => (2, 0, None),
            StoreError::BucketNotEmpty => (3, 0, None),
            StoreError::NoSuchKey => (4, 0, None),
            StoreError::NoSuchUpload => (5, 0, None),
            StoreError::PreconditionFailed => (6, 0, None),
            StoreError::InvalidPart(part) => (7, part.into(), None),
            StoreError::InvalidPartOrder => (8, 0, None),
            StoreError::PartTooSmall(part) => (9, part.into(), None),
            StoreError::BucketFull(limit) => (10, limit, None),
            StoreError::DiskFull => (11, 0, None),
            StoreError::InvalidArgument(text) => (12, 0, Some(text)),
            StoreError::DataMissing(text) => (13, 0, Some(text)),
        };
        let text = text.unwrap_or_default();
        Self { code, number, text }
    }
}

impl From<Failure> for StoreError {
    fn from(Failure { code, number, text }: Failure) -> Self {
        match code {
            1 => Self::NoSuchBucket,
            2 => Self::BucketExists,
            3 => Self::BucketNotEmpty,
            4 => Self::NoSuchKey,
            5 => Self::NoSuchUpload,
            6 => Self::PreconditionFailed,
            7 => Self::InvalidPart(number as u32),
            8 => Self::InvalidPartOrder,
            9 => Self::PartTooSmall(number as u32),
            10 => Self::BucketFull(number),
            11 => Self::DiskFull,
            12 => Self::InvalidArgument(text),
            13 => Self::DataMissing(text),
            _ => Self::Unavailable(text),
        }
    }
}
