//! The share service on the coordinator runtime. Any broker takes a request, and forwards it to the group's shard.

use crate::PartitionId;
use crate::context::ShareHost;
use crate::error::ShareError;
use crate::format::{
    Assignment, Heartbeat, MemberDescription, Operation, PartitionEntry, PartitionValue, Request,
    Reset, Resets, Response, Snapshot, TopicPartitions,
};
use crate::shard::{GroupPosition, ListedGroup, Message, ShareShardFactory};
use logd_base::config::replication::SHARE_STATE_TOPIC;
use logd_coordinator::{
    ClientAccess, CoordinatorError, ProtobufCodec, RefusalPolicy, RegistrationError, Responder,
    RoutedRequest, Runtime, Service, ServiceSpec, StandbyPolicy,
};
use logd_proto::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SPEC: ServiceSpec = ServiceSpec {
    topic: SHARE_STATE_TOPIC,
    partitions: |config| config.topics.offsets_partitions,
    client_access: ClientAccess::Private,
    on_refused_write: RefusalPolicy::FailBatch,
    backlog_max: 65_536,
    standby: StandbyPolicy::Cold,
    // A failover replays the active segment, which compaction cannot shrink.
    topic_config: &[("segment.bytes", "8388608")],
};

/// Long enough for a coordinator failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

impl RoutedRequest for Request {
    type Message = Message;
    type Response = Response;
    type Codec = ProtobufCodec;

    fn is_idempotent(&self) -> bool {
        !matches!(
            self.operation,
            Some(Operation::Delete(()) | Operation::DeleteOffsets(_))
        )
    }

    fn into_message(self, group: &str, responder: Responder<Response>) -> Message {
        Message::Request(group.into(), self.operation, responder)
    }
}

#[derive(Debug)]
pub struct ShareCoordinator(Arc<Service<Message>>);

impl ShareCoordinator {
    pub(crate) fn register(
        runtime: &Runtime,
        host: Arc<dyn ShareHost>,
    ) -> Result<Self, RegistrationError> {
        let factory = move |_| ShareShardFactory(host.clone());
        Ok(Self(runtime.register_routed::<Request, _>(SPEC, factory)?))
    }

    /// Whether the cluster has ever had a share group.
    pub fn is_in_use(&self) -> bool {
        self.0.topic().is_some()
    }

    /// Creates the state topic, which the first group needs.
    ///
    /// # Errors
    /// If it cannot be created now.
    pub async fn ensure_topic(&self) -> Result<(), ShareError> {
        let unavailable = |why| ShareError::new(ErrorCode::CoordinatorNotAvailable, why);
        self.0.ensure_topic().await.map(drop).map_err(unavailable)
    }

    async fn call(&self, group: &str, operation: Operation) -> Result<Response, ShareError> {
        if !self.is_in_use() {
            return Err(ShareError::NO_GROUP);
        }
        let request = Request {
            operation: Some(operation),
        };
        let calling = self.0.call(group, &request, Instant::now() + CALL_TIMEOUT);
        let response = Box::pin(calling).await?;
        match ErrorCode::from_code(response.error_code.try_into().unwrap_or(-1)) {
            ErrorCode::None => Ok(response),
            code => Err(ShareError::new(code, response.error_message)),
        }
    }

    /// Returns the member's epoch, and its assignment unless it has that already.
    ///
    /// # Errors
    /// This and the following operations fail if the group does not exist, or its coordinator does not respond.
    pub async fn heartbeat(
        &self,
        group: &str,
        heartbeat: Heartbeat,
    ) -> Result<(i32, Option<Assignment>), ShareError> {
        let response = self.call(group, Operation::Heartbeat(heartbeat)).await?;
        Ok((response.epoch, response.assignment))
    }

    /// Returns the group's epoch and members.
    pub async fn describe(&self, group: &str) -> Result<(i32, Vec<MemberDescription>), ShareError> {
        let response = self.call(group, Operation::Describe(())).await?;
        Ok((response.epoch, response.members))
    }

    /// The state of the group's partitions; `None` for those that it has not fetched yet.
    pub async fn offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<PartitionId, Option<Snapshot>>, ShareError> {
        let entries = self
            .call(group, Operation::ListOffsets(()))
            .await?
            .partitions;
        let by_id =
            |entry: PartitionEntry| ((entry.topic.into(), entry.index), entry.value.snapshot);
        Ok(entries.into_iter().map(by_id).collect())
    }

    /// Sets the start offsets of an empty group. Each partition comes with the size of its topic. A negative offset lets
    /// `share.auto.offset.reset` decide.
    pub async fn reset_offsets(
        &self,
        group: &str,
        offsets: &[(PartitionId, i32, i64)],
        may_create_group: bool,
    ) -> Result<(), ShareError> {
        let partitions = offsets
            .iter()
            .map(|&((topic, index), topic_partitions, offset)| Reset {
                topic: topic.into(),
                index,
                topic_partitions,
                offset: (offset >= 0).then_some(offset),
            });
        let resets = Resets {
            partitions: partitions.collect(),
            may_create_group,
        };
        self.call(group, Operation::ResetOffsets(resets))
            .await
            .map(drop)
    }

    /// Drops an empty group's state of these topics. Returns those of which it had any.
    pub async fn delete_offsets(
        &self,
        group: &str,
        topics: &[Uuid],
    ) -> Result<BTreeSet<Uuid>, ShareError> {
        let topics = topics.iter().map(|id| TopicPartitions {
            topic: (*id).into(),
            partitions: Vec::new(),
        });
        let topics = topics.collect();
        let deleting = self.call(group, Operation::DeleteOffsets(Assignment { topics }));
        let deleted = deleting.await?.assignment.unwrap_or_default().topics;
        Ok(deleted.into_iter().map(|t| t.topic.into()).collect())
    }

    /// Deletes an empty group with its state.
    pub async fn delete(&self, group: &str) -> Result<(), ShareError> {
        self.call(group, Operation::Delete(())).await.map(drop)
    }

    /// Returns a partition's state with a new token, and whether the partition is newer than the subscription.
    pub(crate) async fn load(
        &self,
        group: &str,
        id: PartitionId,
        leader_epoch: i32,
    ) -> Result<(PartitionValue, bool), ShareError> {
        let value = PartitionValue {
            leader_epoch,
            ..PartitionValue::default()
        };
        let mut response = self.call(group, Operation::Load(entry(id, value))).await?;
        let loaded = response
            .partitions
            .pop()
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        Ok((loaded.value, response.is_added_partition))
    }

    pub(crate) async fn save(
        &self,
        group: &str,
        id: PartitionId,
        value: PartitionValue,
    ) -> Result<(), ShareError> {
        self.call(group, Operation::Save(entry(id, value)))
            .await
            .map(drop)
    }

    /// The groups that this broker coordinates.
    pub async fn list(&self) -> Result<Vec<ListedGroup>, ShareError> {
        let mut all = Vec::new();
        for partition in self.0.led_partitions() {
            match self.0.query(partition, Message::List).await {
                // That lasts, and must not hide all other groups. The shard logs it.
                Err(CoordinatorError::CorruptLog) => {}
                listed => all.extend(listed?.unwrap_or_default()),
            }
        }
        Ok(all)
    }

    /// The progress of the groups that this broker coordinates, in at most `limit` partitions. A shard that is loading or
    /// has failed is left out, so that it does not hide the others.
    pub async fn positions(&self, limit: usize) -> Vec<GroupPosition> {
        let mut all = Vec::new();
        for partition in self.0.led_partitions() {
            let left = limit.saturating_sub(all.len());
            let message = |responder| Message::Positions(left, responder);
            match self.0.query(partition, message).await {
                Ok(positions) => all.extend(positions.unwrap_or_default()),
                Err(error) => {
                    tracing::debug!(partition, %error, "cannot read the lag of share groups")
                }
            }
        }
        all
    }

    /// State that a shard fails to drop is never served, because no topic has that id. The next load drops it.
    pub async fn topics_deleted(&self, topics: &BTreeSet<Uuid>) {
        for partition in self.0.led_partitions() {
            let message = Message::TopicsDeleted(topics.clone());
            if let Err(error) = self.0.notify(partition, message).await {
                tracing::warn!(%error, "share groups keep the state of deleted topics");
            }
        }
    }
}

fn entry((topic, index): PartitionId, value: PartitionValue) -> PartitionEntry {
    PartitionEntry {
        topic: topic.into(),
        index,
        value,
    }
}
