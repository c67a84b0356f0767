//! Fetch: read what is committed; if that is too little, wait for the commit that makes it enough.
//!
//! `sessions` finds the partitions of a request, `reader` reads them, and `budget` has the size rules.

mod budget;
mod cache;
mod empty_batches;
mod reader;
mod session;
#[cfg(test)]
mod session_tests;
mod sessions;

pub use cache::CacheLimits;
pub(super) use reader::{READ_COMMITTED, downloads_max, read_conditions};
pub use sessions::{SessionCounts, Sessions};

use super::{RequestContext, Services, throttle};
use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_base::metrics;
use logd_proto::api::served::ApiKey;
use logd_proto::fetch::{FetchPartitionResponse, FetchRequest, FetchResponse};
use logd_proto::{ErrorCode, Uuid};
use logd_replication::partition::{PendingDownload, ReadyQueue, ServedBy};
use reader::{FetchReader, ReadResults};
use session::{PartitionResult, Topic, TopicNaming, by_topic};
use sessions::{FetchContext, NO_SESSION};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// From this version on, topics are identified by ID (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// Earlier versions have the field for a leader, but none for its address (KIP-951). kafka-python's consumer ends if it is
/// sent to a broker that it does not know.
const LEADER_HINTS_SINCE: i16 = 16;

/// A client may not keep a request parked for longer than this, whatever it asks for.
const WAIT_MAX: Duration = Duration::from_secs(300);

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: FetchRequest,
) -> FetchResponse {
    let started = Instant::now();
    let mut parked = Duration::ZERO;
    let response = fetch_in_session(&services, &context, &request, &mut parked).await;
    let response = response.unwrap_or_else(|error| {
        metrics::error_answered(error);
        empty_response(error, NO_SESSION)
    });
    metrics::request_answered(ApiKey::Fetch, started.elapsed().saturating_sub(parked));
    response
}

/// A response without partitions.
fn empty_response(error: ErrorCode, session_id: i32) -> FetchResponse {
    FetchResponse {
        throttle_time_ms: 0,
        error,
        session_id,
        topics: Vec::new(),
        node_endpoints: Vec::new(),
    }
}

async fn fetch_in_session(
    services: &Services,
    context: &RequestContext,
    request: &FetchRequest,
    parked: &mut Duration,
) -> Result<FetchResponse, ErrorCode> {
    let naming = if context.version >= TOPIC_IDS_SINCE {
        TopicNaming::Ids
    } else {
        TopicNaming::Names
    };
    let sessions = &services.fetch_sessions;
    let reader = FetchReader::new(services, context, request);
    let mut fetch = sessions.begin(
        std::time::Instant::now(),
        naming,
        request,
        reader.conditions(),
    )?;
    let results = read_or_wait(services, &reader, request.max_wait_ms, &mut fetch, parked).await?;
    let wait = services.charge_fetch(context, results.budget.record_bytes());
    if !wait.is_zero() {
        // The session is unchanged, so the next response contains these records again.
        return Ok(FetchResponse {
            throttle_time_ms: throttle::to_throttle_ms(wait),
            ..empty_response(ErrorCode::None, fetch.session_id())
        });
    }
    for served in &results.served {
        served.traffic.fetched(served.bytes);
        if served.by == ServedBy::Follower {
            metrics::follower_served(served.bytes);
        }
    }
    let (session_id, mut partitions) =
        sessions.finish(std::time::Instant::now(), fetch, results.partitions)?;
    if session_id == NO_SESSION {
        // The client's next request would try to open a session again, and never be sent to the leader.
        for at in results.misdirected {
            let response = &mut partitions[at].partition;
            *response =
                FetchPartitionResponse::failed(response.partition, ErrorCode::NotLeaderOrFollower);
        }
    }
    Ok(respond(services, context, session_id, partitions))
}

/// Reads again after each change, until the response has enough or its time is up. Adds the waits to `parked`.
async fn read_or_wait(
    services: &Services,
    reader: &FetchReader<'_>,
    max_wait_ms: i32,
    fetch: &mut FetchContext,
    parked: &mut Duration,
) -> Result<ReadResults, ErrorCode> {
    let wait = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    let started = Instant::now();
    let mut results = reader
        .read_all(fetch, reader.empty_results(), &BTreeSet::new())
        .await;
    while !results.is_urgent && !fetch.has_no_partitions() {
        let awaits_bucket = results.budget.record_bytes() == 0 && !results.downloads.is_empty();
        let deadline = match awaits_bucket {
            true => started + wait.max(services.settings.snapshot().config.remote.fetch_max_wait),
            false if results.budget.is_satisfied() => break,
            false => started + wait,
        };
        let since = Instant::now();
        if since >= deadline {
            break;
        }
        let changed = tokio::select! {
            changed = wait_for_change(&fetch.ready, &results.downloads, deadline) => changed,
            () = services.stop() => false,
        };
        metrics::fetch_waited(since.elapsed());
        *parked += since.elapsed();
        if !changed {
            break;
        }
        let changed = fetch.take_changed()?;
        results = reader.read_all(fetch, results, &changed).await;
    }
    Ok(results)
}

/// Waits until a partition has changed or a download has ended. False at the deadline.
async fn wait_for_change(
    ready: &ReadyQueue,
    downloads: &[PendingDownload],
    deadline: Instant,
) -> bool {
    let downloaded = async {
        let mut downloads: FuturesUnordered<_> = downloads.iter().cloned().collect();
        downloads.next().await
    };
    tokio::select! {
        biased;
        () = ready.wait() => true,
        _ = downloaded, if !downloads.is_empty() => true,
        () = tokio::time::sleep_until(deadline) => false,
    }
}

fn respond(
    services: &Services,
    context: &RequestContext,
    session_id: i32,
    mut partitions: Vec<PartitionResult>,
) -> FetchResponse {
    let mut node_endpoints = Vec::new();
    let needs_leader_hint = |result: &&mut PartitionResult| {
        context.version >= LEADER_HINTS_SINCE
            && matches!(
                result.partition.error,
                ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
            )
    };
    for PartitionResult {
        topic, partition, ..
    } in partitions.iter_mut().filter(needs_leader_hint)
    {
        let named = match &*topic {
            Topic::Name(name) => (name.as_str(), &Uuid::ZERO),
            Topic::Id(id) => ("", id),
        };
        let (index, endpoints) = (partition.partition, &mut node_endpoints);
        // A hint without a leader crashes librdkafka if another partition of the response has one.
        partition.current_leader = services.leader_hint(context, named, index, endpoints);
        if context.quirks.ignores_hint_with_fenced_epoch && partition.current_leader.is_some() {
            partition.error = ErrorCode::NotLeaderOrFollower;
        }
    }
    FetchResponse {
        topics: by_topic(partitions),
        node_endpoints,
        ..empty_response(ErrorCode::None, session_id)
    }
}
