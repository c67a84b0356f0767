//! The disk by itself: its sustained speed, and whether it still stalls after earlier work.

use super::load::Worker;
use anyhow::{Context, Result};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

const APPENDERS: usize = 4;
const APPEND_BYTES: usize = 4 << 20;

/// A virtual machine that returns freed page cache to its host stalls every two seconds, so this must be longer.
const QUIET_PERIOD: Duration = Duration::from_millis(2500);
const STALL: Duration = Duration::from_millis(50);
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// What a trial does about the disk. The default is nothing.
#[derive(Clone, Copy, Default)]
pub struct DiskChecks {
    pub settle_limit: Duration,
    /// Whether to settle before the trial, and not only after an eviction.
    pub settle_first: bool,
    pub baseline: bool,
}

/// Bytes per second of synced appends to new files. Unlike overwrites, they allocate blocks as a broker does.
pub async fn append_rate(directory: &Path, duration: Duration) -> Result<f64> {
    let block = rand::random::<[u8; 4096]>().repeat(APPEND_BYTES / 4096);
    let started = Instant::now();
    let mut appenders = Vec::new();
    for _ in 0..APPENDERS {
        let (mut file, block) = (tempfile::tempfile_in(directory)?, block.clone());
        appenders.push(Worker::spawn("appender", move |stop| -> io::Result<_> {
            let mut bytes: usize = 0;
            while bytes == 0 || !stop.get() {
                file.write_all(&block)?;
                file.sync_data()?;
                bytes += block.len();
            }
            Ok((bytes, file))
        })?);
    }
    tokio::time::sleep(duration).await;
    appenders.iter().for_each(Worker::request_stop);
    // Closing a file frees its blocks, which must not count.
    let mut written = Vec::new();
    for appender in appenders {
        written.push(
            appender
                .stop()
                .await?
                .context("cannot append to the disk")?,
        );
    }
    let bytes: usize = written.iter().map(|(bytes, _)| bytes).sum();
    Ok(bytes as f64 / started.elapsed().as_secs_f64())
}

/// Waits until small synced writes no longer stall. Returns false if that takes longer than `limit`.
pub async fn settle(directory: &Path, limit: Duration) -> Result<bool> {
    let file = tempfile::tempfile_in(directory)?;
    let started = Instant::now();
    let mut quiet_since = started;
    while started.elapsed() < limit {
        // The pause is timed too, because a stall can stop the whole machine.
        let probe = Instant::now();
        tokio::time::sleep(PROBE_INTERVAL).await;
        file.write_all_at(&[1; 4096], 0)
            .and_then(|()| file.sync_data())
            .context("cannot probe the disk")?;
        if probe.elapsed() > STALL {
            quiet_since = Instant::now();
        } else if quiet_since.elapsed() >= QUIET_PERIOD {
            return Ok(true);
        }
    }
    Ok(false)
}
