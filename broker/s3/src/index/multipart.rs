//! Multipart uploads. Their parts are written like objects.

use super::messages::{Complete, Entry, PartListing, Response};
use super::records::{DataRecord, Extent, Kind, parse_upload_name};
use super::table::decoded;
use super::{CLEANUP_RECORDS_MAX, Context, Index, Target};
use crate::store::{PART_SIZE_MIN, StoreError, StoreResult};
use bytes::Bytes;

/// One record lists all chunks of an object, and must fit in a message between brokers.
const OBJECT_SIZE_MAX: u64 = 256 << 30;

/// An upload that was aborted because it got no parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredUpload {
    pub bucket: String,
    pub key: String,
    pub id: Bytes,
}

impl Index {
    pub(super) fn upload(&self, target: &Target, id: &[u8]) -> StoreResult<DataRecord> {
        self.bucket(target)?;
        let record = self.table.get(&target.upload_key(id));
        record.ok_or(StoreError::NoSuchUpload)
    }

    pub(super) fn create_upload(
        &mut self,
        target: &Target,
        metadata: Bytes,
        context: &Context,
    ) -> StoreResult<Response> {
        let bucket = self.bucket(target)?;
        let key = target.upload_key(&target.id);
        if !self.table.contains(&key) {
            self.check_space(context)?;
            self.check_index_limit(target, &bucket, &metadata)?;
            let record = DataRecord {
                time_ms: context.now_ms,
                metadata,
                ..DataRecord::default()
            };
            self.put(key, &record);
        }
        Ok(Response::default())
    }

    pub(super) fn list_parts(&self, target: &Target, query: &PartListing) -> StoreResult<Response> {
        let upload = self.upload(target, &query.upload_id)?;
        let prefix = Kind::Part.key(&target.bucket, &query.upload_id);
        let first = query.after.saturating_add(1).to_be_bytes();
        let mut parts = self.table.scan(&prefix, &first);
        let page = parts.by_ref().take(query.limit as usize);
        let entries = page.map(|(key, value)| Entry {
            part_number: key.last_chunk().copied().map_or(0, u32::from_be_bytes),
            ..decoded(value)
        });
        Ok(Response {
            entries: entries.collect(),
            truncated: parts.next().is_some(),
            record: Some(upload),
            ..Response::default()
        })
    }

    pub(super) fn complete(
        &mut self,
        target: &Target,
        complete: Complete,
        context: &Context,
    ) -> StoreResult<Response> {
        if let Some(response) = self.repeated(target) {
            return Ok(response);
        }
        let upload = self.upload(target, &target.id)?;
        let extents = self.chosen_parts(target, &complete.parts)?;
        let size = extents.iter().map(|extent| extent.size).sum();
        if extents.is_empty() || size > OBJECT_SIZE_MAX {
            let why = "an object must have at least one part, and at most 256 GiB";
            return Err(StoreError::InvalidArgument(why.into()));
        }
        self.check_condition(&target.object_key(), &complete.condition)?;
        self.check_space(context)?;
        let record = DataRecord {
            size,
            time_ms: context.now_ms,
            etag: complete.etag,
            checksum: complete.checksum,
            metadata: upload.metadata,
            extents,
            upload_id: target.id.clone(),
        };
        // First, so that no chunk is in two records at any point of the log.
        self.remove_upload(target.upload_key(&target.id));
        self.retire(&target.object_key(), context);
        self.put(target.object_key(), &record);
        Ok(Response {
            time_ms: context.now_ms,
            record: Some(record),
            ..Response::default()
        })
    }

    fn chosen_parts(&self, target: &Target, chosen: &[Entry]) -> StoreResult<Vec<Extent>> {
        if !chosen.is_sorted_by(|a, b| a.part_number < b.part_number) {
            return Err(StoreError::InvalidPartOrder);
        }
        let extent = |wanted: &Entry| {
            let key = target.part_key(&target.id, wanted.part_number);
            let mut part =
                (self.table.get::<DataRecord>(&key)).filter(|p| p.etag == wanted.etag)?;
            Some(Extent {
                checksum: part.checksum,
                ..part.extents.pop()?
            })
        };
        let extents = chosen.iter();
        let extents =
            extents.map(|part| extent(part).ok_or(StoreError::InvalidPart(part.part_number)));
        let extents: Vec<_> = extents.collect::<Result<_, _>>()?;
        let all_but_last = &extents[..extents.len().saturating_sub(1)];
        match all_but_last.iter().find(|part| part.size < PART_SIZE_MIN) {
            Some(small) => Err(StoreError::PartTooSmall(small.part_number)),
            None => Ok(extents),
        }
    }

    pub(super) fn abort(
        &mut self,
        target: &Target,
        upload: &[u8],
        context: &Context,
    ) -> StoreResult<Response> {
        self.upload(target, upload)?;
        self.remove_upload(target.upload_key(upload));
        Ok(self.issue_receipt(&target.id, context.now_ms, Vec::new()))
    }

    /// Aborts the uploads that have had no new part for `expiry_ms`.
    pub(super) fn expire_uploads(&mut self, now: i64, expiry_ms: i64) -> Vec<ExpiredUpload> {
        let is_overdue = |time_ms: i64| now - time_ms > expiry_ms;
        let mut known = std::mem::take(&mut self.last_parts);
        let (mut expired, mut records) = (Vec::new(), 0);
        for (created, record_key) in &self.table.uploads {
            if !is_overdue(*created) || records >= CLEANUP_RECORDS_MAX {
                break;
            }
            let Some((_, bucket, name)) = Kind::parse(record_key) else {
                continue;
            };
            let Some((key, id)) = parse_upload_name(name) else {
                continue;
            };
            let (mut last_part, mut parts) = (known.remove(record_key).unwrap_or(*created), 0);
            if is_overdue(last_part) {
                for (_, part) in self.table.scan(&Kind::Part.key(bucket, id), &[]) {
                    last_part = last_part.max(decoded::<Entry>(part).time_ms);
                    parts += 1;
                }
            }
            if is_overdue(last_part) && !self.has_write_since(bucket, last_part + expiry_ms) {
                records += 1 + parts;
                let (bucket, id) = (bucket.to_owned(), Bytes::copy_from_slice(id));
                expired.push((record_key.to_vec(), ExpiredUpload { bucket, key, id }));
            } else {
                self.last_parts.insert(record_key.clone(), last_part);
            }
        }
        let (keys, uploads): (Vec<_>, _) = expired.into_iter().unzip();
        keys.into_iter().for_each(|key| self.remove_upload(key));
        uploads
    }

    /// Whether a write to the bucket has been in progress since `time_ms`. Its record does not say
    /// which upload it belongs to, so it may be a slow part of any.
    fn has_write_since(&self, bucket: &str, time_ms: i64) -> bool {
        let prefix = Kind::Write.key(bucket, &[]);
        let mut writes = self.table.scan(&prefix, &[]);
        writes.any(|(_, write)| decoded::<Entry>(write).time_ms <= time_ms)
    }

    /// Removes the upload with this record key, and its parts.
    pub(super) fn remove_upload(&mut self, key: Vec<u8>) {
        if let Some((_, bucket, name)) = Kind::parse(&key)
            && let Some((_, id)) = parse_upload_name(name)
        {
            for part in self.table.keys(&Kind::Part.key(bucket, id)) {
                self.remove(part);
            }
        }
        self.remove(key);
    }
}
