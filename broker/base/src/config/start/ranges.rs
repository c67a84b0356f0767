//! The ranges of all numbers in the settings: one row each, so that no value is accepted that
//! cannot work.
//!
//! Not here: addresses and words (see `resolve`).

use super::error::ConfigError;
use super::raw::Raw;
use crate::config::units::Unit;

/// The longest time that a setting may have: beyond it, clocks overflow.
pub(super) const YEAR_MS: i128 = 366 * 24 * 3600 * 1000;

struct Row {
    key: &'static str,
    value: i128,
    min: i128,
    max: Option<i128>,
    /// The reason, if the range does not explain itself.
    because: &'static str,
}

fn from_to(key: &'static str, value: impl Into<i128>, min: i128, max: i128) -> Row {
    Row {
        max: Some(max),
        ..at_least(key, value, min)
    }
}

fn at_least(key: &'static str, value: impl Into<i128>, min: i128) -> Row {
    Row {
        key,
        value: value.into(),
        min,
        max: None,
        because: "",
    }
}

impl Row {
    fn because(self, because: &'static str) -> Row {
        Row { because, ..self }
    }

    fn holds(&self) -> bool {
        self.value >= self.min && self.max.is_none_or(|max| self.value <= max)
    }

    /// What is allowed, with numbers in a form of the caller's choice.
    fn allowed(&self, number: impl Fn(i128) -> String) -> String {
        let min = number(self.min);
        let range = match self.max {
            Some(max) if max == self.min => min,
            Some(max) => format!("from {min} to {}", number(max)),
            None => format!("at least {min}"),
        };
        format!("{range}{}", self.because)
    }

    fn refusal(self) -> ConfigError {
        ConfigError::Range {
            key: self.key,
            value: self.value.to_string(),
            allowed: self.allowed(|n| match with_unit(self.key, n) {
                Some(shown) if !shown.starts_with(&n.to_string()) => format!("{n} ({shown})"),
                _ => n.to_string(),
            }),
        }
    }
}

/// # Errors
/// The first setting that is out of its range.
pub(super) fn check_ranges(raw: &Raw) -> Result<(), ConfigError> {
    match rows(raw).find(|row| !row.holds()) {
        Some(row) => Err(row.refusal()),
        None => Ok(()),
    }
}

/// The range of a number beside these settings, as people write it: `from 1ms to 366d`. `None` for
/// what is no number, for numbers without a range, and where -1 means something, which the
/// setting's meaning says.
pub fn range_of(key: &str, raw: &Raw) -> Option<String> {
    let row = rows(raw).find(|row| row.key == key && row.min >= 0)?;
    Some(row.allowed(|n| with_unit(key, n).unwrap_or_else(|| n.to_string())))
}

/// The least and the greatest value of a number, while the other settings have their defaults.
pub(super) fn bounds_of(key: &str) -> Option<(i64, i64)> {
    let row = rows(&Raw::default()).find(|row| row.key == key)?;
    let max = row.max.map_or(Ok(i64::MAX), i64::try_from);
    i64::try_from(row.min).ok().zip(max.ok())
}

fn with_unit(key: &str, number: i128) -> Option<String> {
    Unit::of(key)?.shown(i64::try_from(number).ok()?)
}

fn rows(raw: &Raw) -> impl Iterator<Item = Row> {
    let rows = [
        topics(raw),
        broker(raw),
        balance(raw),
        auth(raw),
        zookeeper(raw),
        s3(raw),
        storage(raw),
        limits(raw),
    ];
    rows.into_iter().flatten()
}

fn balance(raw: &Raw) -> Vec<Row> {
    let b = &raw.balance;
    vec![
        from_to("balance.tolerance_percent", b.tolerance_percent, 2, 100),
        from_to("balance.interval_ms", b.interval_ms, 1_000, YEAR_MS),
        from_to("balance.max_moves", b.max_moves as i128, 2, 1_000).because(" (a swap takes two)"),
        from_to("balance.cooldown_ms", b.cooldown_ms, 0, YEAR_MS),
    ]
}

fn topics(raw: &Raw) -> Vec<Row> {
    let t = &raw.topics;
    vec![
        from_to("topics.default_partitions", t.default_partitions, 1, 10_000),
        from_to(
            "topics.default_replication_factor",
            t.default_replication_factor,
            0,
            32,
        ),
        from_to("topics.offsets_partitions", t.offsets_partitions, 1, 1_000),
        at_least(
            "topics.offsets_replication_factor",
            t.offsets_replication_factor,
            0,
        ),
        at_least(
            "topics.transactions_replication_factor",
            t.transactions_replication_factor,
            0,
        ),
        from_to(
            "topics.transactions_partitions",
            t.transactions_partitions,
            1,
            1_000,
        ),
        from_to(
            "topics.max_message_bytes",
            t.max_message_bytes as i128,
            1,
            i32::MAX.into(),
        ),
        from_to("topics.segment_bytes", t.segment_bytes, 1 << 20, 1 << 30),
        at_least("topics.retention_ms", t.retention_ms, -1).because(" (-1: for ever)"),
        at_least("topics.retention_bytes", t.retention_bytes, -1).because(" (-1: no limit)"),
    ]
}

fn broker(raw: &Raw) -> Vec<Row> {
    let (n, k, g, t) = (&raw.node, &raw.kafka, &raw.group, &raw.transactions);
    vec![
        from_to(
            "node.shutdown_timeout_ms",
            n.shutdown_timeout_ms,
            0,
            YEAR_MS,
        ),
        from_to(
            "kafka.connection_rate_max",
            i128::from(k.connection_rate_max),
            0,
            i32::MAX.into(),
        ),
        from_to(
            "kafka.fetch_max_bytes",
            k.fetch_max_bytes as i128,
            1024,
            1 << 30,
        ),
        at_least(
            "kafka.producer_id_expiration_ms",
            k.producer_id_expiration_ms,
            1,
        ),
        from_to(
            "group.initial_rebalance_delay_ms",
            g.initial_rebalance_delay_ms,
            0,
            YEAR_MS,
        ),
        from_to(
            "group.min_session_timeout_ms",
            g.min_session_timeout_ms,
            1,
            YEAR_MS,
        ),
        at_least(
            "group.max_session_timeout_ms",
            g.max_session_timeout_ms,
            g.min_session_timeout_ms.into(),
        )
        .because(" (group.min_session_timeout_ms)"),
        from_to(
            "group.consumer_session_timeout_ms",
            g.consumer_session_timeout_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "group.consumer_min_session_timeout_ms",
            g.consumer_min_session_timeout_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "group.consumer_max_session_timeout_ms",
            g.consumer_max_session_timeout_ms,
            g.consumer_min_session_timeout_ms.into(),
            i32::MAX.into(),
        )
        .because(" (group.consumer_min_session_timeout_ms)"),
        from_to(
            "group.consumer_heartbeat_interval_ms",
            g.consumer_heartbeat_interval_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "group.consumer_min_heartbeat_interval_ms",
            g.consumer_min_heartbeat_interval_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "group.consumer_max_heartbeat_interval_ms",
            g.consumer_max_heartbeat_interval_ms,
            g.consumer_min_heartbeat_interval_ms.into(),
            i32::MAX.into(),
        )
        .because(" (group.consumer_min_heartbeat_interval_ms)"),
        from_to(
            "group.consumer_assignment_interval_ms",
            g.consumer_assignment_interval_ms,
            0,
            crate::config::group::ASSIGNMENT_INTERVAL_MS_MAX.into(),
        ),
        at_least("group.max_size", g.max_size as i128, 1),
        at_least(
            "group.offsets_retention_minutes",
            g.offsets_retention_minutes,
            1,
        ),
        from_to(
            "transactions.max_timeout_ms",
            t.max_timeout_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "transactions.id_expiration_ms",
            t.id_expiration_ms,
            1,
            YEAR_MS,
        ),
    ]
}

fn auth(raw: &Raw) -> Vec<Row> {
    let a = &raw.auth;
    vec![
        from_to("auth.session_ms", a.session_ms, 0, YEAR_MS),
        from_to("oauth.skew_seconds", raw.oauth.skew_seconds, 0, 3_600),
        from_to("oauth.refresh_ms", raw.oauth.refresh_ms, 1_000, YEAR_MS),
        from_to("auth.failure_delay_ms", a.failure_delay_ms, 0, 10_000),
        from_to(
            "auth.frame_bytes_max",
            a.frame_bytes_max as i128,
            1024,
            16 << 20,
        ),
    ]
}

fn zookeeper(raw: &Raw) -> Vec<Row> {
    let z = &raw.zookeeper;
    let default_request_bytes = logd_proto::zookeeper::REQUEST_BYTES_MAX;
    vec![
        from_to(
            "zookeeper.min_session_timeout_ms",
            z.min_session_timeout_ms,
            1,
            i32::MAX.into(),
        ),
        from_to(
            "zookeeper.max_session_timeout_ms",
            z.max_session_timeout_ms,
            z.min_session_timeout_ms.into(),
            i32::MAX.into(),
        )
        .because(" (zookeeper.min_session_timeout_ms)"),
        at_least("zookeeper.max_tree_bytes", z.max_tree_bytes as i128, 1024),
        at_least("zookeeper.max_watch_bytes", z.max_watch_bytes as i128, 1024),
        from_to(
            "zookeeper.max_request_bytes",
            z.max_request_bytes as i128,
            default_request_bytes as i128,
            raw.limits
                .in_flight_bytes
                .clamp(default_request_bytes, 16 << 20) as i128,
        )
        .because(" (at most 16 MiB, and at most limits.in_flight_bytes)"),
        from_to(
            "zookeeper.container_check_interval_ms",
            z.container_check_interval_ms,
            1,
            YEAR_MS,
        ),
    ]
}

fn s3(raw: &Raw) -> Vec<Row> {
    vec![
        from_to("s3.garbage_delay_ms", raw.s3.garbage_delay_ms, 0, YEAR_MS),
        from_to("s3.upload_expiry_ms", raw.s3.upload_expiry_ms, 0, YEAR_MS),
    ]
}

fn storage(raw: &Raw) -> Vec<Row> {
    let s = &raw.storage;
    vec![
        at_least("storage.wal_budget_bytes", s.wal_budget_bytes, 128 << 20),
        at_least(
            "storage.tail_budget_bytes",
            s.tail_budget_bytes as i128,
            1 << 20,
        ),
        from_to(
            "storage.checkpoint_interval_ms",
            s.checkpoint_interval_ms,
            100,
            YEAR_MS,
        ),
        from_to(
            "storage.retention_check_interval_ms",
            s.retention_check_interval_ms,
            100,
            YEAR_MS,
        ),
        from_to(
            "storage.compaction_check_interval_ms",
            s.compaction_check_interval_ms,
            100,
            YEAR_MS,
        ),
        at_least(
            "storage.compaction_map_bytes",
            s.compaction_map_bytes as i128,
            1 << 20,
        ),
    ]
}

fn limits(raw: &Raw) -> Vec<Row> {
    let l = &raw.limits;
    vec![
        from_to(
            "limits.max_connections",
            l.max_connections as i128,
            1,
            1 << 20,
        ),
        at_least(
            "limits.max_connections_per_address",
            l.max_connections_per_address as i128,
            1,
        ),
        from_to(
            "limits.max_frame_bytes",
            l.max_frame_bytes as i128,
            1024,
            1 << 30,
        ),
        at_least(
            "limits.in_flight_bytes",
            l.in_flight_bytes as i128,
            l.max_frame_bytes as i128,
        )
        .because(" (limits.max_frame_bytes), or the largest frame could never arrive"),
        from_to(
            "limits.unread_bytes",
            l.unread_bytes as i128,
            1 << 20,
            1 << 50,
        ),
        from_to(
            "limits.requests_in_flight",
            l.requests_in_flight as i128,
            1,
            1_000,
        ),
        from_to(
            "limits.produce_requests_in_flight",
            l.produce_requests_in_flight,
            -1,
            100_000,
        ),
        from_to(
            "limits.fetch_sessions",
            l.fetch_sessions as i128,
            0,
            1 << 20,
        ),
        from_to(
            "limits.fetch_session_partitions",
            l.fetch_session_partitions as i128,
            0,
            1 << 30,
        ),
        from_to(
            "limits.group_lag_series",
            l.group_lag_series as i128,
            0,
            100_000,
        ),
        from_to("limits.idle_timeout_ms", l.idle_timeout_ms, 1, YEAR_MS),
        from_to(
            "limits.handshake_timeout_ms",
            l.handshake_timeout_ms,
            1,
            YEAR_MS,
        ),
        from_to(
            "limits.min_frame_bytes_per_second",
            l.min_frame_bytes_per_second,
            0,
            1 << 30,
        ),
        from_to(
            "limits.stalled_timeout_ms",
            l.stalled_timeout_ms,
            1,
            YEAR_MS,
        ),
    ]
}
