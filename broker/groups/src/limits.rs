//! The settings that apply to one group.

use crate::event::Millis;
use logd_base::config::group::ConsumerSettings;

/// A group's effective settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLimits {
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: Millis,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: Millis,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: Millis,
    /// `group.max.size`
    pub members_max: usize,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: Millis,
    /// `group.consumer.*`, with the group's overrides.
    pub consumer: ConsumerSettings,
}

impl Default for GroupLimits {
    /// Kafka's defaults.
    fn default() -> GroupLimits {
        GroupLimits {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            members_max: usize::MAX,
            offset_metadata_bytes_max: 4096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            consumer: ConsumerSettings::default(),
        }
    }
}
