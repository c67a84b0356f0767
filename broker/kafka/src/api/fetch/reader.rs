//! Reads each partition of a Fetch once, without waiting for records.

use super::super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::super::{RequestContext, Services, TopicPartitions, errors};
use super::budget::{ReadLimit, ResponseBudget};
use super::empty_batches;
use super::session::{PartitionResult, Topic};
use super::sessions::{FIRST_EPOCH, FetchContext};
use logd_base::config::live::ReplicaSelector;
use logd_base::metrics::{self, TopicTraffic};
use logd_proto::ErrorCode;
use logd_proto::fetch::{FetchPartition, FetchPartitionResponse, FetchRequest};
use logd_replication::partition::{
    LeaderWait, Partition, PendingDownload, ReadConditions, ReadFrom, ReadRequest, ServedBy,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// From this version on, a consumer sends its rack and can be redirected to another replica
/// (KIP-392).
const RACK_SINCE: i16 = 11;

/// The isolation level that reads only up to the last stable offset. The other level ignores
/// transactions.
pub const READ_COMMITTED: i8 = 1;

/// Partitions for which one request waits for the bucket. More downloads would evict each other before they are sent.
const DOWNLOADS_MAX: usize = 32;
const CACHE_BYTES_PER_DOWNLOAD: usize = 8 << 20;

pub fn downloads_max(cache_bytes: usize) -> usize {
    (cache_bytes / CACHE_BYTES_PER_DOWNLOAD).clamp(1, DOWNLOADS_MAX)
}

/// The conditions that do not come from the request.
pub fn read_conditions(services: &Services, context: &RequestContext) -> ReadConditions {
    let view = services.cluster.view();
    ReadConditions {
        metadata: (view.generation, view.applied),
        leases: services.cluster.peers.detector().lease_state(),
        enforces_acls: !services.allows_everything(),
        connection: context.connection,
        ..ReadConditions::default()
    }
}

/// A number of bytes from a client; a negative one counts as 0.
fn byte_count(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// What reading all partitions once has produced.
pub struct ReadResults {
    pub partitions: Vec<PartitionResult>,
    /// One for each of `partitions`.
    tokens: Vec<u64>,
    pub budget: ResponseBudget,
    /// A partition has what its client should know at once: an error, a better replica, or downloaded records.
    pub is_urgent: bool,
    /// Counted in the metrics if these results become the response.
    pub served: Vec<ServedBytes>,
    pub downloads: Vec<PendingDownload>,
    /// Positions in `partitions` where a follower has no records for a consumer that takes it for the leader.
    pub misdirected: Vec<usize>,
}

/// The records of one partition.
pub struct ServedBytes {
    pub traffic: Arc<TopicTraffic>,
    pub bytes: u64,
    pub by: ServedBy,
}

/// A request's options, combined with the broker's settings.
pub struct FetchReader<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    /// The client says that it is a broker. logd's brokers replicate over gRPC.
    is_follower: bool,
    /// The consumer's rack, if other replicas than the leader may serve it.
    rack: Option<&'a str>,
    from: ReadFrom,
    opens_session: bool,
    /// Each read of all partitions starts with a copy.
    budget: ResponseBudget,
    committed_only: bool,
    downloads_max: usize,
}

impl<'a> FetchReader<'a> {
    pub fn new(
        services: &'a Services,
        context: &'a RequestContext,
        request: &'a FetchRequest,
    ) -> Self {
        let settings = services.settings.snapshot();
        let kafka = &settings.config.kafka;
        let reads_followers = context.version >= RACK_SINCE && request.replica_id < 0;
        let near = reads_followers && kafka.replica_selector == ReplicaSelector::Rack;
        let rack = Some(request.rack_id.as_str()).filter(|rack| near && !rack.is_empty());
        let max_bytes = byte_count(request.max_bytes)
            .min(kafka.fetch_max_bytes)
            .min(services.fetch_bytes_max(context));
        Self {
            services,
            context,
            is_follower: request.replica_id >= 0,
            rack,
            from: match (rack, reads_followers) {
                (Some(_), _) => ReadFrom::AnyReplica,
                // This consumer was never redirected to a follower, so it reaches one only with
                // stale metadata.
                (None, true) => ReadFrom::FormerLeader,
                (None, false) => ReadFrom::Leader,
            },
            opens_session: request.session_epoch == FIRST_EPOCH,
            budget: ResponseBudget::new(byte_count(request.min_bytes), max_bytes),
            committed_only: request.isolation_level == READ_COMMITTED,
            downloads_max: downloads_max(settings.config.remote.cache_bytes),
        }
    }

    pub fn conditions(&self) -> ReadConditions {
        ReadConditions {
            committed_only: self.committed_only,
            has_rack: self.rack.is_some(),
            ..read_conditions(self.services, self.context)
        }
    }

    pub fn empty_results(&self) -> ReadResults {
        ReadResults {
            partitions: Vec::new(),
            tokens: Vec::new(),
            budget: self.budget,
            is_urgent: false,
            served: Vec::new(),
            downloads: Vec::new(),
            misdirected: Vec::new(),
        }
    }

    /// Reads the partitions, except those that were idle in the `previous` results and have not `changed`.
    pub async fn read_all(
        &self,
        fetch: &FetchContext,
        previous: ReadResults,
        changed: &BTreeSet<u64>,
    ) -> ReadResults {
        let _stay_cached = previous.downloads;
        let mut previous = previous
            .tokens
            .into_iter()
            .zip(previous.partitions)
            .peekable();
        let mut results = ReadResults {
            partitions: Vec::with_capacity(fetch.partitions.len()),
            tokens: fetch
                .partitions
                .iter()
                .map(|requested| requested.token)
                .collect(),
            ..self.empty_results()
        };
        // A new resolver for each read: a session, or a wait, may last longer than a permission.
        let mut resolver = TopicResolver::new(self.services, self.context, TopicAccess::Fetch);
        // One for each read: a long poll may need a confirmation much later.
        let (wait, mut confirms_all) = (LeaderWait::default(), false);
        let (mut resolved, mut reads) = (None, 0);
        for requested in &fetch.partitions {
            if let Some((token, result)) = previous.next_if(|(token, _)| *token == requested.token)
                && result.is_idle
                && !changed.contains(&token)
            {
                results.partitions.push(result);
                continue;
            }
            reads += 1;
            if !confirms_all && wait.has_needed_confirmation() {
                confirms_all = true;
                self.begin_confirmations(&mut resolver, fetch);
            }
            resolved.take_if(|(topic, _)| *topic != &requested.topic);
            let (_, topic) = resolved.get_or_insert_with(|| {
                (
                    &requested.topic,
                    self.resolve(&mut resolver, &requested.topic),
                )
            });
            let index = requested.partition.partition;
            let mut response = match topic
                .as_ref()
                .map_err(|code| *code)
                .and_then(|topic| topic.get(index))
            {
                Ok(partition) => {
                    partition.reader().subscribe(&fetch.ready, requested.token);
                    self.read_partition(partition, &requested.partition, &wait, &mut results)
                        .await
                }
                Err(code) => FetchPartitionResponse::failed(index, code),
            };
            response.error =
                errors::for_version(self.context.api, self.context.version, response.error);
            if !response.error.is_none() {
                metrics::error_answered(response.error);
            }
            results.is_urgent |= !response.error.is_none() || response.preferred_read_replica >= 0;
            let is_misdirected = results.misdirected.last() == Some(&results.partitions.len());
            results.partitions.push(PartitionResult {
                topic: requested.topic.clone(),
                is_idle: !is_misdirected && self.is_idle(&requested.partition, &response),
                partition: response,
            });
        }
        metrics::fetch_partitions_read(reads);
        results
    }

    /// A leader's first read in a term needs a round trip to its majority, and those of all partitions can overlap.
    fn begin_confirmations(&self, resolver: &mut TopicResolver<'_>, fetch: &FetchContext) {
        let mut resolved = None;
        for requested in &fetch.partitions {
            resolved.take_if(|(topic, _)| *topic != &requested.topic);
            let resolve = || (&requested.topic, self.resolve(resolver, &requested.topic));
            if let (_, Ok(topic)) = resolved.get_or_insert_with(resolve)
                && let Ok(replica) = topic.get(requested.partition.partition)
            {
                replica.lease().begin_confirmation();
            }
        }
    }

    /// Authorizes the read of a topic, and finds its replicas.
    fn resolve(
        &self,
        resolver: &mut TopicResolver<'_>,
        topic: &Topic,
    ) -> Result<TopicPartitions<'a>, ErrorCode> {
        if self.is_follower && !self.services.allows_everything() {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        let reference = match topic {
            Topic::Name(name) => TopicRef::Name(name),
            Topic::Id(id) => TopicRef::Id(id),
        };
        let view = self.services.cluster.view();
        Ok(self
            .services
            .partitions_of(resolver.resolve(&view, reference)?))
    }

    /// Whether the consumer has all that it may read of a partition.
    fn is_idle(&self, requested: &FetchPartition, response: &FetchPartitionResponse) -> bool {
        let end = match self.committed_only {
            true => response.last_stable_offset,
            false => response.high_watermark,
        };
        response.error.is_none()
            && requested.fetch_offset == end
            && response.preferred_read_replica < 0
    }

    async fn read_partition(
        &self,
        partition: &Partition,
        requested: &FetchPartition,
        wait: &LeaderWait,
        results: &mut ReadResults,
    ) -> FetchPartitionResponse {
        let failed = |code| FetchPartitionResponse::failed(requested.partition, code);
        let nearer = self.rack.and_then(|rack| {
            let (cluster, listener) = (&self.services.cluster, &*self.context.listener);
            cluster.preferred_read_replica(partition, rack, listener, requested.fetch_offset)
        });
        let is_remote = partition.reader().is_remote(requested.fetch_offset);
        let is_postponed = is_remote && results.downloads.len() >= self.downloads_max;
        // A client that is sent to another replica reads there.
        let limit = match nearer.is_some() || is_postponed {
            true => ReadLimit::NO_RECORDS,
            false => results
                .budget
                .limit(byte_count(requested.partition_max_bytes)),
        };
        let request = ReadRequest {
            offset: requested.fetch_offset,
            max_bytes: limit.max_bytes,
            at_least_one: limit.at_least_one,
            current_leader_epoch: requested.current_leader_epoch,
            from: self.from,
            committed_only: self.committed_only,
        };
        let client_id = self.context.client_id.as_deref();
        let outcome = match empty_batches::read_records(partition, request, client_id, wait).await {
            Ok(outcome) => outcome,
            Err(error) => return failed(errors::read(&error)),
        };
        if outcome.bytes == 0
            && outcome.by == ServedBy::Follower
            && self.from == ReadFrom::FormerLeader
        {
            // A follower learns of commits late, so the consumer must not stay here. But @platformatic/kafka regroups its
            // partitions only after a response without errors: it repeats a failed request in a new session, without epochs.
            if !self.opens_session || requested.current_leader_epoch >= 0 {
                return failed(ErrorCode::NotLeaderOrFollower);
            }
            results.misdirected.push(results.partitions.len());
        }
        // Downloaded records would hold their part of the cache during the wait.
        results.is_urgent |= is_remote && outcome.bytes > 0;
        results.downloads.extend(outcome.download);
        results.budget.charge(limit, outcome.bytes, outcome.more);
        if outcome.bytes > 0 {
            results.served.push(ServedBytes {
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
            aborted_transactions: self.committed_only.then_some(outcome.aborted),
            records: outcome.batches.into_wire_slices(),
            ..failed(ErrorCode::None)
        }
    }
}
