//! Joins the cluster and opens this broker's replicas.

use super::disk::{room_on, spare_on, watch_room};
use super::member::Member;
use super::ports::{Ports, RpcPort, stopped};
use super::vitals::vitals;
use super::{StartError, background, dynamic_config, seeds, wiring};
use crate::cluster::{
    self, BrokerContext, BrokerIdentity, ClaimQueue, LeaderTable, PeerRequestRouter, SyncLatencies,
};
use crate::config::live::ConfigPublisher;
use crate::config::start::{Config, TlsMode};
use crate::partition::Registry;
use crate::peers::{FailureDetector, PeerServerContext, Peers, TunnelAcceptor};
use crate::raft::{Exchange, Links, Throttle};
use logd_network::authorizer::Authorizer;
use logd_storage::Disk;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

/// How long a start waits for partitions with replicas elsewhere to have leaders. When all brokers
/// start at once, clients that were accepted earlier would find no leaders, and look again only
/// later.
const LED_DEADLINE: Duration = Duration::from_secs(2);

/// How long a start waits for its own partitions to have leaders before it serves the others.
const ELECTION_DEADLINE: Duration = Duration::from_secs(10);

/// Opens the rpc port first, because forming a cluster takes answers from all seeds.
pub(super) async fn join_cluster(
    config: Config,
    ports: &Ports,
    rpc: RpcPort,
    disk: Disk,
    syncs: Arc<SyncLatencies>,
    tasks: &mut JoinSet<()>,
) -> Result<(Member, ConfigPublisher), StartError> {
    let (registry, leaders) = (
        Arc::new(Registry::default()),
        Arc::new(LeaderTable::default()),
    );
    let (rounds, reconciled) = watch::channel(0);
    let broker = wiring::broker_spec(&config, &disk, &ports.bound);
    let data_dir = config.node.data_dir.clone();
    let told = seeds::as_told(&broker, &data_dir);
    let stale_disk_check = cluster::StaleDiskCheck::new(disk.clone(), data_dir.clone());
    let identity = BrokerIdentity::new(cluster::BUILD, disk.identity().id, broker.start, told);
    let requests =
        PeerRequestRouter::new(identity.clone(), leaders.clone(), stale_disk_check.clone());
    let detector = FailureDetector::default();
    let (heartbeats, checked) = (detector.clone(), stale_disk_check.clone());
    let exchange = Exchange::new(
        Arc::new(move |disk| heartbeats.has_heartbeat_from(disk)),
        Arc::new(move || checked.is_done()),
        room_on(&disk),
    );
    let exchange = exchange.with_spare(spare_on(&disk, config.storage.reserve_bytes));
    let paused = detector.clone();
    let exchange = exchange.with_pause_detection(Arc::new(move || paused.has_just_resumed()));
    let served = PeerServerContext {
        handler: requests.clone(),
        detector: detector.clone(),
        exchange: exchange.clone(),
    };
    let (operator, tunnels) = (&ports.operator, TunnelAcceptor::default());
    let routes = tunnels.add_to(rpc.routes, served.clone());
    let serving = rpc
        .listener
        .serve(served, routes, stopped(ports.stop.subscribe()));
    tasks.spawn(async move {
        if let Err(error) = serving.await {
            error!(%error, "the rpc port ended");
        }
    });
    let peers = Peers::with(rpc.connector, requests.clone(), detector.clone());
    let links = Links {
        transport: Arc::new(peers.clone()),
        exchange,
        throttle: Throttle::new(config.rpc.learner_bytes_per_second),
    };
    let (publisher, settings) = ConfigPublisher::new(config.clone());
    let context = BrokerContext {
        disk: disk.clone(),
        data_dir,
        registry: registry.clone(),
        reconciled,
        identity,
        leaders: leaders.clone(),
        stale_disk_check,
        peers: peers.clone(),
        links: links.clone(),
        settings: settings.clone(),
    };
    let cluster = tokio::select! {
        started = cluster::start_cluster(broker, context, &requests, operator.search()) => started?,
        never = watch_room(&disk) => match never {},
    };
    // Before any part uses a setting: the metadata is up to date now.
    publisher.update(cluster.node_id(), &cluster.view().settings, |_| {});
    if config.rpc.tls == TlsMode::On && settings.snapshot().config.rpc.tls != TlsMode::On {
        warn!(
            "dynamic configuration overrides rpc.tls = on, so the rpc port accepts plaintext; remove it with `logctl cluster config unset rpc.tls`"
        );
    }
    dynamic_config::apply_early(
        &settings.snapshot().config,
        &links.throttle,
        &ports.rpc_mode,
    );
    let authorizer = Arc::new(Authorizer::new(cluster.watch(), settings.clone()));
    operator
        .authorizer()
        .open(cluster.clone(), authorizer.clone(), settings.clone());
    operator.open(cluster.clone(), registry.clone(), &disk, vitals(&disk));
    let member = Member {
        config,
        cluster,
        registry,
        disk,
        syncs,
        peers,
        requests,
        links,
        settings,
        authorizer,
        tunnels,
    };
    let following = dynamic_config::follow_early(&member, &publisher, &ports.rpc_mode);
    tokio::select! {
        biased;
        never = following => match never {},
        () = open_partitions(&member, rounds, tasks) => {}
    }
    Ok((member, publisher))
}

/// Opens this broker's replicas, and waits a while until they have leaders.
async fn open_partitions(member: &Member, rounds: watch::Sender<u64>, tasks: &mut JoinSet<()>) {
    let (cluster, registry) = (&member.cluster, &member.registry);
    let claims = Arc::new(ClaimQueue::default());
    background::spawn_cluster_tasks(member, &claims, tasks);
    let (disk, data_dir) = (member.disk.clone(), member.config.node.data_dir.clone());
    let spec = wiring::partition_spec(member, &claims);
    let reconciler = cluster.reconciler(disk, data_dir, spec, claims, rounds);
    reconciler.round(&cluster.view()).await;
    cluster.spawn_elections(tasks);
    wait_until_serving(registry).await;
    tasks.spawn(reconciler.run());
}

/// Waits for elections, which take milliseconds, so that the first clients find leaders. Groups
/// with other voters get only a moment, because they may lack a majority.
async fn wait_until_serving(registry: &Registry) {
    let (all, shared): (Vec<_>, Vec<_>) = registry
        .all()
        .into_iter()
        .partition(|p| p.raft().is_alone());
    let led = async {
        for partition in &shared {
            partition.wait_for_leader().await;
        }
    };
    if tokio::time::timeout(LED_DEADLINE, led).await.is_err() {
        info!("some partitions have no leader yet");
    }
    let serving = async {
        for partition in &all {
            if let Err(error) = partition.raft().serving(ELECTION_DEADLINE).await {
                warn!(topic = partition.topic(), partition = partition.index(), %error, "a partition does not serve yet");
            }
        }
    };
    if tokio::time::timeout(ELECTION_DEADLINE, serving)
        .await
        .is_err()
    {
        warn!("some partitions do not serve yet; requests for them get an error");
    }
}
