//! Encodes a ShareFetch response without copying its records. The generated encoder needs them in one buffer, and copies that.

use bytes::Bytes;

use crate::api::EncodeError;
use crate::frame::{EncodedFrame, put_response_header};
use crate::messages::ShareFetchResponse;
use crate::messages::share_fetch_response::PartitionData;
use crate::wire::Gather;

/// Writes a response of version 1 or 2 with its header and size, and without unknown tagged fields.
///
/// `records` has the slices that follow each partition's own `records`, in the order of the response.
///
/// # Errors
/// When the response is too large for a frame.
pub fn encode_response(
    response: &ShareFetchResponse,
    records: Vec<Vec<Bytes>>,
    version: i16,
    correlation_id: i32,
) -> Result<EncodedFrame, EncodeError> {
    let (mut out, mut records) = (Gather::frame(), records.into_iter());
    put_response_header(&mut out, correlation_id, true);
    out.i32(response.throttle_time_ms);
    out.i16(response.error_code);
    out.nullable_string(true, response.error_message.as_deref());
    out.i32(response.acquisition_lock_timeout_ms);
    out.array_length(true, Some(response.responses.len()));
    for topic in &response.responses {
        out.uuid(topic.topic_id);
        out.array_length(true, Some(topic.partitions.len()));
        for partition in &topic.partitions {
            put_partition(&mut out, partition, records.next().unwrap_or_default());
        }
        out.no_tags(true);
    }
    out.array_length(true, Some(response.node_endpoints.len()));
    for endpoint in &response.node_endpoints {
        out.i32(endpoint.node_id);
        out.string(true, &endpoint.host);
        out.i32(endpoint.port);
        out.nullable_string(true, endpoint.rack.as_deref());
        out.no_tags(true);
    }
    out.no_tags(true);
    let message = "ShareFetch";
    let too_large = EncodeError::TooLarge { message, version };
    out.finish().map(EncodedFrame::new).ok_or(too_large)
}

fn put_partition(out: &mut Gather, partition: &PartitionData, records: Vec<Bytes>) {
    out.i32(partition.partition_index);
    out.i16(partition.error_code);
    out.nullable_string(true, partition.error_message.as_deref());
    out.i16(partition.acknowledge_error_code);
    out.nullable_string(true, partition.acknowledge_error_message.as_deref());
    out.i32(partition.current_leader.leader_id);
    out.i32(partition.current_leader.leader_epoch);
    out.no_tags(true);
    let bytes: usize = records.iter().map(Bytes::len).sum();
    out.bytes_length(true, Some(bytes.saturating_add(partition.records.len())));
    out.slice(partition.records.clone());
    records.into_iter().for_each(|slice| out.slice(slice));
    out.array_length(true, Some(partition.acquired_records.len()));
    for acquired in &partition.acquired_records {
        out.i64(acquired.first_offset);
        out.i64(acquired.last_offset);
        out.i16(acquired.delivery_count);
        out.no_tags(true);
    }
    out.no_tags(true);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::served::{ApiKey, Response};
    use crate::messages::share_fetch_response as parts;
    use crate::{Uuid, message};

    fn response(records: Bytes) -> ShareFetchResponse {
        let partition = message!(PartitionData {
            partition_index: 1,
            error_code: 2,
            error_message: Some("fetch".into()),
            acknowledge_error_code: 3,
            acknowledge_error_message: Some("acknowledge".into()),
            current_leader: message!(parts::LeaderIdAndEpoch {
                leader_id: 4,
                leader_epoch: 5
            }),
            records,
            acquired_records: vec![message!(parts::AcquiredRecords {
                first_offset: 6,
                last_offset: 7,
                delivery_count: 8
            })],
        });
        let topics = [PartitionData::default(), partition].map(|partition| {
            message!(parts::ShareFetchableTopicResponse {
                topic_id: Uuid::from_bytes([9; 16]),
                partitions: vec![partition]
            })
        });
        message!(ShareFetchResponse {
            throttle_time_ms: 10,
            error_code: 11,
            error_message: Some("whole".into()),
            acquisition_lock_timeout_ms: 12,
            responses: topics.into(),
            node_endpoints: vec![message!(parts::NodeEndpoint {
                node_id: 13,
                host: "host".into(),
                port: 14,
                rack: Some("rack".into())
            })],
        })
    }

    #[test]
    fn every_served_version_matches_the_generated_encoder_and_shares_the_records() {
        let slices = [3, 61, 1_000].map(|size| Bytes::from(vec![size as u8; size]));
        for version in ApiKey::ShareFetch.versions() {
            let records = vec![Vec::new(), slices[1..].to_vec()];
            let frame = encode_response(&response(slices[0].clone()), records, version, 7).unwrap();
            let generated = Response::from(response(slices.concat().into())).encode(version, 7);
            assert_eq!(frame.to_bytes(), generated.unwrap().to_bytes());
            assert_eq!(frame.chunks()[1].as_ptr(), slices[2].as_ptr());
        }
    }
}
