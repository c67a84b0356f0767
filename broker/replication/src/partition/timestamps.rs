//! From an offset to the timestamp of its record, for consumer lag in seconds.

use super::{Partition, ReadError, Registry};
use bytes::Bytes;
use logd_proto::Uuid;
use logd_proto::record_batch::{FirstRecord, first_record};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Bytes per read. A larger batch is read whole.
const READ_BYTES: usize = 4 << 10;

/// Reads per lookup. More than one is needed only to skip transaction markers and compacted records.
const READS_MAX: usize = 16;

/// The time limit for the lookups of one request, which run one at a time.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(1);

/// A topic id, a partition and an offset.
pub type LogPosition = (Uuid, i32, i64);

impl Partition {
    /// The timestamp of the first retained record at or after `offset`; `None` if there is none below the high
    /// watermark.
    async fn timestamp_at(&self, offset: i64) -> Result<Option<i64>, ReadError> {
        let offsets = self.offsets();
        let (mut from, end) = (offset.max(offsets.log_start), offsets.high_watermark);
        for _ in 0..READS_MAX {
            let (slices, next_offset) = self.slices(from, end, READ_BYTES).await?;
            if slices.is_empty() && next_offset <= from {
                return Ok(None);
            }
            // Decompression may take long.
            let search = move || first_record(Bytes::from(slices.concat()), from);
            let found = tokio::task::spawn_blocking(search).await;
            let found = found.map_err(|e| ReadError::Storage(e.to_string()))?;
            match found.map_err(|e| ReadError::Storage(format!("batch at offset {from}: {e}")))? {
                FirstRecord::Timestamp(timestamp) => return Ok(Some(timestamp)),
                FirstRecord::NotBefore(next) => from = next.max(next_offset),
            }
        }
        Err(ReadError::TimedOut)
    }
}

/// Looks up the first record at or after each position, in partitions that this broker leads. Returns the position's
/// index and the record's timestamp, or `None` at the end of the log. Omits what fails or exceeds the time limit.
pub async fn record_timestamps(
    registry: &Registry,
    positions: &[LogPosition],
) -> Vec<(usize, Option<i64>)> {
    let deadline = Instant::now() + LOOKUPS_TIMEOUT;
    let mut found = Vec::new();
    for (index, (topic, partition, offset)) in positions.iter().enumerate() {
        if Instant::now() >= deadline {
            break;
        }
        let replica = registry.get(topic, *partition);
        let Some(leader) = replica.filter(|replica| replica.leadership().serving) else {
            continue;
        };
        match timeout_at(deadline, leader.timestamp_at(*offset)).await {
            Ok(Ok(timestamp)) => found.push((index, timestamp)),
            error => tracing::debug!(?topic, partition, offset, ?error, "cannot read a timestamp"),
        }
    }
    found
}
