//! Registers the tree, and opens the ZooKeeper port if `zookeeper.listen` is set.
//!
//! A broker without the port still holds replicas of the tree, and serves relayed clients when it leads. So the port can be
//! enabled one broker at a time, or on some brokers only.

use crate::server::{
    Access, Authenticator, LocalTree, Port, PortParts, Router, serve_relayed, tree_limits,
};
use crate::tree::{Leader, TreeService, TreeSettings};
use logd_base::config::live::DynamicConfig;
use logd_base::login::PortKind;
use logd_base::metrics::{self, ZooKeeperTree};
use logd_base::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_network::{Handshaker, Listener, ProtocolQuotas};
use logd_service::{
    BindContext, BoundListener, BrokerContext, OptionalService, ServiceError, StartContext, now_ms,
};
use std::sync::Arc;

#[derive(Default)]
pub struct ZooKeeperService {
    listener: Option<Listener>,
    local: Option<LocalTree>,
    port: Option<Arc<Port>>,
    sampling: Option<metrics::Sampling>,
}

impl ZooKeeperService {
    /// `None` unless the port is open.
    pub fn port(&self) -> Option<Arc<Port>> {
        self.port.clone()
    }
}

#[async_trait::async_trait]
impl OptionalService for ZooKeeperService {
    async fn bind(&mut self, context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        if let Some(config) = &context.config.zookeeper.listener {
            let listener = Listener::bind(&config.name, config.addr)?;
            let bound = BoundListener::new(config, listener.address(), context.certificates);
            context.bound.zookeeper = Some(bound);
            self.listener = Some(listener);
        }
        Ok(())
    }

    fn register(
        &mut self,
        broker: &BrokerContext<'_>,
        _: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        let live = broker.settings.clone();
        let settings = TreeSettings {
            limits: Arc::new(move || tree_limits(&live.snapshot().config)),
            clock: broker.clock.clone(),
            wall_clock: Arc::new(now_ms),
        };
        let local = LocalTree {
            tree: TreeService::register(broker.coordinators, settings)?,
            access: Access::new(broker.authorizer.clone()),
        };
        self.local = Some(local.clone());
        broker.tunnels.set_handler(move |sender, receiver| {
            tokio::spawn(serve_relayed(local.clone(), sender, receiver));
        });
        Ok(())
    }

    fn start(
        &mut self,
        context: &mut StartContext<'_>,
        _: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        let local = self.local.take().expect("the service is registered");
        let (broker, tree) = (context.broker, local.tree.clone());
        let settings = context.listener_settings(|config| config.zookeeper.listener.as_ref());
        if let Some((listener, settings)) = self.listener.take().zip(settings) {
            let (cluster, limits) = (broker.cluster, context.server.limits().clone());
            let router = Arc::new(Router::new(local, cluster.clone(), broker.peers.clone()));
            let seeds = broker.config.node.seeds.len();
            context
                .tasks
                .spawn("zookeeper-router", &router, move |router| router.run(seeds));
            let handshaker = Handshaker {
                port: PortKind::ZooKeeper,
                admission: settings.admission,
                certificates: context.certificates.cloned(),
            };
            let clients = limits.clients().clone();
            let port = Arc::new(Port::new(PortParts {
                number: listener.address().port(),
                router,
                authenticator: Authenticator::new(handshaker, cluster.watch(), clients),
                limits,
                connection_limits: settings.limits,
                settings: broker.settings.clone(),
                quotas: ProtocolQuotas::new("zookeeper", cluster.watch()),
            }));
            context.server.add(listener, port.clone())?;
            self.port = Some(port);
        }
        self.sampling = Some(sample(broker.settings.clone(), tree, self.port()));
        Ok(())
    }
}

/// Exports no series unless the port is open or the tree exists.
fn sample(
    settings: DynamicConfig,
    tree: Arc<TreeService>,
    port: Option<Arc<Port>>,
) -> metrics::Sampling {
    metrics::on_scrape(move || {
        match &port {
            Some(port) => metrics::set_zookeeper_traffic(port.traffic()),
            None if tree.topic().is_none() => return,
            None => {}
        }
        let (stats, limits) = (tree.stats(), tree_limits(&settings.snapshot().config));
        metrics::set_zookeeper_tree(ZooKeeperTree {
            is_leader: tree.leader() == Leader::Local,
            sessions: stats.sessions,
            nodes: stats.nodes,
            ephemeral_nodes: stats.ephemerals,
            watches: stats.watches,
            tree_bytes: stats.tree_bytes,
            tree_bytes_max: limits.max_tree_bytes,
            watch_bytes: stats.watch_bytes,
            watch_bytes_max: limits.max_watch_bytes,
            sessions_expired: stats.expired_sessions_total,
            writes_refused: stats.refused_writes_total,
            slow_clients: stats.slow_clients_total,
        });
    })
}
