//! Three replicas of one partition in one process. The test controls which of them are reachable,
//! and which grant the leader a lease.

use super::{TIMEOUT, disk_at, open_spec, spec};
use crate::config::topic::{TopicConfig, TopicDefaults};
use crate::partition::{Partition, PartitionSpec, PeerLeases};
use crate::raft::{CallError, CreditFuture, DiskId, GroupLinks, GroupRouter, Throttle, Transport};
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
pub struct TestNetwork {
    pub routers: RwLock<HashMap<DiskId, GroupRouter>>,
    /// Replicas that receive no messages.
    pub unreachable: RwLock<BTreeSet<DiskId>>,
    /// Replicas that grant the leader no lease.
    pub without_lease: RwLock<BTreeSet<DiskId>>,
    /// Replicas whose disks are full.
    pub full: RwLock<BTreeSet<DiskId>>,
    /// Replicas whose disks keep their remaining space for other groups.
    pub without_headroom: RwLock<BTreeSet<DiskId>>,
    /// Whether full disks have a reserve.
    pub has_reserve: AtomicBool,
    /// How many of the next lease checks fail.
    pub failing_lease_checks: AtomicUsize,
    /// How long a message takes to arrive.
    pub latency: RwLock<Option<Duration>>,
}

impl PeerLeases for TestNetwork {
    fn was_granted_recently(&self, disk: DiskId) -> bool {
        !self.without_lease.read().contains(&disk)
    }

    fn expirations(&self) -> u64 {
        0
    }

    fn is_granted(&self, disk: DiskId) -> bool {
        let failing_lease_checks = &self.failing_lease_checks;
        let failed = failing_lease_checks.try_update(Ordering::AcqRel, Ordering::Acquire, |left| {
            left.checked_sub(1)
        });
        failed.is_err() && !self.without_lease.read().contains(&disk)
    }
}

struct TestTransport(Arc<TestNetwork>);

impl Transport for TestTransport {
    fn request_credit(
        &self,
        to: DiskId,
        request: CreditRequest,
        _: Duration,
    ) -> Option<CreditFuture> {
        let open = self.0.routers.read().get(&to).cloned();
        let reachable = open.filter(|_| !self.0.unreachable.read().contains(&to));
        let response = reachable.map(|router| router.grant_credit(1, request));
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
        let open = self.0.routers.read().get(&to).cloned();
        match open.filter(|_| !self.0.unreachable.read().contains(&to)) {
            Some(router) => Box::pin(async move {
                if let Some(latency) = latency {
                    tokio::time::sleep(latency).await;
                }
                match router.deliver(message).await {
                    Kind::Refused(why) => Err(CallError::Refused { to, why }),
                    response => Ok(response),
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
    pub network: Arc<TestNetwork>,
    pub others: Vec<(tempfile::TempDir, Arc<Partition>)>,
    pub _dir: tempfile::TempDir,
}

pub async fn open(
    replica: DiskId,
    network: &Arc<TestNetwork>,
) -> (tempfile::TempDir, Arc<Partition>) {
    let dir = tempfile::tempdir().unwrap();
    let disk = disk_at(dir.path());
    (dir, open_on(disk, replica, network).await)
}

pub async fn open_on(disk: Disk, replica: DiskId, network: &Arc<TestNetwork>) -> Arc<Partition> {
    let disks = network.clone();
    let space = Arc::new(move || crate::raft::DiskSpace {
        is_full: disks.full.read().contains(&replica),
        is_low: disks.without_headroom.read().contains(&replica),
        has_reserve: disks.has_reserve.load(Ordering::Acquire),
    });
    let router = GroupRouter::new(Arc::new(|_| false), Arc::new(|| true), space).yielding_space();
    network.routers.write().insert(replica, router.clone());
    let spec = PartitionSpec {
        replica,
        initial_voters: BTreeSet::from([1, 2, 3]),
        bootstraps: replica == 1,
        leases: network.clone(),
        links: GroupLinks {
            transport: Arc::new(TestTransport(network.clone())),
            throttle: Throttle::new(0),
            router,
        },
        ..spec(Arc::new(|| 0))
    };
    open_spec(disk, spec).await
}

impl Trio {
    pub async fn open() -> Self {
        let network = Arc::<TestNetwork>::default();
        let others = vec![open(2, &network).await, open(3, &network).await];
        let (dir, leader) = open(1, &network).await;
        leader.raft().wait_until_serving(TIMEOUT).await.unwrap();
        Self {
            leader,
            network,
            others,
            _dir: dir,
        }
    }

    /// Stops all messages and heartbeats of a follower.
    pub fn isolate(&self, follower: DiskId) {
        self.network.unreachable.write().insert(follower);
        self.network.without_lease.write().insert(follower);
    }

    pub fn set_min_insync_replicas(&self, replicas: &str) {
        let settings = BTreeMap::from([("min.insync.replicas".to_owned(), replicas.to_owned())]);
        let settings = TopicConfig::parse(&settings).unwrap();
        self.leader
            .reconfigure(&settings, &TopicDefaults::default());
    }
}
