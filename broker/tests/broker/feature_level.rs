//! An upgrade of a cluster, one broker at a time: real disks, sockets and metadata, builds of one's choice.
//!
//! A process has the build that it is, so these brokers are parts of one that come to their cluster as a process
//! does. Each has a runtime of its own: when it stops, everything of it is gone at once.

use crate::common::{PATIENCE, free_addresses, grpc, until};
use futures_util::future::BoxFuture;
use logd::cluster::{
    self, BUILD, BrokerContext, BrokerIdentity, BrokerLoad, BrokerSpec, Cluster, ClusterStartError,
    Command, CommandError, FeatureLevel, LeaderTable, PeerRequestRouter, Refusal, StaleDiskCheck,
};
use logd::config::live::ConfigPublisher;
use logd::config::start::{Config, RawConfig};
use logd::partition::Registry;
use logd::peers::{
    FailureDetector, PeerAddress, PeerRequestHandler, PeerServerContext, PeerState, Peers,
    RpcListener,
};
use logd::raft::{DiskId, Exchange, Links, Throttle};
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::broker_client::BrokerClient;
use logd_proto::rpc::peer::envelope::Body;
use logd_storage::vfs::RealFs;
use logd_storage::{Captured, Disk, DiskOptions, OpenError, StateSource};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tonic::service::Routes;

/// How long a broker's tasks may take to end.
const END: Duration = Duration::from_secs(5);

/// Where a broker is, and what it finds there when it starts.
struct Home {
    data: tempfile::TempDir,
    rpc: SocketAddr,
}

impl Home {
    fn new() -> Self {
        let data = tempfile::tempdir().expect("a folder");
        let [_, _, rpc] = free_addresses();
        Self { data, rpc }
    }
}

struct Broker {
    runtime: Runtime,
    disk: Disk,
    cluster: Arc<Cluster>,
}

struct Nobody;

impl StateSource for Nobody {
    fn capture(&self) -> Option<Captured> {
        None
    }
}

/// Another test's child holds a copy of the lock until it becomes its program.
fn open(home: &Home) -> Disk {
    let begun = std::time::Instant::now();
    loop {
        let (fs, root) = (Arc::new(RealFs), home.data.path());
        match Disk::open(fs, root, DiskOptions::default(), &|_| {}) {
            Err(OpenError::Locked { .. }) if begun.elapsed() < PATIENCE => {
                std::thread::sleep(Duration::from_millis(20));
            }
            opened => return opened.expect("a disk"),
        }
    }
}

/// Closes a disk whose owners are gone, or are about to be.
fn close(disk: Disk, runtime: Runtime) {
    let closed = disk.clone().close();
    runtime.shutdown_timeout(END);
    // A log and its owner hold each other; a process that ends does not mind, ours goes on.
    for log in disk.logs().into_iter().filter_map(|k| disk.log(k)) {
        log.set_state_source(Arc::new(Nobody));
    }
    closed.expect("a clean end");
}

impl Broker {
    /// A start of this build; what keeps it from being a member for good.
    fn start(
        home: &Home,
        build: FeatureLevel,
        seeds: &[SocketAddr],
    ) -> Result<Self, ClusterStartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let disk = open(home);
        match runtime.block_on(come(home, build, seeds, &disk)) {
            Ok(cluster) => Ok(Self {
                runtime,
                disk,
                cluster,
            }),
            Err(error) => {
                close(disk, runtime);
                Err(error)
            }
        }
    }

    fn stop(self) {
        self.runtime.block_on(self.cluster.metadata.close());
        drop(self.cluster);
        close(self.disk, self.runtime);
    }

    fn level(&self) -> FeatureLevel {
        self.cluster.view().features
    }

    /// Asks whoever leads the metadata for the next level. It is a command that only newer builds understand.
    fn raise_to(&self, level: FeatureLevel) -> Result<(), CommandError> {
        let starts = BTreeMap::new();
        let command = Command::RaiseFeatureLevel { level, starts };
        self.runtime
            .block_on(self.cluster.metadata.propose(command))
    }
}

/// Comes to its cluster as `node` has it.
async fn come(
    home: &Home,
    build: FeatureLevel,
    seeds: &[SocketAddr],
    disk: &Disk,
) -> Result<Arc<Cluster>, ClusterStartError> {
    let data_dir = cluster::DataDir::local(home.data.path());
    let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
    let (own, leaders) = (disk.identity(), Arc::new(LeaderTable::default()));
    let stale_disk_check = StaleDiskCheck::new(disk.clone(), data_dir.clone());
    let (id, start) = (own.id, own.start);
    let identity = BrokerIdentity::new(build, id, start, disk.published_start(), seeds.clone());
    let requests =
        PeerRequestRouter::new(identity.clone(), leaders.clone(), stale_disk_check.clone());
    let detector = FailureDetector::default();
    let heard = detector.clone();
    let exchange = Exchange::new(
        Arc::new(move |disk| heard.has_heartbeat_from(disk)),
        {
            let stale_disk_check = stale_disk_check.clone();
            Arc::new(move || stale_disk_check.is_done())
        },
        Arc::new(Default::default),
    );
    let served = PeerServerContext {
        handler: requests.clone(),
        detector: detector.clone(),
        exchange: exchange.clone(),
    };
    let rpc = RpcListener::bind(home.rpc).await.expect("its port");
    tokio::spawn(rpc.serve(served, Routes::default(), std::future::pending()));
    let peers = Peers::new(requests.clone(), detector);
    let links = Links {
        transport: Arc::new(peers.clone()),
        exchange,
        throttle: Throttle::new(0),
    };
    let registry = Arc::new(Registry::default());
    let config = Config::try_from(RawConfig::default()).expect("settings");
    let around = BrokerContext {
        disk: disk.clone(),
        data_dir: data_dir.clone(),
        registry: registry.clone(),
        reconciled: logd_base::watch::channel(0).1,
        identity,
        leaders,
        stale_disk_check,
        peers,
        links,
        settings: ConfigPublisher::new(config).1,
        start_status: Default::default(),
    };
    let spec = BrokerSpec {
        start,
        rack: None,
        witness: false,
        rpc_addr: home.rpc.to_string(),
        seeds,
        listeners: BTreeMap::new(),
    };
    let cluster =
        cluster::start_cluster(spec, around, &requests, &watch::Sender::default()).await?;
    let mut tasks = logd::tasks::TaskSupervisor::default();
    cluster.spawn_metadata_tasks(&mut tasks);
    tokio::spawn(async move { tasks.failed().await });
    Ok(cluster)
}

/// Three brokers of one build that have founded a cluster, all of them voters on its metadata: any of them can
/// be away.
fn found(homes: &[Home], build: FeatureLevel, seeds: &[SocketAddr]) -> Vec<Broker> {
    found_by(&vec![build; homes.len()], homes, seeds)
}

/// As [`found`], each of a build of its own.
fn found_by(builds: &[FeatureLevel], homes: &[Home], seeds: &[SocketAddr]) -> Vec<Broker> {
    let start = |(home, build): (_, &_)| Broker::start(home, *build, seeds).expect("a start");
    let brokers: Vec<Broker> = std::thread::scope(|scope| {
        let each = homes.iter().zip(builds);
        let starts: Vec<_> = each.map(|b| scope.spawn(move || start(b))).collect();
        let starts = starts.into_iter();
        starts.map(|s| s.join().expect("a broker")).collect()
    });
    until("all vote", || {
        let quorums = brokers
            .iter()
            .map(|b| b.runtime.block_on(b.cluster.metadata.quorum()));
        let mut quorums = quorums.flatten();
        quorums.any(|q| q.members.iter().filter(|m| m.votes).count() == homes.len())
    });
    brokers
}

/// Everything a broker's start can say, as its operator reads it.
fn refusal(started: Result<Broker, ClusterStartError>) -> String {
    match started {
        Err(error) => error.to_string(),
        Ok(broker) => panic!(
            "it came to its cluster as broker {}",
            broker.cluster.node_id()
        ),
    }
}

fn explains(why: &str, build: FeatureLevel, level: FeatureLevel) {
    let build = format!("understands feature level {build},");
    let level = format!("cluster is at level {level}:");
    for said in [
        &build,
        &level,
        "a downgrade is not possible",
        "newer binary",
    ] {
        assert!(why.contains(said), "{why}");
    }
}

fn an_upgrade(old: FeatureLevel, new: FeatureLevel) {
    let homes = [Home::new(), Home::new(), Home::new()];
    let seeds: Vec<SocketAddr> = homes.iter().map(|h| h.rpc).collect();
    let mut brokers = found(&homes, old, &seeds);
    until("all are at the old level", || {
        brokers.iter().all(|b| b.level() == old)
    });

    let last = brokers.pop().expect("three");
    brokers = (homes.iter().zip(brokers))
        .map(|(home, broker)| {
            broker.stop();
            Broker::start(home, new, &seeds).expect("an upgrade")
        })
        .collect();
    let held_by = last.cluster.node_id();
    // Whoever passes a command on goes by its own picture, too: an older leader could not read it.
    let knows = |broker: &Broker| {
        let state = broker.cluster.view();
        let older = state.brokers.values().filter(|b| b.features < new);
        older.count() == 1
    };
    until("all know of the upgrades", || {
        brokers.iter().chain([&last]).all(knows)
    });
    // Whoever leads: two of these three ask another broker.
    for broker in brokers.iter().chain([&last]) {
        match broker.raise_to(new) {
            Err(CommandError::Refused(Refusal::AboveLevel(why))) => {
                assert_eq!((why.needed, why.level), (new, old));
                assert_eq!(why.older, BTreeMap::from([(held_by, old)]), "{why}");
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(broker.level(), old);
    }

    last.stop();
    let upgraded = Broker::start(&homes[2], new, &seeds).expect("an upgrade");
    brokers.push(upgraded);
    until("all are at the new level", || {
        brokers.iter().all(|b| b.level() == new)
    });
    for broker in &brokers {
        assert_eq!(broker.raise_to(new), Ok(()));
    }

    brokers.pop().expect("three").stop();
    // Told by a seed, before anything else.
    let back = Broker::start(&homes[2], old, &seeds);
    explains(&refusal(back), old, new);
    // What it knows itself is enough.
    explains(&refusal(Broker::start(&homes[2], old, &[])), old, new);
    let stranger = Broker::start(&Home::new(), old, &seeds);
    explains(&refusal(stranger), old, new);

    let again = Broker::start(&homes[2], new, &seeds).expect("the newer binary");
    assert_eq!(again.cluster.node_id(), held_by);
    brokers.push(again);
    brokers.into_iter().for_each(Broker::stop);
}

#[test]
fn brokers_from_before_there_were_levels_are_upgraded_one_by_one() {
    an_upgrade(FeatureLevel::FIRST, BUILD);
}

#[test]
fn this_build_is_the_older_one_once() {
    an_upgrade(BUILD, FeatureLevel::new(BUILD.number() + 1));
}

#[test]
fn heartbeats_and_gossip_work_across_an_upgrade() {
    let homes = [Home::new(), Home::new(), Home::new()];
    let seeds: Vec<SocketAddr> = homes.iter().map(|h| h.rpc).collect();
    let mut brokers = found_by(&[BUILD, BUILD, FeatureLevel::TREE], &homes, &seeds);
    let load = watch::Sender::new(BrokerLoad {
        disk_total_bytes: 1_000,
        ..BrokerLoad::default()
    });
    let spread = |broker: &Broker| {
        let spreading = broker.cluster.load.clone().spread_load(load.subscribe());
        broker.runtime.spawn(spreading);
    };
    // Publishes a sample, and counts the loads that all brokers together know.
    let known = |brokers: &[Broker]| {
        load.send_modify(|_| {});
        let views = brokers.iter().map(|b| b.cluster.load.loads());
        let counts = views.map(|view| (1..=3).filter_map(|node| view.current(node)).count());
        counts.sum::<usize>()
    };
    brokers.iter().for_each(spread);
    until("each hears of the others from a third broker", || {
        let heard_of = |at: &Broker| {
            let disks = brokers.iter().map(|b| b.cluster.disk());
            disks
                .filter(|disk| at.cluster.peers.detector().is_reachable_indirectly(*disk))
                .count()
        };
        brokers.iter().all(|at| heard_of(at) == 3)
    });
    until("each knows only its own load", || known(&brokers) == 3);

    let old = brokers.pop().expect("three");
    let disk = old.cluster.disk();
    old.stop();
    until("the change of the list arrives", || {
        brokers
            .iter()
            .all(|b| !b.cluster.peers.detector().is_reachable_indirectly(disk))
    });
    brokers.push(Broker::start(&homes[2], BUILD, &seeds).expect("a start"));
    spread(&brokers[2]);
    until("all know every load", || known(&brokers) == 9);
    load.send_modify(|load| load.disk_free_bytes = 1_001);
    until("an implausible load is unknown", || {
        let views = brokers.iter().map(|b| b.cluster.load.loads());
        views
            .into_iter()
            .all(|view| view == cluster::LoadView::default())
    });
    brokers.into_iter().for_each(Broker::stop);
}

/// A broker of this cluster and build, as far as it says.
struct Caller(rpc::Identity);

impl PeerRequestHandler for Caller {
    fn identity(&self) -> rpc::Identity {
        self.0.clone()
    }

    fn known_start(&self, _: DiskId) -> u64 {
        0
    }

    fn check_certificate(&self, _: &[String], _: DiskId, _: Option<&str>) -> Result<(), String> {
        Ok(())
    }

    fn on_known_start(&self, _: u64) {}

    fn on_newer_generation(&self, _: u32) {}

    fn join(&self, _: rpc::JoinRequest, _: bool) -> BoxFuture<'static, rpc::JoinResponse> {
        Box::pin(std::future::ready(rpc::JoinResponse::default()))
    }

    fn propose(
        &self,
        _: rpc::ProposeRequest,
        _: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, rpc::ProposeResponse> {
        Box::pin(std::future::ready(rpc::ProposeResponse::default()))
    }

    fn on_claims(&self, _: rpc::Leaders) {}

    fn pre_vote(&self, _: rpc::Orphans) -> rpc::Outlooks {
        rpc::Outlooks::default()
    }

    fn on_acknowledged(&self, _: DiskId, _: rpc::Acknowledged) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    fn handle(&self, _: Body) -> Option<BoxFuture<'static, Body>> {
        None
    }
}

/// What comes of a connection to this broker from one whose build understands so much, of a cluster at a level.
async fn connected(to: &Cluster, rpc: String, build: u32, level: u32) -> PeerState {
    let caller = Caller(rpc::Identity {
        cluster_id: to.cluster_id().to_owned(),
        protocol_version: 1,
        protocol_version_min: 1,
        feature_version: build,
        feature_level: level,
        start: 1,
        ..rpc::Identity::default()
    });
    let peers = Peers::new(Arc::new(caller), FailureDetector::default());
    let node_id = to.node_id();
    peers.set(&BTreeMap::from([(to.disk(), PeerAddress { node_id, rpc })]));
    let mut standings = peers.detector().subscribe();
    let known = standings.wait_for(|all| all.get(&to.disk()) != Some(&PeerState::Unknown));
    let known = tokio::time::timeout(PATIENCE, known).await;
    let known = known.expect("an end").expect("a link");
    known[&to.disk()].clone()
}

/// How a broker that does not say what it understands is let in: it is from before there were levels.
async fn silent_caller(to: &Cluster, rpc: &str) -> Result<(), String> {
    let client = BrokerClient::connect(grpc::endpoint(rpc)).await;
    let mut request = tonic::Request::new(futures_util::stream::pending());
    let headers = [
        ("logd-cluster", to.cluster_id()),
        ("logd-disk", "5"),
        ("logd-start", "1"),
    ];
    for (name, value) in headers {
        let value = value.parse().expect("a value");
        request.metadata_mut().insert(name, value);
    }
    let opened = client.expect("it accepts").exchange(request).await;
    opened.map(drop).map_err(|s| s.message().to_owned())
}

#[test]
fn whoever_is_below_the_others_level_is_not_connected_to() {
    let home = Home::new();
    let broker = Broker::start(&home, BUILD, &[]).expect("a broker that is alone");
    until("it is at its own level", || broker.level() == BUILD);
    let (rpc, cluster) = (home.rpc.to_string(), broker.cluster.clone());
    let build = BUILD.number();
    let connected = |build, level| {
        let standing = connected(&cluster, rpc.clone(), build, level);
        match broker.runtime.block_on(standing) {
            PeerState::Dead { why } => Err(why),
            PeerState::Alive { features, .. } => Ok(features),
            PeerState::Unknown => panic!("nothing came of it"),
        }
    };
    assert_eq!(connected(build, build), Ok(build));
    assert_eq!(
        connected(build + 1, build),
        Ok(build),
        "newer, and not used"
    );
    let too_old = connected(build - 1, 0).expect_err("it is below");
    explains(&too_old, FeatureLevel::new(build - 1), BUILD);
    // The other way: this one is below what calls.
    let next = FeatureLevel::new(build + 1);
    let too_new = connected(build + 1, build + 1).expect_err("it is above");
    explains(&too_new, BUILD, next);
    let silent = broker.runtime.block_on(silent_caller(&cluster, &rpc));
    explains(
        &silent.expect_err("it is of the first"),
        FeatureLevel::FIRST,
        BUILD,
    );
    drop(cluster);
    broker.stop();
}

#[test]
fn brokers_of_different_builds_found_one_cluster_that_all_understand() {
    let older = FeatureLevel::new(BUILD.number() - 1);
    // The first founds, by its address: once it is the older one, once another.
    for old in [0, 2] {
        let mut homes = [Home::new(), Home::new(), Home::new()];
        homes.sort_by_key(|h| h.rpc.to_string());
        let seeds: Vec<SocketAddr> = homes.iter().map(|h| h.rpc).collect();
        let mut builds = [BUILD; 3];
        builds[old] = older;
        let brokers = found_by(&builds, &homes, &seeds);
        until("all are at the older level", || {
            brokers.iter().all(|b| b.level() == older)
        });
        brokers.into_iter().for_each(Broker::stop);
    }
}
