//! Draws settings from their whole valid ranges. A new number or switch in one of [`SECTIONS`] is drawn without a
//! change here.

use crate::harness::broker::{Broker, DISK_BYTES};
use crate::harness::rng::Rng;
use crate::harness::topics::{COMPACTED, EXPIRING};
use logd::config::live::{Applies, SETTINGS, Setting};
use logd::config::topic::Kind;

/// The prefixes of the settings that the simulated parts of a broker read.
const SECTIONS: [&str; 5] = [
    "storage.",
    "topics.",
    "balance.",
    "rpc.learner",
    "node.shutdown",
];
/// A run writes too little to reach even their minimums, so [`configure`] draws smaller `DiskOptions` instead.
const SCALED_DOWN: [&str; 3] = [
    "storage.wal_file_bytes",
    "storage.wal_budget_bytes",
    "storage.tail_budget_bytes",
];
pub const PRODUCER_EXPIRATION: &str = "kafka.producer_id_expiration_ms";
pub const LEARNER_THROTTLE: &str = "rpc.learner_bytes_per_second";

/// One of the bounds, or a number of any magnitude. Those that a short run can reach are the most frequent.
pub fn number(rng: &mut Rng, min: i64, max: i64) -> i64 {
    let span = max.abs_diff(min);
    let bits = match rng.index(8) {
        0 => return min,
        1 => return max,
        2..4 => rng.range(0..u64::from(span.max(1).ilog2()) + 1),
        _ => rng.range(6..16),
    };
    min.saturating_add_unsigned((rng.next() >> (63 - bits)) % (span + 1))
}

fn drawn_settings() -> impl Iterator<Item = &'static Setting> {
    SETTINGS
        .iter()
        .filter(|setting| !SCALED_DOWN.contains(&setting.key))
        .filter(|setting| {
            SECTIONS
                .iter()
                .any(|section| setting.key.starts_with(section))
        })
}

fn value(rng: &mut Rng, setting: &Setting) -> String {
    let type_max = match setting.kind {
        Kind::Boolean => return rng.chance(500).to_string(),
        // A larger reserve is a disk that is always full.
        _ if setting.key == "storage.reserve_bytes" => DISK_BYTES as i64 / 4,
        Kind::Short => i16::MAX.into(),
        Kind::Int => i32::MAX.into(),
        _ => i64::MAX,
    };
    let (min, max) = setting.bounds.unwrap_or((0, i64::MAX));
    number(rng, min, max.min(type_max)).to_string()
}

/// Draws a broker's static configuration and its disk's options.
pub fn configure(rng: &mut Rng, broker: &mut Broker) {
    for setting in drawn_settings() {
        if rng.chance(600) {
            broker.settings.insert(setting.key, value(rng, setting));
        }
    }
    broker
        .settings
        .insert("node.rack", rng.pick(&["", "a", "b", "c"]).into());
    let disk = &mut broker.disk_options;
    disk.wal_file_bytes = 1 << rng.range(16..20);
    disk.wal_budget_bytes = disk.wal_file_bytes << rng.range(1..7);
    disk.tail_budget_bytes = 1 << rng.range(14..22);
    disk.bypass_bytes_min = 1 << rng.range(9..17);
    disk.open_segments_max = rng.pick(&[4, 8, 1_000]);
    broker.copier_delay_ms = rng.pick(&[0, 50, 500, 2_000]);
    broker.inline_bytes_max = rng.pick(&[2_000, usize::MAX, usize::MAX]);
    broker.has_tiny_key_map = false;
}

pub fn dynamic_setting(rng: &mut Rng) -> (&'static str, String) {
    let dynamic: Vec<_> = drawn_settings()
        .filter(|setting| setting.applies == Applies::AtOnce)
        .collect();
    let setting = rng.pick(&dynamic);
    (setting.key, value(rng, setting))
}

/// A topic setting that keeps the cleanup policy.
pub fn topic_setting(rng: &mut Rng, policy: u32) -> (&'static str, String) {
    let (name, min, max) = match (rng.index(6), policy) {
        (0, _) => return ("logd.single.copy.enable", rng.chance(800).to_string()),
        (1, _) => ("min.insync.replicas", 1, rng.pick(&[3, i32::MAX.into()])),
        (2, _) => ("segment.ms", 1, i64::MAX),
        (3, EXPIRING) => ("retention.ms", -1, i64::MAX),
        (4, EXPIRING) => ("retention.bytes", -1, i64::MAX),
        (3, COMPACTED) => ("delete.retention.ms", 0, i64::MAX),
        (4, COMPACTED) => ("min.compaction.lag.ms", 0, i64::MAX),
        _ => ("segment.bytes", 16 << 10, i32::MAX.into()),
    };
    (name, number(rng, min, max).to_string())
}
