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

use super::last::{Counting, starts_of_last};
use super::offset::Begin;

/// How often a member commits what it has printed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether everything is read, while nothing arrives.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// A topic and one of its partitions.
pub type Key = (String, i32);

#[allow(
    clippy::large_enum_variant,
    reason = "one per process: boxing the larger one would only add a word to read"
)]
pub enum Source {
    Alone(Consumer),
    Member(GroupConsumer),
}

impl Source {
    pub async fn open(
        client: &Client,
        partitions: &[Key],
        topics: &[String],
        group: Option<&str>,
        offset: Begin,
        counting: Counting,
    ) -> Result<Source, Failure> {
        let Some(group) = group else {
            return alone(client, partitions, offset, counting).await;
        };
        let Some(start) = offset.of_group() else {
            let failure = Failure::usage("with --group, --offset must be start, end or a time");
            return Err(failure.hint("omit --group to read from an offset"));
        };
        let mut member = client
            .group_consumer(group)
            .subscribe(topics)
            .start_at(start)
            .auto_commit(COMMIT_INTERVAL);
        if counting.committed {
            member = member.read_committed();
        }
        Ok(Source::Member(member.build().await?))
    }

    /// Reads each partition from the given offset.
    pub fn at(client: &Client, offsets: &BTreeMap<Key, i64>, counting: Counting) -> Source {
        let mut consumer = consumer(client, counting);
        for ((topic, partition), offset) in offsets {
            consumer.assign(topic, *partition, StartAt::Offset(*offset));
        }
        Source::Alone(consumer)
    }

    /// Also reads a new partition, from its first record. A group assigns new partitions itself.
    pub fn add(&mut self, key: &Key) {
        if let Source::Alone(consumer) = self {
            consumer.assign(&key.0, key.1, StartAt::Start);
        }
    }

    /// Stops reading a partition. Does nothing in a group, which controls its own assignment.
    pub fn leave_out(&mut self, key: &Key) {
        if let Source::Alone(consumer) = self {
            consumer.unassign(&key.0, key.1);
        }
    }

    /// Why a partition cannot be read at the moment.
    pub fn trouble(&self) -> Option<&ConsumeError> {
        match self {
            Source::Alone(consumer) => consumer.trouble(),
            Source::Member(member) => member.trouble(),
        }
    }

    /// Joins the group and waits for the rebalance to finish.
    pub async fn join(&mut self) -> Result<(), ConsumeError> {
        match self {
            Source::Alone(_) => Ok(()),
            Source::Member(member) => member.join().await,
        }
    }

    /// Returns at most `limit` records, or none if nothing arrives for a while.
    ///
    /// # Cancel safety
    /// Safe, as the consumers are.
    pub async fn next(&mut self, limit: usize) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        let next = async {
            match self {
                Source::Alone(consumer) => consumer.next_batch_of(limit).await,
                Source::Member(member) => member.next_batch_of(limit).await,
            }
        };
        let next = tokio::time::timeout(LOOK_INTERVAL, next);
        next.await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    /// Whether all assigned partitions have been read up to `ends`.
    pub fn is_behind(&self, ends: &BTreeMap<Key, i64>) -> bool {
        self.unfinished(ends).next().is_none()
    }

    /// The assigned partitions that are not read up to `ends`, each with its position.
    pub fn unfinished(
        &self,
        ends: &BTreeMap<Key, i64>,
    ) -> impl Iterator<Item = (Key, Option<i64>)> {
        self.assignment().into_iter().filter_map(move |key| {
            let (end, position) = (ends.get(&key).copied().unwrap_or(0), self.position(&key));
            (end > 0 && position.is_none_or(|at| at < end)).then_some((key, position))
        })
    }

    fn assignment(&self) -> Vec<Key> {
        match self {
            Source::Alone(consumer) => consumer.assignment(),
            Source::Member(member) => member.assignment(),
        }
    }

    fn position(&self, key: &Key) -> Option<i64> {
        match self {
            Source::Alone(consumer) => consumer.position(&key.0, key.1),
            Source::Member(member) => member.position(&key.0, key.1),
        }
    }

    /// Leaves a group. Commits first, unless the records that were read last were not written out.
    pub async fn close(self, arrived: bool) -> Result<(), ConsumeError> {
        match self {
            Source::Alone(_) => Ok(()),
            Source::Member(member) if arrived => member.close().await,
            Source::Member(member) => member.leave().await,
        }
    }
}

fn consumer(client: &Client, counting: Counting) -> Consumer {
    match counting.committed {
        true => client.consumer().read_committed().build(),
        false => client.consumer().build(),
    }
}

/// Creates a source that reads the given partitions without a group.
async fn alone(
    client: &Client,
    wanted: &[Key],
    begin: Begin,
    counting: Counting,
) -> Result<Source, Failure> {
    let (starts, ends) = bounds(client, wanted).await?;
    let found = match begin {
        Begin::Last(count) => starts_of_last(client, (&starts, &ends), count, counting).await?,
        Begin::Time(at) => offsets(&client.admin(), wanted, OffsetAt::Timestamp(at)).await?,
        _ => BTreeMap::new(),
    };
    let bounds = |key: &Key| {
        let (start, end) = (starts.get(key).copied(), ends.get(key).copied());
        (start.unwrap_or(0), end.unwrap_or(0))
    };
    let mut consumer = consumer(client, counting);
    for key in wanted {
        let (start, end) = bounds(key);
        let begins = begin.within(start, end, found.get(key).copied());
        let begins = begins.map_err(|why| {
            let failure = Failure::not_found(format!("{}/{}: {why}", key.0, key.1));
            let has = |other: &&Key| {
                let (start, end) = bounds(other);
                other.0 == key.0 && begin.is_within(start, end)
            };
            match wanted.iter().find(has) {
                Some(other) => {
                    failure.hint(format!("-p {} reads only a partition that has it", other.1))
                }
                None => failure,
            }
        })?;
        consumer.assign(&key.0, key.1, begins);
    }
    Ok(Source::Alone(consumer))
}

/// All partitions of the topics, or those chosen.
pub fn wanted(topics: &[TopicInfo], chosen: &[i32]) -> Result<Vec<Key>, Failure> {
    let mut wanted = Vec::new();
    for topic in topics {
        for partition in chosen {
            lookup::partition(topic, *partition)?;
        }
        let all = topic.partitions.iter().map(|place| place.index);
        let mine = all.filter(|index| chosen.is_empty() || chosen.contains(index));
        wanted.extend(mine.map(|index| (topic.name.clone(), index)));
    }
    wanted.sort();
    wanted.dedup();
    Ok(wanted)
}

/// Fetches the current start and end offsets of the partitions.
pub async fn bounds(
    client: &Client,
    wanted: &[Key],
) -> Result<(BTreeMap<Key, i64>, BTreeMap<Key, i64>), ConsumeError> {
    let admin = client.admin();
    let starts = offsets(&admin, wanted, OffsetAt::Start).await?;
    Ok((starts, offsets(&admin, wanted, OffsetAt::End).await?))
}

async fn offsets(
    admin: &Admin,
    wanted: &[Key],
    at: OffsetAt,
) -> Result<BTreeMap<Key, i64>, ConsumeError> {
    let found = admin.offsets(wanted, at).await?.into_iter();
    let found = found.filter_map(|at| Some(((at.topic, at.partition), at.offset?)));
    Ok(found.collect())
}
