//! Membership by the consumer protocol (KIP-848): ConsumerGroupHeartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use logd_proto::collect::CollectBTree;
use logd_proto::messages::consumer_group_heartbeat_request::TopicPartitions;
use logd_proto::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use logd_proto::{ErrorCode, Uuid, message};
use tokio::time::{Instant, sleep, timeout};

use super::assignment::by_topic;
use super::config::millis;
use super::membership::{Membership, SessionEnd};
use crate::cluster::max_version;
use crate::error::ConsumeError;

const LOG_TARGET: &str = "logd_client::consumer::group::heartbeat";

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member's partitions wait for its return.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Bounds the rate of heartbeats, whatever the broker asks for.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The longest wait before topic ids without a name are looked up again.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);

type Partitions = BTreeSet<(Uuid, i32)>;

struct Session<'a> {
    membership: &'a Membership,
    epoch: i32,
    interval: Duration,
    /// The coordinator's latest assignment.
    target: Partitions,
    /// What the consumer was offered, and when.
    published: Partitions,
    published_at: Instant,
    /// What the consumer may be reading: a partition counts from its offer until its release.
    owned: Partitions,
    /// What the coordinator knows as owned. `None` after an error, which calls for a full request.
    reported: Option<Partitions>,
    names: BTreeMap<Uuid, Arc<str>>,
}

pub(super) async fn run_session(membership: &Membership) -> SessionEnd {
    let (config, retry) = (&membership.config, membership.cluster.retry);
    let mut session = Session {
        membership,
        epoch: JOIN_EPOCH,
        interval: INTERVAL_MIN,
        target: Partitions::new(),
        published: Partitions::new(),
        published_at: Instant::now(),
        owned: Partitions::new(),
        reported: None,
        names: BTreeMap::new(),
    };
    let (mut last_success, mut failures) = (Instant::now(), 0);
    loop {
        if membership.is_accepted() {
            session.owned.clone_from(&session.published);
        } else if session.published_at.elapsed() > config.rebalance_timeout {
            return SessionEnd::Stalled;
        }
        let Err(error) = session.heartbeat().await else {
            (last_success, failures) = (Instant::now(), 0);
            session.reconcile().await;
            session.until_next_heartbeat().await;
            continue;
        };
        let (is_member, silence) = (session.epoch != JOIN_EPOCH, last_success.elapsed());
        let code = error.kafka_code();
        // A crashed predecessor holds the instance id until its session expires.
        let is_transient = error.is_retriable() || code == Some(ErrorCode::UnreleasedInstanceId);
        match code {
            Some(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) if is_member => {
                return SessionEnd::Lost(error);
            }
            // Kafka 4.0 and 4.1 make a member that they still know leave before it can join again.
            Some(ErrorCode::FencedMemberEpoch) if silence < retry.give_up_after => {
                drop(send(membership, &request(membership, LEAVE_EPOCH)).await)
            }
            _ if !is_transient || (!is_member && silence >= retry.give_up_after) => {
                return SessionEnd::Failed(error);
            }
            _ if is_member && silence > config.session_timeout.max(session.interval * 3) => {
                return SessionEnd::Lost(error);
            }
            _ => tracing::debug!(target: LOG_TARGET, %error, "heartbeat failed"),
        }
        failures += 1;
        sleep(retry.backoff(failures)).await;
    }
}

pub(super) async fn leave(membership: &Membership) -> Result<(), ConsumeError> {
    let epoch = match membership.config.instance_id {
        Some(_) => STATIC_LEAVE_EPOCH,
        None => LEAVE_EPOCH,
    };
    // On the heartbeats' connection, so that it cannot overtake a join.
    send(membership, &request(membership, epoch))
        .await
        .map(drop)
}

fn request(membership: &Membership, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    message!(ConsumerGroupHeartbeatRequest {
        group_id: membership.group_id(),
        member_id: membership.identity().member_id.as_str().into(),
        member_epoch,
        instance_id: membership.instance_id(),
    })
}

async fn send(
    membership: &Membership,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ConsumeError> {
    let coordinator = &membership.coordinator;
    let response = coordinator
        .call(request, max_version::NEWEST, membership.heartbeat_timeout())
        .await?;
    match (
        coordinator.check(response.error_code),
        &response.error_message,
    ) {
        (Ok(()), _) => Ok(response),
        (Err(ConsumeError::Group { group, code }), Some(message)) => Err(ConsumeError::Rejected {
            group,
            code,
            message: message.to_string(),
        }),
        (Err(error), _) => Err(error),
    }
}

impl Session<'_> {
    async fn heartbeat(&mut self) -> Result<(), ConsumeError> {
        let (membership, config) = (self.membership, &self.membership.config);
        let mut request = request(membership, self.epoch);
        let reported = self.reported.take();
        if reported.is_none() {
            request.rack_id = config.fetch.rack.as_deref().map(Into::into);
            request.rebalance_timeout_ms = millis(config.rebalance_timeout);
            request.subscribed_topic_names = Some(
                config
                    .topics
                    .iter()
                    .map(|topic| topic.as_str().into())
                    .collect(),
            );
            request.subscribed_topic_regex = config.pattern.as_deref().map(Into::into);
            request.server_assignor = config.remote_assignor.as_deref().map(Into::into);
        }
        // Without a list, the coordinator assumes that the member owns all that it was assigned.
        if reported.as_ref() != Some(&self.owned) || self.owned != self.target {
            let topics = by_topic(self.owned.iter().copied()).into_iter();
            let topics = topics.map(|(topic_id, partitions)| {
                message!(TopicPartitions {
                    topic_id,
                    partitions
                })
            });
            request.topic_partitions = Some(topics.collect());
        }
        let response = send(membership, &request).await?;
        self.reported = Some(self.owned.clone());
        self.epoch = response.member_epoch;
        self.interval =
            Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0))
                .max(INTERVAL_MIN);
        let mut identity = membership.identity();
        identity.epoch = response.member_epoch;
        if let Some(id) = response.member_id.filter(|id| !id.is_empty()) {
            identity.member_id = id.to_string();
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.target = topics
                .flat_map(|t| t.partitions.iter().map(|index| (t.topic_id, *index)))
                .collect();
        }
        Ok(())
    }

    /// Takes one step towards the target. Only a successful heartbeat shows that the target is current.
    ///
    /// Revocations are a step of their own, because a recreated topic has the same name as the revoked one.
    async fn reconcile(&mut self) {
        if !self.membership.is_accepted() {
            return;
        }
        if self.published.is_subset(&self.target) {
            self.resolve_names().await;
            let named = self
                .target
                .iter()
                .filter(|(id, _)| self.names.contains_key(id));
            self.published = named.copied().collect();
            self.owned.extend(&self.published);
        } else {
            self.published
                .retain(|partition| self.target.contains(partition));
        }
        let keys = self
            .published
            .iter()
            .filter_map(|(id, index)| Some((Arc::clone(self.names.get(id)?), *index)));
        self.membership.publish(keys.collect(), true);
        self.published_at = Instant::now();
    }

    async fn resolve_names(&mut self) {
        let ids: BTreeSet<Uuid> = self.target.iter().map(|(id, _)| *id).collect_btree();
        self.names.retain(|id, _| ids.contains(id));
        let unknown: Vec<Uuid> = ids
            .into_iter()
            .filter(|id| !self.names.contains_key(id))
            .collect();
        if unknown.is_empty() {
            return;
        }
        let metadata = self.membership.cluster.metadata_by_id(&unknown);
        let Ok(Ok(metadata)) = timeout(self.membership.heartbeat_timeout(), metadata).await else {
            return tracing::debug!(target: LOG_TARGET, "the assigned topic ids could not be looked up");
        };
        let found = metadata
            .topics
            .into_iter()
            .filter(|topic| topic.error_code == 0);
        self.names
            .extend(found.filter_map(|topic| Some((topic.topic_id, topic.name?.as_str().into()))));
    }

    /// A release is reported at once, because another member waits for it.
    async fn until_next_heartbeat(&self) {
        let has_unreported_change = self.reported.as_ref() != Some(&self.published);
        if has_unreported_change || !self.membership.is_accepted() {
            drop(timeout(self.interval, self.membership.until_accepted()).await);
        } else if self.published != self.target {
            sleep(self.interval.min(RESOLVE_INTERVAL)).await;
        } else {
            sleep(self.interval).await;
        }
    }
}
