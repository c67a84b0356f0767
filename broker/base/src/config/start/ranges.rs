//! Checks numbers against their declared ranges, and against the ranges that depend on another setting.

use crate::config::error::ConfigError;
use crate::config::raw::{RawConfig, SETTINGS};
use crate::config::setting::{INT_MAX, Setting};
use crate::config::units::Unit;
use logd_proto::zookeeper::REQUEST_BYTES_MAX;

struct ValidRange {
    min: i64,
    max: i64,
    note: &'static str,
}

impl ValidRange {
    fn of(setting: &Setting, raw: &RawConfig) -> Option<Self> {
        let (group, limits) = (&raw.group, &raw.limits);
        let ((min, max), note) = match setting.key {
            "group.max_session_timeout_ms" => (
                (group.min_session_timeout_ms, i64::MAX),
                "(group.min_session_timeout_ms)",
            ),
            "group.consumer_max_session_timeout_ms" => (
                (group.consumer_min_session_timeout_ms, INT_MAX),
                "(group.consumer_min_session_timeout_ms)",
            ),
            "group.consumer_max_heartbeat_interval_ms" => (
                (group.consumer_min_heartbeat_interval_ms, INT_MAX),
                "(group.consumer_min_heartbeat_interval_ms)",
            ),
            "zookeeper.max_session_timeout_ms" => (
                (raw.zookeeper.min_session_timeout_ms.into(), INT_MAX),
                "(zookeeper.min_session_timeout_ms)",
            ),
            "zookeeper.max_request_bytes" => {
                let max = limits.in_flight_bytes.clamp(REQUEST_BYTES_MAX, 16 << 20);
                let note = "(at most 16 MiB, and at most limits.in_flight_bytes)";
                ((REQUEST_BYTES_MAX as i64, max as i64), note)
            }
            "limits.in_flight_bytes" => (
                (limits.max_frame_bytes as i64, i64::MAX),
                "(limits.max_frame_bytes), or the largest frame could never arrive",
            ),
            _ => (setting.bounds?, setting.range_note),
        };
        Some(Self { min, max, note })
    }

    fn by_key(key: &str, raw: &RawConfig) -> Option<Self> {
        Self::of(SETTINGS.iter().find(|setting| setting.key == key)?, raw)
    }

    fn describe(&self, format_number: impl Fn(i64) -> String) -> String {
        let min = format_number(self.min);
        let range = match self.max {
            i64::MAX => format!("at least {min}"),
            max if max == self.min => min,
            max => format!("from {min} to {}", format_number(max)),
        };
        format!("{range} {}", self.note).trim_end().to_owned()
    }
}

/// # Errors
/// The first setting that is out of its range.
pub(super) fn check_ranges(raw: &RawConfig) -> Result<(), ConfigError> {
    for (setting, value) in raw.entries() {
        if let Some(range) = ValidRange::of(setting, raw)
            && let Some(value) = value.get().as_integer()
            && !(range.min..=range.max).contains(&value)
        {
            return Err(ConfigError::Range {
                key: setting.key,
                value: value.to_string(),
                allowed: range.describe(|n| match with_unit(setting.key, n) {
                    Some(shown) if !shown.starts_with(&n.to_string()) => format!("{n} ({shown})"),
                    _ => n.to_string(),
                }),
            });
        }
    }
    Ok(())
}

/// A setting's range with units, such as `from 1ms to 366d`. `None` if it has none, or if it accepts -1, which
/// the description explains.
pub fn range_of(key: &str, raw: &RawConfig) -> Option<String> {
    let range = ValidRange::by_key(key, raw).filter(|range| range.min >= 0)?;
    Some(range.describe(|n| with_unit(key, n).unwrap_or_else(|| n.to_string())))
}

/// A setting's minimum and maximum, while the other settings have their defaults.
pub(super) fn bounds_of(key: &str) -> Option<(i64, i64)> {
    ValidRange::by_key(key, &RawConfig::default()).map(|range| (range.min, range.max))
}

fn with_unit(key: &str, number: i64) -> Option<String> {
    Unit::of(key)?.shown(number)
}
