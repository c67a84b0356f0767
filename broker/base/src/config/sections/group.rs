//! `[group]`: consumer groups.

use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{INT_MAX, SettingType, YEAR_MS, settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

settings! {
    [group] RawGroup => GroupConfig {
        consumer: ConsumerSettings,
    };

    /// How long the first rebalance of an empty group waits for more members.
    initial_rebalance_delay_ms: i64 = 3_000, range 0..=YEAR_MS,
        alias "group.initial.rebalance.delay.ms", kind Kind::Int, dynamic;

    /// Minimum session timeout that a group member may request.
    min_session_timeout_ms: i64 = 6_000, range 1..=YEAR_MS, alias "group.min.session.timeout.ms",
        kind Kind::Int, dynamic;

    /// Maximum session timeout that a group member may request.
    max_session_timeout_ms: i64 = 1_800_000, alias "group.max.session.timeout.ms", kind Kind::Int,
        dynamic;

    /// Maximum number of members in a consumer group.
    max_size: usize = 10_000, min 1, alias "group.max.size", dynamic;

    /// Retention time for the committed offsets of an empty group.
    offsets_retention_minutes: i64 = 10_080, min 1, alias "offsets.retention.minutes",
        kind Kind::Int, dynamic => (offsets_retention_ms: i64 = minutes_to_millis);

    /// A member of the consumer protocol is removed after this long without a heartbeat.
    consumer_session_timeout_ms: i64 = 45_000, range 1..=INT_MAX,
        alias "group.consumer.session.timeout.ms", kind Kind::Int, dynamic => ();

    /// Minimum of a group's consumer.session.timeout.ms.
    consumer_min_session_timeout_ms: i64 = 45_000, range 1..=INT_MAX,
        alias "group.consumer.min.session.timeout.ms", kind Kind::Int, dynamic => ();

    /// Maximum of a group's consumer.session.timeout.ms.
    consumer_max_session_timeout_ms: i64 = 60_000, alias "group.consumer.max.session.timeout.ms",
        kind Kind::Int, dynamic => ();

    /// Heartbeat interval for members of the consumer protocol.
    consumer_heartbeat_interval_ms: i64 = 5_000, range 1..=INT_MAX,
        alias "group.consumer.heartbeat.interval.ms", kind Kind::Int, dynamic => ();

    /// Minimum of a group's consumer.heartbeat.interval.ms.
    consumer_min_heartbeat_interval_ms: i64 = 5_000, range 1..=INT_MAX,
        alias "group.consumer.min.heartbeat.interval.ms", kind Kind::Int, dynamic => ();

    /// Maximum of a group's consumer.heartbeat.interval.ms.
    consumer_max_heartbeat_interval_ms: i64 = 15_000,
        alias "group.consumer.max.heartbeat.interval.ms", kind Kind::Int, dynamic => ();

    /// Minimum time between two target assignments of a group.
    consumer_assignment_interval_ms: i64 = 1_000, range 0..=ASSIGNMENT_INTERVAL_MS_MAX,
        alias "group.consumer.assignment.interval.ms", kind Kind::Int, dynamic => ();

    /// How a group with members may change protocol: bidirectional, upgrade, downgrade or disabled.
    consumer_migration_policy: MigrationPolicy = MigrationPolicy::Bidirectional,
        alias "group.consumer.migration.policy", dynamic => ();
}

pub const ASSIGNMENT_INTERVAL_MS_MAX: i64 = 15_000;

fn minutes_to_millis(minutes: &i64) -> Result<i64, ConfigError> {
    Ok(minutes.saturating_mul(60_000))
}

/// Whether a group that has members may change from classic to consumer (upgrade), and back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl SettingType for MigrationPolicy {
    const KIND: Kind = Kind::String;
    type Literal = Self;
}

/// The `group.consumer.*` settings that apply to one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerSettings {
    pub session_timeout_ms: i64,
    pub min_session_timeout_ms: i64,
    pub max_session_timeout_ms: i64,
    pub heartbeat_interval_ms: i64,
    pub min_heartbeat_interval_ms: i64,
    pub max_heartbeat_interval_ms: i64,
    pub assignment_interval_ms: i64,
    pub migration_policy: MigrationPolicy,
}

impl From<&RawGroup> for ConsumerSettings {
    fn from(raw: &RawGroup) -> Self {
        Self {
            session_timeout_ms: raw.consumer_session_timeout_ms,
            min_session_timeout_ms: raw.consumer_min_session_timeout_ms,
            max_session_timeout_ms: raw.consumer_max_session_timeout_ms,
            heartbeat_interval_ms: raw.consumer_heartbeat_interval_ms,
            min_heartbeat_interval_ms: raw.consumer_min_heartbeat_interval_ms,
            max_heartbeat_interval_ms: raw.consumer_max_heartbeat_interval_ms,
            assignment_interval_ms: raw.consumer_assignment_interval_ms,
            migration_policy: raw.consumer_migration_policy,
        }
    }
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self::from(&RawGroup::default())
    }
}

pub const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

impl ConsumerSettings {
    /// Applies a group's configuration.
    pub fn with_overrides(mut self, overrides: Option<&BTreeMap<String, String>>) -> Self {
        for (name, value) in [
            (ASSIGNMENT_INTERVAL, &mut self.assignment_interval_ms),
            (HEARTBEAT_INTERVAL, &mut self.heartbeat_interval_ms),
            (SESSION_TIMEOUT, &mut self.session_timeout_ms),
        ] {
            *value = overrides
                .and_then(|set| set.get(name)?.parse().ok())
                .unwrap_or(*value);
        }
        // The two can be set independently, and a session must outlast the interval.
        if self.heartbeat_interval_ms >= self.session_timeout_ms {
            self.heartbeat_interval_ms = (self.session_timeout_ms / 3).max(1);
        }
        self
    }
}
