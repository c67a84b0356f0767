//! The interface between the S3 protocol and the storage behind it.
//!
//! The store knows buckets, keys and bytes. It does not authorize, validate bucket names, or
//! compute ETags and checksums. Every call has a deadline of its own.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// The longest bucket name, in bytes.
pub const BUCKET_NAME_MAX: usize = 63;
/// The longest key, in bytes.
pub const KEY_MAX: usize = 1024;
/// The longest [`Metadata`], in bytes.
pub const METADATA_MAX: usize = 16 * 1024;
/// The longest ETag or checksum of a [`Digest`], in bytes.
pub const DIGEST_MAX: usize = 128;
/// The most entries in a page of a listing, and the most keys in a bulk delete.
pub const PAGE_MAX: usize = 1000;
/// The highest part number. The lowest is 1.
pub const PART_NUMBER_MAX: u32 = 10_000;
/// The smallest size of every part but the last.
pub const PART_SIZE_MIN: u64 = 5 << 20;
/// The largest part, and the largest object that is written without parts.
pub const WRITE_SIZE_MAX: u64 = 5 << 30;

/// What the caller stores with an object, such as its headers. Opaque to the store, and kept in
/// memory for every object, so the encoding should be short.
pub type Metadata = Bytes;

/// The bytes of a read. After an error the stream ends, and the response must be aborted.
pub type ByteStream = BoxStream<'static, StoreResult<Bytes>>;

pub type StoreResult<T> = Result<T, StoreError>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the bucket does not exist")]
    NoSuchBucket,
    #[error("the bucket exists already")]
    BucketExists,
    #[error("the bucket is not empty; delete its objects first")]
    BucketNotEmpty,
    #[error("the key does not exist")]
    NoSuchKey,
    #[error("the upload does not exist; it was completed or aborted, or it expired")]
    NoSuchUpload,
    #[error("the object does not meet the condition of the request")]
    PreconditionFailed,
    #[error("part {0} was not uploaded, or has another ETag")]
    InvalidPart(u32),
    #[error("the parts are not in ascending order")]
    InvalidPartOrder,
    #[error("part {0} is smaller than 5 MiB, and is not the last part")]
    PartTooSmall(u32),
    #[error(
        "the bucket's data, or its keys and metadata, would exceed its size limit of {0} bytes; delete objects, abort uploads or raise the limit"
    )]
    BucketFull(u64),
    #[error("a broker's disk is full; delete objects or add space")]
    DiskFull,
    /// The request breaks one of this module's limits, or a write has another size than announced.
    #[error("{0}")]
    InvalidArgument(String),
    /// Worth a retry. A change may or may not have taken effect.
    #[error("the object store is unavailable: {0}")]
    Unavailable(String),
    /// The index names bytes that are gone: the object was deleted long ago, or data was lost.
    #[error("the object's data is missing: {0}")]
    DataMissing(String),
}

/// Identifies a multipart upload. Its text form is 32 hexadecimal digits, and sorts by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(pub [u8; 16]);

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for UploadId {
    type Err = StoreError;

    fn from_str(text: &str) -> StoreResult<Self> {
        match u128::from_str_radix(text, 16) {
            Ok(id) if text.len() == 32 && !text.starts_with('+') => Ok(Self(id.to_be_bytes())),
            _ => Err(StoreError::NoSuchUpload),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketInfo {
    pub name: String,
    /// Milliseconds since the Unix epoch, like every time in this module.
    pub created_ms: i64,
    /// Limits `bytes + upload_bytes`, and separately the memory of the bucket's index records.
    pub size_limit: Option<u64>,
    pub objects: u64,
    pub bytes: u64,
    /// Bytes of writes in progress and of the parts of incomplete multipart uploads.
    pub upload_bytes: u64,
}

/// What the caller computed from the bytes of an object or part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// Without quotes.
    pub etag: String,
    /// Opaque to the store; empty if there is none.
    pub checksum: Bytes,
}

/// Decided atomically with the change that it guards. ETags have no quotes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The object must exist (or `NoSuchKey`) and have this ETag; `*` matches any.
    pub if_match: Option<String>,
    /// No object with this ETag may exist; `*` matches any.
    pub if_none_match: Option<String>,
}

/// One version of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectInfo {
    pub size: u64,
    pub modified_ms: i64,
    pub digest: Digest,
    pub metadata: Metadata,
    /// The multipart upload that made the object.
    pub upload_id: Option<UploadId>,
    /// Its parts in order; empty for an object that was written without parts.
    pub parts: Vec<ObjectPart>,
    /// Where the bytes are. Only [`ObjectStore::read`] interprets it.
    pub location: Bytes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectPart {
    pub number: u32,
    pub size: u64,
    pub checksum: Bytes,
}

/// Selects a page of objects or of multipart uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListQuery {
    pub prefix: String,
    /// Empty for none.
    pub delimiter: String,
    /// Only keys and common prefixes that sort after this are returned, so the `next` of a page
    /// continues the listing. Empty starts at the beginning.
    pub after: String,
    /// Entries and common prefixes together; capped at [`PAGE_MAX`].
    pub limit: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub entries: Vec<T>,
    pub common_prefixes: Vec<String>,
    /// The page's last key or common prefix, if more follow. `None` if the limit is 0.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectSummary {
    pub key: String,
    pub size: u64,
    pub modified_ms: i64,
    pub etag: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadSummary {
    pub key: String,
    pub id: UploadId,
    pub created_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartInfo {
    pub number: u32,
    pub size: u64,
    pub modified_ms: i64,
    pub digest: Digest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartPage {
    /// As given to [`ObjectStore::create_upload`].
    pub metadata: Metadata,
    pub parts: Vec<PartInfo>,
    pub truncated: bool,
}

/// What a write becomes when it is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteTarget {
    Object {
        metadata: Metadata,
        condition: Condition,
    },
    Part {
        upload: UploadId,
        number: u32,
    },
}

/// Turns a multipart upload into an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completion {
    /// The number and ETag of each part to keep. Other parts are discarded.
    pub parts: Vec<(u32, String)>,
    pub digest: Digest,
    pub condition: Condition,
}

/// A write in progress. Dropping it before the commit discards what it wrote.
#[async_trait]
pub trait ObjectWriter: Send {
    /// Appends bytes, in pieces of any size. Waits while the store's buffers are full.
    async fn write(&mut self, data: Bytes) -> StoreResult<()>;

    /// Makes the object or part visible, once it is durable. Returns its modification time.
    async fn commit(self: Box<Self>, digest: Digest) -> StoreResult<i64>;
}

/// Buckets of objects. Every call is linearizable within its bucket.
#[async_trait]
pub trait ObjectStore: Send + Sync + 'static {
    async fn create_bucket(&self, bucket: &str, size_limit: Option<u64>) -> StoreResult<()>;

    async fn set_bucket_limit(&self, bucket: &str, size_limit: Option<u64>) -> StoreResult<()>;

    /// Also aborts the bucket's uploads.
    async fn delete_bucket(&self, bucket: &str) -> StoreResult<()>;

    async fn bucket(&self, bucket: &str) -> StoreResult<BucketInfo>;

    /// All buckets, by name.
    async fn list_buckets(&self) -> StoreResult<Vec<BucketInfo>>;

    /// Starts a write of exactly `size` bytes. A missing bucket, a size limit or a failed
    /// condition may be reported here, by `write` or by `commit`.
    async fn begin_write(
        &self,
        bucket: &str,
        key: &str,
        size: u64,
        target: WriteTarget,
    ) -> StoreResult<Box<dyn ObjectWriter>>;

    async fn head(&self, bucket: &str, key: &str) -> StoreResult<ObjectInfo>;

    /// Streams a range of the version that `head` returned, even if it was replaced or deleted
    /// less than the garbage delay ago. The range must lie within the object.
    fn read(&self, object: &ObjectInfo, range: Range<u64>) -> ByteStream;

    /// Deletes up to [`PAGE_MAX`] keys, with one result for each. A missing key counts as
    /// deleted, whatever its condition.
    async fn delete(
        &self,
        bucket: &str,
        keys: Vec<(String, Condition)>,
    ) -> StoreResult<Vec<StoreResult<()>>>;

    async fn list(&self, bucket: &str, query: ListQuery) -> StoreResult<Page<ObjectSummary>>;

    async fn create_upload(
        &self,
        bucket: &str,
        key: &str,
        metadata: Metadata,
    ) -> StoreResult<UploadId>;

    /// Lists uploads by key, then by ID. With `after_id`, the page also has the later uploads of
    /// the key `query.after`.
    async fn list_uploads(
        &self,
        bucket: &str,
        query: ListQuery,
        after_id: Option<UploadId>,
    ) -> StoreResult<Page<UploadSummary>>;

    /// Up to `limit` parts with numbers above `after`. The limit may be 0, or as high as
    /// [`PART_NUMBER_MAX`].
    async fn list_parts(
        &self,
        bucket: &str,
        key: &str,
        upload: UploadId,
        after: u32,
        limit: usize,
    ) -> StoreResult<PartPage>;

    /// Repeating a completion returns the same object for as long as it is the key's current
    /// version, whatever the repetition's digest and condition.
    async fn complete_upload(
        &self,
        bucket: &str,
        key: &str,
        upload: UploadId,
        completion: Completion,
    ) -> StoreResult<ObjectInfo>;

    async fn abort_upload(&self, bucket: &str, key: &str, upload: UploadId) -> StoreResult<()>;
}
