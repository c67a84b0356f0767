//! The S3 endpoint. No series exists until the endpoint is opened.

use super::histograms::Histogram;
use super::table::{
    S3_ABORTED_DOWNLOADS, S3_CONNECTIONS, S3_RECEIVED_BYTES, S3_REQUEST_SECONDS, S3_REQUESTS,
    S3_SENT_BYTES,
};
use super::{CORE, counter, gauge};
use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

type RequestSeries = (Counter, Histogram);

/// The handles of the endpoint's series.
pub struct S3Metrics {
    /// By operation and HTTP status.
    requests: Mutex<HashMap<(&'static str, u16), RequestSeries>>,
    received_bytes: Counter,
    sent_bytes: Counter,
    aborted_downloads: Counter,
    connections: Gauge,
}

impl S3Metrics {
    pub fn register() -> Self {
        let recorder = &CORE.recorder;
        Self {
            requests: Mutex::default(),
            received_bytes: counter(recorder, &S3_RECEIVED_BYTES, &[]),
            sent_bytes: counter(recorder, &S3_SENT_BYTES, &[]),
            aborted_downloads: counter(recorder, &S3_ABORTED_DOWNLOADS, &[]),
            connections: gauge(recorder, &S3_CONNECTIONS, &[]),
        }
    }

    pub fn request_answered(&self, operation: &'static str, status: u16, took: Duration) {
        let mut requests = self.requests.lock();
        let (count, seconds) = requests.entry((operation, status)).or_insert_with(|| {
            let labels = [operation, &status.to_string()];
            (
                counter(&CORE.recorder, &S3_REQUESTS, &labels),
                CORE.histograms.register(&S3_REQUEST_SECONDS, &[operation]),
            )
        });
        count.increment(1);
        seconds.record(took);
    }

    pub fn received(&self, bytes: usize) {
        self.received_bytes.increment(bytes as u64);
    }

    pub fn sent(&self, bytes: usize) {
        self.sent_bytes.increment(bytes as u64);
    }

    pub fn download_aborted(&self) {
        self.aborted_downloads.increment(1);
    }

    pub fn connection_opened(&self) {
        self.connections.increment(1.0);
    }

    pub fn connection_closed(&self) {
        self.connections.decrement(1.0);
    }
}
