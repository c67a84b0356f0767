//! Finds the schemas with which a topic's keys are stored.
//!
//! A schema registry's prefix is part of a key. The same key with another schema ID is another key to the broker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use logd_client_core::error::AdminError;
use logd_client_core::inspect::records::FetchedBatches;
use logd_client_core::{Admin, TopicInfo};
use logd_proto::record_batch::Record;

use super::partitioners::{SEARCH_BYTES_MAX, VISIT_TIME_MAX, logs};
use super::scanner::{Scanner, scan};

/// No further batches are read once this many keys are known.
const KEYS_MAX: usize = 500_000;

/// The keys with a prefix whose latest record has a value.
pub struct SchemaKeys {
    unread: BTreeMap<i32, Range<i64>>,
    bytes_left: usize,
    has_skipped: bool,
    /// The data after the prefix, the schema ID and the partition.
    live: BTreeSet<(Vec<u8>, u32, i32)>,
    /// The schema IDs of all keys that were read with a value.
    schemas: BTreeSet<u32>,
}

impl SchemaKeys {
    /// Reads the start of each partition.
    ///
    /// # Errors
    /// If a partition cannot be read for `timeout`, or the user may not read the topic.
    pub fn read<'a>(
        admin: &'a Admin,
        topic: &'a TopicInfo,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<SchemaKeys, AdminError>> {
        Box::pin(async move {
            let keys = SchemaKeys {
                unread: logs(admin, topic, timeout).await?,
                bytes_left: SEARCH_BYTES_MAX,
                has_skipped: false,
                live: BTreeSet::new(),
                schemas: BTreeSet::new(),
            };
            scan(admin, topic, false, keys, timeout).await
        })
    }

    /// Whether the whole topic was read.
    pub fn is_complete(&self) -> bool {
        !self.has_skipped && self.unread.values().all(Range::is_empty)
    }

    /// The schema IDs of the keys that equal `key` apart from that ID.
    pub fn schema_ids(&self, key: &[u8]) -> Vec<u32> {
        let Some((_, data)) = split(key) else {
            return Vec::new();
        };
        let same = (data.to_vec(), 0, 0)..=(data.to_vec(), u32::MAX, i32::MAX);
        Vec::from_iter(self.live.range(same).map(|(_, id, _)| *id))
    }

    /// Whether a key that was read has another schema than this one.
    pub fn has_other_schema(&self, id: u32) -> bool {
        self.schemas.iter().any(|other| *other != id)
    }

    fn may_read(&self) -> bool {
        self.bytes_left > 0 && self.live.len() < KEYS_MAX
    }
}

fn split(key: &[u8]) -> Option<(u32, &[u8])> {
    let (id, data) = key.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), data))
}

impl Scanner for SchemaKeys {
    fn positions(&self) -> Vec<(i32, i64)> {
        let unread = self
            .unread
            .iter()
            .filter(|(_, log)| self.may_read() && !log.is_empty());
        Vec::from_iter(unread.map(|(partition, log)| (*partition, log.start)))
    }

    fn process(&mut self, partition: i32, batches: FetchedBatches) -> bool {
        let log = self.unread.get(&partition).filter(|_| self.may_read());
        let Some(log) = log.cloned() else {
            return false;
        };
        let deadline = Instant::now() + VISIT_TIME_MAX;
        let visited = batches.visit(log.end, deadline, &mut |record: &Record<'_>| {
            if let Some((id, data)) = record.key.and_then(split) {
                let key = (data.to_vec(), id, partition);
                self.schemas.extend(record.value.map(|_| id));
                match record.value {
                    Some(_) => self.live.insert(key),
                    None => self.live.remove(&key),
                };
            }
            ControlFlow::Continue(())
        });
        self.unread.insert(partition, visited.next_offset..log.end);
        self.bytes_left = self.bytes_left.saturating_sub(visited.bytes);
        self.has_skipped |= !visited.skipped.is_empty();
        visited.next_offset > log.start
    }
}
