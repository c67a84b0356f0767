//! The brokers' defaults that decide how long a topic keeps its records, and whether they are backed up.
//!
//! They can come from the brokers' files, which are lost with the cluster, so every snapshot in the bucket has them.

use crate::context::{PEER_TIMEOUT, TieredContext};
use logd_base::config::topic::{BACKUP, Overlay, RemotePolicy, Source, TopicConfig, TopicDefaults};
use logd_cluster::ClusterState;
use logd_proto::rpc::backup::DescribeTopicDefaultsRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The settings by which a topic deletes records.
const RETENTION: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

type Settings = BTreeMap<String, String>;

/// What the operator has decided about the backup of a topic that is not internal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupChoice {
    Uploaded,
    /// By an explicit `logd.backup.enable=false`.
    Excluded,
    /// It is not uploaded, and nobody has said that its records may be lost.
    Undecided,
}

impl BackupChoice {
    /// `policy` comes from the topic's `overrides` alone, and `default` is [`RecordDefaults::backup`].
    pub fn of(policy: &RemotePolicy, overrides: &Settings, default: Option<bool>) -> Self {
        let own = overrides.get(BACKUP).map(|_| policy.is_backed_up);
        match (policy.is_tiered, own.or(default)) {
            (true, _) if !policy.is_copy_disabled => Self::Uploaded,
            (false, Some(true)) => Self::Uploaded,
            (_, Some(false)) => Self::Excluded,
            _ => Self::Undecided,
        }
    }
}

/// By the names of the topic settings. An unknown default is absent, and so is `logd.backup.enable` unless it was set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordDefaults(pub Settings);

impl RecordDefaults {
    pub fn of(defaults: &TopicDefaults) -> Self {
        Self::select(defaults, true)
    }

    /// Those that the metadata has for the whole cluster.
    pub fn dynamic(state: &ClusterState) -> Self {
        let defaults = TopicDefaults {
            overlay: Overlay::new([(Source::AllBrokersNow, &state.settings.all)]),
            ..TopicDefaults::default()
        };
        Self::select(&defaults, false)
    }

    fn select(defaults: &TopicDefaults, with_built_in: bool) -> Self {
        let mut selected = Settings::new();
        for entry in TopicConfig::default().over(defaults).described() {
            let is_set = entry.source() != Source::Default;
            let is_retention = RETENTION.contains(&entry.name.as_str());
            if (is_retention && (is_set || with_built_in)) || (entry.name == BACKUP && is_set) {
                selected.insert(entry.name.clone(), entry.value().to_owned());
            }
        }
        Self(selected)
    }

    /// This broker's, with the dynamic settings of `state`, which may not be in force yet.
    pub fn local(context: &TieredContext, state: &ClusterState) -> Self {
        let node = context.cluster.node_id();
        Self::of(&context.settings.snapshot_for(node, &state.settings).topics)
    }

    /// Those that apply to this cluster's records. A witness asks the brokers, because its own file applies to none.
    pub async fn of_cluster(context: &TieredContext, state: &ClusterState) -> Self {
        if !state.is_witness(context.cluster.node_id()) {
            return Self::local(context, state);
        }
        let request = DescribeTopicDefaultsRequest {};
        let responses = context.cluster.query_others(request, PEER_TIMEOUT);
        let mut defaults = Self::default();
        for (node, response) in responses.await {
            if let Some(response) = response.ok().filter(|_| !state.is_witness(node)) {
                defaults.0.extend(response.defaults);
                break;
            }
        }
        defaults.0.extend(Self::dynamic(state).0);
        defaults
    }

    /// False if they lack what the brokers' files said.
    pub fn are_known(&self) -> bool {
        RETENTION.iter().all(|name| self.0.contains_key(*name))
    }

    /// `logd.backup.enable`, if it was set.
    pub fn backup(&self) -> Option<bool> {
        self.0.get(BACKUP).map(|value| value == "true")
    }

    /// Adds the overrides with which a topic keeps its retention in a cluster that has the defaults `target`.
    pub fn keep_retention(&self, overrides: &mut Settings, target: &Self) {
        for (name, value) in &self.0 {
            if RETENTION.contains(&name.as_str()) && target.0.get(name) != Some(value) {
                overrides
                    .entry(name.clone())
                    .or_insert_with(|| value.clone());
            }
        }
    }

    /// A topic with these defaults; `None` if a setting is invalid.
    pub fn config(&self, overrides: &Settings) -> Option<TopicConfig> {
        let mut settings = self.0.clone();
        settings.extend(overrides.clone());
        TopicConfig::parse(&settings).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::BackupChoice::*;
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let pairs = pairs.iter();
        pairs.map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn only_an_explicit_setting_excludes_a_topic() {
        let (tiered, frozen) = (
            ("remote.storage.enable", "true"),
            ("remote.log.copy.disable", "true"),
        );
        // By the brokers' default: unset, false and true.
        for (overrides, expected) in [
            (&[][..], [Undecided, Excluded, Uploaded]),
            (&[(BACKUP, "False")], [Excluded; 3]),
            (&[(BACKUP, "true")], [Uploaded; 3]),
            (&[tiered], [Uploaded; 3]),
            (&[tiered, frozen], [Undecided, Excluded, Undecided]),
            (&[tiered, frozen, (BACKUP, "false")], [Excluded; 3]),
        ] {
            let overrides = settings(overrides);
            let config = TopicConfig::parse(&overrides).unwrap();
            let found = [None, Some(false), Some(true)]
                .map(|default| BackupChoice::of(config.remote(), &overrides, default));
            assert_eq!(found, expected, "{overrides:?}");
        }
    }

    #[test]
    fn a_topic_gets_the_inherited_retention_that_the_target_would_change() {
        let file = settings(&[("log.cleanup.policy", "compact"), (BACKUP, "false")]);
        let source = RecordDefaults::of(&TopicDefaults {
            retention_ms: -1,
            retention_bytes: 5,
            overlay: Overlay::new([(Source::Broker, &file)]),
            ..TopicDefaults::default()
        });
        let target = RecordDefaults::of(&TopicDefaults::default());
        assert_eq!((source.backup(), target.backup()), (Some(false), None));
        let mut overrides = settings(&[("retention.bytes", "7")]);
        source.keep_retention(&mut overrides, &target);
        let kept = [
            ("cleanup.policy", "compact"),
            ("retention.bytes", "7"),
            ("retention.ms", "-1"),
        ];
        assert_eq!(overrides, settings(&kept));
        assert!(source.are_known());
        assert!(!RecordDefaults::dynamic(&ClusterState::default()).are_known());
    }
}
