//! Numbers that Kafka accepts but logd does not. Each becomes the nearest that logd accepts, with a warning, unless that
//! would weaken security, durability or retention: then it stays, and stops the start.

use super::translator::Translator;
use crate::config::raw::SETTINGS;
use crate::config::sections::limits::RawLimits;
use crate::config::start::ranges::bounds_of;
use crate::config::units::Unit;
use toml::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Adjust {
    Raise,
    Lower,
    Both,
}

const MAX_FRAME: &str = "limits.max_frame_bytes";
const IN_FLIGHT: &str = "limits.in_flight_bytes";

/// The settings that may be adjusted, and in which direction.
const ADJUSTABLE: &[(&str, Adjust)] = &[
    ("auth.frame_bytes_max", Adjust::Both),
    ("auth.session_ms", Adjust::Both),
    ("group.consumer_assignment_interval_ms", Adjust::Both),
    ("group.initial_rebalance_delay_ms", Adjust::Both),
    ("group.min_session_timeout_ms", Adjust::Both),
    ("kafka.connection_rate_max", Adjust::Both),
    ("kafka.fetch_max_bytes", Adjust::Both),
    ("kerberos.skew_seconds", Adjust::Lower),
    ("limits.fetch_sessions", Adjust::Both),
    ("limits.idle_timeout_ms", Adjust::Both),
    // With 0, Kafka admits nobody.
    ("limits.max_connections", Adjust::Lower),
    (MAX_FRAME, Adjust::Both),
    ("oauth.refresh_ms", Adjust::Both),
    ("oauth.skew_seconds", Adjust::Lower),
    // Very long intervals turn compaction and retention off.
    ("storage.compaction_check_interval_ms", Adjust::Raise),
    ("storage.retention_check_interval_ms", Adjust::Raise),
    ("storage.compaction_map_bytes", Adjust::Raise),
    ("topics.default_partitions", Adjust::Lower),
    ("topics.max_message_bytes", Adjust::Raise),
    ("topics.offsets_partitions", Adjust::Lower),
    ("topics.segment_bytes", Adjust::Both),
    ("topics.transactions_partitions", Adjust::Lower),
];

pub(super) fn fit(t: &mut Translator<'_>) {
    for (key, adjust) in ADJUSTABLE {
        let (Some(asked), Some((min, max))) = (number(t, key), bounds_of(key)) else {
            continue;
        };
        let fitted = match (*key, asked) {
            // Kafka never closes idle connections then.
            ("limits.idle_timeout_ms", ..0) => max,
            // To logd, 0 means no limit.
            ("kafka.connection_rate_max", 0) => 1,
            _ if asked < min && *adjust != Adjust::Lower => min,
            _ if asked > max && *adjust != Adjust::Raise => max,
            _ => asked,
        };
        if fitted != asked {
            replace(t, key, asked, fitted);
        }
    }
    request_memory(t);
}

/// Kafka does not limit the memory for requests by default. logd always does, to no less than the largest request.
fn request_memory(t: &mut Translator<'_>) {
    let defaults = RawLimits::default();
    let native_frame = t.native.get(MAX_FRAME).and_then(|n| n.parse().ok());
    let frame = number(t, MAX_FRAME).or(native_frame);
    let frame = frame.unwrap_or(defaults.max_frame_bytes as i64);
    let needed = frame.max(defaults.in_flight_bytes as i64);
    match number(t, IN_FLIGHT) {
        Some(asked @ ..=0) => replace(t, IN_FLIGHT, asked, needed),
        Some(asked) if asked < frame => replace(t, IN_FLIGHT, asked, frame),
        Some(_) => {}
        None => {
            let settings = &t.result.settings;
            let is_set = settings.iter().any(|s| s.0 == IN_FLIGHT);
            let origin = settings
                .iter()
                .find(|s| s.0 == MAX_FRAME)
                .map(|s| s.2.clone());
            if let Some(origin) = origin.filter(|_| !is_set && frame == needed) {
                t.imply(IN_FLIGHT, needed, &origin);
            }
        }
    }
}

/// The number that the translation has given a setting.
fn number(t: &Translator<'_>, key: &str) -> Option<i64> {
    let (_, value, _) = t.result.settings.iter().find(|s| s.0 == key)?;
    match (value, Unit::of(key)) {
        (Value::String(text), Some(unit)) => unit.read(text).ok(),
        (Value::String(text), None) => text.parse().ok(),
        _ => value.as_integer(),
    }
}

fn replace(t: &mut Translator<'_>, key: &str, asked: i64, fitted: i64) {
    let name = SETTINGS
        .iter()
        .find(|setting| setting.key == key)
        .map_or(key, |setting| setting.name);
    for (_, value, origin) in t.result.settings.iter_mut().filter(|s| s.0 == key) {
        *value = fitted.into();
        t.result.warnings.push(format!(
            "{origin}: logd does not support {name}={asked}, and uses {fitted}"
        ));
    }
}
