//! The object index: buckets, objects and uploads, and where their chunks are. Pure.
//!
//! An [`Index`] is the state of one partition of the index topic. A request changes it at once, and
//! yields the records that make the change durable; until they are committed, it can be rolled back.
//! The caller must hold back each response until all earlier changes are committed.

mod buckets;
mod listing;
pub mod messages;
mod multipart;
mod objects;
mod records;
mod references;
mod table;
#[cfg(test)]
mod tests;

pub use multipart::ExpiredUpload;
pub use records::{CHUNK_BYTES, ChunkAddress, DataRecord, Extent, Position};
pub use references::GarbageSet;
pub use table::Usage;

use crate::store::{StoreError, StoreResult};
use bytes::Bytes;
use messages::{Operation, ReferenceQuery, Request, Response};
use prost::Message;
use records::{Kind, Receipt};
use std::collections::{HashMap, VecDeque};
use table::{Stored, Table};

/// How long a receipt is kept. Callers stop retrying much sooner.
const RECEIPT_RETENTION_MS: i64 = 120_000;

/// The index refuses to grow beyond this, because every replica holds it in memory.
const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Cleaning up stops at about this many records, to keep a batch small.
const CLEANUP_RECORDS_MAX: usize = 10_000;

/// A record to append. One without a value is a tombstone.
pub type Change = (Bytes, Option<Bytes>);

/// What a decision depends on besides the index.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    pub now_ms: i64,
    /// Whether the leader's disk accepts new data.
    pub has_space: bool,
    /// How long a writer has to pin or commit a chunk.
    pub grace_ms: i64,
    /// How long a write in progress survives without a request.
    pub write_lease_ms: i64,
    /// How long a multipart upload survives without a new part; `None` for ever.
    pub upload_expiry_ms: Option<i64>,
}

#[derive(Debug, Default)]
pub struct Index {
    table: Table,
    /// The changes of the current request.
    changes: Vec<Change>,
    /// The previous values of all uncommitted changes, oldest first.
    undo: VecDeque<(Bytes, Option<Stored>)>,
    /// When each write in progress was last renewed. Like the next fields it is not stored, so a
    /// new leader gives writers the full time.
    renewals: HashMap<Vec<u8>, i64>,
    /// For each data partition, its next horizon and when that was proposed.
    next_horizons: HashMap<i32, (Position, i64)>,
    /// For uploads that are older than their expiry, when they last got a part. It saves reading
    /// all their parts every time, and may be out of date.
    last_parts: HashMap<Stored, i64>,
}

impl Index {
    /// Applies a committed record.
    ///
    /// # Errors
    /// If the record cannot be decoded.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        table::validate(key, value)?;
        self.table.set(key, value);
        Ok(())
    }

    /// Returns the response, and the records to append atomically.
    pub fn handle(&mut self, request: Request, context: &Context) -> (Response, Vec<Change>) {
        let response = self.dispatch(request, context);
        let response = response.unwrap_or_else(|error| Response {
            failure: Some(error.into()),
            ..Response::default()
        });
        (response, std::mem::take(&mut self.changes))
    }

    /// Removes expired writes, uploads and receipts. Returns the uploads, and the records to append
    /// atomically.
    pub fn expire(&mut self, context: &Context) -> (Vec<ExpiredUpload>, Vec<Change>) {
        let now = context.now_ms;
        let mut previous = std::mem::take(&mut self.renewals);
        for key in self.table.keys(&[Kind::Write as u8]) {
            let renewed = previous.remove(&key).unwrap_or(now);
            if now - renewed > context.write_lease_ms {
                self.remove(key);
            } else {
                self.renewals.insert(key, renewed);
            }
        }
        let uploads = match context.upload_expiry_ms {
            Some(expiry_ms) => self.expire_uploads(now, expiry_ms),
            None => Vec::new(),
        };
        while self.changes.len() < 5 * CLEANUP_RECORDS_MAX
            && let Some((time, key)) = self.table.receipts.first()
            && now - time > RECEIPT_RETENTION_MS
        {
            self.remove(key.to_vec());
        }
        (uploads, std::mem::take(&mut self.changes))
    }

    /// The oldest `records` uncommitted changes are committed.
    pub fn commit(&mut self, records: usize) {
        self.undo.drain(..records.min(self.undo.len()));
    }

    /// Reverts every uncommitted change, and forgets what only a leader knows.
    pub fn roll_back(&mut self) {
        while let Some((key, previous)) = self.undo.pop_back() {
            self.table.set(&key, previous.as_deref());
        }
        self.renewals.clear();
        self.next_horizons.clear();
        self.last_parts.clear();
    }

    /// Of all buckets together.
    pub fn usage(&self) -> Usage {
        self.table.total
    }

    /// An estimate.
    pub fn memory_bytes(&self) -> u64 {
        self.table.memory_bytes
    }

    /// Operations validate first, so one that fails has changed nothing.
    fn dispatch(&mut self, request: Request, context: &Context) -> StoreResult<Response> {
        let target = &Target {
            id: request.id,
            bucket: request.bucket,
            key: request.key,
        };
        let unknown = || StoreError::Unavailable("the index leader is of an older build".into());
        let operation = request.operation.ok_or_else(unknown)?;
        if let Some(receipt) = self
            .table
            .get::<Receipt>(&Kind::Receipt.key("", &target.id))
        {
            return Ok(Response {
                time_ms: receipt.time_ms,
                rejected: receipt.rejected,
                ..Response::default()
            });
        }
        match operation {
            Operation::CreateBucket(limit) => self.create_bucket(target, limit, context),
            Operation::SetLimit(limit) => self.set_limit(target, limit, context),
            Operation::DeleteBucket(()) => self.delete_bucket(target, context),
            Operation::GetBucket(()) => self.get_bucket(target),
            Operation::ListBuckets(()) => Ok(self.list_buckets()),
            Operation::Check(put) => self.check(target, &put, context).map(done),
            Operation::Begin(put) => self.begin(target, &put, context).map(done),
            Operation::Pin(pin) => self.pin(target, pin.chunks, context).map(done),
            Operation::Release(()) => {
                self.remove(target.write_key());
                Ok(Response::default())
            }
            Operation::Commit(put) => self.commit_write(target, put, context),
            Operation::Head(()) => self.head(target),
            Operation::Delete(deletions) => self.delete(target, &deletions.keys, context),
            Operation::List(listing) => self.list(Kind::Object, target, &listing),
            Operation::CreateUpload(metadata) => self.create_upload(target, metadata, context),
            Operation::ListUploads(listing) => self.list(Kind::Upload, target, &listing),
            Operation::ListParts(listing) => self.list_parts(target, &listing),
            Operation::Complete(complete) => self.complete(target, complete, context),
            Operation::Abort(upload) => self.abort(target, &upload, context),
            Operation::References(query) => Ok(self.references(query, context)),
        }
    }

    /// Also advances the horizon, to where the data partition ended a grace period ago.
    fn references(&mut self, query: ReferenceQuery, context: &Context) -> Response {
        let partition = query.partition;
        if let Some((next, since)) = self.next_horizons.get(&partition).copied()
            && context.now_ms - since >= context.grace_ms
        {
            self.next_horizons.remove(&partition);
            self.put(horizon_key(partition), &next);
        }
        let horizon = self.horizon(partition);
        if query.end > horizon {
            let proposal = (query.end, context.now_ms);
            self.next_horizons.entry(partition).or_insert(proposal);
        }
        Response {
            references: Some(self.table.references.page(partition, query.from, horizon)),
            ..Response::default()
        }
    }

    fn horizon(&self, partition: i32) -> Position {
        self.table.get(&horizon_key(partition)).unwrap_or_default()
    }

    /// Refuses a request that makes the store grow, if it must not.
    fn check_space(&self, context: &Context) -> StoreResult<()> {
        if self.table.memory_bytes >= MEMORY_BYTES_MAX {
            let why = "the bucket's index partition is at its memory limit; delete objects";
            return Err(StoreError::InvalidArgument(why.into()));
        }
        context.has_space.then_some(()).ok_or(StoreError::DiskFull)
    }

    /// Records that a request took effect, and returns its response.
    fn issue_receipt(&mut self, id: &[u8], time_ms: i64, rejected: Vec<u32>) -> Response {
        let receipt = Receipt { time_ms, rejected };
        self.put(Kind::Receipt.key("", id), &receipt);
        Response {
            time_ms,
            rejected: receipt.rejected,
            ..Response::default()
        }
    }

    fn put(&mut self, key: Vec<u8>, value: &impl Message) {
        self.change(key.into(), Some(value.encode_to_vec().into()));
    }

    fn remove(&mut self, key: Vec<u8>) {
        if self.table.contains(&key) {
            self.change(key.into(), None);
        }
    }

    fn change(&mut self, key: Bytes, value: Option<Bytes>) {
        let previous = self.table.set(&key, value.as_deref());
        self.undo.push_back((key.clone(), previous));
        self.changes.push((key, value));
    }
}

fn done((): ()) -> Response {
    Response::default()
}

fn horizon_key(partition: i32) -> Vec<u8> {
    Kind::Horizon.key("", &partition.to_be_bytes())
}

/// A request without its operation.
struct Target {
    id: Bytes,
    bucket: String,
    key: String,
}

impl Target {
    fn object_key(&self) -> Vec<u8> {
        Kind::Object.key(&self.bucket, self.key.as_bytes())
    }

    fn write_key(&self) -> Vec<u8> {
        Kind::Write.key(&self.bucket, &self.id)
    }

    fn upload_key(&self, upload: &[u8]) -> Vec<u8> {
        Kind::Upload.key(&self.bucket, &records::upload_name(&self.key, upload))
    }

    fn part_key(&self, upload: &[u8], number: u32) -> Vec<u8> {
        Kind::Part.key(&self.bucket, &records::part_name(upload, number))
    }
}
