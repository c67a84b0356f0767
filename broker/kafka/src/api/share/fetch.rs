//! ShareFetch and ShareAcknowledge.

use super::super::fetch::{downloads_max, read_conditions};
use super::super::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use super::super::{HandlerOutcome, RequestContext, Services, throttle};
use super::{admit, check_id, check_member_id, status};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use logd_base::access::{CONSUMED, Operation};
use logd_base::config::start::ShareSettings;
use logd_base::metrics;
use logd_proto::api::served::ApiKey;
use logd_proto::collect::CollectBTree;
use logd_proto::leader::NodeEndpoint;
use logd_proto::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_response as acknowledged, share_fetch_response as fetched,
};
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use logd_share::{
    AcknowledgeType, Acknowledgement, AcquiredRecords, DuePartitions, FINAL_EPOCH, FetchLimits,
    INITIAL_EPOCH, PartitionConsumer, PartitionId, Session, ShareError,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const WAIT_MAX: Duration = Duration::from_secs(300);

/// The values of `ShareAcquireMode`.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// An acknowledgement batch: its first and last offset, and one type for all or for each of them.
type WireBatch<'a> = (i64, i64, &'a [i8]);

type Confirmations = BTreeMap<PartitionId, Result<(), ShareError>>;

fn invalid(why: &'static str) -> ShareError {
    ShareError::of(ErrorCode::InvalidRequest, why)
}

/// Checks one partition's batches, and splits them where the type changes.
fn decode(batches: &[WireBatch<'_>], may_renew: bool) -> Result<Vec<Acknowledgement>, ShareError> {
    let (mut decoded, mut next) = (Vec::new(), 0);
    for &(first, last, types) in batches {
        if first < next || last < first || last == i64::MAX {
            return Err(invalid(
                "acknowledgement batches must be ascending and must not overlap",
            ));
        }
        next = last + 1;
        if types.len() != 1 && i64::try_from(types.len()) != Ok(next - first) {
            return Err(invalid(
                "an acknowledgement batch needs one type, or one for each offset",
            ));
        }
        let mut start = first;
        for same in types.chunk_by(|a, b| a == b) {
            let kind = match same[0] {
                0 => AcknowledgeType::Gap,
                1 => AcknowledgeType::Accept,
                2 => AcknowledgeType::Release,
                3 => AcknowledgeType::Reject,
                4 if may_renew => AcknowledgeType::Renew,
                _ => {
                    return Err(invalid(
                        "the acknowledge type must be 0 to 3, or 4 with IsRenewAck",
                    ));
                }
            };
            let end = if types.len() == 1 {
                next
            } else {
                start + same.len() as i64
            };
            decoded.push(Acknowledgement {
                offsets: start..end,
                kind,
            });
            start = end;
        }
    }
    Ok(decoded)
}

/// A request within its session.
struct SessionRequest<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    session: Arc<Session>,
    settings: ShareSettings,
    /// Checked for each request: a session may outlast a permission.
    resolver: TopicResolver<'a>,
    endpoints: Vec<NodeEndpoint>,
}

impl<'a> SessionRequest<'a> {
    fn begin(
        services: &'a Services,
        context: &'a RequestContext,
        (group, member): (&Option<StrBytes>, &Option<StrBytes>),
        epoch: i32,
    ) -> Result<Self, ShareError> {
        let [group, member] = [group, member].map(|id| id.as_deref().unwrap_or_default());
        check_id("GroupId", group)?;
        admit(services, context, Operation::Read, group)?;
        check_member_id(member)?;
        Ok(Self {
            session: services
                .share
                .session(group, member, epoch, context.connection)?,
            settings: services.share.settings(group),
            resolver: TopicResolver::new(services, context, TopicAccess::Fetch),
            endpoints: Vec::new(),
            services,
            context,
        })
    }

    fn consumer(&mut self, (id, index): PartitionId) -> Result<Arc<PartitionConsumer>, ShareError> {
        let view = self.services.cluster.view();
        let topic = self.resolver.resolve(&view, TopicRef::Id(&id))?;
        let source = self.services.partition_of(topic, index)?;
        self.services.share.consumer(&self.session, &source)
    }

    /// Applies the acknowledgements at once. The future resolves when they are durable.
    fn acknowledge<'r>(
        &mut self,
        batches: impl Iterator<Item = (PartitionId, WireBatch<'r>)>,
        may_renew: bool,
    ) -> BoxFuture<'static, Confirmations> {
        let mut by_partition: BTreeMap<_, Vec<_>> = BTreeMap::new();
        batches.for_each(|(id, batch)| by_partition.entry(id).or_default().push(batch));
        let mut confirmations = Vec::new();
        for (id, batches) in by_partition {
            let applied = decode(&batches, may_renew)
                .and_then(|decoded| Ok(self.consumer(id)?.acknowledge(&decoded, &self.settings)));
            confirmations.push(async move { (id, async { applied?.await }.await) });
        }
        Box::pin(async { join_all(confirmations).await.into_iter().collect() })
    }

    /// The leader's id and epoch, for a client that has asked the wrong broker (KIP-951).
    fn leader_hint<T>(
        &mut self,
        (id, index): PartitionId,
        outcome: &Result<T, ShareError>,
    ) -> (i32, i32) {
        let is_elsewhere = outcome
            .as_ref()
            .is_err_and(|e| e.code == ErrorCode::NotLeaderOrFollower);
        let redirect = || {
            self.services
                .leader_hint(self.context, ("", &id), index, &mut self.endpoints)
        };
        let leader = is_elsewhere.then(redirect).flatten();
        leader.map_or((-1, -1), |leader| (leader.leader_id, leader.leader_epoch))
    }

    fn lock_timeout_ms(&self) -> i32 {
        self.settings
            .lock_duration_ms
            .try_into()
            .unwrap_or(i32::MAX)
    }
}

/// Groups a response's partitions, which are in order, by topic.
fn by_topic<P>(partitions: impl Iterator<Item = (Uuid, P)>) -> Vec<(Uuid, Vec<P>)> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (id, partition) in partitions {
        match topics.last_mut() {
            Some((last, all)) if *last == id => all.push(partition),
            _ => topics.push((id, vec![partition])),
        }
    }
    topics
}

/// The acknowledgement batches of either request.
macro_rules! wire_batches {
    ($request:expr) => {
        $request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().flat_map(|partition| {
                let id = (topic.topic_id, partition.partition_index);
                let batches = partition.acknowledgement_batches.iter();
                batches.map(move |b| {
                    (
                        id,
                        (b.first_offset, b.last_offset, &b.acknowledge_types[..]),
                    )
                })
            })
        })
    };
}

/// The brokers that the leader hints name, for either response.
macro_rules! wire_endpoints {
    ($type:path, $endpoints:expr) => {
        Vec::from_iter($endpoints.into_iter().map(
            |NodeEndpoint {
                 node_id,
                 host,
                 port,
                 rack,
             }| {
                message!($type {
                    node_id,
                    host,
                    port,
                    rack
                })
            },
        ))
    };
}

pub async fn acknowledge(
    services: Arc<Services>,
    context: RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let opened = match request.share_session_epoch {
        INITIAL_EPOCH => Err(ErrorCode::InvalidShareSessionEpoch.into()),
        epoch => SessionRequest::begin(
            &services,
            &context,
            (&request.group_id, &request.member_id),
            epoch,
        ),
    };
    let (error_code, error_message) = status(&opened);
    let Ok(mut session) = opened else {
        return message!(ShareAcknowledgeResponse {
            error_code,
            error_message
        });
    };
    let confirming = session.acknowledge(wire_batches!(request), request.is_renew_ack);
    let partitions = confirming.await.into_iter().map(|(id, outcome)| {
        let (error_code, error_message) = status(&outcome);
        let (leader_id, leader_epoch) = session.leader_hint(id, &outcome);
        let partition = message!(acknowledged::PartitionData {
            partition_index: id.1,
            error_code,
            error_message,
            current_leader: message!(acknowledged::LeaderIdAndEpoch {
                leader_id,
                leader_epoch
            }),
        });
        (id.0, partition)
    });
    let topics = by_topic(partitions)
        .into_iter()
        .map(|(topic_id, partitions)| {
            message!(acknowledged::ShareAcknowledgeTopicResponse {
                topic_id,
                partitions
            })
        });
    message!(ShareAcknowledgeResponse {
        responses: topics.collect(),
        acquisition_lock_timeout_ms: session.lock_timeout_ms(),
        node_endpoints: wire_endpoints!(acknowledged::NodeEndpoint, session.endpoints),
    })
}

pub async fn fetch(
    services: Arc<Services>,
    context: RequestContext,
    request: ShareFetchRequest,
) -> HandlerOutcome {
    let (started, mut fetching) = (Instant::now(), Duration::ZERO);
    let outcome = serve_fetch(&services, &context, &request, &mut fetching).await;
    metrics::request_answered(
        ApiKey::ShareFetch,
        started.elapsed().saturating_sub(fetching),
    );
    let (error_code, error_message) = status(&outcome);
    match outcome {
        Ok(handled) => handled,
        Err(error) => {
            // Clients retry at once.
            if error.code == ErrorCode::ShareSessionLimitReached {
                drop(tokio::time::timeout(max_wait(&request), services.stop()).await);
            }
            let response = message!(ShareFetchResponse {
                error_code,
                error_message
            });
            HandlerOutcome::Respond(response.into())
        }
    }
}

fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)).min(WAIT_MAX)
}

fn limits(
    services: &Services,
    context: &RequestContext,
    request: &ShareFetchRequest,
) -> Result<FetchLimits, ShareError> {
    let requested = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    if request.is_renew_ack && requested != [0; 4] {
        return Err(invalid(
            "with IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0",
        ));
    }
    if request.share_session_epoch == INITIAL_EPOCH && wire_batches!(request).next().is_some() {
        return Err(invalid(
            "the request that opens a session cannot acknowledge records",
        ));
    }
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return Err(invalid("ShareAcquireMode must be 0 or 1"));
    }
    let bytes = |count: i32| usize::try_from(count).unwrap_or(0);
    // A tenth of a Fetch's share of the quota: the locks run while the connection is muted.
    let by_quota = (services.fetch_bytes_max(context) / 10).max(1);
    let settings = services.settings.snapshot();
    let by_broker = settings.config.kafka.fetch_max_bytes;
    Ok(FetchLimits {
        max_wait: max_wait(request),
        min_bytes: bytes(request.min_bytes),
        max_bytes: bytes(request.max_bytes).min(by_broker).min(by_quota),
        max_records: request.max_records.into(),
        is_exact: request.share_acquire_mode == RECORD_LIMIT,
        downloads_max: downloads_max(settings.config.remote.cache_bytes),
    })
}

/// `fetching` receives the time in which it acquired or waited for records.
async fn serve_fetch(
    services: &Services,
    context: &RequestContext,
    request: &ShareFetchRequest,
    fetching: &mut Duration,
) -> Result<HandlerOutcome, ShareError> {
    let (mut limits, epoch) = (
        limits(services, context, request)?,
        request.share_session_epoch,
    );
    let mut session = SessionRequest::begin(
        services,
        context,
        (&request.group_id, &request.member_id),
        epoch,
    )?;
    let added = request.topics.iter();
    let added = added.flat_map(|t| t.partitions.iter().map(|p| (t.topic_id, p.partition_index)));
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|t| t.partitions.iter().map(|index| (t.topic_id, *index)));
    let conditions = read_conditions(services, context);
    let mut due = session.session.update(added, forgotten, conditions)?;
    let arrived = Instant::now();
    // Records are locked only afterwards, because this can take as long as a coordinator's failover.
    let mut confirmations = session
        .acknowledge(wire_batches!(request), request.is_renew_ack)
        .await;
    limits.max_wait = limits.max_wait.saturating_sub(arrived.elapsed());
    if epoch == FINAL_EPOCH || request.is_renew_ack {
        due = DuePartitions::default();
        limits.max_wait = Duration::ZERO;
    }
    // A busy partition must not starve the rest. Taking turns by epoch would: clients alternate fetches and acknowledgements.
    let first = rand::random_range(0..due.ids.len().max(1));
    due.ids.rotate_left(first);
    let (started, settings) = (Instant::now(), session.settings.clone());
    let resolve = |id| session.consumer(id);
    let acquiring = logd_share::fetch(due, resolve, limits, &settings, services.stop());
    let results = Box::pin(acquiring).await;
    *fetching = started.elapsed();

    let has_result =
        |result: &Result<AcquiredRecords, _>| !result.as_ref().is_ok_and(|r| r.ranges.is_empty());
    let results = results.into_iter();
    let mut results: BTreeMap<_, _> = results
        .filter(|(_, r)| epoch == INITIAL_EPOCH || has_result(r))
        .collect_btree();
    for id in confirmations.keys() {
        results
            .entry(*id)
            .or_insert_with(|| Ok(AcquiredRecords::default()));
    }
    let (mut bytes, mut records) = (0, Vec::new());
    let partitions = results.into_iter().map(|(id, result)| {
        let confirmed = confirmations.remove(&id).unwrap_or(Ok(()));
        let partition =
            partition_response(id.1, session.leader_hint(id, &result), &result, &confirmed);
        let slices = result.unwrap_or_default().batches;
        let size: usize = slices.iter().map(Bytes::len).sum();
        records.push(slices);
        if size > 0
            && let Some(source) = services.partitions.get(&id.0, id.1)
        {
            source.traffic().fetched(size as u64);
            bytes += size;
        }
        (id.0, partition)
    });
    let topics = by_topic(partitions)
        .into_iter()
        .map(|(topic_id, partitions)| {
            message!(fetched::ShareFetchableTopicResponse {
                topic_id,
                partitions
            })
        });
    // Withholding the records, as Fetch does, would cost each of them a delivery.
    let quotas = &services.cluster.view().quotas;
    let wait =
        services
            .throttles
            .charge(quotas, throttle::quota_identity(context), CONSUMED, bytes);
    let response = message!(ShareFetchResponse {
        throttle_time_ms: throttle::to_throttle_ms(wait),
        responses: topics.collect(),
        acquisition_lock_timeout_ms: session.lock_timeout_ms(),
        node_endpoints: wire_endpoints!(fetched::NodeEndpoint, session.endpoints),
    });
    Ok(HandlerOutcome::ShareFetch(response, records))
}

fn partition_response(
    partition_index: i32,
    (leader_id, leader_epoch): (i32, i32),
    result: &Result<AcquiredRecords, ShareError>,
    confirmed: &Result<(), ShareError>,
) -> fetched::PartitionData {
    let (error_code, error_message) = status(result);
    let (acknowledge_error_code, acknowledge_error_message) = status(confirmed);
    let ranges = result.iter().flat_map(|acquired| &acquired.ranges);
    let ranges = ranges.map(|range| {
        message!(fetched::AcquiredRecords {
            first_offset: range.offsets.start,
            last_offset: range.offsets.end - 1,
            delivery_count: range.deliveries,
        })
    });
    message!(fetched::PartitionData {
        partition_index,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        current_leader: message!(fetched::LeaderIdAndEpoch {
            leader_id,
            leader_epoch
        }),
        acquired_records: ranges.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use AcknowledgeType::{Accept, Gap, Renew};

    #[test]
    fn batches_are_split_where_the_type_changes() {
        let decoded = decode(&[(3, 9, &[1]), (10, 13, &[1, 1, 0, 4])], true).unwrap();
        let decoded: Vec<_> = decoded.into_iter().map(|a| (a.offsets, a.kind)).collect();
        assert_eq!(
            decoded,
            [
                (3..10, Accept),
                (10..12, Accept),
                (12..13, Gap),
                (13..14, Renew)
            ]
        );
    }

    #[test]
    fn malformed_batches_are_invalid_requests() {
        let cases: [&[WireBatch<'_>]; 8] = [
            &[(5, 4, &[1])],
            &[(-1, 4, &[1])],
            &[(0, i64::MAX, &[1])],
            &[(0, 4, &[1]), (4, 5, &[1])],
            &[(0, 4, &[])],
            &[(0, 4, &[1, 1])],
            &[(0, 4, &[5])],
            &[(0, 4, &[4])],
        ];
        for batches in cases {
            assert_eq!(
                decode(batches, false).unwrap_err().code,
                ErrorCode::InvalidRequest,
                "{batches:?}"
            );
        }
    }
}
