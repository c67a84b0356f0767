//! A coordinator's topic, as this broker's real partitions.
//!
//! Not here: which topic that is; the composition root looks it up in the metadata.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use logd_proto::Uuid;
use logd_proto::record_batch::BatchHeader;
use tokio::sync::watch;

use super::log::{AppendError, BATCH_BYTES_MAX, LogChunk, ReadError, StateLog, StateTopic};
use crate::partition::{self, Partition, ReadFrom, ReadRequest, Registry, ValidBatch};

/// One read while loading: large enough that a log of some megabytes takes a few of them.
const READ_BYTES_MAX: usize = 1 << 20;

/// How long a load waits for what may still be in flight.
const SETTLE_PATIENCE: Duration = Duration::from_secs(10);

/// How often a leader that waits for a majority looks whether one hears it.
const LISTEN_EVERY: Duration = Duration::from_millis(100);

/// Finds the topic's id and number of partitions, if it exists.
pub type FindTopic = Box<dyn Fn() -> Option<(Uuid, usize)> + Send + Sync>;

/// The topic as replicated by this cluster.
pub struct ReplicatedTopic {
    find: FindTopic,
    registry: Arc<Registry>,
}

impl ReplicatedTopic {
    /// Looks partitions up in `registry`.
    pub fn new(registry: Arc<Registry>, find: FindTopic) -> ReplicatedTopic {
        ReplicatedTopic { find, registry }
    }
}

impl std::fmt::Debug for ReplicatedTopic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReplicatedTopic")
    }
}

impl StateTopic for ReplicatedTopic {
    fn partitions(&self) -> i32 {
        let partitions = (self.find)().map_or(0, |(_, partitions)| partitions);
        i32::try_from(partitions).unwrap_or(i32::MAX)
    }

    fn partition(&self, index: i32) -> Option<Arc<dyn StateLog>> {
        let (topic, _) = (self.find)()?;
        let partition = self.registry.get(&topic, index)?;
        Some(Arc::new(ReplicatedLog {
            partition,
            registry: self.registry.clone(),
        }))
    }
}

struct ReplicatedLog {
    partition: Arc<Partition>,
    registry: Arc<Registry>,
}

impl ReplicatedLog {
    /// Whether this is still the broker's replica, and it runs. One that is closed keeps its last role.
    fn is_open(&self) -> bool {
        let (topic, index) = (self.partition.topic_id(), self.partition.index());
        let held = self.registry.get(&topic, index);
        let is_held = held.is_some_and(|held| Arc::ptr_eq(&held, &self.partition));
        is_held && self.partition.failure().is_none()
    }
}

/// Waits until no majority hears this broker.
async fn unheard(partition: &Partition) {
    while partition.is_heard() {
        tokio::time::sleep(LISTEN_EVERY).await;
    }
}

impl StateLog for ReplicatedLog {
    fn leading(&self) -> Option<i32> {
        let leadership = self.partition.leadership();
        (leadership.serving && self.is_open()).then_some(leadership.epoch)
    }

    fn leading_changes(&self) -> watch::Receiver<()> {
        self.partition.leadership_changes()
    }

    fn settled(&self) -> BoxFuture<'static, bool> {
        let partition = self.partition.clone();
        async move {
            tokio::select! {
                biased;
                settled = partition.settled(SETTLE_PATIENCE) => settled,
                () = unheard(&partition) => false,
            }
        }
        .boxed()
    }

    fn start(&self) -> i64 {
        self.partition.offsets().log_start
    }

    /// A topic whose limit is lower takes the usual batches all the same: a group must not stop because of it.
    fn batch_bytes_max(&self) -> usize {
        let configured = self.partition.config().max_message_bytes();
        configured.max(BATCH_BYTES_MAX)
    }

    fn append(&self, batch: Bytes) -> BoxFuture<'static, Result<(), AppendError>> {
        let partition = self.partition.clone();
        async move {
            let header = BatchHeader::parse(&batch).map_err(|_| AppendError::TooLarge)?;
            let batch = ValidBatch {
                bytes: batch,
                header,
            };
            let appending = partition.append_internal(batch).await;
            let appended = appending.map_err(append_error)?.await;
            appended.map(drop).map_err(append_error)
        }
        .boxed()
    }

    fn high_watermark(&self) -> i64 {
        self.partition.offsets().high_watermark
    }

    fn read(&self, from: i64) -> BoxFuture<'static, Result<LogChunk, ReadError>> {
        let partition = self.partition.clone();
        async move {
            let request = ReadRequest {
                offset: from,
                max_bytes: READ_BYTES_MAX,
                at_least_one: true,
                current_leader_epoch: -1,
                from: ReadFrom::Leader,
                committed_only: false,
            };
            let read = partition.read(request).await.map_err(|error| match error {
                partition::ReadError::NotLeader { .. } => ReadError::NotLeader,
                other => ReadError::Storage(other.to_string()),
            })?;
            let batches: Result<Vec<_>, _> = read.batches.collect();
            let batches = batches.map_err(|error| ReadError::Storage(error.to_string()))?;
            let end = read.offsets.high_watermark;
            let next_offset = match batches.last() {
                Some((header, _)) => header.next_offset(),
                None if partition.has_batch_in(from..end) => from,
                // Compaction has removed the rest.
                None => end,
            };
            Ok(LogChunk {
                batches,
                next_offset,
            })
        }
        .boxed()
    }
}

fn append_error(error: partition::AppendError) -> AppendError {
    match error {
        // This may also come after the proposal. Then the entry may survive on another broker, and
        // this broker unloads its groups either way.
        partition::AppendError::NotLeader { .. } => AppendError::NotLeader,
        partition::AppendError::DiskFull | partition::AppendError::Overloaded => {
            AppendError::Unavailable
        }
        partition::AppendError::Unknown
        | partition::AppendError::Stopped(_)
        // Our batches carry no sequence, and belong to transactions that are known here.
        | partition::AppendError::NotPart(_)
        | partition::AppendError::OutsideTransaction { .. }
        | partition::AppendError::OutdatedCoordinator { .. }
        | partition::AppendError::OutOfOrderSequence { .. }
        | partition::AppendError::Behind { .. }
        | partition::AppendError::TooFewReplicas { .. }
        | partition::AppendError::WrittenByTooFew { .. }
        | partition::AppendError::InvalidProducerEpoch { .. } => AppendError::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::topic::{TopicConfig, TopicDefaults};
    use crate::partition::tests::open;

    fn topic_of(partition: &Arc<Partition>) -> (ReplicatedTopic, Arc<Registry>) {
        let registry = Arc::new(Registry::default());
        registry.insert(partition.clone());
        let id = partition.topic_id();
        let find = Box::new(move || Some((id, 1)));
        (ReplicatedTopic::new(registry.clone(), find), registry)
    }

    #[tokio::test]
    async fn a_replica_leads_only_while_it_is_the_brokers_own_and_runs() {
        let (_dir, partition) = open().await;
        let (topic, registry) = topic_of(&partition);
        let log = topic.partition(0).expect("it is there");
        let epoch = partition.leadership().epoch;
        assert_eq!(log.leading(), Some(epoch));

        registry.remove(&partition.topic_id(), 0);
        assert_eq!(log.leading(), None, "another replica will take its place");
        registry.insert(partition.clone());
        assert_eq!(log.leading(), Some(epoch));

        partition.close().await;
        assert!(partition.leadership().serving, "its role says nothing");
        assert_eq!(log.leading(), None);
    }

    #[tokio::test]
    async fn a_batch_may_be_as_large_as_the_topics_settings_say_and_never_less_than_usual() {
        let (_dir, partition) = open().await;
        let (topic, _registry) = topic_of(&partition);
        let log = topic.partition(0).expect("it is there");
        for (configured, allowed) in [("5000000", 5_000_000), ("1000", BATCH_BYTES_MAX)] {
            let wanted = [("max.message.bytes".to_owned(), configured.to_owned())].into();
            let wanted = TopicConfig::parse(&wanted).expect("it is valid");
            partition.reconfigure(&wanted, &TopicDefaults::default());
            assert_eq!(log.batch_bytes_max(), allowed);
        }
    }
}
