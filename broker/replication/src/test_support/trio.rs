//! Three replicas of one partition in one process. The test controls which of them are reachable,
//! and which grant the leader a lease.

use super::{TIMEOUT, disk_at, open_spec, spec};
use crate::config::topic::{TopicConfig, TopicDefaults};
use crate::partition::{Partition, PartitionSpec, PeerLeases};
use crate::raft::{CallError, CreditFuture, DiskId, Exchange, Links, Throttle, Transport};
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{CreditRequest, GroupMessage};
use logd_storage::Disk;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

#[derive(Default)]
pub struct Wires {
    pub exchanges: RwLock<HashMap<DiskId, Exchange>>,
    /// Replicas that receive no messages.
    pub cut: RwLock<BTreeSet<DiskId>>,
    /// Replicas that grant the leader no lease.
    pub silent: RwLock<BTreeSet<DiskId>>,
    /// Replicas whose disks are full.
    pub full: RwLock<BTreeSet<DiskId>>,
    /// Replicas whose disks keep their remaining space for other groups.
    pub without_headroom: RwLock<BTreeSet<DiskId>>,
    /// Whether full disks have a reserve.
    pub spare: AtomicBool,
    /// How many of the next lease checks fail.
    pub doubts: AtomicUsize,
    /// How long a message takes to arrive.
    pub latency: RwLock<Option<Duration>>,
}

impl PeerLeases for Wires {
    fn was_granted_recently(&self, disk: DiskId) -> bool {
        !self.silent.read().contains(&disk)
    }

    fn expirations(&self) -> u64 {
        0
    }

    fn is_granted(&self, disk: DiskId) -> bool {
        let doubts = &self.doubts;
        let doubted = doubts.fetch_update(Ordering::AcqRel, Ordering::Acquire, |left| {
            left.checked_sub(1)
        });
        doubted.is_err() && !self.silent.read().contains(&disk)
    }
}

struct Line(Arc<Wires>);

impl Transport for Line {
    fn request_credit(
        &self,
        to: DiskId,
        request: CreditRequest,
        _: Duration,
    ) -> Option<CreditFuture> {
        let open = self.0.exchanges.read().get(&to).cloned();
        let reachable = open.filter(|_| !self.0.cut.read().contains(&to));
        let response = reachable.map(|exchange| exchange.grant_credit(1, request));
        let why = "it is cut off".to_owned();
        Some(Box::pin(async move {
            Ok(response.ok_or(CallError::Unreachable { to, why })?.await)
        }))
    }

    fn call(
        &self,
        message: GroupMessage,
        _: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let (to, latency) = (message.to, *self.0.latency.read());
        let open = self.0.exchanges.read().get(&to).cloned();
        match open.filter(|_| !self.0.cut.read().contains(&to)) {
            Some(exchange) => Box::pin(async move {
                if let Some(latency) = latency {
                    tokio::time::sleep(latency).await;
                }
                match exchange.deliver(message).await {
                    Kind::Refused(why) => Err(CallError::Refused { to, why }),
                    answer => Ok(answer),
                }
            }),
            None => {
                let why = "it is cut off".to_owned();
                Box::pin(std::future::ready(Err(CallError::Unreachable { to, why })))
            }
        }
    }
}

pub struct Trio {
    pub leader: Arc<Partition>,
    pub wires: Arc<Wires>,
    pub others: Vec<(tempfile::TempDir, Arc<Partition>)>,
    pub _dir: tempfile::TempDir,
}

pub async fn open(replica: DiskId, wires: &Arc<Wires>) -> (tempfile::TempDir, Arc<Partition>) {
    let dir = tempfile::tempdir().unwrap();
    let disk = disk_at(dir.path());
    (dir, open_on(disk, replica, wires).await)
}

pub async fn open_on(disk: Disk, replica: DiskId, wires: &Arc<Wires>) -> Arc<Partition> {
    let disks = wires.clone();
    let space = Arc::new(move || crate::raft::DiskSpace {
        is_full: disks.full.read().contains(&replica),
        is_low: disks.without_headroom.read().contains(&replica),
        has_reserve: disks.spare.load(Ordering::Acquire),
    });
    let exchange = Exchange::new(Arc::new(|_| false), Arc::new(|| true), space).yielding_space();
    wires.exchanges.write().insert(replica, exchange.clone());
    let spec = PartitionSpec {
        replica,
        initial_voters: BTreeSet::from([1, 2, 3]),
        bootstraps: replica == 1,
        leases: wires.clone(),
        links: Links {
            transport: Arc::new(Line(wires.clone())),
            throttle: Throttle::new(0),
            exchange,
        },
        ..spec(Arc::new(|| 0))
    };
    open_spec(disk, spec).await
}

impl Trio {
    pub async fn open() -> Self {
        let wires = Arc::<Wires>::default();
        let others = vec![open(2, &wires).await, open(3, &wires).await];
        let (dir, leader) = open(1, &wires).await;
        leader.raft().serving(TIMEOUT).await.unwrap();
        Self {
            leader,
            wires,
            others,
            _dir: dir,
        }
    }

    /// Stops all messages and heartbeats of a follower.
    pub fn isolate(&self, follower: DiskId) {
        self.wires.cut.write().insert(follower);
        self.wires.silent.write().insert(follower);
    }

    pub fn wants_in_sync(&self, replicas: &str) {
        let asked = BTreeMap::from([("min.insync.replicas".to_owned(), replicas.to_owned())]);
        let asked = TopicConfig::parse(&asked).unwrap();
        self.leader.reconfigure(&asked, &TopicDefaults::default());
    }
}
