//! The partitions that this broker holds. One owner adds and removes them: the cluster's reconciler.

use super::Partition;
use super::early_batches::{EarlyBatches, TopicKey};
use super::producer::{BatchSequence, BatchSource};
use super::read::RemoteStorage;
use super::write::ActivePartitions;
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::record_batch::BatchHeader;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Visiting one partition takes two to four microseconds, mostly in cache misses. With this pause
/// for each, a loop over all of them uses a 500th of a core.
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(2);

/// The replicas of one topic at one moment, by partition number. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TopicReplicas(Arc<Vec<Option<Arc<Partition>>>>);

impl TopicReplicas {
    pub fn get(&self, index: i32) -> Option<&Arc<Partition>> {
        self.0.get(usize::try_from(index).ok()?)?.as_ref()
    }
}

#[derive(Debug, Default)]
struct ReplicaTable {
    /// Ordered, so that iteration is deterministic.
    by_topic: BTreeMap<Uuid, TopicReplicas>,
    len: usize,
}

impl ReplicaTable {
    /// Returns the previous replica.
    fn set(
        &mut self,
        topic: Uuid,
        index: i32,
        replica: Option<Arc<Partition>>,
    ) -> Option<Arc<Partition>> {
        let index = usize::try_from(index).ok()?;
        let slots = Arc::make_mut(&mut self.by_topic.entry(topic).or_default().0);
        slots.resize(slots.len().max(index + 1), None);
        self.len += usize::from(replica.is_some());
        let previous = std::mem::replace(&mut slots[index], replica);
        self.len -= usize::from(previous.is_some());
        while slots.pop_if(|slot| slot.is_none()).is_some() {}
        if slots.is_empty() {
            self.by_topic.remove(&topic);
        }
        previous
    }
}

#[derive(Debug, Default)]
pub struct PartitionRegistry {
    early_batches: Mutex<EarlyBatches>,
    replicas: RwLock<ReplicaTable>,
    /// Partitions that should be here and cannot be opened, and why.
    failed: RwLock<BTreeMap<(Uuid, i32), String>>,
    changed: watch::Sender<()>,
    active: Arc<ActivePartitions>,
    remote: OnceLock<Arc<dyn RemoteStorage>>,
    scanned: AtomicU64,
}

impl PartitionRegistry {
    pub fn get(&self, topic: &Uuid, index: i32) -> Option<Arc<Partition>> {
        self.replicas
            .read()
            .by_topic
            .get(topic)?
            .get(index)
            .cloned()
    }

    /// For a request that names many partitions. Do not keep the result: it keeps removed replicas open.
    pub fn of_topic(&self, topic: &Uuid) -> TopicReplicas {
        let replicas = self.replicas.read();
        replicas.by_topic.get(topic).cloned().unwrap_or_default()
    }

    pub fn all(&self) -> Vec<Arc<Partition>> {
        let replicas = self.replicas.read();
        let mut all = Vec::with_capacity(replicas.len);
        for topic in replicas.by_topic.values() {
            all.extend(topic.0.iter().flatten().cloned());
        }
        self.scanned.fetch_add(all.len() as u64, Ordering::Relaxed);
        all
    }

    /// As [`Self::all`], for some topics.
    pub fn all_of(&self, topics: &BTreeSet<Uuid>) -> Vec<Arc<Partition>> {
        let replicas = self.replicas.read();
        let topics = topics.iter().filter_map(|id| replicas.by_topic.get(id));
        let all: Vec<_> = topics
            .flat_map(|topic| topic.0.iter().flatten().cloned())
            .collect();
        self.scanned.fetch_add(all.len() as u64, Ordering::Relaxed);
        all
    }

    /// How many replicas [`Self::all`] and [`Self::all_of`] have returned so far.
    pub fn scanned(&self) -> u64 {
        self.scanned.load(Ordering::Relaxed)
    }

    pub fn len(&self) -> usize {
        self.replicas.read().len
    }

    /// The pause between two scans of all partitions: `least`, or longer if there are many.
    pub fn scan_interval(&self, least: Duration) -> Duration {
        scan_interval(self.len(), least)
    }

    /// Whether this replica is still open, and was not replaced by another of the same partition.
    pub(super) fn holds(&self, partition: &Arc<Partition>) -> bool {
        let held = self.get(&partition.topic_id(), partition.index());
        held.is_some_and(|held| Arc::ptr_eq(&held, partition))
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Why a partition that belongs here could not be opened: its files are damaged, most likely.
    pub fn failure(&self, topic: &Uuid, index: i32) -> Option<String> {
        self.failed.read().get(&(*topic, index)).cloned()
    }

    pub fn fail(&self, topic: Uuid, index: i32, why: String) {
        self.failed.write().insert((topic, index), why);
    }

    /// The partitions that belong here and could not be opened.
    pub fn unopened(&self) -> Vec<(Uuid, i32)> {
        self.failed.read().keys().copied().collect()
    }

    pub fn failures(&self) -> usize {
        self.failed.read().len()
    }

    /// The partitions that belong here but cannot serve until they are repaired, with the reasons.
    pub fn offline_partitions(&self) -> Vec<(Uuid, i32, String)> {
        let open = self.all().into_iter();
        let open = open.filter_map(|p| Some((p.topic_id(), p.index(), p.offline_reason()?)));
        let mut all: Vec<_> = open.collect();
        let failed = self.failed.read();
        let unopened = failed.iter();
        all.extend(unopened.map(|((topic, index), why)| (*topic, *index, why.clone())));
        all
    }

    /// Notes a batch that found no open replica, or timed out before it reached one. If the producer may be
    /// forgotten, nothing else tells the replica that this batch is missing.
    pub fn note_early_batch(&self, topic: Uuid, index: i32, header: &BatchHeader) {
        let Some(source) = BatchSequence::of(header).map(BatchSource::Idempotent) else {
            return;
        };
        let (mut early, refused_at) = (self.early_batches.lock(), Instant::now());
        if let Some(opened) = self.get(&topic, index) {
            let mut sequencer = opened.writer.sequencer();
            return sequencer.on_rejected(source, refused_at);
        }
        early.push(TopicKey::Id(topic), index, source, refused_at);
    }

    /// As [`Self::note_early_batch`], for a topic that this broker does not know yet. A replica that has opened
    /// meanwhile does not learn of the batch, so look the topic up again afterwards.
    pub fn note_batch_of_unknown_topic(&self, name: &str, index: i32, header: &BatchHeader) {
        if let Some(source) = BatchSequence::of(header).map(BatchSource::Idempotent) {
            let mut early = self.early_batches.lock();
            early.push(TopicKey::named(name), index, source, Instant::now());
        }
    }

    pub fn insert(&self, partition: Arc<Partition>) {
        let key = (partition.topic_id(), partition.index());
        self.failed.write().remove(&key);
        let mut early = self.early_batches.lock();
        early.move_to_sequencer(&partition);
        partition.replica.progress.subscribers.set_closed(false);
        let mut replicas = self.replicas.write();
        if let Some(remote) = self.remote.get() {
            partition.reader.set_remote_storage(remote);
        }
        let replaced = replicas.set(key.0, key.1, Some(partition.clone()));
        drop(replicas);
        if let Some(replaced) = replaced.filter(|old| !Arc::ptr_eq(old, &partition)) {
            replaced.replica.progress.subscribers.set_closed(true);
        }
        drop(early);
        partition.writer.activity.report_to(self.active.clone());
        self.changed.send_replace(());
    }

    /// Lets all present and future partitions read from the bucket. Only the first call has an effect.
    pub fn set_remote_storage(&self, remote: Arc<dyn RemoteStorage>) {
        let remote = self.remote.get_or_init(|| remote);
        for partition in self.all() {
            partition.reader.set_remote_storage(remote);
        }
    }

    pub fn remote_storage(&self) -> Option<&Arc<dyn RemoteStorage>> {
        self.remote.get()
    }

    pub fn remove(&self, topic: &Uuid, index: i32) -> Option<Arc<Partition>> {
        self.failed.write().remove(&(*topic, index));
        let removed = self.replicas.write().set(*topic, index, None);
        if let Some(removed) = &removed {
            removed.replica.progress.subscribers.set_closed(true);
        }
        self.changed.send_replace(());
        removed
    }

    /// Waits until a partition gets a write or changes its role.
    pub async fn until_active(&self) {
        self.active.until_any().await;
    }

    /// The partitions that got a write or changed their role since the last call.
    pub fn take_active(&self) -> BTreeSet<(Uuid, i32)> {
        self.active.take()
    }

    /// Notifies when a replica is added or removed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

fn scan_interval(partitions: usize, least: Duration) -> Duration {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    least.max(PAUSE_PER_PARTITION.saturating_mul(partitions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scan_interval_grows_with_the_number_of_partitions() {
        let least = Duration::from_secs(2);
        assert_eq!(scan_interval(0, least), least);
        assert_eq!(scan_interval(1_000, least), least);
        assert_eq!(scan_interval(4_000, least), Duration::from_secs(8));
    }
}
