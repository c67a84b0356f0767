//! Looks up the log start offset, the end offset or the offset of a timestamp (ListOffsets).
//!
//! Each leader gets one request for all its partitions. The lookup is retried if a leader has
//! moved.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use logd_proto::messages::ListOffsetsRequest;
use logd_proto::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use logd_proto::{ErrorCode, message};

use crate::cluster::{Cluster, Purpose, cap};
use crate::error::{ConsumeError, RequestError};

/// A position in a partition to look up (`OffsetSpec` in Java).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAt {
    /// The log start offset: the oldest retained record (`earliest`).
    Start,
    /// The offset after the last record visible to consumers (`latest`).
    End,
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Timestamp(i64),
}

impl OffsetAt {
    /// The value of the request's timestamp field.
    const fn timestamp(self) -> i64 {
        match self {
            OffsetAt::Start => -2,
            OffsetAt::End => -1,
            // Negative values have other meanings, such as the end of the log.
            OffsetAt::Timestamp(..0) => 0,
            OffsetAt::Timestamp(at) => at,
        }
    }
}

/// The result of an offset lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFound {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset; `None` if all records are older than the requested timestamp.
    pub offset: Option<i64>,
}

type Wanted = (String, i32, OffsetAt);

/// Looks up all `queries`, and returns the results in no particular order. With `read_committed`, a
/// partition ends at its last stable offset.
pub(crate) async fn look_up(
    cluster: &Arc<Cluster>,
    wanted: &[Wanted],
    committed_only: bool,
) -> Result<Vec<OffsetFound>, ConsumeError> {
    // The first attempt uses the cached leaders, which are usually right. Later attempts refresh
    // the metadata.
    let mut is_stale = false;
    let attempt = || {
        let refresh = std::mem::replace(&mut is_stale, true);
        look_up_once(cluster, wanted, committed_only, refresh)
    };
    cluster.retrying(attempt).await
}

async fn look_up_once(
    cluster: &Arc<Cluster>,
    wanted: &[Wanted],
    committed_only: bool,
    refresh: bool,
) -> Result<Vec<OffsetFound>, ConsumeError> {
    let mut by_leader: BTreeMap<i32, Vec<(&str, i32, OffsetAt)>> = BTreeMap::new();
    if !refresh {
        let topics = Vec::from_iter(wanted.iter().map(|(topic, ..)| topic.as_str()));
        cluster.renew(&topics).await?;
    }
    let mut seen = BTreeMap::new();
    for (topic, partition, at) in wanted {
        let info = match seen.entry(topic.as_str()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) if refresh => new.insert(cluster.refresh(topic).await?),
            Entry::Vacant(new) => new.insert(cluster.topic(topic).await?),
        };
        let leader = info.leader_of(*partition)?;
        let of_leader = by_leader.entry(leader).or_default();
        of_leader.push((topic, *partition, *at));
    }
    let mut found = Vec::with_capacity(wanted.len());
    for (leader, wanted) in by_leader {
        for answer in ask_leader(cluster, leader, wanted.into_iter(), committed_only).await? {
            let (topic, partition) = (answer.topic, answer.partition);
            match answer.offset {
                Ok(offset) => found.push(OffsetFound {
                    topic,
                    partition,
                    offset,
                }),
                Err(code) => {
                    let topic = topic.into();
                    return Err(ConsumeError::Refused {
                        topic,
                        partition,
                        code,
                    });
                }
            }
        }
    }
    Ok(found)
}

/// One partition of a ListOffsets response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub topic: String,
    pub partition: i32,
    /// `None` if all records are older than the requested timestamp.
    pub offset: Result<Option<i64>, ErrorCode>,
}

/// Sends one ListOffsets request to one leader, without retries.
pub(crate) async fn ask_leader<'a>(
    cluster: &Cluster,
    leader: i32,
    wanted: impl Iterator<Item = (&'a str, i32, OffsetAt)>,
    committed_only: bool,
) -> Result<Vec<Answer>, RequestError> {
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (topic, partition_index, at) in wanted {
        let question = message!(ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: at.timestamp(),
        });
        topics.entry(topic).or_default().push(question);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(ListOffsetsTopic {
            name: name.into(),
            partitions: partitions,
        })
    });
    let request = message!(ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(committed_only),
        topics: topics.collect(),
    });
    let connection = cluster.connection(leader, Purpose::General).await?;
    let timeout = cluster.settings.request_timeout;
    let response = connection.call(&request, cap::NEWEST, timeout).await?;
    let mut answers = Vec::new();
    for topic in response.topics {
        answers.extend(topic.partitions.iter().map(|answer| Answer {
            topic: topic.name.to_string(),
            partition: answer.partition_index,
            offset: match ErrorCode::from_code(answer.error_code) {
                ErrorCode::None => Ok((answer.offset >= 0).then_some(answer.offset)),
                code => Err(code),
            },
        }));
    }
    Ok(answers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_before_1970_is_not_sent_as_a_special_value() {
        let sent = [-3_600_000, -1, 0, 7].map(|at| OffsetAt::Timestamp(at).timestamp());
        assert_eq!(sent, [0, 0, 0, 7]);
    }
}
