//! Follows the transaction markers that a `read_uncommitted` consumer fetches, so that a tool can tell whether it has
//! shown records that were not committed.

use std::collections::BTreeMap;

use bytes::Bytes;
use logd_proto::record_batch::{Marker, batches};

use super::options::PartitionKey;

/// The transactions in the batches that a consumer has fetched.
#[derive(Debug, Default)]
pub struct TransactionTracker {
    partitions: BTreeMap<PartitionKey, Transactions>,
}

#[derive(Debug, Default)]
struct Transactions {
    /// The first fetched offset of each producer's transaction, until its marker is fetched.
    open: BTreeMap<i64, i64>,
    first_aborted: Option<i64>,
}

impl TransactionTracker {
    pub(super) fn observe(&mut self, key: &PartitionKey, fetched: Bytes) {
        let fetched = batches(fetched).map_while(Result::ok);
        for (header, batch) in fetched.filter(|(header, _)| header.attributes.is_transactional()) {
            let known = self.partitions.entry(key.clone()).or_default();
            if !header.attributes.is_control() {
                let first = known.open.entry(header.producer_id);
                first.or_insert(header.base_offset);
            } else if let Some(first) = known.open.remove(&header.producer_id)
                && Marker::read(&batch).is_some_and(|marker| !marker.commits)
            {
                known.first_aborted = Some(known.first_aborted.map_or(first, |at| at.min(first)));
            }
        }
    }

    /// The first fetched offset of a transaction that was aborted, or whose marker has not been fetched.
    pub fn first_uncommitted(&self, topic: &str, partition: i32) -> Option<i64> {
        let known = self.partitions.get(&(topic.into(), partition))?;
        let open = known.open.values().copied();
        open.chain(known.first_aborted).min()
    }
}
