//! The start of a broker, step by step: ports, disk (recovery), metadata, partitions, groups, then requests.
//!
//! What can fail because of its surroundings fails before anything is served.

use super::certificate_check::{CertificateCheck, advertised_name_warning};
use super::certificates::PortCertificates;
#[cfg(feature = "console")]
use super::console;
use super::dials::{self, Dials};
use super::disk::{Failed, open_disk, room_on, spare_on, watch_room};
use super::member::Member;
#[cfg(feature = "s3")]
use super::s3;
use super::stored_config::initial_rpc_tls;
use super::vitals::vitals;
use super::{
    Bound, Node, StartError, authentication, coordinators, doorkeeper, duties, gauges, kafka_ports,
    load_sampler, resources, seeds, wiring, zookeeper,
};
use crate::admin::{AdminListener, Guard, Health, MountPoint, Phase, read_token};
use crate::authorizer::Authorizer;
use crate::cluster::{
    self, Claims, Identity, Leaders, PeerRequests, Reconciler, Surroundings, Syncs, Takeover,
};
use crate::config::live::Keeper;
use crate::config::start::{Config, TlsMode};
use crate::internal::InternalClients;
use crate::metrics;
use crate::operator::Control;
use crate::partition::Registry;
use crate::peers::{Connector, Hearing, Peers, RpcListener, Security, Served, TunnelAcceptor};
use crate::raft::{Exchange, Links, Throttle};
use crate::server::Listener;
use crate::tls::{Certificates, Keeper as CertificateKeeper};
use logd_storage::Disk;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

/// How long a start waits for partitions with replicas elsewhere to have leaders. When all brokers
/// start at once, clients that were let in earlier would find no leaders, and look again only
/// later.
const LED_DEADLINE: Duration = Duration::from_secs(2);

/// How long a start waits for its own partitions to have leaders before it serves the others.
const ELECTION_DEADLINE: Duration = Duration::from_secs(10);

/// Every port is bound, and only the operators' HTTP port is open.
struct Ports {
    bound: Bound,
    health: Health,
    #[cfg(feature = "console")]
    mount_point: MountPoint,
    rpc: RpcListener,
    kafka: Vec<Listener>,
    zookeeper: Option<Listener>,
    #[cfg(feature = "s3")]
    s3: s3::S3Port,
    certificates: PortCertificates,
    security: Option<Security>,
    rpc_mode: watch::Sender<TlsMode>,
    stop: watch::Sender<bool>,
}

/// A disk that is open, its recovery over.
struct Storage {
    disk: Disk,
    syncs: Arc<Syncs>,
    failed: Failed,
}

/// What has exactly one user.
struct Owned {
    keeper: Keeper,
    /// Counts the reconciler's rounds.
    rounds: watch::Sender<u64>,
    control: Control,
    tunnels: TunnelAcceptor,
}

/// `health` says how far the start is.
pub(super) async fn start(config: Config, health: Health) -> Result<Node, StartError> {
    let mut tasks = JoinSet::new();
    let verifiers = authentication::verifiers(&config, &mut tasks)?;
    let declared = resources::load_resources(&config)?;
    let ports = bind_ports(&config, health, &mut tasks).await?;
    let storage = open_storage(&config, &ports.health).await?;
    let failed = storage.failed.clone();
    let Ports {
        mut bound,
        health,
        #[cfg(feature = "console")]
        mount_point,
        rpc,
        kafka,
        zookeeper,
        #[cfg(feature = "s3")]
        s3,
        certificates,
        security,
        rpc_mode,
        stop,
    } = ports;
    // The rpc port is bound, but serves nobody before `join_cluster`.
    let mode = initial_rpc_tls(&config, &storage.disk).await?;
    rpc_mode.send_replace(mode);
    if let Some(certificates) = &certificates.broker {
        for warning in certificate_check(&config, &bound).at_start(&certificates.now(), mode)? {
            warn!("{warning}");
        }
    }
    let rpc = (rpc, Connector::new(security), &rpc_mode);
    let (member, owned) = Box::pin(join_cluster(
        config, &bound, rpc, storage, &stop, &mut tasks,
    ))
    .await?;
    open_partitions(&member, owned.rounds, &mut tasks).await;
    authentication::create_first_users(&member.config.first_users, &member.cluster).await?;
    load_sampler::start(&member, &mut tasks);
    let coordinators = coordinators::register(&member)?;
    let local_tree = zookeeper::register(&member, &coordinators, &owned.tunnels)?;
    #[cfg(feature = "s3")]
    let objects = super::objects::start(&member, &coordinators, &owned.tunnels, &mut tasks)?;
    duties::of_groups(&member, &coordinators.groups, &mut tasks);
    duties::of_transactions(&coordinators.transactions, &mut tasks);

    let stopping = watch::channel(false).0;
    let services = kafka_ports::Parts {
        cluster: &member.cluster,
        registry: &member.registry,
        disk: &member.disk,
        coordinators: &coordinators,
        authorizer: &member.authorizer,
        settings: member.settings.clone(),
        bound: &bound,
    };
    let services = kafka_ports::services(&member.config, services, stopping.subscribe());
    let as_now = &member.settings.now().config;
    let others = bound.zookeeper.iter_mut().chain(&mut bound.s3);
    let listeners = bound.kafka.iter_mut().chain(others);
    for (bound, listener) in listeners.zip(as_now.listeners()) {
        bound.terms = listener.terms.clone();
    }
    let limits = dials::limits(as_now);
    let sampling = gauges::sample(&services, &limits, &member.disk);
    let doorkeeper = doorkeeper::doorkeeper(&services, &limits, &bound);
    owned.control.watch_doors(doorkeeper);
    let throttle = member.links.throttle.clone();
    let dials = Dials::new(
        as_now,
        throttle,
        limits.clone(),
        services.clone(),
        rpc_mode,
        verifiers.clone(),
    );
    duties::of_a_disk(&member, &dials, &mut tasks);
    let internal_listener = kafka_ports::internal(&dials, &limits, stopping.subscribe());
    let internal = InternalClients::new(services.clone(), internal_listener, member.peers.clone());
    internal.accept_relayed(&owned.tunnels);
    let mut server = kafka_ports::serve(kafka, &dials, services, &limits, &certificates)?;
    let shared = zookeeper::Shared {
        server: &mut server,
        dials: &dials,
        limits: &limits,
        certificates: certificates.broker.as_ref(),
    };
    let tree = local_tree.tree.clone();
    let port = zookeeper::serve(zookeeper, &member, local_tree, shared, &mut tasks)?;
    let sampling = [sampling, zookeeper::sample(&member, tree, port.clone())];
    #[cfg(feature = "s3")]
    let s3 = s3.serve(
        &member,
        objects.clone(),
        &owned.control,
        &limits,
        certificates.broker.as_ref(),
    )?;
    #[cfg(not(feature = "s3"))]
    let s3 = None;
    #[cfg(feature = "console")]
    let console_url = {
        let shared = console::Shared {
            mount_point: &mount_point,
            admin_address: bound.admin,
            passwords: verifiers.passwords,
            operator: owned.control.clone(),
            clients: internal.clone(),
            zookeeper: port,
            #[cfg(feature = "s3")]
            objects: objects.clone(),
        };
        console::start(&member, shared).map_err(StartError::Console)?
    };
    #[cfg(not(feature = "console"))]
    let console_url = None;
    tasks.spawn(dials.follow(member.cluster.clone(), owned.keeper));
    if let Some(file) = declared {
        let rpc_address = wiring::advertised_rpc(&member.config, &bound);
        let seeds = (member.config.node.seeds.as_slice(), rpc_address.as_str());
        resources::apply_once(file, &member.cluster, &internal, seeds, &mut tasks).await;
    }
    health.set(Phase::Ready);
    metrics::set_ready(true);
    Ok(Node {
        bound,
        console_url,
        health,
        server,
        s3,
        coordinators: coordinators.runtime,
        #[cfg(feature = "s3")]
        objects,
        cluster: member.cluster,
        registry: member.registry,
        disk: member.disk,
        tasks,
        stopping,
        stop,
        failed,
        _sampling: sampling,
    })
}

async fn bind_ports(
    config: &Config,
    health: Health,
    tasks: &mut JoinSet<()>,
) -> Result<Ports, StartError> {
    if cfg!(not(feature = "s3")) && config.s3.listener.is_some() {
        return Err(StartError::S3NotBuilt);
    }
    if cfg!(not(feature = "console")) && config.console.enable == Some(true) {
        let why = "this logd was built without the cargo feature `console`; unset console.enable, or use a default build";
        return Err(StartError::Console(std::io::Error::other(why)));
    }
    let stop = watch::channel(false).0;
    let mut reloader = CertificateKeeper::default();
    let certificates = PortCertificates::open(config, &mut reloader)?;
    let of_broker = certificates.broker.as_ref();
    #[cfg_attr(not(feature = "console"), expect(unused_variables))]
    let (admin, mount_point) = open_admin(config, of_broker, &health, &stop, tasks).await?;
    let rpc = RpcListener::bind(config.rpc_addr)
        .await
        .map_err(|source| StartError::Port {
            port: "rpc",
            address: config.rpc_addr,
            source,
        })?;
    let rpc_mode = watch::channel(config.rpc.tls).0;
    // Who has certificates can be told later to use them.
    let known = config.tls.as_ref().filter(|files| files.ca.is_some());
    let security = known.and(of_broker).map(|certificates| Security {
        certificates: certificates.clone(),
        mode: rpc_mode.subscribe(),
        peers: config.rpc.peers.clone().into(),
    });
    let rpc = rpc.secured(security.clone());
    let certified = of_broker.filter(|_| config.rpc.tls != TlsMode::Off);
    let rpc_host = certified.and_then(|c| kafka_ports::host(&c.now(), rpc.address().ip()));
    // Before the Kafka port, for which scripts wait.
    let (mut zookeeper, mut zookeeper_bound) =
        kafka_ports::bind(config.zookeeper.listener.as_slice(), &certificates)?;
    let (listeners, kafka) = kafka_ports::bind(&config.kafka.listeners, &certificates)?;
    for listener in &config.kafka.listeners {
        let material = certificates.of(listener).map(Certificates::now);
        if let Some(warning) = material.and_then(|m| advertised_name_warning(listener, &m)) {
            warn!("{warning}");
        }
    }
    #[cfg(feature = "s3")]
    let (s3, s3_bound) = s3::bind(config, of_broker, &kafka).await?;
    #[cfg(not(feature = "s3"))]
    let s3_bound = None;
    let bound = Bound {
        kafka,
        zookeeper: zookeeper_bound.pop(),
        s3: s3_bound,
        admin,
        rpc: rpc.address(),
        rpc_host,
    };
    let (check, mode) = (certificate_check(config, &bound), rpc_mode.subscribe());
    tasks.spawn(reloader.follow(move |files, current, new| {
        let mode = *mode.borrow();
        check.on_reload(files, current, new, mode)
    }));
    Ok(Ports {
        bound,
        health,
        #[cfg(feature = "console")]
        mount_point,
        rpc,
        kafka: listeners,
        zookeeper: zookeeper.pop(),
        #[cfg(feature = "s3")]
        s3,
        certificates,
        security,
        rpc_mode,
        stop,
    })
}

fn certificate_check(config: &Config, bound: &Bound) -> CertificateCheck {
    let address = wiring::advertised_rpc(config, bound);
    CertificateCheck::new(config, address.rsplit_once(':').map(|(host, _)| host))
}

async fn open_storage(config: &Config, health: &Health) -> Result<Storage, StartError> {
    let syncs = Arc::new(Syncs::default());
    let (disk, failed) = open_disk(config, health, &syncs).await?;
    Ok(Storage {
        disk,
        syncs,
        failed,
    })
}

/// Joins the cluster. From here on other brokers are answered: forming a cluster takes answers from
/// all.
async fn join_cluster(
    config: Config,
    bound: &Bound,
    (rpc, connector, rpc_mode): (RpcListener, Connector, &watch::Sender<TlsMode>),
    storage: Storage,
    stop: &watch::Sender<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(Member, Owned), StartError> {
    let Storage { disk, syncs, .. } = storage;
    let (registry, leaders) = (Arc::new(Registry::default()), Arc::new(Leaders::default()));
    let (rounds, reconciled) = watch::channel(0);
    let broker = wiring::broker_spec(&config, &disk, bound);
    let data_dir = config.node.data_dir.clone();
    let told = seeds::as_told(&broker, &data_dir);
    let vetting = cluster::Vetting::new(disk.clone(), data_dir.clone());
    let identity = Identity::new(cluster::BUILD, disk.identity().id, broker.start, told);
    let requests = PeerRequests::new(identity.clone(), leaders.clone(), vetting.clone());
    let hearing = Hearing::default();
    let (heard, vetted) = (hearing.clone(), vetting.clone());
    let exchange = Exchange::new(
        Arc::new(move |disk| heard.hears(disk)),
        Arc::new(move || vetted.is_done()),
        room_on(&disk),
    );
    let exchange = exchange.with_spare(spare_on(&disk, config.storage.reserve_bytes));
    let paused = hearing.clone();
    let exchange = exchange.with_pause_detection(Arc::new(move || paused.has_just_resumed()));
    let served = Served {
        household: requests.clone(),
        hearing: hearing.clone(),
        exchange: exchange.clone(),
    };
    let (control, tunnels) = (Control::default(), TunnelAcceptor::default());
    let routes = tunnels.add_to(control.routes(), served.clone());
    let serving = rpc.serve(served, routes, stopped(stop.subscribe()));
    tasks.spawn(async move {
        if let Err(error) = serving.await {
            error!(%error, "the rpc port ended");
        }
    });
    let peers = Peers::with(connector, requests.clone(), hearing.clone());
    let links = Links {
        transport: Arc::new(peers.clone()),
        exchange,
        throttle: Throttle::new(config.rpc_learner_bytes_per_second),
    };
    let (keeper, settings) = Keeper::new(config.clone());
    let around = Surroundings {
        disk: disk.clone(),
        data_dir,
        registry: registry.clone(),
        reconciled,
        identity,
        leaders: leaders.clone(),
        vetting,
        peers: peers.clone(),
        links: links.clone(),
        settings: settings.clone(),
    };
    let cluster = tokio::select! {
        started = cluster::start(broker, around, &requests, control.search()) => started?,
        never = watch_room(&disk) => match never {},
    };
    // Before any part uses a setting: the metadata is up to date now.
    keeper.hear(cluster.node_id(), &cluster.view().settings, |_| {});
    if config.rpc.tls == TlsMode::On && settings.now().config.rpc.tls != TlsMode::On {
        warn!(
            "dynamic configuration overrides rpc.tls = on, so the rpc port accepts plaintext; remove it with `logctl cluster config unset rpc.tls`"
        );
    }
    dials::apply_early(&settings.now().config, &links.throttle, rpc_mode);
    let authorizer = Arc::new(Authorizer::new(cluster.watch(), settings.clone()));
    let permit = wiring::permit(authorizer.clone(), settings.clone());
    control.open(cluster.clone(), registry.clone(), vitals(&disk), permit);
    let member = Member {
        config,
        cluster,
        registry,
        disk,
        syncs,
        leaders,
        peers,
        requests,
        hearing,
        links,
        settings,
        authorizer,
    };
    let owned = Owned {
        keeper,
        rounds,
        control,
        tunnels,
    };
    Ok((member, owned))
}

/// Opens this broker's replicas, and waits a while until they have leaders.
async fn open_partitions(member: &Member, rounds: watch::Sender<u64>, tasks: &mut JoinSet<()>) {
    let (cluster, registry) = (&member.cluster, &member.registry);
    let claims = Arc::new(Claims::default());
    duties::of_a_member(member, &claims, tasks);
    let reconciler = Reconciler {
        cluster: cluster.clone(),
        registry: registry.clone(),
        disk: member.disk.clone(),
        data_dir: member.config.node.data_dir.clone(),
        spec: wiring::partition_spec(member, &claims),
        claims,
        done: rounds,
        settings: member.settings.clone(),
    };
    reconciler.round(&cluster.view()).await;
    let takeover = Takeover {
        neighbours: cluster.clone(),
        registry: registry.clone(),
    };
    tasks.spawn(takeover.run());
    wait_until_serving(registry).await;
    tasks.spawn(reconciler.run());
}

/// Waits for elections, which take milliseconds, so that the first clients find leaders. Groups
/// with other voters get only a moment, because they may lack a majority.
async fn wait_until_serving(registry: &Registry) {
    let (all, shared): (Vec<_>, Vec<_>) = registry.all().into_iter().partition(|p| p.is_alone());
    let led = async {
        for partition in &shared {
            partition.led().await;
        }
    };
    if tokio::time::timeout(LED_DEADLINE, led).await.is_err() {
        info!("some partitions have no leader yet");
    }
    let serving = async {
        for partition in &all {
            if let Err(error) = partition.serving(ELECTION_DEADLINE).await {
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

async fn open_admin(
    config: &Config,
    certificates: Option<&Certificates>,
    health: &Health,
    stop: &watch::Sender<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(SocketAddr, MountPoint), StartError> {
    let address = config.admin_addr;
    let token = config.admin.token_file.as_deref().map(|path| {
        read_token(path).map_err(|source| StartError::Token {
            path: path.to_owned(),
            source,
        })
    });
    let token = token.transpose()?;
    let guard = Guard::new(token.as_deref(), config.admin.probes_only);
    let listener = AdminListener::bind(address)
        .await
        .map_err(|source| StartError::Port {
            port: "admin",
            address,
            source,
        })?;
    let listener = listener.secured(guard, certificates.filter(|_| config.admin.tls).cloned());
    let opened = (listener.address(), listener.mount_point());
    tasks.spawn(listener.serve(health.clone(), stopped(stop.subscribe())));
    Ok(opened)
}

async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the node is gone, which is a stop too.
    drop(stop.wait_for(|s| *s).await);
}
