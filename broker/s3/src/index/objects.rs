//! Writing, finding and deleting objects.

use super::messages::{Deletion, Entry, Precondition, Put, Response};
use super::records::{CHUNK_BYTES, ChunkAddress, DataRecord, Extent, Kind};
use super::{Context, Index, RECEIPT_RETENTION_MS, Target};
use crate::store::{StoreError, StoreResult};
use std::collections::BTreeSet;

impl Index {
    pub(super) fn head(&self, target: &Target) -> StoreResult<Response> {
        self.bucket(target)?;
        let record = self.table.get(&target.object_key());
        Ok(Response {
            record: Some(record.ok_or(StoreError::NoSuchKey)?),
            ..Response::default()
        })
    }

    /// Whether the write could be committed now.
    pub(super) fn check(&self, target: &Target, put: &Put, context: &Context) -> StoreResult<()> {
        let bucket = self.bucket(target)?;
        if put.upload_id.is_empty() {
            self.check_condition(&target.object_key(), &put.condition)?;
        } else {
            self.upload(target, &put.upload_id)?;
        }
        self.check_space(context)?;
        let usage = self.table.usage(&target.bucket);
        let needed = usage.bytes + usage.upload_bytes + put.size;
        match bucket.size_limit {
            None => Ok(()),
            Some(_) if self.table.contains(&target.write_key()) => Ok(()),
            Some(limit) if needed > limit => Err(StoreError::BucketFull(limit)),
            Some(_) => self.check_index_limit(target, &bucket, &put.metadata),
        }
    }

    pub(super) fn check_condition(&self, key: &[u8], condition: &Precondition) -> StoreResult<()> {
        if *condition == Precondition::default() {
            return Ok(());
        }
        let current = self.table.get::<Entry>(key);
        let matches = |etag: &str| {
            current
                .as_ref()
                .is_some_and(|c| etag == "*" || etag == c.etag)
        };
        match (&condition.if_match, &condition.if_none_match) {
            (Some(_), _) if current.is_none() => Err(StoreError::NoSuchKey),
            (Some(etag), _) if !matches(etag) => Err(StoreError::PreconditionFailed),
            (_, Some(etag)) if matches(etag) => Err(StoreError::PreconditionFailed),
            _ => Ok(()),
        }
    }

    pub(super) fn begin(
        &mut self,
        target: &Target,
        put: &Put,
        context: &Context,
    ) -> StoreResult<()> {
        self.check(target, put, context)?;
        if !self.table.contains(&target.write_key()) {
            let record = DataRecord {
                size: put.size,
                time_ms: context.now_ms,
                ..DataRecord::default()
            };
            self.put(target.write_key(), &record);
        }
        Ok(())
    }

    pub(super) fn pin(
        &mut self,
        target: &Target,
        chunks: Vec<ChunkAddress>,
        context: &Context,
    ) -> StoreResult<()> {
        self.bucket(target)?;
        let key = target.write_key();
        let mut record: DataRecord = self.table.get(&key).ok_or_else(write_expired)?;
        let added = self.claim(&record, &chunks)?;
        if !added.is_empty() {
            let chunks = record.chunks().copied().chain(added).collect();
            record.extents = vec![Extent {
                chunks,
                ..Extent::default()
            }];
            self.put(key.clone(), &record);
        }
        self.renewals.insert(key, context.now_ms);
        Ok(())
    }

    /// The chunks that `write` has not pinned yet. They must be free, and above the horizon, below
    /// which a free chunk may have been collected.
    fn claim(&self, write: &DataRecord, chunks: &[ChunkAddress]) -> StoreResult<Vec<ChunkAddress>> {
        let mut pinned: BTreeSet<_> = write.chunks().collect();
        let added: Vec<_> = chunks
            .iter()
            .filter(|c| pinned.insert(c))
            .copied()
            .collect();
        let is_free = |chunk: &ChunkAddress| {
            chunk.position() >= self.horizon(chunk.partition)
                && !self.table.references.contains(*chunk)
        };
        match added.iter().all(is_free) {
            true => Ok(added),
            false => Err(write_expired()),
        }
    }

    pub(super) fn commit_write(
        &mut self,
        target: &Target,
        put: Put,
        context: &Context,
    ) -> StoreResult<Response> {
        if let Some(response) = self.repeated(target) {
            return Ok(response);
        }
        if put.chunks.len() as u64 != put.size.div_ceil(CHUNK_BYTES as u64) {
            let why = "the chunks of the write do not match its size";
            return Err(StoreError::InvalidArgument(why.into()));
        }
        self.check(target, &put, context)?;
        let write = self.table.get(&target.write_key()).unwrap_or_default();
        self.claim(&write, &put.chunks)?;
        // First, so that no chunk is in two records at any point of the log.
        self.remove(target.write_key());
        let record = DataRecord {
            size: put.size,
            time_ms: context.now_ms,
            etag: put.etag,
            checksum: put.checksum,
            metadata: put.metadata,
            extents: vec![Extent {
                write_id: target.id.clone(),
                size: put.size,
                chunks: put.chunks,
                part_number: put.part_number,
                ..Extent::default()
            }],
            ..DataRecord::default()
        };
        if !put.upload_id.is_empty() {
            self.put(target.part_key(&put.upload_id, put.part_number), &record);
            return Ok(self.issue_receipt(&target.id, context.now_ms, Vec::new()));
        }
        self.retire(&target.object_key(), context);
        self.put(target.object_key(), &record);
        Ok(Response {
            time_ms: context.now_ms,
            ..Response::default()
        })
    }

    /// The response to a request that made the current object. The object is its receipt.
    pub(super) fn repeated(&self, target: &Target) -> Option<Response> {
        let current: DataRecord = self.table.get(&target.object_key())?;
        (current.origin() == &target.id[..]).then(|| Response {
            time_ms: current.time_ms,
            record: Some(current),
            ..Response::default()
        })
    }

    /// Leaves a receipt for an object that is about to go, if its writer may still retry.
    pub(super) fn retire(&mut self, key: &[u8], context: &Context) {
        if let Some(record) = self.table.get::<DataRecord>(key)
            && context.now_ms - record.time_ms < RECEIPT_RETENTION_MS
        {
            self.issue_receipt(record.origin(), record.time_ms, Vec::new());
        }
    }

    pub(super) fn delete(
        &mut self,
        target: &Target,
        deletions: &[Deletion],
        context: &Context,
    ) -> StoreResult<Response> {
        self.bucket(target)?;
        let mut rejected = Vec::new();
        for (position, deletion) in (0..).zip(deletions) {
            let key = Kind::Object.key(&target.bucket, deletion.key.as_bytes());
            if !self.table.contains(&key) {
                continue;
            }
            if self.check_condition(&key, &deletion.condition).is_err() {
                rejected.push(position);
                continue;
            }
            self.retire(&key, context);
            self.remove(key);
        }
        if self.changes.is_empty() {
            return Ok(Response {
                rejected,
                ..Response::default()
            });
        }
        Ok(self.issue_receipt(&target.id, context.now_ms, rejected))
    }
}

fn write_expired() -> StoreError {
    StoreError::Unavailable("the write lost contact with the index for too long; repeat it".into())
}
