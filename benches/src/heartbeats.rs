//! A group member that sends raw ConsumerGroupHeartbeat requests (KIP-848) and fetches nothing.

use crate::compare::wait;
use crate::connection::Connection;
use anyhow::{Result, bail, ensure};
use logd_proto::messages::consumer_group_heartbeat_request::TopicPartitions;
use logd_proto::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest};
use logd_proto::{ErrorCode, Uuid, message};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FIND_COORDINATOR_VERSION: i16 = 2;
const HEARTBEAT_VERSION: i16 = 1;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Returns the address of a group's coordinator. The first call makes the cluster create `__consumer_offsets`.
pub(crate) async fn find_coordinator(bootstrap: &str, group: &str) -> Result<String> {
    let mut connection = Connection::open(bootstrap.split(',').next().unwrap_or(bootstrap)).await?;
    let request = message!(FindCoordinatorRequest { key: group.into() });
    wait::until("a group coordinator", async || {
        let found = connection.call(&request, FIND_COORDINATOR_VERSION).await?;
        let code = ErrorCode::from_code(found.error_code);
        ensure!(code == ErrorCode::None, "FindCoordinator: {code:?}");
        Ok(format!("{}:{}", found.host.as_str(), found.port))
    })
    .await
}

/// A member's view of itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Status {
    pub epoch: i32,
    pub partitions: usize,
    /// The coordinator has accepted a heartbeat that lists the current assignment.
    pub is_acknowledged: bool,
    /// Error responses so far.
    pub errors: u32,
}

pub(crate) struct Member {
    connection: Connection,
    group: String,
    id: String,
    topics: Vec<String>,
    assignment: BTreeMap<Uuid, BTreeSet<i32>>,
    /// The first request and the one after an error carry all fields.
    needs_full_request: bool,
    pub status: Status,
}

impl Member {
    pub async fn connect(coordinator: &str, group: &str, topics: &[String]) -> Result<Self> {
        Ok(Self {
            connection: Connection::open(coordinator).await?,
            group: group.into(),
            id: format!("{:032x}", rand::random::<u128>()),
            topics: topics.to_vec(),
            assignment: BTreeMap::new(),
            needs_full_request: true,
            status: Status::default(),
        })
    }

    fn request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        message!(ConsumerGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch,
        })
    }

    /// Sends one heartbeat and returns when the next is due: at once if there is an assignment to acknowledge.
    pub async fn heartbeat(&mut self) -> Result<Duration> {
        let mut request = self.request(self.status.epoch);
        if self.needs_full_request {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            let names = self.topics.iter().map(|name| name.as_str().into());
            request.subscribed_topic_names = Some(names.collect());
        }
        if !self.status.is_acknowledged {
            let owned = self.assignment.iter().map(|(id, partitions)| {
                message!(TopicPartitions {
                    topic_id: *id,
                    partitions: partitions.iter().copied().collect(),
                })
            });
            request.topic_partitions = Some(owned.collect());
        }
        let response = self.connection.call(&request, HEARTBEAT_VERSION).await?;
        let code = ErrorCode::from_code(response.error_code);
        self.needs_full_request = code != ErrorCode::None;
        self.status.is_acknowledged = code == ErrorCode::None;
        self.status.errors += u32::from(code != ErrorCode::None);
        match code {
            ErrorCode::None => self.status.epoch = response.member_epoch,
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                (self.status.epoch, self.status.partitions) = (JOIN_EPOCH, 0);
                self.assignment.clear();
                return Ok(RETRY_BACKOFF);
            }
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => return Ok(RETRY_BACKOFF),
            _ => bail!(
                "heartbeat of group {}: {code:?} {}",
                self.group,
                response.error_message.as_deref().unwrap_or_default()
            ),
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let assignment = topics
                .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
                .collect();
            if assignment != self.assignment {
                self.assignment = assignment;
                self.status.partitions = self.assignment.values().map(BTreeSet::len).sum();
                self.status.is_acknowledged = false;
                return Ok(Duration::ZERO);
            }
        }
        Ok(Duration::from_millis(
            response.heartbeat_interval_ms.try_into()?,
        ))
    }

    /// Ignores an error response: the session timeout then removes the member.
    pub async fn leave(mut self) -> Result<()> {
        let request = self.request(LEAVE_EPOCH);
        let response = self.connection.call(&request, HEARTBEAT_VERSION).await;
        response.map(drop)
    }
}
