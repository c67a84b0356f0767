//! The table of topic configurations: name, kind, default, what is taken, what it does.
//!
//! Promise: an accepted value is honoured, or promises nothing that we break and is said to have no
//! effect. Defaults are Kafka's, except where logd behaves differently: then the default says what
//! logd does.
//! Not here: what the values are used for, and how they may be spelled (`rule`).

use super::error::ConfigError;
use super::rule::Rule;
use crate::config::described::Kind;

/// A segment below this is mostly overhead: two files, two descriptors and a map each.
const SEGMENT_BYTES_MIN: i64 = 16 << 10;

/// Positions in a segment stay below what Kafka's own tools read.
const SEGMENT_BYTES_MAX: i64 = i32::MAX as i64;

/// The longest array that Java allocates.
const RECORD_BYTES_MAX: i64 = i32::MAX as i64 - 8;

#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    /// The broker's setting that is its default if the topic sets none; empty if Kafka has no such
    /// setting.
    pub broker_name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub rule: Rule,
    /// What it does, or why it does nothing.
    pub meaning: &'static str,
    /// It is kept and shown, but has no effect.
    pub is_unused: bool,
    /// What builds of the first feature levels take, where that is less.
    pub at_first: Option<Rule>,
    /// Builds below feature level 11 do not know the name.
    pub needs_level_11: bool,
    /// Kafka 4 removed it. It is shown only on a topic that sets it, and builds below feature level 17 do not know it.
    pub is_from_kafka_3: bool,
    /// The brokers' setting accepts numbers below the least one, and treats them as that one.
    pub brokers_take_less: bool,
}

impl Row {
    /// The value in the form it is shown.
    pub fn check(&self, value: &str) -> Result<String, ConfigError> {
        let value = value.trim();
        let read = match self.kind {
            Kind::Boolean => self.rule.read(&value.to_ascii_lowercase()),
            Kind::Int => match value.parse::<i64>() {
                Ok(number) => self.rule.read(&number.to_string()),
                Err(_) => None,
            },
            _ => self.rule.read(value),
        };
        read.ok_or_else(|| self.refusal(value))
    }

    /// The same for the brokers' default of this setting.
    pub fn check_of_brokers(&self, value: &str) -> Result<String, ConfigError> {
        match (self.rule, value.trim().parse::<i64>()) {
            (Rule::Int(least, _), Ok(less)) if self.brokers_take_less && less < least => {
                Ok(least.to_string())
            }
            _ => self.check(value),
        }
    }

    /// Whether builds of the first feature levels take the value too. They take fewer spellings.
    pub fn was_taken_at_first(&self, value: &str) -> bool {
        let rule = self.at_first.unwrap_or(self.rule);
        rule.read(value.trim()).is_some()
    }

    fn refusal(&self, value: &str) -> ConfigError {
        ConfigError::Invalid {
            name: self.name,
            value: value.to_owned(),
            expected: format!("{} is needed", self.rule.takes()),
        }
    }
}

const fn row(
    name: &'static str,
    broker_name: &'static str,
    kind: Kind,
    default: &'static str,
    rule: Rule,
    meaning: &'static str,
) -> Row {
    Row {
        name,
        broker_name,
        kind,
        default,
        rule,
        meaning,
        is_unused: false,
        at_first: None,
        needs_level_11: false,
        is_from_kafka_3: false,
        brokers_take_less: false,
    }
}

impl Row {
    const fn unused(mut self) -> Self {
        self.is_unused = true;
        self
    }

    const fn less_of_brokers(mut self) -> Self {
        self.brokers_take_less = true;
        self
    }

    const fn since_level_11(mut self) -> Self {
        self.needs_level_11 = true;
        self
    }

    const fn kafka_3(mut self) -> Self {
        self.is_from_kafka_3 = true;
        self
    }

    const fn at_first(mut self, rule: Rule) -> Self {
        self.at_first = Some(rule);
        self
    }
}

/// The setting that lets a partition with two replicas continue on one.
pub const SINGLE_COPY: &str = "logd.single.copy.enable";

pub const TIERED: &str = "remote.storage.enable";
pub const BACKUP: &str = "logd.backup.enable";

/// Kafka 3's limit for both directions, and the two settings whose default it is.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
pub const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
pub const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";

const FLAG: Rule = Rule::Word(&["true", "false"]);
const COPY_LAG: &str = "remote.upload_interval_ms and remote.object_bytes decide when to upload";
const THROTTLED: &str = "the replication throttle applies to all new replicas";
const FOREVER: &str = "9223372036854775807";

/// In the order of their names.
pub const TABLE: &[Row] = &[
    row(
        "cleanup.policy",
        "log.cleanup.policy",
        Kind::List,
        "delete",
        Rule::Policies,
        "delete: old segments expire. compact: records need keys, and the last record of each key \
         is kept",
    ),
    row(
        "compression.gzip.level",
        "compression.gzip.level",
        Kind::Int,
        "-1",
        Rule::Word(&["-1", "1", "2", "3", "4", "5", "6", "7", "8", "9"]),
        "compression level if compression.type is gzip; -1: the codec's default",
    ),
    row(
        "compression.lz4.level",
        "compression.lz4.level",
        Kind::Int,
        "9",
        Rule::Int(1, 17),
        "lz4 always uses the same compression level",
    )
    .unused()
    .at_first(Rule::Word(&["9"])),
    row(
        "compression.type",
        "compression.type",
        Kind::String,
        "producer",
        Rule::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "compression codec of stored batches; producer: keep the producer's codec, without \
         recompression",
    ),
    row(
        "compression.zstd.level",
        "compression.zstd.level",
        Kind::Int,
        "3",
        Rule::Int(-131_072, 22),
        "compression level if compression.type is zstd",
    ),
    row(
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        Kind::Long,
        "86400000",
        Rule::Int(0, i64::MAX),
        "how long a tombstone is retained after the first compaction that sees it",
    ),
    row(
        "errors.deadletterqueue.group.enable",
        "",
        Kind::Boolean,
        "false",
        FLAG,
        "whether share groups may use the topic for dead letters",
    )
    .since_level_11(),
    row(
        "file.delete.delay.ms",
        "log.segment.delete.delay.ms",
        Kind::Long,
        "0",
        Rule::Int(0, i64::MAX),
        "expired files are deleted at once",
    )
    .unused()
    .at_first(Rule::Word(&["0"])),
    row(
        "flush.messages",
        "log.flush.interval.messages",
        Kind::Long,
        "1",
        Rule::Int(1, i64::MAX),
        "every batch is fsynced before it is acknowledged, which satisfies any value",
    ),
    row(
        "flush.ms",
        "log.flush.interval.ms",
        Kind::Long,
        "0",
        Rule::Int(0, i64::MAX),
        "every batch is fsynced before it is acknowledged, which satisfies any value",
    )
    .less_of_brokers(),
    row(
        "follower.replication.throttled.replicas",
        "",
        Kind::List,
        "",
        Rule::Replicas,
        THROTTLED,
    )
    .unused()
    .at_first(Rule::Word(&[""])),
    row(
        "index.interval.bytes",
        "log.index.interval.bytes",
        Kind::Int,
        "0",
        Rule::Int(0, i32::MAX as i64),
        "every batch is indexed, which is denser than any value",
    ),
    row(
        "leader.replication.throttled.replicas",
        "",
        Kind::List,
        "",
        Rule::Replicas,
        THROTTLED,
    )
    .unused()
    .at_first(Rule::Word(&[""])),
    row(
        "local.retention.bytes",
        "log.local.retention.bytes",
        Kind::Long,
        "-2",
        Rule::Int(-2, i64::MAX),
        "with remote.storage.enable, uploaded segments leave the brokers above this size; -2: \
         retention.bytes; -1: no limit",
    )
    .at_first(Rule::Word(&["-2"])),
    row(
        "local.retention.ms",
        "log.local.retention.ms",
        Kind::Long,
        "-2",
        Rule::Int(-2, i64::MAX),
        "with remote.storage.enable, uploaded segments leave the brokers at this age; -2: \
         retention.ms; -1: never",
    )
    .at_first(Rule::Word(&["-2"])),
    row(
        BACKUP,
        BACKUP,
        Kind::Boolean,
        "false",
        FLAG,
        "records are uploaded to remote.url, and also stay on the brokers; if neither the topic nor the cluster sets it, a topic that is not tiered makes the backup incomplete",
    ),
    row(
        SINGLE_COPY,
        "",
        Kind::Boolean,
        "false",
        FLAG,
        "with two replicas and min.insync.replicas=1, a partition continues on one when the other \
         fails; records acknowledged meanwhile are on one disk",
    ),
    row(
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        Kind::Long,
        FOREVER,
        Rule::Int(1, i64::MAX),
        "age at which a record is due for compaction, regardless of the dirty ratio. The active \
         segment is never compacted and rolls only on a write, so an idle partition keeps its last \
         records",
    ),
    row(
        "max.decompressed.message.bytes",
        "max.decompressed.message.bytes",
        Kind::Int,
        "2147483639",
        Rule::Int(1, RECORD_BYTES_MAX),
        "maximum size of one record in a compressed batch, after decompression; checked on Produce",
    )
    .since_level_11(),
    row(
        "max.message.bytes",
        "message.max.bytes",
        Kind::Int,
        "1048588",
        Rule::Int(0, i32::MAX as i64),
        "maximum record batch size, as compressed by the producer; capped at 128 MiB",
    )
    .at_first(Rule::Int(1, 48 << 20)),
    row(
        "message.downconversion.enable",
        "",
        Kind::Boolean,
        "true",
        FLAG,
        "from Kafka 3; records are never converted to an older format",
    )
    .unused()
    .kafka_3(),
    row(
        "message.format.version",
        "",
        Kind::String,
        "3.0-IV1",
        Rule::KafkaVersion,
        "from Kafka 3; records always have message format 2",
    )
    .unused()
    .kafka_3(),
    row(
        TIMESTAMP_AFTER,
        "log.message.timestamp.after.max.ms",
        Kind::Long,
        "3600000",
        Rule::Int(0, i64::MAX),
        "how far a record's timestamp may be ahead of the broker's clock",
    ),
    row(
        TIMESTAMP_BEFORE,
        "log.message.timestamp.before.max.ms",
        Kind::Long,
        FOREVER,
        Rule::Int(0, i64::MAX),
        "how far a record's timestamp may be behind the broker's clock",
    ),
    row(
        TIMESTAMP_DIFFERENCE,
        "",
        Kind::Long,
        FOREVER,
        Rule::Int(0, i64::MAX),
        "from Kafka 3; if set, the topic's default for message.timestamp.after.max.ms and \
         message.timestamp.before.max.ms",
    )
    .kafka_3(),
    row(
        "message.timestamp.type",
        "log.message.timestamp.type",
        Kind::String,
        "CreateTime",
        Rule::Word(&["CreateTime", "LogAppendTime"]),
        "source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime)",
    ),
    row(
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
        Kind::Double,
        "0.5",
        Rule::Ratio,
        "compaction starts when more than this fraction of the cleanable bytes is dirty (not yet \
         compacted)",
    ),
    row(
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        Kind::Long,
        "0",
        Rule::Int(0, i64::MAX),
        "compaction skips segments whose newest record is younger than this, or has no timestamp",
    ),
    row(
        "min.insync.replicas",
        "min.insync.replicas",
        Kind::Int,
        "1",
        Rule::Int(1, i32::MAX as i64),
        "replicas that must fsync a batch before acks=all succeeds; a majority is always \
         required, even if this is lower. acks=all is rejected while the ISR is smaller. Capped \
         at the replication factor",
    ),
    row(
        "preallocate",
        "log.preallocate",
        Kind::Boolean,
        "true",
        FLAG,
        "segments are always preallocated, so that a full disk is noticed early",
    )
    .unused()
    .at_first(Rule::Word(&["true"])),
    row(
        "remote.copy.lag.bytes",
        "log.remote.copy.lag.bytes",
        Kind::Long,
        "-1",
        Rule::Int(-1, i64::MAX),
        COPY_LAG,
    )
    .unused()
    .since_level_11(),
    row(
        "remote.copy.lag.ms",
        "log.remote.copy.lag.ms",
        Kind::Long,
        "0",
        Rule::Int(-1, i64::MAX),
        COPY_LAG,
    )
    .unused()
    .since_level_11(),
    row(
        "remote.log.copy.disable",
        "",
        Kind::Boolean,
        "false",
        FLAG,
        "with remote.storage.enable, stops uploads; the bucket's records stay readable",
    )
    .at_first(Rule::Word(&["false"])),
    row(
        "remote.log.delete.on.disable",
        "",
        Kind::Boolean,
        "false",
        FLAG,
        "deletes the bucket's records once remote.storage.enable and logd.backup.enable are false",
    )
    .at_first(Rule::Word(&["false"])),
    row(
        TIERED,
        "",
        Kind::Boolean,
        "false",
        FLAG,
        "tiered storage: records are uploaded to remote.url, and read from there after local \
         retention. Not with compaction",
    )
    .at_first(Rule::Word(&["false"])),
    row(
        "retention.bytes",
        "log.retention.bytes",
        Kind::Long,
        "-1",
        Rule::Int(i64::MIN, i64::MAX),
        "above this size a partition's oldest segments are deleted; below 0: no limit",
    )
    .at_first(Rule::Int(-1, i64::MAX)),
    row(
        "retention.ms",
        "log.retention.ms",
        Kind::Long,
        "604800000",
        Rule::Int(-1, i64::MAX),
        "segments are deleted when their newest record is this old; -1: never",
    )
    .less_of_brokers(),
    row(
        "segment.bytes",
        "log.segment.bytes",
        Kind::Int,
        "134217728",
        Rule::Int(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX),
        "size at which a segment rolls",
    ),
    row(
        "segment.index.bytes",
        "log.index.size.max.bytes",
        Kind::Int,
        "10485760",
        Rule::Int(4, i32::MAX as i64),
        "an index is as large as its segment needs",
    )
    .unused()
    .at_first(Rule::Word(&["10485760"])),
    row(
        "segment.jitter.ms",
        "log.roll.jitter.ms",
        Kind::Long,
        "0",
        Rule::Int(0, i64::MAX),
        "segments roll without jitter",
    )
    .unused()
    .at_first(Rule::Word(&["0"])),
    row(
        "segment.ms",
        "log.roll.ms",
        Kind::Long,
        "604800000",
        Rule::Int(1, i64::MAX),
        "age at which a segment rolls",
    ),
    row(
        "unclean.leader.election.enable",
        "unclean.leader.election.enable",
        Kind::Boolean,
        "false",
        FLAG,
        "a replica that lacks acknowledged records is never elected automatically; an operator \
         can force a partition's recovery",
    )
    .unused()
    .at_first(Rule::Word(&["false"])),
];

pub fn find(name: &str) -> Option<&'static Row> {
    TABLE
        .binary_search_by(|row| row.name.cmp(name))
        .ok()
        .map(|at| &TABLE[at])
}

/// The name that was probably meant.
pub fn nearest(name: &str) -> Option<&'static str> {
    let likeness = |row: &&Row| strsim::jaro_winkler(row.name, name);
    let best = TABLE
        .iter()
        .max_by(|a, b| likeness(a).total_cmp(&likeness(b)))?;
    (likeness(&best) > 0.85).then_some(best.name)
}
