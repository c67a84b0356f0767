//! Quotas. Handles are looked up each time, since only a client that has to wait anyway pays for it.

use super::table::QUOTA_THROTTLES;
use super::{CORE, counter};
use metrics_exporter_prometheus::PrometheusRecorder;

/// Exports the counters at zero, because `increase()` misses the event that creates a series.
pub(super) fn register(recorder: &PrometheusRecorder) {
    for quota in [
        "producer_byte_rate",
        "consumer_byte_rate",
        "request_percentage",
        "controller_mutation_rate",
        "connection_creation_rate",
        "max.connection.creation.rate",
    ] {
        counter(recorder, &QUOTA_THROTTLES, &[quota]).increment(0);
    }
}

/// A client has exceeded a quota; `quota` is Kafka's name for it.
pub fn quota_exceeded(quota: &'static str) {
    counter(&CORE.recorder, &QUOTA_THROTTLES, &[quota]).increment(1);
}
