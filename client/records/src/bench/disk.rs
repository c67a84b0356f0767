//! Measures the raw speed of a disk, for comparison with the broker's results.

use std::path::PathBuf;
use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use logd_storage::{DiskSpeed, disk_speed};
use serde::Serialize;

#[derive(Clone, Debug, Serialize)]
pub struct DiskReport {
    synced: Vec<SyncedWrites>,
    paced: PacedWrites,
    #[serde(skip)]
    shown: String,
}

/// The throughput of unthrottled writes, each of which is synced before its writer continues.
#[derive(Clone, Debug, Serialize)]
struct SyncedWrites {
    write_bytes: usize,
    at_once: usize,
    bytes_per_second: f64,
}

/// The latency of writes at a fixed rate, measured from when each was due.
#[derive(Clone, Debug, Serialize)]
struct PacedWrites {
    write_bytes: usize,
    per_second: u32,
    p50_us: u64,
    p99_us: u64,
    max_us: u64,
}

impl DiskReport {
    /// Takes ten seconds or so.
    pub async fn measure(dir: PathBuf) -> Result<Self, Failure> {
        let measured = tokio::task::spawn_blocking(move || disk_speed(&dir)).await;
        let speed = measured
            .map_err(|error| error.to_string())
            .and_then(|speed| speed.map_err(|error| error.to_string()));
        speed
            .map(|speed| Self::from_speed(&speed))
            .map_err(|why| Failure::new(Exit::Failed, why))
    }

    fn from_speed(speed: &DiskSpeed) -> Self {
        let us = |d: Duration| u64::try_from(d.as_micros()).unwrap_or(u64::MAX);
        Self {
            synced: (speed.synced.iter())
                .map(|writes| SyncedWrites {
                    write_bytes: writes.bytes,
                    at_once: writes.depth,
                    bytes_per_second: writes.bytes_per_second,
                })
                .collect(),
            paced: PacedWrites {
                write_bytes: speed.paced.bytes,
                per_second: speed.paced.per_second,
                p50_us: us(speed.paced.median),
                p99_us: us(speed.paced.p99),
                max_us: us(speed.paced.longest),
            },
            shown: speed.to_string(),
        }
    }

    /// The results as human-readable text.
    pub fn text(&self) -> String {
        self.shown.clone()
    }
}
