//! A broker's share groups: the coordinator, the sessions, and the share partitions of the partitions that it leads.

use crate::context::ShareHost;
use crate::coordinator::ShareCoordinator;
use crate::dead_letters::DeadLetterSink;
use crate::discards::DiscardCounts;
use crate::error::ShareError;
use crate::partition::{PartitionConsumer, PartitionServices, SharePartition};
use crate::sessions::{Session, SessionTable};
use crate::{Name, PartitionId};
use logd_base::config::start::ShareSettings;
use logd_coordinator::{RegistrationError, Runtime};
use logd_replication::partition::Partition;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::task::JoinSet;

pub struct ShareGroups {
    services: Arc<PartitionServices>,
    sessions: SessionTable,
    partitions: Mutex<OpenPartitions>,
}

#[derive(Default)]
struct OpenPartitions {
    by_id: HashMap<(Name, PartitionId), Weak<SharePartition>>,
    /// Each returns its key in `by_id`.
    tasks: JoinSet<(Name, PartitionId)>,
}

impl std::fmt::Debug for ShareGroups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.services.coordinator.fmt(f)
    }
}

impl ShareGroups {
    /// # Errors
    /// If the service is already registered.
    pub fn register(
        runtime: &Runtime,
        broker: Arc<dyn ShareHost>,
        dead_letters: Arc<dyn DeadLetterSink>,
    ) -> Result<Self, RegistrationError> {
        let services = PartitionServices {
            coordinator: ShareCoordinator::register(runtime, broker.clone())?,
            dead_letters,
            broker,
            discards: DiscardCounts::default(),
        };
        Ok(Self {
            services: Arc::new(services),
            sessions: SessionTable::default(),
            partitions: Mutex::default(),
        })
    }

    /// Dropping the future stops the share partitions.
    pub async fn run(self: Arc<Self>) {
        struct Stop(Arc<ShareGroups>);
        impl Drop for Stop {
            fn drop(&mut self) {
                *self.0.partitions.lock() = OpenPartitions::default();
            }
        }
        let _stop = Stop(self);
        std::future::pending().await
    }

    pub fn coordinator(&self) -> &ShareCoordinator {
        &self.services.coordinator
    }

    pub fn settings(&self, group: &str) -> ShareSettings {
        self.services.broker.settings(group)
    }

    /// The group's locked records in the partitions that this broker leads.
    pub fn locked_records(&self, group: &str) -> i64 {
        let open = self.partitions.lock();
        let of_group = open.by_id.iter().filter(|((id, _), _)| &**id == group);
        of_group
            .filter_map(|(_, partition)| Some(partition.upgrade()?.locked_records()))
            .sum()
    }

    /// The records that the group has discarded on this broker since it started, if known.
    pub fn discarded_records(&self, group: &str) -> Option<i64> {
        self.services.discards.get(group)
    }

    /// The session of a request. After [`crate::FINAL_EPOCH`], the result is the last reference to it.
    ///
    /// # Errors
    /// If the session is unknown, the epoch is not its next, or the broker has too many sessions.
    pub fn session(
        &self,
        group: &str,
        member: &str,
        epoch: i32,
        connection: u64,
    ) -> Result<Arc<Session>, ShareError> {
        let limit = self.services.broker.max_sessions();
        let key = (group.into(), member.into());
        self.sessions.begin_request(key, epoch, connection, limit)
    }

    /// Ends the connection's sessions, which releases their locks.
    pub fn connection_closed(&self, connection: u64) {
        self.sessions.connection_closed(connection);
    }

    /// A session's use of a local replica, which is reset at each leader change.
    ///
    /// # Errors
    /// If the replica does not lead.
    pub fn consumer(
        &self,
        session: &Session,
        source: &Arc<Partition>,
    ) -> Result<Arc<PartitionConsumer>, ShareError> {
        let id = (source.topic_id(), source.index());
        let mut consumers = session.consumers.lock();
        if let Some(consumer) = consumers.get(&id).filter(|c| c.serves(source)) {
            return Ok(consumer.clone());
        }
        consumers.remove(&id);
        let consumer = Arc::new(self.add_consumer((session.group.clone(), id), source)?);
        consumers.insert(id, consumer.clone());
        Ok(consumer)
    }

    fn add_consumer(
        &self,
        key: (Name, PartitionId),
        source: &Arc<Partition>,
    ) -> Result<PartitionConsumer, ShareError> {
        let OpenPartitions { by_id, tasks } = &mut *self.partitions.lock();
        while let Some(Ok(ended)) = tasks.try_join_next() {
            let is_open = by_id
                .get(&ended)
                .and_then(Weak::upgrade)
                .is_some_and(|p| p.is_open());
            if !is_open {
                by_id.remove(&ended);
            }
        }
        let existing = by_id.get(&key).and_then(Weak::upgrade);
        if let Some(consumer) = existing.and_then(|partition| partition.add_consumer(source)) {
            return Ok(consumer);
        }
        let epoch = source.leadership().epoch;
        let partition = Arc::new(SharePartition::new(
            key.0.clone(),
            source,
            epoch,
            self.services.clone(),
        ));
        let consumer = partition
            .add_consumer(source)
            .ok_or(ShareError::NOT_LEADER)?;
        by_id.insert(key.clone(), Arc::downgrade(&partition));
        tasks.spawn(async move {
            partition.run().await;
            key
        });
        Ok(consumer)
    }
}
