//! The start of a broker: ports, disk recovery, cluster, coordinators, then clients.
//!
//! What can fail because of the environment fails before anything is served.

use super::coordinators::{self, Coordinators};
use super::disk::open_disk;
use super::dynamic_config::{self, ConfigUpdater};
use super::join::join_cluster;
use super::member::Member;
use super::ports::Ports;
use super::security_report::security_reporter;
use super::services::OptionalServices;
use super::start_reserve::StartReserve;
use super::{
    Node, StartError, authentication, background, gauges, kafka, load_sampler, resources,
    shared_addresses, spawn_storage_tasks, startup_topics, wiring,
};
use crate::admin::{Health, Phase};
use crate::config::start::Config;
use crate::internal::{InternalCaller, InternalClients};
use crate::metrics;
use crate::tasks::TaskSupervisor;
use logd_kafka::api::Api;
use logd_kafka::server::InternalListener;
use logd_network::{ListenerSettings, SharedLimits, SocketServer};
use logd_service::{BrokerContext, ServiceError, StartContext};
use std::sync::Arc;
use tokio::sync::watch;

/// The name in which the broker writes the dead letters of share groups.
const DEAD_LETTERS: &str = "dead-letters";

/// `health` shows the progress.
pub(super) async fn start(config: Config, health: Health) -> Result<Node, StartError> {
    // Files, ports and the disk.
    let (mut tasks, syncs) = (TaskSupervisor::default(), Arc::default());
    let logins = authentication::login_service(&config, &mut tasks)?;
    let declared = resources::load_resources(&config)?;
    let mut services = OptionalServices::new(&config)?;
    let (mut ports, rpc) = Ports::bind(&config, &mut services, &health, &mut tasks).await?;
    let (disk, failed) = open_disk(&config, &health, &syncs).await?;
    ports.has_data_dir.send_replace(true);
    tasks.spawn_once(
        "start-reserve",
        StartReserve::of(&config).allocate(disk.clone()),
    );
    ports.restore_rpc_tls(&config, &disk).await?;
    super::principals::check_before_upgrade(&config, &disk).await?;

    // The cluster and the coordinators.
    let joining = join_cluster(
        config,
        &ports,
        rpc,
        disk,
        syncs,
        health.start_status().clone(),
        &mut tasks,
    );
    let (member, keeper) = Box::pin(joining).await?;
    authentication::create_first_users(&member.config.first_users, &member.cluster).await?;
    Box::pin(super::jaas_users::apply(&member.config, &member.cluster)).await?;
    ports.admin_guard.follow(&member.settings);
    load_sampler::start(&member, &mut tasks);
    let coordinators = coordinators::register(&member)?;
    let broker = broker_context(&member, &coordinators);
    services.register(&broker, &mut tasks)?;
    background::spawn_group_tasks(&member, &coordinators, &mut tasks);
    background::spawn_transaction_tasks(&coordinators.transactions, &mut tasks);

    // Request handling, by the dynamic configuration.
    let stopping = watch::channel(false).0;
    let api = kafka::services(&member, &coordinators, &ports.bound, stopping.subscribe());
    *api.pending_topics.lock() =
        startup_topics::names(&member.config, &member.cluster, declared.as_ref());
    let current = &member.settings.snapshot().config;
    for (bound, listener) in ports.bound.listeners_mut().zip(current.listeners()) {
        bound.terms = listener.terms.clone();
    }
    let limits = dynamic_config::limits(current);
    let sampling = gauges::sample(&api, &limits, &member.disk);
    let reporter = security_reporter(&api, &limits, &ports.bound, &ports.certificates);
    ports.operator.set_security_reporter(reporter);
    ports.operator.set_share_groups(&coordinators.share);
    let updater = ConfigUpdater::new(
        current,
        member.links.throttle.clone(),
        limits.clone(),
        api.clone(),
        ports.rpc_mode,
        logins.clone(),
    );
    spawn_storage_tasks(&member, &mut tasks);
    tasks.spawn_critical("request-budget", updater.resize_request_budget());

    // Clients.
    let (api, listeners) = (Api(api), updater.listeners());
    let internal = internal_clients(&member, &api, &limits, &listeners);
    let dead_letters = internal.client(InternalCaller::super_user(DEAD_LETTERS));
    let dead_letters = dead_letters.client_id(DEAD_LETTERS);
    tasks.spawn_critical(
        "dead-letters",
        coordinators.dead_letters.clone().run(dead_letters),
    );
    tasks.spawn_critical("share-groups", coordinators.share.clone().run());
    ports.operator.set_serving_clients();
    health.watch_stale_metadata(member.cluster.freshness.watch_stale());
    let mut server = SocketServer::new(limits).suspended_by(member.cluster.freshness.watch_stale());
    logd_kafka::server::serve(&mut server, ports.kafka, &listeners, api.clone())
        .map_err(ServiceError::from)?;
    services.start(StartContext {
        broker: &broker,
        bound: &ports.bound,
        certificates: ports.certificates.broker.as_ref(),
        listeners: &listeners,
        server: &mut server,
        admin_port: &ports.admin,
        logins: &logins,
        operator: Arc::new(ports.operator.clone()),
        health_sources: ports.operator.health_sources(),
        clients: internal.factory(),
        own_client: &|service| internal.client(InternalCaller::super_user(service)),
        tasks: &mut tasks,
    })?;
    tasks.spawn("health-findings", &ports.operator, |operator| {
        operator.export_findings()
    });
    tasks.spawn_critical(
        "dynamic-config",
        updater.follow(member.cluster.clone(), keeper),
    );
    if let Some(file) = declared {
        let rpc_address = wiring::advertised_rpc(&member.config, &ports.bound);
        let seeds = (member.config.node.seeds.as_slice(), rpc_address.as_str());
        resources::apply_once(file, &member.cluster, &internal, seeds, &mut tasks).await;
    }
    startup_topics::create(&member.config, &member.cluster, &internal, &mut tasks).await;
    // A topic that is still missing may never be created as declared, and its clients must not wait for ever.
    api.0.pending_topics.lock().clear();
    tasks.spawn(
        "shared-addresses",
        &member.cluster,
        shared_addresses::warn_of_conflicts,
    );

    let state = (member.cluster.clone(), health.clone());
    tasks.spawn("in-sync-probe", &state, |(cluster, health)| {
        super::catch_up::report_until_in_sync(cluster, health)
    });
    health.set(Phase::Ready);
    metrics::set_ready(true);
    Ok(Node {
        bound: ports.bound,
        health,
        server,
        services,
        coordinators: coordinators.runtime,
        cluster: member.cluster,
        disk: member.disk,
        tasks,
        stopping,
        stop: ports.stop,
        failed,
        _sampling: sampling,
    })
}

fn broker_context<'a>(member: &'a Member, coordinators: &'a Coordinators) -> BrokerContext<'a> {
    BrokerContext {
        config: &member.config,
        settings: &member.settings,
        cluster: &member.cluster,
        registry: &member.registry,
        disk: &member.disk,
        peers: &member.peers,
        tunnels: &member.tunnels,
        authorizer: &member.authorizer,
        coordinators: &coordinators.runtime,
        clock: &coordinators.clock,
    }
}

/// Internal connections have the limits of the first listener, and are refused if there is none.
fn internal_clients(
    member: &Member,
    api: &Api,
    limits: &SharedLimits,
    listeners: &[ListenerSettings],
) -> InternalClients {
    let listener = listeners.first().map(|settings| {
        InternalListener::new(
            limits.clone(),
            settings,
            api.clone(),
            api.0.stopping.clone(),
        )
    });
    let clients = InternalClients::new(member.cluster.clone(), listener, member.peers.clone());
    clients.accept_relayed(&member.tunnels);
    clients
}
