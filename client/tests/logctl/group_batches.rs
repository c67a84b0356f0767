//! `logctl group lag` and `group describe` with many groups: few requests, and a result for each group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use logd_proto::api::served::{ApiKey, Request, Response};
use logd_proto::messages::find_coordinator_response::Coordinator;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use logd_proto::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use logd_proto::messages::{
    ConsumerGroupDescribeResponse, DescribeGroupsResponse, FindCoordinatorResponse,
    ListOffsetsResponse, OffsetFetchRequest, OffsetFetchResponse, consumer_group_describe_response,
    describe_groups_response,
};
use logd_proto::{ErrorCode, message};
use serde_json::Value;

use crate::broker::Broker;
use crate::ca;
use crate::stub::{self, Stub, StubAction};

const GROUPS: i64 = 250;
const END_OFFSET: i64 = 1_000;
const DENIED: i64 = 107;

/// Each group is named after the offset that it has committed in partition 0 of topic `t`.
fn committed(request: &OffsetFetchRequest) -> OffsetFetchResponse {
    let offset = |id: &str| id.parse::<i64>().expect("a number");
    if request.groups.is_empty() {
        let partitions = vec![message!(OffsetFetchResponsePartition {
            committed_offset: offset(&request.group_id)
        })];
        let topics = vec![message!(OffsetFetchResponseTopic {
            name: "t".into(),
            partitions
        })];
        return message!(OffsetFetchResponse { topics });
    }
    // Nothing promises the order of the request.
    let groups = request.groups.iter().rev().map(|group| {
        let partitions = vec![message!(OffsetFetchResponsePartitions {
            committed_offset: offset(&group.group_id)
        })];
        let topics = vec![message!(OffsetFetchResponseTopics {
            name: "t".into(),
            partitions
        })];
        message!(OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics
        })
    });
    message!(OffsetFetchResponse {
        groups: groups.collect()
    })
}

fn respond(request: &Request, address: &str, batches: bool) -> StubAction {
    let response: Response = match request {
        Request::ApiVersions(_) if !batches => {
            let mut versions = stub::versions(2);
            for api in &mut versions.api_keys {
                match ApiKey::from_code(api.api_key) {
                    Some(ApiKey::FindCoordinator) => api.max_version = 3,
                    Some(ApiKey::OffsetFetch) => api.max_version = 7,
                    _ => {}
                }
            }
            versions.into()
        }
        Request::Metadata(_) => stub::metadata(&[address], Some("t"), &[1]).into(),
        Request::FindCoordinator(request) if !request.coordinator_keys.is_empty() => {
            let (host, port) = address.rsplit_once(':').expect("an address");
            let coordinators = request.coordinator_keys.iter().map(|key| {
                message!(Coordinator {
                    key: key.clone(),
                    host: host.into(),
                    port: port.parse().expect("a port"),
                })
            });
            message!(FindCoordinatorResponse {
                coordinators: coordinators.collect()
            })
            .into()
        }
        Request::ConsumerGroupDescribe(request) => {
            let groups = request.group_ids.iter().map(|id| {
                message!(consumer_group_describe_response::DescribedGroup {
                    group_id: id.clone(),
                    error_code: ErrorCode::GroupIdNotFound.code(),
                })
            });
            message!(ConsumerGroupDescribeResponse {
                groups: groups.collect()
            })
            .into()
        }
        Request::DescribeGroups(request) => {
            let groups = request.groups.iter().map(|id| {
                let code = match id.parse::<i64>() {
                    Ok(DENIED) => ErrorCode::GroupAuthorizationFailed,
                    _ => ErrorCode::None,
                };
                message!(describe_groups_response::DescribedGroup {
                    group_id: id.clone(),
                    group_state: "Empty".into(),
                    error_code: code.code(),
                })
            });
            message!(DescribeGroupsResponse {
                groups: groups.collect()
            })
            .into()
        }
        Request::OffsetFetch(request) => committed(request).into(),
        Request::ListOffsets(request) => {
            let is_end = request.topics[0].partitions[0].timestamp == -1;
            let offset = if is_end { END_OFFSET } else { 0 };
            let partitions = vec![message!(ListOffsetsPartitionResponse { offset })];
            let topics = vec![message!(ListOffsetsTopicResponse {
                name: "t".into(),
                partitions
            })];
            message!(ListOffsetsResponse { topics }).into()
        }
        // The lag in seconds stays unknown.
        Request::Fetch(_) => return StubAction::Disconnect,
        _ => return StubAction::Default,
    };
    StubAction::Respond(response)
}

/// Checks the lag of all groups, and returns the number of requests other than Metadata.
fn requests_for_all_lags(batches: bool) -> usize {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let broker = Stub::start(move |request, address| {
        if !matches!(request, Request::Metadata(_)) {
            counted.fetch_add(1, Ordering::SeqCst);
        }
        respond(request, address, batches)
    });
    let ids = Vec::from_iter((0..GROUPS).map(|number| number.to_string()));
    let (ids, address) = (ids.join(" "), &broker.address);
    let line = format!("group lag {ids} -o json --timeout 2m --brokers {address}");
    let home = tempfile::tempdir().expect("a directory");
    let shown = ca::run(home.path(), &Vec::from_iter(line.split(' ')));
    shown
        .code(1)
        .says("group \"107\": GROUP_AUTHORIZATION_FAILED");
    let rows = shown.json();
    let rows = rows.as_array().expect("rows");
    let lags = Vec::from_iter(rows.iter().filter_map(|row| row["lag"].as_i64()));
    let allowed = (0..GROUPS).filter(|number| *number != DENIED);
    assert_eq!(lags, Vec::from_iter(allowed.map(|at| END_OFFSET - at)));
    requests.load(Ordering::SeqCst)
}

#[test]
fn the_lag_of_many_groups_takes_few_requests() {
    let requests = requests_for_all_lags(true);
    assert!(requests < 50, "{requests}");
}

#[test]
fn a_broker_without_the_batched_versions_is_asked_for_each_group() {
    let requests = requests_for_all_lags(false);
    assert!(requests > 250, "{requests}");
}

#[test]
fn groups_are_described_together_as_they_are_alone() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(&Vec::from_iter(line.split(' ')));
    run("topic create t").code(0);
    broker.run_with(&["produce", "t"], "1\n2\n3\n").code(0);
    for (group, offset) in [("a", 0), ("b", 1), ("c", 1), ("d", 3)] {
        run(&format!(
            "group seek {group} --topic t --to {offset} --execute"
        ))
        .code(0);
    }
    // The age of a record grows between two commands.
    let without_age = |mut row: Value| {
        assert!(row["lag_seconds"].take().is_u64(), "{row}");
        if let Some(partitions) = row.get_mut("partitions").and_then(Value::as_array_mut) {
            for partition in partitions {
                partition["lag_seconds"] = Value::Null;
            }
        }
        row
    };
    for command in ["lag", "describe"] {
        let together = run(&format!("group {command} d a nobody b c a -o json"));
        let rows = together.code(1).says("\"nobody\" does not exist").json();
        for (index, id) in ["d", "a", "b", "c", "a"].into_iter().enumerate() {
            let alone = run(&format!("group {command} {id} -o json")).code(0).json();
            assert_eq!(
                without_age(rows[index].clone()),
                without_age(alone[0].clone())
            );
        }
    }
}
