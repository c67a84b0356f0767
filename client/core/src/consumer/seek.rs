//! Resolves start positions to offsets with ListOffsets, for the partitions of one leader.
//!
//! Each partition gets its own result, so one failure does not delay the others.

use std::sync::Arc;

use logd_proto::ErrorCode;

use super::options::PartitionKey;
use crate::cluster::Cluster;
use crate::error::ConsumeError;
use crate::offsets::{OffsetAt, list_offsets_on_leader};

/// A start position to resolve.
#[derive(Clone, Debug)]
pub(super) struct OffsetLookup {
    pub key: PartitionKey,
    pub at: OffsetAt,
    /// The partition's seek epoch, which identifies responses to requests from before a seek.
    pub seek_epoch: u64,
}

/// A lookup and its offset, which is `None` if all records are older than the timestamp.
pub(super) type OffsetLookupResult = (OffsetLookup, Result<Option<i64>, ConsumeError>);

pub(super) async fn resolve_offsets(
    cluster: Arc<Cluster>,
    leader: i32,
    lookups: Vec<OffsetLookup>,
    read_committed: bool,
) -> Vec<OffsetLookupResult> {
    let queries = lookups
        .iter()
        .map(|lookup| (&*lookup.key.0, lookup.key.1, lookup.at));
    let results = list_offsets_on_leader(&cluster, leader, queries, read_committed).await;
    let found = lookups.into_iter().map(|lookup| {
        let offset = match &results {
            Ok(results) => {
                let (topic, partition) = lookup.key.clone();
                let mut results = results.iter();
                let result = results.find(|a| a.partition == partition && *a.topic == *topic);
                let missing = Err(ErrorCode::UnknownServerError);
                let offset = result.map_or(missing, |result| result.offset);
                offset.map_err(|code| ConsumeError::Refused {
                    topic,
                    partition,
                    code,
                })
            }
            Err(error) => Err(error.clone().into()),
        };
        (lookup, offset)
    });
    found.collect()
}
