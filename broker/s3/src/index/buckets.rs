//! Operations on buckets.

use super::messages::{BucketStatus, Response, SizeLimit};
use super::records::{BucketRecord, Kind};
use super::table::{decoded, record_bytes};
use super::{CLEANUP_RECORDS_MAX, Context, Index, Target};
use crate::store::{StoreError, StoreResult};

/// In one index partition. Listing the buckets returns all of them at once.
const BUCKETS_MAX: usize = 2_500;

/// What a bucket may add to the index however low its size limit is.
const INDEX_BYTES_MIN: u64 = 64 << 10;

impl Index {
    pub(super) fn bucket(&self, target: &Target) -> StoreResult<BucketRecord> {
        let record = self.table.get(&bucket_key(target));
        record.ok_or(StoreError::NoSuchBucket)
    }

    /// Refuses a record with the target's key and this metadata, if the bucket's records would exceed
    /// its size limit. They are counted apart from its data, which may fill the whole limit.
    pub(super) fn check_index_limit(
        &self,
        target: &Target,
        bucket: &BucketRecord,
        metadata: &[u8],
    ) -> StoreResult<()> {
        let added = record_bytes(target.bucket.len() + target.key.len(), metadata.len());
        let needed = self.table.usage(&target.bucket).index_bytes + added;
        match bucket.size_limit {
            Some(limit) if needed > limit.max(INDEX_BYTES_MIN) => {
                Err(StoreError::BucketFull(limit))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn create_bucket(
        &mut self,
        target: &Target,
        limit: SizeLimit,
        context: &Context,
    ) -> StoreResult<Response> {
        if self.bucket(target).is_ok() {
            return Err(StoreError::BucketExists);
        }
        self.check_space(context)?;
        if self.table.scan(&[Kind::Bucket as u8], &[]).count() >= BUCKETS_MAX {
            let why = "there are too many buckets; delete some";
            return Err(StoreError::InvalidArgument(why.into()));
        }
        let record = BucketRecord {
            created_ms: context.now_ms,
            size_limit: limit.bytes,
        };
        self.put(bucket_key(target), &record);
        Ok(self.issue_receipt(&target.id, context.now_ms, Vec::new()))
    }

    pub(super) fn set_limit(
        &mut self,
        target: &Target,
        limit: SizeLimit,
        context: &Context,
    ) -> StoreResult<Response> {
        let mut record = self.bucket(target)?;
        record.size_limit = limit.bytes;
        self.put(bucket_key(target), &record);
        Ok(self.issue_receipt(&target.id, context.now_ms, Vec::new()))
    }

    pub(super) fn delete_bucket(
        &mut self,
        target: &Target,
        context: &Context,
    ) -> StoreResult<Response> {
        self.bucket(target)?;
        if self.table.usage(&target.bucket).objects > 0 {
            return Err(StoreError::BucketNotEmpty);
        }
        let uploads = Kind::Upload.key(&target.bucket, &[]);
        let first = |index: &Self| Some(index.table.scan(&uploads, &[]).next()?.0.to_vec());
        while let Some(key) = first(self) {
            if self.changes.len() >= CLEANUP_RECORDS_MAX {
                return Ok(Response::retry());
            }
            self.remove_upload(key);
        }
        for key in self.table.keys(&Kind::Write.key(&target.bucket, &[])) {
            self.remove(key);
        }
        self.remove(bucket_key(target));
        Ok(self.issue_receipt(&target.id, context.now_ms, Vec::new()))
    }

    pub(super) fn get_bucket(&self, target: &Target) -> StoreResult<Response> {
        Ok(Response {
            buckets: vec![self.status(&target.bucket, self.bucket(target)?)],
            ..Response::default()
        })
    }

    pub(super) fn list_buckets(&self) -> Response {
        let records = self.table.scan(&[Kind::Bucket as u8], &[]);
        let status = |(key, value)| Some(self.status(Kind::parse(key)?.1, decoded(value)));
        Response {
            buckets: records.filter_map(status).collect(),
            ..Response::default()
        }
    }

    fn status(&self, name: &str, record: BucketRecord) -> BucketStatus {
        let usage = self.table.usage(name);
        BucketStatus {
            name: name.to_owned(),
            created_ms: record.created_ms,
            size_limit: record.size_limit,
            objects: usage.objects,
            bytes: usage.bytes,
            upload_bytes: usage.upload_bytes,
        }
    }
}

fn bucket_key(target: &Target) -> Vec<u8> {
    Kind::Bucket.key(&target.bucket, &[])
}
