//! Writes and reads a topic's first partition, batch by batch.

use super::requests::*;
use super::{Broker, until_seen};
use bytes::Bytes;
use logd::partition::RecordBatches;
use logd_proto::messages::*;
use logd_proto::record_batch::BatchHeader;
use std::collections::HashSet;

pub async fn alter(broker: &Broker, topic: &str, settings: &[(&str, &str)]) -> Result<(), String> {
    let changes: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, SET, Some(*value)))
        .collect();
    match alter_or_try(&mut broker.connect().await, (2, topic), &changes, false).await {
        (0, _) => Ok(()),
        (_, why) => Err(why),
    }
}

/// Returns the last batch's offset.
pub async fn write(leader: &Broker, topic: &str, batches: impl IntoIterator<Item = Bytes>) -> i64 {
    let (mut socket, mut offset) = (leader.connect().await, -1);
    for batch in batches {
        let request = produce(topic, -1, 30_000, vec![batch]);
        let attempt = async || produced(&mut socket, &request).await.remove(0);
        offset = until_seen("an acknowledgement", attempt, |response| {
            response.error_code == 0
        })
        .await
        .base_offset;
    }
    offset
}

/// Batches of one record, of 1 to 4 kB, whose timestamps are recent but not sorted.
pub fn batches(count: usize) -> impl Iterator<Item = Bytes> {
    let start = now_ms() - 10_000;
    (0..count).map(move |n| {
        batch_of(
            start + (n * 10 + n * 37 % 101) as i64,
            1_000 + n * 613 % 3_000,
        )
    })
}

/// Waits for records, an error or the end of the log.
pub async fn fetch_at(
    leader: &Broker,
    topic: &str,
    offset: i64,
    max_bytes: i32,
) -> fetch_response::PartitionData {
    let mut request = fetch(topic, offset, 1, 0);
    (request.isolation_level, request.max_bytes) = (1, max_bytes);
    let attempt = async || {
        ask(&mut leader.connect().await, &request, FETCH_VERSION)
            .await
            .responses
            .remove(0)
            .partitions
            .remove(0)
    };
    until_seen("a fetch", attempt, |p| {
        p.error_code != 0
            || offset >= p.last_stable_offset
            || p.records.as_ref().is_some_and(|r| !r.is_empty())
    })
    .await
}

/// A batch, and whether a `read_committed` consumer would skip it as aborted.
pub type ReadBatch = (BatchHeader, Bytes, bool);

/// From the log start to the last stable offset.
pub async fn read_all(leader: &Broker, topic: &str, max_bytes: i32) -> Vec<ReadBatch> {
    let earliest = async || listed(&mut leader.connect().await, topic, -2, 8).await;
    let mut offset = until_seen("a leader", earliest, |found| found.error_code == 0)
        .await
        .offset;
    let mut all = Vec::new();
    loop {
        let fetched = until_seen(
            "records",
            || fetch_at(leader, topic, offset, max_bytes),
            |p| p.error_code == 0,
        )
        .await;
        let (aborted, mut aborting) = (
            fetched.aborted_transactions.unwrap_or_default(),
            HashSet::new(),
        );
        for batch in RecordBatches::from_slices(fetched.records.into_iter().collect()) {
            let (header, bytes) = batch.expect("a batch");
            aborting.extend(
                aborted
                    .iter()
                    .filter(|a| a.first_offset == header.base_offset)
                    .map(|a| a.producer_id),
            );
            if header.attributes.is_control() {
                aborting.remove(&header.producer_id);
            }
            offset = header.next_offset();
            all.push((header, bytes, aborting.contains(&header.producer_id)));
        }
        if offset >= fetched.last_stable_offset {
            return all;
        }
    }
}

pub async fn assert_has(leader: &Broker, topic: &str, expected: &[ReadBatch]) {
    let outline = |all: &[ReadBatch]| {
        all.iter()
            .map(|(header, _, aborted)| (header.base_offset, *aborted))
            .collect::<Vec<_>>()
    };
    for max_bytes in [5_000, 1 << 20] {
        let read = read_all(leader, topic, max_bytes).await;
        assert_eq!(outline(&read), outline(expected), "{topic}");
        assert!(read == expected, "{topic} has other bytes");
    }
}
