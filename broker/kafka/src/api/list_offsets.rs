//! ListOffsets: finds the offset for a timestamp, or for one of Kafka's special timestamps.

use super::fetch::READ_COMMITTED;
use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{RequestContext, Services, errors};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use logd_proto::messages::list_offsets_request::ListOffsetsPartition;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use logd_proto::messages::{ListOffsetsRequest, ListOffsetsResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::{
    LeaderWait, LeaseSnapshot, Partition, ReadError, TimeOffset, TimeQuery,
};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// KIP-734.
const MAX_TIMESTAMP: i64 = -3;
/// KIP-405.
const EARLIEST_LOCAL: i64 = -4;
/// KIP-1005.
const LATEST_TIERED: i64 = -5;
/// KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Versions from which the special times exist.
const MAX_TIMESTAMP_SINCE: i16 = 7;
const EARLIEST_LOCAL_SINCE: i16 = 8;
const LATEST_TIERED_SINCE: i16 = 9;
const EARLIEST_PENDING_UPLOAD_SINCE: i16 = 11;

/// From this version on, the response has a leader epoch.
const LEADER_EPOCH_SINCE: i16 = 4;

/// Lookups of one request that run at once. One in the bucket takes several round trips.
const CONCURRENT_LOOKUPS: usize = 8;

const BUCKET_WAIT_MAX: Duration = Duration::from_secs(300);

const NO_OFFSET: TimeOffset = TimeOffset {
    offset: -1,
    timestamp: -1,
    leader_epoch: -1,
};

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let duplicates = match context.version {
        0 => HashSet::new(),
        _ => repeated_partitions(&request),
    };
    let committed_only = request.isolation_level == READ_COMMITTED;
    let mut resolver = TopicResolver::new(&services, &context, TopicAccess::ListOffsets);
    // The results in the request's order, and the positions of those that may have to wait.
    let (mut found, mut slow) = (Vec::new(), Vec::new());
    let view = services.cluster.view();
    let leases = services.cluster.peers.detector().lease_snapshot();
    for topic in &request.topics {
        let replicas = resolver
            .resolve(&view, TopicRef::Name(&topic.name))
            .map(|resolved| services.partitions_of(resolved));
        for requested in &topic.partitions {
            let partition = match &replicas {
                Err(code @ ErrorCode::TopicAuthorizationFailed) => Err(*code),
                _ if duplicates.contains(&(topic.name.as_str(), requested.partition_index)) => {
                    Err(ErrorCode::InvalidRequest)
                }
                Err(code) => Err(*code),
                Ok(replicas) => replicas.get(requested.partition_index),
            };
            found.push(partition.map(|partition| {
                end_if_confirmed(partition, requested, committed_only, &leases).unwrap_or_else(
                    || {
                        slow.push((found.len(), partition.clone(), requested));
                        NO_OFFSET
                    },
                )
            }));
        }
    }
    // Check concurrently, because each check may wait for a majority.
    let leader_wait = LeaderWait::default();
    let checks = slow.iter().map(|(_, partition, requested)| {
        check_leadership(partition, requested.current_leader_epoch, &leader_wait)
    });
    let leader_check = join_all(checks.collect::<Vec<_>>()).await;
    // KIP-1075: the client's timeout, if it sends one.
    let wait = match u64::try_from(request.timeout_ms) {
        Ok(ms @ 1..) => Duration::from_millis(ms),
        _ => {
            services
                .settings
                .snapshot()
                .config
                .remote
                .list_offsets_timeout
        }
    };
    let (deadline, context) = (Instant::now() + wait.min(BUCKET_WAIT_MAX), &context);
    let mut lookups = Vec::with_capacity(slow.len());
    for ((position, partition, requested), leader_check) in slow.into_iter().zip(leader_check) {
        lookups.push(async move {
            let found = async {
                leader_check?;
                let found = Box::pin(look_up(
                    &partition,
                    context,
                    requested,
                    committed_only,
                    deadline,
                ));
                Ok(without_mirrored_epoch(&partition, found.await?))
            };
            (position, found.await)
        });
    }
    let mut lookups = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS);
    while let Some((position, result)) = lookups.next().await {
        found[position] = result;
    }
    let mut found = found.into_iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (requested, found) in topic.partitions.iter().zip(&mut found) {
            let found = found.map_err(|e| errors::for_version(context.api, context.version, e));
            partitions.push(respond(requested.partition_index, found, context.version));
        }
        topics.push(message!(ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions
        }));
    }
    message!(ListOffsetsResponse { topics })
}

/// The partitions that a request names more than once.
fn repeated_partitions(request: &ListOffsetsRequest) -> HashSet<(&str, i32)> {
    let mut by_topic = HashMap::<&str, Vec<i32>>::new();
    for topic in &request.topics {
        let indexes = topic.partitions.iter().map(|p| p.partition_index);
        by_topic.entry(&topic.name).or_default().extend(indexes);
    }
    let mut repeated = HashSet::new();
    for (name, mut indexes) in by_topic {
        indexes.sort_unstable();
        let pairs = indexes.windows(2).filter(|pair| pair[0] == pair[1]);
        repeated.extend(pairs.map(|pair| (name, pair[0])));
    }
    repeated
}

/// The fast path: the end offset of a partition whose leadership is already confirmed. `None` for
/// any other request.
fn end_if_confirmed(
    partition: &Partition,
    requested: &ListOffsetsPartition,
    committed_only: bool,
    leases: &LeaseSnapshot,
) -> Option<TimeOffset> {
    if requested.timestamp != LATEST {
        return None;
    }
    let (leader_epoch, known) = (
        partition.lease().confirmed_epoch_at(leases)?,
        requested.current_leader_epoch,
    );
    let end = end_of(partition, committed_only, leader_epoch);
    (known < 0 || known == leader_epoch).then(|| without_mirrored_epoch(partition, end))
}

fn end_of(partition: &Partition, committed_only: bool, leader_epoch: i32) -> TimeOffset {
    TimeOffset {
        offset: partition.readable_end(committed_only),
        timestamp: -1,
        leader_epoch,
    }
}

/// Mirrored batches have lower epochs than ours, and librdkafka orders positions by their epochs first.
fn without_mirrored_epoch(partition: &Partition, mut found: TimeOffset) -> TimeOffset {
    let mirror = partition.mirror();
    if mirror.phase().is_some() && (mirror.is_mirroring() || found.offset < mirror.end_offset()) {
        found.leader_epoch = -1;
    }
    found
}

fn respond(
    partition_index: i32,
    found: Result<TimeOffset, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (code, at) = match found {
        Ok(at) => (ErrorCode::None, at),
        Err(code) => (code, NO_OFFSET),
    };
    message!(ListOffsetsPartitionResponse {
        partition_index,
        error_code: errors::to_wire(code),
        timestamp: at.timestamp,
        offset: at.offset,
        leader_epoch: if version >= LEADER_EPOCH_SINCE {
            at.leader_epoch
        } else {
            -1
        },
    })
}

/// Checks that this broker leads the partition in the epoch that the client knows.
async fn check_leadership(
    partition: &Partition,
    epoch: i32,
    wait: &LeaderWait,
) -> Result<(), ErrorCode> {
    match partition.reader().check_epoch(epoch, wait).await {
        Ok(()) => Ok(()),
        // A new leader does not know yet what is committed. This code makes the client retry here.
        Err(ReadError::NotLeader { .. }) if partition.election_state().leads => {
            Err(ErrorCode::OffsetNotAvailable)
        }
        Err(other) => Err(errors::read(&other)),
    }
}

async fn look_up(
    partition: &Partition,
    context: &RequestContext,
    requested: &ListOffsetsPartition,
    committed_only: bool,
    bucket_deadline: Instant,
) -> Result<TimeOffset, ErrorCode> {
    let code = |e: ReadError| errors::read(&e);
    let leader_epoch = partition.leadership().epoch;
    let offsets = partition.offsets();
    let since = |version| {
        if context.version >= version {
            Ok(())
        } else {
            Err(ErrorCode::UnsupportedVersion)
        }
    };
    let query = match requested.timestamp {
        LATEST => return Ok(end_of(partition, committed_only, leader_epoch)),
        EARLIEST => return Ok(with_epoch(partition, offsets.log_start)),
        EARLIEST_LOCAL => {
            since(EARLIEST_LOCAL_SINCE)?;
            let start = partition.tier().local_start();
            return Ok(with_epoch(partition, start));
        }
        LATEST_TIERED => {
            return since(LATEST_TIERED_SINCE)
                .map(|()| latest_tiered(partition).unwrap_or(NO_OFFSET));
        }
        EARLIEST_PENDING_UPLOAD => {
            since(EARLIEST_PENDING_UPLOAD_SINCE)?;
            return Ok(earliest_pending_upload(partition));
        }
        MAX_TIMESTAMP => {
            since(MAX_TIMESTAMP_SINCE)?;
            TimeQuery::MaxTimestamp
        }
        ms if ms >= 0 => TimeQuery::At(ms),
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    let search = partition.reader().offset_for_time(query);
    let found = match partition.reader().is_remote(offsets.log_start) {
        true => timeout_at(bucket_deadline, search)
            .await
            .unwrap_or(Err(ReadError::TimedOut)),
        false => search.await,
    };
    let found = found.map_err(code)?;
    // A `read_committed` consumer cannot read at or beyond the last stable offset yet.
    let found = found.filter(|at| !committed_only || at.offset < offsets.last_stable);
    Ok(found.unwrap_or_else(|| match context.version {
        // Version 0 asks where the log was at that time, and its clients take a missing offset for an error.
        0 => end_of(partition, committed_only, leader_epoch),
        _ => NO_OFFSET,
    }))
}

/// An offset with the epoch in which it was written. Clients order positions by epoch first, so a later one would hide
/// their progress. An offset in the bucket gets none, so that the response does not depend on the bucket.
fn with_epoch(partition: &Partition, offset: i64) -> TimeOffset {
    TimeOffset {
        offset,
        leader_epoch: partition.tier().epoch_at(offset).unwrap_or(-1),
        ..NO_OFFSET
    }
}

fn latest_tiered(partition: &Partition) -> Option<TimeOffset> {
    let manifest = partition
        .tier()
        .manifest()
        .filter(|_| partition.config().remote().is_tiered)?;
    Some(TimeOffset {
        offset: manifest.remote.end - 1,
        leader_epoch: manifest.last_epoch?,
        ..NO_OFFSET
    })
}

fn earliest_pending_upload(partition: &Partition) -> TimeOffset {
    if !partition.config().remote().is_tiered {
        return NO_OFFSET;
    }
    let uploaded = partition.tier().manifest().unwrap_or_default().remote.end;
    with_epoch(partition, uploaded.max(partition.offsets().log_start))
}
