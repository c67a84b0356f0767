//! Record timestamps across a broker's partitions, for consumer lag in seconds.

use super::PartitionRegistry;
use logd_proto::Uuid;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time limit for the lookups of one request, which run one at a time.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(1);

/// A topic id, a partition and an offset.
pub type LogPosition = (Uuid, i32, i64);

/// Looks up the first record at or after each position, in partitions that this broker leads. Returns the position's
/// index and the record's timestamp, or `None` at the end of the log. Omits what fails or exceeds the time limit.
pub async fn record_timestamps(
    registry: &PartitionRegistry,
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
        match timeout_at(deadline, leader.reader().timestamp_at(*offset)).await {
            Ok(Ok(timestamp)) => found.push((index, timestamp)),
            error => tracing::debug!(?topic, partition, offset, ?error, "cannot read a timestamp"),
        }
    }
    found
}
