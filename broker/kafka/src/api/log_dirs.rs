//! DescribeLogDirs and AlterReplicaLogDirs, for a broker with one log directory.

use super::{RequestContext, Services, errors};
use logd_base::access::{Operation, Resource};
use logd_proto::collect::CollectBTree;
use logd_proto::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use logd_proto::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use logd_proto::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse,
};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, absolute};

/// From this version on, the response has a top-level error code.
const TOP_LEVEL_ERROR_SINCE: i16 = 3;

/// From this version on, the response has the disk's total and usable bytes.
const DISK_SPACE_SINCE: i16 = 4;

/// Not known, or not asked for.
const UNKNOWN: i64 = -1;

pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if !services.may(context, Operation::Describe, Resource::CLUSTER) {
        let (error_code, _) = errors::denied_on_cluster(Operation::Describe);
        return match context.version >= TOP_LEVEL_ERROR_SINCE {
            true => message!(DescribeLogDirsResponse { error_code }),
            false => DescribeLogDirsResponse::default(),
        };
    }
    let space = services.disk.space();
    // A failed disk ends the process, but a request may still come in before that.
    let code = match space.poisoned {
        None => ErrorCode::None,
        Some(_) => ErrorCode::KafkaStorageError,
    };
    let reports_space = context.version >= DISK_SPACE_SINCE;
    let bytes = |bytes: u64| match reports_space {
        true => i64::try_from(bytes).unwrap_or(i64::MAX),
        false => UNKNOWN,
    };
    let dir = message!(DescribeLogDirsResult {
        error_code: errors::to_wire(code),
        log_dir: services.identity.log_dir.as_str().into(),
        topics: topics(services, request),
        total_bytes: bytes(space.total_bytes),
        usable_bytes: bytes(space.free_bytes),
    });
    message!(DescribeLogDirsResponse { results: vec![dir] })
}

/// The partitions of the request that this broker has; others are left out.
fn topics(services: &Services, request: DescribeLogDirsRequest) -> Vec<DescribeLogDirsTopic> {
    let requested = request.topics.map(|topics| {
        let each = topics.into_iter().flat_map(|t| {
            let topic = t.topic.to_string();
            t.partitions
                .into_iter()
                .map(move |index| (topic.clone(), index))
        });
        each.collect_btree::<BTreeSet<(String, i32)>>()
    });
    let is_requested = |p: &Partition| {
        let requested = requested.as_ref();
        requested.is_none_or(|w| w.contains(&(p.topic().to_owned(), p.index())))
    };
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for partition in services.partitions.all() {
        if is_requested(&partition) {
            let size = i64::try_from(partition.size_bytes()).unwrap_or(i64::MAX);
            let entry = message!(DescribeLogDirsPartition {
                partition_index: partition.index(),
                partition_size: size,
            });
            let topic = partition.topic().to_owned();
            topics.entry(topic).or_default().push(entry);
        }
    }
    let entries = topics.into_iter().map(|(name, partitions)| {
        message!(DescribeLogDirsTopic {
            name: name.into(),
            partitions
        })
    });
    entries.collect()
}

/// Moves nothing: a replica is either in the requested directory already, or there is no such directory.
pub fn alter(
    services: &Services,
    context: &RequestContext,
    request: &AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = services.may(context, Operation::Alter, Resource::CLUSTER);
    // DescribeLogDirs reports the path as configured, while Kafka's tools document absolute paths.
    let own = Path::new(&services.identity.log_dir);
    let own_absolute = absolute(own).ok();
    // As in Kafka, the last mention of a partition counts.
    let mut codes: BTreeMap<&str, BTreeMap<i32, ErrorCode>> = BTreeMap::new();
    for dir in &request.dirs {
        let path = Path::new(dir.path.as_str());
        let exists = path == own || Some(path) == own_absolute.as_deref();
        for topic in &dir.topics {
            for &index in &topic.partitions {
                let code = match (allowed, exists) {
                    (false, _) => ErrorCode::ClusterAuthorizationFailed,
                    (true, false) => ErrorCode::LogDirNotFound,
                    (true, true) => replica_status(services, &topic.name, index),
                };
                codes
                    .entry(topic.name.as_str())
                    .or_default()
                    .insert(index, code);
            }
        }
    }
    let results = codes.into_iter().map(|(name, codes)| {
        let partitions = codes.into_iter().map(|(partition_index, code)| {
            message!(AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: errors::to_wire(code)
            })
        });
        message!(AlterReplicaLogDirTopicResult {
            topic_name: name.into(),
            partitions: partitions.collect()
        })
    });
    message!(AlterReplicaLogDirsResponse {
        results: results.collect()
    })
}

fn replica_status(services: &Services, topic: &str, index: i32) -> ErrorCode {
    match services.partition_by_name(topic, index) {
        Ok(_) => ErrorCode::None,
        // kafka-reassign-partitions retries on this code until the new replica exists.
        Err(ErrorCode::NotLeaderOrFollower) => ErrorCode::ReplicaNotAvailable,
        Err(code) => code,
    }
}
