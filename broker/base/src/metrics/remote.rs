//! Tiered storage and backup.

use super::table::{
    REMOTE_BACKUP_PROBLEMS, REMOTE_CACHE_BYTES, REMOTE_DAMAGED_OBJECTS, REMOTE_DOWNLOADED_BYTES,
    REMOTE_FAILING_TASKS, REMOTE_INTERVAL_SECONDS, REMOTE_LAG_BYTES, REMOTE_LAG_SECONDS,
    REMOTE_LOSSES, REMOTE_REQUESTS, REMOTE_STORED_BYTES, REMOTE_UPLOADED_BYTES,
};
use super::{CORE, counter, gauge};

#[derive(Debug, Clone, Copy)]
pub struct RemoteGauges {
    pub stored_bytes: u64,
    pub lag_bytes: u64,
    pub lag_ms: i64,
    pub interval_ms: i64,
    pub failing_tasks: usize,
    pub problems: usize,
    pub losses: usize,
    pub cache_bytes: usize,
}

pub fn set_remote_gauges(now: RemoteGauges) {
    for (metric, value) in [
        (&REMOTE_STORED_BYTES, now.stored_bytes as f64),
        (&REMOTE_LAG_BYTES, now.lag_bytes as f64),
        (&REMOTE_LAG_SECONDS, now.lag_ms as f64 / 1e3),
        (&REMOTE_INTERVAL_SECONDS, now.interval_ms as f64 / 1e3),
        (&REMOTE_FAILING_TASKS, now.failing_tasks as f64),
        (&REMOTE_BACKUP_PROBLEMS, now.problems as f64),
        (&REMOTE_LOSSES, now.losses as f64),
        (&REMOTE_CACHE_BYTES, now.cache_bytes as f64),
    ] {
        gauge(&CORE.recorder, metric, &[]).set(value);
    }
    // `increase()` misses the event that creates a series.
    for metric in [
        &REMOTE_DAMAGED_OBJECTS,
        &REMOTE_DOWNLOADED_BYTES,
        &REMOTE_UPLOADED_BYTES,
    ] {
        counter(&CORE.recorder, metric, &[]).increment(0);
    }
}

pub fn remote_request(operation: &'static str, is_ok: bool) {
    for (result, happened) in [("ok", is_ok), ("error", !is_ok)] {
        counter(&CORE.recorder, &REMOTE_REQUESTS, &[operation, result]).increment(happened.into());
    }
}

pub fn remote_uploaded(bytes: usize) {
    counter(&CORE.recorder, &REMOTE_UPLOADED_BYTES, &[]).increment(bytes as u64);
}

pub fn remote_downloaded(bytes: usize) {
    counter(&CORE.recorder, &REMOTE_DOWNLOADED_BYTES, &[]).increment(bytes as u64);
}

pub fn remote_damage_found() {
    counter(&CORE.recorder, &REMOTE_DAMAGED_OBJECTS, &[]).increment(1);
}
