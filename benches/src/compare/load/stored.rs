//! Reads the stored batches as they are, after a measurement.

use crate::compare::results::Batches;
use crate::compare::topics::Topics;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use logd_client::raw::RawConnection;
use logd_proto::messages::FetchRequest;
use logd_proto::messages::fetch_request::{FetchPartition, FetchTopic};
use logd_proto::record_batch::batches;
use logd_proto::{ErrorCode, message};

/// The last version that names topics by name.
const FETCH_VERSION: i16 = 12;
const RESPONSE_BYTES: i32 = 8 << 20;

/// Counts the batches from `start_offsets` to the end of each partition, and passes each to `check`.
pub async fn scan(
    topics: &Topics,
    start_offsets: &[i64],
    check: &mut dyn FnMut(&Bytes) -> Result<()>,
) -> Result<Batches> {
    let (leaders, end_offsets) = (topics.describe().await?, topics.end_offsets().await?);
    let mut counted = Batches::default();
    for (index, (topic, partition)) in topics.partitions().into_iter().enumerate() {
        let failure = |cause: &str| format!("cannot read {topic}/{partition} back: {cause}");
        let leader = leaders[index].leader;
        let leader = leader.with_context(|| failure("it has no leader"))?;
        let connection = RawConnection::open(&topics.client, leader).await?;
        let mut fetch_offset = start_offsets[index];
        while fetch_offset < end_offsets[index] {
            let partitions = vec![message!(FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: RESPONSE_BYTES,
            })];
            let request = message!(FetchRequest {
                max_bytes: RESPONSE_BYTES,
                topics: vec![message!(FetchTopic {
                    topic: topic.as_str().into(),
                    partitions,
                })],
            });
            let response = connection.call(&request, FETCH_VERSION).await?;
            let requested = fetch_offset;
            for data in response.responses.into_iter().flat_map(|t| t.partitions) {
                let code = ErrorCode::from_code(data.error_code);
                ensure!(code == ErrorCode::None, failure(&code.to_string()));
                for batch in batches(data.records.unwrap_or_default()) {
                    let (header, bytes) = batch?;
                    check(&bytes)?;
                    counted.add(&header);
                    fetch_offset = header.next_offset();
                }
            }
            ensure!(fetch_offset > requested, failure("a response is empty"));
        }
    }
    Ok(counted)
}
