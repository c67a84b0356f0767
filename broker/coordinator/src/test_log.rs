//! An in-memory [`StateLog`] with injectable faults, and a host with one partition.

use crate::log::AppendResults;
use crate::*;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::record_batch::{BatchHeader, patch};
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::partition::{Partition, PartitionRegistry, RecordBatches, ReplayCursors};
use logd_replication::raft::{CallError, DiskId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::sleep;

#[derive(Clone, Copy, Default, PartialEq)]
pub enum LogFault {
    #[default]
    None,
    RefuseAppends,
    DiskFull,
    /// Appends are committed, but reported as unknown.
    LoseAcks,
    /// The leader has lost its quorum, and has not stepped down.
    Isolated,
    /// Reads omit the last batch.
    ShortReads,
}

#[derive(Default)]
pub struct MemoryLog {
    batches: Mutex<Vec<Bytes>>,
    high_watermark: watch::Sender<i64>,
    cursors: ReplayCursors,
    changed: watch::Sender<()>,
    pub generation: AtomicU64,
    pub reads: AtomicUsize,
    /// 0 while this broker does not lead.
    pub epoch: AtomicI32,
    pub fault: Mutex<LogFault>,
    pub appends: AtomicUsize,
    pub round_trips: AtomicUsize,
    pub load_delay: Mutex<Duration>,
    pub append_delay: Mutex<Duration>,
}

fn next_offset(batch: &Bytes) -> i64 {
    BatchHeader::parse(batch).unwrap().next_offset()
}

impl MemoryLog {
    pub fn leading() -> Arc<Self> {
        let log = Arc::new(Self::default());
        *log.append_delay.lock() = Duration::from_millis(2);
        log.lead(1);
        log
    }

    pub fn lead(&self, epoch: i32) {
        self.epoch.store(epoch, Ordering::SeqCst);
        self.changed.send_replace(());
    }

    fn end(&self) -> i64 {
        *self.high_watermark.borrow()
    }

    /// Commits a batch that the leader of `epoch` wrote, on this broker or another.
    pub fn commit(&self, epoch: i32, batch: &[u8]) {
        let mut bytes = batch.to_vec();
        patch(&mut bytes, self.end(), epoch);
        let bytes = Bytes::from(bytes);
        self.batches.lock().push(bytes.clone());
        self.high_watermark.send_replace(next_offset(&bytes));
    }

    /// Replaces the log with a snapshot that has only its last batch.
    pub fn install_snapshot(&self) {
        self.batches.lock().retain(|b| next_offset(b) == self.end());
        self.cursors.clear();
    }

    fn leased_epoch(&self) -> Option<i32> {
        self.leader_epoch()
            .filter(|_| *self.fault.lock() != LogFault::Isolated)
    }
}

impl StateLog for MemoryLog {
    fn is_registered(&self) -> bool {
        true
    }

    fn leader_epoch(&self) -> Option<i32> {
        Some(self.epoch.load(Ordering::SeqCst)).filter(|epoch| *epoch > 0)
    }

    fn leadership_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn has_quorum(&self) -> bool {
        self.leased_epoch().is_some()
    }

    fn holds_lease(&self, epoch: i32) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.leased_epoch() == Some(epoch) })
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    fn cursors(&self) -> &ReplayCursors {
        &self.cursors
    }

    fn committed_beyond(&self, offset: i64) -> BoxFuture<'_, i64> {
        let mut ends = self.high_watermark.subscribe();
        Box::pin(async move { *ends.wait_for(|end| *end > offset).await.unwrap() })
    }

    fn settled_end(&self) -> BoxFuture<'_, Result<i64, ReadError>> {
        let delay = *self.load_delay.lock();
        Box::pin(async move {
            sleep(delay).await;
            Ok(self.end())
        })
    }

    fn append_all(
        &self,
        epoch: i32,
        batches: Vec<(Bytes, WriteClass)>,
    ) -> BoxFuture<'_, AppendResults> {
        let delay = *self.append_delay.lock();
        let append = move |(batch, class): (Bytes, WriteClass)| {
            if self.leased_epoch() != Some(epoch) {
                return Err(AppendError::NotLeader);
            }
            let (fault, base_offset) = (*self.fault.lock(), self.end());
            if let (LogFault::RefuseAppends, _) | (LogFault::DiskFull, WriteClass::UserData) =
                (fault, class)
            {
                return Err(AppendError::Refused);
            }
            self.commit(epoch, &batch);
            match fault {
                LogFault::LoseAcks => Err(AppendError::Unknown),
                _ => Ok(base_offset),
            }
        };
        Box::pin(async move {
            self.appends.fetch_add(batches.len(), Ordering::SeqCst);
            self.round_trips.fetch_add(1, Ordering::SeqCst);
            sleep(delay).await;
            batches.into_iter().map(append).collect()
        })
    }

    fn read(&self, from: i64) -> BoxFuture<'_, Result<LogChunk, ReadError>> {
        Box::pin(async move {
            self.reads.fetch_add(1, Ordering::SeqCst);
            let mut stored = self.batches.lock().clone();
            stored.pop_if(|_| *self.fault.lock() == LogFault::ShortReads);
            stored.retain(|batch| next_offset(batch) > from);
            stored.truncate(2);
            Ok(LogChunk {
                next_offset: stored.last().map_or(from, next_offset),
                batches: RecordBatches::from_slices(stored)
                    .map(Result::unwrap)
                    .collect(),
            })
        })
    }
}

pub fn real_log(partition: &Arc<Partition>) -> (Arc<dyn StateLog>, Arc<PartitionRegistry>) {
    let registry = Arc::new(PartitionRegistry::default());
    registry.insert(partition.clone());
    let log = ReplicatedLog::find(&registry, partition.topic_id(), 0);
    (log.unwrap(), registry)
}

/// A runtime on a single broker, in which every topic is this one partition.
pub fn runtime_over(log: Arc<dyn StateLog>) -> Runtime {
    Runtime::new(
        Arc::new(SinglePartitionHost(log, watch::Sender::default())),
        Arc::new(|| 0),
    )
}

struct SinglePartitionHost(Arc<dyn StateLog>, watch::Sender<()>);

impl Host for SinglePartitionHost {
    fn disk(&self) -> DiskId {
        1
    }

    fn topic(&self, _: &str) -> Option<TopicInfo> {
        Some(TopicInfo {
            id: Uuid::from_bytes([1; 16]),
            partitions: 1,
            internal: true,
        })
    }

    fn create_topic(&self, _: ServiceSpec) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("every topic exists")
    }

    fn replica(&self, _: Uuid, _: i32) -> Option<Arc<dyn StateLog>> {
        Some(self.0.clone())
    }

    fn replica_changes(&self) -> watch::Receiver<()> {
        self.1.subscribe()
    }

    fn leader(&self, _: Uuid, _: i32) -> Option<PartitionLeader> {
        let term = self.0.leader_epoch()?.unsigned_abs().into();
        Some(PartitionLeader { disk: 1, term })
    }

    fn is_isolated(&self) -> bool {
        !self.0.has_quorum()
    }

    fn call_peer(&self, _: DiskId, _: Body, _: Duration) -> BoxFuture<'_, Result<Body, CallError>> {
        unreachable!("there is no peer")
    }
}
