//! Mirroring.

use super::table::{
    MIRROR_BYTES, MIRROR_FAILING_PARTITIONS, MIRROR_LAG_RECORDS, MIRROR_LAG_SECONDS,
    MIRROR_MISSED_RECORDS, MIRROR_OBSTACLES, MIRROR_REFUSED_RECORDS, MIRROR_STRANDED_RECORDS,
    MIRROR_SYNC_ERRORS,
};
use super::{CORE, counter, gauge};

#[derive(Debug, Clone, Copy, Default)]
pub struct MirrorSample {
    pub lag_records: i64,
    pub lag_ms: i64,
    pub failing_partitions: usize,
    pub sync_errors: usize,
    pub stranded_records: i64,
    /// These three are since the previous sample.
    pub copied_bytes: u64,
    pub missed_records: u64,
    pub refused_records: u64,
}

pub fn record_mirror_sample(link: &str, now: MirrorSample) {
    for (metric, value) in [
        (&MIRROR_LAG_RECORDS, now.lag_records as f64),
        (&MIRROR_LAG_SECONDS, now.lag_ms as f64 / 1e3),
        (&MIRROR_FAILING_PARTITIONS, now.failing_partitions as f64),
        (&MIRROR_SYNC_ERRORS, now.sync_errors as f64),
        (&MIRROR_STRANDED_RECORDS, now.stranded_records as f64),
    ] {
        gauge(&CORE.recorder, metric, &[link]).set(value);
    }
    counter(&CORE.recorder, &MIRROR_BYTES, &[link]).increment(now.copied_bytes);
    counter(&CORE.recorder, &MIRROR_MISSED_RECORDS, &[link]).increment(now.missed_records);
    counter(&CORE.recorder, &MIRROR_REFUSED_RECORDS, &[link]).increment(now.refused_records);
}

pub fn record_mirror_obstacles(link: &str, kind: &str, count: usize) {
    gauge(&CORE.recorder, &MIRROR_OBSTACLES, &[link, kind]).set(count as f64);
}
