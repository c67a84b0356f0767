//! The source of records: manually assigned partitions, or membership in a consumer group.
//!
//! No more records count as consumed than were requested, so that a group resumes exactly after the
//! last one printed.

use std::collections::BTreeMap;
use std::time::Duration;

use logctl_common::failure::Failure;
use logctl_common::lookup;
use logd_client_core::error::ConsumeError;
use logd_client_core::{
    Admin, Client, ConsumedRecord, Consumer, GroupConsumer, OffsetAt, StartAt, TopicInfo,
};

use super::last::{ReadOptions, starts_of_last};
use super::offset::OffsetSpec;

/// How often a member commits what it has printed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether everything is read, while nothing arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A topic and one of its partitions.
pub type TopicPartition = (String, i32);

#[allow(
    clippy::large_enum_variant,
    reason = "one per process: boxing the larger one would only add a word to read"
)]
pub enum RecordSource {
    Standalone(Consumer),
    Group(GroupConsumer),
}

impl RecordSource {
    pub async fn open(
        client: &Client,
        partitions: &[TopicPartition],
        topics: &[String],
        group: Option<&str>,
        offset: OffsetSpec,
        read_options: ReadOptions,
    ) -> Result<RecordSource, Failure> {
        let Some(group) = group else {
            return open_standalone(client, partitions, offset, read_options).await;
        };
        let Some(start) = offset.for_group() else {
            let failure = Failure::usage("with --group, --offset must be start, end or a time");
            return Err(failure.hint("omit --group to read from an offset"));
        };
        let mut member = client
            .group_consumer(group)
            .subscribe(topics)
            .start_at(start)
            .auto_commit(COMMIT_INTERVAL);
        if read_options.committed {
            member = member.read_committed();
        }
        Ok(RecordSource::Group(member.build().await?))
    }

    /// Reads each partition from the given offset.
    pub fn from_offsets(
        client: &Client,
        offsets: &BTreeMap<TopicPartition, i64>,
        read_options: ReadOptions,
    ) -> RecordSource {
        let mut consumer = consumer(client, read_options);
        for ((topic, partition), offset) in offsets {
            consumer.assign(topic, *partition, StartAt::Offset(*offset));
        }
        RecordSource::Standalone(consumer)
    }

    /// Also reads a new partition, from its first record. A group assigns new partitions itself.
    pub fn add(&mut self, key: &TopicPartition) {
        if let RecordSource::Standalone(consumer) = self {
            consumer.assign(&key.0, key.1, StartAt::Start);
        }
    }

    /// Stops reading a partition. Does nothing in a group, which controls its own assignment.
    pub fn unassign(&mut self, key: &TopicPartition) {
        if let RecordSource::Standalone(consumer) = self {
            consumer.unassign(&key.0, key.1);
        }
    }

    /// Why a partition cannot be read at the moment.
    pub fn last_error(&self) -> Option<&ConsumeError> {
        match self {
            RecordSource::Standalone(consumer) => consumer.retrying_error(),
            RecordSource::Group(member) => member.retrying_error(),
        }
    }

    /// Joins the group and waits for the rebalance to finish.
    pub async fn join(&mut self) -> Result<(), ConsumeError> {
        match self {
            RecordSource::Standalone(_) => Ok(()),
            RecordSource::Group(member) => member.join().await,
        }
    }

    /// Returns at most `limit` records, or none if nothing arrives for a while.
    ///
    /// # Cancel safety
    /// Safe, as the consumers are.
    pub async fn next(&mut self, limit: usize) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        let next = async {
            match self {
                RecordSource::Standalone(consumer) => consumer.next_batch_of(limit).await,
                RecordSource::Group(member) => member.next_batch_of(limit).await,
            }
        };
        let next = tokio::time::timeout(POLL_INTERVAL, next);
        next.await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    /// Whether all assigned partitions have been read up to `ends`.
    pub fn has_reached(&self, ends: &BTreeMap<TopicPartition, i64>) -> bool {
        self.unfinished(ends).next().is_none()
    }

    /// The assigned partitions that are not read up to `ends`, each with its position.
    pub fn unfinished(
        &self,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> impl Iterator<Item = (TopicPartition, Option<i64>)> {
        self.assignment().into_iter().filter_map(move |key| {
            let (end, position) = (ends.get(&key).copied().unwrap_or(0), self.position(&key));
            (end > 0 && position.is_none_or(|at| at < end)).then_some((key, position))
        })
    }

    fn assignment(&self) -> Vec<TopicPartition> {
        match self {
            RecordSource::Standalone(consumer) => consumer.assignment(),
            RecordSource::Group(member) => member.assignment(),
        }
    }

    fn position(&self, key: &TopicPartition) -> Option<i64> {
        match self {
            RecordSource::Standalone(consumer) => consumer.position(&key.0, key.1),
            RecordSource::Group(member) => member.position(&key.0, key.1),
        }
    }

    /// Leaves a group. Commits first, unless the records that were read last were not written out.
    pub async fn close(self, was_delivered: bool) -> Result<(), ConsumeError> {
        match self {
            RecordSource::Standalone(_) => Ok(()),
            RecordSource::Group(member) if was_delivered => member.close().await,
            RecordSource::Group(member) => member.leave().await,
        }
    }
}

fn consumer(client: &Client, read_options: ReadOptions) -> Consumer {
    match read_options.committed {
        true => client.consumer().read_committed().build(),
        false => client.consumer().build(),
    }
}

/// Creates a source that reads the given partitions without a group.
async fn open_standalone(
    client: &Client,
    partitions: &[TopicPartition],
    begin: OffsetSpec,
    read_options: ReadOptions,
) -> Result<RecordSource, Failure> {
    let (starts, ends) = bounds(client, partitions).await?;
    let found = match begin {
        OffsetSpec::Last(count) => {
            starts_of_last(client, (&starts, &ends), count, read_options).await?
        }
        OffsetSpec::Time(at) => {
            offsets(&client.admin(), partitions, OffsetAt::Timestamp(at)).await?
        }
        _ => BTreeMap::new(),
    };
    let bounds = |key: &TopicPartition| {
        let (start, end) = (starts.get(key).copied(), ends.get(key).copied());
        (start.unwrap_or(0), end.unwrap_or(0))
    };
    let mut consumer = consumer(client, read_options);
    for key in partitions {
        let (start, end) = bounds(key);
        let begins = begin.resolve(start, end, found.get(key).copied());
        let begins = begins.map_err(|why| {
            let failure = Failure::not_found(format!("{}/{}: {why}", key.0, key.1));
            let has = |other: &&TopicPartition| {
                let (start, end) = bounds(other);
                other.0 == key.0 && begin.is_within(start, end)
            };
            match partitions.iter().find(has) {
                Some(other) => {
                    failure.hint(format!("-p {} reads only a partition that has it", other.1))
                }
                None => failure,
            }
        })?;
        consumer.assign(&key.0, key.1, begins);
    }
    Ok(RecordSource::Standalone(consumer))
}

/// All partitions of the topics, or those chosen.
pub fn select_partitions(
    topics: &[TopicInfo],
    chosen: &[i32],
) -> Result<Vec<TopicPartition>, Failure> {
    let mut partitions = Vec::new();
    for topic in topics {
        for partition in chosen {
            lookup::partition(topic, *partition)?;
        }
        let all = topic.partitions.iter().map(|info| info.index);
        let selected = all.filter(|index| chosen.is_empty() || chosen.contains(index));
        partitions.extend(selected.map(|index| (topic.name.clone(), index)));
    }
    partitions.sort();
    partitions.dedup();
    Ok(partitions)
}

/// Fetches the current start and end offsets of the partitions.
pub async fn bounds(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<(BTreeMap<TopicPartition, i64>, BTreeMap<TopicPartition, i64>), ConsumeError> {
    let admin = client.admin();
    let starts = offsets(&admin, partitions, OffsetAt::Start).await?;
    Ok((starts, offsets(&admin, partitions, OffsetAt::End).await?))
}

async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    at: OffsetAt,
) -> Result<BTreeMap<TopicPartition, i64>, ConsumeError> {
    let found = admin.list_offsets(partitions, at).await?.into_iter();
    let found = found.filter_map(|at| Some(((at.topic, at.partition), at.offset?)));
    Ok(found.collect())
}
