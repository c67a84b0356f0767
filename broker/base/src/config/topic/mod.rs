//! A topic's configuration under Kafka's own names.
//!
//! Promise: every name that Kafka knows is honoured, or refused with the reason. A third kind
//! promises nothing that we break: it is kept and shown as it was set, with the note that it has no
//! effect.
//! Invariant: a [`TopicConfig`] holds values that passed their table row; reading one cannot fail.
//! Not here: who may change a configuration, and where the broker's own defaults come from.

mod describe;
mod error;
mod overlay;
mod remote;
mod rule;
mod since;
mod table;

pub use super::described::{ConfigEntry, Kind, Layer, Source};
pub use describe::of_broker;
pub use error::ConfigError;
pub use overlay::{Overlay, check_default, default_without_effect, list_of, names_of_broker};
pub use remote::RemotePolicy;
pub use since::{in_sync_since, since};
pub use table::{BACKUP, SINGLE_COPY, TIMESTAMP_AFTER, TIMESTAMP_BEFORE, TIMESTAMP_DIFFERENCE};

use super::sections::topics::TopicsConfig;
use logd_proto::record_batch::{Codec, Compression, RecordRules};
use logd_storage::retention::RetentionPolicy;
use logd_storage::{LogOptions, PAYLOAD_BYTES_MAX};
use std::collections::BTreeMap;
use table::TABLE;

/// A broker's defaults for topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDefaults {
    pub max_message_bytes: usize,
    pub segment_bytes: u32,
    /// -1: for ever.
    pub retention_ms: i64,
    /// -1: without limit.
    pub retention_bytes: i64,
    /// What was set while brokers ran, which beats the above.
    pub overlay: Overlay,
}

impl TopicDefaults {
    pub(super) fn new(topics: &TopicsConfig, overlay: Overlay) -> Self {
        Self {
            max_message_bytes: topics.max_message_bytes,
            segment_bytes: topics.segment_bytes,
            retention_ms: topics.retention_ms,
            retention_bytes: topics.retention_bytes,
            overlay,
        }
    }
}

impl Default for TopicDefaults {
    fn default() -> Self {
        Self::new(&TopicsConfig::default(), Overlay::default())
    }
}

/// When a compacted topic's logs are due for compaction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionRules {
    pub dirty_ratio_min: f64,
    pub lag_min_ms: i64,
    pub lag_max_ms: i64,
}

/// Part of the description of a setting that has no effect.
pub const UNUSED: &str = "Kept for tools, without effect in logd.";

/// A topic's configuration, checked and resolved.
///
/// ```
/// use logd_base::config::topic::TopicConfig;
/// use std::collections::BTreeMap;
///
/// let asked = BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]);
/// let config = TopicConfig::parse(&asked).unwrap();
/// assert!(config.retention_policy().is_none(), "nothing ever expires");
///
/// let wrong = BTreeMap::from([("retention.mss".to_owned(), "1".to_owned())]);
/// let error = TopicConfig::parse(&wrong).unwrap_err().to_string();
/// assert!(error.contains("did you mean retention.ms?"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// What was set for the topic itself, by the table's names.
    asked: BTreeMap<&'static str, String>,
    defaults: TopicDefaults,
    segment_ms: i64,
    delete_retention_ms: i64,
    /// In millionths, so that configurations can be compared for equality.
    dirty_ratio_min_ppm: u32,
    compaction_lag_min_ms: i64,
    compaction_lag_max_ms: i64,
    deletes: bool,
    compacts: bool,
    min_insync_replicas: i64,
    single_copy: bool,
    remote: RemotePolicy,
    takes_dead_letters: bool,
    log_append_time: bool,
    /// `None`: as the producer sent it.
    stored_as: Option<Codec>,
    timestamp_before_ms_max: i64,
    timestamp_after_ms_max: i64,
    max_decompressed_bytes: usize,
    /// With the topic's own values in place of the broker's.
    effective: TopicDefaults,
}

const RATIO_PPM: f64 = 1e6;

impl TopicConfig {
    /// Checks what a client asked for. Values of the broker come in with [`TopicConfig::over`].
    ///
    /// # Errors
    /// The first name or value that cannot be honoured, and why.
    pub fn parse(asked: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let mut checked = BTreeMap::new();
        for (name, value) in asked {
            let row = row(name)?;
            checked.insert(row.name, row.check(value)?);
        }
        Ok(Self::resolve(checked, TopicDefaults::default()))
    }

    /// The broker's defaults, for what the topic does not set.
    pub fn defaults(&self) -> &TopicDefaults {
        &self.defaults
    }

    /// Whether the same was set for both topics, whatever their brokers' defaults are.
    pub fn asks_as(&self, other: &TopicConfig) -> bool {
        self.asked == other.asked
    }

    /// The same topic on a broker with these defaults.
    #[must_use]
    pub fn over(&self, defaults: &TopicDefaults) -> Self {
        Self::resolve(self.asked.clone(), defaults.clone())
    }

    fn resolve(asked: BTreeMap<&'static str, String>, defaults: TopicDefaults) -> Self {
        let text = |name: &str| {
            asked
                .get(name)
                .or_else(|| kafka_3_default(name, &asked))
                .map_or_else(|| default_of(name, &defaults), Clone::clone)
        };
        // The table has checked every value, its own defaults too, so the zero is never used.
        let number = |name: &str| text(name).parse::<i64>().unwrap_or(0);
        let policy = text("cleanup.policy");
        Self {
            segment_ms: number("segment.ms"),
            delete_retention_ms: number("delete.retention.ms"),
            dirty_ratio_min_ppm: (text("min.cleanable.dirty.ratio").parse().unwrap_or(1.0)
                * RATIO_PPM) as u32,
            compaction_lag_min_ms: number("min.compaction.lag.ms"),
            compaction_lag_max_ms: number("max.compaction.lag.ms"),
            deletes: policy.split(',').any(|p| p == "delete"),
            compacts: policy.split(',').any(|p| p == "compact"),
            min_insync_replicas: number("min.insync.replicas"),
            single_copy: text(SINGLE_COPY).eq_ignore_ascii_case("true"),
            remote: RemotePolicy::new(|name| text(name) == "true", number),
            takes_dead_letters: text("errors.deadletterqueue.group.enable") == "true",
            stored_as: stored_as(&text("compression.type"), |codec| {
                i32::try_from(number(&format!("compression.{codec}.level"))).ok()
            }),
            log_append_time: text("message.timestamp.type") == "LogAppendTime",
            timestamp_before_ms_max: number("message.timestamp.before.max.ms"),
            timestamp_after_ms_max: number("message.timestamp.after.max.ms"),
            max_decompressed_bytes: number("max.decompressed.message.bytes") as usize,
            effective: TopicDefaults {
                max_message_bytes: usize::try_from(number("max.message.bytes")).unwrap_or(0),
                segment_bytes: u32::try_from(number("segment.bytes")).unwrap_or(u32::MAX),
                retention_ms: number("retention.ms"),
                retention_bytes: number("retention.bytes"),
                overlay: Overlay::default(),
            },
            asked,
            defaults,
        }
    }

    /// Whether its values fit together. Values that were set without this check are used
    /// nevertheless.
    ///
    /// # Errors
    /// If they do not: which ones.
    pub fn check_together(&self) -> Result<(), ConfigError> {
        let (least, most) = (self.compaction_lag_min_ms, self.compaction_lag_max_ms);
        match least > most {
            true => Err(ConfigError::NeverCompacted { least, most }),
            false => Ok(()),
        }
    }

    /// How the log of a partition rolls its segments.
    pub fn log_options(&self) -> LogOptions {
        LogOptions {
            segment_bytes: self.effective.segment_bytes,
            // Records that must be compacted in time must not stay in the segment that grows.
            segment_ms: Some(match self.compacts {
                true => self.segment_ms.min(self.compaction_lag_max_ms),
                false => self.segment_ms,
            }),
        }
    }

    /// What expires; `None` if nothing does.
    pub fn retention_policy(&self) -> Option<RetentionPolicy> {
        let policy = RetentionPolicy {
            max_bytes: u64::try_from(self.effective.retention_bytes).ok(),
            max_age_ms: (self.effective.retention_ms >= 0).then_some(self.effective.retention_ms),
        };
        (self.deletes && policy != RetentionPolicy::default()).then_some(policy)
    }

    /// The largest batch, as the producer sent it. A topic may allow more than any disk takes in one piece.
    pub fn max_message_bytes(&self) -> usize {
        self.effective.max_message_bytes.min(PAYLOAD_BYTES_MAX)
    }

    /// The largest record in a compressed batch, after decompression.
    pub fn max_decompressed_bytes(&self) -> usize {
        self.max_decompressed_bytes
    }

    /// The latest timestamp a record may have at `now`. A broker that stamps records itself accepts
    /// any.
    pub fn timestamp_max(&self, now: i64) -> i64 {
        if self.log_append_time {
            i64::MAX
        } else {
            now.saturating_add(self.timestamp_after_ms_max)
        }
    }

    /// The earliest timestamp a record may have at `now`.
    pub fn timestamp_min(&self, now: i64) -> i64 {
        if self.log_append_time {
            i64::MIN
        } else {
            now.saturating_sub(self.timestamp_before_ms_max)
        }
    }

    /// What every record must satisfy. Each is looked at, as in Kafka: a record that does not decode
    /// would stop every consumer that comes to it, for as long as it is kept.
    pub fn record_rules(&self, now: i64) -> RecordRules {
        RecordRules {
            keys_required: self.compacts,
            timestamp_max: self.timestamp_max(now),
            timestamp_min: self.timestamp_min(now),
        }
    }

    /// Whether share groups may write their dead letters to it.
    pub fn takes_dead_letters(&self) -> bool {
        self.takes_dead_letters
    }

    /// How batches are stored, if not as the producer sent them.
    pub fn stored_as(&self) -> Option<Codec> {
        self.stored_as
    }

    pub fn log_append_time(&self) -> bool {
        self.log_append_time
    }

    /// Whether old records are deleted.
    pub fn deletes(&self) -> bool {
        self.deletes
    }

    /// When its logs are compacted; `None` if they are not.
    pub fn compaction_rules(&self) -> Option<CompactionRules> {
        // A default of the brokers can ask for compaction after tiering was enabled.
        (self.compacts && !self.remote.is_tiered).then(|| CompactionRules {
            dirty_ratio_min: f64::from(self.dirty_ratio_min_ppm) / RATIO_PPM,
            lag_min_ms: self.compaction_lag_min_ms,
            lag_max_ms: self.compaction_lag_max_ms,
        })
    }

    /// How long a tombstone stays after compaction has met it.
    pub fn delete_retention_ms(&self) -> i64 {
        self.delete_retention_ms
    }

    pub fn is_compacted(&self) -> bool {
        self.compacts
    }

    pub fn min_insync_replicas(&self) -> i64 {
        self.min_insync_replicas
    }

    pub fn remote(&self) -> &RemotePolicy {
        &self.remote
    }

    /// Checks a new or changed topic against the rules of tiered storage. For a new one, `before` is the default.
    ///
    /// # Errors
    /// The first rule that it breaks.
    pub fn check_remote(
        &self,
        before: &TopicConfig,
        has_bucket: bool,
        is_internal: bool,
    ) -> Result<(), ConfigError> {
        let enables = |name: &&str| {
            let is_on = |config: &Self| config.asked.get(name).is_some_and(|value| value == "true");
            is_on(self) && !is_on(before)
        };
        let checked = match [table::TIERED, BACKUP].into_iter().find(enables) {
            Some(name) if is_internal => Err(format!("{name} does not apply to internal topics")),
            Some(name) if !has_bucket => Err(format!(
                "{name}=true needs a bucket: set remote.url on every broker"
            )),
            _ => self.remote.check(&before.remote, self.compacts),
        };
        checked.map_err(ConfigError::Remote)
    }

    /// Whether a partition with two replicas may continue on one.
    pub fn single_copy(&self) -> bool {
        self.single_copy
    }
}

impl Default for TopicConfig {
    fn default() -> Self {
        Self::resolve(BTreeMap::new(), TopicDefaults::default())
    }
}

fn stored_as(word: &str, level: impl Fn(&str) -> Option<i32>) -> Option<Codec> {
    let (compression, level) = match word {
        "uncompressed" => (Compression::None, None),
        // Kafka's number for gzip's own default.
        "gzip" => (Compression::Gzip, level(word).filter(|l| *l >= 0)),
        "snappy" => (Compression::Snappy, None),
        "lz4" => (Compression::Lz4, None),
        "zstd" => (Compression::Zstd, level(word)),
        _ => return None,
    };
    Some(Codec { compression, level })
}

/// The topic's `message.timestamp.difference.max.ms`, if `name` is one of its successors.
fn kafka_3_default<'a>(name: &str, asked: &'a BTreeMap<&str, String>) -> Option<&'a String> {
    let is_successor = [table::TIMESTAMP_AFTER, table::TIMESTAMP_BEFORE].contains(&name);
    asked
        .get(table::TIMESTAMP_DIFFERENCE)
        .filter(|_| is_successor)
}

/// The value if the topic sets none: the broker's if it has one, the table's otherwise.
fn default_of(name: &str, defaults: &TopicDefaults) -> String {
    match defaults.overlay.get(name) {
        Some(set) => set.to_owned(),
        None => static_default_of(name, defaults),
    }
}

/// The same, as if nothing had been set while brokers ran.
fn static_default_of(name: &str, defaults: &TopicDefaults) -> String {
    match name {
        "max.message.bytes" => defaults.max_message_bytes.to_string(),
        "segment.bytes" => defaults.segment_bytes.to_string(),
        "retention.ms" => defaults.retention_ms.to_string(),
        "retention.bytes" => defaults.retention_bytes.to_string(),
        _ => table::find(name).map_or_else(String::new, |row| row.default.to_owned()),
    }
}

/// A configuration's kind, and its value if neither the topic nor the broker sets one.
///
/// # Errors
/// If there is no such configuration.
pub fn usual(name: &str) -> Result<(Kind, &'static str), ConfigError> {
    let row = row(name)?;
    Ok((row.kind, row.default))
}

fn row(name: &str) -> Result<&'static table::Row, ConfigError> {
    table::find(name).ok_or_else(|| ConfigError::Unknown {
        name: name.to_owned(),
        suggestion: table::nearest(name),
    })
}

/// Which of a topic's own settings have no effect, and why.
pub fn without_effect<'a>(
    names: impl IntoIterator<Item = &'a String>,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = names.into_iter().filter_map(|name| table::find(name));
    rows.filter(|row| row.is_unused)
        .map(|row| (row.name, row.meaning))
}

/// One row of documentation: name, default, what it takes, what it does here.
pub fn documentation() -> impl Iterator<Item = (&'static str, &'static str, String, &'static str)> {
    TABLE
        .iter()
        .map(|row| (row.name, row.default, row.rule.takes(), row.meaning))
}

#[cfg(test)]
mod tests;
