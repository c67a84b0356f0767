//! Fetches what a [`Scanner`] asks for, one response at a time, and follows leader changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use logd_client_core::error::{AdminError, MetadataError};
use logd_client_core::inspect::records::{FetchedBatches, TopicReader};
use logd_client_core::{Admin, RetryPolicy, TopicInfo};

/// Decides what to read of one topic.
pub(super) trait Scanner: Send + 'static {
    /// The partitions and offsets to fetch next; none when the scan is complete.
    fn positions(&self) -> Vec<(i32, i64)>;

    /// Takes the batches from a partition's position on, and returns whether they advanced the scan. Runs on a blocking
    /// thread.
    fn process(&mut self, partition: i32, batches: FetchedBatches) -> bool;
}

/// Returns the scanner when it is complete. Fails if it makes no progress for `timeout`.
pub(super) async fn scan<S: Scanner>(
    admin: &Admin,
    topic: &TopicInfo,
    read_committed: bool,
    mut scanner: S,
    timeout: Duration,
) -> Result<S, AdminError> {
    let reader = TopicReader::new(admin, &topic.name, read_committed);
    let (mut topic, mut failures, mut progressed_at) = (topic.clone(), 0, Instant::now());
    loop {
        let positions = scanner.positions();
        if positions.is_empty() {
            return Ok(scanner);
        }
        let (mut has_progressed, mut failure) = (false, None);
        for (leader, positions) in by_leader(&topic, positions) {
            let Some(leader) = leader else {
                let (topic, partition) = (topic.name.clone(), positions[0].0);
                failure = Some(MetadataError::NoLeader { topic, partition }.into());
                continue;
            };
            let mut fetched = Vec::new();
            let results = reader.fetch(leader, &positions, timeout / 2).await;
            for ((partition, _), result) in positions.into_iter().zip(results) {
                match result {
                    Ok(batches) => fetched.push((partition, batches)),
                    Err(error) if error.is_retriable() => failure = Some(error),
                    Err(error) => return Err(error),
                }
            }
            let processing = tokio::task::spawn_blocking(move || {
                for (partition, batches) in fetched {
                    has_progressed |= scanner.process(partition, batches);
                }
                (scanner, has_progressed)
            });
            (scanner, has_progressed) = processing.await.map_err(|_| no_records(&topic))?;
        }
        if has_progressed {
            (failures, progressed_at) = (0, Instant::now());
        } else if progressed_at.elapsed() >= timeout {
            return Err(failure.unwrap_or_else(|| no_records(&topic)));
        } else {
            failures += 1;
            tokio::time::sleep(RetryPolicy::default().backoff(failures)).await;
            topic = admin.describe_topic(&topic.name).await?;
        }
    }
}

fn by_leader(
    topic: &TopicInfo,
    positions: Vec<(i32, i64)>,
) -> BTreeMap<Option<i32>, Vec<(i32, i64)>> {
    let mut grouped: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (partition, offset) in positions {
        let info = topic.partitions.iter().find(|info| info.index == partition);
        let entry = grouped.entry(info.and_then(|info| info.leader));
        entry.or_default().push((partition, offset));
    }
    grouped
}

fn no_records(topic: &TopicInfo) -> AdminError {
    let name = &topic.name;
    let subject = format!("the records of topic {name:?}; a quota may be throttling you");
    AdminError::Missing { subject }
}
