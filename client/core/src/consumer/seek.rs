//! Resolves start positions to offsets with ListOffsets, for the partitions of one leader.
//!
//! Each partition gets its own result, so one failure does not delay the others.

use std::sync::Arc;

use logd_proto::ErrorCode;

use super::options::PartitionKey;
use crate::cluster::Cluster;
use crate::error::ConsumeError;
use crate::offsets::{OffsetAt, ask_leader};

/// A start position to resolve.
#[derive(Clone, Debug)]
pub(super) struct Sought {
    pub key: PartitionKey,
    pub at: OffsetAt,
    /// The partition's seek epoch, which identifies responses to requests from before a seek.
    pub epoch: u64,
}

/// A lookup and its offset, which is `None` if all records are older than the timestamp.
pub(super) type Found = (Sought, Result<Option<i64>, ConsumeError>);

pub(super) async fn look_up(
    cluster: Arc<Cluster>,
    leader: i32,
    sought: Vec<Sought>,
    committed_only: bool,
) -> Vec<Found> {
    let wanted = sought.iter().map(|one| (&*one.key.0, one.key.1, one.at));
    let answers = ask_leader(&cluster, leader, wanted, committed_only).await;
    let found = sought.into_iter().map(|one| {
        let offset = match &answers {
            Ok(answers) => {
                let (topic, partition) = one.key.clone();
                let mut answers = answers.iter();
                let answer = answers.find(|a| a.partition == partition && *a.topic == *topic);
                let missing = Err(ErrorCode::UnknownServerError);
                let offset = answer.map_or(missing, |answer| answer.offset);
                offset.map_err(|code| ConsumeError::Refused {
                    topic,
                    partition,
                    code,
                })
            }
            Err(error) => Err(error.clone().into()),
        };
        (one, offset)
    });
    found.collect()
}
