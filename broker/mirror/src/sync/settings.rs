//! Which of a source topic's settings its mirror gets. Pure.

use crate::error::{MirrorError, Result};
use logd_base::config::topic::{
    TIMESTAMP_AFTER, TIMESTAMP_BEFORE, TIMESTAMP_DIFFERENCE, TopicConfig,
};
use logd_client_core::TopicConfigEntry;
use logd_cluster::Topic;
use logd_proto::collect::CollectBTree;
use std::collections::{BTreeMap, BTreeSet};

/// Copied even if they are the source's defaults: with this cluster's, records could be deleted, refused or timed differently.
const ESSENTIAL: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The same, but a value that logd does not accept is only reported. Retention deletes whole segments, so with smaller ones
/// a promoted topic would at once lose records that its source keeps.
const INHERITED: [&str; 7] = [
    "compression.type",
    "max.compaction.lag.ms",
    TIMESTAMP_AFTER,
    TIMESTAMP_BEFORE,
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.ms",
];

/// Prefixes of settings about a cluster's own replicas and bucket.
const CLUSTER_SPECIFIC: [&str; 7] = [
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "logd.",
    "min.insync.replicas",
    "remote.",
    "unclean.leader.",
];

#[derive(Debug, Default)]
pub struct MirrorSettings {
    pub copied: BTreeMap<String, String>,
    /// Those of [`INHERITED`] that the source's topic does not override.
    defaults: BTreeSet<String>,
    /// The topic's other own settings, as `name=value`.
    pub omitted: Vec<String>,
    pub is_tiered: bool,
}

impl MirrorSettings {
    pub fn of(mut source: Vec<TopicConfigEntry>) -> Result<Self> {
        let has_difference = source.iter().any(|setting| {
            setting.name == TIMESTAMP_DIFFERENCE && setting.is_override && setting.value.is_some()
        });
        // Kafka 3 shows its successors as unlimited while it applies. As overrides they would hide it.
        source.retain(|setting| {
            let is_successor = [TIMESTAMP_AFTER, TIMESTAMP_BEFORE].contains(&setting.name.as_str());
            let limit = setting.value.as_deref().and_then(|v| v.parse().ok());
            !(has_difference && is_successor && limit == Some(i64::MAX))
        });
        let mut settings = Self::default();
        for TopicConfigEntry {
            name,
            value,
            is_override: is_own,
            ..
        } in source
        {
            let is_essential = ESSENTIAL.contains(&name.as_str());
            let Some(value) =
                value.filter(|_| is_own || is_essential || INHERITED.contains(&name.as_str()))
            else {
                continue;
            };
            if !is_own && !is_essential {
                settings.defaults.insert(name.clone());
            }
            settings.is_tiered |=
                name == "remote.storage.enable" && value.eq_ignore_ascii_case("true");
            match TopicConfig::parse(&[(name.clone(), value.clone())].into()) {
                Err(error) if is_essential => return Err(MirrorError::retriable(error)),
                Ok(_)
                    if !CLUSTER_SPECIFIC
                        .iter()
                        .any(|prefix| name.starts_with(prefix)) =>
                {
                    drop(settings.copied.insert(name, value))
                }
                _ => settings.omitted.push(format!("{name}={value}")),
            }
        }
        Ok(settings)
    }

    /// A resync keeps the changes that were made here, such as tiering.
    pub fn for_new_topic(&self, replaced: Option<&Topic>) -> BTreeMap<String, Option<String>> {
        let Some((old, mirror)) = replaced.and_then(|old| Some((old, old.mirror.as_ref()?))) else {
            return self.changes_since(&BTreeMap::new(), &BTreeMap::new());
        };
        let kept = old
            .overrides
            .iter()
            .map(|(name, value)| (name.clone(), Some(value.clone())));
        let mut all: BTreeMap<_, _> = kept.collect_btree();
        all.extend(self.changes_since(&mirror.settings, &old.overrides));
        all.retain(|_, value| value.is_some());
        all
    }

    /// What the source has set or removed since the last copy. Changes made here to other settings stay.
    pub fn changes_since(
        &self,
        before: &BTreeMap<String, String>,
        local: &BTreeMap<String, String>,
    ) -> BTreeMap<String, Option<String>> {
        // A default that is not stored yet is no change on the source.
        let is_local = |name: &String| {
            self.defaults.contains(name) && !before.contains_key(name) && local.contains_key(name)
        };
        let changed = before
            .keys()
            .chain(self.copied.keys())
            .filter(|name| before.get(*name) != self.copied.get(*name) && !is_local(name));
        changed
            .map(|name| (name.clone(), self.copied.get(name).cloned()))
            .collect_btree()
    }
}

/// What the metadata stores as copied until `changes` have been applied. The essential ones among them count as never copied.
/// Otherwise, if the copy were interrupted and the source reverted them, the applied values would pass for local overrides.
pub fn stored_while_applying(
    before: &BTreeMap<String, String>,
    changes: &BTreeMap<String, Option<String>>,
) -> BTreeMap<String, String> {
    let mut stored = before.clone();
    stored.retain(|name, _| {
        !(ESSENTIAL.contains(&name.as_str()) && matches!(changes.get(name), Some(Some(_))))
    });
    stored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_copy_of_the_retention_is_repeated_even_if_the_source_reverts_it() {
        let with = |retention: &str, size: &str| {
            let pairs = [("retention.ms", retention), ("retention.bytes", size)];
            BTreeMap::from(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
        };
        let source = |retention| MirrorSettings {
            copied: with(retention, "-1"),
            ..MirrorSettings::default()
        };
        let (before, overridden) = (with("9000", "-1"), with("9000", "5"));
        let stored =
            stored_while_applying(&before, &source("1").changes_since(&before, &overridden));
        for local in [overridden, with("1", "5")] {
            for next in ["9000", "1", "7"] {
                let expected = BTreeMap::from([("retention.ms".to_owned(), Some(next.to_owned()))]);
                assert_eq!(source(next).changes_since(&stored, &local), expected);
            }
        }
    }

    #[test]
    fn unlimited_defaults_do_not_hide_the_timestamp_limit_of_kafka_3() {
        let setting = |name: &str, value: i64, is_own| TopicConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_string()),
            is_override: is_own,
            default: None,
            default_source: logd_client_core::ConfigSource::Default,
        };
        let source = vec![
            setting(TIMESTAMP_AFTER, i64::MAX, false),
            setting(TIMESTAMP_BEFORE, 20, true),
            setting(TIMESTAMP_DIFFERENCE, 10, true),
        ];
        let settings = MirrorSettings::of(source).unwrap();
        let config = TopicConfig::parse(&settings.copied).unwrap();
        assert_eq!(
            (config.timestamp_min(100), config.timestamp_max(100)),
            (80, 110)
        );
    }

    #[test]
    fn the_first_copy_of_a_default_keeps_a_local_override() {
        let with = |value: &str| BTreeMap::from([("segment.ms".to_owned(), value.to_owned())]);
        let (source, none) = (
            MirrorSettings {
                copied: with("1"),
                defaults: ["segment.ms".to_owned()].into(),
                ..MirrorSettings::default()
            },
            BTreeMap::new(),
        );
        assert_eq!(source.changes_since(&none, &none).len(), 1);
        assert_eq!(source.changes_since(&none, &with("2")).len(), 0);
        assert_eq!(source.changes_since(&with("3"), &with("2")).len(), 1);

        let overridden = MirrorSettings {
            defaults: BTreeSet::new(),
            ..source
        };
        assert_eq!(overridden.changes_since(&none, &with("2")).len(), 1);
    }
}
