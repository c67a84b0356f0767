//! Finds the timestamps of the records at given offsets, for consumer lag in seconds.
//!
//! Kafka has no API for this, so the records are fetched. Fetches start small, and grow for larger batches.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::future::join_all;
use logd_proto::collect::CollectBTree;
use logd_proto::messages::FetchRequest;
use logd_proto::messages::fetch_request::{FetchPartition, FetchTopic};
use logd_proto::messages::fetch_response::PartitionData;
use logd_proto::record_batch::{FirstRecord, first_record};
use logd_proto::{ErrorCode, message};
use tokio::time::Instant;

use super::Admin;
use crate::cluster::{Purpose, max_version, topic_info};
use crate::error::{AdminError, MetadataError, RequestError};
use crate::offsets::{self, OffsetAt};

const PARTITION_BYTES_MIN: i32 = 16 << 10;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// The first response of a round holds the smallest portion of each of its partitions.
const LOOKUPS_PER_ROUND: usize = (RESPONSE_BYTES_MAX / PARTITION_BYTES_MIN) as usize;

type Outcome = Result<Option<i64>, AdminError>;

/// An unfinished lookup.
struct Lookup {
    /// The index in the caller's positions.
    index: usize,
    topic: String,
    partition: i32,
    offset: i64,
}

impl Admin {
    /// Returns, for each topic, partition and offset, the timestamp of the first retained record at or after that
    /// offset, or `None` if no record follows. For a committed offset, the age of that record is the lag in time.
    ///
    /// Transaction markers are skipped; records of open and aborted transactions count. A record without a timestamp
    /// yields -1. Requires the Read permission on the topics.
    ///
    /// # Errors
    /// Each position has its own result, in the order given. Failures are not retried, so an offline partition does
    /// not delay the others.
    pub async fn record_timestamps(
        &self,
        positions: &[(String, i32, i64)],
    ) -> Vec<Result<Option<i64>, AdminError>> {
        if positions.is_empty() {
            return Vec::new();
        }
        let names: BTreeSet<&str> = positions.iter().map(|at| at.0.as_str()).collect_btree();
        let names = Vec::from_iter(names);
        let metadata = match self.cluster.metadata(Some(&names)).await {
            Ok(metadata) => metadata,
            Err(error) => return vec![Err(error.into()); positions.len()],
        };
        let mut topics = HashMap::new();
        for topic in &metadata.topics {
            let info = topic_info(topic);
            topics.insert(info.name.clone(), (topic.error_code, info));
        }
        let leader_of = |topic: &str, partition| -> Result<i32, AdminError> {
            let Some((code, info)) = topics.get(topic) else {
                let topic = topic.to_owned();
                return Err(MetadataError::UnknownTopic { topic }.into());
            };
            AdminError::check(&format!("topic {topic:?}"), *code, None)?;
            Ok(info.leader_of(partition)?)
        };
        let mut outcomes = Vec::with_capacity(positions.len());
        let mut by_leader: BTreeMap<i32, Vec<Lookup>> = BTreeMap::new();
        for (index, (topic, partition, offset)) in positions.iter().cloned().enumerate() {
            match leader_of(&topic, partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push(Lookup {
                    index,
                    topic,
                    partition,
                    offset,
                }),
                Err(error) => outcomes.push((index, Err(error))),
            }
        }
        let mut requests = Vec::new();
        for (leader, lookups) in by_leader {
            requests.push(self.look_up_at_leader(leader, lookups));
        }
        outcomes.extend(join_all(requests).await.into_iter().flatten());
        outcomes.sort_by_key(|(index, _)| *index);
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    /// Returns one outcome for each lookup.
    async fn look_up_at_leader(
        &self,
        leader: i32,
        mut lookups: Vec<Lookup>,
    ) -> Vec<(usize, Outcome)> {
        let mut outcomes = Vec::new();
        let mut result = self.skip_deleted_records(leader, &mut lookups).await;
        for mut pending in rounds(lookups) {
            if result.is_ok() {
                result = self.fetch_all(leader, &mut pending, &mut outcomes).await;
            }
            for lookup in pending {
                let error = match &result {
                    Ok(()) => AdminError::Missing {
                        subject: lookup.subject(),
                    },
                    Err(error) => error.clone().into(),
                };
                outcomes.push((lookup.index, Err(error)));
            }
        }
        outcomes
    }

    /// Fetches until nothing is pending, a fetch makes no progress, or the request timeout has passed.
    async fn fetch_all(
        &self,
        leader: i32,
        pending: &mut Vec<Lookup>,
        outcomes: &mut Vec<(usize, Outcome)>,
    ) -> Result<(), RequestError> {
        let connection = self.cluster.connection(leader, Purpose::General).await?;
        let timeout = self.cluster.settings.request_timeout;
        let deadline = Instant::now() + timeout;
        let mut partition_bytes = PARTITION_BYTES_MIN;
        while !pending.is_empty() && Instant::now() < deadline {
            let request = fetch_request(pending, partition_bytes);
            let response = connection
                .call(&request, max_version::FETCH, timeout)
                .await?;
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => {}
                code => return Err(connection.broker_error("Fetch", code)),
            }
            let mut fetched = HashMap::new();
            for topic in response.responses {
                for data in topic.partitions {
                    fetched.insert((topic.topic.to_string(), data.partition_index), data);
                }
            }
            let mut has_progressed = false;
            for mut lookup in std::mem::take(pending) {
                let before = lookup.offset;
                let outcome = match fetched.remove(&(lookup.topic.clone(), lookup.partition)) {
                    Some(data) => lookup.advance(data).await,
                    None => None,
                };
                has_progressed |= outcome.is_some() || lookup.offset > before;
                match outcome {
                    Some(outcome) => outcomes.push((lookup.index, outcome)),
                    None => pending.push(lookup),
                }
            }
            if !has_progressed {
                break;
            }
            partition_bytes = (partition_bytes * 8).min(PARTITION_BYTES_MAX);
        }
        Ok(())
    }

    /// Raises offsets to the log start offset. The fetch reports the errors of single partitions.
    async fn skip_deleted_records(
        &self,
        leader: i32,
        lookups: &mut [Lookup],
    ) -> Result<(), RequestError> {
        let partitions: BTreeSet<_> = lookups
            .iter()
            .map(|l| (&*l.topic, l.partition))
            .collect_btree();
        let queries: Vec<_> = partitions
            .into_iter()
            .map(|(topic, partition)| (topic, partition, OffsetAt::Start))
            .collect();
        let results =
            offsets::list_offsets_on_leader(&self.cluster, leader, queries.into_iter(), false)
                .await?;
        let starts: HashMap<_, _> = results
            .into_iter()
            .filter_map(|at| Some(((at.topic, at.partition), at.offset.ok()??)))
            .collect();
        for lookup in lookups {
            if let Some(start) = starts.get(&(lookup.topic.clone(), lookup.partition)) {
                lookup.offset = lookup.offset.max(*start);
            }
        }
        Ok(())
    }
}

impl Lookup {
    fn subject(&self) -> String {
        format!("{}/{}", self.topic, self.partition)
    }

    /// Searches fetched records. Returns `None` if another fetch is needed.
    async fn advance(&mut self, data: PartitionData) -> Option<Outcome> {
        if let Err(error) = AdminError::check(&self.subject(), data.error_code, None) {
            return Some(Err(error));
        }
        let (records, offset) = (data.records.unwrap_or_default(), self.offset);
        // Decompression may take long.
        let search = tokio::task::spawn_blocking(move || first_record(records, offset));
        match search.await.ok()? {
            Ok(FirstRecord::Timestamp(timestamp)) => Some(Ok(Some(timestamp))),
            Ok(FirstRecord::NotBefore(next)) => {
                self.offset = next;
                (next >= data.high_watermark).then_some(Ok(None))
            }
            Err(error) => Some(Err(AdminError::Refused {
                subject: self.subject(),
                code: ErrorCode::CorruptMessage,
                message: Some(error.to_string()),
            })),
        }
    }
}

/// Divides lookups into rounds that name no partition twice, as a fetch cannot. Each round has its own deadline.
fn rounds(lookups: Vec<Lookup>) -> Vec<Vec<Lookup>> {
    let mut lookups_of_partition: HashMap<(String, i32), usize> = HashMap::new();
    let mut lookups_of_rank: HashMap<usize, usize> = HashMap::new();
    let mut rounds: BTreeMap<(usize, usize), Vec<Lookup>> = BTreeMap::new();
    for lookup in lookups {
        let partition = (lookup.topic.clone(), lookup.partition);
        let rank = lookups_of_partition.entry(partition).or_default();
        let place = lookups_of_rank.entry(*rank).or_default();
        let round = (*rank, *place / LOOKUPS_PER_ROUND);
        rounds.entry(round).or_default().push(lookup);
        *rank += 1;
        *place += 1;
    }
    rounds.into_values().collect()
}

/// A fetch that does not wait.
fn fetch_request(lookups: &[Lookup], partition_max_bytes: i32) -> FetchRequest {
    let mut topics: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
    for lookup in lookups {
        let offsets = topics.entry(&lookup.topic).or_default();
        offsets.insert(lookup.partition, lookup.offset);
    }
    let topics = topics.into_iter().map(|(name, offsets)| {
        let partitions = offsets.into_iter().map(|(partition, fetch_offset)| {
            message!(FetchPartition {
                partition,
                current_leader_epoch: -1,
                fetch_offset,
                last_fetched_epoch: -1,
                log_start_offset: -1,
                partition_max_bytes,
            })
        });
        message!(FetchTopic {
            topic: name.into(),
            partitions: partitions.collect(),
        })
    });
    message!(FetchRequest {
        replica_id: -1,
        max_bytes: RESPONSE_BYTES_MAX,
        session_epoch: -1,
        topics: topics.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_bounded_and_names_no_partition_twice() {
        let lookups = (0..1_500).chain([7, 7, 8]).map(|partition| Lookup {
            index: 0,
            topic: "t".to_owned(),
            partition,
            offset: 0,
        });
        let sizes = Vec::from_iter(rounds(lookups.collect()).iter().map(Vec::len));
        assert_eq!(sizes, [1_024, 476, 2, 1]);
    }
}
