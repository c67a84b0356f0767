//! ListOffsets: from a time, or one of Kafka's special times, to an offset.

use super::fetch::READ_COMMITTED;
use super::{Context, Services, errors};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use logd_base::access::{Kind, Operation};
use logd_proto::messages::list_offsets_request::ListOffsetsPartition;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use logd_proto::messages::{ListOffsetsRequest, ListOffsetsResponse};
use logd_proto::{ErrorCode, message};
use logd_replication::partition::{Partition, ReadError, TimeOffset, TimeQuery};
use std::collections::HashSet;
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

/// Versions from which an answer has a leader epoch.
const LEADER_EPOCH_SINCE: i16 = 4;

/// Lookups of one request that run at once. One in the bucket takes several round trips.
const CONCURRENT_LOOKUPS: usize = 8;

const BUCKET_WAIT_MAX: Duration = Duration::from_secs(300);

const NOTHING: TimeOffset = TimeOffset {
    offset: -1,
    timestamp: -1,
    leader_epoch: -1,
};

pub async fn answer(
    services: Arc<Services>,
    context: Context,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let mut seen = HashSet::new();
    let wanted = request.topics.iter().flat_map(|t| {
        t.partitions
            .iter()
            .map(|p| (t.name.clone(), p.partition_index))
    });
    let twice: HashSet<_> = wanted.filter(|key| !seen.insert(key.clone())).collect();
    let committed_only = request.isolation_level == READ_COMMITTED;
    let mut shown = services.question(&context, Operation::Describe, Kind::Topic);
    let mut led = Vec::new();
    for topic in &request.topics {
        let allowed = shown.check(&topic.name);
        for wanted in &topic.partitions {
            let partition = match allowed {
                Err(code) => Err(code),
                Ok(()) if twice.contains(&(topic.name.clone(), wanted.partition_index)) => {
                    Err(ErrorCode::InvalidRequest)
                }
                Ok(()) => services.partition_by_name(&topic.name, wanted.partition_index),
            };
            led.push(async move { check_led(partition?, wanted.current_leader_epoch).await });
        }
    }
    // All at once: each may wait for a majority.
    let led = join_all(led).await;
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
    let wanted = request.topics.iter().flat_map(|topic| &topic.partitions);
    let mut lookups = Vec::with_capacity(led.len());
    for (wanted, partition) in wanted.zip(led) {
        lookups.push(async move {
            let partition = partition?;
            let mut found = Box::pin(look_up(
                &partition,
                context,
                wanted,
                committed_only,
                deadline,
            ))
            .await?;
            // Mirrored batches have lower epochs than ours, and librdkafka orders positions by their epochs first.
            let mirror = partition.mirror();
            if mirror.is_mirroring()
                || (mirror.phase().is_some() && found.offset < mirror.end_offset())
            {
                found.leader_epoch = -1;
            }
            Ok(found)
        });
    }
    let found: Vec<_> = stream::iter(lookups)
        .buffered(CONCURRENT_LOOKUPS)
        .collect()
        .await;
    let mut found = found.into_iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (wanted, found) in topic.partitions.iter().zip(&mut found) {
            let found = found.map_err(|e| errors::understood(context.api, context.version, e));
            partitions.push(respond(wanted.partition_index, found, context.version));
        }
        topics.push(message!(ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions
        }));
    }
    message!(ListOffsetsResponse { topics })
}

fn respond(
    partition_index: i32,
    found: Result<TimeOffset, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (code, at) = match found {
        Ok(at) => (ErrorCode::None, at),
        Err(code) => (code, NOTHING),
    };
    message!(ListOffsetsPartitionResponse {
        partition_index,
        error_code: errors::told(code),
        timestamp: at.timestamp,
        offset: at.offset,
        leader_epoch: if version >= LEADER_EPOCH_SINCE {
            at.leader_epoch
        } else {
            -1
        },
    })
}

/// The partition, if this broker leads it in the epoch that the client knows.
async fn check_led(partition: Arc<Partition>, epoch: i32) -> Result<Arc<Partition>, ErrorCode> {
    match partition.reader().check_epoch(epoch).await {
        Ok(()) => Ok(partition),
        // A new leader that does not know yet what is committed: the client asks it again.
        Err(ReadError::NotLeader { .. }) if partition.outlook().leads => {
            Err(ErrorCode::OffsetNotAvailable)
        }
        Err(other) => Err(errors::read(&other)),
    }
}

async fn look_up(
    partition: &Partition,
    context: &Context,
    wanted: &ListOffsetsPartition,
    committed_only: bool,
    bucket_deadline: Instant,
) -> Result<TimeOffset, ErrorCode> {
    let code = |e: ReadError| errors::read(&e);
    let leader_epoch = partition.leadership().epoch;
    let offsets = partition.offsets();
    let at = |offset| {
        Ok(TimeOffset {
            offset,
            timestamp: -1,
            leader_epoch,
        })
    };
    let since = |version| {
        if context.version >= version {
            Ok(())
        } else {
            Err(ErrorCode::UnsupportedVersion)
        }
    };
    let query = match wanted.timestamp {
        LATEST if committed_only => return at(offsets.last_stable),
        LATEST => return at(offsets.high_watermark),
        EARLIEST => return Ok(with_epoch(partition, offsets.log_start)),
        EARLIEST_LOCAL => {
            since(EARLIEST_LOCAL_SINCE)?;
            let start = partition.tier().local_start();
            return Ok(with_epoch(partition, start));
        }
        LATEST_TIERED => {
            return since(LATEST_TIERED_SINCE)
                .map(|()| latest_tiered(partition).unwrap_or(NOTHING));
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
    // Who reads only what is decided would not get there yet.
    let found = found.filter(|at| !committed_only || at.offset < offsets.last_stable);
    Ok(found.unwrap_or(NOTHING))
}

/// An offset with the epoch in which it was written. Clients order positions by epoch first, so a later one would hide
/// their progress. An offset in the bucket gets none, so that the response does not depend on the bucket.
fn with_epoch(partition: &Partition, offset: i64) -> TimeOffset {
    TimeOffset {
        offset,
        leader_epoch: partition.tier().epoch_at(offset).unwrap_or(-1),
        ..NOTHING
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
        ..NOTHING
    })
}

fn earliest_pending_upload(partition: &Partition) -> TimeOffset {
    if !partition.config().remote().is_tiered {
        return NOTHING;
    }
    let uploaded = partition.tier().manifest().unwrap_or_default().remote.end;
    with_epoch(partition, uploaded.max(partition.offsets().log_start))
}
