//! Produce. Each partition's batch is validated and queued in request order before the connection's
//! next request starts. The commits are then awaited concurrently with later requests.

mod check;
mod commits;
mod error;

use super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::{HandlerFuture, HandlerOutcome, RequestContext, Services, throttle};
use bytes::Bytes;
use check::check;
use commits::{PendingBatch, PendingCommits};
use error::ProduceError;
use logd_base::access::{Operation, Resource};
use logd_base::metrics::{self, Stage};
use logd_cluster::Topic;
use logd_coordinator::Producer;
use logd_proto::produce::{
    ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceResponse, ProduceTopic,
    ProduceTopicResponse,
};
use logd_proto::record_batch::BatchHeader;
use logd_proto::{ErrorCode, StrBytes};
use logd_replication::partition::{
    AdmissionCache, AppendError, LeaderWait, Partition, PartitionVerifier, ProducerConnection,
};
use logd_transactions::VerifyPartition;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::coop::consume_budget;

/// From this version on, producing adds the partition to the transaction (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 12;

/// From this version on, topics are identified by ID (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// The timeout unless `acks=all`. Kafka ignores the request's timeout in that case.
const LEADER_DEADLINE: Duration = Duration::from_secs(30);

/// Kafka's leader writes its own copy before it applies the client's timeout. In logd that write
/// needs a flush, so shorter timeouts are raised to this.
const DEADLINE_MIN: Duration = Duration::from_secs(1);

/// With tokio's budget of 128, a connection yields after about 2,000 batches.
const BATCHES_PER_BUDGET_UNIT: usize = 16;

const ACKS_NONE: i16 = 0;
const ACKS_LEADER: i16 = 1;
const ACKS_ALL: i16 = -1;

pub async fn handle(
    services: Arc<Services>,
    context: RequestContext,
    request: ProduceRequest,
) -> HandlerFuture {
    let (acks, version) = (request.acks, context.version);
    if !matches!(acks, ACKS_NONE | ACKS_LEADER | ACKS_ALL) {
        let topics = refuse_all(&request, ErrorCode::InvalidRequiredAcks);
        return super::ready(response(&services, &context, topics));
    }
    if services.has_acls() && !may_use_transaction(&services, &context, &request) {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        let topics = refuse_all(&request, code);
        return match acks {
            ACKS_NONE => Box::pin(std::future::ready(HandlerOutcome::Close)),
            _ => super::ready(response(&services, &context, topics)),
        };
    }
    let started = Instant::now();
    let deadline = started + commit_timeout(&request);
    let validation_deadline = deadline.max(started + LEADER_DEADLINE);
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut commits = PendingCommits::default();
    let cache = AdmissionCache::default();
    let mut validation = Validation {
        cache: &cache,
        leader_wait: LeaderWait::default(),
        deadline: validation_deadline,
        elapsed: Duration::ZERO,
    };
    let mut resolver = TopicResolver::new(&services, &context, TopicAccess::Produce);
    for mut topic in request.topics {
        let view = services.cluster.view();
        let reference = match context.version >= TOPIC_IDS_SINCE {
            true => TopicRef::Id(&topic.topic_id),
            false => TopicRef::Name(&topic.name),
        };
        let resolved = resolver.resolve(&view, reference);
        let partitions = std::mem::take(&mut topic.partitions);
        let mut responses = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let (index, slot) = (partition.index, (topics.len(), responses.len()));
            if responses.len().is_multiple_of(BATCHES_PER_BUDGET_UNIT) {
                consume_budget().await;
                // Even without a wait: validating a batch can take a millisecond.
                cache.clear();
            }
            let id = request.transactional_id.as_ref();
            let queued = match resolved {
                Ok(topic) => {
                    let queueing = pin!(queue(
                        &services,
                        &context,
                        topic,
                        partition,
                        id,
                        acks,
                        &mut validation
                    ));
                    cache.clear_on_wait(queueing).await
                }
                Err(code) => {
                    note_unknown_topic(&services, &topic, &partition, code);
                    Err(refusal(reference.partition_error(&view, index, code)))
                }
            };
            responses.push(match queued {
                Ok(batch) => {
                    commits.push(slot, batch);
                    // Replaced when the outcome is known. After a timeout the batch may still be committed.
                    ProducePartitionResponse::failed(index, ErrorCode::RequestTimedOut)
                }
                Err(error) => error.into_response(index),
            });
        }
        topics.push(topic_response(&topic, responses));
    }
    let queued_at = Instant::now();
    metrics::produce_stage(Stage::Validate, validation.elapsed);
    metrics::produce_stage(
        Stage::Queue,
        (queued_at - started).saturating_sub(validation.elapsed),
    );
    // Even after a long check there is time left for the commit.
    let deadline = deadline.max(queued_at + DEADLINE_MIN);
    Box::pin(async move {
        if !commits.is_empty() {
            commits.fill_responses(&mut topics, version, deadline).await;
            metrics::produce_stage(Stage::Commit, queued_at.elapsed());
        }
        let errors = topics
            .iter()
            .flat_map(|t| &t.partitions)
            .filter(|p| !p.error.is_none());
        let failed = errors.inspect(|p| metrics::error_answered(p.error)).count() > 0;
        match (acks, failed) {
            (ACKS_NONE, false) => HandlerOutcome::NoResponse(services.charge_produce(&context)),
            // The client reads no responses, so only a closed connection tells it of the error.
            (ACKS_NONE, true) => HandlerOutcome::Close,
            _ => HandlerOutcome::Respond(response(&services, &context, topics).into()),
        }
    })
}

/// Whether the client may write as its transactional id, if the request has a transaction's records.
fn may_use_transaction(
    services: &Services,
    context: &RequestContext,
    request: &ProduceRequest,
) -> bool {
    let partitions = request.topics.iter().flat_map(|t| &t.partitions);
    let mut headers = partitions.filter_map(|p| BatchHeader::parse(p.records.as_ref()?).ok());
    if !headers.any(|h| h.attributes.is_transactional()) {
        return true;
    }
    match &request.transactional_id {
        Some(id) => services.may(context, Operation::Write, Resource::transactional_id(id)),
        None => false,
    }
}

fn refusal(code: ErrorCode) -> ProduceError {
    match code {
        ErrorCode::InvalidTopic => {
            ProduceError::new(code, "the topic is internal: only the broker writes to it")
        }
        _ => code.into(),
    }
}

fn refuse_all(request: &ProduceRequest, code: ErrorCode) -> Vec<ProduceTopicResponse> {
    let refuse = |p: &ProducePartition| ProducePartitionResponse::failed(p.index, code);
    let topics = request.topics.iter();
    let refused = topics.map(|t| topic_response(t, t.partitions.iter().map(refuse).collect()));
    refused.collect()
}

/// How long to wait for the batches' outcome.
fn commit_timeout(request: &ProduceRequest) -> Duration {
    if request.acks == ACKS_ALL {
        Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)).max(DEADLINE_MIN)
    } else {
        LEADER_DEADLINE
    }
}

fn response(
    services: &Services,
    context: &RequestContext,
    mut topics: Vec<ProduceTopicResponse>,
) -> ProduceResponse {
    let mut node_endpoints = Vec::new();
    for topic in &mut topics {
        let named = (topic.name.as_str(), &topic.topic_id);
        let is_not_leader =
            |p: &&mut ProducePartitionResponse| p.error == ErrorCode::NotLeaderOrFollower;
        for partition in topic.partitions.iter_mut().filter(is_not_leader) {
            let (index, endpoints) = (partition.index, &mut node_endpoints);
            partition.current_leader = services.leader_hint(context, named, index, endpoints);
        }
    }
    ProduceResponse {
        topics,
        throttle_time_ms: throttle::to_throttle_ms(services.charge_produce(context)),
        node_endpoints,
    }
}

fn topic_response(
    topic: &ProduceTopic,
    partitions: Vec<ProducePartitionResponse>,
) -> ProduceTopicResponse {
    ProduceTopicResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions,
    }
}

/// What the checks of a request's batches share.
struct Validation<'a> {
    cache: &'a AdmissionCache,
    leader_wait: LeaderWait,
    deadline: Instant,
    elapsed: Duration,
}

/// Validates one partition's batch and proposes it.
async fn queue(
    services: &Services,
    context: &RequestContext,
    topic: &Topic,
    part: ProducePartition,
    transactional_id: Option<&StrBytes>,
    acks: i16,
    validation: &mut Validation<'_>,
) -> Result<PendingBatch, ProduceError> {
    let (index, acks_all) = (part.index, acks == ACKS_ALL);
    let partition = services.partition_of(topic, index);
    let partition = partition.inspect_err(|_| {
        if let Some(Ok(header)) = part.records.as_deref().map(BatchHeader::parse) {
            services
                .partitions
                .note_early_batch(topic.id, index, &header);
        }
    })?;
    let started = Instant::now();
    let (records, version) = (
        detached(part.records.unwrap_or_default(), context.request_bytes),
        context.version,
    );
    let (deadline, cache) = (validation.deadline, validation.cache);
    let header = BatchHeader::parse(&records).ok();
    let checked = check(services, &partition, records, version, deadline, cache).await;
    validation.elapsed += started.elapsed();
    let note_failure = |error: &ProduceError| match (header, error.is_retriable()) {
        (Some(header), true) => services
            .partitions
            .note_early_batch(topic.id, index, &header),
        (Some(header), false) => partition.writer().on_invalid(&header),
        (None, _) => {}
    };
    let (batch, append_time) = checked.inspect_err(note_failure)?;
    let (records, bytes) = (batch.header.record_count as u64, batch.bytes.len() as u64);
    let client = ProducerConnection {
        connection: context.peer,
        acks_all,
        retry_behavior: context
            .quirks
            .retry_behavior(version, context.client_id.as_deref()),
    };
    let transaction = transaction_of(transactional_id, &batch.header)?;
    let transaction = transaction.map(|of| partition_verifier(services, &partition, of, version));
    let appending = partition
        .writer()
        .append_with(
            batch,
            Some(client),
            transaction,
            cache,
            &validation.leader_wait,
        )
        .await;
    // A producer without acknowledgements cannot retry.
    if let (Err(AppendError::ReadOnlyMirror), _) | (Err(AppendError::AwaitsPromotion), ACKS_NONE) =
        (&appending, acks)
    {
        partition
            .mirror()
            .on_refused_write(describe_client(context), records);
    }
    if context.quirks.has_few_retries && matches!(appending, Err(AppendError::NotLeader { .. })) {
        Box::pin(partition.lease().wait_for_transfer(&validation.leader_wait)).await;
    }
    let appending =
        appending.map_err(|error| ProduceError::append_failed(&error, version, context.quirks))?;
    Ok(PendingBatch {
        appended: None,
        append_time,
        records,
        bytes,
        partition,
        appending,
        acks_all,
        quirks: context.quirks,
    })
}

/// The topic may be about to appear on this broker. The producer's next batch must then not overtake the retry of this one.
fn note_unknown_topic(
    services: &Services,
    topic: &ProduceTopic,
    part: &ProducePartition,
    code: ErrorCode,
) {
    let Some(Ok(header)) = part.records.as_deref().map(BatchHeader::parse) else {
        return;
    };
    let partitions = &services.partitions;
    match code {
        ErrorCode::UnknownTopicId => {
            partitions.note_early_batch(topic.topic_id, part.index, &header)
        }
        ErrorCode::UnknownTopicOrPartition => {
            partitions.note_batch_of_unknown_topic(&topic.name, part.index, &header);
            if let Some(created) = services.cluster.view().topic(&topic.name) {
                partitions.note_early_batch(created.id, part.index, &header);
            }
        }
        _ => {}
    }
}

/// Without the port, which changes with each connection. The names are cut, because the metadata stores the result.
fn describe_client(context: &RequestContext) -> String {
    let id = format!("{:.100}", context.client_id.as_deref().unwrap_or_default());
    let principal = context.principal.to_string();
    format!("client {id:?} of {principal:.200} at {}", context.peer.ip())
}

/// Copies a batch that is a small part of its request. A slice would keep the whole request in memory while the log
/// caches the batch, even if the other batches were refused.
fn detached(batch: Bytes, request_bytes: usize) -> Bytes {
    if batch.len() < request_bytes / 8 {
        Bytes::copy_from_slice(&batch)
    } else {
        batch
    }
}

/// The transactional id and the producer of a batch that belongs to a transaction.
fn transaction_of<'a>(
    id: Option<&'a StrBytes>,
    batch: &BatchHeader,
) -> Result<Option<(&'a StrBytes, Producer)>, ProduceError> {
    if !batch.attributes.is_transactional() {
        return Ok(None);
    }
    let Some(id) = id else {
        let why = "the request names no transactional id for a transaction's records";
        return Err(ProduceError::new(
            ErrorCode::TransactionalIdAuthorizationFailed,
            why,
        ));
    };
    if !batch.has_producer() || batch.base_sequence < 0 {
        let why = "transactional records need a producer id and a sequence number";
        return Err(ProduceError::new(ErrorCode::InvalidRecord, why));
    }
    let producer = (batch.producer_id, batch.producer_epoch);
    Ok(Some((id, producer)))
}

/// Builds the verifier for a transaction's first batch in a partition. Older clients have added the
/// partition explicitly (KIP-890).
fn partition_verifier(
    services: &Services,
    partition: &Partition,
    (id, producer): (&StrBytes, Producer),
    version: i16,
) -> PartitionVerifier {
    let adds = version >= IMPLICIT_ADD_SINCE;
    let verify = Arc::new(VerifyPartition {
        id: (&**id).into(),
        producer,
        topic: partition.topic().into(),
        partition: partition.index(),
        adds,
    });
    let transactions = services.transactions.clone();
    PartitionVerifier {
        verify: Arc::new(move || {
            let (transactions, verify) = (transactions.clone(), verify.clone());
            Box::pin(async move { transactions.verify_partition(&verify).await })
        }),
        bumps_epoch: adds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_batch_shares_the_memory_of_its_request() {
        let request = Bytes::from(vec![7; 900_000]);
        for (bytes, shares) in [(78, false), (450_000, true)] {
            let batch = detached(request.slice(..bytes), request.len());
            assert_eq!((batch.len(), !request.is_unique()), (bytes, shares));
        }
    }
}
