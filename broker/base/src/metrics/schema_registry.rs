//! The schema registry. No series exists in a cluster that does not use it.

use super::histograms::Histogram;
use super::table::{
    SCHEMA_REGISTRY_BYTES, SCHEMA_REGISTRY_REQUEST_SECONDS, SCHEMA_REGISTRY_REQUESTS,
    SCHEMA_REGISTRY_SUBJECTS, SCHEMA_REGISTRY_USAGE_RATIO, SCHEMA_REGISTRY_VERSIONS,
};
use super::{CORE, counter, set};
use metrics::Counter;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

type RequestSeries = (Counter, Histogram);

/// The series of requests, by operation and HTTP status.
#[derive(Default)]
pub struct SchemaRegistryMetrics(Mutex<HashMap<(&'static str, u16), RequestSeries>>);

impl SchemaRegistryMetrics {
    pub fn request_answered(&self, operation: &'static str, status: u16, took: Duration) {
        let mut requests = self.0.lock();
        let (count, seconds) = requests.entry((operation, status)).or_insert_with(|| {
            let (labels, histograms) = ([operation, &status.to_string()], &CORE.histograms);
            (
                counter(&CORE.recorder, &SCHEMA_REGISTRY_REQUESTS, &labels),
                histograms.register(&SCHEMA_REGISTRY_REQUEST_SECONDS, &[operation]),
            )
        });
        count.increment(1);
        seconds.record(took);
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct SchemaRegistryUsage {
    pub subjects: usize,
    pub versions: usize,
    pub bytes: usize,
    /// The used fraction of the nearest limit.
    pub ratio: f64,
}

pub fn set_schema_registry_usage(now: SchemaRegistryUsage) {
    set(&SCHEMA_REGISTRY_SUBJECTS, &[], now.subjects as f64);
    set(&SCHEMA_REGISTRY_VERSIONS, &[], now.versions as f64);
    set(&SCHEMA_REGISTRY_BYTES, &[], now.bytes as f64);
    set(&SCHEMA_REGISTRY_USAGE_RATIO, &[], now.ratio);
}
