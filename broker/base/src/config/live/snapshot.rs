//! Configuration snapshots, their publisher and their readers.

use super::merge::{MergedConfig, merge};
use super::overrides::ConfigOverrides;
use super::throttled;
use crate::config::start::{Config, RawConfig};
use crate::config::topic::{Overlay, Source, TopicDefaults};
use crate::watch;
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::{info, warn};

/// The settings that this broker uses. Immutable: a change makes a new one.
#[derive(Debug, Clone)]
pub struct ConfigSnapshot {
    pub config: Config,
    /// Topics' defaults.
    pub topics: TopicDefaults,
    /// The overrides of every broker, this one included.
    pub overrides: Arc<ConfigOverrides>,
    /// The per-broker and cluster-wide overrides that are valid on this broker.
    pub(super) one: BTreeMap<String, String>,
    pub(super) all: BTreeMap<String, String>,
    /// The static configuration with the overrides applied.
    pub(super) raw: RawConfig,
}

impl ConfigSnapshot {
    /// Applies the overrides to the static `config`. Also returns the error of each rejected override.
    pub fn resolve(
        config: &Config,
        node: Option<i32>,
        overrides: Arc<ConfigOverrides>,
    ) -> (Self, Vec<String>) {
        let (mut one, mut all) = (
            node.map(|id| overrides.of(Some(id))).unwrap_or_default(),
            overrides.of(None),
        );
        let effective = all.iter().chain(&one);
        let effective = effective.map(|(k, v)| (k.clone(), v.clone())).collect();
        let MergedConfig {
            mut raw,
            config: mut changed,
            rejected,
        } = merge(config, &effective);
        raw.limits.max_connections = changed.limits.max_connections;
        changed.rpc.learner_bytes_per_second =
            throttled::limit(changed.rpc.learner_bytes_per_second, &overrides, node);
        one.retain(|name, _| !rejected.contains_key(name));
        all.retain(|name, _| !rejected.contains_key(name));
        let is_set = |name| one.contains_key(name) || all.contains_key(name);
        changed.limits.requests_in_flight_is_set |= is_set("logd.limits.requests_in_flight");
        let layers = [
            (Source::BrokerNow, &one),
            (Source::AllBrokersNow, &all),
            (Source::Broker, &config.written.kafka_names),
        ];
        let topics = TopicDefaults::new(&config.topics, Overlay::new(layers));
        let snapshot = Self {
            config: changed,
            topics,
            overrides,
            one,
            all,
            raw,
        };
        (
            snapshot,
            rejected.into_values().map(|e| e.to_string()).collect(),
        )
    }
}

/// The only writer of a broker's snapshots.
#[derive(Debug)]
pub struct ConfigPublisher {
    /// The static configuration.
    config: Arc<Config>,
    live: watch::Sender<Arc<ConfigSnapshot>>,
}

impl ConfigPublisher {
    /// Publishes a first snapshot, without overrides.
    pub fn new(config: Config) -> (Self, DynamicConfig) {
        let (snapshot, _) = ConfigSnapshot::resolve(&config, None, Arc::default());
        let (live, reader) = watch::channel(Arc::new(snapshot));
        let config = Arc::new(config);
        let handle = DynamicConfig {
            config: config.clone(),
            live: reader,
        };
        (Self { config, live }, handle)
    }

    /// Publishes a new snapshot, or returns false if the overrides are unchanged. `before_publish` sees
    /// the snapshot before any reader does.
    pub fn update(
        &self,
        node: i32,
        overrides: &Arc<ConfigOverrides>,
        before_publish: impl FnOnce(&ConfigSnapshot),
    ) -> bool {
        if *self.live.borrow().overrides == **overrides {
            return false;
        }
        let (snapshot, rejected) =
            ConfigSnapshot::resolve(&self.config, Some(node), overrides.clone());
        for why in rejected {
            warn!(
                why,
                "a setting of the cluster is not possible on this broker; unless it restricts access, it is left out here"
            );
        }
        before_publish(&snapshot);
        let before = self.live.send_replace(Arc::new(snapshot.clone()));
        if (&before.one, &before.all) != (&snapshot.one, &snapshot.all) {
            info!(of_this_broker = ?snapshot.one, of_all = ?snapshot.all, "settings as the cluster has them");
        }
        true
    }
}

/// A handle to the current snapshot.
#[derive(Debug, Clone)]
pub struct DynamicConfig {
    /// The static configuration.
    config: Arc<Config>,
    live: watch::Receiver<Arc<ConfigSnapshot>>,
}

impl DynamicConfig {
    pub fn snapshot(&self) -> Arc<ConfigSnapshot> {
        self.live.borrow().clone()
    }

    /// The settings under these overrides. The published snapshot lags behind the metadata, which a decision that
    /// cannot be undone must not.
    pub fn snapshot_for(&self, node: i32, overrides: &Arc<ConfigOverrides>) -> Arc<ConfigSnapshot> {
        let published = self.snapshot();
        match published.overrides == *overrides {
            true => published,
            false => {
                Arc::new(ConfigSnapshot::resolve(&self.config, Some(node), overrides.clone()).0)
            }
        }
    }

    /// Subscribes to new snapshots.
    pub fn watch(&self) -> watch::Receiver<Arc<ConfigSnapshot>> {
        self.live.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::values;

    fn overrides(all: &[(&str, &str)], of_two: &[(&str, &str)]) -> Arc<ConfigOverrides> {
        let mut overrides = ConfigOverrides::default();
        overrides.set(None, values(all));
        overrides.set(Some(2), values(of_two));
        Arc::new(overrides)
    }

    fn snapshot(
        node: i32,
        all: &[(&str, &str)],
        of_two: &[(&str, &str)],
    ) -> (ConfigSnapshot, Vec<String>) {
        let mut raw = RawConfig::default();
        raw.topics.default_partitions = 3;
        let config = Config::try_from(raw).unwrap();
        ConfigSnapshot::resolve(&config, Some(node), overrides(all, of_two))
    }

    #[test]
    fn one_brokers_setting_beats_that_of_all_beats_the_file_beats_the_default() {
        let partitions = |node, all: &[_], of_two: &[_]| {
            let (snapshot, rejected) = snapshot(node, all, of_two);
            assert_eq!(rejected, [""; 0]);
            snapshot.config.topics.default_partitions
        };
        let (all, one) = (&[("num.partitions", "5")], &[("num.partitions", "7")]);
        assert_eq!(partitions(2, &[], &[]), 3);
        assert_eq!(partitions(2, all, &[]), 5);
        assert_eq!(partitions(2, all, one), 7);
        assert_eq!(partitions(1, all, one), 5, "broker 2's is not broker 1's");
    }

    #[test]
    fn a_dynamic_request_limit_turns_extra_produce_requests_off() {
        let extra = |all: &[_]| {
            snapshot(1, all, &[])
                .0
                .config
                .limits
                .produce_requests_in_flight()
        };
        assert_eq!(extra(&[]), 1_024);
        assert_eq!(extra(&[("logd.limits.requests_in_flight", "5")]), 0);
    }

    #[test]
    fn kafkas_throttle_is_the_brokers_own_while_it_is_set() {
        let name = "leader.replication.throttled.rate";
        let rate = |of_two: &[_]| {
            snapshot(2, &[], of_two)
                .0
                .config
                .rpc
                .learner_bytes_per_second
        };
        let usual = rate(&[]);
        assert_eq!(rate(&[(name, "1000")]), 1_000);
        assert_eq!(rate(&[(name, "9223372036854775807")]), usual);
    }

    #[test]
    fn what_cannot_hold_here_is_left_out_and_everything_else_holds() {
        let (snapshot, rejected) = snapshot(
            1,
            &[
                ("group.max.session.timeout.ms", "5"),
                ("num.partitions", "4"),
                ("of.a.later.version", "1"),
                ("logd.storage.wal_budget_bytes", "1"),
            ],
            &[],
        );
        assert_eq!(snapshot.config.topics.default_partitions, 4);
        assert_eq!(snapshot.config.group.max_session_timeout_ms, 1_800_000);
        assert_eq!(rejected.len(), 3, "{rejected:?}");
        assert_eq!(snapshot.all.len(), 1);
    }

    #[test]
    fn values_that_only_fit_together_are_taken_together() {
        let both = [
            ("group.max.session.timeout.ms", "3000000"),
            ("group.min.session.timeout.ms", "2000000"),
        ];
        let (snapshot, rejected) = snapshot(1, &both, &[]);
        assert_eq!(rejected, [""; 0]);
        assert_eq!(snapshot.config.group.min_session_timeout_ms, 2_000_000);
    }

    #[test]
    fn who_reads_sees_the_next_settings_and_the_same_are_not_made_twice() {
        let (publisher, live) =
            ConfigPublisher::new(Config::try_from(RawConfig::default()).unwrap());
        let changed = overrides(&[("auto.create.topics.enable", "false")], &[]);
        assert!(live.snapshot().config.topics.auto_create);
        let mut calls = 0;
        assert!(publisher.update(1, &changed, |snapshot| {
            assert!(!snapshot.config.topics.auto_create);
            assert!(live.snapshot().config.topics.auto_create, "not yet");
            calls += 1;
        }));
        assert!(!live.snapshot().config.topics.auto_create);
        assert!(!publisher.update(1, &changed, |_| calls += 1));
        assert_eq!(calls, 1);
        assert!(publisher.update(1, &Arc::default(), |_| {}));
        assert!(
            live.snapshot().config.topics.auto_create,
            "the default again"
        );
    }

    #[test]
    fn more_connections_than_open_files_have_room_for_are_not_promised() {
        let mut config = Config::try_from(RawConfig::default()).unwrap();
        config.connections_room = 100;
        let (snapshot, _) = ConfigSnapshot::resolve(
            &config,
            Some(1),
            overrides(&[("max.connections", "5000")], &[]),
        );
        assert_eq!(snapshot.config.limits.max_connections, 100);
    }
}
