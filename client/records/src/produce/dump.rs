//! Refuses the lines of a dump whose topic, timestamp or partition the target topic would not honor. Pure.
//!
//! Schema IDs are checked in [`super::subjects`].

use clap::ValueEnum;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logd_client_core::raw::partition_of;
use logd_client_core::{KeyHash, TopicConfigEntry, TopicInfo};
use logd_client_tools::inspect::{partitioners, times};

use super::json::DumpLine;
use super::outcome::{Origin, stop_at};

/// Kafka's default, for brokers that do not reveal the topic's.
const RETENTION_MS_DEFAULT: i64 = 7 * 24 * 3_600_000;

/// The fields that `--ignore-field` takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum IgnoredField {
    Topic,
    Timestamp,
}

/// What the topic does with a record's own timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimestampPolicy {
    Kept,
    Replaced,
    ExpireAfter { retention_ms: i64, is_assumed: bool },
}

impl TimestampPolicy {
    fn from_settings(settings: &[TopicConfigEntry], accepts_expired: bool) -> TimestampPolicy {
        let get = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
        let known = get("retention.ms").and_then(|value| value.parse::<i64>().ok());
        let retention_ms = known.unwrap_or(RETENTION_MS_DEFAULT);
        let deletes = get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        if get("message.timestamp.type") == Some("LogAppendTime") {
            TimestampPolicy::Replaced
        } else if accepts_expired || !deletes || retention_ms < 0 {
            TimestampPolicy::Kept
        } else {
            TimestampPolicy::ExpireAfter {
                retention_ms,
                is_assumed: known.is_none(),
            }
        }
    }
}

pub(super) struct DumpCheck<'a> {
    target: &'a TopicInfo,
    timestamps: TimestampPolicy,
    merges_topics: bool,
    /// The topic is compacted, and no option says where keys go.
    keys_must_stay: bool,
    /// The first topic that a line has named.
    source: Option<String>,
    /// One more than the highest partition that a line has named.
    partitions_named: u64,
}

impl<'a> DumpCheck<'a> {
    /// `is_placed` is true if an option selects the partitioning.
    pub fn new(
        target: &'a TopicInfo,
        settings: &[TopicConfigEntry],
        accepts_expired: bool,
        ignored_fields: &[IgnoredField],
        is_placed: bool,
    ) -> Self {
        DumpCheck {
            target,
            timestamps: TimestampPolicy::from_settings(settings, accepts_expired),
            merges_topics: ignored_fields.contains(&IgnoredField::Topic),
            keys_must_stay: partitioners::is_compacted(settings)
                && target.partitions.len() > 1
                && !is_placed,
            source: None,
            partitions_named: 0,
        }
    }

    pub fn check_line(
        &mut self,
        check_line: &DumpLine,
        origin: &Origin,
        now_ms: i64,
    ) -> Result<(), Failure> {
        let named = check_line
            .partition
            .and_then(|index| u64::try_from(index).ok());
        self.partitions_named = self
            .partitions_named
            .max(named.map_or(0, |index| index + 1));
        self.check_topic(check_line, origin)?;
        self.check_partition(check_line, origin)?;
        match check_line.timestamp_ms {
            Some(timestamp_ms @ 0..) => self.check_timestamp(timestamp_ms, origin, now_ms),
            _ => Ok(()),
        }
    }

    /// Fails if the topic lacks a partition that the lines so far have named.
    pub fn check_partition_count(&self) -> Result<(), Failure> {
        let (name, needed) = (&self.target.name, self.partitions_named);
        let existing = self.target.partitions.len() as u64;
        if needed <= existing {
            return Ok(());
        }
        let existing = count(existing, "partition");
        let message = format!("topic {name:?} has {existing}, but the file needs {needed}");
        Err(Failure::new(Exit::Failed, message).hint(format!(
            "run `logctl topic add-partitions {name} --to {needed}`, or omit --keep-partitions"
        )))
    }

    fn check_topic(&mut self, line: &DumpLine, origin: &Origin) -> Result<(), Failure> {
        let Some(topic) = line.topic.as_ref().filter(|_| !self.merges_topics) else {
            return Ok(());
        };
        let first = self.source.get_or_insert_with(|| topic.clone());
        if first.as_str() == topic.as_str() {
            return Ok(());
        }
        let why = format!("it is from topic {topic:?}, but earlier lines are from {first:?}");
        Err(stop_at(origin, &why).hint(
            "select one topic with `jq -c 'select(.topic == \"NAME\")'`, or merge them with --ignore-field topic",
        ))
    }

    /// The source's producers would go on writing the key to its old partition, and never replace the restored record.
    fn check_partition(&self, line: &DumpLine, origin: &Origin) -> Result<(), Failure> {
        let key = line.record.key_bytes().filter(|_| self.keys_must_stay);
        let count = self.target.partitions.len();
        let chosen = key.and_then(|key| partition_of(KeyHash::default(), key, count));
        match line.partition.zip(chosen) {
            Some((named, chosen)) if named != chosen => {
                let why = format!(
                    "its key was in partition {named}, but the default partitioner moves it to partition {chosen} of the \
                     compacted topic"
                );
                Err(stop_at(origin, &why)
                    .hint("pass --keep-partitions, or the --partitioner of the topic's producers"))
            }
            _ => Ok(()),
        }
    }

    fn check_timestamp(&self, at: i64, origin: &Origin, now_ms: i64) -> Result<(), Failure> {
        let name = &self.target.name;
        match self.timestamps {
            TimestampPolicy::Replaced => {
                let why = format!(
                    "topic {name} has message.timestamp.type=LogAppendTime, which replaces its timestamp"
                );
                Err(stop_at(origin, &why).hint(
                    "set message.timestamp.type=CreateTime during the restore, or pass --ignore-field timestamp",
                ))
            }
            TimestampPolicy::ExpireAfter {
                retention_ms,
                is_assumed,
            } if now_ms.saturating_sub(at) > retention_ms => {
                let limit = match is_assumed {
                    true => "the default retention of 7 days, and the topic's own cannot be read without DescribeConfigs".to_owned(),
                    false => format!("retention.ms={retention_ms} of topic {name}, so it would expire at once"),
                };
                let why = format!(
                    "its timestamp {} is older than {limit}",
                    times::format_local(at)
                );
                Err(stop_at(origin, &why).hint(format!(
                    "keep such records with `logctl topic alter {name} -c retention.ms=-1`, or pass --accept-expired"
                )))
            }
            _ => Ok(()),
        }
    }
}
