//! Joins the cluster and opens this broker's replicas.

use super::disk::{space_probe, watch_room};
use super::member::Member;
use super::ports::{Ports, RpcPort, stopped};
use super::vitals::vitals;
use super::{StartError, background, dynamic_config, now_ms, wiring};
use crate::cluster::{
    self, BrokerContext, BrokerIdentity, BrokerSpec, DataDir, FeatureLevel, LeaderTable,
    PeerRequestRouter, SeedMonitor, StartStatus, SyncLatencies,
};
use crate::config::live::ConfigPublisher;
use crate::config::start::{Config, TlsMode};
use crate::operator::{OperatorService, Vitals};
use crate::partition::{Clock, PartitionRegistry};
use crate::peers::{Connector, FailureDetector, PeerServerContext, Peers, TunnelAcceptor, disk_id};
use crate::raft::{GroupLinks, GroupRouter, ReceiverLimits, Throttle};
use crate::tasks::TaskSupervisor;
use logd_network::authorizer::Authorizer;
use logd_proto::rpc::admin::Search;
use logd_storage::Disk;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::{info, warn};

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
    start_status: StartStatus,
    tasks: &mut TaskSupervisor,
) -> Result<(Member, ConfigPublisher), StartError> {
    let environment = BrokerEnvironment {
        spec: wiring::broker_spec(&config, &disk, &ports.bound),
        build: cluster::BUILD,
        disk_id: disk.identity().id,
        disk,
        data_dir: DataDir::local(&config.node.data_dir),
        syncs,
        connector: rpc.connector,
        clock: Arc::new(now_ms),
        start_status,
    };
    let (joining, operator) = (JoiningBroker::new(config, environment), &ports.operator);
    let routes = joining.tunnels.add_to(rpc.routes, joining.server.clone());
    let serving = rpc.listener.serve(
        joining.server.clone(),
        routes,
        stopped(ports.stop.subscribe()),
    );
    tasks.spawn_critical("rpc-listener", serving);
    let (member, publisher) = joining.join(operator.search()).await?;
    Box::pin(super::principals::check_at_start(&member)).await?;
    let Member {
        config,
        settings,
        cluster,
        disk,
        ..
    } = &member;
    if config.rpc.tls == TlsMode::On && settings.snapshot().config.rpc.tls != TlsMode::On {
        warn!(
            "dynamic configuration overrides rpc.tls = on, so the rpc port accepts plaintext; remove it with `logctl cluster config unset rpc.tls`"
        );
    }
    dynamic_config::apply_early(
        &settings.snapshot().config,
        &member.links.throttle,
        &ports.rpc_mode,
    );
    let seeds = SeedMonitor::new(config.node.seeds.clone());
    tasks.spawn(
        "seed-monitor",
        &(seeds.clone(), cluster.clone()),
        |(seeds, cluster)| seeds.run(cluster.metadata.clone(), cluster.peers.clone()),
    );
    open_operator_service(operator, &member, vitals(disk, seeds));
    tokio::select! {
        biased;
        never = dynamic_config::follow_early(&member, &publisher, &ports.rpc_mode) => match never {},
        () = open_partitions(&member, tasks) => {}
    }
    Ok((member, publisher))
}

/// From here on, operators and peers get responses.
pub fn open_operator_service(operator: &OperatorService, member: &Member, vitals: Vitals) {
    let (cluster, settings) = (member.cluster.clone(), member.settings.clone());
    let authorizer = operator.authorizer();
    authorizer.open(cluster.clone(), member.authorizer.clone(), settings.clone());
    operator.open(
        cluster,
        member.registry.clone(),
        &member.disk,
        vitals,
        settings,
    );
}

/// What a broker takes from its machine and its binary. The simulation supplies its own.
pub struct BrokerEnvironment {
    pub spec: BrokerSpec,
    pub build: FeatureLevel,
    pub disk: Disk,
    pub disk_id: u128,
    pub data_dir: DataDir,
    pub syncs: Arc<SyncLatencies>,
    pub connector: Connector,
    pub clock: Clock,
    pub start_status: StartStatus,
}

/// A broker that can answer its peers, and is not yet a member of their cluster.
pub struct JoiningBroker {
    /// Must be served before [`Self::join`].
    pub server: PeerServerContext,
    config: Config,
    environment: BrokerEnvironment,
    context: BrokerContext,
    requests: Arc<PeerRequestRouter>,
    tunnels: TunnelAcceptor,
    publisher: ConfigPublisher,
    rounds: logd_base::watch::Sender<u64>,
}

impl JoiningBroker {
    pub fn new(config: Config, environment: BrokerEnvironment) -> Self {
        let BrokerEnvironment {
            spec,
            disk,
            data_dir,
            ..
        } = &environment;
        let leaders = Arc::new(LeaderTable::new(disk_id(environment.disk_id), spec.start));
        let stale_disk_check = cluster::StaleDiskCheck::new(disk.clone(), data_dir.clone());
        let identity = BrokerIdentity::new(
            environment.build,
            environment.disk_id,
            spec.start,
            disk.published_start(),
            spec.seeds.clone(),
        );
        let requests =
            PeerRequestRouter::new(identity.clone(), leaders.clone(), stale_disk_check.clone());
        let detector = FailureDetector::default();
        let (heartbeats, checked) = (detector.clone(), stale_disk_check.clone());
        let own = identity.clone();
        let exchange = GroupRouter::new(
            Arc::new(move |disk| heartbeats.has_heartbeat_from(disk)),
            Arc::new(move || checked.is_done() && !own.is_stale()),
            space_probe(disk, config.storage.reserve_bytes),
        );
        let exchange = exchange.with_catch_up_limits(ReceiverLimits::of(
            disk,
            config.storage.tail_budget_bytes as u64,
            config.storage.reserve_bytes,
        ));
        let paused = detector.clone();
        let exchange = exchange.with_pause_detection(Arc::new(move || paused.has_just_resumed()));
        let server = PeerServerContext {
            handler: requests.clone(),
            detector: detector.clone(),
            router: exchange.clone(),
        };
        let peers = Peers::with(environment.connector.clone(), requests.clone(), detector);
        let links = GroupLinks {
            transport: Arc::new(peers.clone()),
            router: exchange,
            throttle: Throttle::new(config.rpc.learner_bytes_per_second),
        };
        let (publisher, settings) = ConfigPublisher::new(config.clone());
        let (rounds, reconciled) = logd_base::watch::channel(0);
        let context = BrokerContext {
            disk: disk.clone(),
            data_dir: data_dir.clone(),
            registry: Arc::default(),
            reconciled,
            identity,
            leaders,
            stale_disk_check,
            peers,
            links,
            settings,
            start_status: environment.start_status.clone(),
        };
        Self {
            server,
            config,
            environment,
            context,
            requests,
            tunnels: TunnelAcceptor::default(),
            publisher,
            rounds,
        }
    }

    /// Returns once the broker is registered and has the current metadata, at the baseline feature level or above.
    /// [`open_partitions`] comes next.
    ///
    /// # Errors
    /// If the broker can never register.
    pub async fn join(
        self,
        discovery: &watch::Sender<Search>,
    ) -> Result<(Member, ConfigPublisher), StartError> {
        let (context, environment) = (self.context, self.environment);
        let cluster = tokio::select! {
            biased;
            started = cluster::start_cluster(environment.spec, context.clone(), &self.requests, discovery) => started?,
            never = watch_room(&context.disk) => match never {},
        };
        // Before any part uses a setting: the metadata is up to date now.
        self.publisher
            .update(cluster.node_id(), &cluster.view().settings, |now| {
                context
                    .links
                    .throttle
                    .set(now.config.rpc.learner_bytes_per_second);
            });
        let member = Member {
            authorizer: Arc::new(Authorizer::new(cluster.watch(), context.settings.clone())),
            config: self.config,
            cluster,
            registry: context.registry,
            disk: context.disk,
            data_dir: context.data_dir,
            clock: environment.clock,
            rounds: self.rounds,
            syncs: environment.syncs,
            peers: context.peers,
            requests: self.requests,
            links: context.links,
            settings: context.settings,
            tunnels: self.tunnels,
        };
        Ok((member, self.publisher))
    }
}

/// Starts the cluster's tasks, opens this broker's replicas, and waits a while until they have leaders.
pub async fn open_partitions(member: &Member, tasks: &mut TaskSupervisor) {
    let (cluster, registry) = (&member.cluster, &member.registry);
    background::spawn_cluster_tasks(member, tasks);
    let (disk, data_dir) = (member.disk.clone(), member.data_dir.clone());
    let spec = wiring::partition_spec(member);
    let reconciler = cluster.reconciler(disk, data_dir, spec, member.rounds.clone());
    reconciler.round(&cluster.view()).await;
    cluster.spawn_elections(tasks);
    wait_until_serving(registry).await;
    tasks.spawn(
        "replica-reconciler",
        &Arc::new(reconciler),
        cluster::ReplicaReconciler::run,
    );
}

/// Waits for elections, which take milliseconds, so that the first clients find leaders. Groups
/// with other voters get only a moment, because they may lack a majority.
async fn wait_until_serving(registry: &PartitionRegistry) {
    let (all, shared): (Vec<_>, Vec<_>) = registry
        .all()
        .into_iter()
        .partition(|p| p.raft().is_only_voter());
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
            if let Err(error) = partition.raft().wait_until_serving(ELECTION_DEADLINE).await {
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
