//! Stores and fetches chunks from any broker, across changes of leaders and replicas.

use super::chunk_format::{ChunkError, ChunkRequest, ChunkResponse, TUNNEL_SERVICE, decode_chunk};
use super::chunk_server::{ATTEMPT_TIMEOUT, ChunkServer};
use super::topics::{self, DATA, DATA_TOPIC};
use crate::index::{CHUNK_BYTES, ChunkAddress};
use crate::store::{StoreError, StoreResult};
use bytes::Bytes;
use futures_util::future::join_all;
use logd_cluster::Cluster;
use logd_coordinator::TopicInfo;
use logd_replication::peers::{Peers, TunnelDialer};
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use prost::Message;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// How long storing or fetching one chunk may take, with all retries.
pub const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// How long a broker's answer about its free space is used.
const SPACE_PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// How long a chunk waits for such an answer. A later one counts for later chunks.
const SPACE_PROBE_WAIT: Duration = Duration::from_millis(100);

/// The bytes of all chunks that this broker has sent, and that are not committed yet.
const WRITE_BUDGET_BYTES: usize = 32 * CHUNK_BYTES;

/// The chunks that all downloads together may fetch before their clients ask for them.
const READ_AHEAD_BUDGET: usize = 32;

/// The partition that a write's chunks go to, until it fails them. Keeping them together lets
/// whole segments become garbage at once.
pub type Placement = Arc<AtomicI32>;

/// What is known of a replica's free space.
#[derive(Default)]
struct ReplicaSpace {
    probed_at: Option<Instant>,
    is_short: bool,
}

pub struct ChunkClient {
    pub local: ChunkServer,
    pub write_budget: Arc<Semaphore>,
    pub read_ahead_budget: Arc<Semaphore>,
    cluster: Arc<Cluster>,
    peers: Peers,
    dialers: Mutex<HashMap<DiskId, Arc<TunnelDialer>>>,
    space: Mutex<HashMap<DiskId, ReplicaSpace>>,
    turn: AtomicUsize,
}

impl ChunkClient {
    pub fn new(local: ChunkServer, cluster: Arc<Cluster>, peers: Peers) -> Self {
        Self {
            local,
            write_budget: Arc::new(Semaphore::new(WRITE_BUDGET_BYTES)),
            read_ahead_budget: Arc::new(Semaphore::new(READ_AHEAD_BUDGET)),
            cluster,
            peers,
            dialers: Mutex::default(),
            space: Mutex::default(),
            turn: AtomicUsize::new(0),
        }
    }

    pub fn new_placement() -> Placement {
        Arc::new(AtomicI32::new(-1))
    }

    /// Returns once the chunk is committed. An attempt with an unknown outcome leaves at most a
    /// copy that nothing refers to.
    pub async fn append(
        self: &Arc<Self>,
        batch: Bytes,
        placement: &Placement,
    ) -> StoreResult<ChunkAddress> {
        let deadline = Instant::now() + CHUNK_TIMEOUT;
        let (mut failed, mut is_disk_full) = (HashSet::new(), false);
        let mut why = "no partition has a leader".to_owned();
        while Instant::now() < deadline {
            let preferred = placement.load(Ordering::Relaxed);
            let Some((partition, leader)) = self.choose(self.topic()?, preferred, &failed) else {
                if is_disk_full {
                    return Err(StoreError::DiskFull);
                }
                failed.clear();
                sleep(RETRY_BACKOFF).await;
                continue;
            };
            if self.has_replica_without_headroom(partition).await {
                is_disk_full = true;
                failed.insert(partition);
                continue;
            }
            placement.store(partition, Ordering::Relaxed);
            let request = ChunkRequest {
                partition,
                read_offset: None,
            };
            let (response, _) = self.send(leader, request, batch.clone()).await;
            let Some(error) = response.error else {
                return Ok(ChunkAddress {
                    partition,
                    epoch: response.epoch,
                    offset: response.offset,
                });
            };
            (why, is_disk_full) = (error, is_disk_full || response.is_disk_full);
            failed.insert(partition);
        }
        Err(StoreError::Unavailable(format!("{DATA_TOPIC}: {why}")))
    }

    /// Whether a live replica keeps its remaining disk space for topics. A follower cannot refuse a
    /// chunk without falling behind, so the writer asks first.
    async fn has_replica_without_headroom(self: &Arc<Self>, partition: i32) -> bool {
        let replicas = self.live_replicas(partition);
        let is_due = |disk: &&DiskId| {
            let mut space = self.space.lock();
            let probed_at = &mut space.entry(**disk).or_default().probed_at;
            let is_due = probed_at.is_none_or(|at| at.elapsed() >= SPACE_PROBE_INTERVAL);
            if is_due {
                *probed_at = Some(Instant::now());
            }
            is_due
        };
        let due = replicas.iter().filter(is_due);
        let probes: Vec<_> = due
            .map(|disk| tokio::spawn(self.clone().probe_space(*disk)))
            .collect();
        if !probes.is_empty() {
            drop(timeout(SPACE_PROBE_WAIT, join_all(probes)).await);
        }
        let space = self.space.lock();
        replicas
            .iter()
            .any(|disk| space.get(disk).is_some_and(|space| space.is_short))
    }

    /// A broker that does not answer holds back no uploads.
    async fn probe_space(self: Arc<Self>, disk: DiskId) {
        let (response, _) = self
            .send(disk, ChunkRequest::SPACE_PROBE, Bytes::new())
            .await;
        self.space.lock().entry(disk).or_default().is_short = response.is_disk_full;
    }

    /// A partition and its leader: the preferred one, else one that this broker leads, else any.
    fn choose(
        &self,
        topic: TopicInfo,
        preferred: i32,
        failed: &HashSet<i32>,
    ) -> Option<(i32, DiskId)> {
        let host = &self.local.host;
        let candidate = |partition: i32| {
            let leader = host.leader(topic.id, partition)?;
            (!failed.contains(&partition)).then_some((partition, leader.disk))
        };
        if let Some(found) = Some(preferred).filter(|p| *p >= 0).and_then(candidate) {
            return Some(found);
        }
        let mut all: Vec<_> = (0..topic.partitions).filter_map(candidate).collect();
        if all.iter().any(|(_, leader)| *leader == host.disk()) {
            all.retain(|(_, leader)| *leader == host.disk());
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        all.get(turn.checked_rem(all.len())?).copied()
    }

    /// The chunk's bytes, from the first replica that has them intact: this broker's, the leader's, or another.
    pub async fn read(&self, at: ChunkAddress, key: &[u8], length: usize) -> StoreResult<Bytes> {
        let request = ChunkRequest {
            partition: at.partition,
            read_offset: Some(at.offset),
        };
        let host = &self.local.host;
        let (_, batch) = self.send(host.disk(), request, Bytes::new()).await;
        if let Ok(data) = decode_chunk(&batch, key, length) {
            return Ok(data);
        }
        let place = format!("{DATA_TOPIC}-{}, offset {}", at.partition, at.offset);
        let deadline = Instant::now() + CHUNK_TIMEOUT;
        let mut why = "the partition has no leader".to_owned();
        while Instant::now() < deadline {
            let leader = host.leader(self.topic()?.id, at.partition);
            let leader = leader.map(|leader| leader.disk);
            let mut followers = self.live_replicas(at.partition);
            followers.retain(|disk| Some(*disk) != leader);
            for disk in leader.into_iter().chain(followers) {
                let (response, batch) = self.send(disk, request, Bytes::new()).await;
                let failure = match (response.error, decode_chunk(&batch, key, length)) {
                    (Some(error), _) => error,
                    (None, Ok(data)) => return Ok(data),
                    (None, Err(ChunkError::Damaged)) => {
                        "the chunk does not match its checksum".into()
                    }
                    (None, Err(ChunkError::Missing)) if Some(disk) == leader => {
                        return Err(StoreError::DataMissing(place));
                    }
                    (None, Err(ChunkError::Missing)) => continue,
                };
                if Some(disk) == leader {
                    why = failure;
                }
            }
            sleep(RETRY_BACKOFF).await;
        }
        Err(StoreError::Unavailable(format!("{place}: {why}")))
    }

    /// The disks that are assigned a data partition, without those that are down.
    fn live_replicas(&self, partition: i32) -> Vec<DiskId> {
        let state = self.cluster.view();
        let topic = state.topic(DATA_TOPIC);
        let nodes = topic.and_then(|topic| topic.partitions.get(partition as usize));
        let live = nodes
            .into_iter()
            .flatten()
            .filter(|node| self.cluster.liveness.is_alive(**node));
        live.filter_map(|node| Some(state.brokers.get(node)?.replica))
            .collect()
    }

    fn topic(&self) -> StoreResult<TopicInfo> {
        let missing = || StoreError::Unavailable(format!("{DATA_TOPIC} does not exist"));
        topics::find(&*self.local.host, &DATA).ok_or_else(missing)
    }

    async fn send(
        &self,
        to: DiskId,
        request: ChunkRequest,
        batch: Bytes,
    ) -> (ChunkResponse, Bytes) {
        let attempt = async {
            match to == self.local.host.disk() {
                true => Ok(self.local.serve(request, batch).await),
                false => Box::pin(self.send_to_peer(to, request, batch)).await,
            }
        };
        let outcome = timeout(ATTEMPT_TIMEOUT, attempt).await;
        let outcome = outcome.unwrap_or_else(|_| Err("the request timed out".into()));
        outcome.unwrap_or_else(|why| (ChunkResponse::failed(why), Bytes::new()))
    }

    async fn send_to_peer(
        &self,
        to: DiskId,
        request: ChunkRequest,
        batch: Bytes,
    ) -> Result<(ChunkResponse, Bytes), String> {
        let dialer = self.dialer(to);
        let (mut sender, mut receiver) = dialer.open(to).await.map_err(|e| e.to_string())?;
        let exchange = async {
            sender.send(request.encode_to_vec().into()).await.ok()?;
            sender.send(batch).await.ok()?;
            let response = ChunkResponse::decode(receiver.recv().await?).ok()?;
            Some((response, receiver.recv().await?))
        };
        let lost = || "the connection to the leader was lost".to_owned();
        exchange.await.ok_or_else(lost)
    }

    fn dialer(&self, to: DiskId) -> Arc<TunnelDialer> {
        let mut dialers = self.dialers.lock();
        if !dialers.contains_key(&to) {
            let standings = self.peers.detector().subscribe();
            dialers.retain(|peer, _| standings.borrow().contains_key(peer));
        }
        let new = || {
            Arc::new(TunnelDialer::for_service(
                self.peers.clone(),
                TUNNEL_SERVICE,
            ))
        };
        dialers.entry(to).or_insert_with(new).clone()
    }
}
