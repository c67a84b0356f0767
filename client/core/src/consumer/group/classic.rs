//! Membership by the classic protocol: JoinGroup, SyncGroup and Heartbeat, eager or cooperative.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use logd_proto::collect::CollectBTree;
use logd_proto::messages::join_group_request::JoinGroupRequestProtocol;
use logd_proto::messages::sync_group_request::SyncGroupRequestAssignment;
use logd_proto::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use logd_proto::{ErrorCode, message};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::assignment::{self, COOPERATIVE_STICKY, RANGE, Subscription};
use super::config::{GroupProtocol, millis};
use super::membership::{Membership, SessionEnd};
use crate::cluster::{Cluster, max_version};
use crate::consumer::options::PartitionKey;
use crate::error::{ConsumeError, MetadataError};

const LOG_TARGET: &str = "logd_client::consumer::group::classic";

const PROTOCOL_TYPE: &str = "consumer";
const HEARTBEATS_PER_SESSION: u32 = 5;
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// The number of partitions of each topic.
type PartitionCounts = BTreeMap<String, usize>;

/// The result of a rebalance.
struct Generation {
    partitions: BTreeSet<PartitionKey>,
    subscribed: BTreeSet<String>,
    /// What the assignment was computed from. Empty unless this member is the leader.
    counts: PartitionCounts,
}

pub(super) async fn run_session(membership: &Membership) -> SessionEnd {
    loop {
        let generation = match join_with_retries(membership).await {
            Ok(generation) => generation,
            Err(end) => return end,
        };
        let rebalance = Notify::new();
        tokio::select! {
            biased;
            end = send_heartbeats(membership, &rebalance) => return end,
            result = run_generation(membership, generation, &rebalance) => if let Err(end) = result {
                return end;
            },
        }
    }
}

/// A static member stays in the group until its session expires.
pub(super) async fn leave(membership: &Membership, member_id: &str) -> Result<(), ConsumeError> {
    if member_id.is_empty() || membership.config.instance_id.is_some() {
        return Ok(());
    }
    let request = message!(LeaveGroupRequest {
        group_id: membership.group_id(),
        member_id: member_id.into()
    });
    let coordinator = &membership.offset_coordinator;
    let response = coordinator
        .call(
            &request,
            max_version::LEAVE_GROUP,
            membership.request_timeout(),
        )
        .await?;
    coordinator.check(response.error_code)
}

/// Publishes a generation's partitions to the consumer. Returns when the member must rejoin and has
/// released the partitions that it has to.
async fn run_generation(
    membership: &Membership,
    generation: Generation,
    rebalance: &Notify,
) -> Result<(), SessionEnd> {
    let publish_and_wait = async |partitions, is_joined| {
        membership.publish(partitions, is_joined);
        let accepted = timeout(
            membership.config.rebalance_timeout,
            membership.until_accepted(),
        );
        accepted.await.map_err(|_| SessionEnd::Stalled)
    };
    // Revoked partitions are assigned to their new owners in a second rebalance.
    let revokes = !membership.partitions().is_subset(&generation.partitions);
    publish_and_wait(generation.partitions.clone(), true).await?;
    if !revokes {
        tokio::select! {
            () = rebalance.notified() => {}
            () = until_topics_change(membership, &generation) => {}
        }
    }
    if membership.config.protocol == GroupProtocol::Eager {
        publish_and_wait(BTreeSet::new(), false).await?;
    }
    Ok(())
}

/// Continues during a rebalance, so that the session lasts until the application has released its partitions.
async fn send_heartbeats(membership: &Membership, rebalance: &Notify) -> SessionEnd {
    let (coordinator, session_timeout) =
        (&membership.coordinator, membership.config.session_timeout);
    let identity = membership.identity().clone();
    let request = message!(HeartbeatRequest {
        group_id: membership.group_id(),
        generation_id: identity.epoch,
        member_id: identity.member_id.into(),
        group_instance_id: membership.instance_id(),
    });
    let mut last_success = Instant::now();
    loop {
        sleep((session_timeout / HEARTBEATS_PER_SESSION).min(HEARTBEAT_INTERVAL_MAX)).await;
        let response = coordinator
            .call(
                &request,
                max_version::NEWEST,
                membership.heartbeat_timeout(),
            )
            .await;
        let Err(error) = response.and_then(|response| coordinator.check(response.error_code))
        else {
            last_success = Instant::now();
            continue;
        };
        match error.kafka_code() {
            Some(ErrorCode::RebalanceInProgress) => {
                last_success = Instant::now();
                rebalance.notify_one();
            }
            Some(ErrorCode::FencedInstanceId) => return SessionEnd::Failed(error),
            Some(code) if !code.is_retriable() => return SessionEnd::Lost(error),
            _ if last_success.elapsed() > session_timeout => return SessionEnd::Lost(error),
            _ => tracing::debug!(target: LOG_TARGET, %error, "heartbeat failed"),
        }
    }
}

async fn join_with_retries(membership: &Membership) -> Result<Generation, SessionEnd> {
    let (config, retry) = (&membership.config, membership.cluster.retry);
    let deadline = Instant::now() + config.rebalance_timeout * 2;
    let owns_partitions = !membership.partitions().is_empty();
    let (mut failing_since, mut silent_since, mut failures) = (None, None, 0);
    loop {
        let attempted_at = Instant::now();
        let error = match join(membership).await {
            Ok(generation) => return Ok(generation),
            Err(error) => error,
        };
        let (code, now) = (error.kafka_code(), Instant::now());
        match code {
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) if owns_partitions => {
                return Err(SessionEnd::Lost(error));
            }
            Some(ErrorCode::UnknownMemberId) => membership.identity().member_id.clear(),
            Some(
                ErrorCode::IllegalGeneration
                | ErrorCode::RebalanceInProgress
                | ErrorCode::MemberIdRequired,
            ) => failing_since = None,
            _ if !error.is_retriable() => return Err(SessionEnd::Failed(error)),
            _ if owns_partitions
                && now - *failing_since.get_or_insert(attempted_at) > config.session_timeout =>
            {
                return Err(SessionEnd::Lost(error));
            }
            _ => {}
        }
        // A rebalance may take long, but an unreachable coordinator gets only the usual retry time.
        silent_since = code.is_none().then(|| silent_since.unwrap_or(now));
        failures += 1;
        let backoff = retry.backoff(failures);
        if now + backoff
            >= silent_since.map_or(deadline, |since| deadline.min(since + retry.give_up_after))
        {
            return Err(SessionEnd::Failed(error));
        }
        if code != Some(ErrorCode::MemberIdRequired) {
            sleep(backoff).await;
        }
    }
}

async fn join(membership: &Membership) -> Result<Generation, ConsumeError> {
    let (config, coordinator) = (&membership.config, &membership.coordinator);
    let identity = membership.identity().clone();
    let subscription = Subscription {
        topics: subscribed_topics(membership).await?,
        owned: membership.partitions(),
        generation: identity.epoch,
        rack: config.fetch.rack.clone(),
    };
    let assignors: &[&str] = match config.protocol {
        GroupProtocol::Eager => &[RANGE, COOPERATIVE_STICKY],
        _ => &[COOPERATIVE_STICKY],
    };
    let protocols = assignors.iter().map(|name| {
        let metadata = subscription.encode(name).map_err(malformed(membership))?;
        Ok(message!(JoinGroupRequestProtocol {
            name: (*name).into(),
            metadata
        }))
    });
    let request = message!(JoinGroupRequest {
        group_id: membership.group_id(),
        session_timeout_ms: millis(config.session_timeout),
        rebalance_timeout_ms: millis(config.rebalance_timeout),
        member_id: identity.member_id.into(),
        group_instance_id: membership.instance_id(),
        protocol_type: PROTOCOL_TYPE.into(),
        protocols: protocols.collect::<Result<_, ConsumeError>>()?,
    });
    // The coordinator responds when all members have joined, or after the rebalance timeout.
    let wait = config.rebalance_timeout + membership.request_timeout();
    let joined = coordinator
        .call(&request, max_version::NEWEST, wait)
        .await?;
    // MEMBER_ID_REQUIRED also carries an id.
    if !joined.member_id.is_empty() {
        membership.identity().member_id = joined.member_id.to_string();
    }
    coordinator.check(joined.error_code)?;
    let (assignments, counts) = match joined.leader == joined.member_id {
        true => compute_assignments(membership, &joined).await?,
        false => Default::default(),
    };
    let request = message!(SyncGroupRequest {
        group_id: membership.group_id(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        group_instance_id: membership.instance_id(),
        protocol_type: Some(PROTOCOL_TYPE.into()),
        protocol_name: joined.protocol_name,
        assignments: if joined.skip_assignment {
            Vec::new()
        } else {
            assignments
        },
    });
    let synced = coordinator
        .call(&request, max_version::NEWEST, wait)
        .await?;
    coordinator.check(synced.error_code)?;
    membership.identity().epoch = joined.generation_id;
    Ok(Generation {
        partitions: assignment::decode_assignment(synced.assignment)
            .map_err(malformed(membership))?,
        subscribed: subscription.topics,
        counts,
    })
}

async fn compute_assignments(
    membership: &Membership,
    joined: &JoinGroupResponse,
) -> Result<(Vec<SyncGroupRequestAssignment>, PartitionCounts), ConsumeError> {
    // Static members keep their position, and so their ranges, across restarts.
    let mut members: Vec<_> = joined.members.iter().collect();
    members.sort_by_key(|&m| {
        (
            m.group_instance_id.is_none(),
            m.group_instance_id.as_deref(),
            m.member_id.as_str(),
        )
    });
    let subscriptions = members
        .iter()
        .map(|member| Subscription::decode(member.metadata.clone()));
    let subscriptions: Vec<_> = subscriptions
        .collect::<Result<_, _>>()
        .map_err(malformed(membership))?;
    let topics: BTreeSet<&str> = subscriptions
        .iter()
        .flat_map(|s| &s.topics)
        .map(String::as_str)
        .collect_btree();
    let (cluster, topics) = (&membership.cluster, Vec::from_iter(topics));
    let counts = cluster
        .retrying(|| partition_counts(cluster, &topics))
        .await?;
    let assigned = assignment::assign(
        joined.protocol_name.as_deref().unwrap_or(RANGE),
        &subscriptions,
        &counts,
    );
    let assignments = members.iter().zip(&assigned).map(|(member, partitions)| {
        let assignment =
            assignment::encode_assignment(partitions).map_err(malformed(membership))?;
        Ok(message!(SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment
        }))
    });
    let assignments = assignments.collect::<Result<_, ConsumeError>>()?;
    Ok((assignments, counts))
}

fn malformed(membership: &Membership) -> impl Fn(String) -> ConsumeError {
    |what| ConsumeError::GroupProtocol {
        group: Arc::clone(&membership.config.group),
        what,
    }
}

/// A missing topic has no partitions: another member may subscribe to it, and that must not stop the group. Any other
/// error says nothing about the partitions, which would stay unassigned.
async fn partition_counts(
    cluster: &Cluster,
    topics: &[&str],
) -> Result<PartitionCounts, MetadataError> {
    let mut counts: PartitionCounts = topics
        .iter()
        .map(|topic| ((*topic).to_owned(), 0))
        .collect();
    for described in cluster.metadata(Some(topics)).await?.topics {
        let topic = described.name.as_deref().unwrap_or_default().to_owned();
        match ErrorCode::from_code(described.error_code) {
            ErrorCode::None => drop(counts.insert(topic, described.partitions.len())),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopic => {}
            code => return Err(MetadataError::Refused { topic, code }),
        }
    }
    Ok(counts)
}

async fn subscribed_topics(membership: &Membership) -> Result<BTreeSet<String>, ConsumeError> {
    let mut topics: BTreeSet<String> = membership.config.topics.iter().cloned().collect_btree();
    if let Some(pattern) = &membership.pattern {
        let all = membership.cluster.metadata(None).await?.topics.into_iter();
        let names = all
            .filter(|topic| !topic.is_internal)
            .filter_map(|topic| topic.name);
        topics.extend(
            names
                .filter(|name| pattern.is_match(name))
                .map(|name| name.to_string()),
        );
    }
    Ok(topics)
}

/// Returns when the pattern matches other topics or, for the leader, a number of partitions has changed.
async fn until_topics_change(membership: &Membership, generation: &Generation) {
    let cluster = &membership.cluster;
    let watched: Vec<&str> = generation.counts.keys().map(String::as_str).collect();
    loop {
        sleep(cluster.discovery_interval()).await;
        if subscribed_topics(membership)
            .await
            .is_ok_and(|topics| topics != generation.subscribed)
            || (!watched.is_empty()
                && partition_counts(cluster, &watched)
                    .await
                    .is_ok_and(|counts| counts != generation.counts))
        {
            return tracing::debug!(target: LOG_TARGET, "topics have changed; rejoining");
        }
    }
}
