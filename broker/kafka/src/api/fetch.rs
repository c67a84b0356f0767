//! Fetch: read what is committed; if that is too little, wait for the commit that makes it enough.
//!
//! Not here: what a session's client knows already (`sessions`), and which replica reads (`partition`).

mod cache;
mod empty_batches;
mod session;
#[cfg(test)]
mod session_tests;
mod sessions;

pub use cache::CacheLimits;
pub use sessions::{SessionCounts, Sessions};

use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{Context, Services, TopicPartitions, errors, throttle};
use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_base::config::live::ReplicaSelector;
use logd_base::metrics::{self, TopicTraffic};
use logd_proto::api::served::ApiKey;
use logd_proto::fetch::{FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse};
use logd_proto::{ErrorCode, Uuid};
use logd_replication::partition::{
    Partition, PendingDownload, ReadConditions, ReadError, ReadFrom, ReadRequest, ReadyQueue,
    ServedBy,
};
use session::{Found, Naming, Topic, by_topic};
use sessions::{Asked, FIRST_EPOCH, NO_SESSION};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// From here on topics are named by id (KIP-516).
const BY_TOPIC_ID: i16 = 13;

/// From here on a consumer names its rack, and can be sent to another replica (KIP-392).
const RACK_SINCE: i16 = 11;

/// The isolation level that wants only what is decided. For the other one transactions make no difference.
pub(super) const READ_COMMITTED: i8 = 1;

/// A client may not keep a request parked for longer than this, whatever it asks for.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// A response is full once the next batches of so many partitions did not fit. Each attempt may have to read an index.
const OVERFLOWS_MAX: usize = 16;

/// Partitions for which one request waits for the bucket. More downloads would evict each other before they are sent.
const DOWNLOADS_MAX: usize = 32;
const CACHE_BYTES_PER_DOWNLOAD: usize = 8 << 20;

pub(super) fn downloads_max(cache_bytes: usize) -> usize {
    (cache_bytes / CACHE_BYTES_PER_DOWNLOAD).clamp(1, DOWNLOADS_MAX)
}

/// Who reads.
struct Reader<'a> {
    services: &'a Services,
    context: &'a Context,
    /// It says that it is a broker. Ours do not come here.
    is_follower: bool,
    /// The consumer's rack, if other replicas than the leader may serve it.
    rack: Option<&'a str>,
    from: ReadFrom,
    opens_session: bool,
    /// The most bytes in the answer. Only its first batch may be larger.
    max_bytes: usize,
    committed_only: bool,
    downloads_max: usize,
}

impl<'a> Reader<'a> {
    fn of(services: &'a Services, context: &'a Context, request: &'a FetchRequest) -> Self {
        let settings = services.settings.snapshot();
        let kafka = &settings.config.kafka;
        let reads_followers = context.version >= RACK_SINCE && request.replica_id < 0;
        let near = reads_followers && kafka.replica_selector == ReplicaSelector::Rack;
        let rack = Some(request.rack_id.as_str()).filter(|rack| near && !rack.is_empty());
        Self {
            services,
            context,
            is_follower: request.replica_id >= 0,
            rack,
            from: match (rack, reads_followers) {
                (Some(_), _) => ReadFrom::AnyReplica,
                // It was never sent to a follower: if it asks one, its metadata is old.
                (None, true) => ReadFrom::FormerLeader,
                (None, false) => ReadFrom::Leader,
            },
            opens_session: request.session_epoch == FIRST_EPOCH,
            max_bytes: count(request.max_bytes)
                .min(kafka.fetch_max_bytes)
                .min(services.fetch_bytes_max(context)),
            committed_only: request.isolation_level == READ_COMMITTED,
            downloads_max: downloads_max(settings.config.remote.cache_bytes),
        }
    }

    fn conditions(&self) -> ReadConditions {
        ReadConditions {
            committed_only: self.committed_only,
            has_rack: self.rack.is_some(),
            ..read_conditions(self.services, self.context)
        }
    }
}

/// The conditions that do not come from the request.
pub(super) fn read_conditions(services: &Services, context: &Context) -> ReadConditions {
    let view = services.cluster.view();
    ReadConditions {
        metadata: (view.generation, view.applied),
        leases: services.cluster.peers.detector().lease_state(),
        enforces_acls: !services.are_open(),
        connection: context.connection,
        ..ReadConditions::default()
    }
}

/// A number of bytes from a client; a negative one counts as 0.
fn count(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// One pass over the request's partitions.
#[derive(Default)]
struct Pass {
    found: Vec<Found>,
    /// One for each of `found`.
    tokens: Vec<u64>,
    bytes: usize,
    /// What counts towards the client's minimum: `bytes`, and room that was too small for the next
    /// batch. Kafka fills that room with the beginning of the batch.
    filled: usize,
    /// Partitions whose next batch was larger than the rest of the response.
    overflows: usize,
    /// A partition has what its client should know at once: an error, a better replica, or downloaded records.
    urgent: bool,
    /// Counted in the metrics if this pass becomes the answer.
    served: Vec<Served>,
    downloads: Vec<PendingDownload>,
    /// Positions in `found` where a follower has no records for a consumer that takes it for the leader.
    misdirected: Vec<usize>,
}

/// Records for one partition.
struct Served {
    traffic: Arc<TopicTraffic>,
    bytes: u64,
    by: ServedBy,
}

pub async fn answer(
    services: Arc<Services>,
    context: Context,
    request: FetchRequest,
) -> FetchResponse {
    let begun = Instant::now();
    let mut parked = Duration::ZERO;
    let response = in_session(&services, &context, &request, &mut parked).await;
    let response = response.unwrap_or_else(|error| {
        metrics::error_answered(error);
        whole(error, NO_SESSION)
    });
    metrics::request_answered(ApiKey::Fetch, begun.elapsed().saturating_sub(parked));
    response
}

/// An answer without partitions.
fn whole(error: ErrorCode, session_id: i32) -> FetchResponse {
    FetchResponse {
        throttle_time_ms: 0,
        error,
        session_id,
        topics: Vec::new(),
        node_endpoints: Vec::new(),
    }
}

async fn in_session(
    services: &Services,
    context: &Context,
    request: &FetchRequest,
    parked: &mut Duration,
) -> Result<FetchResponse, ErrorCode> {
    let naming = if context.version >= BY_TOPIC_ID {
        Naming::Ids
    } else {
        Naming::Names
    };
    let sessions = &services.fetch_sessions;
    let reader = Reader::of(services, context, request);
    let mut asked = sessions.begin(
        std::time::Instant::now(),
        naming,
        request,
        reader.conditions(),
    )?;
    let pass = read_or_wait(&reader, request, &mut asked, parked).await?;
    let wait = services.fetched(context, pass.bytes);
    if !wait.is_zero() {
        // The session stays as it was, so what was read comes again with the next answer.
        return Ok(FetchResponse {
            throttle_time_ms: throttle::told(wait),
            ..whole(ErrorCode::None, asked.session_id())
        });
    }
    for served in &pass.served {
        served.traffic.fetched(served.bytes);
        if served.by == ServedBy::Follower {
            metrics::follower_served(served.bytes);
        }
    }
    let (session_id, mut found) = sessions.finish(std::time::Instant::now(), asked, pass.found)?;
    if session_id == NO_SESSION {
        // The client's next request would try to open a session again, and never be sent to the leader.
        for at in pass.misdirected {
            let response = &mut found[at].partition;
            *response =
                FetchPartitionResponse::failed(response.partition, ErrorCode::NotLeaderOrFollower);
        }
    }
    Ok(respond(services, context, session_id, found))
}

async fn read_or_wait(
    reader: &Reader<'_>,
    request: &FetchRequest,
    asked: &mut Asked,
    parked: &mut Duration,
) -> Result<Pass, ErrorCode> {
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    let (begun, services) = (Instant::now(), reader.services);
    // An answer never holds more than `max_bytes`, so nobody waits for more.
    let enough = count(request.min_bytes).min(reader.max_bytes);
    let mut pass = read_all(reader, asked, Pass::default(), &BTreeSet::new()).await;
    while !pass.urgent && !asked.has_no_partitions() {
        let awaits_bucket = pass.bytes == 0 && !pass.downloads.is_empty();
        let deadline = match awaits_bucket {
            true => begun + wait.max(services.settings.snapshot().config.remote.fetch_max_wait),
            false if pass.filled < enough => begun + wait,
            false => break,
        };
        let since = Instant::now();
        if since >= deadline {
            break;
        }
        let changed = tokio::select! {
            changed = pass.any_change(&asked.ready, deadline) => changed,
            () = services.stop() => false,
        };
        metrics::fetch_waited(since.elapsed());
        *parked += since.elapsed();
        if !changed {
            break;
        }
        let changed = asked.take_changed()?;
        pass = read_all(reader, asked, pass, &changed).await;
    }
    Ok(pass)
}

fn respond(
    services: &Services,
    context: &Context,
    session_id: i32,
    mut found: Vec<Found>,
) -> FetchResponse {
    let mut node_endpoints = Vec::new();
    let elsewhere = |found: &&mut Found| {
        matches!(
            found.partition.error,
            ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
        )
    };
    for Found {
        topic, partition, ..
    } in found.iter_mut().filter(elsewhere)
    {
        let named = match &*topic {
            Topic::Name(name) => (name.as_str(), &Uuid::ZERO),
            Topic::Id(id) => ("", id),
        };
        let (index, ends) = (partition.partition, &mut node_endpoints);
        // A hint without a leader crashes librdkafka if another partition of the response has one.
        partition.current_leader = services.redirect(context, named, index, ends);
        // franz-go follows a hint only with this error. After the other it waits up to 5 s for new metadata.
        if context.is_franz_go && partition.current_leader.is_some() {
            partition.error = ErrorCode::NotLeaderOrFollower;
        }
    }
    FetchResponse {
        topics: by_topic(found),
        node_endpoints,
        ..whole(ErrorCode::None, session_id)
    }
}

/// Authorizes the read of a topic, and finds its replicas.
fn resolve<'a>(
    reader: &Reader<'a>,
    resolver: &mut TopicResolver<'_>,
    topic: &Topic,
) -> Result<TopicPartitions<'a>, ErrorCode> {
    let services = reader.services;
    if reader.is_follower && !services.are_open() {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let view = services.cluster.view();
    let reference = match topic {
        Topic::Name(name) => TopicRef::Name(name),
        Topic::Id(id) => TopicRef::Id(id),
    };
    Ok(services.partitions_of(resolver.resolve(&view, reference)?))
}

impl Pass {
    /// Waits until a partition has changed or a download has ended. False at the deadline.
    async fn any_change(&self, ready: &ReadyQueue, deadline: Instant) -> bool {
        let downloaded = async {
            let mut downloads: FuturesUnordered<_> = self.downloads.iter().cloned().collect();
            downloads.next().await
        };
        tokio::select! {
            biased;
            () = ready.wait() => true,
            _ = downloaded, if !self.downloads.is_empty() => true,
            () = tokio::time::sleep_until(deadline) => false,
        }
    }
}

/// Whether the consumer has all that it may read of a partition.
fn is_idle(reader: &Reader<'_>, wanted: &FetchPartition, found: &FetchPartitionResponse) -> bool {
    let end = match reader.committed_only {
        true => found.last_stable_offset,
        false => found.high_watermark,
    };
    found.error.is_none() && wanted.fetch_offset == end && found.preferred_read_replica < 0
}

/// Reads the partitions, except those that were idle in the `previous` pass and have not `changed`.
async fn read_all(
    reader: &Reader<'_>,
    asked: &Asked,
    previous: Pass,
    changed: &BTreeSet<u64>,
) -> Pass {
    let mut left = reader.max_bytes;
    let _stay_cached = previous.downloads;
    let mut previous = previous.tokens.into_iter().zip(previous.found).peekable();
    let mut pass = Pass {
        found: Vec::with_capacity(asked.wanted.len()),
        tokens: asked.wanted.iter().map(|want| want.token).collect(),
        ..Pass::default()
    };
    // Asked anew each time: a session, or a wait, may last longer than a permission.
    let Reader {
        services, context, ..
    } = *reader;
    let mut resolver = TopicResolver::new(services, context, TopicAccess::Fetch);
    let (mut resolved, mut reads) = (None, 0);
    for want in &asked.wanted {
        if let Some((token, found)) = previous.next_if(|(token, _)| *token == want.token)
            && found.is_idle
            && !changed.contains(&token)
        {
            pass.found.push(found);
            continue;
        }
        reads += 1;
        resolved.take_if(|(topic, _)| *topic != &want.topic);
        let (_, topic) = resolved
            .get_or_insert_with(|| (&want.topic, resolve(reader, &mut resolver, &want.topic)));
        let index = want.partition.partition;
        let mut response = match topic
            .as_ref()
            .map_err(|code| *code)
            .and_then(|topic| topic.get(index))
        {
            Ok(partition) => {
                partition.reader().subscribe(&asked.ready, want.token);
                read_one(reader, partition, &want.partition, left, &mut pass).await
            }
            Err(code) => FetchPartitionResponse::failed(index, code),
        };
        let Context { api, version, .. } = *context;
        response.error = errors::understood(api, version, response.error);
        let bytes = response.record_bytes();
        left = match pass.overflows < OVERFLOWS_MAX {
            true => left.saturating_sub(bytes),
            false => 0,
        };
        pass.bytes += bytes;
        if !response.error.is_none() {
            metrics::error_answered(response.error);
        }
        pass.urgent |= !response.error.is_none() || response.preferred_read_replica >= 0;
        let is_misdirected = pass.misdirected.last() == Some(&pass.found.len());
        pass.found.push(Found {
            topic: want.topic.clone(),
            is_idle: !is_misdirected && is_idle(reader, &want.partition, &response),
            partition: response,
        });
    }
    metrics::fetch_partitions_read(reads);
    pass
}

async fn read_one(
    reader: &Reader<'_>,
    partition: &Partition,
    wanted: &FetchPartition,
    left: usize,
    pass: &mut Pass,
) -> FetchPartitionResponse {
    let nearer = reader.rack.and_then(|rack| {
        let listener = &*reader.context.listener;
        let cluster = &reader.services.cluster;
        cluster.preferred_read_replica(partition, rack, listener, wanted.fetch_offset)
    });
    let max_bytes = count(wanted.partition_max_bytes);
    let is_remote = partition.reader().is_remote(wanted.fetch_offset);
    let is_postponed = is_remote && pass.downloads.len() >= reader.downloads_max;
    // A client that is sent to another replica reads there.
    let wants_records = nearer.is_none() && !is_postponed;
    let request = ReadRequest {
        offset: wanted.fetch_offset,
        max_bytes: if wants_records {
            max_bytes.min(left)
        } else {
            0
        },
        // Only the first bytes of a response may exceed its limits, or nobody would ever get a large batch.
        at_least_one: pass.bytes == 0 && wants_records,
        current_leader_epoch: wanted.current_leader_epoch,
        from: reader.from,
        committed_only: reader.committed_only,
    };
    let client_id = reader.context.client_id.as_deref();
    let outcome = match empty_batches::read_records(partition, request, client_id).await {
        Ok(outcome) => outcome,
        Err(error) => return read_failed(wanted.partition, &error),
    };
    if outcome.bytes == 0
        && outcome.by == ServedBy::Follower
        && reader.from == ReadFrom::FormerLeader
    {
        // A follower learns of commits late, so the consumer must not stay here. But @platformatic/kafka regroups its
        // partitions only after a response without errors: it repeats a failed request in a new session, without epochs.
        if !reader.opens_session || wanted.current_leader_epoch >= 0 {
            return FetchPartitionResponse::failed(
                wanted.partition,
                ErrorCode::NotLeaderOrFollower,
            );
        }
        pass.misdirected.push(pass.found.len());
    }
    // They would hold their part of the cache during the wait.
    pass.urgent |= is_remote && outcome.bytes > 0;
    pass.downloads.extend(outcome.download);
    // An answer without records ends no wait: the client would ask for the same again.
    pass.filled += match outcome.more && pass.bytes + outcome.bytes > 0 {
        true => outcome.bytes.max(request.max_bytes),
        false => outcome.bytes,
    };
    pass.overflows += usize::from(
        wants_records && outcome.more && outcome.bytes == 0 && left <= max_bytes && pass.bytes > 0,
    );
    if outcome.bytes > 0 {
        pass.served.push(Served {
            traffic: partition.traffic().clone(),
            bytes: outcome.bytes as u64,
            by: outcome.by,
        });
    }
    if nearer.is_some() {
        partition.raft().expect_follower_reads();
        metrics::fetch_sent_nearer();
    }
    FetchPartitionResponse {
        high_watermark: outcome.offsets.high_watermark,
        last_stable_offset: outcome.offsets.last_stable,
        log_start_offset: outcome.offsets.log_start,
        preferred_read_replica: nearer.unwrap_or(-1),
        aborted_transactions: reader.committed_only.then_some(outcome.aborted),
        records: outcome.batches.into_wire_slices(),
        ..FetchPartitionResponse::failed(wanted.partition, ErrorCode::None)
    }
}

fn read_failed(index: i32, error: &ReadError) -> FetchPartitionResponse {
    FetchPartitionResponse::failed(index, errors::read(error))
}
