//! The current records of an index partition in key order, and what is derived from them.
//!
//! Values stay encoded, which keeps an object small in memory. Everything derived depends only on
//! the set of records, so replay, rollback and compaction need no special cases.

use super::records::{BucketRecord, DataRecord, Kind, Position, Receipt};
use super::references::References;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// What the map and the allocator add to a record's key and value.
const RECORD_OVERHEAD_BYTES: usize = 80;

pub(super) type Stored = Box<[u8]>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub objects: u64,
    pub bytes: u64,
    /// Of parts and of writes in progress.
    pub upload_bytes: u64,
    /// The memory that the records of objects, uploads, parts and writes take.
    pub index_bytes: u64,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Table {
    records: BTreeMap<Stored, Stored>,
    usage: BTreeMap<String, Usage>,
    pub total: Usage,
    pub memory_bytes: u64,
    pub references: References,
    /// The times and keys of the records that expire.
    pub uploads: BTreeSet<(i64, Stored)>,
    pub receipts: BTreeSet<(i64, Stored)>,
}

/// Decodes a value of the table, which was validated when it was replayed.
pub(super) fn decoded<M: Message + Default>(value: &[u8]) -> M {
    M::decode(value).unwrap_or_default()
}

/// An estimate of the memory that a record takes.
pub(super) fn record_bytes(key_bytes: usize, value_bytes: usize) -> u64 {
    (key_bytes + value_bytes + RECORD_OVERHEAD_BYTES) as u64
}

pub(super) fn validate(key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
    let (kind, ..) = Kind::parse(key).ok_or("the key is not one of the object index")?;
    let value = value.unwrap_or_default();
    let outcome = match kind {
        Kind::Bucket => BucketRecord::decode(value).map(drop),
        Kind::Horizon => Position::decode(value).map(drop),
        Kind::Receipt => Receipt::decode(value).map(drop),
        _ => DataRecord::decode(value).map(drop),
    };
    outcome.map_err(|error| error.to_string())
}

impl Table {
    pub fn get<M: Message + Default>(&self, key: &[u8]) -> Option<M> {
        self.records.get(key).map(|value| decoded(value))
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.records.contains_key(key)
    }

    /// The records whose keys begin with `prefix`, starting at `prefix | from`.
    pub fn scan<'a>(
        &'a self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let start = [prefix, from].concat();
        let range = (Bound::Included(start.as_slice()), Bound::Unbounded);
        let records = self.records.range::<[u8], _>(range);
        records
            .map(|(key, value)| (&**key, &**value))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub fn keys(&self, prefix: &[u8]) -> Vec<Vec<u8>> {
        self.scan(prefix, &[])
            .map(|(key, _)| key.to_vec())
            .collect()
    }

    pub fn usage(&self, bucket: &str) -> Usage {
        self.usage.get(bucket).copied().unwrap_or_default()
    }

    /// Stores or removes a record, and returns its previous value.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<Stored> {
        let previous = match value {
            Some(value) => self.records.insert(key.into(), value.into()),
            None => self.records.remove(key),
        };
        if let Some(previous) = &previous {
            self.account(key, previous, false);
        }
        if let Some(value) = value {
            self.account(key, value, true);
        }
        previous
    }

    fn account(&mut self, key: &[u8], value: &[u8], is_added: bool) {
        let adjust = |sum: &mut u64, by: u64| match is_added {
            true => *sum = sum.wrapping_add(by),
            false => *sum = sum.wrapping_sub(by),
        };
        let schedule = |expiring: &mut BTreeSet<(i64, Stored)>, time_ms| match is_added {
            true => expiring.insert((time_ms, key.into())),
            false => expiring.remove(&(time_ms, key.into())),
        };
        let memory = record_bytes(key.len(), value.len());
        adjust(&mut self.memory_bytes, memory);
        match Kind::parse(key) {
            Some((Kind::Receipt, ..)) => {
                schedule(&mut self.receipts, decoded::<Receipt>(value).time_ms);
            }
            Some((kind @ (Kind::Object | Kind::Part | Kind::Upload | Kind::Write), bucket, _)) => {
                let record: DataRecord = decoded(value);
                if kind == Kind::Upload {
                    schedule(&mut self.uploads, record.time_ms);
                }
                for chunk in record.chunks() {
                    self.references.set(*chunk, is_added);
                }
                let of_bucket = self.usage.entry(bucket.to_owned()).or_default();
                for usage in [&mut *of_bucket, &mut self.total] {
                    adjust(&mut usage.index_bytes, memory);
                    if kind == Kind::Object {
                        adjust(&mut usage.objects, 1);
                        adjust(&mut usage.bytes, record.size);
                    } else {
                        adjust(&mut usage.upload_bytes, record.size);
                    }
                }
                if *of_bucket == Usage::default() {
                    self.usage.remove(bucket);
                }
            }
            Some((Kind::Bucket | Kind::Horizon, ..)) | None => {}
        }
    }
}
